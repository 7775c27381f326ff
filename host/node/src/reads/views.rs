//! Opens a point-in-time view of multiple shards.
//!
//! ```text
//!             s1      s2      s3
//! Hold all     .       .       .      no new cross-shard transactions; existing ones finish
//! Pin all      |-------------------   gate closed: nothing more is applied or acknowledged
//!              |       |-----------
//!              |       |       |---
//!                                  T  all gates are closed: the view's point in time
//! Confirm all  .       .       .      gates open; each leader proves that it was leader at T
//! ```
//!
//! The view corresponds to a single point T in the strict serial order:
//!
//! 1. **A write acknowledged before T is in the view.** The leader acknowledges a write only after
//!    applying it. The node that pinned a shard was its leader at T, because it led in the same
//!    term when pinning and when confirming (with a heartbeat round started after T). No other node
//!    can have acknowledged anything in between, and all entries from earlier leaders were applied
//!    before pinning. The node itself applied nothing after pinning, since confirmation fails if
//!    the gate opened early.
//! 2. **A write that began after T is not in the view**, because the view was already pinned.
//! 3. **A cross-shard transaction is either fully visible or invisible.** A shard is pinned only
//!    when the range has no write locks. A transaction decided by T was already prepared on every
//!    shard, so it must have finished on all of them or it would still hold its locks. A
//!    transaction that finished anywhere was decided earlier and is in the view by (1). A
//!    transaction undecided at T is not visible on any shard.
//!
//! Views write nothing to the log. Pausing new cross-shard transactions ensures that the lock check
//! in (3) can pass under load. If a node fails to pause them, the result is a retry, never an
//! incorrect view. A single-shard range does not need to pause apply: its view is a linearizable
//! read that is kept open. Out of scope: the steps on each leader (`view_steps.rs`).

use std::time::Duration;

use aspen_core::ids::{ShardId, TxnId, ViewId};
use aspen_core::key::KeyRange;
use aspen_net::Backoff;
use aspen_protocol::request::OpenView;
use aspen_protocol::{ErrorReply, ViewInfo};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use crate::cross_shard::Waiter;
use crate::limits::{CROSS_SHARD_WAIT, REQUEST_ROUND_TRIPS};
use crate::peer::{LeaderReply, LeaderRequest, ViewReply, ViewStep, Viewer};
use crate::reads::view_steps::pin;
use crate::replica::Replica;
use crate::replication::{LocalNode, local_leader, send_to_leader};

/// Timeout for a shard to complete one step of opening a view.
const VIEW_STEP_WAIT: Duration = Duration::from_secs(2);

/// Delay before each attempt to send a shard one of the steps of opening a view. Meanwhile, shards
/// that have already stopped applying entries stay paused for up to `GATE_MAX`.
const VIEW_STEP_PAUSES: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(250), Duration::from_millis(500)];

/// Opens a view of `range`. `shard` is the shard that contains the range, or shard 0 if the range
/// spans shards.
///
/// The alternative, a two-phase read with locks, would add two entries to every log for each scan.
/// It would also need range validation in apply, which is limited to 10,000 keys.
pub async fn open_view(
    node: &LocalNode,
    OpenView { shard, range }: OpenView,
    viewer: Viewer,
) -> Result<ViewInfo, ErrorReply> {
    let replica = local_leader(node, shard)?;
    let view = match node.router().range_shard(&range) {
        Some(only) if only == shard => open_single_shard(node, &replica, range, viewer).await?,
        None if shard == ShardId::new(0) => open_all_shards(node, &replica, &range, viewer).await?,
        _ => {
            let reason = format!("{shard} cannot start a consistent scan of this range");
            return Err(ErrorReply::Invalid { reason });
        }
    };
    Ok(view)
}

fn new_id() -> ViewId {
    ViewId::new(rand::random())
}

pub fn too_many_views() -> ErrorReply {
    ErrorReply::Unavailable { reason: "too many consistent scans are in progress".into() }
}

/// Opens a view of one shard.
async fn open_single_shard(
    node: &LocalNode,
    replica: &Replica,
    range: KeyRange,
    viewer: Viewer,
) -> Result<ViewInfo, ErrorReply> {
    let view = new_id();
    let mut waiter = Waiter::for_read(node, replica);
    loop {
        match pin(replica, view, range.clone(), viewer, false).await? {
            ViewReply::Locked(by) => waiter.wait(by).await?,
            ViewReply::Full => return Err(too_many_views()),
            ViewReply::Done | ViewReply::Lost => {
                return Ok(ViewInfo { view, parts: vec![(replica.id, node.address())] });
            }
        }
    }
}

/// The reason a view of all shards could not be opened.
enum ViewFailure {
    /// This transaction holds locks in the range on this shard.
    Locked(ShardId, TxnId),
    /// Too many views are open on a shard.
    Full,
    /// A shard's leader changed between two steps.
    LeaderChanged,
    /// These shards did not respond.
    Unresponsive(Vec<String>),
}

/// Opens a view of all shards.
async fn open_all_shards(
    node: &LocalNode,
    replica: &Replica,
    range: &KeyRange,
    viewer: Viewer,
) -> Result<ViewInfo, ErrorReply> {
    let until = Instant::now() + CROSS_SHARD_WAIT;
    let unavailable = |reason: String| ErrorReply::Unavailable { reason };
    // Keep a tenant from flooding the lock queue or pausing the shards needlessly.
    drop(replica.views.reserve(viewer).ok_or_else(too_many_views)?);
    let queue = || replica.views.queue.take(viewer.owner).ok_or_else(too_many_views);
    let waiting = (!viewer.owner.is_admin() && !viewer.backs_up).then(queue).transpose()?;
    let alone = tokio::time::timeout(CROSS_SHARD_WAIT, replica.views.opening.lock()).await;
    let Ok(_guard) = alone else {
        return Err(unavailable("timed out waiting for other read views to open".into()));
    };
    drop(waiting);
    let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
    loop {
        let view = new_id();
        let failure = match attempt(node, view, range, viewer).await {
            Ok(parts) => return Ok(ViewInfo { view, parts }),
            Err(failure) => failure,
        };
        // Keep the hold while locks drain. If new transactions could start between attempts, then
        // on a slow or lossy network every attempt would find new locks.
        let is_last = Instant::now() >= until;
        let keeps_hold = matches!(failure, ViewFailure::Locked(..)) && !is_last;
        let end = if keeps_hold { ViewStep::Unpin(view) } else { ViewStep::Close(view) };
        // A leader that misses this message closes the view after a timeout.
        let _: Result<_, ViewFailure> = all(node, end).await;
        let reason = match failure {
            ViewFailure::Full => return Err(too_many_views()),
            ViewFailure::Unresponsive(shards) => {
                return Err(unavailable(format!("no response from {}", shards.join(", "))));
            }
            ViewFailure::LeaderChanged => "shard leadership changed".to_string(),
            ViewFailure::Locked(shard, by) => {
                let unlock = LeaderRequest::View(ViewStep::AwaitTransaction(by));
                // The next attempt will show whether the transaction has finished.
                let _: Option<LeaderReply> =
                    send_to_leader(node, shard, unlock, VIEW_STEP_WAIT).await;
                format!("transaction {by} is in progress on {shard}")
            }
        };
        if is_last {
            return Err(unavailable(reason));
        }
        // Add jitter, since another node that believes it is the leader may be competing.
        sleep(backoff.pause().mul_f64(rand::random_range(0.0..1.0))).await;
    }
}

async fn attempt(
    node: &LocalNode,
    view: ViewId,
    range: &KeyRange,
    viewer: Viewer,
) -> Result<Vec<(ShardId, String)>, ViewFailure> {
    all(node, ViewStep::Hold(view)).await?;
    let parts = all(node, ViewStep::Pin(view, range.clone(), viewer)).await?;
    let confirmed = all(node, ViewStep::Confirm(view)).await?;
    if confirmed == parts { Ok(parts) } else { Err(ViewFailure::LeaderChanged) }
}

/// Runs a step on all shards and returns the address of the node that handled each shard.
async fn all(node: &LocalNode, step: ViewStep) -> Result<Vec<(ShardId, String)>, ViewFailure> {
    let step = LeaderRequest::View(step);
    let responses = join_all(node.router().all().map(|shard| send_step(node, shard, &step))).await;
    let mut parts = vec![];
    let mut unresponsive = vec![];
    for (shard, response) in node.router().all().zip(responses) {
        match response {
            Some(LeaderReply::View { response, by }) => match response {
                ViewReply::Done => parts.push((shard, by)),
                ViewReply::Locked(by) => return Err(ViewFailure::Locked(shard, by)),
                ViewReply::Full => return Err(ViewFailure::Full),
                ViewReply::Lost => return Err(ViewFailure::LeaderChanged),
            },
            _ => unresponsive.push(shard.to_string()),
        }
    }
    if unresponsive.is_empty() { Ok(parts) } else { Err(ViewFailure::Unresponsive(unresponsive)) }
}

/// Sends a step to a shard's leader, retrying if there is no response. A view needs a response from
/// every shard, and with many shards it is common for a response to be lost.
async fn send_step(node: &LocalNode, shard: ShardId, step: &LeaderRequest) -> Option<LeaderReply> {
    let ask_after = async |pause: Duration| {
        let round_trips = if pause.is_zero() { 0 } else { REQUEST_ROUND_TRIPS };
        sleep(node.timing().allow(pause, round_trips)).await;
        send_to_leader(node, shard, step.clone(), VIEW_STEP_WAIT - pause).await
    };
    let mut responses: FuturesUnordered<_> = VIEW_STEP_PAUSES.map(ask_after).into_iter().collect();
    while let Some(response) = responses.next().await {
        if response.is_some() {
            return response;
        }
    }
    None
}
