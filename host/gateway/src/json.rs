//! Nested values as JSON, in both directions.
//!
//! | type | JSON |
//! |---|---|
//! | 64-bit integer, decimal, non-finite float | a string, because many parsers round numbers |
//! | bytes | a string of hexadecimal digits |
//! | record | an object, with names in snake case |
//! | variant, result | `"case"` or `{"case": payload}` |
//! | option | `null` or the value; `{"some": value}` if the value is an option too |
//!
//! Guarantees that [`parse`] reads the output of [`text`] back unchanged. It also accepts every
//! number with or without quotes.

use std::fmt;

use aspen_core::function::{Field, Type};
use aspen_core::limits::VAL_NODES_MAX;
use aspen_core::val::Val;
use aspen_tables::scalar::format_timestamp;
use data_encoding::HEXLOWER;
use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::error::{Result, SqlError, code, excerpt};
use crate::number::float_text;
use crate::scalar;
use crate::types::{is_name_of, sql_name};

/// Returns a value as JSON.
pub fn text(val: &Val) -> String {
    serde_json::to_string(&Json(val)).expect("every key is a string")
}

/// Converts the error of a call. The function's own error becomes the detail, as JSON.
pub fn call_error(error: aspen_client::Error) -> SqlError {
    if error.kind() != aspen_client::ErrorKind::FunctionError {
        return error.into();
    }
    let detail = error.payload().map_or("null".into(), text);
    if matches!(error.payload(), None | Some(Val::String(_))) {
        return SqlError::from(error).detail(detail);
    }
    // The client's own message would spell the value as the command line does.
    let message = format!("the function returned an error: {}", excerpt(&detail));
    SqlError::new(code::RAISE_EXCEPTION, message).detail(detail)
}

/// Parses JSON as a value of a type.
pub fn parse(text: &str, ty: &Type, budget: &mut Budget) -> Result<Val> {
    let raw = serde_json::from_str(text).map_err(|error| {
        let expected = SqlError::expected(format_args!("JSON for {ty}"), text);
        expected.detail(error.to_string())
    })?;
    value(raw, ty, budget)
}

/// The number of values that a call's arguments may still have. It bounds their memory before the
/// client checks the same limit.
pub struct Budget(usize);

impl Default for Budget {
    fn default() -> Budget {
        Budget(VAL_NODES_MAX)
    }
}

impl Budget {
    pub fn spend(&mut self, values: usize) -> Result<()> {
        let rest = self.0.checked_sub(values);
        self.0 = rest.ok_or_else(|| SqlError::too_many("nested values", VAL_NODES_MAX))?;
        Ok(())
    }
}

/// Returns the flags with these names, in their declared order.
pub fn flags(names: &[String], declared: &[String]) -> Result<Val> {
    for name in names {
        if !declared.iter().any(|flag| is_name_of(name, flag)) {
            let known = Vec::from_iter(declared.iter().map(|flag| sql_name(flag))).join(", ");
            return Err(SqlError::expected(format_args!("one of the flags {known}"), name));
        }
    }
    let mut set = declared.to_vec();
    set.retain(|flag| names.iter().any(|name| is_name_of(name, flag)));
    Ok(Val::Flags(set))
}

/// Makes a value serializable.
struct Json<'a>(&'a Val);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, output: S) -> std::result::Result<S::Ok, S::Error> {
        match self.0 {
            Val::Bool(truth) => output.serialize_bool(*truth),
            Val::S8(number) => output.serialize_i8(*number),
            Val::U8(number) => output.serialize_u8(*number),
            Val::S16(number) => output.serialize_i16(*number),
            Val::U16(number) => output.serialize_u16(*number),
            Val::S32(number) => output.serialize_i32(*number),
            Val::U32(number) => output.serialize_u32(*number),
            Val::S64(number) => output.collect_str(number),
            Val::U64(number) => output.collect_str(number),
            Val::F32(bits) => match f32::from_bits(*bits) {
                float if float.is_finite() => output.serialize_f32(float),
                float => output.serialize_str(&float_text(float)),
            },
            Val::F64(bits) => match f64::from_bits(*bits) {
                float if float.is_finite() => output.serialize_f64(float),
                float => output.serialize_str(&float_text(float)),
            },
            Val::Decimal(number) => output.collect_str(number),
            Val::Char(letter) => output.serialize_char(*letter),
            Val::String(text) | Val::Enum(text) => output.serialize_str(text),
            Val::Bytes(bytes) => output.serialize_str(&HEXLOWER.encode(bytes)),
            Val::Date(date) => output.collect_str(date),
            Val::Timestamp(time) => output.serialize_str(&format_timestamp(*time)),
            Val::Uuid(id) => output.collect_str(id),
            Val::List(items) | Val::Tuple(items) => output.collect_seq(items.iter().map(Json)),
            Val::Flags(flags) => output.collect_seq(flags.iter().map(|flag| sql_name(flag))),
            Val::Record(fields) => {
                output.collect_map(fields.iter().map(|(name, val)| (sql_name(name), Json(val))))
            }
            Val::Option(None) => output.serialize_none(),
            Val::Option(Some(inner)) if matches!(**inner, Val::Option(_)) => {
                serialize_case("some", Some(inner), output)
            }
            Val::Option(Some(inner)) => Json(inner).serialize(output),
            Val::Variant(case, payload) => serialize_case(case, payload.as_deref(), output),
            Val::Result(Ok(payload)) => serialize_case("ok", payload.as_deref(), output),
            Val::Result(Err(payload)) => serialize_case("err", payload.as_deref(), output),
        }
    }
}

fn serialize_case<S: Serializer>(
    case: &str,
    payload: Option<&Val>,
    output: S,
) -> std::result::Result<S::Ok, S::Error> {
    match payload {
        Some(payload) => output.collect_map([(case, Json(payload))]),
        None => output.serialize_str(case),
    }
}

/// Converts one value. The type bounds the depth of the recursion.
fn value(raw: &RawValue, ty: &Type, budget: &mut Budget) -> Result<Val> {
    budget.spend(1)?;
    let text = raw.get();
    match ty {
        Type::Option(_) if text == "null" => Ok(Val::Option(None)),
        Type::Option(inner) if matches!(**inner, Type::Option(_)) => {
            let (_, payload) = case(raw, ty, [("some", Some(&**inner))], budget)?;
            Ok(Val::Option(payload))
        }
        Type::Option(inner) => Ok(Val::Option(Some(value(raw, inner, budget)?.into()))),
        Type::List(_) if ty.is_bytes() => {
            Ok(Val::Bytes(scalar::hexadecimal(&read::<String>(raw, "a hexadecimal string")?)?))
        }
        Type::List(element) => {
            let items: Vec<&RawValue> = read(raw, "an array")?;
            Ok(Val::List(elements(items, std::iter::repeat(&**element), budget)?))
        }
        Type::Tuple(types) => {
            let items: Vec<&RawValue> = read(raw, "an array")?;
            if items.len() != types.len() {
                return Err(SqlError::expected(format_args!("{} elements", types.len()), text));
            }
            Ok(Val::Tuple(elements(items, types.iter(), budget)?))
        }
        Type::Flags(declared) => flags(&read::<Vec<String>>(raw, "an array of names")?, declared),
        Type::Record(fields) => record(read(raw, "an object")?, fields, budget),
        Type::Variant(cases) => {
            let cases = cases.iter().map(|(name, payload)| (name.as_str(), payload.as_ref()));
            let (name, payload) = case(raw, ty, cases, budget)?;
            Ok(Val::Variant(name, payload))
        }
        Type::Result(ok, err) => {
            let cases = [("ok", ok.as_deref()), ("err", err.as_deref())];
            let (name, payload) = case(raw, ty, cases, budget)?;
            Ok(Val::Result(if name == "ok" { Ok(payload) } else { Err(payload) }))
        }
        Type::Bool => Ok(Val::Bool(read(raw, "true or false")?)),
        _ if scalar::is_number(ty) && !text.starts_with('"') => scalar::parse(text, ty),
        _ => scalar::parse(&read::<String>(raw, "a string")?, ty),
    }
}

fn elements<'t>(
    items: Vec<&RawValue>,
    types: impl Iterator<Item = &'t Type>,
    budget: &mut Budget,
) -> Result<Vec<Val>> {
    let mut vals = vec![];
    for (item, ty) in items.into_iter().zip(types) {
        let place = vals.len() + 1;
        let val = value(item, ty, budget);
        vals.push(val.map_err(|error| error.context(format_args!("element {place}")))?);
    }
    Ok(vals)
}

fn record(Members(members): Members<'_>, fields: &[Field], budget: &mut Budget) -> Result<Val> {
    let mut given = vec![None; fields.len()];
    for (name, raw) in members {
        let Some(position) = fields.iter().position(|field| is_name_of(&name, &field.name)) else {
            let known = Vec::from_iter(fields.iter().map(|field| sql_name(&field.name)));
            let expected = format!("one of the fields {}", known.join(", "));
            return Err(SqlError::expected(expected, &name));
        };
        if given[position].replace(raw).is_some() {
            return Err(malformed(format!("field {} appears twice", excerpt(&name))));
        }
    }

    let mut vals = vec![];
    for (Field { name, ty }, raw) in fields.iter().zip(given) {
        let val = match (raw, ty) {
            (Some(raw), _) => value(raw, ty, budget),
            (None, Type::Option(_)) => budget.spend(1).map(|()| Val::Option(None)),
            (None, _) => return Err(malformed(format!("field {} is missing", sql_name(name)))),
        };
        let val = val.map_err(|error| error.context(format_args!("field {}", sql_name(name))))?;
        vals.push((name.clone(), val));
    }
    Ok(Val::Record(vals))
}

/// Parses `"case"` or `{"case": payload}`, and returns the name and the payload.
fn case<'t>(
    raw: &RawValue,
    ty: &Type,
    cases: impl IntoIterator<Item = (&'t str, Option<&'t Type>)>,
    budget: &mut Budget,
) -> Result<(String, Option<Box<Val>>)> {
    let mismatch = || {
        SqlError::expected(ty, raw.get()).hint(r#"Write a case as "name" or as {"name": payload}."#)
    };
    let (name, payload) = if raw.get().starts_with('"') {
        (read::<String>(raw, "a string")?, None)
    } else {
        let Members(members) = serde_json::from_str(raw.get()).map_err(|_| mismatch())?;
        let [(name, payload)] = <[_; 1]>::try_from(members).map_err(|_| mismatch())?;
        (name, Some(payload))
    };

    let (_, payload_type) =
        cases.into_iter().find(|(case, _)| *case == name).ok_or_else(mismatch)?;
    match (payload, payload_type) {
        (None, None) => Ok((name, None)),
        (Some(payload), Some(ty)) => match value(payload, ty, budget) {
            Ok(val) => Ok((name, Some(val.into()))),
            Err(error) => Err(error.context(format_args!("case {name}"))),
        },
        _ => Err(mismatch()),
    }
}

fn read<'a, T: Deserialize<'a>>(raw: &'a RawValue, expected: &str) -> Result<T> {
    serde_json::from_str(raw.get()).map_err(|_| SqlError::expected(expected, raw.get()))
}

fn malformed(message: String) -> SqlError {
    SqlError::new(code::INVALID_TEXT_REPRESENTATION, message)
}

/// The members of an object. Unlike a map, it keeps both members if a name is repeated.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> std::result::Result<Self, D::Error> {
        input.deserialize_map(Members(vec![]))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Members<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut map: M) -> std::result::Result<Self, M::Error> {
        while let Some(member) = map.next_entry()? {
            if self.0.len() == VAL_NODES_MAX {
                return Err(de::Error::custom("too many members"));
            }
            self.0.push(member);
        }
        Ok(self)
    }
}
