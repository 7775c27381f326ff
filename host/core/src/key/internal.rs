//! The end of the key space, which is reserved for a shard's internal records.
//!
//! ```text
//! application keys | prefix, kind, body, tag hash | prefix, 0x40..: derived records |
//! |--- all() ------|
//! |--- backed_up() -------------------------------|
//! |--- stored() --------------------------------------------------------------------|
//! ```
//!
//! Guarantees that a range includes internal keys only if its end is itself an internal key, so
//! neither an unbounded range nor an end of many `0xff` bytes does. FoundationDB reserves its
//! system keys in the same way. Out of scope: the values (`state/internal.rs`).

use bytes::Bytes;

use crate::key::{Key, KeyError, KeyRange};

/// The prefix of internal keys. It is longer than an encoded 64-bit integer, and too long to occur
/// in a random key.
pub(crate) const INTERNAL_PREFIX: &[u8] = &[0xff; 12];

/// The byte after the prefix in an entry of the due time index.
pub(crate) const DUE_INDEX: u8 = 0x40;

/// The byte after the prefix in a usage counter.
pub(crate) const USAGE: u8 = 0x41;

/// The byte after the prefix in a record of a reshard's progress.
pub(crate) const RESHARD: u8 = 0x42;

/// The byte after the prefix in the list of a shard's components that no alias refers to.
pub(crate) const HELD_COMPONENTS: u8 = 0x43;

/// The byte after the prefix is less than this in every stored key.
const END: u8 = 0x44;

/// The number of bytes that an index entry adds to its record's key.
const INDEX_BYTES: usize = 1 + size_of::<u64>();

/// The message for an application's attempt to use an internal key.
pub const INTERNAL_KEY_MESSAGE: &str =
    "keys that start with twelve 0xff bytes are reserved: use another prefix";

/// The feature that an internal record belongs to. The numbers are part of stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Timer = 1,
    Idempotency = 2,
    Job = 3,
    Catalog = 4,
}

/// Returns true for a key in the reserved part of the key space.
#[inline]
pub fn is_internal(key: &[u8]) -> bool {
    key.starts_with(INTERNAL_PREFIX)
}

/// Returns true for a derived record that has no tag hash, and so belongs to any shard that has it.
pub(crate) fn is_shard_local(key: &[u8]) -> bool {
    key.strip_prefix(INTERNAL_PREFIX).and_then(<[u8]>::first) >= Some(&USAGE)
}

impl Key {
    /// Returns the key of an internal record. In a cluster of any size, the record is on the same
    /// shard as the keys whose [tag hash](crate::placement::tag_hash) is `tag_hash`.
    ///
    /// # Errors
    /// Fails if `body` is longer than 994 bytes.
    pub fn internal(kind: Kind, body: &[u8], tag_hash: u64) -> Result<Key, KeyError> {
        let route = tag_hash.to_be_bytes();
        let padded = [INTERNAL_PREFIX, &[kind as u8], body, &route, &[0; INDEX_BYTES]].concat();
        Key::new(&padded).and_then(|_| Key::new(&padded[..padded.len() - INDEX_BYTES]))
    }

    /// Returns the kind and body of a key built by [`Key::internal`].
    pub fn internal_parts(&self) -> Option<(Kind, &[u8])> {
        let (kind, rest) = self.as_bytes().strip_prefix(INTERNAL_PREFIX)?.split_first()?;
        let kinds = [Kind::Timer, Kind::Idempotency, Kind::Job, Kind::Catalog];
        let kind = kinds.into_iter().find(|it| *it as u8 == *kind)?;
        Some((kind, rest.split_last_chunk::<8>()?.0))
    }
}

impl KeyRange {
    /// Returns the range of the internal records of `kind` whose body starts with `prefix`.
    pub fn internal(kind: Kind, prefix: &[u8]) -> Self {
        Self::prefix([INTERNAL_PREFIX, &[kind as u8], prefix].concat())
    }

    /// Returns the range of application keys and internal records, without derived records.
    pub fn backed_up() -> Self {
        Self { start: Bytes::new(), end: Some([INTERNAL_PREFIX, &[DUE_INDEX]].concat().into()) }
    }

    /// Returns the range of everything in a shard's key table.
    pub fn stored() -> Self {
        Self { start: Bytes::new(), end: Some([INTERNAL_PREFIX, &[END]].concat().into()) }
    }

    /// Returns the effective exclusive upper bound.
    #[inline]
    pub fn limit(&self) -> &[u8] {
        let is_beyond = |end: &[u8]| is_internal(end) && end[INTERNAL_PREFIX.len()..] > [END][..];
        self.end.as_deref().filter(|end| !is_beyond(end)).unwrap_or(INTERNAL_PREFIX)
    }

    /// True if the range extends into the internal records.
    pub fn has_internal(&self) -> bool {
        self.limit() > INTERNAL_PREFIX
    }

    /// Returns the application keys of this range.
    pub fn without_internal(self) -> Self {
        Self { end: self.end.filter(|end| !is_internal(end)), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_explicit_ranges_include_internal_keys() {
        let key = Key::internal(Kind::Timer, b"{a}", 7).unwrap();
        assert_eq!(key.internal_parts(), Some((Kind::Timer, &b"{a}"[..])));
        let hidden = [
            KeyRange::all(),
            KeyRange::prefix(INTERNAL_PREFIX),
            KeyRange::from(vec![]..vec![0xff; 100]),
            KeyRange::from(key.clone()..),
            KeyRange::stored().without_internal(),
        ];
        for range in hidden {
            assert!(!range.contains(key.as_bytes()) && !range.has_internal(), "{range:?}");
        }
        let timers = KeyRange::internal(Kind::Timer, b"");
        for range in [KeyRange::stored(), KeyRange::backed_up(), timers] {
            assert!(range.contains(key.as_bytes()) && range.has_internal(), "{range:?}");
        }
        assert!(KeyRange::all().contains(&[0xff; 11]));
        assert!(Key::internal(Kind::Timer, &[0; 994], 0).is_ok());
        assert!(Key::internal(Kind::Timer, &[0; 995], 0).is_err());
    }
}
