//! The SQL representation of each type of field, and its inverse for conditions.
//!
//! Guarantees that distinct values of a scalar type stay distinct and keep their order, apart from
//! NaN, and that a value which SQLite cannot hold is reported instead of rounded.

use std::borrow::Cow;

use aspen_import::CellParser;
use aspen_tables::cbor::token::Token;
use aspen_tables::row::Row;
use aspen_tables::scalar::{self, Decimal, Uuid};
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use rusqlite::types::{Assign, ValueRef};
use rusqlite::{Connection, ToSql};

/// The number of decimal digits that survive a conversion to a 64-bit float and back (`DBL_DIG`).
pub const FLOAT_DIGITS: u32 = 15;

/// The integers up to this size are exact as floats.
pub const FLOAT_INTEGER_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// SQLite's format for a time, which its date functions return.
const TIME_FORMAT: &str = "%Y-%m-%d %H:%M:%S%.f";

/// The collation of timestamps, which compares the instants that their texts denote.
const INSTANT: &str = "INSTANT";

/// The value of a field in SQL.
pub enum Cell<'a> {
    Plain(ValueRef<'a>),
    Text(String),
    /// An integer above 2^63-1.
    Unsigned(u128),
    NotANumber,
    /// A decimal with more than [`FLOAT_DIGITS`] digits.
    TooPrecise(Decimal),
}

/// A value of SQLite. Unlike in rusqlite's own type, text need not be UTF-8.
pub enum Owned {
    Scalar(ValueRef<'static>),
    Text(Vec<u8>),
    Blob(Vec<u8>),
}

/// What the right side of a comparison says about a field.
pub enum Operand {
    /// Every matching row has this value, or is on the same side of it.
    Value(Value),
    /// No row can match.
    Never,
    /// SQLite converts one side, so any row may match.
    Unknown,
}

impl Owned {
    pub fn new(value: ValueRef<'_>) -> Owned {
        match value {
            ValueRef::Null => Self::Scalar(ValueRef::Null),
            ValueRef::Integer(number) => Self::Scalar(ValueRef::Integer(number)),
            ValueRef::Real(number) => Self::Scalar(ValueRef::Real(number)),
            ValueRef::Text(text) => Self::Text(text.into()),
            ValueRef::Blob(bytes) => Self::Blob(bytes.into()),
        }
    }

    pub fn get(&self) -> ValueRef<'_> {
        match self {
            Self::Scalar(value) => *value,
            Self::Text(text) => ValueRef::Text(text),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }
}

impl ToSql for Owned {
    fn to_sql(&self, target: Assign) -> rusqlite::Result<()> {
        self.get().to_sql(target)
    }
}

/// Returns the declared type of a column, which determines its affinity and how it is printed.
pub fn declared_type(ty: &Type) -> String {
    match ty.required() {
        Type::Bool => "BOOLEAN",
        ty if ty.integers().is_some() => "INTEGER",
        Type::F32 | Type::F64 => "REAL",
        Type::Decimal(Some((precision, scale))) => return format!("DECIMAL({precision},{scale})"),
        Type::Decimal(None) => "DECIMAL",
        Type::String | Type::Enum(_) | Type::Date | Type::Timestamp | Type::Uuid => "TEXT",
        Type::Bytes => "BLOB",
        _ => "JSON TEXT",
    }
    .into()
}

/// Returns the collation of a column.
pub fn collation(ty: &Type) -> &'static str {
    match ty.required() {
        Type::Timestamp => INSTANT,
        Type::Uuid => "NOCASE",
        _ => "BINARY",
    }
}

/// Adds the collation of timestamps. Text that is no time is compared as it is, and passed to
/// `report` unless it is a year or a month.
pub fn register_collation(
    database: &Connection,
    report: impl Fn(&str) + Send + 'static,
) -> rusqlite::Result<()> {
    database.create_collation(INSTANT, move |one, other| {
        let [one, other] = [one, other].map(|text| -> Cow<'_, str> {
            match text.as_bytes() {
                // Most stored values have this format already.
                [
                    _,
                    _,
                    _,
                    _,
                    b'-',
                    _,
                    _,
                    b'-',
                    b'0'..=b'2',
                    _,
                    b' ',
                    _,
                    _,
                    b':',
                    _,
                    _,
                    b':',
                    _,
                    _,
                ] => {}
                _ if let Some(time) = parse_time(text) => return scalar_text(&time).into(),
                _ if ["-01", "-01-01"]
                    .iter()
                    .any(|it| parse_time(&[text, it].concat()).is_some()) => {}
                _ => report(text),
            }
            text.into()
        });
        one.cmp(&other)
    })
}

/// Returns true if a value of the type can contain a decimal.
pub fn has_decimal(ty: &Type) -> bool {
    match ty {
        Type::Option(inner) | Type::List(inner) | Type::Map(inner) => has_decimal(inner),
        Type::Tuple(types) => types.iter().any(has_decimal),
        Type::Record(fields) => fields.values().any(has_decimal),
        Type::Variant(cases) => cases.values().flatten().any(has_decimal),
        _ => matches!(ty, Type::Decimal(_)),
    }
}

/// Returns the field at a position.
pub fn cell<'a>(row: &'a Row<'_>, at: usize) -> Cell<'a> {
    let field = &row.table.fields[at];
    let token = Token::read(&mut row.encoded(at)).expect("decoding the row has checked its values");
    Cell::Plain(match (field.ty.required(), token) {
        (_, Token::Null) => ValueRef::Null,
        (_, Token::Bool(value)) => ValueRef::Integer(value.into()),
        (Type::String | Type::Enum(_) | Type::Date, Token::Text(text)) => {
            ValueRef::Text(text.as_bytes())
        }
        (Type::Bytes, Token::Bytes(bytes)) => ValueRef::Blob(bytes),
        (_, Token::Float(number)) if number.is_nan() => return Cell::NotANumber,
        (_, Token::Float(number)) => ValueRef::Real(number),
        (_, Token::Decimal(number)) => match to_float(number.mantissa(), number.scale()) {
            Some(float) => ValueRef::Real(float),
            None => return Cell::TooPrecise(number),
        },
        (Type::U64, Token::Unsigned(it)) if it > i64::MAX as u128 => return Cell::Unsigned(it),
        (ty, _) if let Some(it) = token.to_integer().filter(|_| *ty != Type::Timestamp) => {
            ValueRef::Integer(it as i64)
        }
        (Type::Timestamp | Type::Uuid, _) => return Cell::Text(scalar_text(&row.get(&field.name))),
        _ => return json(&row.get(&field.name)).map_or_else(Cell::TooPrecise, Cell::Text),
    })
}

/// Formats a timestamp or a UUID.
pub fn scalar_text(value: &Value) -> String {
    match value {
        Value::Timestamp(time) => time.format(TIME_FORMAT).to_string(),
        other => other.to_string().trim_matches('"').into(),
    }
}

/// Formats a nested value so that its scalars read like columns. Fails at a long decimal.
fn json(value: &Value) -> Result<String, Decimal> {
    let entry =
        |(name, value): &(String, Value)| Ok(format!("{}:{}", Value::from(&**name), json(value)?));
    Ok(match value {
        Value::Decimal(it) => {
            to_float(it.mantissa(), it.scale()).map(|_| it.to_string()).ok_or(*it)?
        }
        Value::Integer(it) if *it > i64::MAX.into() => {
            format!("\"{}\"", unsigned_text(*it as u128))
        }
        Value::Timestamp(_) => format!("\"{}\"", scalar_text(value)),
        Value::List(items) => {
            format!("[{}]", items.iter().map(json).collect::<Result<Vec<_>, _>>()?.join(","))
        }
        Value::Map(entries) => format!(
            "{{{}}}",
            entries.iter().map(entry).collect::<Result<Vec<_>, Decimal>>()?.join(",")
        ),
        other => other.to_string(),
    })
}

/// Formats a large integer so that text order is numeric order.
pub fn unsigned_text(number: u128) -> String {
    format!("{number:020}")
}

/// The inverse of [`unsigned_text`] for integers above 2^63-1.
pub fn parse_unsigned(text: &str) -> Option<u64> {
    let number = text.parse::<u64>().ok().filter(|it| i64::try_from(*it).is_err())?;
    (unsigned_text(number.into()) == text).then_some(number)
}

/// Returns the float that is nearest to a decimal, unless other decimals of its length share it.
pub fn to_float(mut mantissa: i128, mut scale: u32) -> Option<f64> {
    let limit = 10_u128.pow(FLOAT_DIGITS);
    while mantissa.unsigned_abs() >= limit && mantissa % 10 == 0 && scale > 0 {
        mantissa /= 10;
        scale -= 1;
    }
    match scale {
        _ if mantissa.unsigned_abs() >= limit => None,
        // Both operands are exact, so the quotient is correctly rounded (Clinger, 1990).
        0..=18 => Some(mantissa as f64 / 10_u64.pow(scale) as f64),
        _ => format!("{mantissa}e-{scale}").parse().ok(),
    }
}

/// Returns the shortest decimal that rounds to a float.
pub fn to_decimal(float: f64) -> Option<Decimal> {
    scalar::parse_decimal(&format!("{float:e}")).ok()
}

/// Interprets the value that a field is compared with.
pub fn operand(ty: &Type, value: ValueRef<'_>, is_equality: bool) -> Operand {
    if value == ValueRef::Null {
        return Operand::Never;
    }
    let ty = ty.required();
    let Some(mut value) = typed(ty, value) else { return Operand::Unknown };
    match ty.conform(&mut value) {
        Ok(()) => Operand::Value(value),
        Err(_) if is_equality => Operand::Never,
        Err(_) => Operand::Unknown,
    }
}

/// Returns what a field is, if comparing it with a value is unlikely to do what was meant.
pub fn mismatch(ty: &Type, value: ValueRef<'_>) -> Option<&'static str> {
    let text = value.as_str().ok();
    let is_number = matches!(value, ValueRef::Integer(_) | ValueRef::Real(_));
    let is_word = text.is_some_and(|it| it.trim().parse::<f64>().is_err());
    Some(match (ty.required(), value) {
        (Type::F32 | Type::F64 | Type::Decimal(_), _) if is_word => "a number",
        (ty, _) if is_word && ty.integers().is_some() => "a number",
        (Type::Bool, _) if is_word => "true or false, without quotes",
        (Type::F32, ValueRef::Real(it)) if f64::from(it as f32) != it => {
            "a 32-bit float, which cannot have that value"
        }
        (Type::Date, _) if is_number || text.is_some_and(|text| !is_date_prefix(text)) => {
            "text such as '2030-01-31'; see date()"
        }
        (Type::Timestamp, _) if is_number => "text; see datetime() and unixepoch()",
        (Type::Uuid, _) if text.is_some_and(|it| it.len() == 32) => "a UUID with hyphens",
        (Type::Enum(cases), _) if text.is_some_and(|it| !cases.contains(it)) => {
            "an enum without that case"
        }
        (Type::Bytes, ValueRef::Text(_)) => "a blob, such as x'00ff'",
        _ => return None,
    })
}

/// Returns true for a year, a month or a date, whose texts sort as expected among dates.
fn is_date_prefix(text: &str) -> bool {
    ["", "-01", "-01-01"].iter().any(|rest| scalar::date_of(&[text, rest].concat()).is_some())
}

/// Converts a value that SQLite compares with the type's values as it is.
fn typed(ty: &Type, value: ValueRef<'_>) -> Option<Value> {
    let is_integer = ty.integers().is_some();
    let is_small = |number: f64| number.abs() < FLOAT_INTEGER_MAX;
    Some(match (ty, value) {
        (Type::Bool, ValueRef::Integer(it @ (0 | 1))) => Value::Bool(it == 1),
        (Type::F32 | Type::F64, ValueRef::Integer(it)) if is_small(it as f64) => (it as f64).into(),
        (Type::F32 | Type::F64, ValueRef::Real(it)) => it.into(),
        (Type::Decimal(_), ValueRef::Integer(it)) => Decimal::from(it).into(),
        // The float may be a rounded constant, so a lookup could miss the row that was meant.
        (&Type::Decimal(Some((precision, _))), ValueRef::Real(float))
            if u32::from(precision) > FLOAT_DIGITS =>
        {
            let number = to_decimal(float)?;
            to_float(number.mantissa(), number.scale())?;
            number.into()
        }
        (Type::Decimal(_), ValueRef::Real(it)) => to_decimal(it)?.into(),
        (_, ValueRef::Integer(it)) if is_integer => it.into(),
        (_, ValueRef::Real(it)) if is_integer && it.fract() == 0.0 && is_small(it) => {
            (it as i64).into()
        }
        (Type::Bytes, ValueRef::Blob(bytes)) => Value::Bytes(bytes.into()),
        (_, ValueRef::Text(text)) => return typed_text(ty, str::from_utf8(text).ok()?),
        _ => return None,
    })
}

/// Accepts only text that equals one of [`cell`]'s under the column's collation.
fn typed_text(ty: &Type, text: &str) -> Option<Value> {
    match ty {
        Type::String | Type::Enum(_) => Some(text.into()),
        Type::Uuid => Uuid::try_parse(text)
            .ok()
            .filter(|id| id.to_string().eq_ignore_ascii_case(text))
            .map(Into::into),
        Type::U64 => parse_unsigned(text).map(Into::into),
        Type::Date => scalar::date_of(text).map(Into::into),
        Type::Timestamp => parse_time(text),
        _ => None,
    }
}

fn parse_time(text: &str) -> Option<Value> {
    CellParser::default().parse(&Type::Timestamp, text).ok()
}
