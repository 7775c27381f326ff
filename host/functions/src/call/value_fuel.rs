//! The fuel cost of passing a structured value across the guest boundary.
//!
//! Arguments and results incur it in addition to the per-byte cost. Raw bytes
//! (`func(list<u8>) -> result<list<u8>, string>`) are exempt.

use aspen_core::val::Val;

use crate::profile::prices::{SLOW_BYTE_FUEL, VALUE_FUEL};

/// Returns the fuel cost of constructing a value and all its elements.
pub(super) fn value_fuel(val: &Val) -> u64 {
    let inside = match val {
        Val::Bytes(bytes) => SLOW_BYTE_FUEL * bytes.len() as u64,
        Val::List(vals) | Val::Tuple(vals) => vals.iter().map(value_fuel).sum(),
        Val::Record(fields) => fields.iter().map(|(_, val)| value_fuel(val)).sum(),
        Val::Variant(_, Some(val)) | Val::Option(Some(val)) => value_fuel(val),
        Val::Result(Ok(Some(val)) | Err(Some(val))) => value_fuel(val),
        _ => 0,
    };
    VALUE_FUEL + inside
}
