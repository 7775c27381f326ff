//! Writes any serde type as a record.
//!
//! Rejects values that would not round-trip: `Some(None)`, duplicate keys, and nesting beyond the
//! reader's limit. The serializer keeps serde's "human readable" default, because serde always uses
//! that mode when it buffers tagged enums and flattened fields. A compactly encoded `Uuid` could
//! otherwise be written there but never read.

use std::ops::Range;

use serde::ser::{self, Serialize};

use super::token::{DEPTH_MAX, Error, NULL, PREFIX, Token, check_unique};

/// Initial buffer capacity, large enough for most records.
const CAPACITY: usize = 128;

/// Encodes a value as a record.
pub fn to_bytes<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    write(value, Purpose::Record)
}

/// Encodes the arguments of a timer. Their types are known to the reader, so `Some(None)` can be
/// written as a case.
pub fn arguments<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    write(value, Purpose::Arguments)
}

/// Rejects values that serde_json would encode lossily: NaN, infinities and `Some(None)` become
/// `null`, and a flattened map can repeat a field name.
pub fn check_json<T: Serialize + ?Sized>(value: &T) -> Result<(), Error> {
    write(value, Purpose::Json).map(drop)
}

fn write<T: Serialize + ?Sized>(value: &T, purpose: Purpose) -> Result<Vec<u8>, Error> {
    let mut writer = Writer { out: Vec::with_capacity(CAPACITY), depth: 0, purpose };
    writer.out.extend_from_slice(&PREFIX);
    value.serialize(&mut writer)?;
    Ok(writer.out)
}

#[derive(PartialEq)]
enum Purpose {
    Record,
    Arguments,
    /// Floats must be finite.
    Json,
}

struct Writer {
    out: Vec<u8>,
    depth: usize,
    purpose: Purpose,
}

/// An open array or map. Its length is counted, because serde does not always know it in advance.
struct Container<'a> {
    writer: &'a mut Writer,
    header: fn(usize) -> Token<'static>,
    /// The position of the one byte that is reserved for the header.
    start: usize,
    length: usize,
    /// The nesting depth to restore on close. It is saved because an enum variant opens two levels.
    outer_depth: usize,
    /// The positions of a map's keys, used to detect duplicates. Struct fields are already unique.
    keys: Vec<Range<usize>>,
}

impl Writer {
    #[inline]
    fn token(&mut self, token: Token<'_>) -> Result<(), Error> {
        token.write(&mut self.out);
        Ok(())
    }

    fn descend(&mut self) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(Error::too_deep()) } else { Ok(()) }
    }

    /// Opens the single-entry map that holds an enum variant's payload.
    fn variant(&mut self, name: &str) -> Result<(), Error> {
        self.descend()?;
        self.token(Token::Map(1))?;
        self.token(Token::Text(name))
    }

    #[inline]
    fn open(
        &mut self,
        variant: Option<&str>,
        header: fn(usize) -> Token<'static>,
    ) -> Result<Container<'_>, Error> {
        let outer_depth = self.depth;
        if let Some(name) = variant {
            self.variant(name)?;
        }
        self.descend()?;
        let start = self.out.len();
        self.out.push(0);
        Ok(Container { writer: self, header, start, length: 0, outer_depth, keys: vec![] })
    }
}

impl Container<'_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let index = self.length;
        self.length += 1;
        value.serialize(&mut *self.writer).map_err(|error| error.within(&index))
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<(), Error> {
        self.length += 1;
        self.writer.token(Token::Text(name))?;
        value.serialize(&mut *self.writer).map_err(|error| error.within(&name))
    }

    #[inline]
    fn close(self) -> Result<(), Error> {
        let Self { writer, header, start, length, outer_depth, keys } = self;
        if keys.len() > 1 {
            check_unique(keys.into_iter().map(|key| &writer.out[key]).collect())?;
        }
        writer.depth = outer_depth;
        // Encode the header at the end, then move it to its place.
        let out = &mut writer.out;
        let end = out.len();
        header(length).write(out);
        out[start] = out[end];
        let more = out.len() - end - 1;
        if more > 0 {
            out[start + 1..].rotate_right(more);
        }
        out.truncate(end + more);
        Ok(())
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(self, number: $type) -> Result<(), Error> {
            self.token(Token::integer(number.into()))
        }
    )*};
}

impl<'a> ser::Serializer for &'a mut Writer {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Container<'a>;
    type SerializeTuple = Container<'a>;
    type SerializeTupleStruct = Container<'a>;
    type SerializeTupleVariant = Container<'a>;
    type SerializeMap = Container<'a>;
    type SerializeStruct = Container<'a>;
    type SerializeStructVariant = Container<'a>;

    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);

    fn serialize_i128(self, number: i128) -> Result<(), Error> {
        self.token(Token::integer(number))
    }

    fn serialize_u128(self, number: u128) -> Result<(), Error> {
        self.token(Token::Unsigned(number))
    }

    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.token(Token::Bool(value))
    }

    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        if self.purpose == Purpose::Json && !number.is_finite() {
            return Err(Error::new("JSON has no NaN or infinity"));
        }
        self.token(Token::Float(number))
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.token(Token::Text(value.encode_utf8(&mut [0; 4])))
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        self.token(Token::Text(text))
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        self.token(Token::Bytes(bytes))
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.token(Token::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        let start = self.out.len();
        value.serialize(&mut *self)?;
        // The map `{"some": ...}`.
        const SOME: &[u8] = b"\xa1\x64some";
        let inner = &self.out[start..];
        if self.purpose == Purpose::Arguments
            && (inner == [NULL] || (inner.starts_with(SOME) && inner.ends_with(&[NULL])))
        {
            self.out.splice(start..start, SOME.iter().copied());
        } else if inner == [NULL] {
            return Err(Error::new("Some(None) or Some(()) would be read as None; use an enum"));
        }
        Ok(())
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.token(Token::Null)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.token(Token::Null)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<(), Error> {
        self.token(Token::Text(variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        self.variant(variant)?;
        value.serialize(&mut *self).map_err(|error| error.within(&variant))?;
        self.depth -= 1;
        Ok(())
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Container<'a>, Error> {
        self.open(None, Token::Array)
    }

    fn serialize_tuple(self, _: usize) -> Result<Container<'a>, Error> {
        self.open(None, Token::Array)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Container<'a>, Error> {
        self.open(None, Token::Array)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Container<'a>, Error> {
        self.open(Some(variant), Token::Array)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Container<'a>, Error> {
        self.open(None, Token::Map)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Container<'a>, Error> {
        self.open(None, Token::Map)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Container<'a>, Error> {
        self.open(Some(variant), Token::Map)
    }
}

macro_rules! containers {
    ($($trait:ident :: $method:ident ($($name:ident)?) => $add:ident),*) => {$(
        impl ser::$trait for Container<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(
                &mut self,
                $($name: &'static str,)?
                value: &T,
            ) -> Result<(), Error> {
                self.$add($($name,)? value)
            }

            fn end(self) -> Result<(), Error> {
                self.close()
            }
        }
    )*};
}

containers!(
    SerializeSeq::serialize_element() => element,
    SerializeTuple::serialize_element() => element,
    SerializeTupleStruct::serialize_field() => element,
    SerializeTupleVariant::serialize_field() => element,
    SerializeStruct::serialize_field(name) => field,
    SerializeStructVariant::serialize_field(name) => field
);

impl ser::SerializeMap for Container<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        let start = self.writer.out.len();
        key.serialize(&mut *self.writer)?;
        self.keys.push(start..self.writer.out.len());
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.element(value)
    }

    fn end(self) -> Result<(), Error> {
        self.close()
    }
}
