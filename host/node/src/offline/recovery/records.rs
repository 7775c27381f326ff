//! [`RecoveredRecords`]: the records of all surviving replicas, merged in key order.
//!
//! Guarantees that each key occurs once, and comes from its owner if it has one. For the other
//! keys, the merge takes what is left of them: the hidden records of a reshard, the records of an
//! unfinished restore, and the copies of replicated tables. Holds one page of each replica in
//! memory. Out of scope: the catalog, which `aspen-backup` rebuilds.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use aspen_core::ids::{LeaseId, ShardId, Timestamp};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::placement::{copy_tag, descriptor_key, is_descriptor_key, table_name};
use aspen_core::state::{Catalog, LeaseImage, Leases};
use aspen_core::view::{HostError, Item, Record, View};
use aspen_tables::descriptor::Descriptor;
use aspen_tables::layout::{self, COPIES, ROWS};
use bytes::Bytes;

use crate::offline::recovery::Recovered;
use crate::offline::recovery::leases::MergedLeases;
use crate::offline::recovery::replica::RecoveredShard;
use crate::offline::recovery::tables::{Fate, fate, is_settled};

/// The size of the keys and values that are read from a replica at a time. With 256 shards, the
/// pages total 64 MiB.
const PAGE_BYTES: usize = 256 << 10;

/// The TTL of a hidden lease whose own TTL had not reached the target.
const UNKNOWN_TTL_MS: u64 = 600_000;

/// A pass over the recovered records.
pub struct RecoveredRecords<'a> {
    recovered: &'a mut Recovered,
    /// The end of the range.
    end: Option<Bytes>,
    /// The first key that has not been read from each replica, with the replica's position.
    unread: BTreeSet<(Bytes, usize)>,
    /// The records that have been read but not returned.
    pending: BTreeMap<Key, Found>,
    leases: MergedLeases,
    /// These two cache the methods of [`Recovered`].
    is_consistent: bool,
    time: Timestamp,
}

/// A record that a replica supplies.
struct Found {
    record: Record,
    lease: Option<LeaseImage>,
    /// True for a row that exists only in an outdated schema.
    is_lost: bool,
}

impl Recovered {
    /// Starts reading the keys and the internal records.
    ///
    /// # Errors
    /// Fails if the scratch directory cannot be read.
    pub fn records(&mut self) -> io::Result<RecoveredRecords<'_>> {
        let mut records = RecoveredRecords::new(self, KeyRange::backed_up());
        if !records.is_consistent {
            for table in records.recovered.tables.clone().values() {
                records.add_descriptor(table)?;
                records.add_originals(table)?;
            }
        }
        Ok(records)
    }
}

/// Counts the rows of each table and shard that cannot be brought to the latest schema.
pub(super) fn count_lost_rows(
    recovered: &mut Recovered,
) -> io::Result<BTreeMap<(String, ShardId), u64>> {
    let mut counts: BTreeMap<_, u64> = BTreeMap::new();
    let router = recovered.router;
    for (name, table) in recovered.tables.clone() {
        let mut replicas = recovered.shards.iter().chain(&recovered.leftovers);
        let is_uniform = replicas.all(|replica| is_settled(&table, replica.tables.get(&name)));
        if is_uniform || recovered.is_consistent() {
            continue;
        }
        let rows = KeyRange::prefix(layout::prefix(&name, ROWS));
        let mut records = RecoveredRecords::new(recovered, rows);
        while let Some((key, found)) = records.next_found()? {
            if found.is_lost {
                *counts.entry((name.clone(), router.shard(key.as_bytes()))).or_default() += 1;
            }
        }
    }
    Ok(counts)
}

impl<'a> RecoveredRecords<'a> {
    fn new(recovered: &'a mut Recovered, range: KeyRange) -> Self {
        let KeyRange { start, end } = range;
        let replicas = recovered.shards.len() + recovered.leftovers.len();
        RecoveredRecords {
            end,
            unread: (0..replicas).map(|position| (start.clone(), position)).collect(),
            pending: BTreeMap::new(),
            leases: MergedLeases::new(recovered.last_lease),
            is_consistent: recovered.is_consistent(),
            time: recovered.time(),
            recovered,
        }
    }

    /// Returns the next record, or `None` after the last one.
    ///
    /// # Errors
    /// Fails if the scratch directory cannot be read.
    pub fn next_item(&mut self) -> io::Result<Option<Item>> {
        while let Some((key, Found { mut record, lease, is_lost })) = self.next_found()? {
            let shard = self.recovered.router.shard(key.as_bytes());
            // A restore builds the descriptors and the copies of its own layout.
            let is_derived = is_foreign_descriptor(&key, shard)
                || layout::original_key(key.as_bytes()).is_some();
            if is_lost || (!self.is_consistent && is_derived) {
                continue;
            }
            record.lease = lease.map_or(LeaseId::NONE, |lease| self.leases.attach(shard, lease));
            return Ok(Some(Item { key, record }));
        }
        Ok(None)
    }

    /// Returns each shard's leases by ID: those of the records so far, and those without keys.
    pub fn into_leases(mut self) -> BTreeMap<ShardId, BTreeMap<LeaseId, LeaseImage>> {
        for replica in &self.recovered.shards {
            let is_kept = self.recovered.router.has(replica.shard);
            let shard = if is_kept { replica.shard } else { ShardId::new(0) };
            let leases = &replica.state.resident().leases;
            for image in leases.shared().filter(|image| leases.keys(image.lease).next().is_none()) {
                self.leases.add_empty(shard, *image);
            }
        }
        self.leases.into_shards()
    }

    fn next_found(&mut self) -> io::Result<Option<(Key, Found)>> {
        loop {
            // A key is final once every replica has been read past it.
            if let Some((key, _)) = self.pending.first_key_value()
                && self.unread.first().is_none_or(|(next, _)| key.as_bytes() < &next[..])
            {
                return Ok(self.pending.pop_first());
            }
            let Some((start, position)) = self.unread.pop_first() else { return Ok(None) };
            let range = KeyRange { start, end: self.end.clone() };
            if let Some(next) = self.read_page(position, &range)? {
                self.unread.insert((next, position));
            }
        }
    }

    /// Reads the first records of a range from one replica. Returns the key that follows them.
    fn read_page(&mut self, position: usize, range: &KeyRange) -> io::Result<Option<Bytes>> {
        let Self { recovered, pending, is_consistent, time, .. } = self;
        let Recovered { shards, leftovers, owners, tables, .. } = &mut **recovered;
        let replica = match position.checked_sub(shards.len()) {
            Some(position) => &mut leftovers[position],
            None => &mut shards[position],
        };
        let RecoveredShard { state, tables: installed, .. } = replica;

        let read = state.read(|view, resident| -> Result<_, HostError> {
            let (items, next) = scan_page(view, range)?;
            for Item { key, mut record } in items {
                let owner = owners.of_key(key.as_bytes());
                // Without an owner, the latest version wins. A record moves with its revisions.
                let is_superseded = match owner {
                    Some(owner) => owner != position,
                    None => pending
                        .get(&key)
                        .is_some_and(|other| other.record.mod_revision >= record.mod_revision),
                };
                if is_superseded {
                    continue;
                }

                // A reshard's target gets rows before their descriptor, without which nobody can
                // read them. They would only keep the table from being created again.
                let table_name = layout::split(key.as_bytes()).map(|(name, _)| name);
                if owner.is_none() && table_name.is_some_and(|name| !tables.contains_key(name)) {
                    continue;
                }

                let mut is_lost = false;
                if !*is_consistent
                    && let Some((name, _)) = layout::split(key.as_bytes())
                    && let Some(table) = tables.get(name)
                {
                    match fate(view, table, installed.get(name), &key, &record)? {
                        Fate::Kept => {}
                        Fate::Migrated(value) => record.value = value,
                        Fate::Obsolete => continue,
                        Fate::Lost => is_lost = true,
                    }
                }
                let lease = match owner {
                    Some(_) => resident.leases.get(record.lease).copied(),
                    None => restarted(&resident.leases, record.lease, *time),
                };
                pending.insert(key, Found { record, lease, is_lost });
            }
            Ok(next)
        });
        read?.map_err(io::Error::other)
    }

    /// Gives shard 0 the latest descriptor of a table, unless it has that. After a drop, only this
    /// key keeps a later table of the same name from repeating the revisions.
    fn add_descriptor(&mut self, table: &Descriptor) -> io::Result<()> {
        let first = self.recovered.shards.iter().find(|replica| replica.shard == Catalog::SHARD);
        if first.is_some_and(|first| first.tables.get(&table.name) == Some(table)) {
            return Ok(());
        }
        let key = descriptor_key(&table.name, Catalog::SHARD).map_err(io::Error::other)?;
        let value = Value::new(table.encode()).map_err(io::Error::other)?;
        let revision = self.recovered.last_revision.next();
        let record = Record::written(None, value, revision, LeaseId::NONE);
        self.pending.insert(key, Found { record, lease: None, is_lost: false });
        Ok(())
    }

    /// Takes the keys of a replicated table that have no owner from the most recent copy.
    fn add_originals(&mut self, table: &Descriptor) -> io::Result<()> {
        if !table.replicated || self.recovered.missing().is_empty() {
            return Ok(());
        }
        let Recovered { shards, leftovers, owners, .. } = &mut *self.recovered;
        // The copy of a reshard's target may be incomplete, so it is the last resort.
        let replicas = if shards.is_empty() { leftovers } else { shards };
        let settled = replicas
            .iter_mut()
            .filter(|replica| is_settled(table, replica.tables.get(&table.name)));
        let Some(replica) = settled.max_by_key(|replica| (replica.is_complete, replica.time))
        else {
            return Ok(());
        };

        let copy = format!("{COPIES}{{{}}}/", copy_tag(replica.shard));
        let range = KeyRange::prefix(layout::prefix(&table.name, &copy));
        let pending = &mut self.pending;
        let scanned = replica.state.read(|view, _| {
            view.scan_stored(&range, false, &mut |copy, record| {
                if let Some(original) = layout::original_key(copy)
                    && owners.of_key(&original).is_none()
                    && let Ok(key) = Key::new(&original)
                {
                    pending.insert(key, Found { record, lease: None, is_lost: false });
                }
                true
            })
        });
        scanned?.map_err(io::Error::other)
    }
}

/// Returns the first stored records of a range, and the key that follows them.
fn scan_page(view: &dyn View, range: &KeyRange) -> Result<(Vec<Item>, Option<Bytes>), HostError> {
    let mut records = vec![];
    let mut next = None;
    let mut bytes = 0;
    view.scan_stored(range, false, &mut |key, record| {
        if bytes >= PAGE_BYTES {
            next = Some(Bytes::copy_from_slice(key));
            return false;
        }
        bytes += key.len() + record.value.as_bytes().len();
        records.push(Key::new(key).map(|key| Item { key, record }));
        true
    })?;
    let items = records.into_iter().collect::<Result<Vec<_>, _>>();
    Ok((items.map_err(|error| HostError::new("reading a key", error))?, next))
}

/// True for a key of `shard` that is the descriptor of a shard which the layout no longer has.
fn is_foreign_descriptor(key: &Key, shard: ShardId) -> bool {
    is_descriptor_key(key.as_bytes())
        && table_name(key.as_bytes())
            .is_some_and(|name| descriptor_key(name, shard).is_ok_and(|own| own != *key))
}

/// Returns the lease of a record that has no owner. Its expiry time is not known, so it gets its
/// whole TTL from `now`.
fn restarted(leases: &Leases, lease: LeaseId, now: Timestamp) -> Option<LeaseImage> {
    let image = leases.get_stored(lease)?;
    let ttl_ms = if image.ttl_ms > 0 { image.ttl_ms } else { UNKNOWN_TTL_MS };
    Some(LeaseImage { ttl_ms, due: now.after(ttl_ms), ..*image })
}
