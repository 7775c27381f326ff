//! [`Column`]: the Rust types that a table can store, and their names in a schema.

use std::collections::BTreeMap;
use std::fmt;

use aspen_tables::cbor::token::Token;
use aspen_tables::scalar::{self, Date, Decimal, Timestamp, Uuid};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::codec::{Decoder, Encoder};

/// A type that a field of a table can have: a boolean, a number of up to 64 bits, `Decimal`,
/// `Date`, `Timestamp`, `Uuid`, `String`, or an `Option`, `Vec`, array, tuple or
/// `BTreeMap<String, _>` of columns. A `Vec<u8>` is a byte string.
///
/// Derive it for your own enums and structs; `derive_serde` does so for WIT types. Variants are
/// stored under their WIT names, such as `in-review`. To store another crate's type, wrap it in a
/// newtype that delegates all three items to one of the types above.
#[diagnostic::on_unimplemented(
    note = "derive `Column` for your own types; for times, money and ids, use `aspen_guest`'s \
        `Date`, `Timestamp`, `Decimal` and `Uuid`"
)]
pub trait Column: Sized {
    /// The type in a schema.
    const TYPE: Json;

    #[doc(hidden)]
    const LIST: Json = Json::Join("{\"list\":", &[Self::TYPE], "}");

    /// Writes the value.
    fn encode(&self, out: &mut Encoder);

    /// Reads a value that `encode` wrote.
    fn decode(input: &mut Decoder<'_>) -> Self;

    #[doc(hidden)]
    fn encode_list(items: &[Self], out: &mut Encoder) {
        items.iter().fold(out.array(items.len()), Encoder::value);
    }

    #[doc(hidden)]
    fn decode_list(input: &mut Decoder<'_>) -> Vec<Self> {
        (0..input.length()).map(|_| input.value()).collect()
    }
}

/// A value that selects by a field of type `T`: a `T`, a `&T`, a `&str` for a `String`, or a
/// `&[u8]` for a `Vec<u8>`.
pub trait Argument<T> {
    #[doc(hidden)]
    fn write(self, out: &mut Encoder);
}

/// A type that a `#[sum]` can add up.
pub trait Summand {
    /// `i128` for integers, and `Decimal` for decimals.
    type Sum;

    #[doc(hidden)]
    fn sum(input: &mut Decoder<'_>) -> Self::Sum;
}

impl<T: Column> Argument<T> for T {
    fn write(self, out: &mut Encoder) {
        self.encode(out);
    }
}

impl<T: Column> Argument<T> for &T {
    fn write(self, out: &mut Encoder) {
        self.encode(out);
    }
}

impl Argument<String> for &str {
    fn write(self, out: &mut Encoder) {
        out.token(Token::Text(self));
    }
}

impl Argument<Vec<u8>> for &[u8] {
    fn write(self, out: &mut Encoder) {
        out.token(Token::Bytes(self));
    }
}

/// A byte string. It is the same column as a `Vec<u8>`, but serde writes it more compactly.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub Vec<u8>);

/// JSON that is assembled at compile time.
#[derive(Clone, Copy, Debug)]
pub enum Json {
    #[doc(hidden)]
    Join(&'static str, &'static [Json], &'static str),
    /// The precision and scale of the decimals within a type.
    #[doc(hidden)]
    WithDigits(&'static str, &'static Json),
    #[doc(hidden)]
    Digits,
}

impl Json {
    #[doc(hidden)]
    pub const fn size(&self) -> usize {
        self.write(&mut [], 0)
    }

    #[doc(hidden)]
    pub const fn to_array<const N: usize>(&self) -> [u8; N] {
        let mut out = [0; N];
        self.write(&mut out, 0);
        out
    }

    /// Writes the text at `at`, unless `out` is empty. Returns the position after it.
    pub(super) const fn write(&self, out: &mut [u8], at: usize) -> usize {
        self.write_with("null", out, at)
    }

    const fn write_with(&self, digits: &str, out: &mut [u8], at: usize) -> usize {
        const fn copy(text: &str, out: &mut [u8], at: usize) -> usize {
            if !out.is_empty() {
                out.split_at_mut(at).1.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
            }
            at + text.len()
        }
        let (open, mut parts, close) = match *self {
            Json::Join(open, parts, close) => (open, parts, close),
            Json::WithDigits(digits, ty) => return ty.write_with(digits, out, at),
            Json::Digits => return copy(digits, out, at),
        };
        let mut at = copy(open, out, at);
        while let [part, rest @ ..] = parts {
            at = part.write_with(digits, out, at);
            at = copy(if rest.is_empty() { "" } else { "," }, out, at);
            parts = rest;
        }
        copy(close, out, at)
    }
}

macro_rules! scalar {
    ($ty:ty = $name:literal, |$it:pat_param| $token:expr, |$input:ident| $value:expr) => {
        scalar!($ty = $name, |$it| $token, |$input| $value, {});
    };
    (
        $ty:ty = $name:literal, |$it:pat_param| $token:expr, |$input:ident| $value:expr,
        { $($item:tt)* }
    ) => {
        impl Column for $ty {
            const TYPE: Json = Json::Join(concat!('"', $name, '"'), &[], "");

            fn encode(&self, out: &mut Encoder) {
                let $it = self;
                out.token($token);
            }

            #[inline(always)]
            fn decode($input: &mut Decoder<'_>) -> Self {
                $value
            }

            $($item)*
        }
    };
}

macro_rules! integers {
    ($($ty:ty = $name:literal $({ $($item:tt)* })?),+) => {$(
        scalar!($ty = $name, |it| Token::integer((*it).into()), |input| input.bits() as $ty, {
            $($($item)*)?
        });

        impl Summand for $ty {
            type Sum = i128;

            fn sum(input: &mut Decoder<'_>) -> i128 {
                input.wide()
            }
        }
    )+};
}

integers!(u16 = "u16", u32 = "u32", u64 = "u64", i8 = "s8", i16 = "s16", i32 = "s32", i64 = "s64");
integers!(u8 = "u8" {
    const LIST: Json = Bytes::TYPE;

    fn encode_list(items: &[u8], out: &mut Encoder) {
        out.token(Token::Bytes(items));
    }

    #[inline(always)]
    fn decode_list(input: &mut Decoder<'_>) -> Vec<u8> {
        input.bytes().into()
    }
});
scalar!(bool = "bool", |it| Token::Bool(*it), |input| input.bool());
scalar!(f32 = "f32", |it| Token::Float((*it).into()), |input| input.value::<f64>() as f32);
scalar!(f64 = "f64", |it| Token::Float(*it), |input| f64::from_bits(input.bits()));
scalar!(String = "string", |it| Token::Text(it), |input| input.text().into());
scalar!(Bytes = "bytes", |it| Token::Bytes(&it.0), |input| Bytes(input.value()));
scalar!(Uuid = "uuid", |it| Token::Bytes(it.as_bytes()), |input| {
    input.length();
    Uuid::from_bytes(input.take())
});
// Any WIT type must be able to derive `Column`. `aspen build` rejects a table that stores these.
scalar!(() = "unit", |_| Token::Null, |_input| Decoder::mismatch());
scalar!(char = "char", |_| Token::Null, |_input| Decoder::mismatch());

impl Column for Decimal {
    const TYPE: Json = Json::Join("{\"decimal\":", &[Json::Digits], "}");

    fn encode(&self, out: &mut Encoder) {
        out.token(Token::Decimal(*self));
    }

    #[inline(always)]
    fn decode(input: &mut Decoder<'_>) -> Self {
        let [_tag, _pair] = input.take();
        let scale = input.bits().wrapping_neg() as u32;
        Decimal::from_i128_with_scale(input.wide(), scale)
    }
}

impl Summand for Decimal {
    type Sum = Decimal;

    fn sum(input: &mut Decoder<'_>) -> Decimal {
        input.value()
    }
}

impl Column for Date {
    const TYPE: Json = Json::Join("\"date\"", &[], "");

    fn encode(&self, out: &mut Encoder) {
        // The host rejects a year outside 1 to 9999, and names the field.
        self.to_string().encode(out);
    }

    #[inline(always)]
    fn decode(input: &mut Decoder<'_>) -> Self {
        scalar::date_of(input.text()).unwrap_or_else(|| Decoder::mismatch())
    }
}

impl Column for Timestamp {
    const TYPE: Json = Json::Join("\"timestamp\"", &[], "");

    fn encode(&self, out: &mut Encoder) {
        match scalar::to_micros(*self) {
            Ok(micros) => micros.encode(out),
            // The host rejects the text, and names the field.
            Err(_) => scalar::format_timestamp(*self).encode(out),
        }
    }

    #[inline(always)]
    fn decode(input: &mut Decoder<'_>) -> Self {
        scalar::from_micros(input.value()).unwrap_or_else(|| Decoder::mismatch())
    }
}

impl<T: Column> Column for Option<T> {
    const TYPE: Json = Json::Join("{\"option\":", &[T::TYPE], "}");

    fn encode(&self, out: &mut Encoder) {
        match self {
            Some(value) => value.encode(out),
            None => ().encode(out),
        }
    }

    #[inline(always)]
    fn decode(input: &mut Decoder<'_>) -> Self {
        if input.null() { None } else { Some(input.value()) }
    }
}

impl<T: Column> Column for Vec<T> {
    const TYPE: Json = T::LIST;

    fn encode(&self, out: &mut Encoder) {
        T::encode_list(self, out);
    }

    #[inline(always)]
    fn decode(input: &mut Decoder<'_>) -> Self {
        T::decode_list(input)
    }
}

impl<T: Column, const N: usize> Column for [T; N] {
    const TYPE: Json = Json::Join("{\"tuple\":[", &[T::TYPE; N], "]}");

    fn encode(&self, out: &mut Encoder) {
        self.iter().fold(out.array(N), Encoder::value);
    }

    #[inline]
    fn decode(input: &mut Decoder<'_>) -> Self {
        input.length();
        std::array::from_fn(|_| input.value())
    }
}

impl<T: Column> Column for BTreeMap<String, T> {
    const TYPE: Json = Json::Join("{\"map\":", &[T::TYPE], "}");

    fn encode(&self, out: &mut Encoder) {
        self.iter()
            .fold(out.token(Token::Map(self.len())), |out, (key, it)| out.value(key).value(it));
    }

    fn decode(input: &mut Decoder<'_>) -> Self {
        (0..input.length()).map(|_| (input.value(), input.value())).collect()
    }
}

impl<T: Column, E: Column> Column for Result<T, E> {
    const TYPE: Json = Json::Join(
        "{\"variant\":{\"ok\":",
        &[T::TYPE, Json::Join("\"err\":", &[E::TYPE], "")],
        "}}",
    );

    fn encode(&self, out: &mut Encoder) {
        match self {
            Ok(value) => value.encode(out.case("ok", true)),
            Err(error) => error.encode(out.case("err", true)),
        }
    }

    fn decode(input: &mut Decoder<'_>) -> Self {
        if input.case() == "ok" { Ok(input.value()) } else { Err(input.value()) }
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: Column, $($rest: Column),*> Column for ($first, $($rest),*) {
            const TYPE: Json = Json::Join("{\"tuple\":[", &[$first::TYPE, $($rest::TYPE),*], "]}");

            #[allow(non_snake_case)]
            fn encode(&self, out: &mut Encoder) {
                let ($first, $($rest),*) = self;
                out.array([$first::TYPE, $($rest::TYPE),*].len()).value($first)$(.value($rest))*;
            }

            #[inline(always)]
            fn decode(input: &mut Decoder<'_>) -> Self {
                input.length();
                (input.value(), $(input.value::<$rest>()),*)
            }
        }
        tuples!($($rest)*);
    };
}

tuples!(A B C D E F G H I J K L);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_bytes(BytesVisitor)
    }
}

struct BytesVisitor;

impl Visitor<'_> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes(bytes.into()))
    }
}
