//! Views of the past: the present state of some keys, with the later changes undone.
//!
//! ```text
//! change log   r40: a 1 -> 2     r41: b 5 -> 6     r42: a 2 -> -
//! present      b: 6
//! after r40    a: 2   b: 5       of each key the record before its first later change
//! ```
//!
//! Promises the records that the keys had, or a refusal that says why they are not known any more. Changes are chosen
//! by time, and not by the place in the log, for a transaction across shards may come after a change of a later time;
//! of one key the times never fall. Leaves out waiting until all changes of a time are applied (`aspen-node`).

use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, Timestamp};
use aspen_core::key::{Key, KeyRange};
use aspen_core::protocol::At;
use aspen_core::state::{ChangeLogStatus, Header};
use aspen_core::view::HostError;

use super::pinned::PinnedView;
use super::reader::StateReader;
use crate::limits::{PAST_BYTES_MAX, RECORD_OVERHEAD_BYTES};
use crate::memtable::Memtable;

/// The reason why the past of some keys cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PastRefusal {
    /// Later changes than that are not kept any more.
    Compacted(ChangeLogStatus),
    /// The keys have changed by more than [`PAST_BYTES_MAX`] since.
    TooManyChanges,
    /// The value of this key was replaced together with too many others to be kept.
    ValueNotKept(Key),
}

/// The records before the changes that are undone.
struct UndoBuffer<'a> {
    range: &'a KeyRange,
    at: At,
    records: Memtable,
    bytes: usize,
    refusal: Option<PastRefusal>,
}

impl UndoBuffer<'_> {
    /// Undoes a change set, unless it is of the moment or an earlier one. Returns false if the past cannot be read.
    fn take(&mut self, set: &ChangeSet) -> bool {
        if matches!(self.at, At::Time(time) if set.time <= time) {
            return true;
        }
        let inside = |key: &Key| self.range.contains(key.as_bytes());
        for change in set.changes.iter().filter(|change| inside(&change.key)) {
            if self.records.records.contains_key(&change.key) {
                continue;
            }
            let record = match change.before.as_ref().map(|before| before.record()) {
                Some(None) => {
                    self.refusal = Some(PastRefusal::ValueNotKept(change.key.clone()));
                    return false;
                }
                Some(record) => record,
                None => None,
            };
            let value = record.as_ref().map_or(0, |record| record.value.as_bytes().len());
            self.bytes += change.key.as_bytes().len() + value + RECORD_OVERHEAD_BYTES;
            self.records.records.insert(change.key.clone(), record);
        }
        if self.bytes > PAST_BYTES_MAX {
            self.refusal = Some(PastRefusal::TooManyChanges);
        }
        self.refusal.is_none()
    }
}

impl StateReader {
    /// Returns a view of the keys of `range` as they were at a moment, which the replica has applied. Names and
    /// components are the present ones. Blocks for the disk, for as long as it takes to read all later changes.
    pub fn pin_past(
        &self,
        range: &KeyRange,
        at: At,
    ) -> Result<Result<PinnedView, PastRefusal>, HostError> {
        let found = match at {
            At::Revision(revision) => self.time_of(revision)?.map(|time| (revision, time)),
            At::Time(time) => self.revision_at(time)?.map(|revision| (revision, time)),
        };
        let (after, time) = match found {
            Ok(found) => found,
            Err(log) => return Ok(Err(PastRefusal::Compacted(log))),
        };
        let view = self.pin_now()?;
        let present = view.header();
        let mut undone =
            UndoBuffer { range, at, records: Memtable::default(), bytes: 0, refusal: None };
        let read =
            self.changes(after, &mut |set| set.revision <= present.revision && undone.take(set))?;
        if let Err(log) = read {
            return Ok(Err(PastRefusal::Compacted(log)));
        }
        let header = Header { revision: after, clock: time, prepared: 0, ..present };
        let past = |refusal: Option<PastRefusal>, records| match refusal {
            Some(refusal) => Err(refusal),
            None => Ok(view.with(records, header)),
        };
        Ok(past(undone.refusal, undone.records))
    }

    /// Returns the time of a revision's changes. The inner error tells the horizon, if they are not kept.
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
