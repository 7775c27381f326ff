//! Record types: a versioned value, a key with its record, and a page of keys.

use serde::de::DeserializeOwned;

use crate::value;

/// A value with its version and revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// The current value.
    pub value: Vec<u8>,
    /// The number of writes to the key since it was created: 1, 2, 3, ...
    pub version: u64,
    /// The revision that created the key.
    pub create_revision: u64,
    /// The revision that last modified the key, or the pending revision if this call wrote it.
    pub mod_revision: u64,
}

/// A key with its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The full key.
    pub key: Vec<u8>,
    /// The value and its metadata.
    pub record: Versioned,
}

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The items, in ascending or descending key order.
    pub items: Vec<Item>,
    /// True if the page filled before the range ended. Continue scanning from the last key.
    pub more: bool,
}

impl Item {
    /// Returns the value as [`crate::store::get_as`] does, without another host call.
    #[track_caller]
    pub fn value_as<T: DeserializeOwned>(&self) -> T {
        value::from_record(&self.key, &self.record.value)
    }

    /// Returns the value as [`crate::store::get_u64`] does, without another host call.
    #[track_caller]
    pub fn value_u64(&self) -> u64 {
        value::number(&self.key, &self.record.value)
    }
}
