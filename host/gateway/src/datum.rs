//! [`Datum`]: a parameter or a literal, and its conversion to an argument.
//!
//! A parameter is first decoded as the type that the client declared, which may differ from the
//! function's: psycopg sends `5` as a `smallint` and `5.0` as a `double precision`. Guarantees that
//! the conversion to the function's type then keeps the value, or fails. Only an explicit cast to a
//! float rounds.

use aspen_core::function::Type;
use aspen_core::limits::VAL_NODES_MAX;
use aspen_core::val::Val;
use aspen_import::split_array;
use aspen_tables::scalar::{Date, Timestamp, Uuid, from_micros, parse_uuid};
use bytes::{Buf, Bytes};

use crate::error::{Result, SqlError, code};
use crate::json::{self, Budget};
use crate::limits::PARAMETER_BYTES_MAX;
use crate::number::{decode_numeric, float_text, round_to_float};
use crate::scalar;
use crate::types::{InputType, PgType};

/// PostgreSQL's epoch, 2000-01-01, in microseconds since 1970.
pub const EPOCH_MICROS: i64 = 946_684_800_000_000;

pub const DAY_MICROS: i64 = 86_400_000_000;

/// The first byte of a binary `jsonb`.
const JSONB_VERSION: u8 = 1;

/// Up to this magnitude, a `double precision` holds every integer. A larger one has probably been
/// rounded before it was sent.
const FLOAT8_INTEGER_MAX: f64 = ((1_u64 << 53) - 1) as f64;
const FLOAT4_INTEGER_MAX: f32 = ((1_u32 << 24) - 1) as f32;

#[derive(Clone, Debug, PartialEq)]
pub enum Datum {
    Null,
    /// Text whose type the function determines, such as a quoted literal.
    Unknown(String),
    Text(String),
    Bool(bool),
    /// An integer or a `numeric`, as text.
    Number(String),
    Float4(f32),
    Float8(f64),
    Bytes(Bytes),
    Date(Date),
    Timestamp(Timestamp),
    Uuid(Uuid),
    Json(String),
    Array(Vec<Datum>),
}

/// The memory that further values may take.
pub struct Allowance(usize);

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance(PARAMETER_BYTES_MAX)
    }
}

impl Allowance {
    pub fn charge(&mut self, datum: &Datum) -> Result<()> {
        let rest = self.0.checked_sub(datum.bytes());
        self.0 = rest.ok_or_else(|| SqlError::too_many("bytes of values", PARAMETER_BYTES_MAX))?;
        Ok(())
    }
}

impl Datum {
    /// Returns the memory that the value takes.
    pub fn bytes(&self) -> usize {
        let content = match self {
            Datum::Unknown(text) | Datum::Text(text) | Datum::Number(text) | Datum::Json(text) => {
                text.capacity()
            }
            Datum::Bytes(bytes) => bytes.len(),
            Datum::Array(items) => items.iter().map(Datum::bytes).sum(),
            _ => 0,
        };
        size_of::<Datum>() + content
    }

    /// Decodes PostgreSQL's text format.
    pub fn from_text(text: &str, ty: InputType) -> Result<Datum> {
        match ty {
            InputType::Scalar(ty) => Datum::from_scalar_text(text, ty),
            InputType::Array(_) => Datum::Array(untyped_array(text)?).cast(ty),
        }
    }

    /// Decodes PostgreSQL's binary format, in which all numbers are big-endian.
    pub fn from_binary(bytes: &[u8], ty: InputType) -> Result<Datum> {
        match ty {
            InputType::Scalar(ty) => Datum::from_scalar_binary(bytes, ty),
            InputType::Array(element) => Datum::from_binary_array(bytes, element),
        }
    }

    /// Applies an explicit cast.
    pub fn cast(self, target: InputType) -> Result<Datum> {
        use PgType::{Float4, Float8, Int2, Int4, Int8, Json, Jsonb, Numeric, Text};
        let (datum, ty) = match (self, target) {
            (Datum::Null, _) => return Ok(Datum::Null),
            (Datum::Unknown(text) | Datum::Text(text), _) => {
                return Datum::from_text(&text, target);
            }
            (Datum::Array(items), InputType::Array(element)) => {
                let items = items.into_iter().map(|item| item.cast(InputType::Scalar(element)));
                return items.collect::<Result<_>>().map(Datum::Array);
            }
            (datum, InputType::Array(_)) => return Err(datum.mismatch("an array")),
            (datum, InputType::Scalar(ty)) => (datum, ty),
        };
        match (datum, ty) {
            (Datum::Number(text), ty @ (Int2 | Int4 | Int8 | Numeric | Float4 | Float8 | Text))
            | (Datum::Json(text), ty @ (Json | Jsonb | Text)) => Datum::from_scalar_text(&text, ty),
            (Datum::Float4(float), Float8) => Ok(Datum::Float8(float.into())),
            (Datum::Float4(float), ty @ (Int2 | Int4 | Int8 | Numeric | Float4)) => {
                Datum::from_scalar_text(&float_text(float), ty)
            }
            (Datum::Float8(float), ty @ (Int2 | Int4 | Int8 | Numeric | Float4 | Float8)) => {
                Datum::from_scalar_text(&float_text(float), ty)
            }
            (Datum::Uuid(id), Text) => Ok(Datum::Text(id.to_string())),
            (datum @ Datum::Bool(_), PgType::Bool)
            | (datum @ Datum::Bytes(_), PgType::Bytea)
            | (datum @ Datum::Date(_), PgType::Date)
            | (datum @ Datum::Timestamp(_), PgType::TimestampTz)
            | (datum @ Datum::Uuid(_), PgType::Uuid) => Ok(datum),
            (datum, ty) => Err(datum.mismatch(ty)),
        }
    }

    /// Converts the value to an argument of a type.
    pub fn to_val(&self, ty: &Type, budget: &mut Budget) -> Result<Val> {
        let is_json = PgType::of(ty) == PgType::Json;
        match (self, ty) {
            (Datum::Null, Type::Option(_)) => Ok(Val::Option(None)),
            (Datum::Null, _) => {
                let message = format!("expected {ty}, found null");
                Err(SqlError::new(code::NULL_VALUE_NOT_ALLOWED, message))
            }
            (Datum::Json(text), _) => json::parse(text, ty, budget),

            // JSON for a list starts with a bracket, so a brace starts an array literal.
            (Datum::Unknown(text), _) if is_json && is_list(ty) && text.starts_with('{') => {
                Datum::Array(untyped_array(text)?).to_val(ty, budget)
            }
            (Datum::Unknown(text) | Datum::Text(text), _) if is_json => {
                json::parse(text, ty, budget)
            }
            (_, Type::Option(inner)) => Ok(Val::Option(Some(self.to_val(inner, budget)?.into()))),

            // A declared string could mean its own bytes, or the ones that it spells.
            (Datum::Text(_), _) if ty.is_bytes() => Err(self.mismatch(PgType::Bytea)),
            (Datum::Unknown(text) | Datum::Text(text), _) => scalar::parse(text, ty),
            (Datum::Number(text), _) if scalar::is_number(ty) => scalar::parse(text, ty),
            (Datum::Float4(_) | Datum::Float8(_), _) => self.float_to_val(ty),
            (Datum::Bool(truth), Type::Bool) => Ok(Val::Bool(*truth)),
            (Datum::Bytes(bytes), _) if ty.is_bytes() => Ok(Val::Bytes(bytes.clone())),
            (Datum::Date(date), Type::Date) => Ok(Val::Date(*date)),
            (Datum::Timestamp(time), Type::Timestamp) => Ok(Val::Timestamp(*time)),
            (Datum::Uuid(id), Type::Uuid) => Ok(Val::Uuid(*id)),
            (Datum::Array(items), Type::List(element)) if is_json => {
                Ok(Val::List(elements(items, element, budget)?))
            }
            (Datum::Array(items), Type::Flags(declared)) => {
                let mut names = vec![];
                for item in items {
                    let (Datum::Unknown(name) | Datum::Text(name)) = item else {
                        return Err(item.mismatch("the name of a flag"));
                    };
                    names.push(name.clone());
                }
                json::flags(&names, declared)
            }
            _ => Err(self.mismatch(PgType::of(ty))),
        }
    }

    /// Returns the bytes of an idempotency key or a routing key, or `None` for null. A number or a
    /// UUID is the same key as its text.
    pub fn to_key(&self) -> Result<Option<Vec<u8>>> {
        match self {
            Datum::Null => Ok(None),
            Datum::Unknown(text) | Datum::Text(text) | Datum::Number(text) => {
                Ok(Some(text.clone().into()))
            }
            Datum::Uuid(id) => Ok(Some(id.to_string().into())),
            Datum::Bytes(bytes) => Ok(Some(bytes.to_vec())),
            _ => Err(self.mismatch(PgType::Text)),
        }
    }

    fn from_scalar_text(text: &str, ty: PgType) -> Result<Datum> {
        let trimmed = text.trim_ascii();
        let not_a_float =
            || SqlError::expected(format_args!("a number in the range of {ty}"), text);
        Ok(match ty {
            PgType::Bool => Datum::Bool(scalar::boolean(trimmed)?),
            PgType::Int2 => Datum::Number(scalar::integer::<i16>(trimmed, ty)?.to_string()),
            PgType::Int4 => Datum::Number(scalar::integer::<i32>(trimmed, ty)?.to_string()),
            PgType::Int8 => Datum::Number(scalar::integer::<i64>(trimmed, ty)?.to_string()),
            PgType::Numeric | PgType::Numeric20 => Datum::Number(trimmed.into()),
            PgType::Float4 => Datum::Float4(round_to_float(trimmed).ok_or_else(not_a_float)?),
            PgType::Float8 => Datum::Float8(round_to_float(trimmed).ok_or_else(not_a_float)?),
            PgType::Text => Datum::Text(text.into()),
            PgType::Bytea => Datum::Bytes(scalar::bytea(text)?),
            PgType::Date => Datum::Date(scalar::date(trimmed)?),
            PgType::Timestamp => return Err(no_time_zone()),
            PgType::TimestampTz => Datum::Timestamp(scalar::timestamp(trimmed)?),
            PgType::Uuid => Datum::Uuid(parse_uuid(trimmed).map_err(scalar::invalid)?),
            PgType::Json | PgType::Jsonb => Datum::Json(text.into()),
        })
    }

    fn from_scalar_binary(bytes: &[u8], ty: PgType) -> Result<Datum> {
        Ok(match ty {
            PgType::Bool => Datum::Bool(fixed(bytes, ty)? != [0]),
            PgType::Int2 => Datum::Number(i16::from_be_bytes(fixed(bytes, ty)?).to_string()),
            PgType::Int4 => Datum::Number(i32::from_be_bytes(fixed(bytes, ty)?).to_string()),
            PgType::Int8 => Datum::Number(i64::from_be_bytes(fixed(bytes, ty)?).to_string()),
            PgType::Numeric | PgType::Numeric20 => {
                Datum::Number(decode_numeric(bytes).ok_or_else(|| malformed(ty))?)
            }
            PgType::Float4 => Datum::Float4(f32::from_be_bytes(fixed(bytes, ty)?)),
            PgType::Float8 => Datum::Float8(f64::from_be_bytes(fixed(bytes, ty)?)),
            PgType::Text => Datum::Text(utf8(bytes)?.into()),
            PgType::Bytea => Datum::Bytes(Bytes::copy_from_slice(bytes)),
            PgType::Date => {
                let days = i64::from(i32::from_be_bytes(fixed(bytes, ty)?));
                Datum::Date(since_epoch(days.saturating_mul(DAY_MICROS))?.date_naive())
            }
            PgType::Timestamp => return Err(no_time_zone()),
            PgType::TimestampTz => {
                Datum::Timestamp(since_epoch(i64::from_be_bytes(fixed(bytes, ty)?))?)
            }
            PgType::Uuid => Datum::Uuid(Uuid::from_bytes(fixed(bytes, ty)?)),
            PgType::Json => Datum::Json(utf8(bytes)?.into()),
            PgType::Jsonb => match bytes {
                [JSONB_VERSION, text @ ..] => Datum::Json(utf8(text)?.into()),
                _ => return Err(malformed(ty)),
            },
        })
    }

    /// Decodes an array: the number of dimensions, a flag and the element's OID; the length and the
    /// lower bound of each dimension; and each element after its length. Those fields have 32 bits.
    fn from_binary_array(mut bytes: &[u8], element: PgType) -> Result<Datum> {
        let dimensions = array_field(&mut bytes)?;
        let _has_nulls = array_field(&mut bytes)?;
        let oid = array_field(&mut bytes)?.cast_unsigned();
        if InputType::with_oid(oid) != Some(InputType::Scalar(element)) {
            return Err(malformed("an array"));
        }
        let mut length = 0;
        if dimensions == 1 {
            length = array_field(&mut bytes)?.cast_unsigned() as usize;
            let _lower_bound = array_field(&mut bytes)?;
        } else if dimensions != 0 {
            let message = "an array must have one dimension";
            return Err(SqlError::new(code::DATATYPE_MISMATCH, message).hint(NESTED_HINT));
        }
        Budget::default().spend(length)?;

        let mut allowance = Allowance::default();
        let mut items = vec![];
        for _ in 0..length {
            let Ok(size) = usize::try_from(array_field(&mut bytes)?) else {
                items.push(Datum::Null);
                continue;
            };
            let item = bytes.split_off(..size).ok_or_else(|| malformed("an array"))?;
            let item = Datum::from_scalar_binary(item, element)?;
            allowance.charge(&item)?;
            items.push(item);
        }
        if bytes.is_empty() { Ok(Datum::Array(items)) } else { Err(malformed("an array")) }
    }

    fn float_to_val(&self, ty: &Type) -> Result<Val> {
        let (float, is_small) = match *self {
            Datum::Float4(float) => (f64::from(float), float.abs() <= FLOAT4_INTEGER_MAX),
            Datum::Float8(float) => (float, float.abs() <= FLOAT8_INTEGER_MAX),
            _ => return Err(self.mismatch(PgType::of(ty))),
        };
        match (self, ty) {
            (Datum::Float4(float), Type::F32) => Ok(Val::F32(float.to_bits())),
            (_, Type::F64) => Ok(Val::F64(float.to_bits())),
            (_, Type::F32) => scalar::parse(&float_text(float), ty),
            // A float may be the result of inexact arithmetic, so it never becomes a decimal.
            _ if scalar::is_number(ty) && *ty != Type::Decimal && is_small => {
                scalar::parse(&float_text(float), ty)
            }
            _ => Err(self.mismatch(PgType::of(ty))),
        }
    }

    fn mismatch(&self, expected: impl std::fmt::Display) -> SqlError {
        let found = match self {
            Datum::Null => "null",
            Datum::Unknown(_) | Datum::Text(_) => "text",
            Datum::Bool(_) => "a boolean",
            Datum::Number(_) => "a number",
            Datum::Float4(_) | Datum::Float8(_) => "a float",
            Datum::Bytes(_) => "bytea",
            Datum::Date(_) => "a date",
            Datum::Timestamp(_) => "a timestamp",
            Datum::Uuid(_) => "a UUID",
            Datum::Json(_) => "JSON",
            Datum::Array(_) => "an array",
        };
        SqlError::new(code::DATATYPE_MISMATCH, format!("expected {expected}, found {found}"))
            .hint("Send a value of the expected type, or send it as text and cast it.")
    }
}

const NESTED_HINT: &str = "Send a nested list as JSON.";

pub fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|_| SqlError::not_utf8())
}

fn is_list(ty: &Type) -> bool {
    match ty {
        Type::Option(inner) => matches!(**inner, Type::List(_) | Type::Flags(_)),
        _ => matches!(ty, Type::List(_) | Type::Flags(_)),
    }
}

fn untyped_array(text: &str) -> Result<Vec<Datum>> {
    let Some(items) = split_array(text.trim_ascii(), VAL_NODES_MAX + 1) else {
        return Err(SqlError::expected("an array such as {1,2}", text).hint(NESTED_HINT));
    };
    if items.len() > VAL_NODES_MAX {
        return Err(SqlError::too_many("elements", VAL_NODES_MAX));
    }
    Ok(items.into_iter().map(|item| item.map_or(Datum::Null, Datum::Unknown)).collect())
}

fn elements(items: &[Datum], ty: &Type, budget: &mut Budget) -> Result<Vec<Val>> {
    budget.spend(items.len())?;
    let mut vals = vec![];
    for (place, item) in (1..).zip(items) {
        let val = item.to_val(ty, budget);
        vals.push(val.map_err(|error| error.context(format_args!("element {place}")))?);
    }
    Ok(vals)
}

fn since_epoch(micros: i64) -> Result<Timestamp> {
    from_micros(micros.saturating_add(EPOCH_MICROS)).ok_or_else(|| {
        SqlError::new(
            code::INVALID_PARAMETER_VALUE,
            "the time must be finite, in the years 1 to 9999",
        )
    })
}

fn array_field(bytes: &mut &[u8]) -> Result<i32> {
    bytes.try_get_i32().map_err(|_| malformed("an array"))
}

fn fixed<const N: usize>(bytes: &[u8], ty: PgType) -> Result<[u8; N]> {
    bytes.try_into().map_err(|_| malformed(ty))
}

fn malformed(ty: impl std::fmt::Display) -> SqlError {
    SqlError::new(code::INVALID_BINARY_REPRESENTATION, format!("invalid binary data for {ty}"))
}

fn no_time_zone() -> SqlError {
    SqlError::new(code::DATATYPE_MISMATCH, "a timestamp without a time zone is ambiguous")
        .hint(scalar::TIME_ZONE_HINT)
}
