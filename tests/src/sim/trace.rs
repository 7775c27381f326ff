//! An ordered trace of a run's events, used to verify that two runs were identical.
//!
//! A trace consists of human-readable lines with simulated timestamps, and a running hash of every
//! message's bytes and send time. The hash is logged periodically, so the first differing line
//! shows roughly when two runs diverged.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aspen_net::{PeerAddr, Purpose};
use madsim::time::TimeHandle;

use super::addresses::socket_of;
use super::fault_kind::FaultKind;
use crate::lifecycle::Action;

/// The trace of a run. Clones share the same state.
#[derive(Clone)]
pub struct Trace {
    events: Arc<Mutex<Events>>,
    is_shown: bool,
}

#[derive(Default)]
struct Events {
    lines: Vec<String>,
    messages: u64,
    wire: u64,
    faults: BTreeMap<FaultKind, u64>,
    actions: Vec<Action>,
}

/// Simulated microseconds since the start of the run.
fn now_us() -> u128 {
    TimeHandle::current().elapsed().as_micros()
}

impl Trace {
    /// Creates an empty trace. If `is_shown` is set, each event is also printed as it happens.
    pub fn new(is_shown: bool) -> Self {
        Self { events: Arc::default(), is_shown }
    }

    /// Records an event.
    pub fn event(&self, what: impl Display) {
        let line = format!("{:>11.6} {what}", now_us() as f64 / 1e6);
        if self.is_shown {
            eprintln!("{line}");
        }
        self.events().lines.push(line);
    }

    /// Records a request or reply.
    pub fn message(&self, from: &PeerAddr, to: &PeerAddr, purpose: Purpose, bytes: &[u8]) {
        let mut events = self.events();
        events.messages += 1;
        let mut wire = seahash::SeaHasher::new();
        (events.wire, now_us(), socket_of(from), socket_of(to), purpose.to_byte()).hash(&mut wire);
        wire.write_u64(seahash::hash(bytes));
        events.wire = wire.finish();
    }

    /// Logs the current message hash.
    pub fn checkpoint(&self) {
        let (messages, wire) = {
            let events = self.events();
            (events.messages, events.wire)
        };
        self.event(format_args!("{messages} messages, wire {wire:016x}"));
    }

    /// Counts a fault.
    pub fn fault(&self, fault: FaultKind) {
        *self.events().faults.entry(fault).or_default() += 1;
    }

    /// Returns the number of times that each fault happened.
    pub fn faults(&self) -> BTreeMap<FaultKind, u64> {
        self.events().faults.clone()
    }

    /// Records that the lifecycle test has performed an action.
    pub fn action(&self, action: Action) {
        self.events().actions.push(action);
    }

    /// Returns the actions that have been performed, in order.
    pub fn actions(&self) -> Vec<Action> {
        self.events().actions.clone()
    }

    /// Returns the number of messages recorded so far.
    pub fn messages(&self) -> u64 {
        self.events().messages
    }

    /// Returns the full text of the trace.
    pub fn text(&self) -> String {
        self.events().lines.join("\n")
    }

    fn events(&self) -> MutexGuard<'_, Events> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
