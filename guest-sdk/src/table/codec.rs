//! [`Encoder`] and [`Decoder`]: the CBOR items in the messages of `aspen:function/tables`.
//!
//! The host has checked each row against the declaration, so the decoder does not check types. Its
//! methods are inlined, which keeps its position out of memory: loads and stores dominate fuel.

use aspen_tables::cbor::token::Token;

use super::column::{Argument, Column};

/// The buffer to which a [`Column`] is written.
#[derive(Clone, Debug)]
pub struct Encoder(pub(super) Vec<u8>);

/// The bytes from which a [`Column`] is read.
#[derive(Clone, Copy, Debug)]
pub struct Decoder<'a> {
    pub(super) rest: &'a [u8],
    /// False for the input of a migration, which any caller can supply.
    is_from_host: bool,
}

const NEGATIVE: u8 = 1;
const MAP: u8 = 5;
const TAG: u8 = 6;
const TRUE: u64 = 21;
const NULL: u8 = 0xf6;

/// Tag 4, and the head of an array of two.
const DECIMAL: [u8; 2] = [0xc4, 0x82];

impl Default for Encoder {
    fn default() -> Self {
        Self(Vec::with_capacity(128))
    }
}

#[doc(hidden)]
impl Encoder {
    #[inline]
    pub(super) fn token(&mut self, token: Token<'_>) -> &mut Self {
        token.write(&mut self.0);
        self
    }

    pub fn array(&mut self, length: usize) -> &mut Self {
        self.token(Token::Array(length))
    }

    /// Writes the name of a case, which its payload must follow if it has one.
    pub fn case(&mut self, name: &str, has_payload: bool) -> &mut Self {
        if has_payload {
            self.token(Token::Map(1));
        }
        self.token(Token::Text(name))
    }

    pub fn value(&mut self, value: &impl Column) -> &mut Self {
        value.encode(self);
        self
    }

    pub fn argument<T>(&mut self, value: impl Argument<T>) -> &mut Self {
        value.write(self);
        self
    }

    pub(super) fn append(&mut self, other: &Encoder) -> &mut Self {
        self.0.extend_from_slice(&other.0);
        self
    }
}

#[doc(hidden)]
impl<'a> Decoder<'a> {
    pub(super) fn from_host(rest: &'a [u8]) -> Self {
        Self { rest, is_from_host: true }
    }

    pub(super) fn untrusted(rest: &'a [u8]) -> Self {
        Self { rest, is_from_host: false }
    }

    #[inline(always)]
    pub fn value<T: Column>(&mut self) -> T {
        T::decode(self)
    }

    /// Returns the length of an array or a map.
    #[inline(always)]
    pub fn length(&mut self) -> usize {
        self.head().1 as usize
    }

    /// Returns the name of a case, and moves to its payload.
    #[inline(always)]
    pub fn case(&mut self) -> &'a str {
        if self.is_map() {
            self.head();
        }
        self.text()
    }

    #[cold]
    #[expect(clippy::panic, reason = "only a hand-written `Column` can differ from its type")]
    pub fn mismatch() -> ! {
        panic!("a column does not match its declared type")
    }

    #[inline(always)]
    pub(super) fn is_map(&self) -> bool {
        self.rest[0] >> 5 == MAP
    }

    /// Skips a null, and returns true if there was one.
    #[inline(always)]
    pub(super) fn null(&mut self) -> bool {
        let is_null = self.rest[0] == NULL;
        self.rest = &self.rest[usize::from(is_null)..];
        is_null
    }

    #[inline(always)]
    pub(super) fn bool(&mut self) -> bool {
        self.head().1 == TRUE
    }

    /// Returns the low 64 bits of an integer, or the bits of a float.
    #[inline(always)]
    pub(super) fn bits(&mut self) -> u64 {
        let (major, argument) = self.head();
        if major == NEGATIVE { !argument } else { argument }
    }

    /// Returns an integer that may be a bignum.
    #[inline(always)]
    pub(super) fn wide(&mut self) -> i128 {
        match self.head() {
            (NEGATIVE, argument) => !i128::from(argument),
            (TAG, tag) => {
                let number = self.bytes().iter().fold(0, |it, byte| it << 8 | i128::from(*byte));
                if tag & 1 == 1 { !number } else { number }
            }
            (_, argument) => argument.into(),
        }
    }

    /// Skips an integer or a decimal.
    pub(super) fn skip_number(&mut self) {
        if let Some(pair) = self.rest.strip_prefix(&DECIMAL) {
            self.rest = pair;
            self.wide();
        }
        self.wide();
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self) -> &'a [u8] {
        let length = self.length();
        self.rest.split_off(..length).unwrap_or_else(|| Self::mismatch())
    }

    #[inline(always)]
    #[allow(unsafe_code, reason = "checking UTF-8 again would double the fuel of a row")]
    pub(super) fn text(&mut self) -> &'a str {
        let bytes = self.bytes();
        if self.is_from_host && cfg!(target_arch = "wasm32") {
            // SAFETY: the host has checked that each string in a row is UTF-8.
            return unsafe { str::from_utf8_unchecked(bytes) };
        }
        str::from_utf8(bytes).unwrap_or_else(|_| Self::mismatch())
    }

    /// Returns the major type and the argument of the next item (RFC 8949, 3).
    #[inline(always)]
    fn head(&mut self) -> (u8, u64) {
        let [first] = self.take();
        let argument = match first & 31 {
            small @ 0..24 => small.into(),
            24 => u8::from_be_bytes(self.take()).into(),
            25 => u16::from_be_bytes(self.take()).into(),
            26 => u32::from_be_bytes(self.take()).into(),
            _ => u64::from_be_bytes(self.take()),
        };
        (first >> 5, argument)
    }

    #[inline(always)]
    pub(super) fn take<const N: usize>(&mut self) -> [u8; N] {
        let (bytes, rest) = self.rest.split_first_chunk().unwrap_or_else(|| Self::mismatch());
        self.rest = rest;
        *bytes
    }
}
