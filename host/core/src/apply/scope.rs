//! Enforces the scope of a call: its key scope and, if the call is restricted to a single tag, that
//! restriction.
//!
//! The scope comes from the log entry or the alias, so all replicas agree. An out-of-scope read
//! returns nothing and causes the call to fault. Guarantees that out-of-scope keys are neither
//! written nor revealed.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::access::Tenant;
use crate::apply::timer_writes::{adopt, is_timer};
use crate::bug::{Bug, is_injected};
use crate::function::{Call, CallEnd, CallInput, CallResult, Functions, GuestFault};
use crate::key::{Key, KeyRange, Pattern};
use crate::placement::{is_shared_key, range_tag, tag};
use crate::state::{Authority, KeyLimit};
use crate::view::{Components, HostError, Record, View};

/// Runs the function of `call` within the call's scope. If the call has no key scope, it is limited
/// to the keys that the component's `deployer` may access.
///
/// # Errors
/// Fails only on a local error. A scope violation is returned as a fault in the result.
pub fn call_in_scope(
    functions: &dyn Functions,
    view: &dyn View,
    input: &CallInput<'_>,
    call: &Call,
    deployer: Option<&Tenant>,
) -> Result<CallResult, HostError> {
    call_with_authority(functions, view, input, call, deployer, None)
}

/// Like [`call_in_scope`]. If a timer makes the call, its `authority` also limits the key scope.
pub(super) fn call_with_authority(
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
    let narrowed = limit.map(|it| (intersect(&it.read, keys), intersect(&it.write, writable)));
    if let Some((read, write)) = &narrowed {
        (keys, writable) = (Some(&read[..]), Some(&write[..]));
    }
    let tag = call.scope.single_tag.then(|| tag(call.key.as_bytes()));
    let (mut called, mut fault) = if keys.is_none() && tag.is_none() {
        (functions.call(view, input)?, None)
    } else {
        let scoped = ScopedView { view, keys, tag, violation: RefCell::default() };
        let called = functions.call(&scoped, input)?;
        let writes = ScopedView { view, keys: writable, tag, violation: RefCell::default() };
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
    if let Some(fault) = fault {
        called.end = CallEnd::Faulted(fault);
        (called.writes, called.cause) = (vec![], None);
    }
    Ok(called)
}

/// Returns the keys of `limit` that are also in `scope`. Two patterns are nested or disjoint.
pub(super) fn intersect(limit: &[Pattern], scope: Option<&[Pattern]>) -> Vec<Pattern> {
    let scope = scope.unwrap_or(limit);
    let is_in = |all: &[Pattern], keys: &Pattern| all.iter().any(|allowed| allowed.includes(keys));
    let both = limit.iter().chain(scope).filter(|keys| is_in(limit, keys) && is_in(scope, keys));
    both.collect::<BTreeSet<_>>().into_iter().cloned().collect()
}

/// A view that exposes only the keys in a scope and records the first attempt to read any other
/// key.
struct ScopedView<'a> {
    view: &'a dyn View,
    keys: Option<&'a [Pattern]>,
    tag: Option<&'a [u8]>,
    violation: RefCell<Option<GuestFault>>,
}

impl ScopedView<'_> {
    /// Returns the fault that accessing `keys` would cause, if any. If `tag` is set, all the keys
    /// have that tag.
    fn fault(&self, keys: Pattern, tag: Option<&[u8]>) -> Option<GuestFault> {
        if self.keys.is_some_and(|scope| !scope.iter().any(|allowed| allowed.includes(&keys))) {
            return Some(GuestFault::OutOfScope { keys });
        }
        (self.tag.is_some() && self.tag != tag).then_some(GuestFault::OtherTag { keys })
    }

    fn key_fault(&self, key: &Key) -> Option<GuestFault> {
        let is_shared = is_shared_key(key.as_bytes());
        self.fault(
            Pattern::of_key(key),
            if is_shared { self.tag } else { Some(tag(key.as_bytes())) },
        )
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

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let tag = range_tag(range);
        let tag = if tag.is_some() && is_shared_key(&range.start) { self.tag } else { tag };
        if range.is_empty() || !self.admit(self.fault(Pattern::around(range), tag)) {
            return Ok(());
        }
        self.view.scan(range, reverse, visit)
    }

    fn components(&self) -> &dyn Components {
        self.view.components()
    }
}
