//! Background task management: per-shard jobs, and tasks that stop with the node.
//!
//! Guarantees that a slow job does not delay other shards. Jobs run only while [`ShardJobs::next`]
//! is awaited, and are canceled when their owner is dropped.

use std::collections::BTreeSet;

use aspen_core::ids::ShardId;
use aspen_core::sync::Mutex;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::task::JoinHandle;

/// The running jobs, each of which returns a `T`.
pub struct ShardJobs<T> {
    busy: BTreeSet<ShardId>,
    running: FuturesUnordered<BoxFuture<'static, (ShardId, T)>>,
}

impl<T> Default for ShardJobs<T> {
    fn default() -> Self {
        Self { busy: BTreeSet::new(), running: FuturesUnordered::new() }
    }
}

impl<T> ShardJobs<T> {
    /// Returns true if a job is running for `shard`.
    pub fn is_busy(&self, shard: ShardId) -> bool {
        self.busy.contains(&shard)
    }

    /// Returns true if no jobs are running.
    pub fn is_empty(&self) -> bool {
        self.busy.is_empty()
    }

    /// Starts a job for `shard`, which must not already have one.
    pub fn start(&mut self, shard: ShardId, job: impl Future<Output = T> + Send + 'static) {
        let is_new = self.busy.insert(shard);
        assert!(is_new, "one job per shard");
        self.running.push(Box::pin(async move { (shard, job.await) }));
    }

    /// Waits for a job to finish and returns its shard and result. Returns `None` immediately if no
    /// jobs are running. This method is cancel safe.
    pub async fn next(&mut self) -> Option<(ShardId, T)> {
        let (shard, result) = self.running.next().await?;
        self.busy.remove(&shard);
        Some((shard, result))
    }
}

/// The tasks of a node.
///
/// Guarantees that no task runs after [`NodeTasks::stop`] returns. Dropping a node without stopping
/// it detaches its tasks; most hold a weak reference and exit on their own.
#[derive(Default)]
pub struct NodeTasks(Mutex<Vec<JoinHandle<()>>>);

impl NodeTasks {
    /// Runs a task until it completes or the node stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = aspen_store::spawn(task);
        self.0.lock().push(task);
    }

    /// Stops all tasks, one at a time.
    pub async fn stop(&self) {
        let tasks = std::mem::take(&mut *self.0.lock());
        for task in tasks {
            task.abort();
            // An aborted task is expected to return an error.
            let _ = task.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;

    #[test]
    fn shard_is_busy_until_its_job_finishes() {
        let slow = ShardId::new(0);
        let fast = ShardId::new(1);
        let mut jobs = ShardJobs::default();
        assert!(jobs.is_empty() && block_on(jobs.next()).is_none());
        let (sender, receiver) = tokio::sync::oneshot::channel();
        jobs.start(slow, async move { receiver.await.unwrap() });
        jobs.start(fast, async { 7 });
        assert!(jobs.is_busy(slow) && jobs.is_busy(fast));
        assert_eq!(block_on(jobs.next()), Some((fast, 7)), "the slow one holds up no other");
        assert!(jobs.is_busy(slow) && !jobs.is_busy(fast));
        sender.send(8).unwrap();
        assert_eq!(block_on(jobs.next()), Some((slow, 8)));
        assert!(jobs.is_empty());
    }
}
