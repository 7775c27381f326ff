//! The steps that each shard's leader runs to open a multi-shard view.
//!
//! ```text
//! Hold      stop starting cross-shard transactions; finish those in flight
//! Pin       confirm leadership, pin the applied state, and close the gate to pause apply
//! Confirm   all shards are pinned: open the gate; valid if still the leader in the same term
//! Close     discard the view at any stage
//! ```
//!
//! Guarantees that a confirmed view includes every write acknowledged before pinning began, and
//! none that began after the last shard was pinned (see `open.rs`). Steps are idempotent, because
//! responses may be lost. Out of scope: view limits (`replica/open_views.rs`).

use aspen_core::ids::ViewId;
use aspen_core::key::KeyRange;
use tokio::time::Instant;

use crate::context::NodeContext;
use crate::cross_shard::unlocked;
use crate::limits::{HOLD_MAX, HOLD_PATIENCE, LOCKED_WAIT};
use crate::peer::{ViewReply, ViewStep, Viewer};
use crate::replica::{Replica, ReplicaError};

/// Runs a step on the leader of `home`.
pub async fn take_step(
    node: &NodeContext,
    home: &Replica,
    step: ViewStep,
) -> Result<ViewReply, ReplicaError> {
    match step {
        ViewStep::Hold(view) => {
            let now = Instant::now();
            let hold = node.attempts().hold(home.id, view, now + HOLD_MAX, now + HOLD_PATIENCE);
            hold.await;
            Ok(ViewReply::Done)
        }
        ViewStep::Pin(view, range, viewer) => pin(home, view, range, viewer, true).await,
        ViewStep::Confirm(view) => {
            let confirmed = confirm(home, view).await;
            node.attempts().release(home.id, view);
            confirmed
        }
        ViewStep::Close(view) => {
            home.views.refuse(view);
            close(node, home, view);
            Ok(ViewReply::Done)
        }
        ViewStep::Unlock(txn) => {
            unlocked(node, home, txn, Instant::now() + LOCKED_WAIT / 4).await;
            Ok(ViewReply::Done)
        }
    }
}

/// Closes a view on one shard and releases its hold.
pub fn close(node: &NodeContext, home: &Replica, view: ViewId) {
    node.attempts().release(home.id, view);
    home.views.close(view);
}

/// Closes this node's part of a view, on all shards.
pub fn close_all(node: &NodeContext, view: ViewId) {
    for replica in node.replicas() {
        close(node, &replica, view);
    }
}

/// Pins a view of the leader's applied state. If `is_gated`, apply pauses until the view is
/// confirmed; otherwise the view is readable immediately.
pub async fn pin(
    home: &Replica,
    view: ViewId,
    range: KeyRange,
    viewer: Viewer,
    is_gated: bool,
) -> Result<ViewReply, ReplicaError> {
    if home.views.is_pinned(view) {
        return Ok(ViewReply::Done);
    }
    let Some(slot) = home.views.reserve(viewer) else { return Ok(ViewReply::Full) };
    let pinned_at = home.leads_and_has_all().await?;
    let pinned = home.reader.pin(move |resident| resident.locks.writer_in(&range)).await;
    match pinned? {
        Err(by) => Ok(ViewReply::Locked(by)),
        Ok((pinned, gate)) => {
            home.views.insert(view, slot, pinned, is_gated.then_some((gate, pinned_at)));
            Ok(ViewReply::Done)
        }
    }
}

async fn confirm(home: &Replica, view: ViewId) -> Result<ViewReply, ReplicaError> {
    let Some(pinned_at) = home.views.open_gate(view) else { return Ok(ViewReply::Lost) };
    // An intervening leader could have exposed writes that this replica had not applied.
    let confirmed_at = home.leads().await?;
    let is_same_lead = confirmed_at.leader_id == pinned_at.leader_id;
    Ok(if is_same_lead { ViewReply::Done } else { ViewReply::Lost })
}
