//! Mathematical functions (the PostgreSQL manual, section 9.3).
//!
//! As in PostgreSQL, most take an integer as `double precision`. Roots, logarithms and fractional
//! powers of a `numeric` are computed as floats, and keep 15 significant digits.

use std::f64::consts::{LN_10, PI};

use bigdecimal::{BigDecimal, One, RoundingMode};

use super::call::Call;
use super::typed::{Typed, apply};
use crate::error::{Result, invalid, out_of_range};
use crate::value::datum::Datum;
use crate::value::numeric::{Numeric, SCALE_MAX};
use crate::value::print::DOUBLE_DIGITS;
use crate::value::types::Type::{Double, Integer};
use crate::value::types::{NUMERIC, Type};

/// The largest exponent for which a power of a `numeric` is computed exactly.
const EXACT_EXPONENT_MAX: i64 = 1_000;

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    let types = call.types();
    let is_numeric = types.iter().any(|ty| matches!(ty, Type::Numeric(_)))
        && types.iter().all(|ty| ty.is_number() && !ty.is_float());
    let arguments = call.arguments.clone();
    Some(match (call.name, &types[..]) {
        ("pi", []) => Typed::constant(PI, Double),
        ("abs", [ty]) if ty.is_number() => apply("abs", arguments, (*ty).clone(), abs),
        ("round" | "trunc", [ty, _]) if ty.is_float() => Err(invalid(format!(
            "{0} takes decimal places only for a numeric; write {0}(x::numeric, 2)",
            call.name
        ))),
        ("round" | "trunc", [ty, _]) if ty.is_number() => round_to_places(call),
        ("round" | "trunc" | "ceil" | "ceiling" | "floor", [_]) if is_numeric => {
            let mode = rounding(call.name);
            apply(call.name, arguments, Type::Numeric(0), move |values| {
                Ok(values[0].numeric().round(0, mode)?.into())
            })
        }
        ("sign", [_]) if is_numeric => apply("sign", arguments, Type::Numeric(0), |values| {
            Ok(Numeric { digits: values[0].numeric().digits.signum(), scale: 0 }.into())
        }),
        ("div", [_, _]) => call.to(&[NUMERIC, NUMERIC], Type::Numeric(0), |values| {
            Ok(values[0].numeric().divide_whole(values[1].numeric())?.into())
        }),
        ("power" | "pow" | "^", [_, _]) if is_numeric => apply("power", arguments, NUMERIC, power),
        ("power" | "pow" | "^", [_, _]) => call.to(&[Double, Double], Double, |values| {
            Ok(checked(values, values[0].float().powf(values[1].float()))?.into())
        }),
        ("atan2", _) => call.to(&[Double, Double], Double, |values| {
            Ok(values[0].float().atan2(values[1].float()).into())
        }),
        ("log", [_, _]) => call.to(&[NUMERIC, NUMERIC], NUMERIC, |values| {
            let [base, number] = [0, 1].map(|at| logarithm(values[at].numeric()));
            inexact(if base.is_finite() { number / base } else { f64::NAN })
        }),
        ("ln", [_]) if is_numeric => {
            apply("ln", arguments, NUMERIC, |values| inexact(logarithm(values[0].numeric())))
        }
        ("log" | "log10", [_]) if is_numeric => apply("log", arguments, NUMERIC, |values| {
            inexact(logarithm(values[0].numeric()) / LN_10)
        }),
        ("sqrt" | "exp", [_]) if is_numeric => {
            let function = of_float(call.name)?;
            apply(call.name, arguments, NUMERIC, move |values| {
                inexact(function(values[0].numeric().to_float()))
            })
        }
        (name, _) => {
            let function = of_float(name)?;
            call.to(&[Double], Double, move |values| {
                Ok(checked(values, function(values[0].float()))?.into())
            })
        }
    })
}

fn of_float(name: &str) -> Option<fn(f64) -> f64> {
    Some(match name {
        "round" => f64::round_ties_even,
        "trunc" => f64::trunc,
        "ceil" | "ceiling" => f64::ceil,
        "floor" => f64::floor,
        "sign" => |number| f64::from(i8::from(number > 0.0) - i8::from(number < 0.0)),
        "sqrt" => f64::sqrt,
        "cbrt" => f64::cbrt,
        "exp" => f64::exp,
        "ln" => f64::ln,
        "log" | "log10" => f64::log10,
        "sin" => f64::sin,
        "cos" => f64::cos,
        "tan" => f64::tan,
        "asin" => f64::asin,
        "acos" => f64::acos,
        "atan" => f64::atan,
        "degrees" => |radians| radians / (PI / 180.0),
        "radians" => |degrees| degrees * (PI / 180.0),
        _ => return None,
    })
}

/// Fails if finite arguments have no finite result.
fn checked(arguments: &[Datum], result: f64) -> Result<f64> {
    if !result.is_finite() && arguments.iter().all(|argument| argument.float().is_finite()) {
        return Err(undefined());
    }
    Ok(result)
}

fn inexact(result: f64) -> Result<Datum> {
    if !result.is_finite() {
        return Err(undefined());
    }
    Ok(Numeric::from_float(result, DOUBLE_DIGITS)?.into())
}

/// Returns the natural logarithm. Near 1, rounding the argument to a float would lose its digits.
fn logarithm(number: Numeric) -> f64 {
    match number.add(Numeric::new(-1, 0)).map(Numeric::to_float) {
        Ok(difference) if difference.abs() < 0.5 => difference.ln_1p(),
        _ => number.to_float().ln(),
    }
}

fn undefined() -> datafusion::error::DataFusionError {
    invalid("the argument of a root, power, logarithm or angle is out of range")
}

fn abs(values: &[Datum]) -> Result<Datum> {
    Ok(match &values[0] {
        Datum::Integer(number) => {
            number.checked_abs().ok_or_else(|| out_of_range(Type::BigInt))?.into()
        }
        Datum::Float(number) => number.abs().into(),
        number => {
            Numeric { digits: number.numeric().digits.wrapping_abs(), ..number.numeric() }.into()
        }
    })
}

fn rounding(name: &str) -> RoundingMode {
    match name {
        "round" => RoundingMode::HalfUp,
        "trunc" => RoundingMode::Down,
        "floor" => RoundingMode::Floor,
        _ => RoundingMode::Ceiling,
    }
}

fn round_to_places(call: &Call<'_>) -> Result<Typed> {
    let arguments = call.coerced(&[call.arguments[0].ty.clone(), Integer])?;
    let ty = match arguments[1].value() {
        Some(Datum::Integer(places)) => Type::Numeric(places.clamp(0, SCALE_MAX.into()) as u8),
        _ => NUMERIC,
    };
    let mode = rounding(call.name);
    apply(call.name, arguments, ty, move |values| {
        Ok(values[0].numeric().round(values[1].integer(), mode)?.into())
    })
}

fn power(values: &[Datum]) -> Result<Datum> {
    let [base, exponent] = [0, 1].map(|at| values[at].numeric().trimmed());
    match exponent.to_integer() {
        Some(count @ 0..=EXACT_EXPONENT_MAX) if exponent.scale == 0 => {
            let base = base.to_big();
            let power = (0..count).fold(BigDecimal::one(), |power, _| power * &base);
            Ok(Numeric::from_big(&power)?.into())
        }
        _ if (base.to_float() - 1.0).abs() < 0.5 => {
            inexact((logarithm(base) * exponent.to_float()).exp())
        }
        _ => inexact(base.to_float().powf(exponent.to_float())),
    }
}
