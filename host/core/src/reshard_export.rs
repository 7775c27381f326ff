//! Reads what a source sends to its targets during a reshard.
//!
//! A source sends the current record of each key that its scan visits, and of each key in its
//! change log since the job began. Guarantees that every export is bounded in size. Out of scope:
//! applying it (`apply/import.rs`), and sending it (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};

use crate::codec::encoded_len;
use crate::entry::{Import, SentPage, Settings};
use crate::ids::{CatalogVersion, ComponentHash, LeaseId, ShardId};
use crate::key::{Key, KeyRange};
use crate::limits::{
    RESHARD_EXPORT_PAGES, RESHARD_PAGE_BYTES, RESHARD_PAGE_KEYS, ROW_OVERHEAD_BYTES,
};
use crate::placement::{LayoutChange, copy_range, tag_hash};
use crate::state::{
    Catalog, CatalogItem, Header, HeldComponents, LeaseImage, Leases, Resharding, Resident,
};
use crate::view::{HostError, Record, View};

/// The records that each target needs.
#[derive(Debug, Default)]
pub struct Export {
    /// Each target's last page, and its size in bytes.
    open: BTreeMap<ShardId, (Import, usize)>,
    full: Vec<(ShardId, Import)>,
}

/// The wanted records among the next keys after the cursor.
pub(crate) struct ExportPage {
    pub records: Vec<(Key, Record)>,
    pub page: SentPage,
}

impl ExportPage {
    /// Visits up to `pages` pages. `copies` returns how many times a key is wanted.
    pub fn read(
        view: &dyn View,
        pages: usize,
        copies: impl Fn(&[u8]) -> usize,
    ) -> Result<Self, HostError> {
        let range = KeyRange { start: Resharding::cursor(view)?, ..KeyRange::backed_up() };
        let mut records = vec![];
        let mut page = SentPage { next: None, keys: 0 };
        let mut bytes = 0;
        view.scan_stored(&range, false, &mut |key, record| {
            if page.keys as usize >= pages * RESHARD_PAGE_KEYS
                || bytes >= pages * RESHARD_PAGE_BYTES
            {
                page.next = Some(key.to_vec().into());
                return false;
            }
            page.keys += 1;
            let copies = copies(key);
            bytes += copies.max(1) * size(key, Some(&record));
            if copies > 0 {
                records.extend(Key::new(key).map(|key| (key, record)));
            }
            true
        })?;
        Ok(Self { records, page })
    }
}

impl Export {
    /// Reads the next pages of the source's scan.
    pub fn of_page(
        view: &dyn View,
        header: &Header,
        change: &LayoutChange,
    ) -> Result<(Self, SentPage), HostError> {
        let copies = |key: &[u8]| change.copies(header.reshard.shard, key).len();
        let ExportPage { records, page } = ExportPage::read(view, RESHARD_EXPORT_PAGES, copies)?;
        let mut export = Self::default();
        for (key, record) in records {
            export.add(header, change, &key, Some(record));
        }
        Ok((export, page))
    }

    /// Reads the first of `keys`, up to the same limit. Also returns how many that is.
    pub fn of_keys(
        view: &dyn View,
        header: &Header,
        change: &LayoutChange,
        keys: &[Key],
    ) -> Result<(Self, usize), HostError> {
        let mut export = Self::default();
        let mut bytes = 0;
        let mut count = 0;
        while let Some(key) =
            keys.get(count).filter(|_| bytes < RESHARD_EXPORT_PAGES * RESHARD_PAGE_BYTES)
        {
            bytes += export.add(header, change, key, view.get(key)?);
            count += 1;
        }
        Ok((export, count))
    }

    /// Returns the total size of the key's copies.
    fn add(
        &mut self,
        header: &Header,
        change: &LayoutChange,
        key: &Key,
        record: Option<Record>,
    ) -> usize {
        let source = header.reshard.shard;
        let size = size(key.as_bytes(), record.as_ref());
        let mut total = 0;
        for (target, copy) in change.copies(source, key.as_bytes()) {
            let new = || (Import { source, as_of: header.revision, ..Import::default() }, 0);
            // A lease has one shard, so it cannot cover a key that is on all of them.
            let lease = |it: &Record| if copy == *key { it.lease } else { LeaseId::NONE };
            let record = record.as_ref().map(|it| Record { lease: lease(it), ..it.clone() });
            let (import, bytes) = self.open.entry(target).or_insert_with(new);
            import.records.push((copy, record));
            *bytes += size;
            total += size;
            if import.records.len() >= RESHARD_PAGE_KEYS || *bytes >= RESHARD_PAGE_BYTES {
                self.full.extend(self.open.remove(&target).map(|(import, _)| (target, import)));
            }
        }
        total
    }

    fn imports(&mut self) -> impl Iterator<Item = &mut Import> {
        self.open.values_mut().map(|it| &mut it.0).chain(self.full.iter_mut().map(|it| &mut it.1))
    }

    /// Returns the entries to propose, each with its target.
    pub fn into_imports(self) -> impl Iterator<Item = (ShardId, Import)> {
        self.full.into_iter().chain(self.open.into_iter().map(|(target, it)| (target, it.0)))
    }

    /// True if a record has a TTL, so that [`Self::add_leases`] is needed.
    pub fn has_ttls(&mut self) -> bool {
        self.imports().any(|import| private_leases(&import.records).next().is_some())
    }

    /// Adds the leases that implement the records' TTLs.
    pub fn add_leases(&mut self, leases: &Leases) {
        for import in self.imports() {
            let images = private_leases(&import.records).filter_map(|lease| leases.get(lease));
            import.leases = images.copied().collect();
            import.leases.sort_by_key(|image| image.lease);
        }
    }
}

/// Returns the approximate size of what every shard has a copy of: the catalog, its components and
/// the replicated tables. `view` must be that of shard 0, from which a new shard gets them.
pub fn shared_bytes(view: &dyn View) -> Result<u64, HostError> {
    let mut bytes = 0;
    let held = HeldComponents::read(view)?;
    let mut components: BTreeSet<ComponentHash> = held.all().collect();
    for item in Catalog::items(view, CatalogVersion::EMPTY)? {
        bytes += encoded_len(&item);
        match &item {
            CatalogItem::Alias(_, alias) => components.extend(alias.components().copied()),
            CatalogItem::Table(name, _) => {
                view.scan(&copy_range(name, Catalog::SHARD), false, &mut |key, record| {
                    bytes += size(key, Some(&record)) + ROW_OVERHEAD_BYTES as usize;
                    true
                })?;
            }
            CatalogItem::Quota(..) | CatalogItem::Retention(_) | CatalogItem::Profile(_) => {}
        }
    }
    for component in &components {
        bytes += view.components().component_size(component)?.unwrap_or_default();
    }
    Ok(bytes as u64)
}

fn size(key: &[u8], record: Option<&Record>) -> usize {
    key.len() + record.map_or(0, |it| it.value.as_bytes().len())
}

fn private_leases(records: &[(Key, Option<Record>)]) -> impl Iterator<Item = LeaseId> {
    let leases = records.iter().filter_map(|(_, record)| Some(record.as_ref()?.lease));
    leases.filter(|lease| *lease != LeaseId::NONE && lease.shard().is_none())
}

/// Returns the shard of a lease under the new layout, or `None` if its keys go to different shards.
/// A lease without keys follows the key for which it was granted.
pub fn lease_target(
    leases: &Leases,
    change: &LayoutChange,
    source: ShardId,
    lease: LeaseId,
) -> Option<ShardId> {
    let mut shards = leases.keys(lease).map(|key| change.to.shard(key.as_bytes()));
    let Some(first) = shards.next() else {
        let stays = if change.to.has(source) { source } else { ShardId::new(0) };
        let anchor =
            leases.get(lease)?.anchor.filter(|it| change.from.shard_of_hash(*it) == source);
        return Some(anchor.map_or(stays, |anchor| change.to.shard_of_hash(anchor)));
    };
    shards.all(|shard| shard == first).then_some(first)
}

/// Returns a lease whose keys would go to different shards, which prevents the switch.
pub fn split_lease(leases: &Leases, change: &LayoutChange, source: ShardId) -> Option<LeaseId> {
    let mut shared = leases.shared().map(|image| image.lease);
    shared.find(|lease| lease_target(leases, change, source, *lease).is_none())
}

/// Returns the settings that a source sends to each target while attempt `sealed_by` has sealed it.
/// They cannot be sent earlier, because the renewals of leases are not in the change log.
pub fn settings(
    resident: &Resident,
    header: &Header,
    change: &LayoutChange,
    sealed_by: u32,
) -> Vec<(ShardId, Settings)> {
    let source = header.reshard.shard;
    let timers_paused = header.timers_paused;
    let new = || Settings { sealed_by, timers_paused, leases: vec![] };
    let mut all = BTreeMap::new();
    for target in change.shards().filter(|it| timers_paused && change.is_target(*it)) {
        all.insert(target, new());
    }
    let mut pages = vec![];
    let leases = &resident.leases;
    for image in leases.shared() {
        let target = lease_target(leases, change, source, image.lease);
        let Some(target) = target.filter(|target| *target != source) else { continue };
        let first = leases.keys(image.lease).next();
        let anchor = first.map(|key| tag_hash(key.as_bytes())).or(image.anchor);
        let page = all.entry(target).or_insert_with(new);
        page.leases.push(LeaseImage { anchor, ..*image });
        if page.leases.len() >= RESHARD_PAGE_KEYS {
            pages.push((target, std::mem::replace(page, new())));
        }
    }
    pages.into_iter().chain(all).collect()
}
