//! [`World`]: the simulated shard, its clock and its random number generator.

use std::fmt::Debug;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::rc::Rc;

use super::random::Random;
use crate::testing::Harness;

/// An arbitrary nonzero start time for the simulation.
const START_MS: u64 = 1_700_000_000_000;
/// Log2 of the maximum clock jump in milliseconds (just over an hour).
const JUMP_BITS_MAX: u64 = 22;
/// Maximum host calls before an injected crash; longer functions crash early.
const HOST_CALLS_MAX: u64 = 12;

/// A running client task.
pub(super) type Task = Pin<Box<dyn Future<Output = ()>>>;

/// The shard and its fault injection state.
pub(super) struct World {
    pub shard: Harness,
    time_ms: u64,
    pub random: Random,
    pub invariants: Vec<Rc<dyn Fn()>>,
    /// Calls that timed out on the client and will be applied later.
    pub late: Vec<Task>,
    pub steps: Vec<String>,
}

/// A fault injected into a request. Half of all requests get one.
pub(super) enum Fault {
    None,
    RequestLost,
    ReplyLost,
    Crash,
    Unknown,
}

impl World {
    /// Creates an empty shard whose faults are determined by the seed.
    pub(super) fn new(seed: u64) -> Self {
        let mut shard = Harness::new();
        shard.set_time(START_MS);
        Self {
            shard,
            time_ms: START_MS,
            random: Random::new(seed),
            invariants: vec![],
            late: vec![],
            steps: vec![],
        }
    }

    /// Applies a call on two replicas, which must agree.
    pub(super) fn apply<T: Debug, E: Debug>(
        &mut self,
        client: u8,
        function: &impl Fn() -> Result<T, E>,
    ) -> Result<T, E> {
        let seed = self.random.next();
        self.shard.set_seed(seed).set_caller([client; 32]);
        let (other, other_writes) = self.shard.attempt(function);
        let (outcome, writes) = self.shard.attempt(function);
        let other = other.unwrap_or_else(|panic| resume_unwind(panic));
        let outcome = outcome.unwrap_or_else(|panic| resume_unwind(panic));
        let text = format!("{outcome:?}");
        assert_eq!(text, format!("{other:?}"), "two replicas return different results");
        assert_eq!(writes, other_writes, "two replicas write different values");
        if outcome.is_ok() {
            self.shard.commit(writes);
        }
        self.record_step(client, &format!("revision {}: {text}", self.shard.revision()));
        self.check();
        outcome
    }

    fn check(&mut self) {
        for holds in self.invariants.clone() {
            let (result, writes) = self.shard.run_inspection(|shard| shard.attempt(|| holds()));
            result.unwrap_or_else(|panic| resume_unwind(panic));
            assert!(writes.is_empty(), "an invariant must not write");
        }
    }

    /// Runs a call on a node that crashes in the middle.
    pub(super) fn crash_in<T>(&mut self, client: u8, function: impl Fn() -> T) {
        let host_calls = self.random.below(HOST_CALLS_MAX);
        self.record_step(client, &format!("crash after {host_calls} host calls, and restart"));
        self.shard.crash_in(host_calls, function);
    }

    /// Occasionally advances the clock.
    pub(super) fn jump_clock(&mut self) {
        if self.random.below(4) == 0 {
            let bits = self.random.below(JUMP_BITS_MAX + 1);
            self.time_ms += self.random.below(1 << bits);
            self.shard.set_time(self.time_ms);
        }
    }

    /// Picks the fault for the next request.
    pub(super) fn draw_fault(&mut self) -> Fault {
        match self.random.below(16) {
            0..8 => Fault::None,
            8..10 => Fault::RequestLost,
            10..13 => Fault::ReplyLost,
            13..15 => Fault::Crash,
            _ => Fault::Unknown,
        }
    }

    /// Records a step.
    pub(super) fn record_step(&mut self, client: u8, what: &str) {
        let after_ms = self.time_ms - START_MS;
        self.steps.push(format!("{after_ms} ms, client {client}: {what}"));
    }
}
