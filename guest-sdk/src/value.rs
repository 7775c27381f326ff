//! Values as types: 8-byte numbers, records, JSON.
//!
//! A value that cannot be written or read faithfully ends the call: continuing with a wrong value
//! would be worse.

use std::any::type_name;
use std::fmt::Display;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cbor;

/// Returns a value that is a number of 8 bytes, little endian.
pub(crate) fn number(value: &[u8]) -> u64 {
    u64::from_le_bytes(value.try_into().expect("value is a number of 8 bytes"))
}

/// Returns the value of `key`, which is a record.
pub(crate) fn from_record<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> T {
    cbor::from_bytes(value).unwrap_or_else(|error| fail("read", key, type_name::<T>(), &error))
}

/// Returns a value for `key` as a record.
pub(crate) fn to_record<T: Serialize + ?Sized>(key: &[u8], value: &T) -> Vec<u8> {
    cbor::to_bytes(value).unwrap_or_else(|error| fail("write", key, type_name::<T>(), &error))
}

/// Returns the value of `key`, which is JSON.
pub(crate) fn from_json<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> T {
    let decoded = serde_json::from_slice(value);
    decoded.unwrap_or_else(|error| fail("read", key, type_name::<T>(), &error))
}

/// Returns a value for `key` as JSON.
pub(crate) fn to_json<T: Serialize + ?Sized>(key: &[u8], value: &T) -> String {
    if let Err(error) = cbor::check_json(value) {
        fail("write", key, type_name::<T>(), &error);
    }
    serde_json::to_string(value)
        .unwrap_or_else(|error| fail("write", key, type_name::<T>(), &error))
}

/// Ends the call. The caller gets the text.
#[expect(clippy::panic, reason = "a panic ends the call, as `get_as` and `put_as` document")]
fn fail(verb: &str, key: &[u8], name: &str, why: &dyn Display) -> ! {
    panic!("cannot {verb} {} as {name}: {why}", key.escape_ascii());
}
