//! Typed values: 8-byte integers, records and JSON.
//!
//! If a value cannot be encoded or decoded exactly, the call is aborted rather than continuing with
//! incorrect data.

use std::any::type_name;
use std::fmt::Display;

use aspen_tables::cbor;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes the value of `key` as an 8-byte little-endian integer.
#[track_caller]
pub(crate) fn number(key: &[u8], value: &[u8]) -> u64 {
    let bytes = value.try_into().map_err(|_| "it is not 8 bytes long");
    u64::from_le_bytes(or_fail(bytes, "read", key, "u64"))
}

/// Decodes the value of `key` as a record.
#[track_caller]
pub(crate) fn from_record<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> T {
    or_fail(cbor::from_bytes(value), "read", key, type_name::<T>())
}

/// Encodes a value for `key` as a record.
#[track_caller]
pub(crate) fn to_record<T: Serialize + ?Sized>(key: &[u8], value: &T) -> Vec<u8> {
    or_fail(cbor::to_bytes(value), "write", key, type_name::<T>())
}

/// Encodes the arguments of a timer.
#[track_caller]
pub(crate) fn to_arguments<T: Serialize>(function: &str, value: &T) -> Vec<u8> {
    or_fail(cbor::arguments(value), "write", function.as_bytes(), type_name::<T>())
}

/// Decodes the value of `key` as JSON.
#[track_caller]
pub(crate) fn from_json<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> T {
    or_fail(serde_json::from_slice(value), "read", key, type_name::<T>())
}

/// Encodes a value for `key` as JSON.
#[track_caller]
pub(crate) fn to_json<T: Serialize + ?Sized>(key: &[u8], value: &T) -> String {
    or_fail(cbor::check_json(value), "write", key, type_name::<T>());
    or_fail(serde_json::to_string(value), "write", key, type_name::<T>())
}

#[track_caller]
fn or_fail<T>(result: Result<T, impl Display>, verb: &str, key: &[u8], name: &str) -> T {
    match result {
        Ok(value) => value,
        Err(error) => fail(verb, key, name, &error),
    }
}

/// Aborts the call with a message for the caller.
#[track_caller]
#[expect(clippy::panic, reason = "`get_as` and `put_as` are documented to panic")]
fn fail(verb: &str, key: &[u8], name: &str, why: &dyn Display) -> ! {
    panic!("cannot {verb} {} as {name}: {why}", key.escape_ascii());
}
