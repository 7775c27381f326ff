//! [`MergedLeases`]: the leases of the recovered records, by their shards in the recovered layout.
//!
//! Guarantees that the lease of every record is on that record's shard, and that no ID stands for
//! two leases. A lease keeps its ID unless replicas of different layouts disagree about it.

use std::collections::BTreeMap;

use aspen_core::ids::{LeaseId, ShardId};
use aspen_core::state::LeaseImage;

/// The leases that have been placed so far.
#[derive(Debug, Default)]
pub(super) struct MergedLeases {
    by_shard: BTreeMap<ShardId, BTreeMap<LeaseId, LeaseImage>>,
    /// For each lease that clients refer to, its ID on each shard that has keys of it.
    shared: BTreeMap<LeaseId, BTreeMap<ShardId, LeaseId>>,
    /// The highest lease number in use.
    last: LeaseId,
}

impl MergedLeases {
    /// Creates an empty set. No replica has issued a number above `last`.
    pub fn new(last: LeaseId) -> MergedLeases {
        MergedLeases { last, ..MergedLeases::default() }
    }

    /// Places the lease of a key of `shard`, and returns its ID there.
    pub fn attach(&mut self, shard: ShardId, image: LeaseImage) -> LeaseId {
        let leases = self.by_shard.entry(shard).or_default();
        let mut lease = image.lease;
        if image.is_private {
            // Each replica has numbered its TTLs by itself.
            if leases.contains_key(&lease) {
                self.last = self.last.next();
                lease = self.last;
            }
        } else {
            let ids = self.shared.entry(image.lease).or_default();
            if let Some(placed) = ids.get(&shard) {
                return *placed;
            }
            // A lease has one shard, so its keys on any other get a lease of their own.
            if !ids.is_empty() {
                self.last = self.last.next();
                lease = self.last.on(shard);
            }
            ids.insert(shard, lease);
        }
        leases.insert(lease, LeaseImage { lease, ..image });
        lease
    }

    /// Places a lease that has no keys, unless it has a shard already.
    pub fn add_empty(&mut self, shard: ShardId, image: LeaseImage) {
        if !self.shared.contains_key(&image.lease) {
            self.attach(shard, image);
        }
    }

    /// Returns the leases of each shard that has any.
    pub fn into_shards(self) -> BTreeMap<ShardId, BTreeMap<LeaseId, LeaseImage>> {
        self.by_shard
    }
}
