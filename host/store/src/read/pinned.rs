//! A view of a shard's state that remains fixed while apply continues.
//!
//! ```text
//! apply     ... batch | check, pin  |         paused         | batch ...
//! reader                       view ----------- reads pages ----------------- dropped
//! gate                         closed ---------- dropped
//! ```
//!
//! Guarantees that every read from a [`PinnedView`] sees the state as of the batch at which the
//! view was pinned. While the view's [`Gate`] exists, the replica does not apply, acknowledge or
//! expose any new writes. An open view retains its memtables (at most twice a shard's memtable size
//! limit), a connection, the write-ahead log written since the view was pinned, and the old state
//! file if that file is replaced. Out of scope: limits on view count and lifetime (`aspen-node`).

use std::collections::BTreeMap;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::state::{Header, LeaseImage, Resident, State};
use aspen_core::sync::Mutex;
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, View};
use tokio::sync::oneshot;

use super::reader::StateReader;
use crate::buffer::OverlayView;
use crate::memtable::Memtable;
use crate::replica::{ApplyRequest, Inspection, ReadTransaction, Shared};

/// An immutable view. Dropping it releases all its resources.
pub struct PinnedView {
    shared: Arc<Shared>,
    header: Header,
    /// Present until the view is dropped.
    transaction: Mutex<Option<ReadTransaction>>,
    locks: Arc<Locks>,
    /// The shard's leases in the order of their ids, if the view was pinned with them.
    leases: Option<Vec<LeaseImage>>,
    /// Records that override the underlying state.
    records: Memtable,
    /// The memory of `records`.
    record_bytes: u64,
    /// The generation of the memtables when the view was pinned, which changes with each flush.
    generation: (u64, u64),
    /// The memory of those memtables.
    memtable_bytes: u64,
}

/// A guard that pauses the apply worker until it is dropped.
#[derive(Debug)]
pub struct Gate(#[expect(dead_code, reason = "held only to be dropped")] oneshot::Sender<()>);

impl PinnedView {
    /// Runs `read` on the view. Blocks on disk I/O and on other reads of this view.
    pub fn read<R>(
        &self,
        read: impl FnOnce(&dyn View, Header) -> Result<R, HostError>,
    ) -> Result<R, HostError> {
        let transaction = self.transaction.lock();
        let transaction = transaction.as_ref().expect("the view has not been dropped");
        let batch = Some(&self.records).filter(|records| !records.is_empty());
        let view = OverlayView { batch, ..transaction.caching_view() };
        self.shared.checked(read(&view, self.header))
    }

    /// Returns the locks that were held when the view was pinned.
    pub fn locks(&self) -> &Locks {
        &self.locks
    }

    /// Returns the leases in the order of their ids, or `None` if the view was pinned without them.
    pub fn leases(&self) -> Option<&[LeaseImage]> {
        self.leases.as_deref()
    }

    /// Returns the memory of the records that a historical view has restored, in bytes.
    pub fn undone_bytes(&self) -> u64 {
        self.record_bytes
    }

    /// Returns the shard's revision, clock and other counters at the point in time that this view
    /// shows.
    pub fn header(&self) -> Header {
        self.header
    }

    /// Overlays `records`, which use `bytes` of memory, on the state and replaces its header.
    pub fn with(mut self, records: Memtable, bytes: usize, header: Header) -> PinnedView {
        self.records = records;
        self.record_bytes = bytes as u64;
        self.header = header;
        self
    }

    /// Estimates the memory that closing all of `views` would release, in bytes.
    pub fn memory_bytes(views: &[Arc<PinnedView>]) -> u64 {
        // The views of one generation share their memtables, also with the live state.
        let mut flushed: BTreeMap<(u64, u64), u64> = BTreeMap::new();
        for view in views {
            let current = view.shared.live.lock().generation();
            if view.generation != current {
                let largest = flushed.entry(view.generation).or_default();
                *largest = view.memtable_bytes.max(*largest);
            }
        }
        let records: u64 = views.iter().map(|view| view.record_bytes).sum();
        let leases: usize = views.iter().filter_map(|view| view.leases()).map(size_of_val).sum();
        records + leases as u64 + flushed.values().sum::<u64>()
    }
}

/// Keeps the connection and its page cache for a later read.
impl Drop for PinnedView {
    fn drop(&mut self) {
        if let Some(transaction) = self.transaction.lock().take() {
            // If this fails, the connection is closed instead.
            let _ = self.shared.end_read(transaction);
        }
    }
}

impl StateReader {
    /// Pins the state between batches. Returns the view and a gate that blocks the next batch. If
    /// `refuse` returns an error for the state, returns that error instead. If `copies_leases` is
    /// true, the view has a copy of the leases.
    pub async fn pin<E: Send + 'static>(
        &self,
        copies_leases: bool,
        refuse: impl FnOnce(&Resident) -> Option<E> + Send + 'static,
    ) -> Result<Result<(PinnedView, Gate), E>, HostError> {
        let (done, response) = oneshot::channel();
        let reader = self.clone();
        let inspection: Inspection = Box::new(move |state| {
            let (gate, opened) = oneshot::channel();
            let pinned = match refuse(state.resident()) {
                Some(found) => Ok(Err(found)),
                None => reader.pin_now().map(|mut view| {
                    if copies_leases {
                        view.leases = Some(state.resident().leases.visible().copied().collect());
                    }
                    Ok((view, Gate(gate)))
                }),
            };
            // If the caller has stopped waiting, the gate is dropped here.
            let _ = done.send(pinned);
            (!is_injected(Bug::OpenGate)).then_some(opened)
        });
        self.send(ApplyRequest::Inspect(inspection)).await;
        response.await.map_err(|_| HostError::new("pinning a view", "the replica has stopped"))?
    }

    /// Pins the state as of the latest batch, without pausing apply. Blocks on disk I/O.
    pub fn pin_now(&self) -> Result<PinnedView, HostError> {
        let transaction = self.shared.begin_read()?;
        let header = transaction.header();
        let records = Memtable::default();
        Ok(PinnedView {
            shared: self.shared.clone(),
            header,
            record_bytes: 0,
            generation: transaction.memory.generation,
            memtable_bytes: self.memtable_bytes(),
            locks: transaction.memory.locks.clone(),
            leases: None,
            transaction: Mutex::new(Some(transaction)),
            records,
        })
    }
}
