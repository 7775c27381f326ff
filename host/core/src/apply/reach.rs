//! The reach of a function: the keys that it may touch.
//!
//! The reach comes with the call, in the entry, so all replicas agree. A function that looks at a key out of its reach finds
//! nothing there, and in the end the call is a fault. Promises that no such key is written, and that nothing of it is told.

use std::cell::RefCell;

use crate::function::{CallEnd, CallInput, CallResult, Functions, GuestFault};
use crate::ids::ComponentRef;
use crate::key::{Key, KeyRange, Pattern};
use crate::view::{Components, HostError, Record, View};

/// Runs a function of a component that is meant by `named`, within the reach that this gives.
pub fn call_within_reach(
    functions: &dyn Functions,
    view: &dyn View,
    input: &CallInput<'_>,
    named: &ComponentRef,
) -> Result<CallResult, HostError> {
    let Some(keys) = named.reach() else { return functions.call(view, input) };
    let within = ReachView { view, keys, beyond: RefCell::default() };
    let mut called = functions.call(&within, input)?;
    let written = called.writes.iter().map(|write| Pattern::of_key(write.key()));
    let written = { written }.find(|key| !within.has(key));
    if let Some(keys) = within.beyond.into_inner().or(written) {
        called.end = CallEnd::Faulted(GuestFault::OutOfReach { keys });
        (called.writes, called.cause) = (vec![], None);
    }
    Ok(called)
}

/// A view of the keys within a reach, which notes the first others that were asked for.
struct ReachView<'a> {
    view: &'a dyn View,
    keys: &'a [Pattern],
    beyond: RefCell<Option<Pattern>>,
}

impl ReachView<'_> {
    fn has(&self, wanted: &Pattern) -> bool {
        self.keys.iter().any(|keys| keys.includes(wanted))
    }

    /// Returns true if the guest may read these keys, else notes them.
    fn is_readable(&self, wanted: Pattern) -> bool {
        let is_readable = self.has(&wanted);
        if !is_readable {
            self.beyond.borrow_mut().get_or_insert(wanted);
        }
        is_readable
    }
}

impl View for ReachView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        if self.is_readable(Pattern::of_key(key)) { self.view.get(key) } else { Ok(None) }
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        match range.is_empty() || self.is_readable(Pattern::around(range)) {
            true => self.view.scan(range, reverse, visit),
            false => Ok(()),
        }
    }

    fn components(&self) -> &dyn Components {
        self.view.components()
    }
}
