//! Log compaction: replaces a mostly empty log file with a smaller copy.
//!
//! Guarantees that every entry, vote and bound is durable in the new file before the writer uses
//! it, and that a crash at any point leaves one complete log in place. If the copy fails or never
//! catches up, it is abandoned and the original file remains in use. Out of scope: the copying
//! (`copier.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aspen_core::ids::ShardId;
use redb::{Database, ReadableDatabase};
use tokio::sync::mpsc;

use super::copier::{Changes, Copier, CopyTask, Pass, copy_bounds, copy_entries};
use super::directory::LogDirectory;
use super::request::LogRequest;
use super::tail::{ShardTail, ShardTails};
use crate::error::{StoreError, chain};
use crate::limits::{LOG_COPY_PASSES_MAX, LOG_FINAL_PASS_BYTES_MAX, LOG_WASTE_BYTES_MAX};
use crate::sync::lock;
use crate::throttle::IoThrottle;

/// The log database, shared by the handles and the writer. `None` once the log is closed.
pub type OpenDatabase = Arc<Mutex<Option<Arc<Database>>>>;

/// Compaction thresholds.
#[derive(Clone, Copy)]
pub struct CopyBounds {
    /// The file is compacted when its unused space exceeds the log size by more than this many
    /// bytes.
    pub waste_bytes_max: u64,
    /// Maximum bytes copied in the final pass.
    pub final_pass_bytes_max: u64,
}

impl Default for CopyBounds {
    fn default() -> Self {
        Self {
            waste_bytes_max: LOG_WASTE_BYTES_MAX,
            final_pass_bytes_max: LOG_FINAL_PASS_BYTES_MAX,
        }
    }
}

/// The compaction state of a log file.
pub struct Compaction {
    pub directory: Arc<dyn LogDirectory>,
    pub bounds: CopyBounds,
    /// Delivers a finished copy to the writer.
    pub writer: mpsc::WeakSender<LogRequest>,
    pub copier: Option<Copier>,
    pub copying: Option<Copying>,
    pub throttle: IoThrottle,
}

/// A copy in progress.
pub struct Copying {
    /// The changes since the copier's last pass began.
    changes: Changes,
    /// The last index purged from each shard since the first pass began.
    purges: Purges,
    passes: u32,
}

/// Maps each shard to its last purged index.
pub type Purges = BTreeMap<ShardId, u64>;

impl Compaction {
    /// Starts copying the log if the file is mostly empty and no copy is in progress.
    pub fn begin_if_due(&mut self, db: &Database, shards: &ShardTails) {
        let bytes = |tail: &ShardTail| lock(&tail.memory).sizes.between(0, u64::MAX);
        let live: u64 = lock(shards).values().map(bytes).sum();
        let most = 2 * live + self.bounds.waste_bytes_max;
        if self.copying.is_some() || self.directory.disk_bytes() <= most {
            return;
        }
        let changes = lock(shards).keys().map(|shard| (*shard, 0)).collect();
        self.copying = Some(Copying { changes, purges: Purges::new(), passes: 0 });
        let sent = self.send(db, None);
        self.abort_on_error(sent);
    }

    /// Records the changes made by requests just written to the log file.
    pub fn record(&mut self, requests: &[LogRequest]) {
        let Some(Copying { changes, purges, .. }) = &mut self.copying else { return };
        for request in requests {
            if let Some((shard, from)) = request.changes() {
                let first = changes.entry(shard).or_insert(from);
                *first = from.min(*first);
            }
            match request {
                LogRequest::Purge { tail, upto } => {
                    let last = purges.entry(tail.shard).or_default();
                    *last = upto.index.max(*last);
                }
                // A log that is reset may reuse indexes.
                LogRequest::Forget { tail, .. } => {
                    purges.remove(&tail.shard);
                }
                _ => {}
            }
        }
    }

    /// Handles the end of a copy pass. If many changes remain, starts another pass. Otherwise
    /// copies the remainder, renames the copy into place, and returns the copy along with any
    /// purges that may still need to be applied to it. After an error, the next startup may find
    /// either file.
    pub fn take(
        &mut self,
        copied: Result<Database, redb::Error>,
        db: &Database,
        shards: &ShardTails,
    ) -> Result<Option<(Database, Purges)>, StoreError> {
        let Some(Copying { changes, passes, .. }) = &self.copying else { return Ok(None) };
        let rest = |(shard, from): (&_, &u64)| {
            let tail = lock(shards).get(shard).cloned();
            tail.map_or(0, |tail| {
                lock(&tail.memory).sizes.between(from.saturating_sub(1), u64::MAX)
            })
        };
        let rest: u64 = changes.iter().map(rest).sum();
        let is_last = rest <= self.bounds.final_pass_bytes_max;
        let finished = match copied {
            Ok(_) if !is_last && *passes >= LOG_COPY_PASSES_MAX => {
                Err(std::io::Error::other("the log is growing faster than it can be copied").into())
            }
            Ok(copy) if !is_last => self.send(db, Some(copy)).map(|()| None),
            Ok(copy) => finish(db, &copy, changes).map(|()| Some(copy)),
            Err(error) => Err(error),
        };
        let Some(copy) = self.abort_on_error(finished).flatten() else { return Ok(None) };
        self.directory.publish_copy()?;
        Ok(self.copying.take().map(|copying| (copy, copying.purges)))
    }

    /// Closes a file that was replaced.
    pub fn close(&mut self, old: Arc<Database>) {
        if let Some(copier) = &self.copier {
            copier.send(CopyTask::Close(old));
        }
    }

    /// Sends the accumulated changes to the copier.
    fn send(&mut self, db: &Database, copy: Option<Database>) -> Result<(), redb::Error> {
        let Some(copying) = &mut self.copying else { return Ok(()) };
        let view = db.begin_read()?;
        let changes = std::mem::take(&mut copying.changes);
        copying.passes += 1;
        if self.copier.is_none() {
            self.copier = Some(Copier::start(
                self.directory.clone(),
                self.writer.clone(),
                self.throttle.clone(),
            )?);
        }
        if let Some(copier) = &self.copier {
            copier.send(CopyTask::Copy { view, changes, copy });
        }
        Ok(())
    }

    /// Abandons the copy on error. The original file remains in use.
    fn abort_on_error<T>(&mut self, result: Result<T, redb::Error>) -> Option<T> {
        result
            .inspect_err(|error| {
                tracing::warn!("raft log compaction failed: {error}");
                self.abort();
            })
            .ok()
    }

    /// Abandons the copy and reclaims its space. The copy must already be closed.
    pub fn abort(&mut self) {
        self.copying = None;
        if let Err(error) = self.directory.remove_copy() {
            tracing::warn!("{}", chain(&error));
        }
    }
}

/// Brings a copy up to date with the log.
fn finish(db: &Database, copy: &Database, changes: &Changes) -> Result<(), redb::Error> {
    let view = db.begin_read()?;
    for (shard, from) in changes {
        copy_entries(&view, copy, *shard, *from, Pass::Last)?;
    }
    copy_bounds(&view, copy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogFile;
    use crate::log::tail::Tail;
    use crate::tests::{SHARD, log_id};

    #[test]
    fn storage_deletions_during_a_copy_are_queued_for_the_copy() {
        let mut compaction = Compaction {
            directory: Arc::new(LogFile("unused".into())),
            bounds: CopyBounds::default(),
            writer: mpsc::channel(1).0.downgrade(),
            copier: None,
            throttle: IoThrottle::new(),
            copying: Some(Copying { changes: Changes::new(), purges: Purges::new(), passes: 0 }),
        };
        let tail = ShardTail::new(SHARD, Tail::stored(None, None, None, None, None));
        let purge = |index| LogRequest::Purge { tail: tail.clone(), upto: log_id(1, index) };
        compaction.record(&[purge(9), purge(4)]);
        assert_eq!(compaction.copying.unwrap().purges, Purges::from([(SHARD, 9)]));
    }
}
