//! Reading the change log of a shard, and waiting for changes.
//!
//! ```text
//! revisions   compacted | in segments: indexed | spilled | in memory: change tail
//!                       horizon                flushed                            applied
//! ```
//!
//! Guarantees that all change sets after a revision are returned in order with no gaps. Every
//! change set names its predecessor, so gaps can be detected. A gap is an error unless it precedes
//! the retention horizon. Readers that are caught up read only from memory. Out of scope: key
//! filtering and response size (`aspen-node`).

use std::path::Path;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, Timestamp};
use aspen_core::state::ChangeLogStatus;
use aspen_core::view::HostError;
use rusqlite::Connection;

use super::reader::StateReader;
use crate::state::{self, Block, StateFileError};

/// The progress of a change log read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangesRead {
    /// The revision up to which the change sets were read.
    pub through: Revision,
    /// The shard's revision.
    pub revision: Revision,
}

/// The state of a change log read.
struct Reading<'a> {
    /// The last revision read.
    through: Revision,
    visit: &'a mut dyn FnMut(&ChangeSet) -> bool,
    /// True once the visitor has asked to stop.
    is_done: bool,
}

impl Reading<'_> {
    /// Visits a change set unless it was already read. Returns false if the visitor is done or
    /// there is a gap before this change set.
    fn take(&mut self, set: &ChangeSet) -> bool {
        if set.revision <= self.through {
            return true;
        }
        if set.previous() > self.through && !is_injected(Bug::LoseChanges) {
            return false;
        }
        self.is_done = !(self.visit)(set);
        if !self.is_done {
            self.through = set.revision;
        }
        !self.is_done
    }
}

impl StateReader {
    /// Calls `visit` for each change set after `after`, oldest first. If `visit` returns false, the
    /// read stops and that change set is treated as unread. If the next change set has been
    /// compacted, the inner `Err` contains the retention horizon. Blocks on disk I/O.
    pub fn changes(
        &self,
        after: Revision,
        visit: &mut dyn FnMut(&ChangeSet) -> bool,
    ) -> Result<Result<ChangesRead, ChangeLogStatus>, HostError> {
        self.advance(&mut Reading { through: after, visit, is_done: false }, true)
    }

    /// Like [`Self::changes`], but does not block: it reads the change tail on this thread, and
    /// older change sets on the reader pool. Also returns what `visit` has accumulated in `state`.
    pub async fn fold_changes<S: Send + 'static>(
        &self,
        after: Revision,
        mut state: S,
        mut visit: impl FnMut(&mut S, &ChangeSet) -> bool + Send + 'static,
    ) -> Result<Result<(S, ChangesRead), ChangeLogStatus>, HostError> {
        let through = {
            let visit = &mut |set: &ChangeSet| visit(&mut state, set);
            let mut reading = Reading { through: after, visit, is_done: false };
            match self.advance(&mut reading, false)? {
                Ok(read) if !reading.is_done && read.through < read.revision => read.through,
                read => return Ok(read.map(|read| (state, read))),
            }
        };
        self.offload(move |reader| {
            let read = reader.changes(through, &mut |set| visit(&mut state, set))?;
            Ok(read.map(|read| (state, read)))
        })
        .await
    }

    /// Continues a read. Unless `may_block` is set, stops at a change set that is not in memory.
    fn advance(
        &self,
        reading: &mut Reading<'_>,
        may_block: bool,
    ) -> Result<Result<ChangesRead, ChangeLogStatus>, HostError> {
        let mut read_before = None;
        loop {
            let through = reading.through;
            let (revision, log, tail) = {
                let live = self.shared.live.lock();
                let status = &live.status;
                (status.header.revision, status.change_log, live.changes.after(through))
            };
            if !(log.retention.is_on() || log.hold.is_some()) || through < log.horizon {
                return Ok(Err(log));
            }
            if reading.is_done || through >= revision || (tail.is_none() && !may_block) {
                return Ok(Ok(ChangesRead { through, revision }));
            }
            if read_before == Some(through) {
                let missing = format!("{} is missing", through.next());
                // Panic in simulation, because failing over to another replica would hide the bug.
                #[cfg(madsim)]
                panic!("{}: {missing}", self.shared.owner.shard);
                #[cfg(not(madsim))]
                return Err(HostError::new("reading the change log", missing));
            }
            read_before = Some(through);
            if let Some(batches) = tail {
                let mut sets = batches.iter().flat_map(|batch| batch.sets());
                sets.all(|set| reading.take(set));
            } else {
                self.read_flushed(|db, dir, spilled| {
                    state::read_changes(db, dir, spilled, reading.through, &mut |set| {
                        reading.take(&set)
                    })
                })?;
            }
        }
    }

    /// Returns the revision just before the first change with a timestamp later than `time`. If the
    /// changes after `time` have been compacted, the inner `Err` contains the retention horizon.
    /// Blocks on disk I/O.
    pub fn revision_at(
        &self,
        time: Timestamp,
    ) -> Result<Result<Revision, ChangeLogStatus>, HostError> {
        let (revision, (batch, may_be_in_file)) = {
            let live = self.shared.live.lock();
            (live.status.header.revision, live.changes.first_after(time))
        };
        let mut sets = batch.iter().flat_map(|batch| batch.sets());
        let mut first = sets.find(|set| set.time > time).map(|set| set.revision);
        if may_be_in_file {
            first = self
                .read_flushed(|db, dir, spilled| state::first_change_after(db, dir, spilled, time))?
                .or(first);
        }
        let found = first.map_or(revision, |first| Revision::new(first.get().saturating_sub(1)));
        // Check the retention horizon last, because it may have advanced past `time` during the
        // read.
        let log = self.shared.live.lock().status.change_log;
        let is_kept = log.retention.is_on() && time >= log.horizon_time;
        Ok(if is_kept { Ok(found.max(log.horizon)) } else { Err(log) })
    }

    /// Runs `read` on the change log on disk. A SQLite transaction does not prevent the deletion of
    /// segments, so a failed read is repeated with the segments pinned. If the second read finds
    /// corruption, the replica stops.
    fn read_flushed<T>(
        &self,
        mut read: impl FnMut(&Connection, &Path, &[Block]) -> Result<T, StateFileError>,
    ) -> Result<T, HostError> {
        let mut attempt = || {
            let spilled = self.shared.live.lock().spilled.clone();
            let transaction = self.shared.begin_read()?;
            let result = read(transaction.db(), &self.shared.dir, &spilled);
            self.shared.end_read(transaction).map(|()| result)
        };
        if let Ok(found) = attempt()? {
            return Ok(found);
        }
        let _all = self.shared.snapshots.pins().pin_all();
        attempt()?.map_err(|error| {
            let is_corruption = error.is_corruption();
            let fault = HostError::new("reading the change log", error);
            if is_corruption {
                self.shared.fail(&fault);
            }
            fault
        })
    }

    /// Waits for the shard to advance past `revision`. The shard must already have reached that
    /// revision. Only one task may wait at a time, and it must use a timeout because a stopped
    /// replica never advances.
    pub async fn beyond(&self, revision: Revision) {
        while self.shared.live.lock().status.header.revision <= revision {
            self.shared.changed.notified().await;
        }
    }
}
