//! The stored encoding of typed values, and [`Output`], which carries them to a function.
//!
//! ```text
//! null, bool, integer, string, bytes    the CBOR item (RFC 8949), in its shortest form
//! float                                 64 bits, with one NaN
//! decimal                               tag 4: [-scale, mantissa]
//! date                                  text, such as "2030-01-31"
//! timestamp                             an integer: microseconds since 1970
//! uuid                                  16 bytes
//! list, tuple                           an array
//! record                                an array of the fields, sorted by their names
//! map                                   a map, sorted by the bytes of its keys
//! flags                                 an array of names, sorted by their bytes
//! enum, variant                         "case" or {"case": payload}
//! ```
//!
//! Guarantees that each value has one encoding, so bytes that pass [`Type::skip`] can be stored or
//! delivered as they are.

use std::io::Write;

use crate::cbor::token::{NAN_BITS, Token};
use crate::error::TableError;
use crate::scalar::{TIMESTAMP_MICROS, Uuid, date_of};
use crate::schema::Encoding;
use crate::types::{SAFE_INTEGER_MAX, Type};
use crate::value::Value;

/// A message to a function, in either encoding.
#[derive(Debug)]
pub struct Output {
    encoding: Encoding,
    /// The items. In JSON, a comma follows each one until its container is closed.
    pub(crate) items: Vec<u8>,
    /// The byte strings of a JSON message.
    blobs: Vec<u8>,
}

/// The size of the offset with which a JSON message starts.
const OFFSET_BYTES: usize = 4;

impl Type {
    /// Takes one value off `input` without allocating. Returns `None` unless it has this type and
    /// the stored encoding.
    #[inline]
    pub fn skip(&self, input: &mut &[u8]) -> Option<()> {
        // Most values are short strings and small integers.
        let (head, length) = match (self, &**input) {
            (Self::String, [head @ 0x60..0x78, ..]) => (1, usize::from(head & 31)),
            (Self::String, [0x78, length @ (24..), ..]) => (2, usize::from(*length)),
            (Self::U32 | Self::U64 | Self::S32 | Self::S64, bytes) => match bytes {
                [0..24, ..] => (1, 0),
                [24, (24..), ..] => (2, 0),
                [25, (1..), ..] => (3, 0),
                _ => return self.skip_any(input),
            },
            _ => return self.skip_any(input),
        };
        let text = &input.split_off(..head + length)?[head..];
        (text.is_ascii() || str::from_utf8(text).is_ok()).then_some(())
    }

    fn skip_any(&self, input: &mut &[u8]) -> Option<()> {
        let token = canonical(input)?;
        let is_valid = match (self.required(), token) {
            (_, Token::Null) => matches!(self, Self::Option(_)),
            (Self::Bool, Token::Bool(_)) | (Self::String, Token::Text(_)) => true,
            (Self::Bytes, Token::Bytes(_)) | (Self::Decimal(None), Token::Decimal(_)) => true,
            (Self::F32 | Self::F64, Token::Float(it)) if it.is_nan() => it.to_bits() == NAN_BITS,
            (Self::F32, Token::Float(number)) => f64::from(number as f32) == number,
            (Self::F64, Token::Float(_)) => true,
            (&Self::Decimal(Some((precision, scale))), Token::Decimal(it)) => {
                it.scale() == u32::from(scale)
                    && it.mantissa().unsigned_abs() < 10_u128.pow(precision.into())
            }
            (Self::Date, Token::Text(text)) => date_of(text).is_some(),
            (Self::Timestamp, _) => {
                TIMESTAMP_MICROS.contains(&token.to_integer()?.try_into().ok()?)
            }
            (Self::Uuid, Token::Bytes(bytes)) => bytes.len() == size_of::<Uuid>(),
            (Self::Enum(cases), Token::Text(name)) => cases.contains(name),
            (Self::Variant(cases), Token::Text(name)) => cases.get(name)?.is_none(),
            (Self::Flags(names), Token::Array(length)) => {
                let mut previous = None;
                (0..length).all(|_| match canonical(input) {
                    Some(Token::Text(it)) => previous.replace(it) < Some(it) && names.contains(it),
                    _ => false,
                })
            }
            (ty, Token::Array(length)) => {
                return ty.elements(length)?.try_for_each(|ty| ty.skip(input));
            }
            (ty @ Self::Map(_), Token::Map(length))
            | (ty @ Self::Variant(_), Token::Map(length @ 1)) => {
                let mut previous = None;
                return (0..length).try_for_each(|_| match canonical(input)? {
                    Token::Text(name) if previous.replace(name) < Some(name) => {
                        ty.member(name)?.skip(input)
                    }
                    _ => None,
                });
            }
            (ty, _) => ty.integers()?.contains(&token.to_integer()?),
        };
        is_valid.then_some(())
    }

    /// Takes one value off `input`: a stored one, or any that [`Self::conform`] accepts.
    ///
    /// # Errors
    /// `Invalid` for any other value.
    pub fn take(&self, input: &mut &[u8]) -> Result<Value, TableError> {
        let mut value = Value::take(input)?;
        self.name_fields(&mut value);
        self.conform(&mut value).map(|()| value)
    }

    /// Replaces each `f32` in a value with the shortest number that rounds to it, for display.
    pub fn shorten_floats(&self, value: &mut Value) {
        match (self.required(), value) {
            (Self::F32, Value::Float(number)) => {
                // Rounding twice may, very rarely, give a neighbor.
                let shortest: f64 = (*number as f32).to_string().parse().unwrap_or(*number);
                if shortest as f32 == *number as f32 {
                    *number = shortest;
                }
            }
            (ty, Value::List(items)) => {
                for (ty, item) in ty.elements(items.len()).into_iter().flatten().zip(items) {
                    ty.shorten_floats(item);
                }
            }
            (ty, Value::Map(entries)) => {
                for (name, value) in entries {
                    ty.member(name).inspect(|ty| ty.shorten_floats(value));
                }
            }
            _ => {}
        }
    }

    /// Appends a value that conforms to this type.
    pub(crate) fn write(&self, value: &Value, out: &mut Vec<u8>) {
        match (self.required(), value) {
            (ty, Value::List(items)) if let Some(types) = ty.elements(items.len()) => {
                Token::Array(items.len()).write(out);
                types.zip(items).for_each(|(ty, item)| ty.write(item, out));
            }
            (Self::Record(fields), Value::Map(entries)) => {
                Token::Array(entries.len()).write(out);
                fields.values().zip(entries).for_each(|(ty, (_, value))| ty.write(value, out));
            }
            (ty, Value::Map(entries)) => {
                Token::Map(entries.len()).write(out);
                for (name, value) in entries {
                    Token::Text(name).write(out);
                    ty.member(name).inspect(|ty| ty.write(value, out));
                }
            }
            _ => value.write(out),
        }
    }

    /// Returns true if two types are equal and cheap to compare. For others, it is faster to check
    /// the value again.
    #[inline]
    pub(crate) fn is_same_simple(&self, other: &Type) -> bool {
        let ty = match self.required() {
            Self::List(item) => item.required(),
            ty => ty,
        };
        ty.is_scalar() && !matches!(ty, Self::Enum(_)) && self == other
    }

    /// Turns the arrays that hold records into maps.
    fn name_fields(&self, value: &mut Value) {
        let ty = self.required();
        if let Value::Map(entries) = value {
            for (name, value) in entries {
                ty.member(name).inspect(|ty| ty.name_fields(value));
            }
        } else if let Value::List(items) = value
            && let Some(types) = ty.elements(items.len())
        {
            types.zip(&mut *items).for_each(|(ty, item)| ty.name_fields(item));
            if let Self::Record(fields) = ty {
                *value = Value::Map(fields.keys().cloned().zip(items.drain(..)).collect());
            }
        }
    }

    /// Returns the types in an array of this length, if this type is stored as one.
    fn elements(&self, length: usize) -> Option<impl Iterator<Item = &Type>> {
        let (types, fields) = match self {
            Self::List(ty) => (std::slice::from_ref(&**ty), Default::default()),
            Self::Flags(_) => (std::slice::from_ref(&Self::String), Default::default()),
            Self::Tuple(types) if types.len() == length => (&types[..], Default::default()),
            Self::Record(fields) if fields.len() == length => (&[][..], fields.values()),
            _ => return None,
        };
        Some(types.iter().cycle().take(length).chain(fields))
    }
}

impl Output {
    pub fn new(encoding: Encoding) -> Self {
        Self { encoding, items: Vec::with_capacity(512), blobs: vec![] }
    }

    /// Returns the size of the message so far.
    pub(crate) fn size(&self) -> usize {
        self.items.len() + self.blobs.len()
    }

    /// Appends a scalar, or opens a container.
    pub fn token(&mut self, token: Token<'_>) {
        if self.encoding == Encoding::Cbor {
            return token.write(&mut self.items);
        }
        let out = &mut self.items;
        // Writing to a vector cannot fail.
        let _ = match token {
            Token::Array(_) => return out.push(b'['),
            Token::Map(_) => return out.push(b'{'),
            Token::Null => write!(out, "null"),
            Token::Bool(value) => write!(out, "{value}"),
            Token::Text(text) => serde_json::to_writer(&mut *out, text).map_err(Into::into),
            Token::Float(number) => write!(out, "{}", Value::Float(number)),
            Token::Decimal(number) => write!(out, "\"{number}\""),
            Token::Bytes(bytes) => {
                let start = OFFSET_BYTES + self.blobs.len();
                self.blobs.extend_from_slice(bytes);
                write!(out, "[{start},{}]", start + bytes.len())
            }
            Token::Unsigned(_) | Token::Negative(_) => match token.to_integer().unwrap_or_default()
            {
                it if it.unsigned_abs() > SAFE_INTEGER_MAX.into() => write!(out, "\"{it}\""),
                it => serde_json::to_writer(&mut *out, &(it as i64)).map_err(Into::into),
            },
        };
        out.push(b',');
    }

    /// Closes an array.
    pub fn end_array(&mut self) {
        self.punctuate(b"],");
    }

    /// Appends the key of a map entry.
    pub(crate) fn key(&mut self, name: &str) {
        self.token(Token::Text(name));
        self.punctuate(b":");
    }

    pub(crate) fn end_map(&mut self) {
        self.punctuate(b"},");
    }

    /// Appends a value that has passed [`Type::skip`].
    #[inline]
    pub(crate) fn stored(&mut self, ty: &Type, mut bytes: &[u8]) {
        match self.encoding {
            Encoding::Cbor => self.items.extend_from_slice(bytes),
            Encoding::Json => self.transcode(ty, &mut bytes).expect("the value has been checked"),
        }
    }

    /// Returns the message, which must be one complete item or empty.
    pub fn finish(mut self) -> Vec<u8> {
        if self.encoding == Encoding::Cbor || self.items.is_empty() {
            return self.items;
        }
        self.punctuate(b"");
        let offset = (OFFSET_BYTES + self.blobs.len()) as u32;
        [&offset.to_le_bytes()[..], &self.blobs, &self.items].concat()
    }

    fn transcode(&mut self, ty: &Type, input: &mut &[u8]) -> Option<()> {
        let token = Token::read(input).ok()?;
        match (ty.required(), token) {
            (Type::Uuid, Token::Bytes(bytes)) => {
                let id = Uuid::from_slice(bytes).ok()?.hyphenated();
                self.token(Token::Text(id.encode_lower(&mut Uuid::encode_buffer())));
            }
            (ty, Token::Array(length)) => {
                self.token(token);
                ty.elements(length)?.try_for_each(|ty| self.transcode(ty, input))?;
                self.end_array();
            }
            (ty, Token::Map(length)) => {
                self.token(token);
                for _ in 0..length {
                    let Token::Text(name) = Token::read(input).ok()? else { return None };
                    self.key(name);
                    self.transcode(ty.member(name)?, input)?;
                }
                self.end_map();
            }
            _ => self.token(token),
        }
        Some(())
    }

    /// Replaces the comma after the last JSON item.
    fn punctuate(&mut self, text: &[u8]) {
        if self.encoding == Encoding::Json {
            self.items.pop_if(|last| *last == b',');
            self.items.extend_from_slice(text);
        }
    }
}

/// Takes a token that has its shortest encoding.
#[inline]
fn canonical<'a>(input: &mut &'a [u8]) -> Option<Token<'a>> {
    const TAG: u8 = 6;
    let whole = *input;
    let token = Token::read(input).ok()?;
    let bytes = &whole[..whole.len() - input.len()];
    // A short bignum, alone or as a mantissa, can be as long as the plain integer.
    let is_tag = |at: usize| bytes[at] >> 5 == TAG;
    let is_plain = match token {
        Token::Decimal(it) => it.scale() < 24 && !is_tag(2) && !is_tag(3),
        _ => !is_tag(0),
    };
    if is_plain {
        return (bytes.len() == token.size()).then_some(token);
    }
    let mut shortest = vec![];
    token.write(&mut shortest);
    (shortest == bytes).then_some(token)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::Schema;

    /// Changes each byte of each value in the shared vectors, and reads it as every type.
    #[test]
    fn bytes_pass_the_check_exactly_if_they_are_the_stored_encoding() {
        let vectors = concat!(env!("CARGO_MANIFEST_DIR"), "/../table-vectors.json");
        let vectors: serde_json::Value = std::fs::read_to_string(vectors).unwrap().parse().unwrap();
        let fields = Schema::parse(vectors["schema"].to_string().as_bytes()).unwrap().fields;
        for field in &fields {
            let value = field.ty.parse_json(&vectors["rows"][1][&field.name]).unwrap();
            let mut valid = vec![];
            field.ty.write(&value, &mut valid);
            assert!(check(&field.ty, &valid), "{}", field.name);
            assert!((0..valid.len()).all(|length| !check(&field.ty, &valid[..length])));
            for (at, byte) in (0..valid.len()).flat_map(|at| (0..=255).map(move |it| (at, it))) {
                let mut changed = [&valid[..], &[1; 40]].concat();
                changed[at] = byte;
                fields.iter().for_each(|other| _ = check(&other.ty, &changed));
            }
        }
    }

    fn check(ty: &Type, bytes: &[u8]) -> bool {
        let mut stored = vec![];
        let is_valid = ty.take(&mut &*bytes).map(|value| ty.write(&value, &mut stored)).is_ok();
        let expected = bytes.strip_prefix(&stored[..]).filter(|_| is_valid);
        let mut rest = bytes;
        assert_eq!(ty.skip(&mut rest).map(|()| rest), expected, "{ty} {bytes:x?}");
        expected.inspect(|_| Output::new(Encoding::Json).stored(ty, &stored)).is_some()
    }
}
