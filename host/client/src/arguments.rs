//! Converts a caller's keys, values and names to types that enforce their limits.

use aspen_core::ids::Name;
use aspen_core::key::{Key, Value};
use aspen_core::transaction::BuildError;

use crate::error::Error;

pub fn to_key(key: impl AsRef<[u8]>) -> Result<Key, Error> {
    Ok(Key::new(key).map_err(BuildError::from)?)
}

pub fn to_value(value: impl AsRef<[u8]>) -> Result<Value, Error> {
    Ok(Value::new(value).map_err(BuildError::from)?)
}

pub fn to_name(name: &str) -> Result<Name, Error> {
    Ok(Name::new(name)?)
}
