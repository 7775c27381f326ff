//! Enforces the key scope of a call. Out of scope: its tag, which the runtime enforces.
//!
//! The scope comes from the log entry or the alias, so all replicas agree. An out-of-scope read
//! returns nothing and causes the call to fault. Guarantees that out-of-scope keys are neither
//! written nor revealed.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::access::{KeyAccess, Tenant, any_covers, maintains_global_entry};
use crate::apply::timer_writes::{adopt, is_timer};
use crate::bug::{Bug, is_injected};
use crate::function::{Call, CallEnd, CallInput, CallResult, Functions, GuestFault};
use crate::key::{Key, KeyRange, Pattern};
use crate::limits::CALL_COMMIT_BYTES_MAX;
use crate::refusal::Refusal;
use crate::state::{Authority, KeyLimit};
use crate::transaction::WriteOp;
use crate::view::{Components, HostError, Record, View};

/// Runs the function of `call` within the call's scope. If the call has no key scope, it is limited
/// to the keys that the component's `deployer` may access. A timer's `authority` also limits it.
///
/// # Errors
/// Fails only on a local error. A scope violation is returned as a fault in the result.
pub fn call_in_scope(
    functions: &dyn Functions,
    view: &dyn View,
    input: &CallInput<'_>,
    call: &Call,
    deployer: Option<&Tenant>,
    authority: Option<&Authority>,
) -> Result<CallResult, HostError> {
    let mut keys = call.scope.keys.as_deref().or(deployer.map(|it| &it.read[..]));
    let mut writable = call.scope.keys.as_deref().or(deployer.map(|it| &it.write[..]));
    let limit = authority.and_then(|authority| authority.keys.as_ref());
    let narrowed = limit.map(|limit| {
        let read = intersect(&limit.read, keys, KeyAccess::Read);
        (read, intersect(&limit.write, writable, KeyAccess::Write))
    });
    if let Some((read, write)) = &narrowed {
        (keys, writable) = (Some(&read[..]), Some(&write[..]));
    }
    let (mut called, mut fault) = if keys.is_none() {
        (functions.call(view, input)?, None)
    } else {
        let scoped = ScopedView::new(view, keys, KeyAccess::Read);
        let called = functions.call(&scoped, input)?;
        let writes = ScopedView::new(view, writable, KeyAccess::Write);
        let mut written = called.writes.iter().filter(|write| !is_timer(write));
        let written = written.find_map(|write| writes.key_fault(write.key()));
        (called, scoped.violation.into_inner().or(written))
    };
    if input.shard.is_none() && is_injected(Bug::LocalTimers) {
        called.writes.retain(|write| !is_timer(write));
    }
    // The records of timers sort after all other keys.
    if fault.is_none() && called.writes.last().is_some_and(is_timer) {
        let authority = Authority {
            function: authority.map_or(&call.function, |it| &it.function).clone(),
            is_direct: authority.is_some_and(|it| it.is_direct),
            keys: keys.zip(writable).map(|it| KeyLimit { read: it.0.into(), write: it.1.into() }),
        };
        fault = adopt(&mut called.writes, call, &authority).err();
    }
    // The size of the writes is final only now that the timers are complete.
    if fault.is_none() && exceeds_prepare(&called) {
        if called.observed.cross_shard {
            fault = Some(GuestFault::TooManyReads);
        } else if input.shard.is_none() {
            // The limit does not apply to this call, which must therefore run in apply.
            called.end = CallEnd::Refused(Refusal::WrongPath { fuel: called.fuel });
            called.writes = vec![];
        }
    }
    if let Some(fault) = fault {
        called.end = CallEnd::Faulted(fault);
        (called.writes, called.cause) = (vec![], None);
    }
    Ok(called)
}

/// True if a call's writes and the keys that it read are too large for one log entry.
fn exceeds_prepare(called: &CallResult) -> bool {
    let written: usize = called.writes.iter().map(WriteOp::bytes).sum();
    written > 0 && called.read_key_bytes + written > CALL_COMMIT_BYTES_MAX
}

/// Returns the patterns of `limit` and `scope` that both of them cover.
pub(super) fn intersect(
    limit: &[Pattern],
    scope: Option<&[Pattern]>,
    access: KeyAccess,
) -> Vec<Pattern> {
    let scope = scope.unwrap_or(limit);
    let mut both = BTreeSet::new();
    for keys in limit.iter().chain(scope) {
        if any_covers(limit, keys, access) && any_covers(scope, keys, access) {
            both.insert(keys.clone());
        }
    }
    both.into_iter().collect()
}

/// A view that exposes only the keys in a scope and records the first attempt to read any other
/// key.
struct ScopedView<'a> {
    view: &'a dyn View,
    keys: Option<&'a [Pattern]>,
    access: KeyAccess,
    violation: RefCell<Option<GuestFault>>,
}

impl<'a> ScopedView<'a> {
    fn new(view: &'a dyn View, keys: Option<&'a [Pattern]>, access: KeyAccess) -> Self {
        Self { view, keys, access, violation: RefCell::default() }
    }

    /// Returns the fault that accessing `keys` would cause, if any.
    fn fault(&self, keys: Pattern) -> Option<GuestFault> {
        let is_allowed = self.keys.is_none_or(|scope| any_covers(scope, &keys, self.access));
        (!is_allowed).then_some(GuestFault::OutOfScope { keys })
    }

    fn key_fault(&self, key: &Key) -> Option<GuestFault> {
        let fault = self.fault(Pattern::of_key(key))?;
        // A guest reads a global index only by a scan, so this access is the host's.
        let is_derived = maintains_global_entry(self.keys?, key.as_bytes());
        (!is_derived).then_some(fault)
    }

    /// Records the fault caused by a read, if any. Returns true if the read may proceed.
    fn admit(&self, fault: Option<GuestFault>) -> bool {
        let Some(fault) = fault else { return true };
        self.violation.borrow_mut().get_or_insert(fault);
        false
    }
}

impl View for ScopedView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        if self.admit(self.key_fault(key)) { self.view.get(key) } else { Ok(None) }
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        let allowed = keys.iter().filter(|key| self.key_fault(key).is_none());
        self.view.prefetch(&allowed.cloned().collect::<Vec<_>>())
    }

    fn prefetch_ranges(&self, ranges: &[KeyRange], reverse: bool) -> Result<(), HostError> {
        let mut allowed = ranges.to_vec();
        allowed.retain(|range| !range.is_empty() && self.fault(Pattern::around(range)).is_none());
        self.view.prefetch_ranges(&allowed, reverse)
    }

    fn is_distributed(&self) -> bool {
        self.view.is_distributed()
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        if range.is_empty() || !self.admit(self.fault(Pattern::around(range))) {
            return Ok(());
        }
        self.view.scan(range, reverse, visit)
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        if range.is_empty() || !self.admit(self.fault(Pattern::around(range))) {
            return Ok(());
        }
        self.view.scan_keys(range, reverse, visit)
    }

    fn components(&self) -> &dyn Components {
        self.view.components()
    }
}
