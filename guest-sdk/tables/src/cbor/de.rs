//! Reads a record as any serde type.
//!
//! Unlike serde's visitors, this deserializer does not coerce integers to floats, bytes to text, or
//! arrays to structs. An unknown field or an extra element is an error, because it would be lost
//! when the value is written back. Out of scope: the contents of internally tagged, untagged and
//! flattened types, which serde buffers and decodes by its own rules.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, Deserialize, DeserializeSeed, Error as _, Unexpected, Visitor};

use super::token::{DEPTH_MAX, Error, NULL, PREFIX, Token, check_unique};

/// Reads a whole record.
pub fn from_bytes<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    let input =
        bytes.strip_prefix(&PREFIX).ok_or_else(|| Error::new("it was not written by put_as"))?;
    let mut reader = Reader { input, depth: 0 };
    let value = T::deserialize(&mut reader)?;
    if reader.input.is_empty() { Ok(value) } else { Err(Error::new("unexpected trailing bytes")) }
}

struct Reader<'de> {
    input: &'de [u8],
    depth: usize,
}

/// The elements of an array.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    read: usize,
    length: usize,
}

/// The entries of a map with any keys.
struct Entries<'a, 'de> {
    elements: Elements<'a, 'de>,
    keys: Vec<&'de [u8]>,
}

/// The entries of a map that is read as a struct.
struct Fields<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
    known: &'static [&'static str],
    current: &'de str,
}

/// An enum variant with a payload.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    name: &'de str,
}

impl<'de> Reader<'de> {
    fn token(&mut self) -> Result<Token<'de>, Error> {
        Token::read(&mut self.input)
    }

    fn name(&mut self) -> Result<&'de str, Error> {
        match self.token()? {
            Token::Text(name) => Ok(name),
            other => Err(mismatch(other, &"a name")),
        }
    }

    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth == DEPTH_MAX {
            return Err(Error::too_deep());
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    fn array<V: Visitor<'de>>(&mut self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.nested(|reader| {
            let mut elements = Elements { reader, read: 0, length };
            let value = visitor.visit_seq(&mut elements)?;
            all_read(length - elements.read).map(|()| value)
        })
    }

    fn map<V: Visitor<'de>>(&mut self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.nested(|reader| {
            let elements = Elements { reader, read: 0, length };
            let mut entries = Entries { elements, keys: vec![] };
            let value = visitor.visit_map(&mut entries)?;
            all_read(length - entries.elements.read)?;
            check_unique(entries.keys).map(|()| value)
        })
    }
}

fn all_read(left: usize) -> Result<(), Error> {
    if left == 0 { Ok(()) } else { Err(Error::new(format_args!("{left} elements are left over"))) }
}

fn integer<'de, V: Visitor<'de>>(token: Token<'_>, visitor: V) -> Result<V::Value, Error> {
    match token {
        Token::Unsigned(n) if n <= u64::MAX as u128 => visitor.visit_u64(n as u64),
        Token::Unsigned(n) => visitor.visit_u128(n),
        Token::Negative(n) if n <= i64::MAX as u128 => visitor.visit_i64(!(n as i64)),
        Token::Negative(n) if n <= i128::MAX as u128 => visitor.visit_i128(!(n as i128)),
        other => Err(mismatch(other, &visitor)),
    }
}

#[cold]
fn mismatch(found: Token<'_>, expected: &dyn de::Expected) -> Error {
    let found = match found {
        Token::Null => "null",
        Token::Bool(_) => "boolean",
        Token::Unsigned(_) | Token::Negative(_) => "integer",
        Token::Float(_) => "float",
        Token::Bytes(_) => "bytes",
        Token::Text(_) => "text",
        Token::Array(_) => "array",
        Token::Map(_) => "map",
        Token::Decimal(_) => "decimal fraction",
    };
    Error::invalid_type(Unexpected::Other(found), expected)
}

/// Defines methods that accept only tokens matching a pattern.
macro_rules! accept {
    ($($method:ident)+, |$reader:ident, $visitor:ident| $token:pat => $visit:expr) => {$(
        fn $method<V: Visitor<'de>>(self, $visitor: V) -> Result<V::Value, Error> {
            let $reader = self;
            match $reader.token()? {
                $token => $visit,
                other => Err(mismatch(other, &$visitor)),
            }
        }
    )+};
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.token()? {
            Token::Null => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            token @ (Token::Unsigned(_) | Token::Negative(_)) => integer(token, visitor),
            Token::Float(number) => visitor.visit_f64(number),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::Text(text) => visitor.visit_borrowed_str(text),
            Token::Array(length) => self.array(length, visitor),
            Token::Map(length) => self.map(length, visitor),
            token @ Token::Decimal(_) => Err(mismatch(token, &visitor)),
        }
    }

    serde::forward_to_deserialize_any!(identifier ignored_any);

    accept!(
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128,
        |r, v| token @ (Token::Unsigned(_) | Token::Negative(_)) => integer(token, v)
    );
    accept!(deserialize_bool, |r, v| Token::Bool(value) => v.visit_bool(value));
    accept!(deserialize_f64, |r, v| Token::Float(number) => v.visit_f64(number));
    accept!(deserialize_f32, |r, v| Token::Float(number) => {
        if number.is_nan() || f64::from(number as f32) == number {
            v.visit_f32(number as f32)
        } else {
            Err(Error::new("the float does not fit in an f32"))
        }
    });
    accept!(
        deserialize_char deserialize_str deserialize_string,
        |r, v| Token::Text(text) => v.visit_borrowed_str(text)
    );
    accept!(
        deserialize_bytes deserialize_byte_buf,
        |r, v| Token::Bytes(bytes) => v.visit_borrowed_bytes(bytes)
    );
    accept!(deserialize_unit, |r, v| Token::Null => v.visit_unit());
    accept!(deserialize_seq, |r, v| Token::Array(length) => r.array(length, v));
    accept!(deserialize_map, |r, v| Token::Map(length) => r.map(length, v));

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.input.strip_prefix(&[NULL]) {
            Some(rest) => {
                self.input = rest;
                visitor.visit_none()
            }
            None => visitor.visit_some(self),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, v: V) -> Result<V::Value, Error> {
        self.deserialize_unit(v)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, v: V) -> Result<V::Value, Error> {
        v.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.token()? {
            Token::Map(left) => self.nested(|reader| {
                let mut fields = Fields { reader, left, known, current: "" };
                let value = visitor.visit_map(&mut fields)?;
                all_read(fields.left).map(|()| value)
            }),
            other => Err(mismatch(other, &visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.token()? {
            Token::Text(name) => visitor.visit_enum(BorrowedStrDeserializer::new(name)),
            Token::Map(1) => self.nested(|reader| {
                let name = reader.name()?;
                visitor.visit_enum(Variant { reader, name }).map_err(|error| error.within(&name))
            }),
            other => Err(mismatch(other, &visitor)),
        }
    }
}

impl<'de> de::SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, Error>
    where
        S: DeserializeSeed<'de>,
    {
        let index = self.read;
        if index == self.length {
            return Ok(None);
        }
        self.read += 1;
        seed.deserialize(&mut *self.reader).map(Some).map_err(|error| error.within(&index))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.length - self.read)
    }
}

impl<'de> de::MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, Error>
    where
        S: DeserializeSeed<'de>,
    {
        let before = self.elements.reader.input;
        let key = de::SeqAccess::next_element_seed(&mut self.elements, seed)?;
        if key.is_some() {
            self.keys.push(&before[..before.len() - self.elements.reader.input.len()]);
        }
        Ok(key)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.elements.reader)
    }
}

impl<'de> de::MapAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, Error>
    where
        S: DeserializeSeed<'de>,
    {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        self.current = self.reader.name()?;
        if !self.known.contains(&self.current) {
            return Err(Error::unknown_field(self.current, self.known));
        }
        seed.deserialize(BorrowedStrDeserializer::new(self.current)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.reader).map_err(|error| error.within(&self.current))
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.name))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Err(Error::invalid_type(Unexpected::NewtypeVariant, &"a variant without a payload"))
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.reader)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_seq(self.reader, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_struct(self.reader, "", fields, visitor)
    }
}
