//! Reading the change log of a shard, and waiting for changes.
//!
//! ```text
//! revisions   forgotten | rows of the file | in memory: change tail
//!                       horizon            flushed                  applied
//! ```
//!
//! Promises every change set after a revision, in order, without a gap: each revision has one, so a missing one is
//! found, and is an error unless the horizon has passed it. Readers at the end of the change log read memory alone.
//! Leaves out the choice of keys and the size of an answer (`aspen-node`).

use aspen_core::change::ChangeSet;
use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::{Revision, Timestamp};
use aspen_core::state::ChangeLogStatus;
use aspen_core::view::HostError;

use super::reader::StateReader;
use crate::state;
use crate::sync::lock;

/// A part of a change log, as far as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangesRead {
    /// The revision up to which the change sets were read.
    pub through: Revision,
    /// The shard's revision.
    pub revision: Revision,
}

/// Change sets that are read after one revision.
struct Reading<'a> {
    /// The revision of the last one.
    through: Revision,
    visit: &'a mut dyn FnMut(&ChangeSet) -> bool,
    /// The reader wants no more.
    is_done: bool,
}

impl Reading<'_> {
    /// Takes the next change set, unless it was read before. Returns false if the next one is not wanted, or if one is
    /// missing before this one.
    fn take(&mut self, set: &ChangeSet) -> bool {
        if set.revision <= self.through {
            return true;
        }
        if set.revision != self.through.next() && !is_planted(Defect::LoseChanges) {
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
    /// Calls `visit` with the change sets after `after`, the oldest first, until it returns false: that one counts as
    /// not read. The inner error tells the horizon, if the next change set is not kept any more. Blocks for the disk.
    pub fn changes(
        &self,
        after: Revision,
        visit: &mut dyn FnMut(&ChangeSet) -> bool,
    ) -> Result<Result<ChangesRead, ChangeLogStatus>, HostError> {
        let mut reading = Reading { through: after, visit, is_done: false };
        let mut read_before = None;
        loop {
            let through = reading.through;
            let (revision, log, tail) = {
                let live = lock(&self.shared.live);
                let status = &live.status;
                (status.header.revision, status.change_log, live.changes.after(through))
            };
            if !log.retention.is_on() || through < log.horizon {
                return Ok(Err(log));
            }
            if reading.is_done || through >= revision {
                return Ok(Ok(ChangesRead { through, revision }));
            }
            if read_before == Some(through) {
                let missing = format!("it lacks {}", through.next());
                // Another replica would hide the fault from the simulator.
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
                let transaction = self.shared.begin_read()?;
                state::read_changes(transaction.db(), through, &mut |set| reading.take(&set))?;
                self.shared.end_read(transaction)?;
            }
        }
    }

    /// Returns the last revision before all changes that are later than `time`. The inner error tells the horizon, if
    /// later changes than that are not kept any more.
    pub fn revision_at(
        &self,
        time: Timestamp,
    ) -> Result<Result<Revision, ChangeLogStatus>, HostError> {
        let (revision, (batch, may_be_in_file)) = {
            let live = lock(&self.shared.live);
            (live.status.header.revision, live.changes.first_after(time))
        };
        let mut sets = batch.iter().flat_map(|batch| batch.sets());
        let mut first = sets.find(|set| set.time > time).map(|set| set.revision);
        if may_be_in_file {
            let transaction = self.shared.begin_read()?;
            first = state::first_change_after(transaction.db(), time)?.or(first);
            self.shared.end_read(transaction)?;
        }
        let found = first.map_or(revision, |first| Revision::new(first.get().saturating_sub(1)));
        // Last, for the horizon may have passed the moment meanwhile.
        let log = lock(&self.shared.live).status.change_log;
        let is_kept = log.retention.is_on() && time >= log.horizon_time;
        Ok(if is_kept { Ok(found.max(log.horizon)) } else { Err(log) })
    }

    /// Waits until the shard has a later revision than `revision`, which it has. One task at a time may wait. It
    /// bounds the wait: a stopped replica has no more revisions.
    pub async fn beyond(&self, revision: Revision) {
        while lock(&self.shared.live).status.header.revision <= revision {
            self.shared.changed.notified().await;
        }
    }
}
