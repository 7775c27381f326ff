//! Converts string and numeric arguments from the language packages into Rust client types.

use std::time::Duration;

use aspen_client::{
    Error, ErrorKind, Expectation, Expiry, FirstRun, Key, KeyRange, Lease, LeaseId, ReadAt,
    Revision, Timestamp, WatchFrom,
};
use aspen_core::transaction::{BuildError, Read};

/// Creates an [`ErrorKind::InvalidArgument`] error.
pub fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidArgument, message.into())
}

/// Converts milliseconds to a duration.
pub fn milliseconds(ms: f64) -> Result<Duration, Error> {
    Duration::try_from_secs_f64(ms / 1000.0)
        .map_err(|_| invalid(format!("{ms} ms is not a valid duration")))
}

/// Parses a lease ID, such as `7:2`.
pub fn lease(text: &str) -> Result<Lease, Error> {
    let id = text.parse::<LeaseId>().ok();
    let lease = id.and_then(|id| Some(Lease { shard: id.shard()?, id }));
    lease.ok_or_else(|| invalid(format!("{text} is not a lease ID")))
}

/// Converts a TTL or a lease ID to an expiry.
pub fn expiry(ttl_ms: Option<f64>, lease_id: Option<&str>) -> Result<Expiry, Error> {
    match (ttl_ms, lease_id) {
        (None, None) => Ok(Expiry::Never),
        (Some(ms), None) => Ok(aspen_client::ttl(milliseconds(ms)?)),
        (None, Some(id)) => Ok(lease(id)?.into()),
        (Some(_), Some(_)) => Err(invalid("specify a TTL or a lease, not both")),
    }
}

/// Returns the range of keys with the prefix `start` if `is_prefix`, and `start..end` otherwise.
pub fn key_range(start: Vec<u8>, end: Option<Vec<u8>>, is_prefix: bool) -> KeyRange {
    if is_prefix {
        return KeyRange::prefix(start);
    }
    KeyRange { start: start.into(), end: end.map(Into::into) }
}

/// Converts a read mode and its operand. Depending on the mode, the operand is a revision, a
/// maximum age in milliseconds, or a Unix time in milliseconds.
pub fn read_at(mode: &str, operand: f64) -> Result<ReadAt, Error> {
    match mode {
        "latest" => Ok(ReadAt::Latest),
        "snapshot" => Ok(ReadAt::Snapshot),
        "stale" => Ok(ReadAt::Stale(milliseconds(operand)?)),
        "revision" => Ok(ReadAt::Revision(Revision::new(operand as u64))),
        "time" => Ok(ReadAt::Time(Timestamp::new(operand as u64))),
        other => Err(invalid(format!("unknown read mode {other}"))),
    }
}

/// Converts a Unix time (if `is_absolute`) or a delay to the time of a timer's first run.
pub fn first_run(ms: f64, is_absolute: bool) -> Result<FirstRun, Error> {
    let ms = milliseconds(ms).map(|_| ms.round() as u64)?;
    Ok(if is_absolute { FirstRun::At(Timestamp::new(ms)) } else { FirstRun::After(ms) })
}

/// Builds an expectation that a key has the given version or mod revision or, if neither is given,
/// that the key is absent.
pub fn expectation(version: Option<u64>, mod_revision: Option<u64>) -> Expectation {
    match (version, mod_revision) {
        (Some(version), _) => version.into(),
        (None, Some(revision)) => Revision::new(revision).into(),
        (None, None) => Expectation::Absent,
    }
}

/// Creates a precondition for a conditional call.
pub fn precondition(key: Vec<u8>, expected: Expectation) -> Result<Read, Error> {
    Ok(Read::Key { key: Key::new(key).map_err(BuildError::from)?, expected })
}

/// Parses a watch's start position: `start`, Unix milliseconds, a revision such as `r42`, or a
/// token. `None` means now.
pub(crate) fn watch_from(text: Option<&str>) -> Result<WatchFrom, Error> {
    if let Some(revision) = text.and_then(|text| text.strip_prefix('r')?.parse().ok()) {
        return Ok(WatchFrom::Revision(Revision::new(revision)));
    }
    Ok(match text {
        None => WatchFrom::Now,
        Some("start") => WatchFrom::Start,
        Some(text) => match text.parse::<u64>() {
            Ok(ms) => WatchFrom::Time(Timestamp::new(ms)),
            Err(_) => WatchFrom::Token(text.parse()?),
        },
    })
}
