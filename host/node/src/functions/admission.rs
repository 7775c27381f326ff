//! Per-node admission control: queues calls to long-running functions.
//!
//! Guarantees that a call waits at most [`HEAVY_WAIT`]. After that, the client is asked to retry
//! and the call is not proposed. Each node throttles the calls that it proposes as leader or runs
//! in the background, and accounts for the calls that it applies as a follower. The rules are in
//! `rules.rs`.

mod costs;
mod gate;
mod rules;

pub use rules::Executor;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::function::Call;
use aspen_core::ids::{Caller, Fuel, Owner, ShardId};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_protocol::ErrorReply;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::functions::admission::rules::{Admission, Arrival, QueuePosition, Rules};
use crate::limits::HEAVY_WAIT;

/// Per-node admission control.
///
/// Calls are applied sequentially, so a client that keeps calling an infinite loop could monopolize
/// a shard. The leader therefore delays calls to heavy functions before proposing them. Queries and
/// cross-shard calls pass through the same node gate, and through the gate for background threads.
/// A timer also waits before the leader proposes its entry. Every replica reports the
/// duration of the calls it applies (`StateReader::watch_calls`), so a new leader knows which
/// functions are heavy.
///
/// Calls that are already in flight when their function turns out to be heavy are not limited. They
/// run, and the gates remain closed for up to [`HEAVY_PAUSE_MAX`](crate::limits::HEAVY_PAUSE_MAX).
/// While a client's heavy call is queued, the client can issue `SESSION_WINDOW` more requests in
/// that session; after that, its other requests to the shard also wait.
pub struct AdmissionControl {
    inner: Mutex<Inner>,
    /// Signals that a queued call may be able to run.
    changed: Notify,
}

struct Inner {
    rules: Rules,
    waiting: BTreeMap<QueuePosition, oneshot::Sender<Option<Pass>>>,
}

/// A permit for a heavy call. Dropping the permit releases the call's slot.
pub struct Pass {
    control: Arc<AdmissionControl>,
    executor: Executor,
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.control.inner().rules.leave(self.executor);
        self.control.changed.notify_one();
    }
}

/// Cancels a queued call when dropped.
struct WaitGuard<'a>(&'a AdmissionControl, QueuePosition);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        let WaitGuard(control, position) = self;
        let mut inner = control.inner();
        inner.rules.cancel(*position);
        inner.waiting.remove(position);
    }
}

impl Default for AdmissionControl {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let rules = Rules::new((cores / 2).max(1));
        let inner = Inner { rules, waiting: BTreeMap::new() };
        Self { inner: Mutex::new(inner), changed: Notify::new() }
    }
}

impl AdmissionControl {
    /// Waits until `call` may run on `executor`. A heavy call holds a slot until its pass is
    /// dropped.
    pub async fn admit(
        self: &Arc<Self>,
        caller: Caller,
        owner: Owner,
        executor: Executor,
        call: &Call,
    ) -> Result<Option<Pass>, ErrorReply> {
        let component = &call.component;
        let function = &*call.function;
        let arrival = Arrival { caller, owner, executor, component, function };
        let (guard, admitted) = {
            let mut inner = self.inner();
            match inner.rules.arrive(Instant::now(), &arrival) {
                Admission::Light => return Ok(None),
                Admission::Inside => return Ok(Some(Pass { control: self.clone(), executor })),
                Admission::Full => return Err(busy()),
                Admission::Waits(position) => {
                    let (sender, admitted) = oneshot::channel();
                    inner.waiting.insert(position, sender);
                    (WaitGuard(self, position), admitted)
                }
            }
        };
        self.changed.notify_one();
        let admitted = tokio::time::timeout(HEAVY_WAIT, admitted).await;
        drop(guard);
        match admitted {
            Ok(Ok(pass)) => Ok(pass),
            _ => Err(busy()),
        }
    }

    /// Admits `call` if its function is light. Otherwise has no effect.
    pub fn admit_light(&self, executor: Executor, call: &Call) -> bool {
        self.inner().rules.admit_light(Instant::now(), executor, (&call.component, &call.function))
    }

    /// Records that `shard` received a request other than a function call.
    pub fn record_other_work(&self, shard: ShardId) {
        self.inner().rules.record_other_work(Instant::now(), Executor::apply(shard));
    }

    /// Records a call's duration and, if it ran to completion, its fuel usage.
    pub fn record_run(&self, executor: Executor, call: &Call, took: Duration, fuel: Option<Fuel>) {
        let function = (&call.component, &*call.function);
        if self.inner().rules.record_run(Instant::now(), executor, function, took, fuel) {
            self.changed.notify_one();
        }
    }

    /// Admits queued calls in a loop. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            let opens = self.admit_waiting();
            match opens {
                Some(opens) => {
                    // The next iteration rechecks the queue after either a timeout or a change.
                    let left = opens.saturating_duration_since(Instant::now());
                    let _ = tokio::time::timeout(left, self.changed.notified()).await;
                }
                None => self.changed.notified().await,
            }
        }
    }

    /// Admits all eligible calls. Returns the time at which the next call will become eligible,
    /// assuming nothing else changes.
    fn admit_waiting(self: &Arc<Self>) -> Option<Instant> {
        let mut inner = self.inner();
        let now = Instant::now();
        let mut admitted = vec![];
        for (position, executor) in inner.rules.admit(now) {
            let pass = executor.map(|executor| Pass { control: self.clone(), executor });
            admitted.push((inner.waiting.remove(&position), pass));
        }
        let opens = inner.rules.opens(now);
        drop(inner);
        for (sender, pass) in admitted {
            if let Some(sender) = sender {
                // If the receiver is closed, the pass is dropped.
                let _ = sender.send(pass);
            }
        }
        opens
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

fn busy() -> ErrorReply {
    ErrorReply::Unavailable { reason: "too many long-running function calls are queued".into() }
}
