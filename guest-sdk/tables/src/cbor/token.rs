//! Encodes and decodes the tokens of a record: scalars, array headers and map headers.
//!
//! Guarantees that no input makes the reader allocate or read out of bounds. Out of scope:
//! indefinite lengths, and tags other than bignums and decimals; the reader refuses them.

use std::fmt::{self, Display};

use rust_decimal::Decimal;

/// The "self-described CBOR" tag (RFC 8949, 3.4.6). These bytes are invalid UTF-8, so a record
/// cannot be mistaken for text or JSON.
pub const PREFIX: [u8; 3] = [0xd9, 0xd9, 0xf7];

/// Maximum nesting depth of arrays and maps. It bounds recursion and is the same in all SDKs.
pub(super) const DEPTH_MAX: usize = 128;

pub(crate) const UNSIGNED: u8 = 0x00;
const NEGATIVE: u8 = 0x20;
const BYTES: u8 = 0x40;
const TEXT: u8 = 0x60;
pub(crate) const ARRAY: u8 = 0x80;
const MAP: u8 = 0xa0;
#[cfg(not(target_arch = "wasm32"))]
const TAG: u8 = 0xc0;
const BIG_UNSIGNED: u8 = 0xc2;
const BIG_NEGATIVE: u8 = 0xc3;
/// A decimal fraction (RFC 8949, 3.4.4): the tag, then an array of exponent and mantissa.
const DECIMAL: u8 = 0xc4;
const FALSE: u8 = 0xf4;
const TRUE: u8 = 0xf5;
pub(crate) const NULL: u8 = 0xf6;
const FLOAT_16: u8 = 0xf9;
const FLOAT_32: u8 = 0xfa;
const FLOAT_64: u8 = 0xfb;

/// The canonical NaN. The sign and payload of a computed NaN depend on the processor.
pub(crate) const NAN_BITS: u64 = 0x7ff8 << 48;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    Null,
    Bool(bool),
    Unsigned(u128),
    /// The number `-1 - n`.
    Negative(u128),
    Float(f64),
    /// Occurs only in rows. Other records hold a decimal as text.
    Decimal(Decimal),
    Bytes(&'a [u8]),
    Text(&'a str),
    /// This many values follow.
    Array(usize),
    /// This many pairs of key and value follow.
    Map(usize),
}

/// The reason why a value cannot be written or read.
#[derive(Debug)]
pub struct Error(Box<str>);

impl<'a> Token<'a> {
    pub fn integer(number: i128) -> Self {
        if number < 0 { Self::Negative(!number as u128) } else { Self::Unsigned(number as u128) }
    }

    /// Appends the token in its shortest encoding; a float always takes 64 bits.
    #[inline]
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Null => out.push(NULL),
            Self::Bool(value) => out.push(if value { TRUE } else { FALSE }),
            Self::Unsigned(number) => write_integer(out, UNSIGNED, BIG_UNSIGNED, number),
            Self::Negative(number) => write_integer(out, NEGATIVE, BIG_NEGATIVE, number),
            Self::Float(number) => {
                let bits = if number.is_nan() { NAN_BITS } else { number.to_bits() };
                out.push(FLOAT_64);
                out.extend_from_slice(&bits.to_be_bytes());
            }
            Self::Decimal(number) => write_decimal(out, number),
            Self::Bytes(bytes) => write_string(out, BYTES, bytes),
            Self::Text(text) => write_string(out, TEXT, text.as_bytes()),
            Self::Array(length) => write_head(out, ARRAY, length as u64),
            Self::Map(length) => write_head(out, MAP, length as u64),
        }
    }

    /// Returns the number of bytes that [`Self::write`] appends.
    #[inline]
    pub fn size(self) -> usize {
        let head = |number: u128| match number {
            0..24 => 1,
            24..=0xff => 2,
            0x100..=0xffff => 3,
            0x1_0000..=0xffff_ffff => 5,
            0x1_0000_0000..=0xffff_ffff_ffff_ffff => 9,
            _ => 18 - number.leading_zeros() as usize / 8,
        };
        let signed = |number: i128| head(if number < 0 { !number } else { number } as u128);
        match self {
            Self::Null | Self::Bool(_) => 1,
            Self::Unsigned(number) | Self::Negative(number) => head(number),
            Self::Float(_) => 9,
            Self::Decimal(it) => 2 + signed(-i128::from(it.scale())) + signed(it.mantissa()),
            Self::Bytes(bytes) => head(bytes.len() as u128) + bytes.len(),
            Self::Text(text) => head(text.len() as u128) + text.len(),
            Self::Array(length) | Self::Map(length) => head(length as u128),
        }
    }

    /// Returns the value of an integer that fits in 128 bits.
    #[inline]
    pub fn to_integer(self) -> Option<i128> {
        match self {
            Self::Unsigned(number) => number.try_into().ok(),
            Self::Negative(number) => i128::try_from(number).ok().map(|it| !it),
            _ => None,
        }
    }

    /// Takes the first token off `input`.
    #[inline]
    pub fn read(input: &mut &'a [u8]) -> Result<Self, Error> {
        let [first] = take(input)?;
        Ok(match first {
            NULL => Self::Null,
            FALSE | TRUE => Self::Bool(first == TRUE),
            FLOAT_16 => Self::Float(half(u16::from_be_bytes(take(input)?))),
            FLOAT_32 => Self::Float(f32::from_be_bytes(take(input)?).into()),
            FLOAT_64 => Self::Float(f64::from_be_bytes(take(input)?)),
            BIG_UNSIGNED => Self::Unsigned(read_bignum(input)?),
            BIG_NEGATIVE => Self::Negative(read_bignum(input)?),
            DECIMAL => Self::Decimal(read_decimal(input)?),
            _ => match first & 0xe0 {
                UNSIGNED => Self::Unsigned(read_head(first, input)?.into()),
                NEGATIVE => Self::Negative(read_head(first, input)?.into()),
                BYTES => Self::Bytes(read_string(first, input)?),
                TEXT => Self::Text(str::from_utf8(read_string(first, input)?).map_err(Error::new)?),
                ARRAY => Self::Array(read_length(first, input)?),
                MAP => Self::Map(read_length(first, input)?),
                _ => return Err(unsupported(first)),
            },
        })
    }
}

/// Takes the head of an item off `input`: its major type and its argument (RFC 8949, 3).
#[inline]
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn take_head(input: &mut &[u8]) -> Option<(u8, u64)> {
    let first = *input.split_off_first()?;
    let argument = match first & 0x1f {
        small @ 0..24 => small.into(),
        size @ 24..28 => {
            let bytes = input.split_off(..1 << (size - 24))?;
            bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
        }
        _ => return None,
    };
    Some((first & 0xe0, argument))
}

/// Takes a value of any type off `input`, without checking its content.
#[inline]
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn take_value<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let start = *input;
    let mut remaining = 1_u64;
    while remaining > 0 {
        remaining -= 1;
        match take_head(input)? {
            (BYTES | TEXT, length) => _ = input.split_off(..usize::try_from(length).ok()?)?,
            (ARRAY, length) => remaining = remaining.checked_add(length)?,
            (MAP, length) => remaining = remaining.checked_add(length.checked_mul(2)?)?,
            (TAG, _) => remaining += 1,
            _ => {}
        }
    }
    Some(&start[..start.len() - input.len()])
}

impl Error {
    pub fn new(message: impl Display) -> Self {
        Self(message.to_string().into())
    }

    /// Adds the field, variant or index in which the error occurred.
    #[cold]
    pub(super) fn within(self, place: &dyn Display) -> Self {
        Self::new(format_args!("{place}: {self}"))
    }

    pub(super) fn too_deep() -> Self {
        Self::new(format_args!("nested more than {DEPTH_MAX} levels deep"))
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl serde::ser::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message)
    }
}

impl serde::de::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message)
    }
}

/// Fails if two encoded keys of a map are equal: a reader would drop one of the values.
pub(super) fn check_unique(mut keys: Vec<&[u8]>) -> Result<(), Error> {
    keys.sort_unstable();
    if keys.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(Error::new("a map has a duplicate key"));
    }
    Ok(())
}

fn write_head(out: &mut Vec<u8>, major: u8, number: u64) {
    let [.., a, b, c, d] = number.to_be_bytes();
    match number {
        0..24 => out.push(major | d),
        24..=0xff => out.extend_from_slice(&[major | 24, d]),
        0x100..=0xffff => out.extend_from_slice(&[major | 25, c, d]),
        0x1_0000..=0xffff_ffff => out.extend_from_slice(&[major | 26, a, b, c, d]),
        _ => {
            out.push(major | 27);
            out.extend_from_slice(&number.to_be_bytes());
        }
    }
}

fn write_string(out: &mut Vec<u8>, major: u8, bytes: &[u8]) {
    write_head(out, major, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[inline]
fn write_integer(out: &mut Vec<u8>, major: u8, bignum: u8, number: u128) {
    match u64::try_from(number) {
        Ok(number) => write_head(out, major, number),
        Err(_) => {
            out.push(bignum);
            write_string(out, BYTES, &number.to_be_bytes()[number.leading_zeros() as usize / 8..]);
        }
    }
}

fn write_decimal(out: &mut Vec<u8>, number: Decimal) {
    out.extend_from_slice(&[DECIMAL, ARRAY | 2]);
    Token::integer(-i128::from(number.scale())).write(out);
    Token::integer(number.mantissa()).write(out);
}

fn read_decimal(input: &mut &[u8]) -> Result<Decimal, Error> {
    let is_pair = take(input)? == [ARRAY | 2];
    let mut integer = || match input.first()? {
        &DECIMAL => None,
        _ => Token::read(input).ok()?.to_integer(),
    };
    let scale = integer().and_then(|exponent| exponent.checked_neg()?.try_into().ok());
    let number = integer().zip(scale).filter(|_| is_pair);
    let number = number.and_then(|(it, scale)| Decimal::try_from_i128_with_scale(it, scale).ok());
    number.ok_or_else(|| Error::new("a decimal is malformed or out of range"))
}

fn take<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], Error> {
    let (bytes, rest) = input.split_first_chunk().ok_or_else(truncated)?;
    *input = rest;
    Ok(*bytes)
}

#[inline]
fn read_head(first: u8, input: &mut &[u8]) -> Result<u64, Error> {
    Ok(match first & 0x1f {
        small @ 0..24 => small.into(),
        24 => u8::from_be_bytes(take(input)?).into(),
        25 => u16::from_be_bytes(take(input)?).into(),
        26 => u32::from_be_bytes(take(input)?).into(),
        27 => u64::from_be_bytes(take(input)?),
        _ => return Err(unsupported(first)),
    })
}

/// Reads a length. Every element takes at least one byte, so the input bounds it.
fn read_length(first: u8, input: &mut &[u8]) -> Result<usize, Error> {
    let length = usize::try_from(read_head(first, input)?).ok();
    length.filter(|length| *length <= input.len()).ok_or_else(truncated)
}

fn read_string<'a>(first: u8, input: &mut &'a [u8]) -> Result<&'a [u8], Error> {
    let length = read_length(first, input)?;
    input.split_off(..length).ok_or_else(truncated)
}

fn read_bignum(input: &mut &[u8]) -> Result<u128, Error> {
    let [first] = take(input)?;
    if first & 0xe0 != BYTES {
        return Err(unsupported(first));
    }
    let digit = |number: u128, byte: &u8| Some(number.checked_mul(256)? | u128::from(*byte));
    let number = read_string(first, input)?.iter().try_fold(0, digit);
    number.ok_or_else(|| Error::new("an integer has more than 128 bits"))
}

/// Decodes a 16-bit float (RFC 8949, appendix D).
fn half(bits: u16) -> f64 {
    let (exponent, fraction) = (bits >> 10 & 0x1f, f64::from(bits & 0x3ff));
    let magnitude = match exponent {
        0 => fraction / f64::from(1 << 24),
        31 if fraction == 0.0 => f64::INFINITY,
        31 => f64::NAN,
        _ => (fraction + 1024.0) * f64::from(1u32 << exponent) / f64::from(1 << 25),
    };
    if bits >> 15 == 1 { -magnitude } else { magnitude }
}

fn truncated() -> Error {
    Error::new("the record is truncated")
}

fn unsupported(first: u8) -> Error {
    Error::new(format_args!("the CBOR item {first:#04x} is not part of the record format"))
}
