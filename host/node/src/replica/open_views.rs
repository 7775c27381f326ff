//! A replica's open views, used for consistent cross-shard scans.
//!
//! Guarantees that views are limited in number and lifetime, and that apply is not paused for much
//! longer than `GATE_MAX`, even if the requesting node fails. Views are read-only and not
//! replicated; they are dropped when the node stops or the state is closed. Out of scope: opening a
//! view (`reads/views.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::access::Ledger;
use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{Owner, ViewId};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_net::{PoolSlot, SharedPool};
use aspen_store::{Gate, LogId, PinnedView};
use tokio::time::Instant;

use crate::limits::{VIEW_AGE_MAX, VIEW_IDLE_MAX, VIEW_UNREAD_MAX, VIEWS_MAX};
use crate::peer::Viewer;

/// The views of one shard that this node holds.
pub struct OpenViews {
    slots: SharedPool,
    inner: Mutex<Inner>,
    /// Held while this replica opens a view of all shards. Two views opened concurrently would
    /// block each other, because each pauses apply.
    pub opening: tokio::sync::Mutex<()>,
    /// The tenants that wait for `opening`. They hold no view slots, which its holder needs.
    pub queue: SharedPool,
}

#[derive(Default)]
struct Inner {
    views: BTreeMap<ViewId, ShardView>,
    /// Closed views and their close times, so that a delayed step cannot pin them again later.
    over: BTreeMap<ViewId, Instant>,
    is_closed: bool,
}

/// One shard's part of a view.
struct ShardView {
    view: Arc<PinnedView>,
    slot: PoolSlot,
    /// Prevents the replica from applying entries until the view is confirmed.
    gate: Option<Gate>,
    /// The last entry that had to be applied before the view was pinned. It identifies the term in
    /// which pinning took place. `None` if apply did not have to be paused for the view.
    pinned_at: Option<LogId>,
    opened: Instant,
    /// When the view was last read.
    used: Option<Instant>,
}

impl ShardView {
    fn is_over(&self, now: Instant, gate_max: Duration) -> bool {
        let allowed = match self.used {
            _ if self.gate.is_some() => gate_max,
            Some(used) => (used - self.opened + VIEW_IDLE_MAX).min(VIEW_AGE_MAX),
            None => VIEW_UNREAD_MAX,
        };
        now >= self.opened + allowed
    }
}

impl Default for OpenViews {
    fn default() -> Self {
        let (inner, opening) = Default::default();
        Self {
            slots: SharedPool::new(VIEWS_MAX),
            inner,
            opening,
            queue: SharedPool::new(VIEWS_MAX),
        }
    }
}

impl OpenViews {
    /// Returns this shard's part of a confirmed view and records the access.
    pub fn find(&self, view: ViewId) -> Option<Arc<PinnedView>> {
        let mut inner = self.inner();
        let open = inner.views.get_mut(&view).filter(|open| open.gate.is_none())?;
        open.used = Some(Instant::now());
        Some(open.view.clone())
    }

    /// Reserves a slot for a view before doing the work of pinning it.
    pub fn reserve(&self, viewer: Viewer) -> Option<PoolSlot> {
        if is_injected(Bug::UnsharedViews) {
            self.slots.take(Owner::ADMIN)
        } else if viewer.backs_up {
            self.slots.take_reserved(viewer.owner)
        } else {
            self.slots.take(viewer.owner)
        }
    }

    /// Returns the number of views per owner.
    pub fn held(&self) -> Ledger {
        self.slots.held()
    }

    /// Closes an owner's views.
    pub fn release(&self, owner: Owner) {
        let owned =
            |(view, open): (&ViewId, &ShardView)| (open.slot.owner() == owner).then_some(*view);
        let owned: Vec<ViewId> = self.inner().views.iter().filter_map(owned).collect();
        owned.into_iter().for_each(|view| self.close(view));
    }

    /// Closes the views that are open now.
    pub fn close_all(&self) {
        let open: Vec<ViewId> = self.inner().views.keys().copied().collect();
        open.into_iter().for_each(|view| self.close(view));
    }

    /// Closes a view.
    pub fn close(&self, view: ViewId) {
        let open = self.inner().views.remove(&view);
        if open.as_ref().is_some_and(|open| open.pinned_at.is_some()) {
            self.refuse(view);
        }
        // Drop outside the lock, because dropping a view closes a file.
        drop(open);
    }

    /// Marks a view as closed, so that a request that arrives late cannot pin it.
    pub fn refuse(&self, view: ViewId) {
        self.inner().over.insert(view, Instant::now());
    }

    /// Closes expired views, including those that have paused apply for `gate_max`.
    pub fn expire(&self, gate_max: Duration) {
        let now = Instant::now();
        let mut inner = self.inner();
        inner.over.retain(|_, since| now < *since + VIEW_UNREAD_MAX);
        let over: Vec<_> =
            inner.views.extract_if(.., |_, open| open.is_over(now, gate_max)).collect();
        inner.over.extend(over.iter().map(|(view, _)| (*view, now)));
        drop(inner);
        drop(over);
    }

    /// Closes all views and rejects new ones, in preparation for closing the state.
    pub fn end(&self) {
        let views = {
            let mut inner = self.inner();
            inner.is_closed = true;
            std::mem::take(&mut inner.views)
        };
        drop(views);
    }

    /// Returns how many views are open.
    pub fn count(&self) -> usize {
        self.inner().views.len()
    }

    /// Estimates the memory that only the open views retain, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let views: Vec<_> = self.inner().views.values().map(|open| open.view.clone()).collect();
        PinnedView::memory_bytes(&views)
    }

    /// Stores a view unless it has already been closed. If a duplicate step pins the view again,
    /// the original is kept, because other nodes may already rely on it.
    pub fn insert(
        &self,
        id: ViewId,
        slot: PoolSlot,
        view: PinnedView,
        gate: Option<(Gate, LogId)>,
    ) {
        let opened = Instant::now();
        let used = None;
        let view = Arc::new(view);
        let (gate, pinned_at) = gate.unzip();
        let mut inner = self.inner();
        if !inner.is_closed && !inner.over.contains_key(&id) {
            inner.views.entry(id).or_insert(ShardView {
                view,
                slot,
                gate,
                pinned_at,
                opened,
                used,
            });
        }
    }

    /// Returns true if a view has been pinned or was closed recently.
    pub fn is_known(&self, view: ViewId) -> bool {
        let inner = self.inner();
        inner.views.contains_key(&view) || inner.over.contains_key(&view)
    }

    /// Returns true if a view is pinned and awaiting confirmation.
    pub fn is_pinned(&self, view: ViewId) -> bool {
        self.inner().views.get(&view).is_some_and(|open| open.gate.is_some())
    }

    /// Opens a view's gate so that apply resumes. Returns the log position at which the view was
    /// pinned, or `None` if the gate opened prematurely.
    pub fn open_gate(&self, view: ViewId) -> Option<LogId> {
        let mut inner = self.inner();
        let open = inner.views.get_mut(&view)?;
        open.gate = None;
        open.pinned_at
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}
