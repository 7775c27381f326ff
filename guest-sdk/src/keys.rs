//! Order-preserving composite keys: a tag followed by typed parts.
//!
//! A key is `{TAG}` followed by its parts in FoundationDB's tuple encoding
//! (<https://github.com/apple/foundationdb/blob/main/design/tuple.md>): byte strings (0x01), text
//! (0x02), integers (0x0c to 0x1c), false and true (0x26, 0x27). Guarantees:
//! - **One tag, one shard.** The store uses the bytes inside a key's first `{...}` as its tag, and
//!   these keys start with it. A tag is nonempty and contains no `}`, so parts cannot affect the
//!   shard even if they contain braces. `{cust-7}` routes a call to all keys with that tag.
//! - **Order.** Keys with the same tag sort by their parts from left to right: byte strings, then
//!   text, integers and booleans, each in natural order. A key sorts before any key that extends
//!   it.
//! - **Canonical encoding.** Distinct parts encode to distinct bytes, and noncanonical encodings
//!   are rejected.
//!
//! Out of scope: the other tuple types (nil, nested tuples, floats, UUIDs), and ordering across
//! tags, which may be on different shards.
//!
//! ```
//! use aspen_guest::{keys::Key, store, testing::Harness};
//!
//! let cart = Key::tagged("cust-7").part("cart");
//! Harness::new().run(|| {
//!     store::put(cart.clone().part(42u64), "a lamp");
//!     for item in store::below(&cart) {
//!         let lamp: u64 = cart.parts_below(&item.key).unwrap().only().unwrap();
//!         assert_eq!(lamp, 42);
//!     }
//! });
//! ```

use core::fmt;

use aspen_tables::tuple::{BYTES, ESCAPE, FALSE, TEXT, TRUE, ZERO, append_integer, append_string};

/// Maximum length of an encoded integer, in bytes.
const INTEGER_BYTES_MAX: u8 = 8;

/// A key or key prefix consisting of a tag and parts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(Vec<u8>);

/// The parts of a key that was read, from left to right.
#[derive(Clone, Debug)]
pub struct Parts<'a>(&'a [u8]);

/// An error from building or decoding a composite key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyError {
    /// The tag is empty or contains `}`.
    Tag,
    /// The key does not start with the expected prefix.
    NotBelow,
    /// The key ends before the requested part.
    Missing,
    /// The key has more parts than expected.
    Surplus,
    /// The next part has a different type or is out of range.
    Type,
    /// The part is not canonically encoded: it is truncated, or has an unknown type code, a leading
    /// zero or invalid UTF-8.
    Malformed,
}

/// A type that can be a part of a key.
pub trait Part {
    /// Appends the part's code and bytes.
    fn append_to(&self, key: &mut Vec<u8>);
}

/// A type that a part can be decoded into. An integer decodes into any type that can hold it.
pub trait FromPart: Sized {
    /// Consumes the first part of `rest`. On failure, `rest` is unchanged.
    fn take_from(rest: &mut &[u8]) -> Result<Self, KeyError>;
}

impl Key {
    /// Creates a key with a tag and no parts. Panics, aborting the call, if the tag is empty or
    /// contains `}`; use [`Key::try_tagged`] for caller-supplied tags.
    pub fn tagged(tag: impl AsRef<[u8]>) -> Self {
        Self::try_tagged(tag).expect("tag must be non-empty and must not contain }")
    }

    /// Like [`Key::tagged`], but returns an error if the tag is invalid.
    pub fn try_tagged(tag: impl AsRef<[u8]>) -> Result<Self, KeyError> {
        let tag = tag.as_ref();
        if tag.is_empty() || tag.contains(&b'}') {
            return Err(KeyError::Tag);
        }
        Ok(Self([b"{", tag, b"}"].concat()))
    }

    /// Appends a part. Keys can be at most 1,024 bytes, so limit the length of
    /// caller-supplied strings.
    pub fn part(mut self, part: impl Part) -> Self {
        part.append_to(&mut self.0);
        self
    }

    /// Returns the bytes of the key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the inclusive start and exclusive end of all keys that extend this one by at least
    /// one part.
    ///
    /// This is narrower than a byte prefix match. `"a"` and `"a\0"` share a prefix, because a zero
    /// byte terminates a string unless 0xff follows. No part starts with 0xff.
    pub fn bounds_below(&self) -> (Vec<u8>, Vec<u8>) {
        ([&self.0[..], &[0x00]].concat(), [&self.0[..], &[ESCAPE]].concat())
    }

    /// Returns the parts of `key` that follow this prefix.
    pub fn parts_below<'a>(&self, key: &'a [u8]) -> Result<Parts<'a>, KeyError> {
        let rest = key.strip_prefix(&self.0[..]).ok_or(KeyError::NotBelow)?;
        let is_inside_string = rest.first() == Some(&ESCAPE);
        if is_inside_string { Err(KeyError::NotBelow) } else { Ok(Parts(rest)) }
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl<'a> Parts<'a> {
    /// Returns the tag of a key, and all its parts.
    pub fn of(key: &'a [u8]) -> Result<(&'a [u8], Self), KeyError> {
        let inside = key.strip_prefix(b"{").ok_or(KeyError::Tag)?;
        let close = inside.iter().position(|byte| *byte == b'}').ok_or(KeyError::Tag)?;
        let (tag, rest) = inside.split_at(close);
        if tag.is_empty() { Err(KeyError::Tag) } else { Ok((tag, Self(&rest[1..]))) }
    }

    /// Consumes the next part. On a type mismatch, the part is not consumed and can be read again.
    pub fn take<T: FromPart>(&mut self) -> Result<T, KeyError> {
        T::take_from(&mut self.0)
    }

    /// Consumes the next part and checks that it is the last.
    pub fn only<T: FromPart>(mut self) -> Result<T, KeyError> {
        let part = self.take()?;
        self.end()?;
        Ok(part)
    }

    /// Checks that no part is left.
    pub fn end(self) -> Result<(), KeyError> {
        if self.0.is_empty() { Ok(()) } else { Err(KeyError::Surplus) }
    }
}

impl fmt::Display for KeyError {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Self::Tag => "tag must be non-empty and must not contain }",
            Self::NotBelow => "key does not start with the expected prefix",
            Self::Missing => "key has too few parts",
            Self::Surplus => "key has too many parts",
            Self::Type => "key part has an unexpected type",
            Self::Malformed => "malformed composite key",
        })
    }
}

impl core::error::Error for KeyError {}

/// Returns the code of the next part, and the bytes after the code.
fn split_code(rest: &[u8]) -> Result<(u8, &[u8]), KeyError> {
    let (code, rest) = rest.split_first().ok_or(KeyError::Missing)?;
    let is_integer = code.abs_diff(ZERO) <= INTEGER_BYTES_MAX;
    let is_known = is_integer || [BYTES, TEXT, FALSE, TRUE].contains(code);
    if is_known { Ok((*code, rest)) } else { Err(KeyError::Malformed) }
}

fn take_string(rest: &mut &[u8], wanted: u8) -> Result<Vec<u8>, KeyError> {
    let (code, mut from) = split_code(rest)?;
    if code != wanted {
        return Err(KeyError::Type);
    }
    let mut string = Vec::new();
    loop {
        let zero = from.iter().position(|byte| *byte == 0).ok_or(KeyError::Malformed)?;
        string.extend_from_slice(&from[..zero]);
        from = &from[zero + 1..];
        match from.strip_prefix(&[ESCAPE]) {
            Some(after) => {
                string.push(0);
                from = after;
            }
            None => {
                *rest = from;
                return Ok(string);
            }
        }
    }
}

/// Returns whether the next part is negative, its magnitude, and the remaining bytes.
fn split_integer(rest: &[u8]) -> Result<(bool, u64, &[u8]), KeyError> {
    let (code, rest) = split_code(rest)?;
    let bytes = usize::from(code.abs_diff(ZERO));
    if bytes > usize::from(INTEGER_BYTES_MAX) {
        return Err(KeyError::Type);
    }
    let (number, rest) = rest.split_at_checked(bytes).ok_or(KeyError::Malformed)?;
    let is_negative = code < ZERO;
    let complement = if is_negative { 0xff } else { 0 };
    let digit = |amount: u64, byte: &u8| amount << 8 | u64::from(byte ^ complement);
    let amount = number.iter().fold(0, digit);
    let is_short = number.first().is_none_or(|first| first ^ complement != 0);
    if is_short { Ok((is_negative, amount, rest)) } else { Err(KeyError::Malformed) }
}

impl<P: Part + ?Sized> Part for &P {
    fn append_to(&self, key: &mut Vec<u8>) {
        (**self).append_to(key);
    }
}

impl Part for str {
    fn append_to(&self, key: &mut Vec<u8>) {
        append_string(key, TEXT, self.as_bytes());
    }
}

impl Part for String {
    fn append_to(&self, key: &mut Vec<u8>) {
        self.as_str().append_to(key);
    }
}

impl FromPart for String {
    fn take_from(rest: &mut &[u8]) -> Result<Self, KeyError> {
        let mut after = *rest;
        let bytes = take_string(&mut after, TEXT)?;
        let text = Self::from_utf8(bytes).map_err(|_| KeyError::Malformed)?;
        *rest = after;
        Ok(text)
    }
}

impl Part for [u8] {
    fn append_to(&self, key: &mut Vec<u8>) {
        append_string(key, BYTES, self);
    }
}

impl<const N: usize> Part for [u8; N] {
    fn append_to(&self, key: &mut Vec<u8>) {
        self.as_slice().append_to(key);
    }
}

impl Part for Vec<u8> {
    fn append_to(&self, key: &mut Vec<u8>) {
        self.as_slice().append_to(key);
    }
}

impl FromPart for Vec<u8> {
    fn take_from(rest: &mut &[u8]) -> Result<Self, KeyError> {
        take_string(rest, BYTES)
    }
}

impl Part for bool {
    fn append_to(&self, key: &mut Vec<u8>) {
        key.push(if *self { TRUE } else { FALSE });
    }
}

impl FromPart for bool {
    fn take_from(rest: &mut &[u8]) -> Result<Self, KeyError> {
        let (code, after) = split_code(rest)?;
        if code != TRUE && code != FALSE {
            return Err(KeyError::Type);
        }
        *rest = after;
        Ok(code == TRUE)
    }
}

macro_rules! unsigned {
    ($($number:ty)*) => {$(
        impl Part for $number {
            fn append_to(&self, key: &mut Vec<u8>) {
                append_integer(key, false, u64::from(*self));
            }
        }

        impl FromPart for $number {
            fn take_from(rest: &mut &[u8]) -> Result<Self, KeyError> {
                let (is_negative, amount, after) = split_integer(rest)?;
                if is_negative {
                    return Err(KeyError::Type);
                }
                let number = amount.try_into().map_err(|_| KeyError::Type)?;
                *rest = after;
                Ok(number)
            }
        }
    )*};
}

macro_rules! signed {
    ($($number:ty)*) => {$(
        impl Part for $number {
            fn append_to(&self, key: &mut Vec<u8>) {
                append_integer(key, *self < 0, u64::from(self.unsigned_abs()));
            }
        }

        impl FromPart for $number {
            fn take_from(rest: &mut &[u8]) -> Result<Self, KeyError> {
                let (is_negative, amount, after) = split_integer(rest)?;
                // The minimum value's magnitude is one greater than the maximum value.
                let number = if is_negative {
                    0i64.checked_sub_unsigned(amount).and_then(|n| n.try_into().ok())
                } else {
                    amount.try_into().ok()
                };
                let number = number.ok_or(KeyError::Type)?;
                *rest = after;
                Ok(number)
            }
        }
    )*};
}

unsigned!(u8 u16 u32 u64);
signed!(i32 i64);
