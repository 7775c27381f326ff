//! [`Owners`]: which surviving replica supplies each key.
//!
//! ```text
//! layout 1, 3 shards   s0 absent    s1 here     s2 absent
//! layout 0, 2 shards   s0 here      s1 absent
//!
//! keys of s0 and s1        from s0 under layout 0, and from s1 under layout 1
//! keys moved s0 -> s2      from s0 under layout 0
//! keys moved s1 -> s2      missing
//! ```
//!
//! A replica has every key that it owns under its own layout, as of its own time. A key is taken
//! from the latest layout under which its shard has survived. Out of scope: which replicas qualify
//! (`reshards.rs`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use aspen_core::ids::{NodeId, ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::state::Ownership;

use crate::offline::recovery::replica::RecoveredShard;

/// The layouts of a list of replicas, latest first, each with the positions of its replicas.
#[derive(Debug)]
pub(super) struct Owners(Vec<(ShardRouter, BTreeMap<ShardId, usize>)>);

/// What is recovered of the keys of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// Every acknowledged write.
    Complete,
    /// Every write before the time at which the replica on this node ends.
    Before(Timestamp, NodeId),
    /// Some or all of the keys have no owner.
    Missing,
}

impl Owners {
    pub fn of(replicas: &[RecoveredShard]) -> Owners {
        Owners::new(replicas.iter().map(RecoveredShard::ownership))
    }

    pub fn new(all: impl Iterator<Item = Ownership>) -> Owners {
        let mut layouts = BTreeMap::new();
        for (position, Ownership { router, shard }) in all.enumerate() {
            let layout = layouts.entry(Reverse(router.layout()));
            let (_, positions) = layout.or_insert_with(|| (router, BTreeMap::new()));
            positions.insert(shard, position);
        }
        Owners(layouts.into_values().collect())
    }

    /// Returns the latest layout, unless there are no replicas.
    pub fn latest(&self) -> Option<ShardRouter> {
        self.0.first().map(|(router, _)| *router)
    }

    /// Returns the position of the replica that supplies a key.
    pub fn of_key(&self, key: &[u8]) -> Option<usize> {
        self.0.iter().find_map(|(router, positions)| positions.get(&router.shard(key)).copied())
    }

    /// Returns every result that [`Self::of_key`] can have.
    pub fn of_all_keys(&self) -> BTreeSet<Option<usize>> {
        self.of_keys_in(Ownership { router: ShardRouter::default(), shard: ShardId::new(0) })
    }

    /// Returns what `replicas` have of the keys that `shard` owns under `router`.
    pub fn coverage(
        &self,
        replicas: &[RecoveredShard],
        router: ShardRouter,
        shard: ShardId,
    ) -> Coverage {
        let mut ends = vec![];
        for position in self.of_keys_in(Ownership { router, shard }) {
            let Some(position) = position else { return Coverage::Missing };
            let replica = &replicas[position];
            if !replica.is_complete {
                ends.push((replica.time, replica.node));
            }
        }
        match ends.into_iter().min() {
            Some((time, node)) => Coverage::Before(time, node),
            None => Coverage::Complete,
        }
    }

    /// Returns the results of [`Self::of_key`] for the keys of one shard under any layout.
    pub fn of_keys_in(&self, keys: Ownership) -> BTreeSet<Option<usize>> {
        let mut found = BTreeSet::new();
        self.search(0, &mut vec![keys], &mut found);
        found
    }

    /// Adds the owners of the keys that all shards of `path` share, from layout number `depth` of
    /// the list.
    fn search(&self, depth: usize, path: &mut Vec<Ownership>, found: &mut BTreeSet<Option<usize>>) {
        let Some((router, positions)) = self.0.get(depth) else {
            found.insert(None);
            return;
        };
        for shard in router.all() {
            let next = Ownership { router: *router, shard };
            if !path.iter().all(|earlier| share_keys(*earlier, next)) {
                continue;
            }
            if let Some(position) = positions.get(&shard) {
                found.insert(Some(*position));
            } else {
                path.push(next);
                self.search(depth + 1, path, found);
                path.pop();
            }
        }
    }
}

/// True if a key can belong to both. As the shard count grows, a jump consistent hash either keeps
/// a key in place or moves it to any of the new shards. Several shards therefore share keys if each
/// pair does.
fn share_keys(one: Ownership, other: Ownership) -> bool {
    one.shard == other.shard || !one.router.has(other.shard) || !other.router.has(one.shard)
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::LayoutId;

    use super::*;

    #[test]
    fn owners_of_a_shard_are_exactly_those_of_its_keys() {
        let routers = [(0, 2), (1, 4), (3, 3)].map(|(layout, shards)| {
            ShardRouter::new(shards).unwrap().with_layout(LayoutId::new(layout))
        });
        let mut all = vec![];
        for router in routers {
            all.extend(router.all().map(|shard| Ownership { router, shard }));
        }
        let keys: Vec<_> = (0..300_u32).map(u32::to_be_bytes).collect();

        for subset in 0..1_u32 << all.len() {
            let surviving = all.iter().enumerate().filter(|(bit, _)| subset & (1 << bit) != 0);
            let owners = Owners::new(surviving.map(|(_, ownership)| *ownership));
            for shard in routers[2].all() {
                let ownership = Ownership { router: routers[2], shard };
                let own = keys.iter().filter(|key| ownership.has(&key[..]));
                let expected: BTreeSet<_> = own.map(|key| owners.of_key(key)).collect();
                assert_eq!(owners.of_keys_in(ownership), expected, "{shard} of {owners:?}");
            }
        }
    }
}
