//! Access to the keys with the call's tag or, in a cross-shard function, to any key.
//!
//! Guarantees that a call sees its own writes and none from later calls. A key is 1 to 1,024 bytes,
//! a value up to 1 MiB; exceeding a limit or accessing any other key aborts the call and
//! discards its writes. Typed values are records ([`put_as`]), JSON ([`put_json`]) or 8 untyped
//! bytes ([`put_u64`]). The Python and TypeScript SDKs read and write all three.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::keys::Key;
use crate::prefix::prefix_end;
use crate::range::{self, Range};
pub use crate::record::{Item, Page, Versioned};
use crate::{imports, value};

/// Returns the value of a key, if the key exists.
pub fn get(key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    imports::get_value(key.as_ref())
}

/// Returns a key's value, version and revisions, if the key exists.
pub fn get_versioned(key: impl AsRef<[u8]>) -> Option<Versioned> {
    imports::get(key.as_ref())
}

/// Returns the values of up to 1,024 keys, in the order given. Costs the fuel of one host call plus
/// a [`get`] per key, but is faster than separate calls.
pub fn get_many(keys: impl IntoIterator<Item: AsRef<[u8]>>) -> Vec<Option<Versioned>> {
    let keys: Vec<Vec<u8>> = keys.into_iter().map(|key| key.as_ref().to_vec()).collect();
    imports::get_many(&keys)
}

/// Returns true if a key exists. This is cheaper than reading its value.
pub fn exists(key: impl AsRef<[u8]>) -> bool {
    imports::exists(key.as_ref())
}

/// Creates or replaces a key. A call writes at most 16,384 keys and 4 MiB of keys and values.
pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
    range::record_write(key.as_ref());
    imports::put(key.as_ref(), value.as_ref());
}

/// Like [`put`], but the key is deleted after `ttl_ms` milliseconds unless it is written again.
pub fn put_with_ttl(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl_ms: u64) {
    put(key.as_ref(), value);
    expire(key, ttl_ms);
}

/// Gives a key a positive TTL in milliseconds, for example after [`put_as`]. Returns false if the
/// key does not exist. A later put removes the TTL.
pub fn expire(key: impl AsRef<[u8]>, ttl_ms: u64) -> bool {
    range::record_write(key.as_ref());
    imports::expire(key.as_ref(), ttl_ms)
}

/// Removes a key. Returns true if the key existed.
pub fn delete(key: impl AsRef<[u8]>) -> bool {
    range::record_write(key.as_ref());
    imports::delete(key.as_ref())
}

/// Returns a page of keys from `start` (inclusive) to `end` (exclusive), at most `limit` of them
/// and at most 1,000. An empty `start` or an `end` of `None` is unbounded.
pub fn scan(start: impl AsRef<[u8]>, end: Option<&[u8]>, limit: u32) -> Page {
    imports::scan(start.as_ref(), end, false, limit)
}

/// Like [`scan`], but in reverse order.
pub fn scan_reverse(start: impl AsRef<[u8]>, end: Option<&[u8]>, limit: u32) -> Page {
    imports::scan(start.as_ref(), end, true, limit)
}

/// Returns a page of the keys that begin with `prefix`.
pub fn prefix(prefix: impl AsRef<[u8]>, limit: u32) -> Page {
    let end = prefix_end(prefix.as_ref());
    scan(prefix, end.as_deref(), limit)
}

/// Returns a double-ended iterator from `start` (inclusive) to `end` (exclusive). An empty `start`
/// or an `end` of `None` is unbounded. The range must be within one `{tag}` unless the call is
/// cross-shard.
pub fn range(start: impl AsRef<[u8]>, end: Option<&[u8]>) -> Range {
    Range::new(start.as_ref().to_vec(), end.map(<[u8]>::to_vec))
}

/// Returns a double-ended iterator over the keys that start with `prefix`.
pub fn prefix_iter(prefix: impl AsRef<[u8]>) -> Range {
    Range::new(prefix.as_ref().to_vec(), prefix_end(prefix.as_ref()))
}

/// Returns a double-ended iterator over the keys that extend `key` by at least one part.
pub fn below(key: &Key) -> Range {
    let (start, end) = key.bounds_below();
    Range::new(start, Some(end))
}

/// Returns the value of a key that [`put_as`] wrote.
///
/// Fields and variants are matched by name, so you can reorder them and add new ones. A new field
/// must be an `Option` or have `#[serde(default)]`. An integer can be read as any integer type that
/// can represent it.
///
/// # Panics
/// If the value has another type, or a field that `T` lacks: writing `T` back would erase that
/// field. Serde reads internally tagged, untagged and flattened types by its own rules; give those
/// `#[serde(deny_unknown_fields)]`.
#[track_caller]
pub fn get_as<T: DeserializeOwned>(key: impl AsRef<[u8]>) -> Option<T> {
    let value = get(key.as_ref())?;
    Some(value::from_record(key.as_ref(), &value))
}

/// Stores a value as a record: CBOR with the names of fields and variants. A `Vec<u8>` is an array
/// of integers; use `serde_bytes` for a byte string, which costs far less fuel.
///
/// # Panics
/// If the value would be read back differently, as `Some(None)` would.
#[track_caller]
pub fn put_as<T: Serialize + ?Sized>(key: impl AsRef<[u8]>, value: &T) {
    put(key.as_ref(), value::to_record(key.as_ref(), value));
}

/// Reads a JSON value. Floats are exact. Unlike [`get_as`], it skips fields that `T` lacks,
/// unless `T` has `#[serde(deny_unknown_fields)]`.
///
/// # Panics
/// If the value is not JSON of type `T`.
#[track_caller]
pub fn get_json<T: DeserializeOwned>(key: impl AsRef<[u8]>) -> Option<T> {
    let value = get(key.as_ref())?;
    Some(value::from_json(key.as_ref(), &value))
}

/// Stores a value as JSON.
///
/// # Panics
/// If JSON cannot hold the value: NaN, an infinity, `Some(None)`, a duplicate key, a map whose
/// keys are structs.
#[track_caller]
pub fn put_json<T: Serialize + ?Sized>(key: impl AsRef<[u8]>, value: &T) {
    put(key.as_ref(), value::to_json(key.as_ref(), value));
}

/// Returns the value of a key that [`put_u64`] wrote. The value has no type: any 8 bytes are read
/// as a number, even the text `12345678`. Use [`get_as`] if the key may hold something else.
///
/// # Panics
/// If the value is not 8 bytes long.
#[track_caller]
pub fn get_u64(key: impl AsRef<[u8]>) -> Option<u64> {
    let value = get(key.as_ref())?;
    Some(value::number(key.as_ref(), &value))
}

/// Stores a number as 8 little-endian bytes.
pub fn put_u64(key: impl AsRef<[u8]>, number: u64) {
    put(key, number.to_le_bytes());
}
