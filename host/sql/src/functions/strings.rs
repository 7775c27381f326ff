//! String functions (the PostgreSQL manual, section 9.4). Positions count characters from 1.

use data_encoding::HEXLOWER;

use super::call::Call;
use super::cast::check_printable;
use super::typed::{Typed, apply, apply_to_nulls};
use crate::error::{Result, invalid, unsupported};
use crate::value::datum::{Datum, check_size, join};
use crate::value::print;
use crate::value::types::Type::{self, Boolean, Bytea, Integer, Text, Unknown};

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    Some(match (call.name, call.types().as_slice()) {
        ("||", [Bytea, Bytea | Unknown] | [Unknown, Bytea]) => {
            call.to(&[Bytea, Bytea], Bytea, |values| {
                Ok([values[0].bytes(), values[1].bytes()].concat().into())
            })
        }
        ("||", [Type::Json | Type::Opaque(_), _] | [_, Type::Json | Type::Opaque(_)]) => {
            Err(call.undefined())
        }
        ("||", [Text | Unknown, _] | [_, Text | Unknown]) => append(call),
        ("concat", [_, ..]) | ("concat_ws", [Text | Unknown, _, ..]) => concat(call),
        ("length" | "octet_length", [Bytea]) => {
            call.to(&[Bytea], Integer, |values| Ok(values[0].bytes().len().into()))
        }
        ("length" | "char_length" | "character_length", _) => {
            call.to(&[Text], Integer, |values| Ok(values[0].text().chars().count().into()))
        }
        ("octet_length", _) => {
            call.to(&[Text], Integer, |values| Ok(values[0].text().len().into()))
        }
        ("lower", _) => lower_case(call),
        ("upper", _) => map(call, |text| text.chars().map(upper).collect()),
        ("initcap", _) => map(call, initcap),
        ("reverse", _) => map(call, |text| text.chars().rev().collect()),
        // This is the form with a pattern of `SIMILAR TO`.
        ("substring", [_, Unknown, Unknown]) => Err(call.undefined()),
        ("substring" | "substr", _) => call.to_some(2, &[Text, Integer, Integer], Text, substring),
        ("left", _) => call.to(&[Text, Integer], Text, |values| {
            Ok(values[0].text().chars().take(kept(values)).collect::<String>().into())
        }),
        ("right", _) => call.to(&[Text, Integer], Text, |values| {
            let skipped = values[0].text().chars().count() - kept(values);
            Ok(values[0].text().chars().skip(skipped).collect::<String>().into())
        }),
        ("btrim" | "ltrim" | "rtrim", _) => trim(call),
        ("lpad" | "rpad", _) => pad(call),
        ("strpos", _) => call.to(&[Text, Text], Integer, |values| {
            let text = values[0].text();
            Ok(text.find(values[1].text()).map_or(0, |at| text[..at].chars().count() + 1).into())
        }),
        ("starts_with" | "^@", _) => call.to(&[Text, Text], Boolean, |values| {
            Ok(values[0].text().starts_with(values[1].text()).into())
        }),
        ("replace", _) => call.to(&[Text, Text, Text], Text, |values| {
            let [text, from, to] = [0, 1, 2].map(|at| values[at].text());
            check_size(text.matches(from).count().saturating_mul(to.len()))?;
            Ok(if from.is_empty() { text.into() } else { text.replace(from, to).into() })
        }),
        ("translate", _) => call.to(&[Text, Text, Text], Text, translate),
        ("repeat", _) => call.to(&[Text, Integer], Text, |values| {
            let count = values[1].integer().max(0) as usize;
            check_size(values[0].text().len().saturating_mul(count))?;
            Ok(values[0].text().repeat(count).into())
        }),
        ("split_part", _) => call.to(&[Text, Text, Integer], Text, split_part),
        ("ascii", _) => call.to(&[Text], Integer, |values| {
            Ok(values[0].text().chars().next().map_or(0, u32::from).into())
        }),
        ("chr", _) => call.to(&[Integer], Text, |values| {
            match u32::try_from(values[0].integer()).ok().and_then(char::from_u32) {
                None | Some('\0') => Err(invalid("the argument of chr is not a character")),
                Some(letter) => Ok(letter.to_string().into()),
            }
        }),
        ("encode", _) => call.to(&[Bytea, Text], Text, |values| match values[1].text() {
            "hex" => Ok(HEXLOWER.encode(values[0].bytes()).into()),
            other => Err(unsupported(format!("the encoding {other}"))),
        }),
        _ => return None,
    })
}

pub(super) fn lower_case(call: &Call<'_>) -> Result<Typed> {
    map(call, |text| text.chars().map(lower).collect())
}

fn map(call: &Call<'_>, function: fn(&str) -> String) -> Result<Typed> {
    call.to(&[Text], Text, move |values| Ok(function(values[0].text()).into()))
}

fn append(call: &Call<'_>) -> Result<Typed> {
    let texts = call.arguments.iter().map(|argument| argument.clone().cast(&Text));
    apply("||", texts.collect::<Result<_>>()?, Text, |values| {
        Ok([values[0].text(), values[1].text()].concat().into())
    })
}

fn concat(call: &Call<'_>) -> Result<Typed> {
    let types = Vec::from_iter(call.types().into_iter().cloned());
    types.iter().try_for_each(check_printable)?;
    let has_separator = call.name == "concat_ws";
    apply_to_nulls(call.name, call.arguments.clone(), Text, move |values| {
        let separator = match &values[0] {
            _ if !has_separator => "",
            Datum::Null => return Ok(Datum::Null),
            separator => separator.text(),
        };
        let parts = values.iter().zip(&types).skip(has_separator.into());
        let present = parts.filter(|(value, _)| !value.is_null());
        let texts = Vec::from_iter(present.map(|(value, ty)| print::output(value, ty)));
        Ok(join(&texts, separator)?.into())
    })
}

/// Changes the case of a character, unless the result would be several, as for ß.
fn upper(letter: char) -> char {
    let mut changed = letter.to_uppercase();
    if changed.len() == 1 { changed.next().unwrap_or(letter) } else { letter }
}

fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

fn initcap(text: &str) -> String {
    let mut changed = String::new();
    let mut is_in_word = false;
    for letter in text.chars() {
        changed.push(if is_in_word { lower(letter) } else { upper(letter) });
        is_in_word = letter.is_alphanumeric();
    }
    changed
}

fn substring(values: &[Datum]) -> Result<Datum> {
    let start = values[1].integer();
    let end = match values.get(2).map(Datum::integer) {
        Some(..0) => return Err(invalid("negative substring length not allowed")),
        Some(length) => start + length,
        None => i64::MAX,
    };
    let [start, end] = [start, end].map(|position| position.max(1) as usize - 1);
    Ok(values[0].text().chars().take(end).skip(start).collect::<String>().into())
}

/// Returns the number of characters that `left` or `right` keeps. A negative count drops some.
fn kept(values: &[Datum]) -> usize {
    let length = values[0].text().chars().count() as i64;
    let count = values[1].integer();
    (if count < 0 { length + count } else { count }).clamp(0, length) as usize
}

fn trim(call: &Call<'_>) -> Result<Typed> {
    let trims_start = call.name != "rtrim";
    let trims_end = call.name != "ltrim";
    call.to_some(1, &[Text, Text], Text, move |values| {
        let removed = values.get(1).map_or(" ", Datum::text);
        let mut text = values[0].text();
        if trims_start {
            text = text.trim_start_matches(|letter| removed.contains(letter));
        }
        if trims_end {
            text = text.trim_end_matches(|letter| removed.contains(letter));
        }
        Ok(text.into())
    })
}

fn pad(call: &Call<'_>) -> Result<Typed> {
    let is_left = call.name == "lpad";
    call.to_some(2, &[Text, Integer, Text], Text, move |values| {
        let length = values[1].integer().max(0) as usize;
        check_size(length * size_of::<char>())?;
        let text: String = values[0].text().chars().take(length).collect();
        let fill = values.get(2).map_or(" ", Datum::text);
        let padding: String = fill.chars().cycle().take(length - text.chars().count()).collect();
        Ok(if is_left { padding + &text } else { text + &padding }.into())
    })
}

fn translate(values: &[Datum]) -> Result<Datum> {
    let [text, from, to] = [0, 1, 2].map(|at| values[at].text());
    let mut translated = String::new();
    for letter in text.chars() {
        match from.chars().position(|other| other == letter) {
            Some(at) => translated.extend(to.chars().nth(at)),
            None => translated.push(letter),
        }
    }
    Ok(translated.into())
}

fn split_part(values: &[Datum]) -> Result<Datum> {
    let [text, delimiter] = [0, 1].map(|at| values[at].text());
    let parts = if delimiter.is_empty() { vec![text] } else { text.split(delimiter).collect() };
    let part = match values[2].integer() {
        0 => return Err(invalid("the position of split_part must not be zero")),
        position @ 1.. => parts.get(position as usize - 1),
        position => parts.iter().nth_back(position.unsigned_abs() as usize - 1),
    };
    Ok(part.copied().unwrap_or_default().into())
}
