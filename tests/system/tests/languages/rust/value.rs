//! A value of any type that the test vectors have. Maps keep their order.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};

#[derive(Debug)]
pub enum Value {
    Null,
    Bool(bool),
    Unsigned(u128),
    Negative(i128),
    Float(f64),
    Text(String),
    Bytes(Vec<u8>),
    List(Vec<Value>),
    Map(Vec<(Value, Value)>),
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Null => to.serialize_unit(),
            Value::Bool(value) => value.serialize(to),
            Value::Unsigned(number) => number.serialize(to),
            Value::Negative(number) => number.serialize(to),
            Value::Float(number) => number.serialize(to),
            Value::Text(text) => text.serialize(to),
            Value::Bytes(bytes) => to.serialize_bytes(bytes),
            Value::List(items) => items.serialize(to),
            Value::Map(entries) => to.collect_map(entries.iter().map(|(key, value)| (key, value))),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Any)
    }
}

struct Any;

macro_rules! scalars {
    ($($method:ident($type:ty) => $variant:ident),*) => {$(
        fn $method<E>(self, value: $type) -> Result<Value, E> {
            Ok(Value::$variant(value.into()))
        }
    )*};
}

impl<'de> Visitor<'de> for Any {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    scalars!(visit_u64(u64) => Unsigned, visit_u128(u128) => Unsigned, visit_f64(f64) => Float);
    scalars!(visit_i64(i64) => Negative, visit_i128(i128) => Negative, visit_bool(bool) => Bool);
    scalars!(visit_str(&str) => Text, visit_bytes(&[u8]) => Bytes);

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let items = std::iter::from_fn(|| from.next_element().transpose());
        items.collect::<Result<_, _>>().map(Value::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let entries = std::iter::from_fn(|| from.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Value::Map)
    }
}
