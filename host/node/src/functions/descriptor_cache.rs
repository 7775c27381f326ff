//! [`DescriptorCache`]: the table descriptors that calls have read from other nodes.
//!
//! A call reads a table's descriptor on each shard before it reads a row there, which would double
//! its round trips. Only a call's first run uses the cache. Its prepare validates the descriptor
//! like any other read, so an outdated entry costs one attempt, which then removes the entry.

use std::collections::BTreeMap;

use aspen_core::codec::encoded_len;
use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::key::Key;
use aspen_core::placement::is_descriptor_key;
use aspen_core::sync::Mutex;

/// Maximum number of table descriptors of other nodes' shards that a node caches for its calls.
const CACHED_DESCRIPTORS_MAX: usize = 1024;

/// The largest descriptor that is cached, so that the cache takes at most 16 MiB.
const CACHED_DESCRIPTOR_BYTES_MAX: usize = 16 << 10;

/// The cache of one node. A descriptor's key identifies its shard. A shard that a reshard adds
/// gets the descriptor with shard 0's revision, so a revision identifies it only within a layout.
#[derive(Default)]
pub struct DescriptorCache(Mutex<BTreeMap<Key, (LayoutId, Fetched)>>);

impl DescriptorCache {
    /// Returns the key if the fetches read one descriptor and nothing else.
    pub fn key_of(fetches: &[(ShardId, Fetch)]) -> Option<&Key> {
        let [(_, Fetch::Keys(keys))] = fetches else { return None };
        keys.first().filter(|key| keys.len() == 1 && is_descriptor_key(key.as_bytes()))
    }

    pub fn get(&self, layout: LayoutId, key: &Key) -> Option<Fetched> {
        self.0.lock().get(key).filter(|it| it.0 == layout).map(|it| it.1.clone())
    }

    pub fn insert(&self, layout: LayoutId, key: Key, fetched: &Fetched) {
        let mut all = self.0.lock();
        if all.len() >= CACHED_DESCRIPTORS_MAX {
            all.clear();
        }
        if encoded_len(fetched) <= CACHED_DESCRIPTOR_BYTES_MAX {
            all.insert(key, (layout, fetched.clone()));
        }
    }

    /// Removes a key that has changed, if it is cached.
    pub fn remove(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}
