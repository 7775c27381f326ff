//! Keys, values and key ranges: size-limited byte strings.
//!
//! Guarantees by construction that every [`Key`] and [`Value`] is within its limit, so no other
//! code needs to check. Keys sort bytewise. Out of scope: interpreting the bytes. `key/escape.rs`
//! parses printed keys.

mod consumer;
mod escape;
mod internal;
mod pattern;
mod table;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Bound, Range, RangeFrom, RangeFull};

use bytes::Bytes;
use byteview::ByteView;
use serde::{Deserialize, Serialize};
use snafu::{Snafu, ensure};

use crate::error_text::debug_is_text;
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

pub use consumer::{CONSUMER_PREFIX, is_consumer_key};
pub use escape::{EscapeError, escape, read_escape, unescape};
pub(crate) use internal::{
    DUE_INDEX, HELD_COMPONENTS, INTERNAL_PREFIX, RESHARD, USAGE, is_shard_local,
};
pub use internal::{INTERNAL_KEY_MESSAGE, Kind, is_internal};
pub use pattern::{Pattern, PatternError};
pub use table::TABLE_PREFIX;
pub(crate) use table::split_table_key;

/// A key: 1 to 1,024 arbitrary bytes.
#[derive(Clone, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "ByteView")]
pub struct Key {
    /// The first 16 bytes as zero-padded big-endian integers. Most comparisons are decided by these
    /// bytes alone, so map lookups rarely read full keys ("abbreviated keys", PostgreSQL 9.5).
    head: [u64; 2],
    bytes: ByteView,
}

/// The error for an invalid [`Key`] length.
#[derive(Clone, Snafu, PartialEq, Eq)]
#[snafu(display("key is {bytes} bytes; the valid range is 1 to {KEY_BYTES_MAX}"))]
pub struct KeyError {
    bytes: usize,
}

debug_is_text!(KeyError);

impl Key {
    /// Checks the length and copies the bytes.
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, KeyError> {
        let bytes = bytes.as_ref();
        ensure!(bytes.len() <= KEY_BYTES_MAX, KeySnafu { bytes: bytes.len() });
        ByteView::new(bytes).try_into()
    }

    /// Returns the smallest key.
    pub fn first() -> Key {
        Key { head: [0; 2], bytes: ByteView::new(&[0]) }
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the next key in order: this key followed by a zero byte. Returns `None` if this key
    /// already has the maximum length.
    pub fn successor(&self) -> Option<Key> {
        Key::new([&self.bytes[..], &[0]].concat()).ok()
    }
}

impl Serialize for Key {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.bytes.serialize(serializer)
    }
}

impl PartialEq for Key {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        let length = self.bytes.len();
        (self.head, length) == (other.head, other.bytes.len())
            && (length <= size_of_val(&self.head) || self.bytes == other.bytes)
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

/// Allows a key from a response to be passed to another request.
impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl TryFrom<ByteView> for Key {
    type Error = KeyError;
    #[inline]
    fn try_from(bytes: ByteView) -> Result<Self, KeyError> {
        ensure!((1..=KEY_BYTES_MAX).contains(&bytes.len()), KeySnafu { bytes: bytes.len() });
        let mut head = [0; 16];
        let length = bytes.len().min(16);
        head[..length].copy_from_slice(&bytes[..length]);
        let head = u128::from_be_bytes(head);
        Ok(Self { head: [(head >> 64) as u64, head as u64], bytes })
    }
}

impl TryFrom<&str> for Key {
    type Error = KeyError;
    fn try_from(text: &str) -> Result<Self, KeyError> {
        Self::new(text)
    }
}

impl From<Key> for Bytes {
    fn from(key: Key) -> Bytes {
        Bytes::from_owner(key.bytes)
    }
}

/// Prints text unchanged and other bytes as escapes such as `\x00`; see [`escape()`].
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape(&self.bytes))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({self})")
    }
}

/// A value: a byte string of 0 bytes to 1 MiB.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "ByteView")]
pub struct Value(ByteView);

/// The error for an invalid [`Value`] length.
#[derive(Clone, Snafu, PartialEq, Eq)]
#[snafu(display("value is {bytes} bytes; the limit is {VALUE_BYTES_MAX}"))]
pub struct ValueError {
    bytes: usize,
}

debug_is_text!(ValueError);

impl Value {
    /// Checks the length and copies the bytes.
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, ValueError> {
        let bytes = bytes.as_ref();
        ensure!(bytes.len() <= VALUE_BYTES_MAX, ValueSnafu { bytes: bytes.len() });
        Ok(Self(ByteView::new(bytes)))
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl TryFrom<ByteView> for Value {
    type Error = ValueError;
    #[inline]
    fn try_from(bytes: ByteView) -> Result<Self, ValueError> {
        ensure!(bytes.len() <= VALUE_BYTES_MAX, ValueSnafu { bytes: bytes.len() });
        Ok(Self(bytes))
    }
}

impl TryFrom<&str> for Value {
    type Error = ValueError;
    fn try_from(text: &str) -> Result<Self, ValueError> {
        Self::new(text)
    }
}

impl From<Value> for Bytes {
    fn from(value: Value) -> Bytes {
        Bytes::from_owner(value.0)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = &self.0[..self.0.len().min(32)];
        write!(f, "Value({} bytes: {})", self.0.len(), shown.escape_ascii())
    }
}

/// The keys from `start` (inclusive) to `end` (exclusive). An empty `start` or an `end` of `None`
/// leaves that side unbounded.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The inclusive lower bound, or empty if the range has no lower bound.
    pub start: Bytes,
    /// The exclusive upper bound, or `None` if the range has no upper bound.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// Returns the range of all application keys.
    pub fn all() -> Self {
        Self { start: Bytes::new(), end: None }
    }

    /// Returns the range of all keys that begin with `prefix`; an empty prefix means every key.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start: Bytes = prefix.into();
        let mut end = start.to_vec();
        while end.last() == Some(&0xff) {
            end.pop();
        }
        let end = end.last_mut().map(|last| *last += 1).map(|()| Bytes::from(end));
        Self { start, end }
    }

    /// True if the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && key < self.limit()
    }

    /// True if the range is empty, that is, `start` is not before `end`.
    pub fn is_empty(&self) -> bool {
        &self.start[..] >= self.limit()
    }

    /// Returns the rest of the range after `last`: the range of the next page.
    pub fn after(&self, last: &Key) -> Self {
        let start = Bytes::from([last.as_bytes(), &[0]].concat());
        Self { start, end: self.end.clone() }
    }

    /// Returns the rest of the range beyond `last`, in the direction of a scan.
    pub fn beyond(&self, last: &Key, reverse: bool) -> Self {
        if reverse {
            Self { start: self.start.clone(), end: Some(last.clone().into()) }
        } else {
            self.after(last)
        }
    }

    /// Returns the range up to and including `last`, in scan direction. This is exactly what a scan
    /// that stopped at `last` has read.
    pub fn up_to(&self, last: &Key, reverse: bool) -> Self {
        let Self { start, end } = self.clone();
        if reverse {
            return Self { start: start.max(last.clone().into()), end };
        }
        let behind = self.after(last).start;
        Self { start, end: Some(end.map_or(behind.clone(), |end| end.min(behind))) }
    }

    /// Returns bounds for a `BTreeMap` keyed by byte slices. The range must not be empty.
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (Bound::Included(&self.start[..]), Bound::Excluded(self.limit()))
    }
}

/// The start is inclusive and the end is exclusive.
impl<K: AsRef<[u8]>> From<Range<K>> for KeyRange {
    fn from(range: Range<K>) -> Self {
        let end = Bytes::copy_from_slice(range.end.as_ref());
        Self { start: Bytes::copy_from_slice(range.start.as_ref()), end: Some(end) }
    }
}

/// The range from this key to the end of the key space. For a prefix match, use
/// [`KeyRange::prefix`].
impl<K: AsRef<[u8]>> From<RangeFrom<K>> for KeyRange {
    fn from(range: RangeFrom<K>) -> Self {
        Self { start: Bytes::copy_from_slice(range.start.as_ref()), end: None }
    }
}

/// Every key.
impl From<RangeFull> for KeyRange {
    fn from(_: RangeFull) -> Self {
        Self::all()
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..", escape(&self.start))?;
        self.end.as_ref().map_or(Ok(()), |end| f.write_str(&escape(end)))
    }
}

impl std::borrow::Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn length_is_checked_on_construction() {
        for (bytes, good) in
            [(0, false), (1, true), (KEY_BYTES_MAX, true), (KEY_BYTES_MAX + 1, false)]
        {
            assert_eq!(Key::new(vec![7; bytes]).is_ok(), good, "{bytes}");
        }
        assert!(Value::new(vec![0; VALUE_BYTES_MAX]).is_ok());
        let error = Value::new(vec![0; VALUE_BYTES_MAX + 1]).unwrap_err();
        assert_eq!(error.to_string(), "value is 1048577 bytes; the limit is 1048576");
    }

    #[test]
    fn keys_sort_bytewise() {
        let mut all = vec![];
        for length in [0, 7, 8, 15, 16, 17] {
            for (fill, end) in
                [0, 1, 0xff].into_iter().flat_map(|fill| [(fill, 0), (fill, 1), (fill, 0xff)])
            {
                all.push(Key::new([vec![fill; length], vec![end]].concat()).unwrap());
            }
        }
        all.push(Key::first());
        for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
            assert_eq!(a.cmp(b), a.as_bytes().cmp(b.as_bytes()), "{a} {b}");
        }
    }

    #[test]
    fn prefix_range_ends_after_its_last_key() {
        let check = |prefix: &[u8], inside: &[u8], outside: &[u8]| {
            let range = KeyRange::prefix(prefix.to_vec());
            assert!(range.contains(inside), "{range:?} {inside:?}");
            assert!(!range.contains(outside), "{range:?} {outside:?}");
        };
        check(b"a", b"a", b"b");
        check(b"a", b"a\xff\xff", b"`");
        check(b"a\xff", b"a\xff\x01", b"b");
        assert_eq!(KeyRange::prefix(&b"\xff\xff"[..]).end, None);
        assert_eq!(KeyRange::prefix(&b""[..]), KeyRange::all());
    }

    #[test]
    fn range_up_to_a_key_includes_the_key() {
        let c = Key::try_from("c").unwrap();
        let check = |range: KeyRange, reverse: bool, want: KeyRange| {
            assert_eq!(range.up_to(&c, reverse), want, "{range:?} {reverse}");
        };
        check(KeyRange::all(), false, ("".."c\0").into());
        check(("a".."e").into(), false, ("a".."c\0").into());
        check(("a".."b").into(), false, ("a".."b").into());
        check(("a".."e").into(), true, ("c".."e").into());
        check(("d"..).into(), true, ("d"..).into());
        assert!(KeyRange::from("d".."e").up_to(&c, false).is_empty());
        assert!(KeyRange::from("a".."b").up_to(&c, true).is_empty());
    }

    #[test]
    fn keys_are_equal_only_if_all_their_bytes_are() {
        let padded = |zeros, last| [vec![0u8; zeros], vec![last]].concat();
        let all: Vec<_> = (0..24).flat_map(|zeros| [padded(zeros, 0), padded(zeros, 1)]).collect();
        for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
            assert_eq!(Key::new(a) == Key::new(b), a == b);
        }
    }
}
