//! [`DescriptorCache`]: the table descriptors that calls have read from other nodes.
//!
//! A call reads a table's descriptor on each shard before it reads a row there, which would double
//! its round trips. Only a call's first run uses the cache. Its prepare validates the descriptor
//! like any other read, so an outdated entry costs one attempt, which then removes the entry.

use std::collections::BTreeMap;

use aspen_core::codec::encoded_len;
use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::ids::ShardId;
use aspen_core::key::Key;
use aspen_core::placement::is_descriptor_key;
use aspen_core::sync::Mutex;

use crate::limits::{CACHED_DESCRIPTOR_BYTES_MAX, CACHED_DESCRIPTORS_MAX};

/// The cache of one node. A descriptor's key identifies its shard.
#[derive(Default)]
pub struct DescriptorCache(Mutex<BTreeMap<Key, Fetched>>);

impl DescriptorCache {
    /// Returns the key if the fetches read one descriptor and nothing else.
    pub fn key_of(fetches: &[(ShardId, Fetch)]) -> Option<&Key> {
        let [(_, Fetch::Keys(keys))] = fetches else { return None };
        keys.first().filter(|key| keys.len() == 1 && is_descriptor_key(key.as_bytes()))
    }

    pub fn get(&self, key: &Key) -> Option<Fetched> {
        self.0.lock().get(key).cloned()
    }

    pub fn insert(&self, key: Key, fetched: &Fetched) {
        let mut all = self.0.lock();
        if all.len() >= CACHED_DESCRIPTORS_MAX {
            all.clear();
        }
        if encoded_len(fetched) <= CACHED_DESCRIPTOR_BYTES_MAX {
            all.insert(key, fetched.clone());
        }
    }

    /// Removes a key that has changed, if it is cached.
    pub fn remove(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}
