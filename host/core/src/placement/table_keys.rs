//! The keys that are reserved for tables, and the placement of table descriptors.
//!
//! Every shard stores a copy of each descriptor as an ordinary key. Guarantees that a shard's key
//! does not depend on the number of shards. Out of scope: the rest of the layout (`aspen-tables`).

use std::sync::LazyLock;

use super::router::ShardRouter;
use crate::ids::ShardId;
use crate::key::{Key, KeyError};
use crate::limits::SHARDS_MAX;

/// The prefix of the keys of all tables.
pub const TABLE_PREFIX: &str = "@table/";

const DESCRIPTOR: &str = "/schema/{";

/// For each shard, the smallest decimal tag that maps to it in the largest cluster. With jump
/// consistent hashing, the tag maps to that shard in every cluster that has it.
static SHARD_TAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let router = ShardRouter::new(SHARDS_MAX).expect("the limit is a valid shard count");
    let mut tags = vec![String::new(); usize::from(SHARDS_MAX)];
    // A test checks that these candidates cover every shard.
    for tag in (0..4096).rev().map(|number: u32| number.to_string()) {
        let shard = router.shard(tag.as_bytes());
        tags[usize::from(shard.get())] = tag;
    }
    tags
});

/// Returns the key of a data shard's copy of a table's descriptor.
///
/// # Errors
/// Fails if the name is too long.
pub fn descriptor_key(table: &str, shard: ShardId) -> Result<Key, KeyError> {
    let tag = &SHARD_TAGS[usize::from(shard.get())];
    Key::new([TABLE_PREFIX, table, DESCRIPTOR, tag, "}"].concat())
}

/// Returns true for a key of any table.
pub fn is_table_key(key: &[u8]) -> bool {
    key.starts_with(TABLE_PREFIX.as_bytes())
}

/// Returns true for a copy of a table's descriptor.
pub fn is_descriptor_key(key: &[u8]) -> bool {
    let Some(rest) = key.strip_prefix(TABLE_PREFIX.as_bytes()) else { return false };
    let name = rest.iter().take_while(|byte| **byte != b'/').count();
    rest[name..].starts_with(DESCRIPTOR.as_bytes())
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
