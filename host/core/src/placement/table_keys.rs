//! The keys that are reserved for tables, and the placement of descriptors and copies.
//!
//! Every shard stores a copy of each descriptor and each replicated table as ordinary keys.
//! Guarantees that a shard's keys do not depend on the number of shards. Out of scope: the rest of
//! the layout (`aspen-tables`).

use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;

use super::router::ShardRouter;
use crate::ids::ShardId;
use crate::key::{Key, KeyError, KeyRange, TABLE_PREFIX, split_table_key};
use crate::limits::SHARDS_MAX;

const DESCRIPTOR: &str = "/schema/{";
const COPY: &[u8] = b"/copy/{";
const COPY_TAG_BYTES: usize = 4;
const ROWS: &[u8] = b"/row/";
const SHADOWS: &[u8] = b"/new/";

/// For each shard, the smallest decimal tag that maps to it in the largest cluster. With jump
/// consistent hashing, the tag maps to that shard in every cluster that has it.
static SHARD_TAGS: LazyLock<Vec<String>> = LazyLock::new(|| shard_tags(0..4096));

/// Like [`SHARD_TAGS`], but of equal length, so that a copy costs the same fuel on every shard.
static COPY_TAGS: LazyLock<Vec<String>> = LazyLock::new(|| shard_tags(1000..10_000));

fn shard_tags(candidates: Range<u32>) -> Vec<String> {
    let router = ShardRouter::new(SHARDS_MAX).expect("the limit is a valid shard count");
    let mut tags = vec![String::new(); usize::from(SHARDS_MAX)];
    // A test checks that the candidates cover every shard.
    for tag in candidates.rev().map(|number| number.to_string()) {
        let shard = router.shard(tag.as_bytes());
        tags[usize::from(shard.get())] = tag;
    }
    tags
}

/// Returns a tag that maps to a data shard in every cluster that has it.
pub(crate) fn shard_tag(shard: ShardId) -> &'static str {
    &SHARD_TAGS[usize::from(shard.get())]
}

/// Returns the key of a data shard's copy of a table's descriptor.
///
/// # Errors
/// Fails if the name is too long.
pub fn descriptor_key(table: &str, shard: ShardId) -> Result<Key, KeyError> {
    Key::new([TABLE_PREFIX, table, DESCRIPTOR, shard_tag(shard), "}"].concat())
}

/// Returns true for a key of any table.
pub fn is_table_key(key: &[u8]) -> bool {
    key.starts_with(TABLE_PREFIX.as_bytes())
}

/// Returns the name of the table that a key or a prefix belongs to.
pub fn table_name(key: &[u8]) -> Option<&str> {
    let name = &split_table_key(key)?.0[TABLE_PREFIX.len()..];
    str::from_utf8(name).ok().filter(|_| name.iter().all(u8::is_ascii_graphic))
}

/// Returns true for a copy of a table's descriptor.
pub fn is_descriptor_key(key: &[u8]) -> bool {
    split_table_key(key).is_some_and(|(_, rest)| rest.starts_with(DESCRIPTOR.as_bytes()))
}

/// Returns true for a key that all tags of its shard share: a descriptor, or a key in a copy of a
/// replicated table. A range within one tag is shared if its start is.
pub fn is_shared_key(key: &[u8]) -> bool {
    is_descriptor_key(key) || copy_tag_position(key).is_some()
}

/// Returns the tag of a data shard's copies of replicated tables.
pub fn copy_tag(shard: ShardId) -> &'static str {
    &COPY_TAGS[usize::from(shard.get())]
}

/// Returns the range of a data shard's copy of a replicated table.
pub(crate) fn copy_range(table: &str, shard: ShardId) -> KeyRange {
    let tag = copy_tag(shard).as_bytes();
    KeyRange::prefix([TABLE_PREFIX.as_bytes(), table.as_bytes(), COPY, tag, b"}/"].concat())
}

/// Returns the shard whose copy of a replicated table contains `key`. Returns `None` for any other
/// key, including one in the copy of a shard that this cluster does not have.
pub fn copy_shard(router: &ShardRouter, key: &[u8]) -> Option<ShardId> {
    let tag = &key[copy_tag_position(key)?];
    Some(router.shard(key)).filter(|shard| copy_tag(*shard).as_bytes() == tag)
}

/// Returns the same key in the copy of `shard`. A key that is not in a copy is unchanged.
pub fn copy_on(key: &Key, shard: ShardId) -> Key {
    let mut bytes = key.as_bytes().to_vec();
    if let Some(tag) = copy_tag_position(&bytes) {
        bytes[tag].copy_from_slice(copy_tag(shard).as_bytes());
    }
    Key::new(bytes).expect("the length is unchanged")
}

/// Returns the counterpart on `shard` of a key in shard 0's copy of a replicated table, or `None`
/// for any other key.
pub(super) fn first_copy_on(key: &[u8], shard: ShardId) -> Option<Key> {
    let is_first = key[copy_tag_position(key)?] == *copy_tag(ShardId::new(0)).as_bytes();
    is_first.then_some(copy_on(&Key::new(key).ok()?, shard))
}

fn copy_tag_position(key: &[u8]) -> Option<Range<usize>> {
    let (table, rest) = split_table_key(key)?;
    let is_closed = rest.strip_prefix(COPY)?.get(COPY_TAG_BYTES..)?.starts_with(b"}/");
    let start = table.len() + COPY.len();
    (is_closed && !table.contains(&b'{')).then_some(start..start + COPY_TAG_BYTES)
}

/// Returns true for the key that logs a row's change during a schema change. These keys do not
/// count toward the limit on writes, so that a call which fits without them also fits with them.
pub fn is_change_marker(key: &[u8]) -> bool {
    split_table_key(key).is_some_and(|(_, rest)| rest.starts_with(b"/log/"))
}

/// Returns true for an entry of an index, or for a cell of a count or sum.
pub(crate) fn is_index_key(key: &[u8]) -> bool {
    split_table_key(key).is_some_and(|(_, rest)| rest.starts_with(b"/index/"))
}

/// Returns the key of a row's shadow, which is the copy that a schema change makes of it. Returns
/// `None` unless `key` is a row.
pub(crate) fn shadow_of_row(key: &[u8]) -> Option<Key> {
    let (table, rest) = split_table_key(key)?;
    Key::new([table, SHADOWS, rest.strip_prefix(ROWS)?].concat()).ok()
}

/// The inverse of [`shadow_of_row`].
pub(crate) fn row_of_shadow(key: &[u8]) -> Option<Key> {
    let (table, rest) = split_table_key(key)?;
    Key::new([table, ROWS, rest.strip_prefix(SHADOWS)?].concat()).ok()
}

/// Returns the tag of a table's row, with its braces.
pub(crate) fn row_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = split_table_key(key)?.1.strip_prefix(ROWS)?;
    let rest = &rest[rest.iter().position(|byte| *byte == b'{')?..];
    Some(&rest[..=rest.iter().position(|byte| *byte == b'}')?])
}

/// Returns the rows with `tag` in the table that contains `key`, and the end of that table. There
/// are two ranges, in order, if the tag can be either an integer or a string.
pub(crate) fn rows_with_tag(key: &[u8], tag: &[u8]) -> Option<(Vec<KeyRange>, Bytes)> {
    let (table, _) = split_table_key(key)?;
    let end = KeyRange::prefix([table, b"/"].concat()).end?;
    let orders = integer_order(tag).into_iter().chain([vec![]]);
    Some((orders.map(|order| KeyRange::prefix([table, ROWS, &order, tag].concat())).collect(), end))
}

/// Returns the bytes that precede an integer tag in a row's key; see `aspen_tables::layout`.
fn integer_order(tag: &[u8]) -> Option<Vec<u8>> {
    let number: i128 = str::from_utf8(tag.get(1..tag.len() - 1)?).ok()?.parse().ok()?;
    let digits = u64::try_from(number.unsigned_abs()).ok()?.to_string();
    let exponent = digits.len() as u8 - 1;
    if number >= 0 {
        return Some(vec![b'a' + exponent]);
    }
    Some([b'Z' - exponent].into_iter().chain(digits.bytes().map(|it| b'9' - it + b'0')).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptor_is_on_its_shard_in_clusters_of_every_size() {
        for router in (1..=SHARDS_MAX).map(|shards| ShardRouter::new(shards).unwrap()) {
            for shard in router.all() {
                let key = descriptor_key("booking", shard).unwrap();
                assert_eq!(router.shard(key.as_bytes()), shard);
                assert!(is_descriptor_key(key.as_bytes()));
            }
        }
        assert!(!is_descriptor_key(b"@table/booking/row/{a}/schema/{1}"));
    }
}
