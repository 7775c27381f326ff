//! [`Scheduler`]: decides when a function call enters a shard's log or a background thread.
//!
//! A shard applies its log in order, so calls can be reordered only before they are proposed.
//! Guarantees that a call waits at most [`QUEUE_WAIT`]; after that, it is not proposed and the
//! client retries. Scheduling uses the local clock and never affects an outcome. `queues.rs` has
//! the policy, and `docs/design/scheduling.md` the reasons for it.

mod costs;
mod queues;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::entry::Outcome;
use aspen_core::function::{Call, Contention};
use aspen_core::ids::{Owner, ShardId};
use aspen_core::refusal::Refusal;
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_protocol::ErrorReply;
use aspen_store::CallRun;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

pub use self::costs::{Estimate, measured};
pub use self::queues::Executor;

use self::costs::{Costs, FunctionId};
use self::queues::{Demand, Queues, Ticket};
use crate::limits::{QUANTUM_FUEL_PER_NANO, QUEUE_WAIT, SCHEDULER_SWEEP_INTERVAL};
use crate::replica::Replica;
use crate::replication::LocalNode;

/// How often the scheduler checks whether throttled calls may start.
const SCHEDULER_TICK: Duration = Duration::from_micros(500);

/// A node's scheduler.
pub struct Scheduler {
    inner: Mutex<Inner>,
    /// Signals that calls are waiting for time to pass.
    throttled: Notify,
}

struct Inner {
    costs: Costs,
    queues: Queues,
    waiters: BTreeMap<Ticket, oneshot::Sender<Permit>>,
}

/// Work in progress. Dropping the permit lets queued calls start.
pub struct Permit {
    scheduler: Arc<Scheduler>,
    demand: Demand,
}

/// A place in a queue, which is given up when dropped.
struct Place<'a> {
    scheduler: &'a Arc<Scheduler>,
    ticket: Ticket,
    demand: Demand,
    permit: oneshot::Receiver<Permit>,
}

enum Arrival<'a> {
    Started(Permit),
    Queued(Place<'a>),
    Full,
}

impl Default for Scheduler {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let queues = Queues::new(cores as u32);
        let inner = Inner { costs: Costs::default(), queues, waiters: BTreeMap::new() };
        Self { inner: Mutex::new(inner), throttled: Notify::new() }
    }
}

impl Scheduler {
    /// Estimates a call from the same principal's earlier calls of the function.
    pub fn estimate(&self, owner: Owner, call: &Call) -> Estimate {
        let function = FunctionId::new(owner, call);
        Estimate { function, cost: self.inner.lock().costs.estimate(function), is_retry: false }
    }

    /// Adds the time that `count` calls spent on anything but running to their metrics.
    pub fn record_latency(
        &self,
        replica: &Replica,
        owner: Owner,
        call: &Call,
        count: usize,
        took: Duration,
        lock_waits: u64,
    ) {
        let last = self.inner.lock().costs.last(FunctionId::new(owner, call));
        let Some((component, ran)) = last else { return };
        let micros = took.saturating_sub(ran).as_micros() as u64;
        let contention = &Contention { lock_waits, ..Contention::default() };
        replica.reader.record_calls(|log| {
            log.record_queue_time(component, &call.function, micros, count, contention)
        });
    }

    /// Waits until the calls of one principal may run together.
    pub async fn admit(
        self: &Arc<Self>,
        owner: Owner,
        executor: Executor,
        calls: &[Estimate],
    ) -> Result<Permit, ErrorReply> {
        let permit = match self.arrive(owner, executor, calls) {
            Arrival::Started(permit) => Some(permit),
            Arrival::Queued(mut place) => {
                Box::pin(timeout(QUEUE_WAIT, &mut place.permit)).await.ok().and_then(Result::ok)
            }
            Arrival::Full => None,
        };
        let reason = "too many function calls are queued; see `aspen function stats`";
        permit.ok_or_else(|| ErrorReply::Unavailable { reason: reason.into() })
    }

    /// Like [`Self::admit`], but returns `None` instead of waiting.
    pub fn try_admit(
        self: &Arc<Self>,
        owner: Owner,
        executor: Executor,
        calls: &[Estimate],
    ) -> Option<Permit> {
        match self.arrive(owner, executor, calls) {
            Arrival::Started(permit) => Some(permit),
            Arrival::Queued(mut place) => place.permit.try_recv().ok(),
            Arrival::Full => None,
        }
    }

    /// Records a request that needs a shard's log but runs no function. It never waits.
    pub fn track(self: &Arc<Self>, owner: Owner, shard: ShardId) -> Permit {
        let demand = Demand::plain(owner, Executor::Log(shard));
        self.inner.lock().queues.start(Instant::now(), &demand);
        Permit { scheduler: self.clone(), demand }
    }

    /// Records that a replica has applied an entry other than a call, possibly as a follower.
    pub fn record_entry(&self, owner: Owner) {
        self.inner.lock().queues.observe(owner, false);
    }

    /// Records a run of a function.
    pub fn record_run(&self, owner: Owner, executor: Executor, run: CallRun<'_>) {
        let function = FunctionId::new(owner, run.call);
        let Inner { costs, queues, .. } = &mut *self.inner.lock();
        let granted = run.quantum.map(|it| Duration::from_nanos(it.get() / QUANTUM_FUEL_PER_NANO));
        let expected = granted.unwrap_or_else(|| costs.estimate(function));
        // Smaller errors cancel out.
        if let Some(cost) = measured(run.took, run.report).checked_sub(2 * expected) {
            let overrun = [Estimate { function, cost, is_retry: false }];
            queues.charge_overrun(Instant::now(), &Demand::calls(costs, owner, executor, &overrun));
        }
        queues.set_speedup(executor, run.speedup);
        queues.observe(owner, costs.record(function, run.took, run.report));
    }

    /// Charges the time for which a cross-shard call ran again after a conflict. Such a run does
    /// not queue, because its group holds reservations.
    pub fn charge_rerun(&self, owner: Owner, call: &Call, cost: Duration) {
        let rerun = [Estimate { function: FunctionId::new(owner, call), cost, is_retry: false }];
        let Inner { costs, queues, .. } = &mut *self.inner.lock();
        let demand = Demand::calls(costs, owner, Executor::Background, &rerun);
        queues.charge_overrun(Instant::now(), &demand);
    }

    /// Resumes throttled calls and expires unused state, until the node is dropped.
    pub async fn run(self: Arc<Self>, node: Weak<LocalNode>) {
        let mut swept = Instant::now();
        loop {
            if timeout(SCHEDULER_SWEEP_INTERVAL, self.throttled.notified()).await.is_ok() {
                sleep(SCHEDULER_TICK).await;
            }
            if swept.elapsed() >= SCHEDULER_SWEEP_INTERVAL {
                let Some(node) = node.upgrade() else { return };
                let sync = Duration::from_micros(node.opener().log.commits().quantile(500));
                swept = Instant::now();
                self.inner.lock().queues.sweep(swept, sync + node.timing().round_trip());
            }
            let backlogged = self.inner.lock().queues.backlogged();
            backlogged.into_iter().for_each(|it| self.dispatch(self.inner.lock(), it));
        }
    }

    fn arrive<'a>(
        self: &'a Arc<Self>,
        owner: Owner,
        executor: Executor,
        calls: &[Estimate],
    ) -> Arrival<'a> {
        let mut inner = self.inner.lock();
        let demand = Demand::calls(&inner.costs, owner, executor, calls).revised(&inner.costs);
        if inner.queues.try_start(Instant::now(), &demand) {
            return Arrival::Started(Permit { scheduler: self.clone(), demand });
        }
        let Some(ticket) = inner.queues.enqueue(demand) else { return Arrival::Full };
        let (sender, permit) = oneshot::channel();
        inner.waiters.insert(ticket, sender);
        self.dispatch(inner, executor);
        Arrival::Queued(Place { scheduler: self, ticket, demand, permit })
    }

    /// Starts as many of an executor's queued calls as possible.
    fn dispatch(self: &Arc<Self>, mut guard: MutexGuard<'_, Inner>, executor: Executor) {
        let Inner { costs, queues, waiters } = &mut *guard;
        let (started, is_throttled) = queues.dispatch(Instant::now(), costs, executor);
        let started: Vec<_> =
            started.into_iter().map(|(ticket, demand)| (waiters.remove(&ticket), demand)).collect();
        // An undelivered permit takes the lock when it is dropped.
        drop(guard);
        if is_throttled {
            self.throttled.notify_one();
        }
        for (sender, demand) in started {
            let permit = Permit { scheduler: self.clone(), demand };
            drop(sender.map(|sender| sender.send(permit)));
        }
    }
}

/// Returns true if an encoded outcome asks for the call to be proposed again.
pub fn is_preempted(outcome: &[u8]) -> bool {
    Outcome::refusal_of(outcome) == Some(Refusal::Preempted)
}

impl Permit {
    /// Updates the estimates for which the permit was requested to those that it covers.
    pub fn revise(&self, calls: &mut [Estimate]) {
        if let [call] = calls {
            call.cost = self.demand.cost;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut inner = self.scheduler.inner.lock();
        if inner.queues.finish(Instant::now(), &self.demand) {
            self.scheduler.dispatch(inner, self.demand.executor);
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut inner = self.scheduler.inner.lock();
        if inner.waiters.remove(&self.ticket).is_some() {
            inner.queues.remove(self.ticket, &self.demand);
            self.scheduler.dispatch(inner, self.demand.executor);
        }
    }
}
