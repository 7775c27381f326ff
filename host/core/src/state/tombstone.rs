//! Tombstones: recently deleted keys and the revisions that deleted them.
//!
//! A range read asserts "no key here changed since revision r". A live key's record holds the
//! revision of its last change; tombstones hold the deletion revisions of the [`TOMBSTONES_MAX`]
//! most recently deleted keys. Deletions at or before the horizon are discarded, so an older range
//! read cannot be validated and is rejected. All of this depends only on the log, so replicas
//! agree.
//!
//! Tombstones are held in memory; [`Tombstones::take_changes`] returns the changes to persist with
//! the batch.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::Revision;
use crate::key::{Key, KeyRange};
use crate::limits::TOMBSTONES_MAX;

/// A shard's recently deleted keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tombstones {
    by_key: BTreeMap<Key, Revision>,
    by_age: BTreeSet<(Revision, Key)>,
    horizon: Revision,
    changed: TombstoneChanges,
}

/// Changes to persist: keys and their deletion revisions. `None` means that the key was recreated
/// or its tombstone was discarded.
pub type TombstoneChanges = BTreeMap<Key, Option<Revision>>;

impl Tombstones {
    /// Records that `key` was removed at `revision`. Evicts the oldest tombstone if there are too
    /// many.
    pub fn record(&mut self, key: &Key, revision: Revision) {
        self.restore(key.clone(), revision);
        self.changed.insert(key.clone(), Some(revision));
        while self.by_key.len() > TOMBSTONES_MAX {
            let (oldest, key) = self.by_age.pop_first().expect("the count exceeds the limit");
            self.horizon = self.horizon.max(oldest);
            self.by_key.remove(&key);
            self.changed.insert(key, None);
        }
    }

    /// Removes the tombstone for `key`, which has been recreated.
    pub fn raise(&mut self, key: &Key) {
        if let Some(revision) = self.by_key.remove(key) {
            self.by_age.remove(&(revision, key.clone()));
            self.changed.insert(key.clone(), None);
        }
    }

    /// Discards the tombstones up to `horizon`.
    pub fn compact(&mut self, horizon: Revision) {
        self.horizon = self.horizon.max(horizon);
    }

    /// Returns the revision up to which tombstones may have been discarded.
    pub fn horizon(&self) -> Revision {
        self.horizon
    }

    /// Returns the revision at which a key was deleted, if its tombstone is still retained.
    pub fn removed(&self, key: &Key) -> Option<Revision> {
        self.by_key.get(key).copied()
    }

    /// Returns the deleted keys in a non-empty range, in order.
    pub fn range(&self, range: &KeyRange) -> impl Iterator<Item = (&Key, Revision)> {
        let removed = self.by_key.range::<[u8], _>(range.bounds());
        removed.map(|(key, revision)| (key, *revision))
    }

    /// Takes the pending changes. Must run in constant time, because it blocks the apply loop and
    /// there may be 100,000 changes.
    pub fn take_changes(&mut self) -> TombstoneChanges {
        std::mem::take(&mut self.changed)
    }

    /// Restores a stored tombstone.
    pub fn restore(&mut self, key: Key, revision: Revision) {
        if let Some(before) = self.by_key.insert(key.clone(), revision) {
            self.by_age.remove(&(before, key.clone()));
        }
        self.by_age.insert((revision, key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicting_the_oldest_tombstone_advances_the_horizon() {
        let mut tombstones = Tombstones::default();
        let key = |n: usize| Key::try_from(format!("{n:06}").as_str()).unwrap();
        for n in 1..=TOMBSTONES_MAX {
            tombstones.record(&key(n), Revision::new(n as u64));
        }
        assert_eq!(tombstones.horizon(), Revision::default());
        tombstones.record(&key(0), Revision::new(90_000));
        assert_eq!(tombstones.horizon(), Revision::new(1));
        assert_eq!(tombstones.removed(&key(1)), None);
        tombstones.raise(&key(2));
        assert_eq!(tombstones.removed(&key(2)), None);
        tombstones.take_changes();
        tombstones.record(&key(1), Revision::new(90_001));
        assert_eq!(tombstones.horizon(), Revision::new(1), "below the limit");
        tombstones.record(&key(2), Revision::new(90_002));
        tombstones.raise(&key(2));
        let changes = [(key(1), Some(Revision::new(90_001))), (key(2), None), (key(3), None)];
        assert_eq!(tombstones.take_changes(), changes.into());
    }
}
