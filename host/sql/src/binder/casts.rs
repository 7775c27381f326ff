//! Literals, and casts to the types that a statement names.

use sqlparser::ast::{self, DataType, Value};

use crate::error::{Result, invalid, out_of_range, unsupported};
use crate::functions::call;
use crate::functions::typed::{Typed, apply};
use crate::value::datum::Datum;
use crate::value::numeric::{Numeric, SCALE_MAX};
use crate::value::parse::parse;
use crate::value::types::{NUMERIC, Type, type_name};

pub fn literal(value: &Value) -> Result<Typed> {
    match value {
        Value::Null => Typed::constant(Datum::Null, Type::Unknown),
        Value::Boolean(value) => Typed::constant(*value, Type::Boolean),
        Value::Number(digits, false) => number(digits),
        Value::SingleQuotedString(text)
        | Value::EscapedStringLiteral(text)
        | Value::UnicodeStringLiteral(text)
        | Value::DollarQuotedString(ast::DollarQuotedString { value: text, .. }) => {
            Typed::constant(text.as_str(), Type::Unknown)
        }
        _ => Err(unsupported(format!("the literal {value}"))),
    }
}

/// Returns a number in the narrowest type that has it.
pub fn number(digits: &str) -> Result<Typed> {
    let digits = digits.replace('_', "");
    if let Ok(number) = digits.parse::<i64>() {
        let ty = if i32::try_from(number).is_ok() { Type::Integer } else { Type::BigInt };
        return Typed::constant(number, ty);
    }
    Typed::constant(digits, Type::Unknown)?.resolved_as(&NUMERIC)
}

/// Binds `INTERVAL '1 day'` or `INTERVAL '3' MONTH`.
pub fn interval(interval: &ast::Interval) -> Result<Typed> {
    let refused = || unsupported(interval);
    let ast::Expr::Value(value) = &*interval.value else { return Err(refused()) };
    let Value::SingleQuotedString(text) = &value.value else { return Err(refused()) };
    let text = match (&interval.leading_field, &interval.last_field) {
        (None, None) => text.clone(),
        (Some(unit), None) if text.parse::<i64>().is_ok() => format!("{text} {unit}"),
        _ => return Err(refused()),
    };
    Typed::constant(parse(&text, &Type::Interval)?, Type::Interval)
}

pub fn cast(value: Typed, written: &DataType) -> Result<Typed> {
    let text = written.to_string();
    let refused = || unsupported(format!("the type {text}"));
    let mut modifiers = vec![];
    if let Some((_, rest)) = text.split_once('(') {
        for modifier in rest.strip_suffix(')').ok_or_else(refused)?.split(',') {
            modifiers.push(modifier.trim().parse::<i32>().map_err(|_| refused())?);
        }
    }
    let name = type_name(&text);
    let ty = Type::named(&name).ok_or_else(refused)?;
    match (&*name, &modifiers[..]) {
        (_, []) if text.ends_with(']') => value.cast(&ty.array()),
        // Without a declared scale, a number keeps its own.
        ("numeric", []) => match value.resolved_as(&ty)? {
            exact if exact.ty.is_number() && !exact.ty.is_float() => {
                let scale = exact.ty.scale();
                exact.cast(&Type::Numeric(scale))
            }
            other => other.cast(&ty),
        },
        ("numeric", [precision]) => declared_numeric(value, *precision, 0),
        ("numeric", [precision, scale]) => declared_numeric(value, *precision, *scale),
        ("varchar", [length]) => {
            call("left", vec![value.cast(&ty)?, Typed::constant(*length, Type::Integer)?])
        }
        ("int2", []) => apply("smallint", vec![value.cast(&ty)?], ty, |values| {
            i16::try_from(values[0].integer()).map_err(|_| out_of_range("smallint"))?;
            Ok(values[0].clone())
        }),
        (_, []) => value.cast(&ty),
        _ => Err(refused()),
    }
}

fn declared_numeric(value: Typed, precision: i32, scale: i32) -> Result<Typed> {
    let Some(places) = u8::try_from(scale).ok().filter(|places| *places < SCALE_MAX) else {
        return Err(unsupported(format!("the scale {scale}")));
    };
    let ty = Type::Numeric(places);
    let name = format!("numeric({precision}, {scale})");
    apply(&name.clone(), vec![value.cast(&ty)?], ty, move |values| {
        let number: Numeric = values[0].numeric();
        if number.digits.wrapping_abs().to_string().len() as i64 > precision.into() {
            return Err(invalid(format!("{number} does not fit in {name}")));
        }
        Ok(number.into())
    })
}
