//! Argument parsers for keys, durations, timestamps, nodes and shards.
//!
//! Guarantees that every command accepts keys as `aspen scan` prints them and uses the same time
//! format.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use aspen_client::{Name, ReadAt, Revision, Timestamp};
use aspen_core::key::{Key, KeyRange, unescape};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::failure::Failure;
use crate::txn_text::parse_ms;

/// Parses a key. A backslash starts an escape such as `\x00`; everything else is literal.
pub fn key(text: &str) -> Result<Key, String> {
    let bytes = unescape(text).map_err(|error| error.to_string())?;
    Key::new(bytes).map_err(|error| error.to_string())
}

/// Parses a key prefix in the same format as a key. An empty prefix matches all keys.
pub fn prefix(text: &str) -> Result<KeyRange, String> {
    unescape(text).map(KeyRange::prefix).map_err(|error| error.to_string())
}

/// Parses a duration such as `500ms`, `30s`, `5m`, `2h` or `1d`; the default unit is seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let ms = parse_ms(text).ok_or("expected a duration such as 500ms, 30s, 1h30m or 7d")?;
    Ok(Duration::from_millis(ms))
}

/// Parses a command timeout.
pub fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration(text)?;
    let is_good = (Duration::from_millis(1)..=DAY).contains(&timeout);
    is_good.then_some(timeout).ok_or_else(|| "expected a duration between 1ms and 1d".into())
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Parses an RFC 3339 timestamp into milliseconds since 1970.
pub fn timestamp(text: &str) -> Result<u64, String> {
    let parsed = OffsetDateTime::parse(text, &Rfc3339).ok();
    let ms = parsed.and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok());
    ms.ok_or_else(|| "expected a timestamp such as 2030-01-31T08:00:00Z".into())
}

/// Parses a size such as `64MiB` or `1GiB`; the default unit is bytes.
pub fn bytes(text: &str) -> Result<u64, String> {
    let bytes = text.parse().ok().map(|bytesize::ByteSize(bytes)| bytes);
    bytes.ok_or_else(|| "expected a size such as 512KiB, 64MiB or 1GiB".into())
}

/// Parses a rate in bytes per second. The minimum useful rate is 64 KiB.
pub fn rate(text: &str) -> Result<u64, String> {
    if text == "max" {
        return Ok(u64::MAX);
    }
    let is_enough = |rate: &u64| *rate >= 64 << 10;
    bytes(text)
        .ok()
        .filter(is_enough)
        .ok_or_else(|| "expected 64KiB or more, such as 16MiB, or max".into())
}

/// Parses a repeat interval.
pub fn interval(text: &str) -> Result<Duration, String> {
    let is_enough = |time: &Duration| *time >= Duration::from_millis(100);
    let interval = duration(text).ok().filter(is_enough);
    interval.ok_or_else(|| "expected a duration of at least 100ms, such as 5s, 10m or 1d".into())
}

/// Returns the current time from the local clock.
pub fn now() -> Timestamp {
    Timestamp::new(millis(UNIX_EPOCH.elapsed().unwrap_or_default()))
}

/// Converts a duration to milliseconds, saturating on overflow.
pub fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// Parses a past time, either relative (`10m`) or RFC 3339, into milliseconds since 1970.
pub fn past(text: &str) -> Result<u64, String> {
    let ago = || now().get().checked_sub(parse_ms(text)?);
    let ms = timestamp(text).ok().or_else(ago);
    ms.ok_or_else(|| {
        "expected an age such as 10m or a timestamp such as 2030-01-31T08:00:00Z".into()
    })
}

/// Parses a point in a key's history: a shard revision such as `r42`, or a time as in [`past`].
pub fn at(text: &str) -> Result<ReadAt, String> {
    match text.strip_prefix('r').and_then(|number| number.parse().ok()) {
        Some(revision) => Ok(ReadAt::Revision(Revision::new(revision))),
        None => past(text)
            .map(|ms| ReadAt::Time(Timestamp::new(ms)))
            .map_err(|error| format!("{error}, or a revision such as r42")),
    }
}

/// Parses a node number, written as `3` or `n3`.
pub fn node_number(text: &str) -> Result<u64, String> {
    let number = text.strip_prefix('n').unwrap_or(text).parse();
    number.map_err(|_| format!("{text:?} is not a node ID such as 3 or n3"))
}

/// Parses a shard number, written as `3` or `s3`.
pub fn shard_number(text: &str) -> Result<u16, String> {
    let number = text.strip_prefix('s').unwrap_or(text).parse();
    number.map_err(|_| format!("{text:?} is not a shard ID such as 3 or s3"))
}

/// A limit, or `None` for unlimited.
#[derive(Clone, Copy, Debug)]
pub struct Limit<T>(pub Option<T>);

/// Parses a limit or the keyword for unlimited.
pub fn limit<T, E: ToString>(
    text: &str,
    none: &str,
    read: impl Fn(&str) -> Result<T, E>,
) -> Result<Limit<T>, String> {
    if text == none {
        return Ok(Limit(None));
    }
    let limit = read(text).map_err(|error| format!("{}; or {none}", error.to_string()))?;
    Ok(Limit(Some(limit)))
}

/// Parses a name.
pub fn name(text: &str) -> Result<Name, String> {
    Name::new(text).map_err(|error| error.to_string())
}

/// Reads a file given as a command-line argument.
pub fn read_file(file: &Path) -> Result<Vec<u8>, Failure> {
    let unread = |error| format!("cannot read {}: {error}", file.display());
    std::fs::read(file).map_err(|error| Failure::usage(unread(error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::print::size;
    use crate::txn_print::print_ms;

    #[test]
    fn printed_durations_and_sizes_are_valid_arguments() {
        for (text, ms) in [("0s", 0), ("1h30m", 5_400_000), ("90d1ms", 7_776_000_001)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)));
            assert_eq!(print_ms(ms), text);
        }
        for count in [0, 27, 1_536, 64 << 20] {
            assert_eq!(bytes(&size(count)), Ok(count));
        }
    }
}
