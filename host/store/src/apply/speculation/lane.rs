//! [`Lane`]: runs the calls of one tag in order, each on the writes of those before it.
//!
//! Guarantees that nothing that a lane writes is visible outside it, and that every read of a
//! record is logged. Out of scope: threads and validation (`run.rs`).

use std::cell::RefCell;
use std::time::{Duration, Instant};

use aspen_core::apply::{Context, evaluate_ahead};
use aspen_core::function::{Call, CallEnd, CallResult, Functions};
use aspen_core::ids::{ComponentHash, LeaseId, Revision};
use aspen_core::key::{Key, KeyRange};
use aspen_core::transaction::WriteOp;
use aspen_core::view::{Components, HostError, Record, View};

use super::read_log::ReadLog;
use crate::buffer::{Access, FileSource, OverlayView, StoredRecords, find};
use crate::memtable::Memtable;
use crate::replica::MemoryView;

/// The size at which a call's read log is abandoned, and the call is left to the apply worker. It
/// holds about 30,000 reads.
const READ_LOG_BYTES_MAX: usize = 4 << 20;

/// The size of the replaced records that a result keeps. Deleting a key costs the same fuel however
/// large its value is, so one call can replace gigabytes.
const REPLACED_BYTES_MAX: usize = 256 << 10;

/// A call, with the inputs that it is expected to have at its turn.
pub struct PlannedCall {
    pub call: Call,
    pub context: Context,
    pub revision: Revision,
}

/// The result of a call that ran ahead of its turn.
pub struct Speculated {
    pub component: ComponentHash,
    pub result: CallResult,
    pub reads: ReadLog,
    /// The first records that the writes replace, as they were before the batch, in key order. The
    /// apply worker would otherwise have to read them again.
    pub replaced: Vec<(Key, Option<Record>)>,
    pub took: Duration,
}

/// The state that the calls of one tag share.
pub struct Lane {
    writes: Memtable,
    stored: StoredRecords,
}

/// A lane's writes over the state before the batch.
struct LaneView<'a> {
    lane: &'a Lane,
    before: &'a MemoryView,
    file: &'a dyn FileSource,
    overlay: OverlayView<'a>,
    reads: RefCell<ReadLog>,
}

impl Speculated {
    /// Returns the memory that the result uses.
    pub fn bytes(&self) -> usize {
        let mut bytes = self.reads.bytes();
        bytes += self.result.writes.iter().map(WriteOp::bytes).sum::<usize>();
        bytes += self.result.log.iter().map(String::len).sum::<usize>();
        if let CallEnd::Returned(value) | CallEnd::Aborted(value) = &self.result.end {
            bytes += value.len();
        }
        for (key, record) in &self.replaced {
            bytes += record_bytes(key, record.as_ref());
        }
        bytes
    }
}

fn record_bytes(key: &Key, record: Option<&Record>) -> usize {
    key.as_bytes().len() + record.map_or(0, |record| record.value.as_bytes().len())
}

impl Lane {
    pub fn new(stored: StoredRecords) -> Self {
        Self { writes: Memtable::default(), stored }
    }

    /// Runs the lane's next call. `before` and `file` are the state before the batch. Returns
    /// `None` if the call is refused.
    pub fn run(
        &mut self,
        planned: &PlannedCall,
        functions: &dyn Functions,
        before: &MemoryView,
        file: &dyn FileSource,
    ) -> Result<Option<Speculated>, HostError> {
        let started = Instant::now();
        let overlay = OverlayView { batch: Some(&self.writes), db: Some(file), ..before.view() };
        let view = LaneView { lane: self, before, file, overlay, reads: RefCell::default() };
        let PlannedCall { call, context, revision } = planned;
        let called = evaluate_ahead(&view, functions, context, *revision, call)?;
        let Some((component, result)) = called else { return Ok(None) };
        let reads = view.reads.into_inner();

        let mut replaced = Vec::with_capacity(result.writes.len());
        let mut replaced_bytes = 0;
        for write in &result.writes {
            let key = write.key();
            let old = match self.writes.get(key) {
                Some(record) => record.clone(),
                None => {
                    let record = self.get_before(key, Access::Write, before, file)?;
                    replaced_bytes += record_bytes(key, record.as_ref());
                    if replaced_bytes <= REPLACED_BYTES_MAX {
                        replaced.push((key.clone(), record.clone()));
                    }
                    record
                }
            };
            let new = match write {
                WriteOp::Set { value, .. } => {
                    Some(Record::written(old.as_ref(), value.clone(), *revision, LeaseId::NONE))
                }
                WriteOp::Delete { .. } if old.is_some() => None,
                WriteOp::Delete { .. } | WriteOp::Expire { .. } => continue,
            };
            self.writes.insert(key.clone(), new);
        }
        Ok(Some(Speculated { component, result, reads, replaced, took: started.elapsed() }))
    }

    /// Returns a key's record before the batch.
    fn get_before(
        &self,
        key: &Key,
        access: Access,
        before: &MemoryView,
        file: &dyn FileSource,
    ) -> Result<Option<Record>, HostError> {
        match find(before.memtables.newest_first(), key) {
            Some(record) => Ok(record.clone()),
            None => self.stored.get(key, access, None, file),
        }
    }
}

impl LaneView<'_> {
    /// Logs a scan of `range`. `last` is the key at which it was stopped, if any.
    fn log_scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        last: Option<Key>,
    ) -> Result<(), HostError> {
        let covered = match last {
            Some(last) => range.up_to(&last, reverse),
            None => range.clone(),
        };
        self.reads.borrow_mut().add_range(range, covered, &self.lane.writes);
        self.check_size()
    }

    fn check_size(&self) -> Result<(), HostError> {
        if self.reads.borrow().bytes() > READ_LOG_BYTES_MAX {
            return Err(HostError::new("running a call ahead of its turn", "it reads too much"));
        }
        Ok(())
    }
}

impl View for LaneView<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        let written = self.lane.writes.get(key);
        self.reads.borrow_mut().add_key(key, written);
        self.check_size()?;
        match written {
            Some(record) => Ok(record.clone()),
            None => self.lane.get_before(key, Access::Read, self.before, self.file),
        }
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        let mut last = None;
        self.overlay.scan(range, reverse, &mut |key, record| {
            let continues = visit(key, record);
            if !continues {
                last = Key::new(key).ok();
            }
            continues
        })?;
        self.log_scan(range, reverse, last)
    }

    fn scan_keys(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), HostError> {
        let mut last = None;
        self.overlay.scan_keys(range, reverse, &mut |key| {
            let continues = visit(key);
            if !continues {
                last = Key::new(key).ok();
            }
            continues
        })?;
        self.log_scan(range, reverse, last)
    }

    /// These reads are not logged. Any change of a component or an alias invalidates all results.
    fn components(&self) -> &dyn Components {
        &self.overlay
    }
}
