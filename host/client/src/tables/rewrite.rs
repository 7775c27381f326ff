//! Writes many rows in bounded transactions, for imports and jobs.
//!
//! Guarantees that each row commits together with its index entries, under the descriptor of its
//! shard, that a rejected row does not affect the others, and that a frequently written row cannot
//! starve the work. Out of scope: atomicity across rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_core::limits::{TXN_OPS_MAX, VALUE_BYTES_MAX};
use aspen_core::refusal::Refusal;
use aspen_core::two_phase::LockSet;
use aspen_net::Backoff;
use aspen_protocol::ErrorReply;
use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Invalid;
use aspen_tables::descriptor::Descriptor;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::batch::Batch;
use super::descriptors::{key_of, not_found};
use crate::error::{Error, ErrorKind};
use crate::handles::Tables;
use crate::reservation::{Reservation, ReservedKeys};

/// Maximum size of the rows that one transaction replaces. The change log must be able to keep
/// their previous values.
pub(super) const STEP_BYTES: usize = VALUE_BYTES_MAX;

/// Maximum number of shards that are written concurrently.
const CONCURRENT_SHARDS: usize = 8;

/// How often a single row may lose to other writers before its step reserves the keys.
const OPTIMISTIC_STEPS: u32 = 2;

/// The pause before a job repeats a step that its tenant could not pay for.
const THROTTLED_PAUSE: Duration = Duration::from_secs(1);

/// A key to write.
pub struct Task {
    /// The row's position in the input.
    pub position: usize,
    pub key: Vec<u8>,
}

/// The rejected rows, by position.
pub type Rejections = Vec<(usize, TableError)>;

/// What has become of the tasks of a rewrite, which may have failed.
#[derive(Default)]
pub(super) struct Progress {
    pub rejections: Rejections,
    /// The tasks that were neither written nor rejected.
    pub left: Vec<Task>,
    /// True if any task was written or rejected.
    pub has_started: bool,
}

/// One transaction on one shard.
pub struct Step<'a> {
    pub tables: Tables<'a>,
    pub shard: ShardId,
    /// The shard's copy of the descriptor, which the transaction must validate.
    pub table: Descriptor,
    pub descriptor_key: Vec<u8>,
    /// The keys of the tasks have been fetched, or are assumed to be absent.
    pub batch: Batch,
    pub tasks: &'a [Task],
}

/// The writes to make for each task.
pub trait Work: Sync {
    /// True if the work changes what the table contains.
    const IS_VISIBLE: bool = false;

    /// True if the tasks' keys usually do not exist. They are then fetched only after a conflict.
    const EXPECTS_NEW_KEYS: bool = false;

    /// Returns the usual number of reads and writes per task. A row with an indexed list has more,
    /// so that steps shrink until they fit.
    fn operations(&self) -> usize;

    /// Returns how many of these tasks fit in one transaction if their keys are new.
    fn bulk_size(&self, _tasks: &[Task]) -> Option<usize> {
        None
    }

    /// Returns true if transactions on different shards would conflict, or would each involve all
    /// shards.
    fn is_serial(&self) -> bool {
        false
    }

    /// Returns another key that a task reads.
    fn sibling(&self, _task: &Task) -> Option<Vec<u8>> {
        None
    }

    /// Returns true to skip a shard's remaining tasks.
    fn is_over(&self, _rejections: usize) -> bool {
        false
    }

    /// Commits one transaction. After a conflict or an exceeded limit, it gets fewer tasks.
    fn commit(&self, step: Step<'_>) -> impl Future<Output = Result<Rejections, Error>> + Send;
}

impl Tables<'_> {
    /// Runs the tasks of a job. The layout cannot change while a job is running.
    pub async fn rewrite<W: Work>(
        self,
        table: &str,
        work: &W,
        tasks: Vec<Task>,
    ) -> Result<Rejections, Error> {
        let mut progress = Progress::default();
        self.rewrite_with(table, work, tasks, &mut progress).await?;
        Ok(progress.rejections)
    }

    /// Runs tasks, and adds the results to `progress` even after an error. A shard's tasks are
    /// written under its own descriptor, so the client must be pinned if the layout may change.
    pub(super) async fn rewrite_with<W: Work>(
        self,
        table: &str,
        work: &W,
        tasks: Vec<Task>,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let mut by_shard: BTreeMap<ShardId, Vec<Task>> = BTreeMap::new();
        for task in tasks {
            by_shard.entry(self.client.router().shard(&task.key)).or_default().push(task);
        }
        let writer = |(shard, tasks)| ShardWriter {
            tables: self,
            table,
            shard,
            tasks,
            done: 0,
            assumes_absent: W::EXPECTS_NEW_KEYS,
            rejections: vec![],
        };
        let mut writers: Vec<_> = by_shard.into_iter().map(writer).collect();
        let mut errors = vec![];
        for group in writers.chunks_mut(if work.is_serial() { 1 } else { CONCURRENT_SHARDS }) {
            if errors.is_empty() {
                let running: Vec<_> = group.iter_mut().map(|writer| writer.run(work)).collect();
                errors.extend(join_all(running).await.into_iter().filter_map(Result::err));
            }
        }
        for mut writer in writers {
            progress.has_started |= writer.done > 0;
            progress.left.extend(writer.tasks.split_off(writer.done));
            progress.rejections.extend(writer.rejections);
        }

        // The tasks that are left may be repeated only if a reshard caused every error.
        let gravest = errors
            .into_iter()
            .max_by_key(|error| (error.kind() == ErrorKind::OutcomeUnknown, !error.is_resharded()));
        gravest.map_or(Ok(()), Err)
    }
}

/// Returns how often a key counts toward the limits of a transaction. All of its copies count once.
pub fn writes_per_key(table: &Descriptor) -> usize {
    1 + usize::from(table.replicated)
}

/// Writes the rows of one shard.
struct ShardWriter<'a> {
    tables: Tables<'a>,
    table: &'a str,
    shard: ShardId,
    tasks: Vec<Task>,
    done: usize,
    assumes_absent: bool,
    rejections: Rejections,
}

impl ShardWriter<'_> {
    /// Halves the step after a conflict or when it exceeds a limit, and grows it after a commit.
    async fn run<W: Work>(&mut self, work: &W) -> Result<(), Error> {
        use ErrorKind::{Conflict, FunctionError, FunctionFault, InvalidArgument};
        let initial = || Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
        let usual = (TXN_OPS_MAX - 1) / work.operations();
        let mut size = usize::MAX;
        let mut backoff = initial();
        let mut progressed = Instant::now();
        let mut conflicts = 0;
        while self.done < self.tasks.len() && !work.is_over(self.rejections.len()) {
            let rest = &self.tasks[self.done..];
            let bulk = self.assumes_absent.then(|| work.bulk_size(rest)).flatten();
            size = size.clamp(1, bulk.unwrap_or(usual).min(rest.len()));
            let tasks = &rest[..size];
            let result = if conflicts < OPTIMISTIC_STEPS {
                self.step(work, tasks, None).await
            } else {
                Box::pin(self.reserving_step(work, tasks)).await
            };
            let rejections = match result.map_err(|it| (it.kind(), it)) {
                Ok(rejections) => rejections,
                Err((Conflict, _)) if self.assumes_absent => {
                    self.assumes_absent = false;
                    continue;
                }
                Err((Conflict | InvalidArgument | FunctionFault | FunctionError, _))
                    if size > 1 =>
                {
                    size /= 2;
                    progressed = Instant::now();
                    continue;
                }
                Err((InvalidArgument | FunctionFault | FunctionError, error)) => {
                    vec![(tasks[0].position, Invalid.error(error.to_string()))]
                }
                Err((Conflict, error))
                    if progressed.elapsed() < self.tables.client.link().timeout() =>
                {
                    // A conflict that names no key is a schema change, which a reservation delays.
                    conflicts = if error.conflicts().is_empty() { 0 } else { conflicts + 1 };
                    sleep(backoff.pause().mul_f64(rand::random())).await;
                    continue;
                }
                // A job that started its chunk again would pay for the same rows again.
                Err((_, error)) if !W::IS_VISIBLE && is_throttled(&error) => {
                    sleep(THROTTLED_PAUSE).await;
                    continue;
                }
                Err((_, error)) => return Err(error),
            };
            self.rejections.extend(rejections);
            self.done += size;
            size += size / 8 + 1;
            conflicts = 0;
            backoff = initial();
            progressed = Instant::now();
        }
        Ok(())
    }

    async fn reserving_step(&self, work: &impl Work, tasks: &[Task]) -> Result<Rejections, Error> {
        let reservation = Reservation::new(self.tables.client, LockSet::default());
        let reserved = reservation.keys();
        let result = self.step(work, tasks, Some(reserved)).await;
        reservation.release().await;
        result
    }

    async fn step(
        &self,
        work: &impl Work,
        tasks: &[Task],
        reserved: Option<Arc<ReservedKeys>>,
    ) -> Result<Rejections, Error> {
        let ShardWriter { tables, table: name, shard, .. } = *self;
        let descriptor_key = key_of(name, shard)?.as_bytes().to_vec();
        let mut keys = vec![descriptor_key.clone()];
        for task in tasks.iter().filter(|_| !self.assumes_absent) {
            keys.push(task.key.clone());
            keys.extend(work.sibling(task));
        }
        let mut batch = Batch::default();
        batch.assumes_absent = self.assumes_absent;
        batch.reserved = reserved;
        batch.fetch(tables, keys).await?;
        let stored = batch.stored(&descriptor_key).ok_or_else(|| not_found(name))?;
        let table = Descriptor::decode(name, stored)?;
        // Each shard deletes its own copy of a dropped table.
        batch.writes_copies = table.replicated && table.is_live();
        if tasks.len() > 1 && batch.bytes() * writes_per_key(&table) > STEP_BYTES {
            return Err(Error::invalid("the rows are too large for one transaction"));
        }
        work.commit(Step { tables, shard, table, descriptor_key, batch, tasks }).await
    }
}

fn is_throttled(error: &Error) -> bool {
    matches!(error.reply(), Some(ErrorReply::OverBudget { .. }))
        || matches!(error.refusal(), Some(Refusal::ChangeRate { .. }))
}
