//! The single log writer. Uses group commit to write all shards' pending requests with one fsync.
//!
//! ```text
//! s0 append 7,8 --+--> one journal record --> both acknowledged
//! s3 append 2   --+        |
//!                          v
//! s3 vote       --+--> one redb transaction, with all journaled appends --> both acknowledged
//! s0 append 9   --+
//! ```
//!
//! Guarantees that each shard's requests take effect in order and are acknowledged only once
//! durable. After the first failure all requests are rejected, because the disk contents are
//! unknown. Segments are rolled over and rewritten between requests. A second worker, the cleaner,
//! seals and deletes segments.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::function::Histogram;
use aspen_core::ids::ShardId;
use aspen_core::sync::Mutex;
use futures::FutureExt;
use tokio::sync::mpsc;

use super::directory::{JOURNAL, LogDirectory};
use super::failure::{Failure, guarded, log_error};
use super::journal::Journal;
use super::manifest::ShardManifest;
use super::request::LogRequest;
use super::segment::Cleanup;
use super::segment_set::SegmentSet;
use super::tail::cost;
use crate::error::StoreError;
use crate::limits::{JOURNAL_BYTES, LOG_REQUESTS_MAX, THROTTLE_TICK};
use crate::runtime::{Worker, worker_timeout};
use crate::throttle::{IoThrottle, Reservation};
use crate::types::LogId;

/// Maximum size of a journal record. Larger batches are written directly to redb, because writing
/// them twice would cost more than a redb commit.
const JOURNAL_RECORD_BYTES_MAX: usize = JOURNAL_BYTES / 2;

/// Number of bytes moved out of a mostly unused log segment in one step. If the preceding write was
/// larger, the step moves as many bytes as that write. Steps are kept small because they block
/// appends.
const LOG_REWRITE_BYTES: u64 = 256 << 10;

/// The part of a log that the writer owns.
pub struct LogWriter {
    // Drop order matters: dropping the segments stops the cleaner, which is then joined.
    pub segments: SegmentSet,
    pub cleaner: Worker,
    pub journal: Journal,
    /// Acknowledged appends that are in the journal but not yet in redb.
    pub journaled: Vec<LogRequest>,
    pub requests: mpsc::Receiver<LogRequest>,
    /// Write latencies in microseconds.
    pub commits: Arc<Mutex<Histogram>>,
    pub throttle: IoThrottle,
    /// The throttle reservation for the last rewrite step. The next step waits until this
    /// reservation is granted.
    pub reservation: Reservation,
    #[cfg(madsim)]
    pub delay: crate::runtime::Delay,
}

/// Whether more requests can follow those that the writer has received.
#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Open,
    Closing,
}

impl Stage {
    /// Only a closed queue returns no requests.
    fn after_receiving(requests: usize) -> Self {
        if requests > 0 { Self::Open } else { Self::Closing }
    }
}

impl LogWriter {
    /// Serves requests until the log is closed or every handle is gone.
    pub async fn run(mut self, failure: Failure) {
        let mut requests = Vec::with_capacity(LOG_REQUESTS_MAX);
        let mut stage = Stage::Open;
        while stage == Stage::Open {
            stage = self.receive(&mut requests).await;
            if requests.iter().any(|request| matches!(request, LogRequest::Close { .. })) {
                stage = Stage::Closing;
            }
            #[cfg(madsim)]
            self.delay.pass().await;
            let appended = requests.iter().map(appended_bytes).sum();
            self.throttle.credit(appended);

            // There are no requests if the writer woke only for a rewrite step.
            let mut result = Ok(());
            if !requests.is_empty() || stage == Stage::Closing {
                let started = Instant::now();
                result = guarded(&failure, || self.write_durably(&mut requests, stage));
                self.commits.lock().count(started.elapsed().as_micros() as u64);
            }
            if result.is_ok() {
                for request in &requests {
                    request.record_written();
                }
            }
            // Respond in reverse order, which openraft permits. Acknowledging the last append
            // implicitly acknowledges the earlier appends, so openraft wakes once and commits them
            // all together.
            for request in requests.drain(..).rev() {
                request.respond(&result);
            }

            if stage == Stage::Open && guarded(&failure, || self.maintain(appended)).is_err() {
                // A failed log must not keep waking for rewrite steps.
                self.segments.sparse = None;
            }
        }
        self.close(&failure).await;
    }

    /// Stops the cleaner and closes the files.
    async fn close(self, failure: &Failure) {
        drop(self.requests);
        if failure.get().is_none() {
            // The log was closed cleanly, so startup will not read the journal.
            let _ = self.segments.cleaner.send(Cleanup::Remove(JOURNAL.into()));
        }
        drop(self.segments.cleaner);
        self.cleaner.join().await;
        let sealed = self.segments.sealed.values().map(|sealed| &sealed.0);
        for segment in sealed.chain([&self.segments.active]) {
            // After an error, the next startup recovers the file as it would after a crash.
            let _ = segment.close();
        }
    }

    /// Receives all pending requests, waiting for a request if there is no other work.
    async fn receive(&mut self, requests: &mut Vec<LogRequest>) -> Stage {
        let mut receive = pin!(self.requests.recv_many(requests, LOG_REQUESTS_MAX));
        if self.segments.sparse.is_none() {
            return Stage::after_receiving(receive.await);
        }

        // A segment has to be rewritten, so wait only until the next step may run.
        while self.segments.rewritable().is_none() || !self.throttle.is_granted(self.reservation) {
            if let Some(received) = worker_timeout(THROTTLE_TICK, receive.as_mut()).await {
                return Stage::after_receiving(received);
            }
        }
        match receive.now_or_never() {
            Some(received) => Stage::after_receiving(received),
            None => Stage::Open,
        }
    }

    /// Performs a rewrite step and a segment rollover, if they are due. A step moves at least as
    /// many bytes as were just appended, so that rewriting keeps up with any write rate.
    fn maintain(&mut self, appended: u64) -> Result<(), StoreError> {
        if let Some(sparse) = self.segments.rewritable()
            && self.throttle.is_granted(self.reservation)
        {
            let bytes = appended.max(LOG_REWRITE_BYTES);
            self.segments.rewrite(sparse, bytes)?;
            self.reservation = self.throttle.reserve(bytes);
        }
        self.segments.roll_if_full()
    }

    /// Writes requests to the journal or redb. On return, `requests` holds those written to redb.
    fn write_durably(
        &mut self,
        requests: &mut Vec<LogRequest>,
        stage: Stage,
    ) -> Result<(), StoreError> {
        let may_journal = stage == Stage::Open && !self.system_has_committed();
        if may_journal && self.write_to_journal(requests)? {
            for request in requests.iter_mut().rev() {
                request.acknowledge_journaled();
            }
            self.journaled.append(requests);
            return Ok(());
        }

        // The journaled appends precede these requests, so they go first in the same transaction.
        if !self.journaled.is_empty() {
            requests.splice(..0, self.journaled.drain(..));
            self.journal.restart();
        }
        self.segments.header.journal = match stage {
            Stage::Open => Some(self.journal.mark()),
            Stage::Closing => None,
        };
        for request in requests.iter() {
            self.add_to_commit(request);
        }
        for (shard, committed) in self.unsaved_committed(requests) {
            self.segments.manifest(shard).committed = committed;
        }
        self.segments.commit()
    }

    /// Returns true if the system group's commit index is ahead of the saved one. At startup, a
    /// node applies entries only up to the saved index, and it accepts connections only from
    /// members in the resulting placement map. With a stale index, the node could reject voters
    /// that were added later in its log, and so never learn that those entries were committed.
    fn system_has_committed(&self) -> bool {
        let shards = self.segments.shards.lock();
        shards.get(&ShardId::SYSTEM).is_some_and(|tail| tail.memory.lock().committed_unsaved)
    }

    /// Writes the requests to the journal if they are all appends and there is enough space.
    /// Returns true if they were written.
    fn write_to_journal(&mut self, requests: &[LogRequest]) -> Result<bool, StoreError> {
        let mut appends = Vec::with_capacity(requests.len());
        let mut bytes = 0;
        for request in requests {
            let Some((shard, entries)) = request.for_journal() else { return Ok(false) };
            bytes += entries.iter().map(cost).sum::<usize>();
            appends.push((shard, entries));
        }
        if appends.is_empty() || bytes > JOURNAL_RECORD_BYTES_MAX {
            return Ok(false);
        }

        let entries =
            appends.iter().flat_map(|(shard, entries)| entries.iter().map(|entry| (*shard, entry)));
        let written = self.journal.append(entries);
        written.map_err(|error| log_error("writing", self.segments.directory.path(), error))
    }

    /// Adds a request's changes to the next commit.
    fn add_to_commit(&mut self, request: &LogRequest) {
        let segments = &mut self.segments;
        match request {
            LogRequest::Append { tail, entries, .. } => {
                for entry in entries.iter() {
                    segments.append(tail.shard, entry.clone());
                }
            }
            LogRequest::Vote { tail, vote, .. } => segments.manifest(tail.shard).vote = Some(*vote),
            LogRequest::Truncate { tail, from, .. } => {
                segments.manifest(tail.shard).retain(0..*from, &tail.memory.lock().sizes);
            }
            LogRequest::Purge { tail, upto } => {
                let manifest = segments.manifest(tail.shard);
                manifest.purged = manifest.purged.max(Some(*upto));
                manifest.acknowledged.take_if(|acknowledged| *acknowledged <= *upto);
                manifest.retain(upto.index + 1..u64::MAX, &tail.memory.lock().sizes);
            }
            LogRequest::RecordAcknowledged { tail, acknowledged, .. } => {
                // Update the in-memory state now, because a later append in this transaction may
                // restore the missing entry.
                let mut memory = tail.memory.lock();
                if memory.last_acknowledged() < Some(*acknowledged) {
                    memory.acknowledged = Some(*acknowledged);
                    segments.manifest(tail.shard).acknowledged = memory.acknowledged;
                }
            }
            LogRequest::Clear { tail, .. } => {
                let manifest = segments.manifest(tail.shard);
                let mut memory = tail.memory.lock();
                memory.committed_unsaved = false;
                let vote = manifest.vote;
                let acknowledged = memory.last_acknowledged();
                let generation = manifest.generation;
                *manifest =
                    ShardManifest { vote, acknowledged, generation, ..ShardManifest::default() };
            }
            LogRequest::Reset { tail, generation, .. } => {
                tail.memory.lock().committed_unsaved = false;
                *segments.manifest(tail.shard) =
                    ShardManifest { generation: *generation, ..ShardManifest::default() };
            }
            LogRequest::Sync { .. } | LogRequest::Close { .. } => {}
        }
    }

    /// Returns the unsaved commit indexes whose entries will be durable after this transaction.
    /// Raft can commit an entry that is still in this writer's queue. Saving its index too early
    /// would make startup look for an entry that is not on disk. If the transaction fails, the log
    /// is unusable anyway.
    fn unsaved_committed(&self, requests: &[LogRequest]) -> Vec<(ShardId, Option<LogId>)> {
        let mut written: BTreeMap<ShardId, u64> = BTreeMap::new();
        for request in requests {
            if let LogRequest::Append { tail, append, .. } = request {
                written.insert(tail.shard, *append);
            }
        }

        let mut unsaved = vec![];
        for tail in self.segments.shards.lock().values() {
            let mut memory = tail.memory.lock();
            let written = written.get(&tail.shard).copied().unwrap_or_default();
            if !memory.committed_unsaved || !memory.is_committed_written(written) {
                continue;
            }
            memory.committed_unsaved = false;
            let committed =
                if is_injected(Bug::ApplyBeforeCommit) { memory.last() } else { memory.committed };
            unsaved.push((tail.shard, committed));
        }
        unsaved
    }
}

/// Runs the cleaner until the writer stops.
pub async fn clean(
    directory: Arc<dyn LogDirectory>,
    mut tasks: mpsc::UnboundedReceiver<Cleanup>,
    failure: Failure,
) {
    while let Some(task) = tasks.recv().await {
        match task {
            Cleanup::Seal(segment) => drop(guarded(&failure, || segment.seal())),
            Cleanup::Verify(segment) => segment.examine(),
            // Files are deleted even after the log has failed, because deletion frees space. A file
            // that remains, or that reappears after a power failure, is deleted at the next
            // startup.
            Cleanup::Remove(name) => {
                if let Err(error) = directory.remove(&name) {
                    tracing::warn!("deleting {name} from the raft log failed: {error}");
                }
            }
        }
    }
}

fn appended_bytes(request: &LogRequest) -> u64 {
    match request {
        LogRequest::Append { entries, .. } => entries.iter().map(cost).sum::<usize>() as u64,
        _ => 0,
    }
}
