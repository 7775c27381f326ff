//! [`PeriodicWork`]: the loop of a background task that looks after each shard.
//!
//! ```text
//! let mut work = PeriodicWork::new(node, INTERVAL);
//! while let Some(node) = work.next_pass().await {
//!     work.start(&node, |replica| node.serves(replica.id) && is_due(replica), step);
//! }
//! ```
//!
//! Guarantees that a shard runs one step at a time, that a slow shard does not delay the others,
//! and that the loop itself does not keep the node alive. Out of scope: failures. The condition
//! still holds after a failed step, so a later pass repeats it, on this leader or the next.

use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::ids::ShardId;
use tokio::time::{Instant, sleep_until};

use crate::replica::Replica;
use crate::replication::local_node::LocalNode;
use crate::replication::tasks::ShardJobs;

/// The schedule and the running steps of one task. `S` is what the task remembers about each shard.
pub struct PeriodicWork<S = ()> {
    node: Weak<LocalNode>,
    interval: Duration,
    interval_per_shard: Duration,
    next_pass: Instant,
    steps: ShardJobs<S>,
    /// The state of each shard that has no running step.
    states: BTreeMap<ShardId, S>,
}

impl<S: Default> PeriodicWork<S> {
    /// Schedules a pass after each `interval`.
    pub fn new(node: Weak<LocalNode>, interval: Duration) -> Self {
        Self {
            node,
            interval,
            interval_per_shard: Duration::ZERO,
            next_pass: Instant::now() + interval,
            steps: ShardJobs::default(),
            states: BTreeMap::new(),
        }
    }

    /// Makes the first pass start without a delay.
    pub fn starting_now(self) -> Self {
        Self { next_pass: Instant::now(), ..self }
    }

    /// Lengthens the interval to at least `share` for each shard, which bounds the cost of idle
    /// shards.
    pub fn at_least_per_shard(self, share: Duration) -> Self {
        Self { interval_per_shard: share, ..self }
    }

    /// Runs the started steps until the next pass is due. Returns `None` if the node was dropped.
    pub async fn next_pass(&mut self) -> Option<Arc<LocalNode>> {
        self.next_pass_or(pending::<()>()).await
    }

    /// Like [`Self::next_pass`], but starts the pass early if `wake` completes.
    pub async fn next_pass_or(&mut self, wake: impl Future) -> Option<Arc<LocalNode>> {
        let mut wake = pin!(wake);
        loop {
            tokio::select! {
                biased;
                Some((shard, state)) = self.steps.next() => {
                    self.states.insert(shard, state);
                }
                () = sleep_until(self.next_pass) => break,
                _ = &mut wake => break,
            }
        }

        let node = self.node.upgrade()?;
        let shards = u32::from(node.router().shards());
        self.next_pass = Instant::now() + self.interval.max(self.interval_per_shard * shards);
        Some(node)
    }

    /// Like [`PeriodicWork::start`], for a task with state. A step takes its shard's state and
    /// returns it.
    pub fn start_with_state<Step: Future<Output = S> + Send + 'static>(
        &mut self,
        node: &LocalNode,
        mut condition: impl FnMut(&Replica, &mut S) -> bool,
        mut step: impl FnMut(Arc<Replica>, S) -> Step,
    ) {
        for replica in node.replicas() {
            let shard = replica.id;
            if self.steps.is_busy(shard) {
                continue;
            }
            if condition(&replica, self.states.entry(shard).or_default()) {
                let state = self.states.remove(&shard).unwrap_or_default();
                self.steps.start(shard, step(replica, state));
            }
        }
    }
}

impl PeriodicWork {
    /// Starts `step` for each local replica that meets `condition` and has no running step. The
    /// replicas include followers, the system group, and shards outside the current layout.
    pub fn start<Step: Future<Output = ()> + Send + 'static>(
        &mut self,
        node: &LocalNode,
        mut condition: impl FnMut(&Replica) -> bool,
        mut step: impl FnMut(Arc<Replica>) -> Step,
    ) {
        self.start_with_state(node, |replica, ()| condition(replica), |replica, ()| step(replica));
    }
}
