//! The JSON encoding of WIT values in the `aspen test` protocol.
//!
//! Guarantees lossless conversion: integers are encoded as decimal strings and floats as their bit
//! patterns. A value that does not fit its type is rejected, never truncated.

use std::str::FromStr;

use aspen_core::function::Type;
use aspen_core::val::Val;
use aspen_tables::scalar as exact;
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};

/// The reason a request was rejected. The harness displays the error without inspecting it.
pub(super) type Error = Box<dyn std::error::Error>;

/// Decodes a JSON value as type `ty`. The error identifies the innermost value that does not match
/// its type.
pub(super) fn from_json(ty: &Type, json: &Json) -> Result<Val, Error> {
    let wrong = || Error::from(format!("{json} is not of type {ty}"));
    let array = || json.as_array().ok_or_else(wrong);
    let tag = json["tag"].as_str().unwrap_or_default();
    let payload = |ty: Option<&Type>| match (ty, json.get("val")) {
        (Some(ty), Some(val)) => Ok(Some(Box::new(from_json(ty, val)?))),
        (None, None) => Ok(None),
        _ => Err(wrong()),
    };
    Ok(match ty {
        Type::List(_) if ty.is_bytes() => {
            Val::Bytes(unhex(json.as_str().ok_or_else(wrong)?)?.into())
        }
        Type::List(ty) => {
            Val::List(array()?.iter().map(|item| from_json(ty, item)).collect::<Result<_, _>>()?)
        }
        Type::Tuple(types) if array()?.len() == types.len() => {
            let items = types.iter().zip(array()?).map(|(ty, item)| from_json(ty, item));
            Val::Tuple(items.collect::<Result<_, _>>()?)
        }
        Type::Record(fields) if json.as_object().is_some_and(|it| it.len() == fields.len()) => {
            let fields = fields.iter().map(|field| {
                let val = from_json(&field.ty, json.get(&field.name).ok_or_else(wrong)?)?;
                Ok((field.name.clone(), val))
            });
            Val::Record(fields.collect::<Result<_, Error>>()?)
        }
        Type::Flags(flags) => {
            let given = array()?;
            if !given.iter().all(|given| flags.iter().any(|flag| given == flag)) {
                return Err(wrong());
            }
            let set = flags.iter().filter(|flag| given.iter().any(|given| given == *flag));
            Val::Flags(set.cloned().collect())
        }
        Type::Variant(cases) => {
            let (name, ty) = cases.iter().find(|(name, _)| name == tag).ok_or_else(wrong)?;
            Val::Variant(name.clone(), payload(ty.as_ref())?)
        }
        Type::Option(_) if tag == "none" => Val::Option(payload(None)?),
        Type::Option(ty) if tag == "some" => Val::Option(payload(Some(ty))?),
        Type::Result(ty, _) if tag == "ok" => Val::Result(Ok(payload(ty.as_deref())?)),
        Type::Result(_, ty) if tag == "err" => Val::Result(Err(payload(ty.as_deref())?)),
        _ => scalar(ty, json).ok_or_else(wrong)?,
    })
}

fn scalar(ty: &Type, json: &Json) -> Option<Val> {
    fn parsed<T: FromStr>(json: &Json) -> Option<T> {
        json.as_str()?.parse().ok()
    }
    let float = || Some(f64::from_be_bytes(unhex(json.as_str()?).ok()?.try_into().ok()?));
    Some(match ty {
        Type::Bool => Val::Bool(json.as_bool()?),
        Type::S8 => Val::S8(parsed(json)?),
        Type::U8 => Val::U8(parsed(json)?),
        Type::S16 => Val::S16(parsed(json)?),
        Type::U16 => Val::U16(parsed(json)?),
        Type::S32 => Val::S32(parsed(json)?),
        Type::U32 => Val::U32(parsed(json)?),
        Type::S64 => Val::S64(parsed(json)?),
        Type::U64 => Val::U64(parsed(json)?),
        Type::F32 => Val::F32((float()? as f32).to_bits()),
        Type::F64 => Val::F64(float()?.to_bits()),
        Type::Decimal => exact::parse_decimal(json.as_str()?).ok()?.into(),
        Type::Date => exact::date_of(json.as_str()?)?.into(),
        Type::Timestamp => exact::from_micros(parsed(json)?)?.into(),
        Type::Uuid => Val::Uuid(parsed(json)?),
        Type::Char => Val::Char(parsed(json)?),
        Type::String => Val::String(parsed(json)?),
        Type::Enum(cases) => Val::Enum(cases.iter().find(|case| json == *case)?.clone()),
        _ => return None,
    })
}

pub(super) fn to_json(val: &Val) -> Json {
    match val {
        Val::Bool(value) => json!(value),
        Val::S8(number) => number.to_string().into(),
        Val::U8(number) => number.to_string().into(),
        Val::S16(number) => number.to_string().into(),
        Val::U16(number) => number.to_string().into(),
        Val::S32(number) => number.to_string().into(),
        Val::U32(number) => number.to_string().into(),
        Val::S64(number) => number.to_string().into(),
        Val::U64(number) => number.to_string().into(),
        Val::F32(bits) => hex(&f64::from(f32::from_bits(*bits)).to_be_bytes()),
        Val::F64(bits) => hex(&bits.to_be_bytes()),
        Val::Decimal(number) => number.to_string().into(),
        Val::Date(date) => date.to_string().into(),
        Val::Timestamp(time) => time.timestamp_micros().to_string().into(),
        Val::Uuid(id) => id.to_string().into(),
        Val::Char(value) => json!(value),
        Val::String(text) | Val::Enum(text) => json!(text),
        Val::Bytes(bytes) => hex(bytes),
        Val::List(items) | Val::Tuple(items) => items.iter().map(to_json).collect(),
        Val::Record(fields) => fields.iter().map(|(name, val)| (name, to_json(val))).collect(),
        Val::Flags(flags) => json!(flags),
        Val::Variant(name, payload) => case(name, payload.as_deref()),
        Val::Option(None) => case("none", None),
        Val::Option(payload) => case("some", payload.as_deref()),
        Val::Result(Ok(payload)) => case("ok", payload.as_deref()),
        Val::Result(Err(payload)) => case("err", payload.as_deref()),
    }
}

/// Returns a case of a variant, an option or a result.
pub(super) fn case(tag: &str, payload: Option<&Val>) -> Json {
    match payload {
        Some(val) => json!({ "tag": tag, "val": to_json(val) }),
        None => json!({ "tag": tag }),
    }
}

pub(super) fn hex(bytes: &[u8]) -> Json {
    HEXLOWER.encode(bytes).into()
}

pub(super) fn unhex(text: &str) -> Result<Vec<u8>, Error> {
    Ok(HEXLOWER.decode(text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use aspen_core::function::Field;

    use super::*;

    #[test]
    fn value_that_does_not_fit_its_type_is_refused() {
        let point = Type::Record(vec![Field { name: "x".into(), ty: Type::Bool }]);
        let option = Type::Option(Box::new(Type::Bool));
        for (ty, good, bad) in [
            (Type::U8, json!("255"), json!("256")),
            (Type::U64, json!("18446744073709551615"), json!("-1")),
            (Type::F64, json!("8000000000000000"), json!(1.5)),
            (Type::Date, json!("2028-02-29"), json!("2030-02-29")),
            (Type::Char, json!("é"), json!("ab")),
            (Type::Tuple(vec![Type::Bool]), json!([true]), json!([true, true])),
            (point, json!({ "x": true }), json!({ "x": true, "y": true })),
            (Type::Enum(vec!["red".into()]), json!("red"), json!("blue")),
            (Type::Flags(vec!["read".into()]), json!(["read"]), json!(["write"])),
            (option, json!({ "tag": "some", "val": false }), json!({ "tag": "some" })),
        ] {
            assert_eq!(to_json(&from_json(&ty, &good).unwrap()), good);
            assert!(from_json(&ty, &bad).is_err(), "{bad} as {ty}");
        }
    }
}
