//! [`Speculation`]: schedules the calls of one batch on helper threads, and validates the results.
//!
//! A helper takes the earliest call whose lane is idle. Guarantees that the apply worker waits only
//! for a call that is running: it runs any other one itself. Guarantees also that no helper reads
//! after the batch has ended, when a flush could make its cached records stale.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use aspen_core::apply::Evaluated;
use aspen_core::bug::{Bug, is_injected};
use aspen_core::function::Functions;
use aspen_core::panic::catch;
use aspen_core::state::{Header, State};
use aspen_core::sync::{Condvar, Mutex, MutexGuard};

use super::lane::{Lane, PlannedCall, Speculated};
use super::plan::{Plan, Position};
use super::policy::{ApplyThreads, Policy};
use super::read_log::Detail;
use crate::buffer::{BufferedState, StoredRecords};
use crate::replica::{LazyFile, MemoryView, Shared};
use crate::runtime::Pool;
use crate::types::{RaftEntry, weight};

/// The size of the reads and writes of a batch after which no more calls run ahead of their turn.
/// Calls that are refused at their turn would otherwise hold any amount of memory.
const SPECULATED_BYTES_MAX: usize = 16 << 20;

/// Number of helpers that a thread wakes at a time. They wake the others.
const HELPER_FAN_OUT: usize = 2;

/// The apply worker's end of a parallel batch. Dropping it waits for the running calls.
pub struct Speculation {
    batch: Arc<Batch>,
    /// The header before the batch.
    header: Header,
    /// The calls whose results were valid.
    used: Work,
    /// How long the worker has waited for results, or computed them itself.
    waited: Duration,
}

#[derive(Clone, Copy, Default)]
struct Work {
    calls: u64,
    time: Duration,
}

/// What the worker and the helpers share.
struct Batch {
    plan: Plan,
    threads: ApplyThreads,
    schedule: Mutex<Schedule>,
    /// Wakes the worker.
    changed: Condvar,
}

/// What calls run on.
struct Environment {
    shared: Arc<Shared>,
    functions: Arc<dyn Functions>,
    /// The state before the batch.
    before: MemoryView,
}

struct Schedule {
    /// `None` once no more calls may start.
    environment: Option<Arc<Environment>>,
    /// The next call of each idle lane, by number.
    ready: BTreeMap<usize, Lane>,
    /// The results that the worker has not taken. A call that was refused or failed has none.
    finished: BTreeMap<usize, Option<Speculated>>,
    /// The call whose turn it is. The worker has no use for earlier ones.
    turn: usize,
    is_worker_waiting: bool,
    /// Helpers that were woken, and have not taken a call yet.
    starting: usize,
    /// Helpers that have the environment.
    active: usize,
    /// The calls that have produced a result, and the size of the results.
    done: Work,
    bytes: usize,
}

impl Speculation {
    /// Starts running the calls of `entries`, if that is likely to save time. `state` must be at
    /// the start of the batch.
    pub fn start<'a>(
        policy: &mut Policy,
        shared: &Arc<Shared>,
        functions: &Arc<dyn Functions>,
        state: &BufferedState,
        entries: impl Iterator<Item = &'a RaftEntry> + Clone,
    ) -> Option<Speculation> {
        if !policy.begin_batch(entries.clone().map(weight).sum()) {
            policy.record_serial_batch();
            return None;
        }
        let header = state.header();
        let plan = Plan::new(shared.owner.shard, header, state.resident(), entries);
        if plan.steps.is_empty() || !policy.is_worthwhile(plan.steps.len() - plan.longest_lane) {
            policy.record_serial_batch();
            return None;
        }

        let before = MemoryView::new(&shared.live.lock());
        let mut ready = BTreeMap::new();
        for number in &plan.first_calls {
            let stored = StoredRecords::new(before.cache.clone(), shared.latency.clone());
            ready.insert(*number, Lane::new(stored));
        }
        let environment =
            Environment { shared: shared.clone(), functions: functions.clone(), before };
        let schedule = Schedule {
            environment: Some(Arc::new(environment)),
            ready,
            finished: BTreeMap::new(),
            turn: 0,
            is_worker_waiting: false,
            starting: 0,
            active: 0,
            done: Work::default(),
            bytes: 0,
        };
        let threads = policy.threads.clone();
        let batch =
            Batch { plan, threads, schedule: Mutex::new(schedule), changed: Condvar::default() };
        Some(Speculation {
            batch: Arc::new(batch),
            header,
            used: Work::default(),
            waited: Duration::ZERO,
        })
    }

    /// Returns the result of the call at `position` and the time that it ran, if running it on
    /// `state` would give the same result. Must be called at the call's turn.
    pub fn result(
        &mut self,
        position: Position,
        state: &mut BufferedState,
    ) -> Option<(Evaluated, Duration)> {
        let number = self.batch.plan.number_of(position)?;
        let started = Instant::now();
        let speculated = self.batch.take(number);
        self.waited += started.elapsed();
        let speculated = speculated?;
        if !self.is_valid(&self.batch.plan.steps[number].planned, &speculated, state) {
            return None;
        }
        self.used.add(&speculated);
        state.expect_writes(speculated.replaced);
        Some(((speculated.component, speculated.result), speculated.took))
    }

    /// Ends the batch. Must be called before it is committed.
    pub fn finish(self, policy: &mut Policy, shared: &Shared) {
        // A result is also wasted if its call was refused at its turn. No caller pays for that.
        let done = self.batch.stop().done;
        let wasted = done.time.saturating_sub(self.used.time);
        policy.record_batch(self.used.time, wasted, self.waited);
        shared.parallel_calls.fetch_add(self.used.calls, Relaxed);
        shared.repeated_calls.fetch_add(done.calls - self.used.calls, Relaxed);
    }

    fn is_valid(&self, planned: &PlannedCall, ran: &Speculated, state: &BufferedState) -> bool {
        // The rest of the call's context comes from its entry.
        let header = state.header();
        let has_same_input = header.clock == planned.context.time
            && header.router == planned.context.router
            && header.profile == planned.context.profile
            && header.ownership() == self.header.ownership();
        let observed = ran.result.observed;
        let has_same_revision = !observed.own_revision
            || header.revision.next() == planned.revision
            || is_injected(Bug::SpeculatedRevision);
        let written = state.batch();
        let has_same_catalog = written.aliases.is_empty() && written.components.is_empty();
        if !has_same_input || !has_same_revision || !has_same_catalog {
            return false;
        }

        // Serial execution decides whom a blocked call waits for.
        let locks = &state.resident().locks;
        if !locks.is_free() && !is_injected(Bug::SpeculationIgnoresLocks) {
            let writes = &ran.result.writes;
            if ran.reads.meets(locks)
                || writes.iter().any(|write| locks.holder(write.key()).is_some())
                || locks.reserver(planned.context.priority, writes.iter()).is_some()
            {
                return false;
            }
        }

        let detail = if observed.revisions { Detail::Revisions } else { Detail::Values };
        ran.reads.is_unchanged(written, detail)
    }
}

impl Drop for Speculation {
    fn drop(&mut self) {
        drop(self.batch.stop());
    }
}

impl Batch {
    /// Starts no more calls, and waits for the helpers.
    fn stop(&self) -> MutexGuard<'_, Schedule> {
        let mut schedule = self.schedule.lock();
        schedule.environment = None;
        while schedule.active > 0 {
            schedule = self.wait(schedule);
        }
        schedule
    }

    /// Returns the result of call `number` to the worker, or `None` if there will be none.
    fn take(self: &Arc<Self>, number: usize) -> Option<Speculated> {
        let mut schedule = self.schedule.lock();
        schedule.turn = number;
        loop {
            if let Some(result) = schedule.finished.remove(&number) {
                return result;
            }
            let environment = schedule.environment.clone()?;
            match self.claim(&mut schedule, number) {
                Some((number, lane)) => {
                    self.recruit(schedule);
                    let file = LazyFile::new(&environment.shared, &environment.before);
                    schedule = self.run(number, lane, &environment, &file);
                    // The lane's next call needs a thread, and the helpers may all have left.
                    self.recruit(schedule);
                    // If this fails, the connection is closed instead.
                    let _ = file.end();
                    schedule = self.schedule.lock();
                }
                None => schedule = self.wait(schedule),
            }
        }
    }

    /// Runs calls until none is ready.
    fn help(self: &Arc<Self>) {
        let mut schedule = self.schedule.lock();
        schedule.starting -= 1;
        let Some(environment) = schedule.environment.clone() else { return };
        schedule.active += 1;
        let file = LazyFile::new(&environment.shared, &environment.before);
        while schedule.environment.is_some()
            && let Some((number, lane)) = self.claim(&mut schedule, usize::MAX)
        {
            self.recruit(schedule);
            schedule = self.run(number, lane, &environment, &file);
        }
        drop(schedule);

        // If this fails, the connection is closed instead.
        let _ = file.end();
        drop(environment);
        let mut schedule = self.schedule.lock();
        schedule.active -= 1;
        if schedule.is_worker_waiting && schedule.environment.is_none() {
            self.changed.notify_one();
        }
    }

    /// Takes the earliest call that is ready, unless its number is above `last`.
    fn claim(&self, schedule: &mut Schedule, last: usize) -> Option<(usize, Lane)> {
        loop {
            let first = schedule.ready.first_entry().filter(|first| *first.key() <= last)?;
            let (number, lane) = first.remove_entry();
            if number >= schedule.turn {
                return Some((number, lane));
            }
            // The worker has passed this call without running its function.
            if let Some(next) = self.plan.steps[number].next {
                schedule.ready.insert(next, lane);
            }
        }
    }

    /// Runs a call that was claimed, and publishes its result.
    fn run(
        &self,
        number: usize,
        mut lane: Lane,
        environment: &Environment,
        file: &LazyFile<'_>,
    ) -> MutexGuard<'_, Schedule> {
        let step = &self.plan.steps[number];
        let Environment { functions, before, .. } = environment;
        // After an error or a panic, the worker runs the call and reports the fault with its entry.
        let ran = catch(|| lane.run(&step.planned, &**functions, before, file));
        let result = if let Ok(Ok(result)) = ran { result } else { None };
        let bytes = result.as_ref().map_or(0, Speculated::bytes);
        // A lane that has ended is freed here, outside the lock.
        let next = step.next.map(|next| (next, lane));

        let mut schedule = self.schedule.lock();
        if let Some(result) = &result {
            schedule.done.add(result);
        }
        schedule.finished.insert(number, result);
        schedule.ready.extend(next);
        schedule.bytes += bytes;
        if schedule.bytes > SPECULATED_BYTES_MAX {
            schedule.environment = None;
        }
        // A notification is a system call even if no thread is waiting.
        if schedule.is_worker_waiting && number <= schedule.turn {
            self.changed.notify_one();
        }
        schedule
    }

    /// Wakes helpers for the calls that are ready, as far as the node has idle threads.
    fn recruit(self: &Arc<Self>, mut schedule: MutexGuard<'_, Schedule>) {
        let wanted = schedule.ready.len().saturating_sub(schedule.starting).min(HELPER_FAN_OUT);
        let threads = Vec::from_iter((0..wanted).map_while(|_| self.threads.try_occupy()));
        schedule.starting += threads.len();
        drop(schedule);
        for busy in threads {
            let batch = self.clone();
            Pool::Speculation.offer(move || {
                batch.help();
                drop(busy);
            });
        }
    }

    fn wait<'a>(&self, mut schedule: MutexGuard<'a, Schedule>) -> MutexGuard<'a, Schedule> {
        schedule.is_worker_waiting = true;
        schedule = self.changed.wait(schedule);
        schedule.is_worker_waiting = false;
        schedule
    }
}

impl Work {
    fn add(&mut self, call: &Speculated) {
        self.calls += 1;
        self.time += call.took;
    }
}
