//! Converts between the Rust types of a WIT world and the values of the `aspen test` protocol.
//!
//! A Rust value passes through the record format, and the WIT type guides the conversion.
//! Guarantees exact integers, floats and bytes. Out of scope: `some(none)`, which the record format
//! refuses; the test then fails.

use std::str::FromStr;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use aspen_tables::cbor::token::{PREFIX, Token};
use aspen_tables::{cbor, scalar};

/// An error that prevented a call. It is shown in the test failure.
pub(super) type Error = Box<dyn std::error::Error>;

/// Converts a tuple of arguments.
pub(super) fn arguments(params: &[Json], args: &impl Serialize) -> Result<Vec<Json>, Error> {
    let record = cbor::to_bytes(args)?;
    let mut input = &record[PREFIX.len()..];
    match Token::read(&mut input)? {
        Token::Null if params.is_empty() => Ok(vec![]),
        Token::Array(length) if length == params.len() => {
            params.iter().map(|param| encode(&param["ty"], &mut input)).collect()
        }
        _ => Err(format!("the function takes {} arguments", params.len()).into()),
    }
}

/// Converts a result; `ty` is null if the function returns nothing.
pub(super) fn result<T: DeserializeOwned>(ty: &Json, value: &Json) -> Result<T, Error> {
    let mut record = PREFIX.to_vec();
    decode(ty, value, &mut record)?;
    Ok(cbor::from_bytes(&record)?)
}

/// Returns the Rust name that `wit-bindgen` gives to a function or a field.
pub(super) fn field_name(wit: &str) -> String {
    const KEYWORDS: &str = "abstract as async await become box break const continue crate do dyn \
        else enum extern false final fn for if impl in let loop macro match mod move mut override \
        priv pub ref return self static struct super trait true try type typeof unsafe unsized use \
        virtual where while yield";
    let escape = if KEYWORDS.split(' ').any(|keyword| keyword == wit) { "_" } else { "" };
    wit.to_lowercase().replace('-', "_") + escape
}

/// Returns the name that serde has for a case. A name that WIT does not allow comes from
/// `#[column(name = "...")]`, and its variant needs the same name in `#[serde(rename = "...")]`.
fn case_name(wit: &str) -> String {
    let is_word = |word: &str| {
        let has_one_case = word == word.to_lowercase() || word == word.to_uppercase();
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric()) && has_one_case
    };
    if !wit.starts_with(|first: char| first.is_ascii_alphabetic()) || !wit.split('-').all(is_word) {
        return wit.into();
    }
    let words = wit.split('-').filter_map(|word| word.split_at_checked(1));
    words.map(|(first, rest)| first.to_uppercase() + &rest.to_lowercase()).collect()
}

/// Splits a type into its kind and parameters. For example, `{"List": "U8"}` has one parameter and
/// `"Bool"` has none.
fn kind(ty: &Json) -> (&str, &Json) {
    match ty.as_object().and_then(|object| object.iter().next()) {
        Some((kind, inner)) => (kind, inner),
        None => (ty.as_str().unwrap_or("Unit"), &Json::Null),
    }
}

/// Finds a case of an enum, a variant or a result; returns its WIT name and its payload type.
fn case(ty: &Json, is_it: impl Fn(&str) -> bool) -> Result<(&str, &Json), Error> {
    let cases = match kind(ty) {
        ("Result", inner) => vec![("ok", &inner[0]), ("err", &inner[1])],
        (_, inner) => {
            let cases = items(inner)?.iter();
            cases.filter_map(|it| Some((it.as_str().or(it[0].as_str())?, &it[1]))).collect()
        }
    };
    Ok(cases.into_iter().find(|(name, _)| is_it(name)).ok_or(format!("no such case in {ty}"))?)
}

/// Consumes one value from a record and returns it in the protocol's encoding.
fn encode(ty: &Json, input: &mut &[u8]) -> Result<Json, Error> {
    let (kind, inner) = kind(ty);
    let whole = *input;
    Ok(match (kind, Token::read(input)?) {
        ("Option", Token::Null) => json!({ "tag": "none" }),
        ("Option", _) => {
            *input = whole;
            json!({ "tag": "some", "val": encode(inner, input)? })
        }
        ("Unit", Token::Null) => Json::Null,
        ("Bool", Token::Bool(value)) => value.into(),
        ("Char" | "String" | "Decimal" | "Date" | "Uuid", Token::Text(text)) => text.into(),
        ("F32" | "F64", Token::Float(number)) => hex(&number.to_be_bytes()).into(),
        ("Timestamp", Token::Text(text)) => {
            scalar::parse_timestamp(text)?.timestamp_micros().to_string().into()
        }
        ("List", Token::Bytes(bytes)) => hex(bytes).into(),
        ("List", Token::Map(length)) => {
            let pair = &inner["Tuple"];
            let entry = |_| Ok(json!([encode(&pair[0], input)?, encode(&pair[1], input)?]));
            (0..length).map(entry).collect::<Result<_, Error>>()?
        }
        ("Flags", Token::Unsigned(bits)) => {
            let flags = items(inner)?.iter().zip(0..u128::BITS);
            flags.filter(|(_, at)| bits >> at & 1 == 1).map(|(flag, _)| flag.clone()).collect()
        }
        (_, Token::Unsigned(number)) => number.to_string().into(),
        (_, Token::Negative(number)) => (!i128::try_from(number)?).to_string().into(),
        ("List", Token::Array(length)) if inner == "U8" => {
            let bytes = (0..length).map(|_| number(&encode(inner, input)?));
            hex(&bytes.collect::<Result<Vec<u8>, _>>()?).into()
        }
        ("List", Token::Array(length)) => {
            (0..length).map(|_| encode(inner, input)).collect::<Result<_, _>>()?
        }
        ("Tuple", Token::Array(length)) => {
            (0..length).map(|at| encode(&inner[at], input)).collect::<Result<_, _>>()?
        }
        ("Record", Token::Map(length)) => {
            let mut record = Map::new();
            // The Rust struct declares its fields in the same order as the WIT record.
            for field in (0..length).map(|at| &inner[at]) {
                Token::read(input)?;
                record.insert(text(&field["name"])?.into(), encode(&field["ty"], input)?);
            }
            record.into()
        }
        ("Enum", Token::Text(rust)) => case(ty, |wit| case_name(wit) == rust)?.0.into(),
        ("Variant", Token::Text(rust)) => {
            json!({ "tag": case(ty, |wit| case_name(wit) == rust)?.0 })
        }
        ("Variant" | "Result", Token::Map(1)) => {
            let rust = Token::read(input)?;
            let (tag, payload) = case(ty, |wit| Token::Text(&case_name(wit)) == rust)?;
            match encode(payload, input)? {
                Json::Null => json!({ "tag": tag }),
                val => json!({ "tag": tag, "val": val }),
            }
        }
        (_, token) => return Err(format!("{token:?} is not of type {ty}").into()),
    })
}

/// Decodes a protocol value and appends it to a record.
fn decode(ty: &Json, value: &Json, out: &mut Vec<u8>) -> Result<(), Error> {
    match kind(ty) {
        ("Unit", _) => Token::Null.write(out),
        ("Bool", _) => Token::Bool(*value == true).write(out),
        ("Char" | "String" | "Decimal" | "Date" | "Uuid", _) => {
            Token::Text(text(value)?).write(out)
        }
        ("F32" | "F64", _) => {
            Token::Float(f64::from_be_bytes(unhex(value)?[..].try_into()?)).write(out)
        }
        ("Timestamp", _) => {
            let time = scalar::from_micros(number(value)?).ok_or("invalid timestamp")?;
            Token::Text(&scalar::format_timestamp(time)).write(out);
        }
        ("Enum", _) => Token::Text(&case_name(text(value)?)).write(out),
        ("Flags", flags) => {
            let (set, flags) = (items(value)?, items(flags)?.iter().zip(0..u128::BITS));
            let bits = flags.filter(|(flag, _)| set.contains(flag)).map(|(_, at)| 1 << at);
            Token::Unsigned(bits.sum()).write(out);
        }
        ("List", inner) if inner == "U8" => {
            let bytes = unhex(value)?;
            Token::Array(bytes.len()).write(out);
            bytes.into_iter().for_each(|byte| Token::Unsigned(byte.into()).write(out));
        }
        (kind @ ("List" | "Tuple"), inner) => {
            Token::Array(items(value)?.len()).write(out);
            for (at, item) in items(value)?.iter().enumerate() {
                decode(if kind == "List" { inner } else { &inner[at] }, item, out)?;
            }
        }
        ("Record", fields) => {
            Token::Map(items(fields)?.len()).write(out);
            for field in items(fields)? {
                let name = text(&field["name"])?;
                Token::Text(&field_name(name)).write(out);
                decode(&field["ty"], &value[name], out)?;
            }
        }
        ("Option", _) if value["tag"] == "none" => Token::Null.write(out),
        ("Option", _) if value["val"]["tag"] == "none" && ty["Option"].get("Option").is_some() => {
            return Err("the harness cannot return Some(None)".into());
        }
        ("Option", inner) => decode(inner, &value["val"], out)?,
        (kind @ ("Variant" | "Result"), _) => {
            let (tag, payload) = case(ty, |wit| value["tag"] == wit)?;
            // `Ok(())` has a payload in Rust, though it has none in WIT.
            let has_payload = kind == "Result" || !payload.is_null();
            if has_payload {
                Token::Map(1).write(out);
            }
            Token::Text(&case_name(tag)).write(out);
            if has_payload {
                decode(payload, &value["val"], out)?;
            }
        }
        _ => Token::integer(number(value)?).write(out),
    }
    Ok(())
}

pub(super) fn items(json: &Json) -> Result<&[Json], Error> {
    Ok(json.as_array().ok_or_else(|| format!("{json} is not an array"))?)
}

pub(super) fn text(json: &Json) -> Result<&str, Error> {
    Ok(json.as_str().ok_or_else(|| format!("{json} is not a string"))?)
}

pub(super) fn number<T: FromStr<Err: Into<Error>>>(json: &Json) -> Result<T, Error> {
    text(json)?.parse().map_err(Into::into)
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

pub(super) fn unhex(json: &Json) -> Result<Vec<u8>, Error> {
    let pairs = text(json)?.as_bytes().chunks(2);
    pairs.map(|pair| Ok(u8::from_str_radix(str::from_utf8(pair)?, 16)?)).collect()
}
