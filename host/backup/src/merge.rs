//! Reads a backup as of a point in time by merging a full backup with later changes.
//!
//! ```text
//! changes, newest first   b = 3 | a removed | b = 2      the first change read for a key wins
//! full backup             a = 1 | b = 1 | c = 1          supplies the unchanged keys
//! ```
//!
//! Guarantees that each key is emitted once. Keys are grouped into batches, called parts, that are
//! proposed to their shard's log. Keys changed since the full backup are held in memory, but their
//! values are not. Out of scope: the new cluster (`restore.rs`).

use std::collections::{BTreeMap, HashMap};
use std::time::{SystemTime, UNIX_EPOCH};

use aspen_client::{Error, ErrorKind};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::Image;
use aspen_core::entry::RestoredPart;
use aspen_core::ids::{LeaseId, Name, Revision, ShardId, Timestamp};
use aspen_core::key::{Key, Value, is_internal};
use aspen_core::placement::{ShardRouter, descriptor_key, is_descriptor_key, table_name};
use aspen_core::state::{Catalog, CatalogItem, LeaseImage};
use aspen_core::view::{Alias, Record};

use super::changes::{SavedChange, SavedSet};
use super::error::*;
use super::hash::RecordsHash;
use super::manifest::{Manifest, Totals};
use super::part::{LeaseEntry, MISSING_LEASE, PartReader};
use super::restore_point::RestorePoint;

/// Total size of keys and values, in bytes, at which a part is proposed to the shard's log.
const PART_BYTES: usize = 1 << 20;

/// Number of records at which a part is proposed to the shard's log.
const PART_RECORDS: usize = 4_096;

/// Number of leases at which a part is proposed to the shard's log. Only leases that are sent
/// separately from their keys are counted.
const PART_LEASES: usize = 32_768;

/// A record, and its lease as of the restore time.
type Leased<T> = (T, Option<LeaseEntry>);

/// The keys that changed since the full backup. A key maps to its newest state while its value has
/// yet to be found in an older change.
#[derive(Default)]
struct ChangedKeys(HashMap<Key, Option<Box<Leased<Image>>>>);

impl ChangedKeys {
    /// Processes a change to `key`, whose state after it was `after`. Changes must be supplied from
    /// newest to oldest. Returns the key's record as of the restore time, if the key existed then
    /// and this change supplies its value.
    fn older(&mut self, key: &Key, after: Option<Leased<Image>>) -> Option<Leased<Record>> {
        match self.0.get_mut(key) {
            // The value comes from an older change; later ones only changed the key's lease.
            Some(newest) => {
                let value = after?.0.value?;
                with_value(*newest.take()?, value)
            }
            None => {
                let waiting = after.as_ref().filter(|(image, _)| image.value.is_none());
                self.0.insert(key.clone(), waiting.cloned().map(Box::new));
                let (image, lease) = after?;
                Some((image.record()?, lease))
            }
        }
    }

    /// Processes a record from the full backup.
    fn oldest(&mut self, key: &Key, saved: Leased<Record>) -> Option<Leased<Record>> {
        match self.0.remove(key) {
            Some(newest) => with_value(*newest?, saved.0.value),
            None => Some(saved),
        }
    }
}

fn with_value((image, lease): Leased<Image>, value: Value) -> Option<Leased<Record>> {
    Some((Image { value: Some(value), ..image }.record()?, lease))
}

/// The result of reading a backup.
#[derive(Debug, Default)]
pub struct Read {
    pub totals: Totals,
    /// The number of records that are not internal.
    pub application_keys: u64,
    pub hash: RecordsHash,
    /// The aliases of the catalog.
    pub aliases: BTreeMap<Name, Alias>,
    /// The descriptors that belong to other shards than the new ones. The catalog would not replace
    /// that of a dropped table.
    pub outdated_descriptors: Vec<Key>,
}

/// The starting values for a restored cluster's revision and lease counters.
///
/// The old cluster kept running after the backup, so clients may hold newer revisions and leases.
/// Those revisions and leases must not be valid in the new cluster, so both counters are bumped, as
/// with etcd's `--bump-revision`. The new values also derive from the clock, so a second restore of
/// the same backup skips past the values used by the first restore.
#[derive(Clone, Copy, Debug)]
pub struct Floors {
    pub revision: Revision,
    pub lease: LeaseId,
}

impl Floors {
    /// The minimum amount by which the counters are increased, in case the clock is wrong. etcd's
    /// manual recommends the same value.
    const JUMP: u64 = 1_000_000_000;
    /// 2026-01-01, in milliseconds since 1970. The simulator's clock is in 2022, so it uses 2021.
    const EPOCH_MS: u64 = if cfg!(madsim) { 1_609_459_200_000 } else { 1_767_225_600_000 };
    /// The rates at which the starting values grow with the clock. They exceed what any shard can
    /// sustain. Even so, revisions stay below 2^53 for 285 years, and lease numbers fit in 48 bits
    /// for 89 years.
    const REVISIONS_PER_MS: u64 = 1_000;
    const LEASES_PER_MS: u64 = 100;

    /// Returns the starting counter values for restoring `restore_point` at the current time.
    pub fn of(restore_point: &RestorePoint) -> Floors {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Floors::at(&restore_point.manifest, (now as u64).max(restore_point.time.get()))
    }

    fn at(manifest: &Manifest, now: u64) -> Floors {
        let ms = now.saturating_sub(Self::EPOCH_MS);
        let age = now.saturating_sub(manifest.time);
        let saved = manifest.content.values().map(|shard| shard.revision);
        let last_revision = saved.fold(manifest.last_revision, u64::max);
        let revision = Self::floor(last_revision, Self::REVISIONS_PER_MS, ms, age);
        let lease = Self::floor(manifest.last_lease, Self::LEASES_PER_MS, ms, age);
        Floors { revision: Revision::new(revision), lease: LeaseId::new(lease).number() }
    }

    /// Returns the start of a counter that was at `last` in a backup that is `age` ms old. The jump
    /// may lead the clock by hours, so it must also grow between two restores of that backup.
    fn floor(last: u64, per_ms: u64, ms: u64, age: u64) -> u64 {
        let jumped = last.saturating_add(Self::JUMP).saturating_add(age.saturating_mul(per_ms));
        jumped.max(ms.saturating_mul(per_ms))
    }
}

/// Receives a part for a shard. Returns false to stop reading.
pub type PartSink = Box<dyn Fn(ShardId, RestoredPart) -> bool + Send>;

/// Reads the records of all shards, and sends them in parts.
pub struct Reader {
    restore_point: RestorePoint,
    router: ShardRouter,
    /// True if the new cluster has the layout of both the full backup and all its changes.
    is_same: bool,
    /// The new cluster's starting counters.
    floors: Floors,
    /// The leases of the full backup, as of the restore time.
    leases: BTreeMap<(ShardId, LeaseId), LeaseEntry>,
    /// The last lease number assigned on each shard.
    next_lease: BTreeMap<ShardId, LeaseId>,
    /// The ids of shared leases on the shards of the new cluster.
    renumbered: BTreeMap<(LeaseId, ShardId), LeaseId>,
    /// Parts read but not yet sent.
    parts: BTreeMap<ShardId, (RestoredPart, usize)>,
    sink: PartSink,
    read: Read,
}

impl Reader {
    /// Creates a reader for a cluster sharded by `router`.
    pub fn new(
        restore_point: RestorePoint,
        router: ShardRouter,
        floors: Floors,
        sink: PartSink,
    ) -> Reader {
        let is_same =
            router.shards() == restore_point.manifest.shards && !restore_point.spans_reshard();
        let (leases, next_lease, renumbered, parts, read) = Default::default();
        Reader {
            restore_point,
            router,
            is_same,
            floors,
            leases,
            next_lease,
            renumbered,
            parts,
            sink,
            read,
        }
    }

    /// Reads the entire backup.
    pub fn read(mut self) -> Result<Read, BackupError> {
        self.read_leases()?;
        // With another layout, a lease without keys has no shard.
        if self.is_same {
            self.add_empty_leases()?;
        }
        let mut changed = ChangedKeys::default();
        let time = self.restore_point.time;
        let base = Timestamp::new(self.restore_point.manifest.time);
        for segment in std::mem::take(&mut self.restore_point.segments) {
            for part in segment.changes.iter().rev() {
                let mut reader = PartReader::open(&self.restore_point.changes, part)?;
                let mut sets = vec![];
                while let Some(set) = reader.change_set()? {
                    sets.push(set);
                }
                for set in sets.into_iter().rev() {
                    if base < set.time && set.time <= time {
                        self.change(&mut changed, set)?;
                    }
                }
            }
        }
        for (shard, content) in std::mem::take(&mut self.restore_point.manifest.content) {
            let shard = ShardId::new(shard);
            let mut hash = RecordsHash::default();
            for part in &content.records {
                let mut reader = PartReader::open(&self.restore_point.base, part)?;
                while let Some((key, record)) = reader.record()? {
                    hash.add(&key, &record);
                    let lease = self.leases.get(&(shard, record.lease)).copied();
                    if lease.is_none() && record.lease != LeaseId::NONE {
                        return reader.corrupt(MISSING_LEASE);
                    }
                    if let Some(record) = changed.oldest(&key, (record, lease)) {
                        self.add(key, record)?;
                    }
                }
            }
            hash.ensure_matches(&self.restore_point.base, shard.get(), &content)?;
        }
        let shards: Vec<ShardId> = self.parts.keys().copied().collect();
        shards.into_iter().try_for_each(|shard| self.send(shard))?;
        Ok(self.read)
    }

    fn change(&mut self, changed: &mut ChangedKeys, set: SavedSet) -> Result<(), BackupError> {
        for (key, change) in set.changes.into_iter().rev() {
            let after = match change {
                SavedChange::Written(image, lease) => {
                    Some((image, lease.map(|lease| self.as_of_time(lease, set.time.get()))))
                }
                SavedChange::Removed => None,
            };
            if let Some(record) = changed.older(&key, after) {
                self.add(key, record)?;
            }
        }
        Ok(())
    }

    /// Reads the leases of the full backup.
    fn read_leases(&mut self) -> Result<(), BackupError> {
        for (shard, content) in &self.restore_point.manifest.content {
            let Some(part) = &content.leases else { continue };
            let mut reader = PartReader::open(&self.restore_point.base, part)?;
            while let Some(lease) = reader.lease()? {
                let lease = self.as_of_time(lease, self.restore_point.manifest.time);
                self.leases.insert((ShardId::new(*shard), lease.lease), lease);
            }
        }
        Ok(())
    }

    /// Adds the leases without keys that are known to have existed at the restore time. The holder
    /// of a lease that had ended, or that was granted later, must not be able to renew it.
    fn add_empty_leases(&mut self) -> Result<(), BackupError> {
        let leases = if self.restore_point.segments.is_empty() {
            let known = self.leases.iter().filter(|(_, lease)| lease.needs_no_keys);
            known.map(|((shard, _), lease)| (*shard, *lease)).collect()
        } else {
            self.empty_leases_of_segments()?
        };
        for (shard, lease) in leases {
            self.part(shard).0.leases.push(image(&lease));
            if self.part(shard).0.leases.len() >= PART_LEASES {
                self.send(shard)?;
            }
        }
        Ok(())
    }

    /// Returns the leases of the newest segment that were granted by the restore time.
    fn empty_leases_of_segments(&self) -> Result<Vec<(ShardId, LeaseEntry)>, BackupError> {
        // The shard of each lease that was granted by then. A reshard before the full backup may
        // have moved a lease from the shard in its ID.
        let shared = self.leases.keys().filter(|(_, lease)| lease.shard().is_some());
        let mut shards: HashMap<_, _> = shared.map(|(shard, lease)| (*lease, *shard)).collect();

        // After a restart, a continuous backup does not read the times that it had saved before.
        let mut newest = vec![];
        for segment in self.restore_point.segments.iter().rev() {
            newest.clear();
            let Some(part) = &segment.leases else { continue };
            let mut reader = PartReader::open(&self.restore_point.changes, part)?;
            while let Some((granted, entry)) = reader.empty_lease()? {
                if granted <= self.restore_point.time
                    && let Some(shard) = entry.lease.shard().filter(|it| self.router.has(*it))
                {
                    shards.entry(entry.lease).or_insert(shard);
                }
                newest.push(entry);
            }
        }
        Ok(newest.into_iter().filter_map(|it| Some((*shards.get(&it.lease)?, it))).collect())
    }

    fn add(&mut self, key: Key, leased: Leased<Record>) -> Result<(), BackupError> {
        let (mut record, mut lease) = leased;
        let shard = self.router.shard(key.as_bytes());
        if !self.is_same {
            if is_descriptor_key(key.as_bytes()) && !is_first_descriptor(&key) {
                self.read.outdated_descriptors.push(key.clone());
            }
            (record.create_revision, record.mod_revision) =
                (self.floors.revision, self.floors.revision);
            if let Some(lease) = &mut lease {
                let last = self.next_lease.entry(shard).or_insert(self.floors.lease);
                let is_private = lease.is_private();
                let mut new = || {
                    *last = last.next();
                    if is_private { *last } else { last.on(shard) }
                };
                lease.lease = if is_private {
                    new()
                } else {
                    *self.renumbered.entry((lease.lease, shard)).or_insert_with(new)
                };
                record.lease = lease.lease;
            }
        }
        if let Some(CatalogItem::Alias(name, alias)) = CatalogItem::of_record(&key, &record.value) {
            self.read.aliases.insert(name, alias);
        }
        self.read.totals.keys += 1;
        self.read.application_keys += u64::from(!is_internal(key.as_bytes()));
        self.read.totals.bytes += self.read.hash.add(&key, &record);
        let bytes = key.as_bytes().len() + record.value.as_bytes().len();
        let (part, size) = self.part(shard);
        if let Some(lease) = lease
            && part.leases.last().is_none_or(|last| last.lease != lease.lease)
        {
            part.leases.push(image(&lease));
        }
        part.revision = part.revision.max(record.mod_revision);
        part.records.push((key, record));
        *size += bytes;
        if *size >= PART_BYTES || part.records.len() >= PART_RECORDS {
            self.send(shard)?;
        }
        Ok(())
    }

    /// Converts a lease's remaining time as of `saved` to its remaining time as of the restore
    /// time. A TTL that was due by then has none left, even if an outage had delayed its expiry.
    fn as_of_time(&self, lease: LeaseEntry, saved: u64) -> LeaseEntry {
        let due = saved.saturating_add(lease.left_ms);
        // A shard's time may be ahead of the commit time of a cross-shard transaction.
        let left_ms = due.saturating_sub(self.restore_point.time.get()).min(lease.ttl_ms);
        LeaseEntry { left_ms, ..lease }
    }

    fn part(&mut self, shard: ShardId) -> &mut (RestoredPart, usize) {
        self.parts.entry(shard).or_default()
    }

    fn send(&mut self, shard: ShardId) -> Result<(), BackupError> {
        let Some((part, _)) = self.parts.remove(&shard) else { return Ok(()) };
        // The receiver is gone if a part was rejected; that error is reported instead.
        if (self.sink)(shard, part) {
            Ok(())
        } else {
            Err(Error::new(ErrorKind::Internal, "restore stopped unexpectedly").into())
        }
    }
}

/// Converts a lease for the new cluster. Leases that clients keep alive get their full TTL again,
/// because clients need time to find the new cluster.
fn image(lease: &LeaseEntry) -> LeaseImage {
    let is_private = lease.is_private();
    let LeaseEntry { lease, ttl_ms, left_ms, owner, needs_no_keys: _ } = *lease;
    let left_ms = if is_private { left_ms } else { ttl_ms };
    let left_ms = if is_injected(Bug::EndLeases) { 0 } else { left_ms };
    LeaseImage {
        lease,
        ttl_ms,
        due: RestoredPart::DUE.after(left_ms),
        is_private,
        owner,
        anchor: None,
    }
}

/// Returns true for shard 0's copy of a descriptor, which every layout has.
fn is_first_descriptor(key: &Key) -> bool {
    let name = table_name(key.as_bytes());
    name.is_some_and(|name| descriptor_key(name, Catalog::SHARD).is_ok_and(|first| first == *key))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::files::{Files, Keys};

    #[test]
    fn two_restores_of_a_restored_cluster_start_at_different_counters() {
        let files = Files::new(Path::new("unused"), Keys::default());
        let time = Floors::EPOCH_MS + 100 * 86_400_000;
        let mut manifest = Manifest::new(&files, 7, 1, Timestamp::new(time));
        let restored = Floors::at(&manifest, time);
        manifest.last_revision = restored.revision.get();
        manifest.last_lease = restored.lease.get();

        let first = Floors::at(&manifest, time + 1_000);
        let second = Floors::at(&manifest, time + 2_000);
        assert!(first.lease.get() >= manifest.last_lease + Floors::JUMP);
        assert_eq!(second.lease.get() - first.lease.get(), 1_000 * Floors::LEASES_PER_MS);
        assert_eq!(second.revision.get() - first.revision.get(), 1_000 * Floors::REVISIONS_PER_MS);
    }
}
