//! [`Column`]: the Rust types that a table can store, and their names in a schema.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A type that a field of a table can have: a boolean, a number of up to 64 bits, `String`,
/// [`Bytes`], or an `Option`, `Vec`, tuple or `BTreeMap<String, _>` of columns.
///
/// For your own enums and structs, derive `Column`, `Serialize` and `Deserialize`; `derive_serde`
/// does so for WIT types. To store another crate's type, wrap it in a newtype and name the type
/// that it serializes as: `impl Column for Id { const TYPE: Json = String::TYPE; }`.
#[diagnostic::on_unimplemented(note = "derive `Column`, `Serialize` and `Deserialize` for it")]
pub trait Column: Serialize + DeserializeOwned {
    /// The type in a schema.
    const TYPE: Json;
}

/// A value that selects by a field of type `T`: a `T`, a `&T`, or a `&str` for a `String`.
pub trait Argument<T>: Serialize {}

impl<T: Column> Argument<T> for T {}
impl<T: Column> Argument<T> for &T {}
impl Argument<String> for &str {}

/// A byte string. Unlike a `Vec<u8>`, which is a list of integers, it can be indexed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub Vec<u8>);

/// JSON that is assembled at compile time: a prefix, parts separated by commas, and a suffix.
#[derive(Clone, Copy, Debug)]
pub struct Json(pub &'static str, pub &'static [Json], pub &'static str);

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
        const fn copy(text: &str, out: &mut [u8], at: usize) -> usize {
            if !out.is_empty() {
                out.split_at_mut(at).1.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
            }
            at + text.len()
        }
        let (mut at, mut parts) = (copy(self.0, out, at), self.1);
        while let [part, rest @ ..] = parts {
            at = part.write(out, at);
            at = copy(if rest.is_empty() { "" } else { "," }, out, at);
            parts = rest;
        }
        copy(self.2, out, at)
    }
}

macro_rules! scalars {
    ($($ty:ty = $name:literal),+) => {$(
        impl Column for $ty {
            const TYPE: Json = Json(concat!('"', $name, '"'), &[], "");
        }
    )+};
}

scalars!(u8 = "u8", u16 = "u16", u32 = "u32", u64 = "u64", f32 = "f32", f64 = "f64");
scalars!(i8 = "s8", i16 = "s16", i32 = "s32", i64 = "s64");
scalars!(bool = "bool", String = "string", Bytes = "bytes");
// Any WIT type must be able to derive `Column`. `aspen build` rejects a table that stores these.
scalars!(() = "unit", char = "char");

impl<T: Column> Column for Option<T> {
    const TYPE: Json = Json("{\"option\":", &[T::TYPE], "}");
}

impl<T: Column> Column for Vec<T> {
    const TYPE: Json = Json("{\"list\":", &[T::TYPE], "}");
}

impl<T: Column> Column for BTreeMap<String, T> {
    const TYPE: Json = Json("{\"map\":", &[T::TYPE], "}");
}

impl<T: Column, E: Column> Column for Result<T, E> {
    const TYPE: Json =
        Json("{\"variant\":{\"Ok\":", &[T::TYPE, Json("\"Err\":", &[E::TYPE], "")], "}}");
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: Column, $($rest: Column),*> Column for ($first, $($rest),*) {
            const TYPE: Json = Json("{\"tuple\":[", &[$first::TYPE, $($rest::TYPE),*], "]}");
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
