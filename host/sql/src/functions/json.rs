//! Reads JSON (the PostgreSQL manual, section 9.16). A part keeps its text, as in the type `json`.
//!
//! These also accept text, because that is what a JSON column of an imported dump becomes.

use std::collections::HashMap;

use serde_json::value::RawValue;

use super::call::Call;
use super::typed::{Typed, apply};
use crate::error::{Result, invalid};
use crate::value::datum::Datum;
use crate::value::types::Type::{self, Integer, Json, Text, Unknown};

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    let name = call.name.replace("jsonb_", "json_");
    Some(match (&*name, call.types().as_slice()) {
        ("->" | "->>", [_, key]) => {
            let key = if key.is_integer() { Integer } else { Text };
            let ty = if name == "->" { Json } else { Text };
            let is_text = ty == Text;
            on_json(call, &[key], ty, move |values| {
                let found = member(values[0].text(), &values[1]);
                found.map_or(Ok(Datum::Null), |found| part(found, is_text))
            })
        }
        ("json_array_length", _) => {
            on_json(call, &[], Integer, |values| Ok(elements(values[0].text())?.len().into()))
        }
        _ => return None,
    })
}

/// Returns the rows of a set-returning function as an array.
pub(super) fn rows(call: &Call<'_>) -> Option<Result<Typed>> {
    let ty = match &*call.name.replace("jsonb_", "json_") {
        "json_array_elements" => Json,
        "json_array_elements_text" => Text,
        _ => return None,
    };
    let is_text = ty == Text;
    Some(on_json(call, &[], ty.array(), move |values| {
        let parts = elements(values[0].text())?.into_iter().map(|found| part(found, is_text));
        Ok(Datum::Array(parts.collect::<Result<_>>()?))
    }))
}

/// Applies a function whose first parameter is JSON.
fn on_json(
    call: &Call<'_>,
    others: &[Type],
    returns: Type,
    function: impl Fn(&[Datum]) -> Result<Datum> + Send + Sync + 'static,
) -> Result<Typed> {
    let Some(&first @ (Json | Text | Unknown)) = call.types().first() else {
        return Err(call.undefined());
    };
    let mut arguments = call.coerced(&[std::slice::from_ref(first), others].concat())?;
    arguments[0] = arguments[0].clone().cast(&Json)?;
    apply(call.name, arguments, returns, function)
}

fn elements(json: &str) -> Result<Vec<&RawValue>> {
    serde_json::from_str(json).map_err(|_| invalid("the JSON value is not an array"))
}

/// Returns a member of an object, or an element of an array. A negative index counts from the end.
fn member<'a>(json: &'a str, key: &Datum) -> Option<&'a RawValue> {
    if let Datum::Text(name) = key {
        return serde_json::from_str::<HashMap<String, &RawValue>>(json).ok()?.remove(name);
    }
    let elements = elements(json).ok()?;
    let index = key.integer() + if key.integer() < 0 { elements.len() as i64 } else { 0 };
    elements.get(usize::try_from(index).ok()?).copied()
}

/// Returns a part as JSON, or as text without quotes.
fn part(found: &RawValue, is_text: bool) -> Result<Datum> {
    match found.get() {
        "null" if is_text => Ok(Datum::Null),
        json if is_text && json.starts_with('"') => {
            Ok(serde_json::from_str::<String>(json).map_err(invalid)?.into())
        }
        json => Ok(json.into()),
    }
}
