//! Reads a shard's state from the memtables, falling back to the state file.
//!
//! Guarantees the same results as an [`aspen_core::state::Model`] that received the same writes.
//! Each key is read from the newest memtable that has it, or else from the file. The caller ensures
//! that the file contains nothing newer than the memtables, although they may overlap
//! (`buffered_state.rs`, `replica/read_transaction.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use aspen_core::ids::{ComponentHash, Name, Revision};
use aspen_core::key::{Key, KeyRange};
use aspen_core::view::{Alias, Components, HostError, Record, View};
use bytes::Bytes;
use rusqlite::Connection;

use crate::memtable::{Memtable, Memtables, RecordCache, merge};
use crate::state::SqliteView;

/// A view that overlays the memtables on the state file.
pub struct OverlayView<'a> {
    /// The uncommitted batch, which takes precedence over the memtables.
    pub batch: Option<&'a Memtable>,
    pub memtables: &'a Memtables,
    /// The record cache, and the revision of this view.
    pub cache: Option<(&'a RecordCache, Revision)>,
    /// A connection with an open read transaction. If it is `None`, reads that need the state file
    /// fail.
    pub db: Option<&'a Connection>,
}

impl<'a> OverlayView<'a> {
    fn file(&self) -> Result<SqliteView<'a>, HostError> {
        self.db.map(SqliteView).ok_or_else(|| HostError::new("reading", "data is not in memory"))
    }

    fn newest_first(&self) -> impl Iterator<Item = &'a Memtable> + use<'a> {
        self.batch.into_iter().chain(self.memtables.newest_first())
    }
}

/// Returns the newest memtable record for `key`. An inner `None` means the key was deleted.
pub fn find<'a>(
    mut newest_first: impl Iterator<Item = &'a Memtable>,
    key: &Key,
) -> Option<&'a Option<Record>> {
    newest_first.find_map(|memtable| memtable.get(key))
}

impl View for OverlayView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        if let Some(record) = find(self.newest_first(), key) {
            return Ok(record.clone());
        }
        let cached = self.cache.and_then(|(cache, revision)| {
            cache.get(key).filter(|record| record.mod_revision <= revision)
        });
        if cached.is_some() { Ok(cached) } else { self.file()?.get(key) }
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let mut above = merge(self.newest_first(), range, reverse).peekable();
        let mut continues = true;
        self.file()?.scan(range, reverse, &mut |key, record| {
            let is_due = |above: &Key| {
                if reverse { above.as_bytes() >= key } else { above.as_bytes() <= key }
            };
            while let Some((due, newer)) = above.next_if(|(above, _)| is_due(above)) {
                if let Some(newer) = newer {
                    continues = visit(due.as_bytes(), newer.clone());
                }
                // The file's record for this key is outdated.
                if !continues || due.as_bytes() == key {
                    return continues;
                }
            }
            continues = visit(key, record);
            continues
        })?;
        let mut rest = above.filter_map(|(key, record)| Some((key, record.as_ref()?)));
        while continues && let Some((key, record)) = rest.next() {
            continues = visit(key.as_bytes(), record.clone());
        }
        Ok(())
    }

    fn components(&self) -> &dyn Components {
        self
    }
}

impl Components for OverlayView<'_> {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        match self.newest_first().find_map(|memtable| memtable.components.get(hash)) {
            Some(bytes) => Ok(bytes.clone()),
            None => self.file()?.component(hash),
        }
    }

    fn has_component(&self, hash: &ComponentHash) -> Result<bool, HostError> {
        match self.newest_first().find_map(|memtable| memtable.components.get(hash)) {
            Some(bytes) => Ok(bytes.is_some()),
            None => self.file()?.has_component(hash),
        }
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        match self.newest_first().find_map(|memtable| memtable.aliases.get(name)) {
            Some(alias) => Ok(alias.clone()),
            None => self.file()?.alias(name),
        }
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        let mut aliases: BTreeMap<Name, Arc<Alias>> = self.file()?.aliases()?.into_iter().collect();
        for memtable in self.memtables.oldest_first().chain(self.batch) {
            for (name, alias) in &memtable.aliases {
                match alias {
                    Some(alias) => aliases.insert(name.clone(), alias.clone()),
                    None => aliases.remove(name),
                };
            }
        }
        Ok(aliases.into_iter().collect())
    }
}
