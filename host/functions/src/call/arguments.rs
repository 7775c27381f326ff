//! [`Arguments`]: the arguments of a call, checked against the type of the function.
//!
//! Guarantees that mistyped arguments are rejected before they reach the guest.
//!
//! Structured arguments and results cost [`value_fuel`] in addition to the per-byte cost. Functions
//! that take and return raw bytes (`func(list<u8>) -> result<list<u8>, string>`) are exempt from
//! that charge.

use aspen_core::function::CallInput;
use aspen_core::refusal::Refusal;
use aspen_core::val::{Val, decode_vals};
use bytes::Bytes;
use wasmtime::component::Val as GuestVal;

use super::convert::lower;
use crate::compile::compiler::Function;
use crate::profile::prices::{SLOW_BYTE_FUEL, VALUE_FUEL};

/// Arguments in the form that the function takes.
pub(crate) enum Arguments {
    /// The single argument of a function that takes raw bytes.
    Raw(Bytes),
    /// The arguments and the fuel cost of lowering them into the guest.
    Typed(Vec<GuestVal>, u64),
}

/// Decodes a call's arguments, and checks them against the function's types and declared routing.
pub(crate) fn arguments(function: &Function, input: &CallInput<'_>) -> Result<Arguments, Refusal> {
    let vals = decode_vals(input.args).map_err(|_| Refusal::BadArguments)?;
    let routing = &function.signature.routing;
    let is_routed = routing.allows(input.key, &vals);
    let args = lower_all(function, vals).ok_or(Refusal::BadArguments)?;
    if is_routed { Ok(args) } else { Err(Refusal::Misrouted { routing: routing.clone().into() }) }
}

/// Returns `None` on a type mismatch.
fn lower_all(function: &Function, vals: Vec<Val>) -> Option<Arguments> {
    let params = &function.signature.params;
    if let ([Val::Bytes(bytes)], true) = (&vals[..], function.is_raw) {
        return Some(Arguments::Raw(bytes.clone()));
    }
    if vals.len() != params.len() {
        return None;
    }
    let fuel = vals.iter().map(value_fuel).sum();
    let vals = vals.into_iter().zip(params).map(|(val, param)| lower(val, &param.ty));
    Some(Arguments::Typed(vals.collect::<Option<_>>()?, fuel))
}

/// Returns the fuel cost of constructing a value and all its elements.
pub(super) fn value_fuel(val: &Val) -> u64 {
    let inside = match val {
        Val::Bytes(bytes) => SLOW_BYTE_FUEL * bytes.len() as u64,
        Val::List(vals) | Val::Tuple(vals) => vals.iter().map(value_fuel).sum(),
        Val::Record(fields) => fields.iter().map(|(_, val)| value_fuel(val)).sum(),
        Val::Variant(_, Some(val)) | Val::Option(Some(val)) => value_fuel(val),
        Val::Result(Ok(Some(val)) | Err(Some(val))) => value_fuel(val),
        Val::Decimal(_) | Val::Timestamp(_) | Val::Uuid(_) => VALUE_FUEL,
        _ => 0,
    };
    VALUE_FUEL + inside
}
