//! [`Model`]: the reference implementation of the state, using plain in-memory maps.
//!
//! Used by property tests, the native function test harness and diskless setups. Out of scope:
//! durability and batching; every change is visible immediately.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::change::ChangeSet;
use crate::ids::{ComponentHash, LeaseId, Name, Revision};
use crate::key::{Key, KeyRange};
use crate::placement::ShardRouter;
use crate::state::catalog::HeldComponents;
use crate::state::resident::Resident;
use crate::state::shard::{Header, State};
use crate::state::tombstone::Tombstones;
use crate::view::{Alias, Components, HostError, Record, View};

/// A shard's state in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    records: BTreeMap<Key, Record>,
    /// Newest first.
    tombstones: VecDeque<(Key, Revision)>,
    components: BTreeMap<ComponentHash, Bytes>,
    aliases: BTreeMap<Name, Arc<Alias>>,
    header: Header,
    resident: Resident,
    changes: BTreeMap<Revision, ChangeSet>,
}

impl Model {
    /// An empty shard.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty shard of a cluster whose first layout is `router`.
    pub fn with_router(router: ShardRouter) -> Self {
        Self { header: Header { router, ..Header::default() }, ..Self::default() }
    }

    /// Returns the change sets after `revision` that are kept, oldest first.
    pub fn changes(&self, revision: Revision) -> impl Iterator<Item = &ChangeSet> {
        let after = revision.max(self.resident.change_log.horizon());
        self.changes.range(after.next()..).map(|(_, set)| set)
    }

    /// Checks the invariants after an entry.
    pub fn check(&self) {
        for (key, record) in &self.records {
            assert!(record.version.get() >= 1, "{key}: version of a present key");
            assert!(record.create_revision <= record.mod_revision, "{key}: created after change");
            let is_past =
                record.mod_revision <= self.header.revision || self.header.ownership().is_some();
            assert!(is_past, "{key}: changed in the future");
        }
        let attached = self.records.iter().map(|(key, record)| (record.lease, key.clone()));
        self.resident.leases.check(attached.filter(|(lease, _)| *lease != LeaseId::NONE));
        let keys = self.records.range::<[u8], _>(KeyRange::all().bounds()).count();
        assert_eq!(keys as u64, self.header.keys);
        let miscounted = self.resident.quotas.first_miscounted(self, &|| true);
        assert!(matches!(miscounted, Ok(None)), "{miscounted:?}");
        let parts: BTreeSet<_> = self.resident.uploads.parts().collect();
        let components = self.header.components as usize + parts.len();
        assert_eq!(self.components.len(), components);
        for (name, alias) in &self.aliases {
            for component in alias.components() {
                assert!(self.components.contains_key(component), "alias {name} is dangling");
            }
        }
        let held = HeldComponents::read(self).expect("a model can always be read");
        let held: BTreeSet<_> = held.all().collect();
        for hash in self.components.keys().filter(|hash| !parts.contains(hash)) {
            let has_alias = self.aliases.values().any(|alias| alias.mentions(hash));
            assert!(has_alias || held.contains(hash), "nothing refers to {hash}");
        }
    }
}

impl View for Model {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        Ok(self.records.get(key).cloned())
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let owned = self.header.ownership();
        self.scan_stored(range, reverse, &mut |key, record| {
            owned.is_some_and(|it| !it.has(key)) || visit(key, record)
        })
    }

    fn scan_stored(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        if range.is_empty() {
            return Ok(());
        }
        let mut records = self.records.range::<[u8], _>(range.bounds());
        let mut next = || if reverse { records.next_back() } else { records.next() };
        while let Some((key, record)) = next() {
            if !visit(key.as_bytes(), record.clone()) {
                break;
            }
        }
        Ok(())
    }

    fn scan_tombstones(
        &self,
        visit: &mut dyn FnMut(&[u8], Revision) -> bool,
    ) -> Result<(), HostError> {
        for (key, revision) in &self.tombstones {
            if !visit(key.as_bytes(), *revision) {
                break;
            }
        }
        Ok(())
    }

    fn components(&self) -> &dyn Components {
        self
    }
}

impl Components for Model {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        Ok(self.components.get(hash).cloned())
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        Ok(self.aliases.get(name).cloned())
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        Ok(self.aliases.iter().map(|(name, alias)| (name.clone(), alias.clone())).collect())
    }
}

impl State for Model {
    fn set(&mut self, key: &Key, record: Record) {
        self.records.insert(key.clone(), record);
    }

    fn remove(&mut self, key: &Key) {
        assert!(self.records.remove(key).is_some(), "only present keys are removed");
    }

    fn add_tombstone(&mut self, key: &Key, revision: Revision) {
        self.tombstones.truncate(Tombstones::STORED - 1);
        self.tombstones.push_front((key.clone(), revision));
    }

    fn set_component(&mut self, hash: &ComponentHash, bytes: &Bytes) {
        self.components.insert(*hash, bytes.clone());
    }

    fn remove_component(&mut self, hash: &ComponentHash) {
        assert!(self.components.remove(hash).is_some(), "only present components are removed");
    }

    fn set_alias(&mut self, name: &Name, alias: Arc<Alias>) {
        self.aliases.insert(name.clone(), alias);
    }

    fn remove_alias(&mut self, name: &Name) {
        assert!(self.aliases.remove(name).is_some(), "only existing aliases are removed");
    }

    fn log_changes(&mut self, set: ChangeSet) {
        self.changes.insert(set.revision, set);
        let horizon = self.resident.change_log.horizon();
        while self.changes.first_key_value().is_some_and(|(oldest, _)| *oldest <= horizon) {
            self.changes.pop_first();
        }
    }

    fn header(&self) -> Header {
        self.header
    }

    fn set_header(&mut self, header: Header) {
        self.header = header;
    }

    fn resident(&self) -> &Resident {
        &self.resident
    }

    fn resident_mut(&mut self) -> &mut Resident {
        &mut self.resident
    }
}
