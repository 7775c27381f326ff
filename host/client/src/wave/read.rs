//! Converts the syntax tree from the `wasm-wave` parser into a [`Val`] of a given type.
//!
//! The conversion in `wasm-wave` is not used because its errors name neither the field nor the
//! expected type. Its parser limits the nesting depth, which also bounds the recursion here.

use std::borrow::Cow;

use aspen_core::function::{Field, Type, display_case, is_label};
use aspen_core::val::Val;
use aspen_tables::scalar::{parse_date, parse_decimal, parse_timestamp, parse_uuid};
use wasm_wave::ast::Node;
use wasm_wave::parser::{ParserError, ParserErrorKind};
use wasm_wave::untyped::UntypedValue;

/// Parses `text` as a value of type `ty`, or returns an error message.
pub(super) fn read(ty: &Type, text: &str) -> Result<Val, String> {
    // Dates, timestamps, UUIDs and some cases are not WAVE, so a whole argument needs no quotes.
    let bare = if let Type::Option(some) = ty { some } else { ty };
    let is_wave = ["\"", "some", "none"].iter().any(|start| text.trim().starts_with(start));
    let unquoted = match bare {
        Type::Enum(cases) if !is_label(text) && cases.iter().any(|case| case == text) => {
            Some(Val::Enum(text.into()))
        }
        _ if bare.carrier().is_some() && !is_wave => Some(exact(bare, text)?),
        _ => None,
    };
    if let Some(val) = unquoted {
        return Ok(if bare == ty { val } else { Val::Option(Some(val.into())) });
    }
    let tree = UntypedValue::parse(text).map_err(|error| match bare {
        Type::Enum(_) => format!("expected {bare}, found {text}"),
        _ if is_within_name(text, &error) => {
            let hint = "field names are in kebab case, and a case such as in_progress needs quotes";
            format!("{}; {hint}", syntax(&error))
        }
        _ => syntax(&error),
    })?;
    convert(ty, tree.node(), text)
}

/// Returns true if the parser has stopped at a word boundary of snake case or camel case.
fn is_within_name(text: &str, error: &ParserError) -> bool {
    let Some((before, after)) = text.split_at_checked(error.span().start) else { return false };
    before.ends_with(|last: char| last.is_ascii_alphanumeric())
        && after.starts_with(|next: char| next == '_' || next.is_ascii_uppercase())
}

fn syntax(error: &ParserError) -> String {
    format!("{} at offset {}", error.kind(), error.span().start)
}

fn convert(ty: &Type, node: &Node, src: &str) -> Result<Val, String> {
    let mismatch = || format!("expected {}, found {}", expected(ty), &src[node.span()]);
    let invalid = |error: ParserError| match error.kind() {
        ParserErrorKind::InvalidType | ParserErrorKind::InvalidValue => mismatch(),
        _ => syntax(&error),
    };
    let element = |(index, (ty, node)): (usize, (&Type, &Node))| {
        convert(ty, node, src).map_err(|error| format!("element {}: {error}", index + 1))
    };
    // WAVE allows `some` and `ok` to be omitted where that is unambiguous.
    let flat = |ty: Option<&Type>| match ty {
        None | Some(Type::Option(_) | Type::Result(..)) => Err(mismatch()),
        Some(ty) => Ok(Some(Box::new(convert(ty, node, src)?))),
    };
    Ok(match ty {
        Type::List(_) if ty.is_bytes() => Val::Bytes(
            match node.as_list() {
                Ok(nodes) => nodes.map(|it| it.as_number::<u8>(src)).collect(),
                Err(_) => node.as_str(src).map(|text| text.into_owned().into()),
            }
            .map_err(invalid)?,
        ),
        Type::List(ty) => {
            let nodes = node.as_list().map_err(invalid)?.map(|node| (&**ty, node));
            Val::List(nodes.enumerate().map(element).collect::<Result<_, _>>()?)
        }
        Type::Tuple(types) => {
            let nodes = node.as_tuple().ok().filter(|nodes| nodes.len() == types.len());
            let nodes = types.iter().zip(nodes.ok_or_else(mismatch)?);
            Val::Tuple(nodes.enumerate().map(element).collect::<Result<_, _>>()?)
        }
        // WAVE writes an empty record as `{:}`, and reads `{}` as flags.
        Type::Record(fields) if node.as_flags(src).is_ok_and(|mut it| it.next().is_none()) => {
            record(fields, &[], src)?
        }
        Type::Record(_) if src[node.span()].replace(char::is_whitespace, "").starts_with("{\"") => {
            return Err(format!("{}; field names are in kebab case, without quotes", mismatch()));
        }
        Type::Record(fields) => {
            record(fields, &Vec::from_iter(node.as_record(src).map_err(invalid)?), src)?
        }
        Type::Variant(cases) => {
            let (label, node) = case(node, src).map_err(invalid)?;
            let (name, ty) = find("case", &label, cases, |(name, _)| name)?;
            Val::Variant(name.clone(), payload(name, ty.as_ref(), node, src)?)
        }
        Type::Enum(cases) => {
            let label = node.as_str(src).or_else(|_| node.as_enum(src).map(Cow::from));
            Val::Enum(find("case", &label.map_err(invalid)?, cases, |name| name)?.clone())
        }
        Type::Flags(flags) => {
            let set: Vec<_> = node.as_flags(src).map_err(invalid)?.collect();
            set.iter().try_for_each(|label| find("flag", label, flags, |it| it).map(drop))?;
            Val::Flags(flags.iter().filter(|it| set.contains(&it.as_str())).cloned().collect())
        }
        Type::Option(some) => Val::Option(match node.as_option() {
            Ok(None) => None,
            Ok(node) => payload("some", Some(some), node, src)?,
            Err(_) => flat(Some(some))?,
        }),
        Type::Result(ok, err) => Val::Result(match node.as_result() {
            Ok(Ok(node)) => Ok(payload("ok", ok.as_deref(), node, src)?),
            Ok(Err(node)) => Err(payload("err", err.as_deref(), node, src)?),
            Err(_) => Ok(flat(ok.as_deref())?),
        }),
        Type::Decimal | Type::Date | Type::Timestamp | Type::Uuid => {
            exact(ty, &node.as_str(src).unwrap_or(src[node.span()].into()))?
        }
        _ => scalar(ty, node, src).ok_or_else(mismatch)?,
    })
}

/// Returns the name and the payload of `low(3)`, `"2xl"` or `("giftCard", 7)`.
fn case<'a>(node: &'a Node, src: &'a str) -> Result<(Cow<'a, str>, Option<&'a Node>), ParserError> {
    if let Ok(name) = node.as_str(src) {
        return Ok((name, None));
    }
    if let Ok(items) = node.as_tuple()
        && let [name, payload] = Vec::from_iter(items)[..]
    {
        return Ok((name.as_str(src)?, Some(payload)));
    }
    let (label, payload) = node.as_variant(src)?;
    Ok((label.into(), payload))
}

fn exact(ty: &Type, text: &str) -> Result<Val, String> {
    Ok(match ty {
        Type::Decimal => parse_decimal(text)?.into(),
        Type::Date => parse_date(text)?.into(),
        Type::Timestamp => parse_timestamp(text)?.into(),
        _ => parse_uuid(text)?.into(),
    })
}

fn scalar(ty: &Type, node: &Node, src: &str) -> Option<Val> {
    // An out-of-range float parses as infinity.
    let fits = |float: f64| !float.is_infinite() || src[node.span()].ends_with("inf");
    Some(match ty {
        Type::Bool => Val::Bool(node.as_bool().ok()?),
        Type::S8 => Val::S8(node.as_number(src).ok()?),
        Type::U8 => Val::U8(node.as_number(src).ok()?),
        Type::S16 => Val::S16(node.as_number(src).ok()?),
        Type::U16 => Val::U16(node.as_number(src).ok()?),
        Type::S32 => Val::S32(node.as_number(src).ok()?),
        Type::U32 => Val::U32(node.as_number(src).ok()?),
        Type::S64 => Val::S64(node.as_number(src).ok()?),
        Type::U64 => Val::U64(node.as_number(src).ok()?),
        Type::F32 => {
            Val::F32(node.as_number::<f32>(src).ok().filter(|it| fits((*it).into()))?.to_bits())
        }
        Type::F64 => Val::F64(node.as_number::<f64>(src).ok().filter(|it| fits(*it))?.to_bits()),
        Type::Char => Val::Char(node.as_char(src).ok()?),
        Type::String => Val::String(node.as_str(src).ok()?.into()),
        _ => return None,
    })
}

fn record(fields: &[Field], given: &[(&str, &Node)], src: &str) -> Result<Val, String> {
    given
        .iter()
        .try_for_each(|(label, _)| find("field", label, fields, |it| &it.name).map(drop))?;
    let field = |Field { name, ty }: &Field| {
        let val = match given.iter().find(|(label, _)| label == name) {
            Some((_, node)) => {
                convert(ty, node, src).map_err(|it| format!("field {name}: {it}"))?
            }
            None if matches!(ty, Type::Option(_)) => Val::Option(None),
            None => return Err(format!("field {name} is missing")),
        };
        Ok((name.clone(), val))
    };
    fields.iter().map(field).collect::<Result<_, _>>().map(Val::Record)
}

fn payload(
    case: &str,
    ty: Option<&Type>,
    node: Option<&Node>,
    src: &str,
) -> Result<Option<Box<Val>>, String> {
    match (ty, node) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(format!("case {case} has no payload")),
        (Some(ty), None) => Err(format!("case {case} requires a payload of type {ty}")),
        (Some(ty), Some(node)) => {
            let val = convert(ty, node, src).map_err(|error| format!("case {case}: {error}"))?;
            Ok(Some(Box::new(val)))
        }
    }
}

/// Looks up a field, case or flag by its label.
fn find<'a, T>(
    kind: &str,
    label: &str,
    known: &'a [T],
    name: fn(&T) -> &String,
) -> Result<&'a T, String> {
    known.iter().find(|it| name(it) == label).ok_or_else(|| {
        let names: Vec<_> = known.iter().map(|it| display_case(name(it))).collect();
        format!("unknown {kind} {label}; expected one of: {}", names.join(", "))
    })
}

fn expected(ty: &Type) -> String {
    match ty {
        Type::Bool => "true or false".into(),
        Type::Char => "a character in single quotes".into(),
        Type::String => "a string in double quotes".into(),
        Type::Flags(_) => "flags in braces".into(),
        _ if ty.is_bytes() => "bytes such as \"text\" or [1, 2]".into(),
        _ => ty.to_string(),
    }
}
