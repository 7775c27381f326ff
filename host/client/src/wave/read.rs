//! Type-directed parsing of values.
//!
//! The type drives parsing, so `1` becomes the integer type that the function takes, and errors can
//! name the expected type. Guarantees fields and flags in declaration order, and bytes for
//! `list<u8>`.

use std::str::FromStr;

use aspen_core::function::{Field, Type};
use aspen_core::val::Val;
use snafu::{OptionExt, ResultExt, ensure};

use crate::wave::error::*;
use crate::wave::tokens::Tokens;

/// Reads the next value.
pub fn read(tokens: &mut Tokens, ty: &Type) -> Result<Val, WaveError> {
    Ok(match ty {
        Type::Bool => Val::Bool(word(tokens, "true or false")?),
        Type::S8 => Val::S8(word(tokens, "s8")?),
        Type::U8 => Val::U8(word(tokens, "u8")?),
        Type::S16 => Val::S16(word(tokens, "s16")?),
        Type::U16 => Val::U16(word(tokens, "u16")?),
        Type::S32 => Val::S32(word(tokens, "s32")?),
        Type::U32 => Val::U32(word(tokens, "u32")?),
        Type::S64 => Val::S64(word(tokens, "s64")?),
        Type::U64 => Val::U64(word(tokens, "u64")?),
        Type::F32 => {
            let float: f32 = float(tokens, "f32", f32::is_infinite)?;
            Val::F32(if float.is_nan() { f32::NAN } else { float }.to_bits())
        }
        Type::F64 => {
            let float: f64 = float(tokens, "f64", f64::is_infinite)?;
            Val::F64(if float.is_nan() { f64::NAN } else { float }.to_bits())
        }
        Type::Char => Val::Char(letter(tokens)?),
        Type::String => Val::String(quoted(tokens, b'"', "text in double quotes")?),
        ty if ty.is_bytes() => bytes(tokens)?,
        Type::List(element) => Val::List(list(tokens, element, "a list in brackets")?),
        Type::Record(fields) => record(tokens, fields)?,
        Type::Tuple(parts) => tuple(tokens, parts)?,
        Type::Variant(cases) => variant(tokens, cases)?,
        Type::Enum(cases) => Val::Enum(cases[label(tokens, "case", cases)?].clone()),
        Type::Option(some) => option(tokens, some)?,
        Type::Result(ok, err) => result(tokens, ok.as_deref(), err.as_deref())?,
        Type::Flags(flags) => flag_set(tokens, flags)?,
    })
}

fn word<T: FromStr>(tokens: &mut Tokens, expected: &str) -> Result<T, WaveError> {
    let start = *tokens;
    tokens.word().parse().or_else(|_| start.fail(expected))
}

/// Parses a float. Out-of-range numbers are rejected rather than rounded to infinity.
fn float<T: FromStr + Copy>(
    tokens: &mut Tokens,
    ty: &str,
    is_infinite: fn(T) -> bool,
) -> Result<T, WaveError> {
    let (start, mut again) = (*tokens, *tokens);
    let float = word(tokens, ty)?;
    let has_digits = again.word().contains(|c: char| c.is_ascii_digit());
    match is_infinite(float) && has_digits {
        true => start.fail(format!("{ty}, within its range")),
        false => Ok(float),
    }
}

fn quoted(tokens: &mut Tokens, quote: u8, expected: &str) -> Result<String, WaveError> {
    let start = *tokens;
    let Some(bytes) = tokens.quoted(quote)? else { return start.fail(expected) };
    String::from_utf8(bytes).or_else(|_| start.fail("text that is UTF-8"))
}

fn letter(tokens: &mut Tokens) -> Result<char, WaveError> {
    let (start, expected) = (*tokens, "one character in single quotes");
    let text = quoted(tokens, b'\'', expected)?;
    let mut letters = text.chars();
    match (letters.next(), letters.next()) {
        (Some(letter), None) => Ok(letter),
        _ => start.fail(expected),
    }
}

fn bytes(tokens: &mut Tokens) -> Result<Val, WaveError> {
    if let Some(bytes) = tokens.quoted(b'"')? {
        return Ok(Val::Bytes(bytes.into()));
    }
    let numbers = list(tokens, &Type::U8, r#"bytes such as "text" or [1, 2]"#)?;
    let bytes = numbers.into_iter().filter_map(|val| match val {
        Val::U8(byte) => Some(byte),
        _ => None,
    });
    Ok(Val::Bytes(bytes.collect()))
}

fn list(tokens: &mut Tokens, element: &Type, expected: &str) -> Result<Vec<Val>, WaveError> {
    if !tokens.take(b'[') {
        return tokens.fail(expected);
    }
    let mut vals = vec![];
    parts(tokens, b']', |tokens| {
        let place = |_: &mut _| InsideSnafu { place: format!("element {}", vals.len() + 1) };
        let val = read(tokens, element).with_context(place)?;
        vals.push(val);
        Ok(())
    })?;
    Ok(vals)
}

/// Parses comma-separated items up to the closing delimiter. Allows a trailing comma.
fn parts<'a>(
    tokens: &mut Tokens<'a>,
    close: u8,
    mut part: impl FnMut(&mut Tokens<'a>) -> Result<(), WaveError>,
) -> Result<(), WaveError> {
    while !tokens.take(close) {
        part(tokens)?;
        if !tokens.take(b',') && !tokens.is_next(close) {
            return tokens.fail(format!("',' or '{}'", close as char));
        }
    }
    Ok(())
}

/// Parses one of these names and returns its index.
fn label(tokens: &mut Tokens, kind: &'static str, known: &[String]) -> Result<usize, WaveError> {
    let start = *tokens;
    let word = tokens.word();
    let label = word.strip_prefix('%').unwrap_or(word);
    if label.is_empty() {
        return start.fail(format!("a {kind} of {}", known.join(", ")));
    }
    let at = known.iter().position(|name| name == label);
    at.context(UnknownSnafu { kind, label, known })
}

fn record(tokens: &mut Tokens, fields: &[Field]) -> Result<Val, WaveError> {
    let names: Vec<String> = fields.iter().map(|field| field.name.clone()).collect();
    if !tokens.take(b'{') {
        return tokens.fail(format!("a record in braces, of {}", names.join(", ")));
    }
    let mut vals: Vec<Option<Val>> = vec![None; fields.len()];
    // `{:}` is an empty record.
    if tokens.take(b':') {
        tokens.mark(b'}')?;
    } else {
        parts(tokens, b'}', |tokens| {
            let at = label(tokens, "field", &names)?;
            let label = &names[at];
            ensure!(vals[at].is_none(), TwiceSnafu { kind: "field", label });
            if !tokens.take(b':') {
                return tokens.fail(format!("':' behind field {label}"));
            }
            let place = |_: &mut _| InsideSnafu { place: format!("field {label}") };
            vals[at] = Some(read(tokens, &fields[at].ty).with_context(place)?);
            Ok(())
        })?;
    }
    let filled = fields.iter().zip(vals).map(|(Field { name, ty }, val)| {
        let none = || matches!(ty, Type::Option(_)).then_some(Val::Option(None));
        let val = val.or_else(none).context(MissingSnafu { label: name })?;
        Ok((name.clone(), val))
    });
    Ok(Val::Record(filled.collect::<Result<_, WaveError>>()?))
}

fn tuple(tokens: &mut Tokens, types: &[Type]) -> Result<Val, WaveError> {
    tokens.mark(b'(')?;
    let mut vals = vec![];
    parts(tokens, b')', |tokens| {
        let Some(ty) = types.get(vals.len()) else { return tokens.fail("')'") };
        let place = |_: &mut _| InsideSnafu { place: format!("part {}", vals.len() + 1) };
        let val = read(tokens, ty).with_context(place)?;
        vals.push(val);
        Ok(())
    })?;
    let (expected, found) = (format!("{} parts", types.len()), vals.len().to_string());
    ensure!(vals.len() == types.len(), ExpectedSnafu { expected, found });
    Ok(Val::Tuple(vals))
}

fn variant(tokens: &mut Tokens, cases: &[(String, Option<Type>)]) -> Result<Val, WaveError> {
    let names: Vec<String> = cases.iter().map(|(name, _)| name.clone()).collect();
    let (name, ty) = &cases[label(tokens, "case", &names)?];
    Ok(Val::Variant(name.clone(), payload(tokens, name, ty.as_ref())?))
}

/// Reads the value of a case in parentheses, if the case has one.
fn payload(
    tokens: &mut Tokens,
    case: &str,
    ty: Option<&Type>,
) -> Result<Option<Box<Val>>, WaveError> {
    let Some(ty) = ty else { return Ok(None) };
    if !tokens.take(b'(') {
        return tokens.fail(format!("({ty}) behind {case}"));
    }
    let val = read(tokens, ty).with_context(|_| InsideSnafu { place: format!("case {case}") })?;
    tokens.mark(b')')?;
    Ok(Some(Box::new(val)))
}

/// Parses `some(...)`, `none`, or a bare value.
fn option(tokens: &mut Tokens, some: &Type) -> Result<Val, WaveError> {
    let start = *tokens;
    Ok(Val::Option(match tokens.word() {
        "some" => payload(tokens, "some", Some(some))?,
        "none" => None,
        _ => {
            *tokens = start;
            Some(alone(tokens, some, "some(...) or none")?)
        }
    }))
}

/// Parses `ok` or `err` with any payload, or a bare `ok` value.
fn result(tokens: &mut Tokens, ok: Option<&Type>, err: Option<&Type>) -> Result<Val, WaveError> {
    let (start, expected) = (*tokens, "ok or err");
    Ok(Val::Result(match (tokens.word(), ok) {
        ("ok", _) => Ok(payload(tokens, "ok", ok)?),
        ("err", _) => Err(payload(tokens, "err", err)?),
        (_, None) => return start.fail(expected),
        (_, Some(ok)) => {
            *tokens = start;
            Ok(Some(alone(tokens, ok, expected)?))
        }
    }))
}

/// Parses the bare payload of an option or result, unless it is itself an option or result.
fn alone(tokens: &mut Tokens, ty: &Type, expected: &str) -> Result<Box<Val>, WaveError> {
    match ty {
        Type::Option(_) | Type::Result(..) => tokens.fail(expected),
        ty => read(tokens, ty).map(Box::new),
    }
}

fn flag_set(tokens: &mut Tokens, flags: &[String]) -> Result<Val, WaveError> {
    if !tokens.take(b'{') {
        let example = flags.first().map_or("", |flag| flag);
        return tokens.fail(format!("flags in braces, such as {{{example}}}"));
    }
    let mut set = vec![false; flags.len()];
    parts(tokens, b'}', |tokens| {
        let at = label(tokens, "flag", flags)?;
        ensure!(!set[at], TwiceSnafu { kind: "flag", label: &flags[at] });
        set[at] = true;
        Ok(())
    })?;
    let in_order = flags.iter().zip(set).filter(|(_, is_set)| *is_set);
    Ok(Val::Flags(in_order.map(|(flag, _)| flag.clone()).collect()))
}
