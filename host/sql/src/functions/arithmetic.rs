//! The arithmetic operators on numbers, dates and intervals. An overflow is an error.

use super::call::Call;
use super::compare::operands;
use super::typed::{Typed, apply};
use crate::error::{Result, division_by_zero, out_of_range};
use crate::value::datum::Datum;
use crate::value::numeric::{Numeric, SCALE_MAX};
use crate::value::time::{DAY, Interval, checked_timestamp, time_of};
use crate::value::types::{NUMERIC, Type};

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    let symbol = if call.name == "mod" { "%" } else { call.name };
    Some(match (symbol, &call.arguments[..]) {
        ("+", [value]) if value.ty.is_number() => Ok(value.clone()),
        ("-", [value]) if value.ty.is_number() || value.ty == Type::Interval => {
            negate(value.clone())
        }
        ("+" | "-" | "*" | "/" | "%" | "&" | "|" | "#", [left, right]) => {
            binary(symbol, left.clone(), right.clone())
        }
        _ => return None,
    })
}

pub fn binary(symbol: &str, left: Typed, right: Typed) -> Result<Typed> {
    // A literal has the type of the other operand, unless only an interval or a factor fits.
    let context = |other: &Type| match (symbol, other) {
        ("+", Type::Timestamp | Type::TimestampTz | Type::Time) => Type::Interval,
        ("*" | "/", Type::Interval) => Type::Double,
        _ => other.clone(),
    };
    let left = left.resolved_as(&context(&right.ty))?;
    let right = right.resolved_as(&context(&left.ty))?;
    let call = Call { name: symbol, arguments: vec![left, right] };
    let result = match call.types()[..] {
        [left, right] if !left.is_number() || !right.is_number() => of_times(&call),
        [left, right] if left.is_float() || right.is_float() => of_floats(&call),
        [left, right] if left.is_integer() && right.is_integer() => of_integers(&call),
        _ => of_numerics(&call),
    };
    result.unwrap_or_else(|| Err(call.undefined()))
}

pub fn negate(value: Typed) -> Result<Typed> {
    let ty = value.ty.clone();
    apply("-", vec![value], ty, |values| {
        Ok(match &values[0] {
            Datum::Integer(number) => {
                number.checked_neg().ok_or_else(|| out_of_range(Type::BigInt))?.into()
            }
            Datum::Float(number) => (-number).into(),
            Datum::Interval(interval) => interval.negate()?.into(),
            number => number.numeric().negate().into(),
        })
    })
}

fn of_integers(call: &Call<'_>) -> Option<Result<Typed>> {
    let operation: fn(i64, i64) -> Option<i64> = match call.name {
        "+" => i64::checked_add,
        "-" => i64::checked_sub,
        "*" => i64::checked_mul,
        "/" => i64::checked_div,
        "%" => |left, right| (right != 0).then(|| left.wrapping_rem(right)),
        "&" => |left, right| Some(left & right),
        "|" => |left, right| Some(left | right),
        _ => |left, right| Some(left ^ right),
    };
    let ty = call.arguments[0].ty.common(&call.arguments[1].ty).ok()?;
    Some(apply(call.name, call.arguments.clone(), ty, move |values| {
        match operation(values[0].integer(), values[1].integer()) {
            Some(result) => Ok(result.into()),
            None if values[1].integer() == 0 => Err(division_by_zero()),
            None => Err(out_of_range(Type::BigInt)),
        }
    }))
}

fn of_numerics(call: &Call<'_>) -> Option<Result<Typed>> {
    let [left, right] = [0, 1].map(|at| call.arguments[at].ty.scale());
    let wider = Type::Numeric(left.max(right));
    let (operation, ty): (fn(Numeric, Numeric) -> Result<Numeric>, _) = match call.name {
        "+" => (Numeric::add, wider),
        "-" => (|left, right| left.add(right.negate()), wider),
        "*" => (Numeric::multiply, Type::Numeric(SCALE_MAX.min(left + right))),
        "/" => (Numeric::divide, NUMERIC),
        "%" => (Numeric::remainder, wider),
        _ => return None,
    };
    Some(apply(call.name, call.arguments.clone(), ty, move |values| {
        Ok(operation(values[0].numeric(), values[1].numeric())?.into())
    }))
}

fn of_floats(call: &Call<'_>) -> Option<Result<Typed>> {
    let operation: fn(f64, f64) -> f64 = match call.name {
        "+" => |left, right| left + right,
        "-" => |left, right| left - right,
        "*" => |left, right| left * right,
        "/" => |left, right| left / right,
        _ => return None,
    };
    let is_division = call.name == "/";
    let compute = move |values: &[Datum]| {
        let [left, right] = [values[0].float(), values[1].float()];
        if is_division && right == 0.0 && !left.is_nan() {
            return Err(division_by_zero());
        }
        let result = operation(left, right);
        if result.is_infinite() && left.is_finite() && right.is_finite() {
            return Err(out_of_range(Type::Double));
        }
        Ok(result.into())
    };
    let both = operands(call.arguments[0].clone(), call.arguments[1].clone());
    Some(both.and_then(|both| apply(call.name, both.to_vec(), both[0].ty.clone(), compute)))
}

fn of_times(call: &Call<'_>) -> Option<Result<Typed>> {
    use Type::{BigInt, Date, Double, Integer, Time, Timestamp, TimestampTz};
    let [left, right] = &call.arguments[..] else { return None };
    let sign = if call.name == "-" { -1 } else { 1 };
    let signed = move |value: &Datum| match sign {
        1 => Ok(value.interval()),
        _ => value.interval().negate(),
    };
    Some(match (&left.ty, call.name, &right.ty) {
        (Integer | BigInt | Type::Interval | Time, "+", Date | Timestamp | TimestampTz)
        | (Type::Interval, "+", Time) => binary("+", right.clone(), left.clone()),
        (factor, "*", Type::Interval) if factor.is_number() => {
            binary("*", right.clone(), left.clone())
        }
        (Date, "+" | "-", Integer | BigInt) => call.to(&[Date, Integer], Date, move |values| {
            let days = i128::from(sign * values[1].integer());
            Ok(checked_timestamp(i128::from(values[0].integer()) + days * i128::from(DAY))?.into())
        }),
        (Date, "+", Time) => call.to(&[Date, Time], Timestamp, |values| {
            Ok((values[0].integer() + values[1].integer()).into())
        }),
        (Date, "-", Date) => call.to(&[Date, Date], Integer, |values| {
            Ok(((values[0].integer() - values[1].integer()) / DAY).into())
        }),
        (Date | Timestamp | TimestampTz, "-", Date | Timestamp | TimestampTz) => {
            call.to(&[TimestampTz, TimestampTz], Type::Interval, |values| {
                Ok(Interval::of_micros(values[0].integer() - values[1].integer()).into())
            })
        }
        (Date | Timestamp | TimestampTz, "+" | "-", Type::Interval) => {
            let ty = if left.ty == TimestampTz { TimestampTz } else { Timestamp };
            call.to(&[ty.clone(), Type::Interval], ty, move |values| {
                Ok(signed(&values[1])?.after(values[0].integer())?.into())
            })
        }
        (Time, "+" | "-", Type::Interval) => {
            call.to(&[Time, Type::Interval], Time, move |values| {
                Ok(time_of(values[0].integer() + time_of(signed(&values[1])?.micros)).into())
            })
        }
        (Time, "-", Time) => call.to(&[Time, Time], Type::Interval, |values| {
            Ok(Interval::new(0, 0, (values[0].integer() - values[1].integer()).into())?.into())
        }),
        (Type::Interval, "+" | "-", Type::Interval) => {
            call.to(&[Type::Interval, Type::Interval], Type::Interval, move |values| {
                Ok(values[0].interval().add(signed(&values[1])?)?.into())
            })
        }
        (Type::Interval, "*", _) => call.to(&[Type::Interval, Double], Type::Interval, |values| {
            Ok(values[0].interval().scale(|part| part * values[1].float())?.into())
        }),
        (Type::Interval, "/", _) => call.to(&[Type::Interval, Double], Type::Interval, |values| {
            if values[1].float() == 0.0 {
                return Err(division_by_zero());
            }
            Ok(values[0].interval().scale(|part| part / values[1].float())?.into())
        }),
        _ => return None,
    })
}
