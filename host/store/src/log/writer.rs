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
//! unknown. Old entries are purged in small steps between other requests.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::function::Histogram;
use aspen_core::ids::ShardId;
use bytes::Bytes;
use futures::FutureExt;
use redb::Database;
use tokio::sync::mpsc;

use super::compaction::{Compaction, OpenDatabase, Purges};
use super::journal::Journal;
use super::purge::Purging;
use super::request::LogRequest;
use super::rows::EntryRows;
use super::tables::{BOUNDS, COMMITTED, IDENTITY, META, PROMISED, PURGED, VOTE};
use super::tail::{ShardTail, ShardTails, cost};
use crate::error::{Identity, StoreError, chain};
use crate::limits::{
    JOURNAL_RECORD_BYTES_MAX, LOG_COMMITTED_INTERVAL, LOG_REQUESTS_MAX, THROTTLE_TICK,
};
use crate::runtime::worker_timeout;
use crate::sync::lock;
use crate::throttle::IoThrottle;
use crate::types::LogId;

/// The reason the log has failed, if it has.
pub type Failure = Arc<OnceLock<String>>;

/// The writer's side of a log.
pub struct LogWriter {
    pub db: Arc<Database>,
    /// The same database, shared with the handles.
    pub open: OpenDatabase,
    pub identity: Identity,
    pub journal: Journal,
    /// Acknowledged appends that are in the journal but not yet in redb.
    pub journaled: Vec<LogRequest>,
    pub path: PathBuf,
    pub shards: ShardTails,
    pub requests: mpsc::Receiver<LogRequest>,
    pub failure: Failure,
    /// Write latencies in microseconds.
    pub commits: Arc<Mutex<Histogram>>,
    pub purging: Purging,
    pub throttle: IoThrottle,
    /// Writes since the commit indexes were last saved.
    pub since_committed: u32,
    /// True if entries were deleted since the file size was last checked.
    pub has_deleted: bool,
    /// `None` for a log without a file.
    pub compaction: Option<Compaction>,
    #[cfg(madsim)]
    pub delay: crate::runtime::Delay,
}

/// The `bounds` rows that a transaction changes. `None` deletes the row.
#[derive(Default)]
struct BoundRows(Vec<((u16, u8), Option<Bytes>)>);

impl LogWriter {
    /// Serves requests until the log is closed or every handle is gone.
    pub async fn run(mut self) {
        let mut requests = Vec::with_capacity(LOG_REQUESTS_MAX);
        let mut open = true;
        while open {
            open = self.receive(&mut requests).await;
            open &= !requests.iter().any(closes);
            #[cfg(madsim)]
            self.delay.pass().await;
            #[cfg(madsim)]
            crate::runtime::sim_cost::log(requests.iter().map(LogRequest::entries).sum()).await;
            tracing::trace!(target: "aspen::timeline", "log write begins");
            self.throttle.credit(requests.iter().map(appended_bytes).sum());
            let copied = take_copied(&mut requests);
            let result = self.guarded(|this| this.write_counted(&mut requests, !open));
            if result.is_ok() {
                requests.iter().for_each(LogRequest::record_written);
                self.compaction.iter_mut().for_each(|compaction| compaction.record(&requests));
            }
            // Respond in reverse order, which openraft permits. Acknowledging the last append
            // implies the earlier ones, so openraft wakes once and commits them all together.
            for request in requests.drain(..).rev() {
                match request {
                    LogRequest::AwaitPurge { shard, done } if result.is_ok() => {
                        self.purging.add_waiter(shard, done);
                    }
                    request => request.answer(&result),
                }
            }
            self.has_deleted |= !self.purging.is_empty();
            let purge = |this: &mut Self| this.purging.step(&this.db, &this.throttle);
            if result.is_ok() && open && self.guarded(purge).is_ok() {
                self.compact_file(copied);
            } else if let (Some(copied), Some(compaction)) = (copied, &mut self.compaction) {
                drop(copied);
                compaction.abort();
            }
        }
        if let (None, Some(compaction)) = (self.failure.get(), &self.compaction)
            && let Err(error) = compaction.directory.remove_journal()
        {
            // The log was closed cleanly, so startup will not read the journal.
            tracing::warn!("{}", chain(&error));
        }
        // Drop the queue first, to unblock a copier that is waiting to send its copy.
        drop(self.requests);
        if let Some(copier) = self.compaction.and_then(|compaction| compaction.copier) {
            copier.end().await;
        }
    }

    /// Receives all pending requests, waiting for one if idle. Returns false if the queue is
    /// closed.
    async fn receive(&mut self, requests: &mut Vec<LogRequest>) -> bool {
        let mut receive = pin!(self.requests.recv_many(requests, LOG_REQUESTS_MAX));
        if self.purging.is_empty() {
            return receive.await > 0;
        }
        while self.purging.is_paused(&self.throttle) {
            if let Some(received) = worker_timeout(THROTTLE_TICK, receive.as_mut()).await {
                return received > 0;
            }
        }
        receive.now_or_never().is_none_or(|received| received > 0)
    }

    /// Switches to a finished copy, or starts a new one if the file has grown too large.
    fn compact_file(&mut self, copied: Option<Result<Database, redb::Error>>) {
        let Some(compaction) = &mut self.compaction else { return };
        if let Some(copied) = copied {
            let take = || compaction.take(copied, &self.db, &self.shards);
            match catch_unwind(AssertUnwindSafe(take)) {
                Ok(Ok(None)) => {}
                Ok(Ok(Some((copy, purges)))) => self.switch_to(copy, purges),
                Ok(Err(error)) => drop(self.fail(&chain(&error))),
                Err(_) => drop(self.fail("redb panicked during raft log compaction")),
            }
        } else if self.has_deleted && self.purging.is_empty() {
            self.has_deleted = false;
            compaction.begin_if_due(&self.db, &self.shards);
        }
    }

    /// Switches to `copy`, which may still contain entries purged after they were copied.
    fn switch_to(&mut self, copy: Database, purges: Purges) {
        let copy = Arc::new(copy);
        *lock(&self.open) = Some(copy.clone());
        let old = std::mem::replace(&mut self.db, copy);
        if let Some(compaction) = &mut self.compaction {
            compaction.close(old);
        }
        purges.into_iter().for_each(|(shard, upto)| self.purging.add(shard, upto));
    }

    /// Runs `work` unless the log has already failed. Any failure is permanent, including a redb
    /// panic on a corrupt page.
    fn guarded(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), redb::Error>,
    ) -> Result<(), String> {
        if let Some(failure) = self.failure.get() {
            self.purging = Purging::default();
            return Err(failure.clone());
        }
        let error = match catch_unwind(AssertUnwindSafe(|| work(self))) {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(source)) => {
                let (what, path) = ("writing", self.path.clone());
                chain(&StoreError::LogStorage { what, path, source: Box::new(source) })
            }
            Err(_) => format!("raft log {}: redb panicked", self.path.display()),
        };
        Err(self.fail(&error))
    }

    /// Marks the log as permanently failed.
    fn fail(&mut self, error: &str) -> String {
        let error = format!("{error}; the log will reject writes until this node restarts");
        tracing::error!("{error}");
        self.purging = Purging::default();
        self.failure.get_or_init(|| error).clone()
    }

    /// Calls [`Self::write_durably`] if there is anything to write, and records the latency.
    fn write_counted(
        &mut self,
        requests: &mut Vec<LogRequest>,
        is_last: bool,
    ) -> Result<(), redb::Error> {
        if requests.is_empty() && !is_last {
            return Ok(());
        }
        let begun = Instant::now();
        let written = self.write_durably(requests, is_last);
        let micros = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
        lock(&self.commits).count(micros);
        tracing::trace!(target: "aspen::timeline", "on disk");
        written
    }

    /// Writes requests to the journal or redb. On return, `requests` holds those written to redb.
    fn write_durably(
        &mut self,
        requests: &mut Vec<LogRequest>,
        is_last: bool,
    ) -> Result<(), redb::Error> {
        self.since_committed += 1;
        if self.system_has_committed() {
            self.since_committed = LOG_COMMITTED_INTERVAL;
        } else if !is_last && self.write_to_journal(requests)? {
            requests.iter_mut().rev().for_each(LogRequest::acknowledge_journaled);
            self.journaled.append(requests);
            return Ok(());
        }
        let has_journaled = !self.journaled.is_empty();
        requests.splice(..0, self.journaled.drain(..));
        let identity = encode(&self.identity);
        let row = if is_last {
            Some(identity.to_vec())
        } else {
            has_journaled.then(|| self.journal.mark().next().row(&identity))
        };
        self.commit(requests, row, is_last)?;
        if has_journaled {
            self.journal.restart();
        }
        Ok(())
    }

    /// Returns true if the system group's commit index is ahead of the saved one. At startup, a
    /// node applies entries only up to the saved index, and it accepts connections only from
    /// members in the resulting placement map. With a stale index, the node could reject voters
    /// that were added later in its log, and so never learn that those entries were committed.
    fn system_has_committed(&self) -> bool {
        let shards = lock(&self.shards);
        shards.get(&ShardId::SYSTEM).is_some_and(|tail| lock(&tail.memory).committed_unsaved)
    }

    /// Writes the requests to the journal, if they are appends that fit. Returns true if so.
    fn write_to_journal(&mut self, requests: &[LogRequest]) -> std::io::Result<bool> {
        let appends: Option<Vec<_>> = requests.iter().map(LogRequest::for_journal).collect();
        let Some(appends) = appends.filter(|appends| !appends.is_empty()) else { return Ok(false) };
        let entries = || {
            appends.iter().flat_map(|(shard, entries)| entries.iter().map(|entry| (*shard, entry)))
        };
        let bytes: usize = entries().map(|(_, entry)| cost(entry)).sum();
        Ok(bytes <= JOURNAL_RECORD_BYTES_MAX && self.journal.append(entries())?)
    }

    /// Writes the requests, and any change to the `identity` row, in one durable transaction.
    fn commit(
        &mut self,
        requests: &[LogRequest],
        identity: Option<Vec<u8>>,
        is_last: bool,
    ) -> Result<(), redb::Error> {
        let mut transaction = self.db.begin_write()?;
        if is_injected(Bug::AckBeforeSync) {
            transaction.set_durability(redb::Durability::None)?;
        }
        let mut rows = BoundRows::default();
        {
            let mut entries = EntryRows::open(&transaction)?;
            for request in requests {
                self.write(request, &mut entries, &mut rows)?;
            }
            self.has_deleted |= !self.purging.is_empty();
            self.purging.keep_up(&mut entries)?;
        }
        if is_last || self.since_committed >= LOG_COMMITTED_INTERVAL {
            self.since_committed = 0;
            for (shard, committed) in self.unsaved_committed(requests) {
                rows.set(shard, COMMITTED, encode(&committed));
            }
        }
        if let Some(row) = identity {
            transaction.open_table(META)?.insert(IDENTITY, &row[..])?;
        }
        rows.write(&transaction)?;
        transaction.commit()?;
        Ok(())
    }

    fn write(
        &mut self,
        request: &LogRequest,
        entries: &mut EntryRows<'_>,
        rows: &mut BoundRows,
    ) -> Result<(), redb::Error> {
        match request {
            LogRequest::Append { tail, entries: new, .. } => {
                for entry in new {
                    entries.insert(tail.shard, entry)?;
                }
                if lock(&tail.memory).restores(new.last().map(|entry| entry.log_id)) {
                    rows.delete(tail.shard, PROMISED);
                }
            }
            LogRequest::Vote { tail, vote, .. } => rows.set(tail.shard, VOTE, encode(vote)),
            LogRequest::Truncate { shard, from, .. } => {
                entries.remove(*shard, *from, u64::MAX)?;
            }
            LogRequest::Purge { tail, upto } => {
                rows.set(tail.shard, PURGED, encode(upto));
                if lock(&tail.memory).restores(Some(*upto)) {
                    rows.delete(tail.shard, PROMISED);
                }
                self.purging.add(tail.shard, upto.index);
            }
            LogRequest::Promise { tail, acknowledged, .. } => {
                // Update the in-memory state now, because a later append in this transaction may
                // restore the missing entry.
                let mut memory = lock(&tail.memory);
                if memory.promise() < Some(*acknowledged) {
                    memory.promised = Some(*acknowledged);
                    rows.set(tail.shard, PROMISED, encode(acknowledged));
                }
            }
            LogRequest::Forget { tail, .. } => self.forget(tail, entries, rows)?,
            LogRequest::AwaitPurge { .. }
            | LogRequest::Close { .. }
            | LogRequest::Copied { .. } => {}
        }
        Ok(())
    }

    /// Deletes a shard's log in one step, except for its vote and last position.
    fn forget(
        &mut self,
        tail: &ShardTail,
        entries: &mut EntryRows<'_>,
        rows: &mut BoundRows,
    ) -> Result<(), redb::Error> {
        self.purging.end(tail.shard);
        entries.remove(tail.shard, 0, u64::MAX)?;
        rows.delete(tail.shard, PURGED);
        rows.delete(tail.shard, COMMITTED);
        let mut memory = lock(&tail.memory);
        memory.committed_unsaved = false;
        if let Some(promised) = memory.promise() {
            rows.set(tail.shard, PROMISED, encode(&promised));
        }
        Ok(())
    }

    /// Returns the unsaved commit indexes whose entries will be durable after this transaction. An
    /// entry can be committed while still queued here, and startup must not look for one that is
    /// not on disk. If the transaction fails, the log is unusable anyway.
    fn unsaved_committed(&self, requests: &[LogRequest]) -> Vec<(ShardId, Option<LogId>)> {
        let mut written: BTreeMap<ShardId, u64> = BTreeMap::new();
        for request in requests {
            if let LogRequest::Append { tail, append, .. } = request {
                written.insert(tail.shard, *append);
            }
        }
        let unsaved = |tail: &ShardTail| {
            let mut memory = lock(&tail.memory);
            let written = written.get(&tail.shard).copied().unwrap_or_default();
            if !memory.committed_unsaved || !memory.is_committed_written(written) {
                return None;
            }
            memory.committed_unsaved = false;
            let committed =
                if is_injected(Bug::ApplyBeforeCommit) { memory.last() } else { memory.committed };
            Some((tail.shard, committed))
        };
        lock(&self.shards).values().filter_map(unsaved).collect()
    }
}

impl BoundRows {
    fn set(&mut self, shard: ShardId, row: u8, value: Bytes) {
        self.0.push(((shard.get(), row), Some(value)));
    }

    fn delete(&mut self, shard: ShardId, row: u8) {
        self.0.push(((shard.get(), row), None));
    }

    /// Opens the table only if a row changes, to avoid writing an unchanged table.
    fn write(self, transaction: &redb::WriteTransaction) -> Result<(), redb::Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut bounds = transaction.open_table(BOUNDS)?;
        for (key, row) in &self.0 {
            match row {
                Some(row) => drop(bounds.insert(key, &row[..])?),
                None => drop(bounds.remove(key)?),
            }
        }
        Ok(())
    }
}

/// Extracts a finished log copy from the requests, if there is one.
fn take_copied(requests: &mut Vec<LogRequest>) -> Option<Result<Database, redb::Error>> {
    let is_copy = |request: &mut LogRequest| matches!(request, LogRequest::Copied { .. });
    match requests.extract_if(.., is_copy).next() {
        Some(LogRequest::Copied { copied }) => Some(copied),
        _ => None,
    }
}

fn closes(request: &LogRequest) -> bool {
    matches!(request, LogRequest::Close { .. })
}

fn appended_bytes(request: &LogRequest) -> u64 {
    match request {
        LogRequest::Append { entries, .. } => entries.iter().map(cost).sum::<usize>() as u64,
        _ => 0,
    }
}
