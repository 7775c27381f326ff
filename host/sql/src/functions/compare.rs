//! Comparisons, and the functions that choose one of their arguments.

use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::{Expr, Operator, binary_expr};

use super::call::Call;
use super::cast::unify;
use super::typed::{Typed, apply, apply_to_nulls};
use crate::error::{Result, invalid};
use crate::value::datum::{Datum, ordered_bits};
use crate::value::numeric::Numeric;
use crate::value::types::Type;

impl Typed {
    /// Returns a value whose order and equality in Arrow are those of this one in SQL.
    pub fn comparable(self) -> Result<Typed> {
        match &self.ty {
            Type::Json => Err(invalid("json cannot be compared; extract a value with ->>")),
            Type::Array(element) if **element == Type::Json => {
                Err(invalid("an array of json cannot be compared"))
            }
            ty if matches!(ty.element(), Type::Opaque(_)) => {
                Err(ty.element().needs_cast("cannot be compared, sorted or grouped"))
            }
            Type::Interval => apply("length", vec![self], Type::Numeric(0), |values| {
                Ok(Numeric::new(values[0].interval().length(), 0).into())
            }),
            Type::Array(_) => {
                apply("sort_key", vec![self], Type::Bytea, |values| Ok(sort_key(&values[0]).into()))
            }
            _ => Ok(self),
        }
    }
}

pub(super) fn bind(call: &Call<'_>) -> Option<Result<Typed>> {
    let arguments = call.arguments.clone();
    Some(match (call.name, &call.arguments[..]) {
        ("coalesce", [_, ..]) => coalesce(arguments),
        ("nullif", [value, other]) => nullif(value.clone(), other.clone()),
        ("greatest" | "least", [_, ..]) => extreme(call.name, arguments),
        (symbol, [left, right]) => compare(left.clone(), operator(symbol)?, right.clone()),
        _ => return None,
    })
}

/// Returns the comparison with a symbol.
pub fn operator(symbol: &str) -> Option<Operator> {
    Some(match symbol {
        "=" => Operator::Eq,
        "<>" => Operator::NotEq,
        "<" => Operator::Lt,
        "<=" => Operator::LtEq,
        ">" => Operator::Gt,
        ">=" => Operator::GtEq,
        _ => return None,
    })
}

pub fn compare(left: Typed, operator: Operator, right: Typed) -> Result<Typed> {
    let [left, right] = operands(left, right)?;
    Ok(Typed::boolean(binary_expr(left.comparable()?.expr, operator, right.comparable()?.expr)))
}

/// Converts the operands of a binary operator to one type.
pub fn operands(left: Typed, right: Typed) -> Result<[Typed; 2]> {
    let mut both = [left, right];
    // An operator takes a `real` and another number as `double precision`.
    let [first, second] = [&both[0].ty, &both[1].ty];
    let has_float = first.is_float() || second.is_float();
    if has_float && first != second && first.is_number() && second.is_number() {
        let [left, right] = both;
        return Ok([left.cast(&Type::Double)?, right.cast(&Type::Double)?]);
    }
    unify(&mut both)?;
    Ok(both)
}

/// Returns `CASE`, with a result for each condition and optionally one more.
pub fn case(conditions: Vec<Expr>, mut results: Vec<Typed>) -> Result<Typed> {
    let ty = unify(&mut results)?;
    let mut results = results.into_iter().map(|result| Box::new(result.expr));
    let branches = Vec::from_iter(conditions.into_iter().map(Box::new).zip(&mut results));
    match results.next() {
        Some(only) if branches.is_empty() => Ok(Typed::new(*only, ty)),
        otherwise => Ok(Typed::new(Expr::Case(Case::new(None, branches, otherwise)), ty)),
    }
}

pub fn coalesce(values: Vec<Typed>) -> Result<Typed> {
    let conditions =
        values[..values.len() - 1].iter().map(|value| value.expr.clone().is_not_null());
    case(conditions.collect(), values)
}

fn nullif(value: Typed, other: Typed) -> Result<Typed> {
    let [left, right] = operands(value.clone(), other)?;
    // The result has the type of the operator's first parameter, and some operators mix types.
    let is_mixed = value.ty.is_integer() && left.ty.is_integer()
        || value.ty.is_float()
        || value.ty.is_instant()
        || matches!((&value.ty, &left.ty), (Type::Numeric(_), Type::Numeric(_)));
    let result = if is_mixed { value } else { left.clone() };
    let is_equal = compare(left, Operator::Eq, right)?.expr;
    Ok(result.when(is_equal.is_not_true(), None))
}

/// Returns the greatest or the least value that is not null.
fn extreme(name: &str, mut values: Vec<Typed>) -> Result<Typed> {
    let ty = unify(&mut values)?;
    values[0].clone().comparable()?;
    let is_greatest = name == "greatest";
    apply_to_nulls(name, values, ty, move |values| {
        let present = values.iter().filter(|value| !value.is_null());
        // Among equal values, the first wins.
        let found = if is_greatest {
            present.rev().max_by_key(|value| sort_key(value))
        } else {
            present.min_by_key(|value| sort_key(value))
        };
        Ok(found.cloned().unwrap_or(Datum::Null))
    })
}

/// Returns bytes that sort like the value among others of its type. Null is the largest.
pub fn sort_key(datum: &Datum) -> Vec<u8> {
    let mut key = vec![];
    write_key(datum, &mut key);
    key
}

fn write_key(datum: &Datum, key: &mut Vec<u8>) {
    const END: u8 = 0;
    const PRESENT: u8 = 1;
    const NULL: u8 = 2;
    key.push(if datum.is_null() { NULL } else { PRESENT });
    match datum {
        Datum::Null => {}
        Datum::Boolean(value) => key.push((*value).into()),
        Datum::Integer(number) => write_signed(&number.to_be_bytes(), key),
        Datum::Numeric(number) => write_signed(&number.digits.to_be_bytes(), key),
        Datum::Float(number) => {
            write_signed(&ordered_bits(number.to_bits() as i64).to_be_bytes(), key);
        }
        Datum::Interval(interval) => write_signed(&interval.length().to_be_bytes(), key),
        Datum::Text(_) | Datum::Bytes(_) => {
            let bytes = if let Datum::Text(text) = datum { text.as_bytes() } else { datum.bytes() };
            key.extend(bytes.iter().flat_map(|byte| [PRESENT, *byte]));
            key.push(END);
        }
        Datum::Array(elements) => {
            elements.iter().for_each(|element| write_key(element, key));
            key.push(END);
        }
    }
}

fn write_signed(big_endian: &[u8], key: &mut Vec<u8>) {
    key.push(big_endian[0] ^ 0x80);
    key.extend(&big_endian[1..]);
}
