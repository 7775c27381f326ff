//! Extracts the variant names of a serialized enum, or the field names of a struct, in declaration
//! order.
//!
//! The order defines the format, because postcard writes variant indexes and consecutive fields.
//! The list is guaranteed to be complete, since serde's derived code passes all names to the
//! deserializer. Out of scope: variant fields, which are pinned by golden vectors.

use std::fmt;

use serde::de::{DeserializeOwned, Deserializer, Error, Visitor};
use serde::forward_to_deserialize_any;

/// Returns the variant or field names of `T` in order. The list is empty if `T` is neither an enum
/// nor a struct with named fields.
pub fn names<T: DeserializeOwned>() -> &'static [&'static str] {
    T::deserialize(Probe).err().map_or(&[], |Names(names)| names)
}

/// A deserializer that only captures the names.
struct Probe;

/// The error that aborts deserialization and carries the names.
#[derive(Debug)]
struct Names(&'static [&'static str]);

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl std::error::Error for Names {}

impl Error for Names {
    fn custom<T: fmt::Display>(_: T) -> Names {
        Names(&[])
    }
}

impl<'de> Deserializer<'de> for Probe {
    type Error = Names;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Names> {
        Err(Names(&[]))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Names> {
        Err(Names(variants))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Names> {
        Err(Names(fields))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        option unit
        unit_struct newtype_struct seq tuple tuple_struct map identifier ignored_any
    }
}
