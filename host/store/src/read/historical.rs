//! Historical views, built by undoing later changes to the current state.
//!
//! ```text
//! change log   r40: a 1 -> 2     r41: b 5 -> 6     r42: a 2 -> -
//! current      b: 6
//! after r40    a: 2   b: 5       each key's record before its first later change
//! ```
//!
//! Guarantees either the exact historical records or an error explaining why they are unavailable.
//! Changes are selected by timestamp instead of log position, because a cross-shard transaction may
//! be logged after a change with a later timestamp. Timestamps for a single key never decrease. Out
//! of scope: waiting for all changes up to a timestamp to be applied (`aspen-node`).

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, Timestamp};
use aspen_core::key::Key;
use aspen_core::state::{ChangeLogStatus, Header};
use aspen_core::view::At;
use aspen_core::view::HostError;

use super::pinned::PinnedView;
use super::reader::StateReader;
use crate::limits::{RECORD_OVERHEAD_BYTES, UNDO_BYTES_MAX};
use crate::memtable::Memtable;

/// The reason a historical read is not possible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryRefusal {
    /// The changes to undo are no longer retained.
    Compacted(ChangeLogStatus),
    /// The changes to undo exceed [`UNDO_BYTES_MAX`].
    TooManyChanges,
    /// This key's previous value was not retained, because too many values were replaced in the
    /// same revision.
    ValueNotKept(Key),
    /// The keys were on other shards until this revision and time.
    Resharded(Revision, Timestamp),
}

/// The records as they were before the changes that are being undone.
struct UndoBuffer<'a> {
    is_wanted: &'a dyn Fn(&Key) -> bool,
    at: At,
    records: Memtable,
    bytes: usize,
    refusal: Option<HistoryRefusal>,
}

impl UndoBuffer<'_> {
    /// Undoes a change set if it is later than the target time. Returns false if the history is
    /// unavailable.
    fn take(&mut self, set: &ChangeSet) -> bool {
        if matches!(self.at, At::Time(time) if set.time <= time) {
            return true;
        }
        for change in set.changes.iter().filter(|change| (self.is_wanted)(&change.key)) {
            if self.records.get(&change.key).is_some() {
                continue;
            }
            let record = match change.before.as_ref().map(|before| before.record()) {
                Some(None) => {
                    self.refusal = Some(HistoryRefusal::ValueNotKept(change.key.clone()));
                    return false;
                }
                Some(record) => record,
                None => None,
            };
            let value = record.as_ref().map_or(0, |record| record.value.as_bytes().len());
            self.bytes += change.key.as_bytes().len() + value + RECORD_OVERHEAD_BYTES;
            self.records.insert(change.key.clone(), record);
        }
        if self.bytes > UNDO_BYTES_MAX {
            self.refusal = Some(HistoryRefusal::TooManyChanges);
        }
        self.refusal.is_none()
    }
}

impl StateReader {
    /// Returns a view of the wanted keys at a time that the replica has already applied. The view
    /// shows the current aliases and components, not historical ones. Blocks on disk I/O while
    /// reading all later changes, whose size it adds to `read_bytes` even if it fails.
    pub fn pin_historical(
        &self,
        is_wanted: &dyn Fn(&Key) -> bool,
        at: At,
        read_bytes: &mut u64,
    ) -> Result<Result<PinnedView, HistoryRefusal>, HostError> {
        let (revision, time) = self.header().switched;
        let is_earlier = match at {
            At::Revision(it) => it < revision,
            At::Time(it) => it < time,
        };
        if is_earlier && !is_injected(Bug::HistoryBeforeSwitch) {
            return Ok(Err(HistoryRefusal::Resharded(revision, time)));
        }
        let found = match at {
            At::Revision(revision) => self.time_of(revision)?.map(|time| (revision, time)),
            At::Time(time) => self.revision_at(time)?.map(|revision| (revision, time)),
        };
        let (after, time) = match found {
            Ok(found) => found,
            Err(log) => return Ok(Err(HistoryRefusal::Compacted(log))),
        };
        let view = self.pin_now()?;
        let present = view.header();
        let mut undone =
            UndoBuffer { is_wanted, at, records: Memtable::default(), bytes: 0, refusal: None };
        let read = self.changes(after, &mut |set| {
            *read_bytes += set.bytes() as u64;
            set.revision <= present.revision && undone.take(set)
        })?;
        if let Err(log) = read {
            return Ok(Err(HistoryRefusal::Compacted(log)));
        }
        let header = Header { revision: after, clock: time, prepared: 0, ..present };
        Ok(undone.refusal.map_or_else(|| Ok(view.with(undone.records, undone.bytes, header)), Err))
    }

    /// Returns a revision's timestamp. If the revision has been compacted, the inner `Err` contains
    /// the retention horizon.
    fn time_of(&self, revision: Revision) -> Result<Result<Timestamp, ChangeLogStatus>, HostError> {
        let log = self.status().change_log;
        if revision == log.horizon {
            return Ok(Ok(log.horizon_time));
        }
        let mut time = log.horizon_time;
        let before = Revision::new(revision.get().saturating_sub(1));
        let read = self.changes(before, &mut |set| {
            time = set.time;
            false
        })?;
        Ok(read.map(|_| time))
    }
}
