//! [`Type`]: the type of a field, and the conversion of values to it.
//!
//! Guarantees that the type, never the value, selects the encoding: `2` in a float field is stored
//! as a float, and `2.0` in an integer field as an integer. Map entries are sorted, so equal values
//! have equal bytes in every language.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::ops::RangeInclusive;

use rust_decimal::RoundingStrategy::ToNegativeInfinity;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::error::TableError;
use crate::error::TableErrorKind::Invalid;
use crate::limits::{DECIMAL_DIGITS_MAX, IDENTIFIER_BYTES_MAX};
use crate::scalar::{self, Decimal, Uuid};
use crate::value::Value;

/// The type of a field. The names are those of WIT. In a schema, a type is written as `"u64"` or
/// `{"option": "string"}`. Cases and record fields are identified by name. Their order matters
/// only in an enum, whose cases sort as they are declared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Type {
    Bool,
    U8,
    U16,
    U32,
    U64,
    S8,
    S16,
    S32,
    S64,
    F32,
    F64,
    String,
    Bytes,
    /// An exact number with a precision and a scale, as in SQL: `{"decimal": [12, 2]}`. Without
    /// them, each value keeps its own scale, and the field cannot be indexed or summed.
    Decimal(Option<(u8, u8)>),
    /// A calendar day.
    Date,
    /// Microseconds since 1970 in UTC.
    Timestamp,
    Uuid,
    Option(Box<Type>),
    List(Box<Type>),
    /// A map with string keys.
    Map(Box<Type>),
    Tuple(Vec<Type>),
    Record(BTreeMap<String, Type>),
    Enum(Cases),
    /// A set of these names. A value is a sorted list.
    Flags(BTreeSet<String>),
    /// Cases, each with an optional payload.
    Variant(BTreeMap<String, Option<Type>>),
}

/// The names of an enum's cases, in their declared order. A repeated name is ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub struct Cases {
    names: Vec<String>,
    positions: BTreeMap<String, usize>,
}

/// The largest integer that no other integer rounds to as a float.
pub(crate) const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

impl Cases {
    pub fn iter(&self) -> std::slice::Iter<'_, String> {
        self.names.iter()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.positions.contains_key(name)
    }

    /// Returns the number that represents a case in keys.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.positions.get(name).copied()
    }

    pub(crate) fn name(&self, position: usize) -> Option<&String> {
        self.names.get(position)
    }

    /// Returns true if each number means the same in both lists: one starts with the other.
    pub(crate) fn agrees_with(&self, other: &Cases) -> bool {
        self.iter().zip(other.iter()).all(|(own, other)| own == other)
    }
}

impl FromIterator<String> for Cases {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> Self {
        let mut cases = Cases::default();
        for name in names {
            if !cases.contains(&name) {
                cases.positions.insert(name.clone(), cases.names.len());
                cases.names.push(name);
            }
        }
        cases
    }
}

impl From<Vec<String>> for Cases {
    fn from(names: Vec<String>) -> Self {
        names.into_iter().collect()
    }
}

impl From<Cases> for Vec<String> {
    fn from(cases: Cases) -> Self {
        cases.names
    }
}

impl Type {
    /// Returns the values of an integer type.
    pub fn integers(&self) -> Option<RangeInclusive<i128>> {
        let unsigned = |bits: u32| Some(0..=(1 << bits) - 1);
        let signed = |bits: u32| Some(-(1 << (bits - 1))..=(1 << (bits - 1)) - 1);
        match self {
            Self::U8 => unsigned(8),
            Self::U16 => unsigned(16),
            Self::U32 => unsigned(32),
            Self::U64 => unsigned(64),
            Self::S8 => signed(8),
            Self::S16 => signed(16),
            Self::S32 => signed(32),
            Self::S64 => signed(64),
            _ => None,
        }
    }

    /// Returns the type inside an option, or the type itself.
    pub fn required(&self) -> &Type {
        if let Self::Option(inner) = self { inner } else { self }
    }

    /// Returns the type of the values that an index on such a field has: that of a list's elements,
    /// or the type itself.
    pub fn element(&self) -> &Type {
        if let Self::List(element) = self.required() { element } else { self }
    }

    /// Returns the value that represents `value` in a key: the position of an enum's case, or the
    /// value itself.
    pub(crate) fn key_value<'a>(&self, value: &'a Value) -> Cow<'a, Value> {
        if let (Self::Enum(cases), Value::Text(name)) = (self.element().required(), value)
            && let Some(position) = cases.position(name)
        {
            return Cow::Owned(Value::Integer(position as i128));
        }
        Cow::Borrowed(value)
    }

    /// Returns true if every value of `other` is a value of this type, with the same encoding in
    /// rows. So it has in keys, unless an enum's cases have moved.
    pub fn covers(&self, other: &Type) -> bool {
        match (self, other) {
            (Self::Option(own), other) => own.covers(other.required()),
            (Self::List(own), Self::List(other)) | (Self::Map(own), Self::Map(other)) => {
                own.covers(other)
            }
            (Self::Tuple(own), Self::Tuple(other)) => {
                own.len() == other.len() && own.iter().zip(other).all(|(a, b)| a.covers(b))
            }
            (Self::Record(own), Self::Record(other)) => {
                own.keys().eq(other.keys())
                    && own.values().zip(other.values()).all(|(a, b)| a.covers(b))
            }
            (Self::Decimal(Some(own)), Self::Decimal(Some(other))) => {
                own.0 >= other.0 && own.1 == other.1
            }
            (Self::Enum(own), Self::Enum(other)) => other.iter().all(|case| own.contains(case)),
            (Self::Flags(own), Self::Flags(other)) => own.is_superset(other),
            (Self::Variant(own), Self::Enum(other)) => {
                other.iter().all(|case| own.get(case) == Some(&None))
            }
            (Self::Variant(own), Self::Variant(other)) => {
                other.iter().all(|(case, payload)| match (own.get(case), payload) {
                    (Some(Some(own)), Some(other)) => own.covers(other),
                    (own, other) => own == Some(other),
                })
            }
            _ => match (self.integers(), other.integers()) {
                (Some(own), Some(other)) => {
                    own.start() <= other.start() && own.end() >= other.end()
                }
                _ => self == other,
            },
        }
    }

    /// Returns true if this type has no place for some fields, elements or payloads of `old`.
    pub(crate) fn drops_parts_of(&self, old: &Type) -> bool {
        let new = self.required();
        let drops = |name, old| new.member(name).is_none_or(|new| new.drops_parts_of(old));
        match (new, old.required()) {
            (Self::List(new), Self::List(old)) | (Self::Map(new), Self::Map(old)) => {
                new.drops_parts_of(old)
            }
            (Self::Tuple(new), Self::Tuple(old)) => {
                new.len() < old.len() || new.iter().zip(old).any(|(a, b)| a.drops_parts_of(b))
            }
            (Self::Flags(new), Self::Flags(old)) => !new.is_superset(old),
            (_, Self::Record(fields)) => fields.iter().any(|(name, old)| drops(name, old)),
            (_, Self::Variant(cases)) => {
                cases.iter().any(|(name, old)| old.as_ref().is_some_and(|old| drops(name, old)))
            }
            (_, old) => !old.is_scalar(),
        }
    }

    /// Returns true for the variant that stores a WIT `result`.
    pub fn is_result(&self) -> bool {
        matches!(self, Self::Variant(cases) if cases.keys().eq(["err", "ok"]))
    }

    /// Returns the number of decimal places, if the type is a decimal that fixes it.
    pub fn scale(&self) -> Option<u8> {
        if let Self::Decimal(Some((_, scale))) = self { Some(*scale) } else { None }
    }

    /// Returns true if an index can sort the type in descending order.
    pub(crate) fn can_descend(&self) -> bool {
        self.integers().is_some()
            || matches!(self, Self::F32 | Self::F64 | Self::Decimal(_))
            || matches!(self, Self::Date | Self::Timestamp | Self::Enum(_))
    }

    pub(crate) fn is_scalar(&self) -> bool {
        self.can_descend() || matches!(self, Self::Bool | Self::String | Self::Bytes | Self::Uuid)
    }

    pub(crate) fn validate(&self, depth: usize) -> Result<(), TableError> {
        let depth =
            depth.checked_sub(1).ok_or_else(|| Invalid.error("type is nested too deeply"))?;
        let validate = |inner: &Type| inner.validate(depth);
        match self {
            Self::Option(inner) if matches!(**inner, Self::Option(_)) => {
                Err(Invalid.error("an option cannot contain an option; use an enum"))
            }
            Self::Option(inner) | Self::List(inner) | Self::Map(inner) => validate(inner),
            Self::Tuple(types) => types.iter().try_for_each(validate),
            Self::Decimal(Some((precision, scale)))
                if !(1..=DECIMAL_DIGITS_MAX).contains(precision) || scale > precision =>
            {
                Err(Invalid.error(format!(
                    "a decimal has 1 to {DECIMAL_DIGITS_MAX} digits, including its decimal places"
                )))
            }
            Self::Record(fields) if fields.keys().any(|it| it.len() > IDENTIFIER_BYTES_MAX) => {
                Err(Invalid.error(format!("a field's name has up to {IDENTIFIER_BYTES_MAX} bytes")))
            }
            Self::Flags(names) if names.is_empty() => Err(Invalid.error("flags need a name")),
            Self::Record(fields) => fields.values().try_for_each(validate),
            Self::Variant(cases) => cases.values().flatten().try_for_each(validate),
            _ => Ok(()),
        }
    }

    /// Converts `value` to this type's canonical representation.
    ///
    /// # Errors
    /// `Invalid` if the value has another type or is out of range.
    pub fn conform(&self, value: &mut Value) -> Result<(), TableError> {
        let element = |(at, (ty, item)): (usize, (&Type, &mut Value))| {
            ty.conform(item).map_err(|error| error.within(at))
        };
        match (self, &mut *value) {
            (Self::Bool, Value::Bool(_)) | (Self::Option(_), Value::Null) => {}
            (Self::String, Value::Text(_)) | (Self::Bytes, Value::Bytes(_)) => {}
            (_, Value::Integer(it)) if self.integers().is_some_and(|all| all.contains(it)) => {}
            (Self::Option(inner), value) => inner.conform(value)?,
            (Self::Enum(cases), Value::Text(name)) if cases.contains(name) => {}
            (Self::Variant(cases), Value::Text(name)) if cases.get(name) == Some(&None) => {}
            (Self::List(ty), Value::List(items)) => {
                std::iter::repeat(&**ty).zip(items).enumerate().try_for_each(element)?;
            }
            (Self::Flags(names), Value::List(items)) => {
                let flag = |item: &Value| match item {
                    Value::Text(name) if let Some(name) = names.get(name) => Ok(name.as_str()),
                    _ => Err(item.mismatch(self)),
                };
                let set = items.iter().map(flag).collect::<Result<BTreeSet<_>, _>>()?;
                *items = set.into_iter().map(Value::from).collect();
            }
            (Self::Tuple(types), Value::List(items)) if types.len() == items.len() => {
                types.iter().zip(items).enumerate().try_for_each(element)?;
            }
            (Self::Map(_) | Self::Record(_), Value::Map(entries)) => self.conform_map(entries)?,
            (Self::Variant(_), Value::Map(case)) if case.len() == 1 => self.conform_map(case)?,
            (Self::Decimal(_) | Self::Date | Self::Timestamp | Self::Uuid, value) => {
                *value = self.exact(value)?
            }
            (_, value) => *value = self.number(value).ok_or_else(|| value.mismatch(self))?,
        }
        Ok(())
    }

    /// Converts a decimal, a date, a timestamp or a UUID from its text or its stored form.
    fn exact(&self, value: &Value) -> Result<Value, TableError> {
        let converted = match (self, value) {
            (Self::Decimal(_), Value::Decimal(_)) | (Self::Uuid, Value::Uuid(_)) => {
                Some(value.clone())
            }
            (Self::Decimal(_), Value::Text(text)) => Some(scalar::parse_decimal(text)?.into()),
            (Self::Decimal(_), Value::Integer(it)) => {
                Decimal::try_from_i128_with_scale(*it, 0).ok().map(Value::from)
            }
            (Self::Decimal(_), Value::Float(_)) => {
                return Err(
                    value.mismatch("a decimal or its text in quotes, as a float is inexact")
                );
            }
            (Self::Date, Value::Date(date)) if scalar::is_valid_date(*date) => Some(value.clone()),
            (Self::Date, Value::Date(date)) => Some(scalar::parse_date(&date.to_string())?.into()),
            (Self::Date, Value::Text(text)) => Some(scalar::parse_date(text)?.into()),
            (Self::Timestamp, Value::Timestamp(it)) => {
                Some(scalar::to_micros(*it).map(|_| value.clone())?)
            }
            (Self::Timestamp, Value::Text(text)) => Some(scalar::parse_timestamp(text)?.into()),
            (Self::Timestamp, Value::Integer(it)) => {
                i64::try_from(*it).ok().and_then(scalar::from_micros).map(Value::from)
            }
            (Self::Uuid, Value::Text(text)) => Some(scalar::parse_uuid(text)?.into()),
            (Self::Uuid, Value::Bytes(bytes)) => Uuid::from_slice(bytes).ok().map(Value::from),
            _ => None,
        };
        match (self, converted.ok_or_else(|| value.mismatch(self))?) {
            (Self::Decimal(Some((precision, scale))), Value::Decimal(number)) => {
                scalar::rescale(number, *precision, *scale).map(Value::from)
            }
            (_, value) => Ok(value),
        }
    }

    /// For a decimal or timestamp that this type cannot hold, returns a key value that has the same
    /// stored values above it.
    pub(crate) fn floor(&self, value: &Value) -> Option<Value> {
        match (self.required(), value) {
            (&Self::Decimal(Some((precision, scale))), _) => {
                let Ok(Value::Decimal(number)) = Self::Decimal(None).exact(value) else {
                    return None;
                };
                let end = Decimal::from_i128_with_scale(10_i128.pow((precision - scale).into()), 0);
                let mut floor = number
                    .clamp(-end, end)
                    .round_dp_with_strategy(scale.into(), ToNegativeInfinity);
                floor.rescale(scale.into());
                Some(floor.into())
            }
            // A key holds only the whole microseconds, and no leap seconds.
            (Self::Timestamp, Value::Timestamp(time)) => {
                let micros = time.timestamp_subsec_micros().min(999_999);
                scalar::Timestamp::from_timestamp(time.timestamp(), 1000 * micros).map(Value::from)
            }
            (Self::Timestamp, Value::Text(text)) => {
                let time = text.parse().ok().filter(|time| scalar::to_micros(*time).is_err());
                self.floor(&Value::Timestamp(time?))
            }
            _ => None,
        }
    }

    fn number(&self, value: &Value) -> Option<Value> {
        match (self, value) {
            (Self::F64, &Value::Float(number)) => Some(Value::Float(number)),
            (Self::F32, &Value::Float(number)) => {
                let rounded = f64::from(number as f32);
                (rounded.is_finite() == number.is_finite()).then_some(Value::Float(rounded))
            }
            (Self::F32 | Self::F64, &Value::Integer(number)) if number as f64 as i128 == number => {
                self.number(&Value::Float(number as f64))
            }
            (_, &Value::Integer(number)) => {
                self.integers()?.contains(&number).then_some(Value::Integer(number))
            }
            (_, &Value::Float(it)) if it.fract() == 0.0 && it.abs() <= SAFE_INTEGER_MAX as f64 => {
                self.number(&Value::Integer(it as i128))
            }
            _ => None,
        }
    }

    fn conform_map(&self, entries: &mut [(String, Value)]) -> Result<(), TableError> {
        let quoted = |name: &str| Value::from(name).abbreviated();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        if let Some(pair) = entries.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(Invalid.error(format!("duplicate name {}", quoted(&pair[0].0))));
        }
        for (name, value) in &mut *entries {
            let unknown = || Invalid.error(format!("unknown name {}", quoted(name)));
            let ty = self.member(name).ok_or_else(unknown)?;
            ty.conform(value).map_err(|error| error.within(quoted(name)))?;
        }
        let Self::Record(fields) = self else { return Ok(()) };
        let mut names = entries.iter().map(|(name, _)| name);
        match fields.keys().find(|name| names.next() != Some(name)) {
            Some(name) => Err(Invalid.error(format!("missing field {name}"))),
            None => Ok(()),
        }
    }

    /// Returns the type of a map entry, a record field or a case's payload.
    pub(crate) fn member(&self, name: &str) -> Option<&Type> {
        match self {
            Self::Map(ty) => Some(ty),
            Self::Record(fields) => fields.get(name),
            Self::Variant(cases) => cases.get(name)?.as_ref(),
            _ => None,
        }
    }

    /// If this is a record, adds a null to `entries` for each optional field that they omit.
    pub fn add_omitted_options(&self, entries: &mut Vec<(String, Value)>) {
        let Self::Record(fields) = self else { return };
        for (name, ty) in fields {
            if matches!(ty, Self::Option(_)) && entries.iter().all(|(given, _)| given != name) {
                entries.push((name.clone(), Value::Null));
            }
        }
    }

    /// Reads JSON in the format in which a [`Value`] is displayed. Integers may be quoted, and a
    /// record may omit its options.
    ///
    /// # Errors
    /// `Invalid` if the JSON has another type.
    pub fn parse_json(&self, json: &Json) -> Result<Value, TableError> {
        let mut value = from_json(Some(self), json);
        self.conform(&mut value).map(|()| value)
    }

    /// Reads a CSV cell or a command-line argument: JSON, except that scalars are not quoted and
    /// empty text is null in an optional field.
    ///
    /// # Errors
    /// `Invalid` if the text has another type.
    pub fn parse_text(&self, text: &str) -> Result<Value, TableError> {
        match self {
            Self::Option(_) if text.is_empty() => Ok(Value::Null),
            Self::Option(inner) => inner.parse_text(text),
            Self::String | Self::Bytes | Self::Enum(_) => self.parse_json(&text.into()),
            Self::Decimal(_) | Self::Date | Self::Uuid => self.parse_json(&text.into()),
            _ => self.parse_json(&serde_json::from_str(text).unwrap_or_else(|_| text.into())),
        }
    }
}

/// Converts JSON, using `ty` to interpret strings. Mismatches are left for `conform` to report.
fn from_json(ty: Option<&Type>, json: &Json) -> Value {
    let ty = ty.map(Type::required);
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        // JavaScript prints large floats without a fraction or an exponent.
        Json::Number(it) if matches!(ty, Some(Type::F32 | Type::F64)) => it.as_f64().into(),
        // The unit of a number would be a guess.
        Json::Number(it) if ty == Some(&Type::Timestamp) => it.to_string().into(),
        Json::Number(it) => it.as_i128().map_or_else(|| it.as_f64().into(), Value::Integer),
        Json::String(text) => {
            let parsed = match ty {
                Some(Type::Bytes) => from_hex(text).map(Value::Bytes),
                Some(Type::F32 | Type::F64) => {
                    let has_digit = text.contains(|it: char| it.is_ascii_digit());
                    text.parse()
                        .ok()
                        .filter(|it: &f64| it.is_finite() == has_digit)
                        .map(Value::Float)
                }
                Some(ty) if ty.integers().is_some() => text.parse().ok().map(Value::Integer),
                _ => None,
            };
            parsed.unwrap_or_else(|| Value::Text(text.clone()))
        }
        Json::Array(items) => {
            let item = |(at, item)| match ty {
                Some(Type::List(ty)) => from_json(Some(ty), item),
                Some(Type::Tuple(types)) => from_json(types.get(at), item),
                _ => from_json(None, item),
            };
            Value::List(items.iter().enumerate().map(item).collect())
        }
        Json::Object(entries) => {
            let entry = |(name, value): (&String, _)| {
                (name.clone(), from_json(ty.and_then(|ty| ty.member(name)), value))
            };
            let mut entries = entries.iter().map(entry).collect();
            if let Some(ty) = ty {
                ty.add_omitted_options(&mut entries);
            }
            Value::Map(entries)
        }
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: Option<&u8>| char::from(*byte?).to_digit(16);
    let byte = |pair: &[u8]| Some((digit(pair.first())? << 4 | digit(pair.get(1))?) as u8);
    text.as_bytes().chunks(2).map(byte).collect()
}

/// Joins items with commas.
pub(crate) fn list(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

impl Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Option(inner) => write!(f, "option<{inner}>"),
            Self::List(inner) => write!(f, "list<{inner}>"),
            Self::Map(inner) => write!(f, "map<string, {inner}>"),
            Self::Tuple(types) => write!(f, "tuple<{}>", list(types)),
            Self::Record(fields) => {
                let fields = fields.iter().map(|(name, ty)| format!("{name}: {ty}"));
                write!(f, "record {{ {} }}", list(fields))
            }
            Self::Enum(cases) => write!(f, "enum {{ {} }}", list(cases.iter())),
            Self::Flags(names) => write!(f, "flags {{ {} }}", list(names)),
            Self::Variant(cases) => {
                let case = |(name, ty): (&String, &Option<Type>)| match ty {
                    Some(ty) => format!("{name}({ty})"),
                    None => name.clone(),
                };
                write!(f, "variant {{ {} }}", list(cases.iter().map(case)))
            }
            Self::Decimal(Some((precision, scale))) => write!(f, "decimal({precision}, {scale})"),
            Self::Decimal(None) => f.write_str("decimal"),
            scalar => f.write_str(&format!("{scalar:?}").to_ascii_lowercase()),
        }
    }
}
