//! Admission control rules, which decide when a long-running function may run.
//!
//! Every function starts out classified as heavy. It becomes light once a call completes quickly,
//! and heavy again if its calls become slow. Light calls are admitted immediately. Heavy calls pass
//! one at a time through two gates, their executor's gate (a shard's apply loop or the background
//! threads) and the node gate:
//!
//! ```text
//! light ------------------------------------------------------------> runs
//! heavy --> queued; callers alternate --> shard gate --> node gate --> runs for t
//!                                         then both remain closed for HEAVY_PAUSE_FACTOR * t
//! ```
//!
//! Together, heavy functions therefore use `1 / (HEAVY_PAUSE_FACTOR + 1)` of a shard's apply time,
//! leaving the remainder for other work. If no other work has arrived since the last heavy call
//! began, the gate reopens immediately, and after a longer idle period it admits several heavy
//! calls concurrently. A call's duration is charged wherever it ran, even if it was admitted as
//! light or its client disconnected.
//!
//! Guarantees bounded memory, and that a caller with many queued calls delays another caller's
//! heavy call by only one call. Out of scope: limiting calls that were in flight when their
//! function became heavy. These rules never read the clock or wait; `functions/admission.rs` does
//! both.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::access::Ledger;
use aspen_core::ids::{Caller, ComponentRef, Fuel, Owner, ShardId};
use tokio::time::Instant;

use crate::functions::admission::costs::Costs;
use crate::functions::admission::gate::Gate;
use crate::limits::{HEAVY_FUEL, HEAVY_TIME, WAITING_MAX, WAITING_OF_CALLER_MAX};

/// The threads that a call runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Executor {
    /// The shard that owns the call's key.
    pub shard: ShardId,
    /// True for the background threads, which all shards share; false for the shard's apply loop.
    pub is_background: bool,
}

impl Executor {
    /// The apply loop of this shard.
    pub const fn apply(shard: ShardId) -> Executor {
        Executor { shard, is_background: false }
    }

    /// The background threads, for a key in this shard.
    pub const fn background(shard: ShardId) -> Executor {
        Executor { shard, is_background: true }
    }

    fn gate(self) -> Option<ShardId> {
        (!self.is_background).then_some(self.shard)
    }
}

/// A call that requests admission.
#[derive(Clone, Copy)]
pub struct Arrival<'a> {
    pub caller: Caller,
    pub owner: Owner,
    pub executor: Executor,
    pub component: &'a ComponentRef,
    pub function: &'a str,
}

/// A call's position in the queue: its round in the round-robin order of callers, and a unique
/// sequence number.
pub type QueuePosition = (u64, u64);

/// The admission decision for an incoming call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The call may run now, and its completion does not need to be reported.
    Light,
    /// The call may run now. [`Rules::leave`] must be called when it finishes.
    Inside,
    /// The call waits until [`Rules::admit`] returns its position.
    Waits(QueuePosition),
    /// The queue is full.
    Full,
}

/// A node's gates and the calls queued at them.
pub struct Rules {
    node: Gate,
    /// One gate for each shard's apply loop, and one for the background threads.
    gates: BTreeMap<Option<ShardId>, Gate>,
    costs: Costs,
    waiting: BTreeMap<QueuePosition, WaitingCall>,
    /// For each caller with queued calls: the round of its last call and the number of calls that
    /// it has queued.
    callers: BTreeMap<Caller, (u64, usize)>,
    /// The number of queued calls per owner.
    held: Ledger,
    /// The round of the most recently admitted call.
    round: u64,
    /// The total number of calls queued so far.
    numbers: u64,
}

struct WaitingCall {
    caller: Caller,
    owner: Owner,
    executor: Executor,
    component: ComponentRef,
    function: String,
}

impl Rules {
    /// Rules for a node that runs at most `lanes` heavy calls at a time.
    pub fn new(lanes: usize) -> Self {
        let node = Gate::new(lanes);
        let (gates, waiting, callers, held) = Default::default();
        Self { node, gates, costs: Costs::default(), waiting, callers, held, round: 0, numbers: 0 }
    }

    /// Decides whether to admit, queue or reject a call.
    pub fn arrive(&mut self, now: Instant, call: &Arrival) -> Admission {
        if self.admit_light(now, call.executor, (call.component, call.function)) {
            return Admission::Light;
        }
        if self.waiting.is_empty() && self.try_enter(now, call.executor) {
            return Admission::Inside;
        }
        let (last, waiting) = self.callers.get(&call.caller).copied().unwrap_or_default();
        if !self.held.admits(call.owner, 1, WAITING_MAX) || waiting >= WAITING_OF_CALLER_MAX {
            return Admission::Full;
        }
        let round = last.max(self.round) + 1;
        self.callers.insert(call.caller, (round, waiting + 1));
        self.held.add(call.owner, 1);
        self.numbers += 1;
        let position = (round, self.numbers);
        let component = call.component.clone();
        let function = call.function.to_string();
        let Arrival { caller, owner, executor, .. } = *call;
        self.waiting.insert(position, WaitingCall { caller, owner, executor, component, function });
        Admission::Waits(position)
    }

    /// Admits a call if its function is light. Otherwise has no effect.
    pub fn admit_light(
        &mut self,
        now: Instant,
        executor: Executor,
        (component, function): (&ComponentRef, &str),
    ) -> bool {
        let is_light = self.costs.is_light(component, function);
        if is_light {
            self.record_other_work(now, executor);
        }
        is_light
    }

    /// Dequeues eligible calls and returns their positions. A call returned with an executor holds
    /// a slot that must be released with [`Rules::leave`].
    pub fn admit(&mut self, now: Instant) -> Vec<(QueuePosition, Option<Executor>)> {
        let mut admitted = vec![];
        let places: Vec<QueuePosition> = self.waiting.keys().copied().collect();
        for position in places {
            let WaitingCall { executor, component, function, .. } = &self.waiting[&position];
            let executor = *executor;
            if self.costs.is_light(component, function) {
                self.record_other_work(now, executor);
                admitted.push((position, None));
            } else if self.try_enter(now, executor) {
                self.round = self.round.max(position.0);
                admitted.push((position, Some(executor)));
            } else {
                continue;
            }
            self.cancel(position);
        }
        admitted
    }

    /// Returns the next time at which a gate is due to open, or `None` if the queue is empty.
    pub fn opens(&self, now: Instant) -> Option<Instant> {
        let gates = self.gates.values().chain([&self.node]);
        let next = gates.filter_map(|gate| gate.opens(now)).min();
        next.filter(|_| !self.waiting.is_empty())
    }

    /// Dequeues a call because it was admitted or its client disconnected.
    pub fn cancel(&mut self, position: QueuePosition) {
        let Some(WaitingCall { caller, owner, .. }) = self.waiting.remove(&position) else {
            return;
        };
        self.held.remove(owner, 1);
        if let Some((_, waiting)) = self.callers.get_mut(&caller) {
            *waiting -= 1;
            if *waiting == 0 {
                self.callers.remove(&caller);
            }
        }
    }

    /// Releases the slot of a finished heavy call.
    pub fn leave(&mut self, executor: Executor) {
        self.node.running -= 1;
        self.gate(executor.gate()).running -= 1;
    }

    /// Records work other than a heavy call. Background work depends on the shard's apply loop, so
    /// it is recorded at that gate too.
    pub fn record_other_work(&mut self, now: Instant, executor: Executor) {
        self.node.other = Some(now);
        self.gate(executor.gate()).other = Some(now);
        self.gate(Some(executor.shard)).other = Some(now);
    }

    /// Records a call's duration and, if it ran to completion, its fuel usage. A rejected call has
    /// only a duration. Returns true if the measurement may unblock a queued call.
    pub fn record_run(
        &mut self,
        now: Instant,
        executor: Executor,
        function: (&ComponentRef, &str),
        took: Duration,
        fuel: Option<Fuel>,
    ) -> bool {
        // Low fuel usage means that the thread stalled, not that the function was slow.
        let is_heavy = took >= HEAVY_TIME && fuel.is_none_or(|fuel| fuel.get() > HEAVY_FUEL);
        if is_heavy {
            self.gate(executor.gate()).charge(now, took);
            self.node.charge(now, took);
        } else if fuel.is_none() {
            return false;
        }
        let cost = if is_heavy { took } else { Duration::ZERO };
        self.costs.record(function.0, function.1, cost) && !self.waiting.is_empty()
    }

    fn try_enter(&mut self, now: Instant, executor: Executor) -> bool {
        let is_open = self.node.is_open(now) && self.gate(executor.gate()).is_open(now);
        if is_open {
            self.node.enter(now);
            self.gate(executor.gate()).enter(now);
        }
        is_open
    }

    fn gate(&mut self, of: Option<ShardId>) -> &mut Gate {
        let places = if of.is_some() { 1 } else { self.node.slots };
        self.gates.entry(of).or_insert_with(|| Gate::new(places))
    }
}

#[cfg(test)]
mod tests;
