//! [`Arguments`]: the arguments of a call, checked against the type of the function.
//!
//! Guarantees that mistyped arguments are rejected before they reach the guest.

use std::collections::HashMap;

use aspen_core::function::{CallInput, Type};
use aspen_core::refusal::Refusal;
use aspen_core::val::{Val, decode_vals};

use crate::compile::compiler::Function;

/// The most cases of an enum or a variant that are searched one by one.
const LINEAR_CASES_MAX: usize = 32;

/// Arguments that have the types of the function's parameters.
pub(crate) struct Arguments {
    pub vals: Vec<Val>,
    /// The number of values, including nested ones.
    pub values: usize,
}

/// Decodes a call's arguments, and checks them against the function's types and declared routing.
pub(crate) fn arguments(function: &Function, input: &CallInput<'_>) -> Result<Arguments, Refusal> {
    let vals = decode_vals(input.args).map_err(|_| Refusal::BadArguments)?;
    let params = function.signature.params.iter().map(|param| &param.ty);
    let values = count_all(vals.iter(), params, &mut CaseIndexes::default());
    let values = values.ok_or(Refusal::BadArguments)?;
    function.signature.check_digits(&vals)?;
    let routing = &function.signature.routing;
    if !routing.allows(input.key, &vals) {
        return Err(Refusal::Misrouted { routing: routing.clone().into() });
    }
    Ok(Arguments { vals, values })
}

/// Indexes of the types with many cases, by address. Without them, checking a list would take time
/// in proportion to its length times the number of cases, before any fuel is charged.
#[derive(Default)]
struct CaseIndexes<'t>(HashMap<*const Type, HashMap<&'t str, usize>>);

impl<'t> CaseIndexes<'t> {
    /// Returns the position of `name` in `cases`, which are the cases of `ty`.
    fn position(
        &mut self,
        ty: &'t Type,
        mut cases: impl ExactSizeIterator<Item = &'t str>,
        name: &str,
    ) -> Option<usize> {
        if cases.len() <= LINEAR_CASES_MAX {
            return cases.position(|case| case == name);
        }
        let index = self.0.entry(ty).or_insert_with(|| cases.zip(0..).collect());
        index.get(name).copied()
    }
}

/// Returns the number of values in `val`, including itself, or `None` if it has another type.
fn count<'t>(val: &Val, ty: &'t Type, indexes: &mut CaseIndexes<'t>) -> Option<usize> {
    let nested = match (val, ty) {
        (Val::Bool(_), Type::Bool)
        | (Val::S8(_), Type::S8)
        | (Val::U8(_), Type::U8)
        | (Val::S16(_), Type::S16)
        | (Val::U16(_), Type::U16)
        | (Val::S32(_), Type::S32)
        | (Val::U32(_), Type::U32)
        | (Val::S64(_), Type::S64)
        | (Val::U64(_), Type::U64)
        | (Val::F32(_), Type::F32)
        | (Val::F64(_), Type::F64)
        | (Val::Char(_), Type::Char)
        | (Val::String(_), Type::String)
        | (Val::Decimal(_), Type::Decimal)
        | (Val::Date(_), Type::Date)
        | (Val::Timestamp(_), Type::Timestamp)
        | (Val::Uuid(_), Type::Uuid)
        | (Val::Option(None), Type::Option(_)) => 0,
        (Val::Bytes(_), _) if ty.is_bytes() => 0,
        (Val::Enum(case), Type::Enum(cases)) => {
            indexes.position(ty, cases.iter().map(String::as_str), case)?;
            0
        }
        (Val::Flags(set), Type::Flags(flags)) => {
            // Flags are in declaration order and without duplicates, so they have one encoding.
            let mut rest = flags.iter();
            set.iter().all(|flag| rest.any(|declared| declared == flag)).then_some(0)?
        }
        (Val::List(items), Type::List(ty)) => {
            count_all(items.iter(), std::iter::repeat_n(&**ty, items.len()), indexes)?
        }
        (Val::Tuple(items), Type::Tuple(types)) => count_all(items.iter(), types.iter(), indexes)?,
        (Val::Record(fields), Type::Record(types))
            if fields.iter().zip(types).all(|((name, _), field)| *name == field.name) =>
        {
            count_all(
                fields.iter().map(|(_, val)| val),
                types.iter().map(|field| &field.ty),
                indexes,
            )?
        }
        (Val::Variant(case, payload), Type::Variant(cases)) => {
            let names = cases.iter().map(|(name, _)| name.as_str());
            let (_, ty) = &cases[indexes.position(ty, names, case)?];
            count_all(payload.as_deref().into_iter(), ty.iter(), indexes)?
        }
        (Val::Option(Some(val)), Type::Option(ty)) => count(val, ty, indexes)?,
        (Val::Result(Ok(payload)), Type::Result(ty, _))
        | (Val::Result(Err(payload)), Type::Result(_, ty)) => {
            count_all(payload.as_deref().into_iter(), ty.as_deref().into_iter(), indexes)?
        }
        _ => return None,
    };
    Some(1 + nested)
}

fn count_all<'a, 't>(
    vals: impl ExactSizeIterator<Item = &'a Val>,
    types: impl ExactSizeIterator<Item = &'t Type>,
    indexes: &mut CaseIndexes<'t>,
) -> Option<usize> {
    if vals.len() != types.len() {
        return None;
    }
    vals.zip(types).map(|(val, ty)| count(val, ty, indexes)).sum()
}

#[cfg(test)]
mod tests {
    use aspen_core::function::Field;
    use bytes::Bytes;

    use super::*;

    fn text(text: &str) -> String {
        text.into()
    }

    /// Returns sample values, each with its type and a similar value of a different type.
    fn samples() -> Vec<(Val, Type, Val)> {
        let list = |ty| Type::List(Box::new(ty));
        let some = |val| Some(Box::new(val));
        let field = |name: &str, ty| Field { name: name.into(), ty };
        vec![
            (Val::Bool(true), Type::Bool, Val::U8(1)),
            (Val::U64(7), Type::U64, Val::U32(7)),
            (Val::F32(1.5f32.to_bits()), Type::F32, Val::F64(0)),
            (Val::F64(2.5f64.to_bits()), Type::F64, Val::F32(0)),
            (Val::Char('x'), Type::Char, Val::from("x")),
            (Val::from("x"), Type::String, Val::Char('x')),
            (Val::Bytes(Bytes::from_static(b"ab")), list(Type::U8), Val::List(vec![Val::U16(1)])),
            (Val::List(vec![Val::U64(1)]), list(Type::U64), Val::List(vec![Val::U8(1)])),
            (
                Val::Record(vec![(text("a"), Val::U8(1))]),
                Type::Record(vec![field("a", Type::U8)]),
                Val::Record(vec![(text("b"), Val::U8(1))]),
            ),
            (
                Val::Tuple(vec![Val::U8(1)]),
                Type::Tuple(vec![Type::U8]),
                Val::Tuple(vec![Val::U8(1), Val::U8(2)]),
            ),
            (
                Val::Variant(text("a"), some(Val::U8(1))),
                Type::Variant(vec![(text("a"), Some(Type::U8)), (text("b"), None)]),
                Val::Variant(text("b"), some(Val::U8(1))),
            ),
            (Val::Enum(text("a")), Type::Enum(vec![text("a")]), Val::Enum(text("b"))),
            (
                Val::Variant(text("c98"), some(Val::U8(1))),
                Type::Variant(
                    (0..100).map(|n| (format!("c{n}"), (n == 98).then_some(Type::U8))).collect(),
                ),
                Val::Variant(text("c99"), some(Val::U8(1))),
            ),
            (
                Val::Option(some(Val::U8(1))),
                Type::Option(Box::new(Type::U8)),
                Val::Option(some(Val::U16(1))),
            ),
            (
                Val::Result(Err(some(Val::from("no")))),
                Type::Result(None, Some(Box::new(Type::String))),
                Val::Result(Ok(some(Val::from("no")))),
            ),
            (
                Val::Flags(vec![text("a"), text("c")]),
                Type::Flags(vec![text("a"), text("b"), text("c")]),
                Val::Flags(vec![text("c"), text("a")]),
            ),
        ]
    }

    #[test]
    fn value_of_a_similar_type_is_rejected() {
        for (val, ty, wrong) in samples() {
            assert!(count(&val, &ty, &mut CaseIndexes::default()).is_some(), "{val:?} is a {ty}");
            assert_eq!(
                count(&wrong, &ty, &mut CaseIndexes::default()),
                None,
                "{wrong:?} is not a {ty}"
            );
        }
    }
}
