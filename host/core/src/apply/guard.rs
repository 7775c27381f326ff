//! Lock checks: blocks a transaction or function that accesses a locked key.
//!
//! Out of scope: the locks themselves (`two_phase/locks.rs`).

use std::cell::Cell;

use crate::bug::{Bug, is_injected};
use crate::ids::TxnId;
use crate::key::{Key, KeyRange};
use crate::state::State;
use crate::transaction::{Operation, Transact, WriteOp};
use crate::two_phase::Locks;
use crate::view::{Components, HostError, Record, View};

/// Returns the cross-shard transaction that blocks `transact`, if any.
pub fn blocks<S: State>(state: &S, transact: &Transact) -> Option<TxnId> {
    if is_injected(Bug::IgnoreLocks) {
        return None;
    }
    let locks = &state.resident().locks;
    let leases = &state.resident().leases;
    let of_leases = || {
        transact.operations().find_map(|operation| match operation {
            Operation::Revoke(lease) => leases.keys(*lease).find_map(|key| locks.holder(key)),
            _ => None,
        })
    };
    if locks.is_free() { None } else { locks.blocks(transact).or_else(of_leases) }
}

/// A view that records the first locked key that a function accesses.
pub struct GuardedView<'a> {
    view: &'a dyn View,
    locks: &'a Locks,
    met: Cell<Option<TxnId>>,
}

impl<'a> GuardedView<'a> {
    /// Wraps `view` so that every read is checked against `locks`.
    pub fn new(view: &'a dyn View, locks: &'a Locks) -> Self {
        Self { view, locks, met: Cell::default() }
    }

    /// Returns the transaction that has locked a key read by the function or written by `writes`.
    pub fn met(&self, writes: &[WriteOp]) -> Option<TxnId> {
        self.met.get().or_else(|| writes.iter().find_map(|write| self.locks.holder(write.key())))
    }

    fn record(&self, by: Option<TxnId>) {
        self.met.set(self.met.get().or(by));
    }
}

impl View for GuardedView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.record(self.locks.writer(key));
        self.view.get(key)
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.record(self.locks.writer_in(range));
        self.view.scan(range, reverse, visit)
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        self.record(self.locks.writer_in(range));
        self.view.scan_keys(range, reverse, visit)
    }

    fn components(&self) -> &dyn Components {
        self.view.components()
    }
}
