//! [`CrossShardCall`]: a call that runs on a coordinator instead of in apply.
//!
//! Guarantees the same scope, limits and treatment of timers as in apply. Every run becomes a
//! [`Member`], even an error or a fault, because it is valid only if its reads are.

use crate::apply::{Resolved, call_in_scope};
use crate::bug::{Bug, is_injected};
use crate::cross_shard::group::Member;
use crate::cross_shard::split::Split;
use crate::cross_shard::view::Footprint;
use crate::function::{Call, CallEnd, CallEndKind, CallInput, CallResult, Functions};
use crate::ids::Timestamp;
use crate::key::Key;
use crate::refusal::Refusal;
use crate::state::{Header, LastRun, Timer};
use crate::transaction::{Transact, WriteOp};
use crate::two_phase::{FunctionRun, Requester};
use crate::view::{HostError, View};

/// The inputs that all runs of a call share.
#[derive(Clone, Debug)]
pub struct CrossShardCall {
    pub call: Call,
    pub requester: Requester,
    pub seed: u64,
    /// The timer that makes the call, and the key of its record. The call's only precondition is
    /// that record's revision.
    pub timer: Option<Box<(Key, Timer)>>,
    pub resolved: Resolved,
    /// The header of the coordinator's shard when the alias was resolved.
    pub header: Header,
}

/// One run of a function.
#[derive(Clone, Debug)]
pub struct Run {
    pub result: CallResult,
    pub footprint: Footprint,
    /// The time that the function was given.
    pub time: Timestamp,
    /// The duration in microseconds, without the waits for other nodes.
    pub micros: u64,
}

impl Run {
    /// True if the function saw a time that may precede a write that it read.
    pub fn is_early(&self) -> bool {
        self.result.observed.time
            && self.footprint.newest > self.time
            && !is_injected(Bug::EarlyCallTime)
    }

    /// True if a new run, whose reads would have the `current` footprint, would be the same.
    pub fn is_valid(&self, current: &Footprint) -> bool {
        let Footprint { keys, ranges, after, .. } = &self.footprint;
        let is_unchanged = *keys == current.keys && *ranges == current.ranges;
        is_unchanged && after.is_empty() && current.after.is_empty() && !self.is_early()
    }
}

impl CrossShardCall {
    /// Runs the function.
    pub fn run(
        &self,
        functions: &dyn Functions,
        view: &dyn View,
        time: Timestamp,
    ) -> Result<CallResult, HostError> {
        let Self { call, resolved, header, .. } = self;
        let timer = self.timer.as_deref().map(|(_, timer)| timer);
        // A timer's arguments were encoded for the parameters that its function had then.
        if let Some(then) = timer.and_then(|timer| timer.parameters)
            && let Some(manifest) = functions.manifest(view, &resolved.component)?
            && let Some(function) = manifest.function(&call.function)
            && function.parameters_hash() != then
        {
            return Ok(CallResult::refused(Refusal::ParametersChanged));
        }

        let input = CallInput {
            component: resolved.component,
            function: &call.function,
            args: &call.args,
            key: call.key.as_bytes(),
            cross_shard: call.scope.cross_shard,
            shard: None,
            router: header.router,
            revision: is_injected(Bug::GuessedRevision).then(|| header.revision.next()),
            time,
            seed: self.seed,
            caller: self.requester.caller,
            principal: call.scope.principal.as_deref(),
            profile: header.profile,
            fuel_limit: resolved.fuel_limit(call),
            quantum: None,
        };
        let authority = timer.map(|timer| &timer.authority);
        call_in_scope(functions, view, &input, call, resolved.deployer(call), authority)
    }

    /// Returns the transaction that commits a run.
    pub fn member(&self, run: &Run) -> Result<Member, Refusal> {
        let Self { call, requester, header: Header { router, .. }, .. } = self;
        let mut result = run.result.clone();
        let ran = FunctionRun {
            named: call.component.clone(),
            key: call.key.clone(),
            component: self.resolved.component,
            function: call.function.clone(),
            log: result.take_lines(),
            end: result.end,
            fuel: result.fuel,
            writes: result.writes.len() as u32,
            micros: run.micros,
            is_new_instance: result.is_new_instance,
        };

        let writes = result.writes.into_iter().chain(self.timer_write(run));
        let transact = Transact { reads: call.reads.clone(), ..Transact::writes(writes) };
        let mut split = Split::unlimited(router, &transact)?;

        // Each shard validates what the function read from it.
        for (key, revision) in &run.footprint.keys {
            split.part(router.shard(key.as_bytes()), &transact).keys.push((key.clone(), *revision));
        }
        for (range, digests) in &run.footprint.ranges {
            for shard in router.range_shards(range) {
                let digest = digests.get(&shard).copied().unwrap_or_default();
                split.part(shard, &transact).ranges.push((range.clone(), digest));
            }
        }

        let after = run.footprint.after.clone();
        let requester = requester.clone();
        Ok(Member { requester, split, run: Some(ran.into()), after, time: run.time })
    }

    /// Returns the write that records a timer's run, unless the function has changed the timer.
    fn timer_write(&self, run: &Run) -> Option<WriteOp> {
        let (key, timer) = self.timer.as_deref()?;
        if run.result.writes.iter().any(|write| write.key() == key) {
            return None;
        }
        let ended = match &run.result.end {
            CallEnd::Refused(refusal) => Err(refusal.clone()),
            end => Ok(CallEndKind::of(end)?),
        };
        match timer.clone().after_run(LastRun { time: run.time, ended }) {
            Some(next) => Some(next.to_write()),
            None => Some(WriteOp::Delete { key: key.clone() }),
        }
    }
}
