//! [`Value`]: a dynamically typed field value, with its record and JSON encodings.
//!
//! Guarantees that decoding uses memory in proportion to the input. Out of scope: checking a value
//! against a type (`types.rs`).

use std::fmt::{self, Display};

use crate::cbor::token::{PREFIX, Token};
use crate::error::TableError;
use crate::error::TableErrorKind::Invalid;
use crate::limits::{FIELDS_MAX, TYPE_DEPTH_MAX};
use crate::scalar::{Date, Decimal, Timestamp, Uuid, format_timestamp};

/// The value of a field. It is displayed as JSON, with bytes as hexadecimal strings and non-finite
/// floats as `"NaN"`, `"Infinity"` and `"-Infinity"`. Decimals, dates, timestamps and UUIDs are
/// strings.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    Decimal(Decimal),
    Date(Date),
    Timestamp(Timestamp),
    Uuid(Uuid),
    /// A string, or the name of a case without a payload.
    Text(String),
    Bytes(Vec<u8>),
    /// A list or a tuple.
    List(Vec<Value>),
    /// A record, a map, or a case with its payload.
    Map(Vec<(String, Value)>),
}

/// The levels of nesting that rows and messages add around a field.
const ENVELOPE_DEPTH: usize = 4;

/// The number of characters of a value that an error message shows.
const SHOWN_CHARS: usize = 80;

impl Value {
    /// Decodes exactly one CBOR item.
    ///
    /// # Errors
    /// `Invalid` if the item is malformed or is not in the record format.
    pub fn decode(mut input: &[u8]) -> Result<Value, TableError> {
        let value = Self::read(&mut input, TYPE_DEPTH_MAX + ENVELOPE_DEPTH);
        value.filter(|_| input.is_empty()).ok_or_else(|| Invalid.error("malformed value"))
    }

    /// Decodes a stored record, or returns `None` if `bytes` is not one.
    pub fn from_record(bytes: &[u8]) -> Option<Value> {
        Self::decode(bytes.strip_prefix(&PREFIX)?).ok()
    }

    /// Takes one CBOR item off `input`.
    pub(crate) fn take(input: &mut &[u8]) -> Result<Value, TableError> {
        Self::read(input, TYPE_DEPTH_MAX).ok_or_else(|| Invalid.error("malformed value"))
    }

    fn read(input: &mut &[u8], depth: usize) -> Option<Value> {
        Some(match Token::read(input).ok()? {
            Token::Null => Self::Null,
            Token::Bool(value) => Self::Bool(value),
            Token::Unsigned(number) => Self::Integer(number.try_into().ok()?),
            Token::Negative(number) => Self::Integer(!i128::try_from(number).ok()?),
            Token::Float(number) => Self::Float(number),
            Token::Decimal(number) => Self::Decimal(number),
            Token::Bytes(bytes) => Self::Bytes(bytes.into()),
            Token::Text(text) => Self::Text(text.into()),
            Token::Array(length) => {
                let mut items = Vec::with_capacity(length.min(FIELDS_MAX));
                for _ in 0..length {
                    items.push(Self::read(input, depth.checked_sub(1)?)?);
                }
                Self::List(items)
            }
            Token::Map(length) => {
                let mut entries = Vec::with_capacity(length.min(FIELDS_MAX));
                for _ in 0..length {
                    let Token::Text(name) = Token::read(input).ok()? else { return None };
                    entries.push((name.into(), Self::read(input, depth.checked_sub(1)?)?));
                }
                Self::Map(entries)
            }
        })
    }

    /// Appends the value as one CBOR item.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Null => Token::Null.write(out),
            Self::Bool(value) => Token::Bool(*value).write(out),
            Self::Integer(number) => Token::integer(*number).write(out),
            Self::Float(number) => Token::Float(*number).write(out),
            Self::Decimal(number) => Token::Decimal(*number).write(out),
            Self::Date(date) => Token::Text(&date.to_string()).write(out),
            Self::Timestamp(time) => Token::integer(time.timestamp_micros().into()).write(out),
            Self::Uuid(id) => Token::Bytes(id.as_bytes()).write(out),
            Self::Text(text) => Token::Text(text).write(out),
            Self::Bytes(bytes) => Token::Bytes(bytes).write(out),
            Self::List(items) => {
                Token::Array(items.len()).write(out);
                items.iter().for_each(|item| item.write(out));
            }
            Self::Map(entries) => {
                Token::Map(entries.len()).write(out);
                for (name, value) in entries {
                    Token::Text(name).write(out);
                    value.write(out);
                }
            }
        }
    }

    /// Returns the value as one CBOR item.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![];
        self.write(&mut out);
        out
    }

    /// Returns the value as a stored record.
    pub fn to_record(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(32);
        out.extend_from_slice(&PREFIX);
        self.write(&mut out);
        out
    }

    /// Returns an entry of a record or map.
    pub fn get(&self, name: &str) -> Option<&Value> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// Returns the elements of a list.
    ///
    /// # Errors
    /// `Invalid` if the value is not a list.
    pub fn into_list(self) -> Result<Vec<Value>, TableError> {
        match self {
            Self::List(items) => Ok(items),
            other => Err(other.mismatch("a list")),
        }
    }

    pub(crate) fn mismatch(&self, expected: impl Display) -> TableError {
        Invalid.error(format!("expected {expected}, found {}", self.abbreviated()))
    }

    /// Formats the value for an error message, at a cost that does not depend on its size.
    pub(crate) fn abbreviated(&self) -> String {
        match self {
            Self::Text(text) if text.len() > SHOWN_CHARS => {
                format!("{}...", Self::from(&text[..text.floor_char_boundary(SHOWN_CHARS)]))
            }
            Self::Bytes(bytes) if bytes.len() > SHOWN_CHARS / 2 => format!("{} bytes", bytes.len()),
            Self::List(items) => format!("a list of length {}", items.len()),
            Self::Map(entries) => format!("a map of size {}", entries.len()),
            scalar => scalar.to_string(),
        }
    }
}

/// Returns the number of values that decoding `input` creates at most, without allocating.
pub(crate) fn count_values(mut input: &[u8]) -> usize {
    let mut count = 0;
    while !input.is_empty() && Token::read(&mut input).is_ok() {
        count += 1;
    }
    count
}

impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |at| if at == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Float(number) if number.is_finite() => write!(f, "{number:?}"),
            Self::Float(number) if number.is_nan() => f.write_str("\"NaN\""),
            Self::Float(number) if *number > 0.0 => f.write_str("\"Infinity\""),
            Self::Float(_) => f.write_str("\"-Infinity\""),
            Self::Decimal(number) => write!(f, "\"{number}\""),
            Self::Date(date) => write!(f, "\"{date}\""),
            Self::Timestamp(time) => write!(f, "\"{}\"", format_timestamp(*time)),
            Self::Uuid(id) => write!(f, "\"{id}\""),
            Self::Text(text) => write!(f, "{}", serde_json::Value::from(&**text)),
            Self::Bytes(bytes) => {
                f.write_str("\"")?;
                bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
                f.write_str("\"")
            }
            Self::List(items) => {
                f.write_str("[")?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", separator(at))?;
                }
                f.write_str("]")
            }
            Self::Map(entries) => {
                f.write_str("{")?;
                for (at, (name, value)) in entries.iter().enumerate() {
                    write!(f, "{}{}:{value}", separator(at), Self::from(&**name))?;
                }
                f.write_str("}")
            }
        }
    }
}

macro_rules! conversions {
    ($($variant:ident: $($from:ty),+;)+) => {$($(
        impl From<$from> for Value {
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )+)+};
}

conversions! {
    Bool: bool;
    Integer: u8, u16, u32, u64, i8, i16, i32, i64, i128;
    Float: f32, f64;
    Decimal: Decimal;
    Date: Date;
    Timestamp: Timestamp;
    Uuid: Uuid;
    Text: &str, String;
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
