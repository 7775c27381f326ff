//! Explicit and implicit conversions between types.

use datafusion::logical_expr::cast as arrow_cast;

use super::typed::{Typed, apply};
use crate::error::{Result, invalid, out_of_range};
use crate::value::datum::Datum;
use crate::value::numeric::Numeric;
use crate::value::parse::parse;
use crate::value::print::{self, DOUBLE_DIGITS, REAL_DIGITS};
use crate::value::time::{Interval, time_of};
use crate::value::types::{NUMERIC, Type};

impl Typed {
    /// Converts the value as `CAST` does.
    pub fn cast(self, to: &Type) -> Result<Typed> {
        let from = self.ty.clone();
        match (&from, to) {
            _ if from == *to => return Ok(self),
            // A constant cannot be converted to the printed form of an opaque type.
            (_, to) if is_opaque(to) && !self.value().is_some_and(|value| value.is_null()) => {
                return Err(to.element().needs_cast("cannot be compared or mixed with a constant"));
            }
            (Type::Opaque(_), _) if *to != Type::Text && !is_castable(&from, to) => {
                return Err(from.needs_cast(format_args!("cannot be cast to {to}")));
            }
            // These have the same representation.
            (Type::Unknown | Type::Json, Type::Text)
            | (Type::Integer, Type::BigInt)
            | (Type::Real, Type::Double)
            | (Type::Date | Type::Timestamp | Type::TimestampTz, Type::Timestamp)
            | (Type::Date | Type::Timestamp, Type::TimestampTz) => {
                return Ok(Typed::new(self.expr, to.clone()));
            }
            // The optimizer knows that this cast loses nothing, and can therefore join on it.
            (Type::Integer | Type::BigInt, Type::Numeric(0)) if self.value().is_none() => {
                return Ok(Typed::new(arrow_cast(self.expr, to.arrow()), to.clone()));
            }
            (_, Type::Text) => check_printable(&from)?,
            _ if !is_castable(&from, to) => {
                return Err(invalid(format!("cannot cast type {from} to {to}")));
            }
            _ => {}
        }
        let target = to.clone();
        apply(&to.to_string(), vec![self], to.clone(), move |values| {
            convert(&values[0], &from, &target)
        })
    }

    /// Converts the value if PostgreSQL would without a cast. Returns `None` otherwise.
    pub fn coerce(self, to: &Type) -> Option<Result<Typed>> {
        let is_implicit = match (&self.ty, to) {
            // PostgreSQL has no such conversion, but unsigned fields would often need a cast.
            (Type::BigInt | Type::Numeric(0), Type::Integer | Type::BigInt) => true,
            (from, to) => from.common(to).is_ok_and(|common| common == *to),
        };
        is_implicit.then(|| self.cast(to))
    }

    /// Gives a literal without a context the type `text`.
    pub fn resolved(self) -> Typed {
        if self.ty == Type::Unknown { Typed::new(self.expr, Type::Text) } else { self }
    }

    /// Gives a literal the type of its context. A number keeps its own scale.
    pub fn resolved_as(self, context: &Type) -> Result<Typed> {
        match (self.value(), context) {
            _ if self.ty != Type::Unknown => Ok(self),
            (Some(Datum::Text(text)), Type::Numeric(_)) => {
                let number = parse(&text, context)?;
                let scale = number.numeric().scale;
                Typed::constant(number, Type::Numeric(scale))
            }
            (Some(Datum::Text(_)), Type::Array(element))
                if matches!(**element, Type::Numeric(_)) =>
            {
                self.cast(&NUMERIC.array())
            }
            _ => self.cast(context),
        }
    }
}

/// Converts values to their common type, and returns it.
pub fn unify(values: &mut [Typed]) -> Result<Type> {
    let context = common_type(values)?;
    for value in values.iter_mut() {
        *value = value.clone().resolved_as(&context)?;
    }
    let ty = common_type(values)?;
    for value in values {
        *value = value.clone().cast(&ty)?;
    }
    Ok(ty)
}

fn common_type(values: &[Typed]) -> Result<Type> {
    let mut ty = Type::Unknown;
    for value in values {
        ty = ty.common(&value.ty)?;
    }
    Ok(if ty == Type::Unknown { Type::Text } else { ty })
}

/// Refuses to compute with the text of a number whose trailing zeros are not known.
pub fn check_printable(ty: &Type) -> Result<()> {
    match ty {
        Type::Array(element) => check_printable(element),
        _ if *ty == NUMERIC => Err(invalid(
            "a numeric without a fixed scale, such as a quotient, cannot become text; round it \
             first, as in round(x, 2)",
        )),
        _ => Ok(()),
    }
}

fn is_opaque(ty: &Type) -> bool {
    matches!(ty.element(), Type::Opaque(_))
}

fn is_castable(from: &Type, to: &Type) -> bool {
    match (from, to) {
        (Type::Unknown | Type::Text, _) => true,
        (Type::Opaque(_), Type::Numeric(_)) => from.original() == Some(NUMERIC),
        (Type::Opaque(_), _) => from.original().as_ref() == Some(to),
        (Type::Array(from), Type::Array(to)) if **to == Type::Text => check_printable(from).is_ok(),
        (Type::Array(from), Type::Array(to)) => is_castable(from, to),
        (Type::Boolean, Type::Integer) | (Type::Integer | Type::BigInt, Type::Boolean) => true,
        (Type::Timestamp | Type::TimestampTz, Type::Time) | (Type::Time, Type::Interval) => true,
        (Type::Json, _) => to.is_number() || *to == Type::Boolean,
        _ => from.is_number() && to.is_number() || from.is_instant() && to.is_instant(),
    }
}

/// Converts a value. The array that receives it checks its range, and rounds it to its scale.
fn convert(datum: &Datum, from: &Type, to: &Type) -> Result<Datum> {
    Ok(match (datum, from, to) {
        (Datum::Null, ..) => Datum::Null,
        // PostgreSQL omits the netmask of a single host when it prints it, but not in this cast.
        (Datum::Text(text), Type::Opaque(name), Type::Text)
            if &**name == "inet" && !text.contains('/') =>
        {
            format!("{text}/{}", if text.contains(':') { 128 } else { 32 }).into()
        }
        (_, _, Type::Text) => print::text(datum, from).into(),
        (Datum::Text(text), Type::Json, _) if to.is_integer() => {
            convert(&parse(text, &NUMERIC)?, &NUMERIC, to)?
        }
        (Datum::Text(text), ..) => parse(text, to)?,
        (Datum::Array(elements), Type::Array(from), Type::Array(to)) => {
            let converted = elements.iter().map(|element| convert(element, from, to));
            Datum::Array(converted.collect::<Result<_>>()?)
        }
        (&Datum::Boolean(value), ..) => i64::from(value).into(),
        (&Datum::Integer(number), _, Type::Boolean) => (number != 0).into(),
        (&Datum::Integer(number), _, Type::Real) => f64::from(number as f32).into(),
        (&Datum::Integer(number), _, Type::Double) => (number as f64).into(),
        (&Datum::Integer(micros), _, Type::Date) => (micros - time_of(micros)).into(),
        (&Datum::Integer(micros), _, Type::Time) => time_of(micros).into(),
        (&Datum::Integer(micros), _, Type::Interval) => {
            Interval { micros, ..Interval::default() }.into()
        }
        (Datum::Numeric(number), _, Type::Integer | Type::BigInt) => {
            number.to_integer().ok_or_else(|| out_of_range(to))?.into()
        }
        (Datum::Numeric(number), _, Type::Real | Type::Double) => parse(&number.to_string(), to)?,
        (Datum::Float(number), _, Type::Integer | Type::BigInt) => {
            let rounded = number.round_ties_even();
            if !(i64::MIN as f64..i64::MAX as f64).contains(&rounded) {
                return Err(out_of_range(to));
            }
            (rounded as i64).into()
        }
        (&Datum::Float(number), _, Type::Numeric(_)) => {
            let digits = if *from == Type::Real { REAL_DIGITS } else { DOUBLE_DIGITS };
            Numeric::from_float(number, digits)?.into()
        }
        _ => datum.clone(),
    })
}
