//! Arguments that applications pass as strings.

use aspen_client::{Lease, LeaseId, Revision, Timestamp, WatchFrom};

use crate::failure::Failure;

/// Reads a lease, such as `7:2`.
pub fn lease(text: &str) -> Result<Lease, Failure> {
    let id = text.parse::<LeaseId>().ok();
    let lease = id.and_then(|id| Some(Lease { shard: id.shard()?, id }));
    lease.ok_or_else(|| Failure::invalid(format!("{text} is not a lease")))
}

/// Parses a watch's start position: `start`, Unix milliseconds, a revision such as `r42`, or a
/// token. `None` means now.
pub fn watch_from(text: Option<&str>) -> Result<WatchFrom, Failure> {
    if let Some(revision) = text.and_then(|text| text.strip_prefix('r')?.parse().ok()) {
        return Ok(WatchFrom::Revision(Revision::new(revision)));
    }
    Ok(match text {
        None => WatchFrom::Now,
        Some("start") => WatchFrom::Start,
        Some(text) => match text.parse::<u64>() {
            Ok(ms) => WatchFrom::Time(Timestamp::new(ms)),
            Err(_) => {
                let token = text.parse::<aspen_client::WatchToken>();
                WatchFrom::Token(token.map_err(|error| Failure::invalid(error.to_string()))?)
            }
        },
    })
}
