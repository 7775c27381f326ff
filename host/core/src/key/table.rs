//! The part of the key space that is reserved for tables.
//!
//! Out of scope: the keys within a table (`aspen-tables`), their placement
//! (`placement/table_keys.rs`), and permissions on them (`access/table_scope.rs`).

/// The prefix of the keys of all tables.
pub const TABLE_PREFIX: &str = "@table/";

/// Splits a key after the name of its table. The second part starts with a slash.
pub(crate) fn split_table_key(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let name = key.strip_prefix(TABLE_PREFIX.as_bytes())?.iter().position(|byte| *byte == b'/')?;
    Some(key.split_at(TABLE_PREFIX.len() + name))
}
