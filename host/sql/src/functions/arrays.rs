//! Arrays of one dimension (the PostgreSQL manual, section 9.19), and series.

use std::cmp::Ordering;
use std::collections::HashSet;

use datafusion::logical_expr::Operator;
use datafusion::logical_expr::expr::SetQuantifier;

use super::call::Call;
use super::cast::{check_printable, unify};
use super::compare::sort_key;
use super::typed::{Typed, apply, apply_to_nulls};
use crate::error::{Result, invalid, unsupported};
use crate::value::datum::{Datum, join};
use crate::value::print;
use crate::value::time::Interval;
use crate::value::types::Type::{
    self, Array, Boolean, Integer, Text, Timestamp, TimestampTz, Unknown,
};

/// The most rows of `generate_series`, which are computed at once.
const SERIES_ROWS_MAX: usize = 5_000_000;

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    Some(match (call.name, call.types().as_slice()) {
        ("[]", [ty @ Array(element), _]) => {
            call.to(&[(*ty).clone(), Integer], (**element).clone(), |values| {
                let position = usize::try_from(values[1].integer() - 1).ok();
                Ok(position.and_then(|at| values[0].elements().get(at)).cloned().into())
            })
        }
        ("cardinality", [ty @ Array(_)]) => {
            call.to(&[(*ty).clone()], Integer, |values| Ok(values[0].elements().len().into()))
        }
        ("array_length" | "array_upper", [ty @ Array(_), _]) => {
            call.to(&[(*ty).clone(), Integer], Integer, |values| {
                let length = values[0].elements().len();
                Ok((length > 0 && values[1].integer() == 1).then_some(length).into())
            })
        }
        ("||" | "array_cat", [Array(_), _] | [_, Array(_)]) => concatenate(call),
        ("array_append", [Array(_), item]) if !matches!(item, Array(_)) => {
            with_element(call.arguments[0].clone(), call.arguments[1].clone())
                .and_then(|both| concatenate(&Call { name: "||", arguments: both.into() }))
        }
        ("@>" | "<@" | "&&", [Array(_), _] | [_, Array(_)]) => contains(call),
        ("array_to_string", [ty @ Array(element), _]) => {
            let element = element.clone();
            check_printable(ty).and(call.to(&[(*ty).clone(), Text], Text, move |values| {
                let present = values[0].elements().iter().filter(|value| !value.is_null());
                let texts = Vec::from_iter(present.map(|value| print::output(value, &element)));
                Ok(join(&texts, values[1].text())?.into())
            }))
        }
        ("string_to_array", _) => string_to_array(call),
        _ => return None,
    })
}

/// Binds `ARRAY[...]`.
pub fn construct(mut elements: Vec<Typed>) -> Result<Typed> {
    let ty = unify(&mut elements)?;
    if matches!(ty, Array(_)) {
        return Err(unsupported("an array of several dimensions"));
    }
    ty.check_element()?;
    apply_to_nulls("array", elements, ty.array(), |values| Ok(values.to_vec().into()))
}

/// Binds `value = ANY (array)` or `ALL`, with any comparison.
pub fn quantified(
    value: Typed,
    operator: Operator,
    quantifier: SetQuantifier,
    array: Typed,
) -> Result<Typed> {
    match (quantifier, operator.negate()) {
        (SetQuantifier::Any, _) => any(value, operator, array),
        (SetQuantifier::All, Some(opposite)) => {
            Ok(Typed::boolean(!any(value, opposite, array)?.expr))
        }
        (SetQuantifier::All, None) => Err(unsupported(format!("{operator} ALL"))),
    }
}

fn any(value: Typed, operator: Operator, array: Typed) -> Result<Typed> {
    let array = array.resolved_as(&value.clone().resolved().ty.array())?;
    let [array, value] = with_element(array, value)?;
    value.clone().comparable()?;
    apply_to_nulls(&format!("{operator} any"), vec![value, array], Boolean, move |values| {
        let key = sort_key(&values[0]);
        let mut is_unknown = values[1].is_null();
        for element in values[1].elements() {
            if element.is_null() || values[0].is_null() {
                is_unknown = true;
            } else if satisfies(operator, key.cmp(&sort_key(element))) {
                return Ok(true.into());
            }
        }
        Ok((!is_unknown).then_some(false).into())
    })
}

fn satisfies(operator: Operator, order: Ordering) -> bool {
    match operator {
        Operator::Eq => order.is_eq(),
        Operator::Lt => order.is_lt(),
        Operator::LtEq => order.is_le(),
        Operator::Gt => order.is_gt(),
        Operator::GtEq => order.is_ge(),
        _ => order.is_ne(),
    }
}

/// Converts an array and a value to the same type of element.
fn with_element(array: Typed, value: Typed) -> Result<[Typed; 2]> {
    if matches!(array.ty, Type::Opaque(_)) {
        return Err(array.ty.needs_cast("has no elements"));
    }
    let Array(element) = &array.ty else {
        return Err(invalid(format!("expected an array, found type {}", array.ty)));
    };
    let value = value.resolved_as(element)?;
    let mut ty = element.common(&value.ty)?;
    if ty == Type::Real && **element != value.ty {
        ty = Type::Double;
    }
    Ok([array.cast(&ty.clone().array())?, value.cast(&ty)?])
}

fn concatenate(call: &Call<'_>) -> Result<Typed> {
    let mut arrays = vec![];
    for argument in call.arguments.iter().cloned() {
        let is_array = matches!(argument.ty, Array(_) | Unknown);
        arrays.push(if is_array { argument } else { construct(vec![argument])? });
    }
    let ty = unify(&mut arrays)?;
    apply_to_nulls("||", arrays, ty, |values| {
        if values.iter().all(Datum::is_null) {
            return Ok(Datum::Null);
        }
        Ok([values[0].elements(), values[1].elements()].concat().into())
    })
}

fn contains(call: &Call<'_>) -> Result<Typed> {
    let mut arrays = call.arguments.clone();
    unify(&mut arrays)?;
    arrays[0].clone().comparable()?;
    if call.name == "<@" {
        arrays.reverse();
    }
    let needs_all = call.name != "&&";
    apply(if needs_all { "@>" } else { "&&" }, arrays, Boolean, move |values| {
        let keys: HashSet<_> = values[0].elements().iter().map(sort_key).collect();
        let is_found = |value: &Datum| !value.is_null() && keys.contains(&sort_key(value));
        let mut wanted = values[1].elements().iter();
        Ok(if needs_all { wanted.all(is_found) } else { wanted.any(is_found) }.into())
    })
}

fn string_to_array(call: &Call<'_>) -> Result<Typed> {
    apply_to_nulls(call.name, call.coerced(&[Text, Text])?, Text.array(), |values| {
        let Datum::Text(text) = &values[0] else { return Ok(Datum::Null) };
        let parts: Vec<Datum> = match &values[1] {
            _ if text.is_empty() => vec![],
            Datum::Null => text.chars().map(|letter| letter.to_string().into()).collect(),
            delimiter if delimiter.text().is_empty() => vec![values[0].clone()],
            delimiter => text.split(delimiter.text()).map(Datum::from).collect(),
        };
        Ok(parts.into())
    })
}

/// Returns the rows of a set-returning function as an array, or `None` for any other name.
pub fn rows(call: &Call<'_>) -> Option<Result<Typed>> {
    Some(match (call.name, call.types().as_slice()) {
        ("unnest", [Array(_)]) => Ok(call.arguments[0].clone()),
        ("generate_series", [first, last, _]) if first.is_instant() || last.is_instant() => {
            let has_zone = [first, last].contains(&&&TimestampTz);
            let is_local = !has_zone && [first, last].contains(&&&Timestamp);
            let ty = if is_local { Timestamp } else { TimestampTz };
            call.to(&[ty.clone(), ty.clone(), Type::Interval], ty.array(), |values| {
                let step: Interval = values[2].interval();
                series(values, step.length().cmp(&0), |time| step.after(time).map(Some))
            })
        }
        ("generate_series", types) => {
            let is_wide = types.iter().any(|ty| !matches!(ty, Integer | Unknown));
            let ty = if is_wide { Type::BigInt } else { Integer };
            call.to_some(2, &[ty.clone(), ty.clone(), ty.clone()], ty.array(), |values| {
                let step = values.get(2).map_or(1, Datum::integer);
                series(values, step.cmp(&0), |number| Ok(number.checked_add(step)))
            })
        }
        ("unnest", _) => Err(call.undefined()),
        _ => return super::json::rows(call),
    })
}

/// Returns the values from the first bound to the second. `direction` is the sign of the step.
fn series(
    bounds: &[Datum],
    direction: Ordering,
    next: impl Fn(i64) -> Result<Option<i64>>,
) -> Result<Datum> {
    if direction.is_eq() {
        return Err(invalid("the step of generate_series must not be zero"));
    }
    let mut values = vec![];
    let mut current = Some(bounds[0].integer());
    while let Some(value) = current.filter(|value| value.cmp(&bounds[1].integer()) != direction) {
        if values.len() == SERIES_ROWS_MAX {
            return Err(invalid(format!("generate_series returns at most {SERIES_ROWS_MAX} rows")));
        }
        values.push(Datum::Integer(value));
        current = next(value)?;
    }
    Ok(values.into())
}
