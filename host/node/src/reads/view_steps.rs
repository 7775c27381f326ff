//! The steps that each shard's leader runs to open a multi-shard view.
//!
//! ```text
//! Hold      stop starting cross-shard transactions; finish those in flight
//! Pin       confirm leadership, pin the applied state, and close the gate to pause apply
//! Confirm   all shards are pinned: open the gate; valid if still the leader in the same term
//! Unpin     a lock was in the way: discard the view, but keep the hold for the next attempt
//! Close     discard the view at any stage
//! ```
//!
//! Guarantees that a confirmed view includes every write acknowledged before pinning began, and
//! none that began after the last shard was pinned (see `views.rs`). Steps are idempotent, because
//! responses may be lost. Out of scope: view limits (`replica/open_views.rs`).

use std::time::Duration;

use aspen_core::ids::ViewId;
use aspen_core::key::KeyRange;
use tokio::time::Instant;

use crate::cross_shard::{Attempts, unlocked};
use crate::limits::{LOCKED_WAIT, OPERATION_ROUND_TRIPS};
use crate::peer::{ViewReply, ViewStep, Viewer};
use crate::replica::{Replica, ReplicaError};
use crate::replication::LocalNode;

/// Maximum time for which a shard is blocked from coordinating new transactions while a view is
/// being opened.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// How long a view waits for in-flight cross-shard transactions.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a step on the leader of `replica`.
pub async fn run_view_step(
    node: &LocalNode,
    attempts: &Attempts,
    replica: &Replica,
    step: ViewStep,
) -> Result<ViewReply, ReplicaError> {
    match step {
        // Nothing would release the hold of a delayed duplicate.
        ViewStep::Hold(view) if replica.views.is_known(view) => Ok(ViewReply::Done),
        ViewStep::Hold(view) => {
            let after = |wait, round_trips| Instant::now() + node.timing().allow(wait, round_trips);
            // The hold covers the transactions in flight, and then the remaining steps.
            let drained = after(HOLD_TIMEOUT, OPERATION_ROUND_TRIPS);
            let expires = after(HOLD_MAX, 2 * OPERATION_ROUND_TRIPS);
            attempts.hold(replica.id, view, expires, drained).await;
            Ok(ViewReply::Done)
        }
        ViewStep::Pin(view, range, viewer) => pin(replica, view, range, viewer, true).await,
        ViewStep::Confirm(view) => {
            let confirmed = confirm(replica, view).await;
            attempts.release(replica.id, view);
            confirmed
        }
        ViewStep::Unpin(view) => {
            replica.views.refuse(view);
            replica.views.close(view);
            Ok(ViewReply::Done)
        }
        ViewStep::Close(view) => {
            replica.views.refuse(view);
            close(attempts, replica, view);
            Ok(ViewReply::Done)
        }
        ViewStep::AwaitTransaction(txn) => {
            let wait = node.timing().allow(LOCKED_WAIT / 4, OPERATION_ROUND_TRIPS);
            let is_free = unlocked(node, replica, txn, Instant::now() + wait).await;
            Ok(if is_free { ViewReply::Done } else { ViewReply::Locked(txn) })
        }
    }
}

/// Closes a view on one shard and lets the cross-shard transactions that it paused resume.
pub fn close(attempts: &Attempts, replica: &Replica, view: ViewId) {
    attempts.release(replica.id, view);
    replica.views.close(view);
}

/// Closes this node's part of a view, on all shards.
pub fn close_view(node: &LocalNode, attempts: &Attempts, view: ViewId) {
    for replica in node.replicas() {
        close(attempts, &replica, view);
    }
}

/// Pins a view of the leader's applied state. If `is_gated` is true, apply pauses until the view is
/// confirmed; otherwise the view is readable immediately.
pub async fn pin(
    replica: &Replica,
    view: ViewId,
    range: KeyRange,
    viewer: Viewer,
    is_gated: bool,
) -> Result<ViewReply, ReplicaError> {
    if replica.views.is_pinned(view) {
        return Ok(ViewReply::Done);
    }
    let Some(slot) = replica.views.reserve(viewer) else { return Ok(ViewReply::Full) };
    let pinned_at = replica.confirm_and_apply().await?;
    // A backup needs the leases of the same point in time as its records.
    let copies_leases = range == KeyRange::backed_up();
    let pinned = replica.reader.pin(copies_leases, move |it| it.locks.writer_in(&range)).await;
    match pinned? {
        Err(by) => Ok(ViewReply::Locked(by)),
        Ok((pinned, gate)) => {
            replica.views.insert(view, slot, pinned, is_gated.then_some((gate, pinned_at)));
            Ok(ViewReply::Done)
        }
    }
}

async fn confirm(replica: &Replica, view: ViewId) -> Result<ViewReply, ReplicaError> {
    let Some(pinned_at) = replica.views.open_gate(view) else { return Ok(ViewReply::Lost) };
    // If another node was leader in the meantime, it may have exposed writes that this replica had
    // not applied.
    let confirmed_at = replica.leads().await?;
    let is_same_lead = confirmed_at.leader_id == pinned_at.leader_id;
    Ok(if is_same_lead { ViewReply::Done } else { ViewReply::Lost })
}
