//! [`View`]: read access to a shard's records, components and aliases at one revision.
//!
//! Some implementations are data sources: the SQLite file and its memtables (`aspen-store`),
//! in-memory maps ([`crate::state::Model`]), and a function's reads
//! ([`crate::cross_shard::GroupView`]). The others wrap a view to record or check reads: for
//! queries ([`crate::apply::ReadTrace`]), locks (`apply/guard.rs`) and call scopes
//! (`apply/scope.rs`).
//!
//! An error from a view is a local failure. It stops the replica, which would otherwise diverge
//! from its peers.

mod record;
mod alias;
mod error;
mod components;

use crate::ids::Revision;
use crate::key::{Key, KeyRange};

pub use alias::{Alias, AliasTarget, Canary};
pub use components::{Components, clamped_slice};
pub use error::HostError;
pub use record::{At, Item, Page, Record};

/// The records of a shard at one revision, with its components.
pub trait View {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError>;

    /// Hints that `keys` are about to be read, so that a view backed by remote shards can fetch
    /// them in one batch.
    fn prefetch(&self, _keys: &[Key]) -> Result<(), HostError> {
        Ok(())
    }

    /// Like [`Self::prefetch`], for the first records of ranges that are about to be scanned.
    fn prefetch_ranges(&self, _ranges: &[KeyRange], _reverse: bool) -> Result<(), HostError> {
        Ok(())
    }

    /// Returns true if a read may have to wait for another node, so that hints are useful.
    fn is_distributed(&self) -> bool {
        false
    }

    /// Calls `visit` with the records of `range`, ordered by key (or in reverse), until `visit`
    /// returns false or the range ends. The scan does not buffer records; the caller limits its
    /// cost by stopping early.
    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError>;

    /// Like [`Self::scan`], without the cost of reading the values.
    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        self.scan(range, reverse, &mut |key, _| visit(key))
    }

    /// Like [`Self::scan`], but also visits the records that a reshard has hidden.
    fn scan_stored(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.scan(range, reverse, visit)
    }

    /// Calls `visit` with the key and the revision of each deletion, newest first, until `visit`
    /// returns false. Only the first [`crate::state::Tombstones::STORED`] are the same on all
    /// replicas. Fails unless the view is a shard's state, because functions have no use for this.
    fn scan_tombstones(
        &self,
        _visit: &mut dyn FnMut(&[u8], Revision) -> bool,
    ) -> Result<(), HostError> {
        Err(HostError::new("reading tombstones", "the view has none"))
    }

    /// Returns the components at the same revision.
    fn components(&self) -> &dyn Components;
}
