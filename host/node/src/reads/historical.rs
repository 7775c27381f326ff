//! Historical views of a shard, for scans and functions.
//!
//! ```text
//! time      .. T ...........|..................|......
//! shard        shard time   | pending prepares |
//!              passes T     | finish           | view: current state with later changes undone
//! ```
//!
//! Guarantees that the view includes every change up to `T` and none after it. Once a shard's time
//! passes `T`, any future change has a later timestamp, unless its transaction is already prepared
//! (`aspen_core::two_phase`). Shards therefore do not need to coordinate or to block other
//! requests.

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::Command;
use aspen_core::ids::{Caller, Revision, ShardId, Timestamp, ViewId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::view::At;
use aspen_net::PoolSlot;
use aspen_protocol::request::{OpenHistorical, Watermark};
use aspen_protocol::{Consistency, ErrorReply, ViewInfo};
use aspen_store::{HistoryRefusal, PinnedView, Runtime, UNDO_BYTES_MAX};
use openraft::async_runtime::AsyncRuntime;
use tokio::time::sleep;

use crate::cross_shard::wait_for_writers;
use crate::limits::CLOCK_SKEW_MAX;
use crate::peer::Viewer;
use crate::reads::changes::compacted;
use crate::reads::views::too_many_views;
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_leader};

/// Opens a historical view of `range` on `shard`.
pub async fn open_historical(
    node: &LocalNode,
    OpenHistorical { shard, range, at }: OpenHistorical,

    viewer: Viewer,
) -> Result<ViewInfo, ErrorReply> {
    let replica = local_leader(node, shard)?;
    let slot = replica.views.reserve(viewer).ok_or_else(too_many_views)?;
    let view = ViewId::new(rand::random());
    let historical = historical(node, &replica, range, at).await?;
    replica.views.insert(view, slot, historical, None);
    Ok(ViewInfo { view, parts: vec![(shard, node.address())] })
}

/// Waits until all changes to `range` up to `time` are applied, and returns the revision.
pub async fn watermark(
    node: &LocalNode,
    Watermark { shard, range, time }: Watermark,
) -> Result<Revision, ErrorReply> {
    let replica = local_leader(node, shard)?;
    wait_until_applied(node, &replica, &range, time).await?;
    Ok(replica.reader.status().header.revision)
}

/// Returns the keys in `range` as of a point in time.
pub async fn historical(
    node: &LocalNode,
    replica: &Replica,
    range: KeyRange,
    at: At,
) -> Result<PinnedView, ErrorReply> {
    match at {
        At::Time(time) => wait_until_applied(node, replica, &range, time).await?,
        At::Revision(revision) => {
            replica.ready(Consistency::Linearizable).await?;
            let shard = replica.id;
            let now = replica.reader.status().header.revision;
            if revision > now {
                let reason = format!("revision {revision} is in the future; {shard} is at {now}");
                return Err(ErrorReply::Invalid { reason });
            }
        }
    }
    Ok(undo(replica, move |key| range.contains(key.as_bytes()), at).await?.0)
}

/// Returns the applied state of the wanted keys with the changes after `at` undone, and the size of
/// the changes that it has read.
pub async fn undo(
    replica: &Replica,
    is_wanted: impl Fn(&Key) -> bool + Send + 'static,
    at: At,
) -> Result<(PinnedView, u64), ErrorReply> {
    let reader = replica.reader.clone();
    let pinned = Runtime::spawn_blocking(move || {
        let mut read_bytes = 0;
        let pinned = reader.pin_historical(&is_wanted, at, &mut read_bytes);
        (pinned, read_bytes)
    });
    let (pinned, read_bytes) = pinned
        .await
        .map_err(|_| ErrorReply::Failed { reason: "panic during a historical read".into() })?;
    let view = pinned.map_err(failed)?.map_err(|refusal| refuse(replica.id, refusal))?;
    Ok((view, read_bytes))
}

/// Waits until all changes to `range` up to `time` are applied.
pub async fn wait_until_applied(
    node: &LocalNode,
    replica: &Replica,
    range: &KeyRange,
    time: Timestamp,
) -> Result<(), ErrorReply> {
    pass(replica, time).await?;
    if is_injected(Bug::EarlyWatermark) {
        return Ok(());
    }
    wait_for_writers(node, replica, range).await
}

/// Waits until the shard's time is after `time`. Only a transaction that is already prepared can
/// then commit at or before it.
pub async fn pass(replica: &Replica, time: Timestamp) -> Result<(), ErrorReply> {
    // The client's clock may be slightly ahead of this node's clock.
    if time.since(replica.now()) > CLOCK_SKEW_MAX.as_millis() as u64 {
        return Err(ErrorReply::Invalid { reason: "the timestamp is in the future".into() });
    }
    let time = if is_injected(Bug::EqualTime) { time.before(1) } else { time };
    while replica.now() <= time {
        sleep(std::time::Duration::from_millis(time.since(replica.now()) + 1)).await;
    }
    if replica.reader.entry_time() <= time && !is_injected(Bug::UnconfirmedWatermark) {
        replica.propose(replica.encoded_entry(Caller::LOCAL, None, Command::Noop)).await?;
    }
    Ok(())
}

fn refuse(shard: ShardId, refusal: HistoryRefusal) -> ErrorReply {
    let reason = match refusal {
        HistoryRefusal::Compacted(log) => return compacted(shard, log),
        HistoryRefusal::TooManyChanges => {
            let mib = UNDO_BYTES_MAX >> 20;
            format!(
                "more than {mib} MiB of changes were made to the range since that time; read \
                 fewer keys or use a later timestamp"
            )
        }
        HistoryRefusal::Resharded(revision, time) => {
            return ErrorReply::Resharded { revision, time };
        }
        HistoryRefusal::ValueNotKept(key) => return ErrorReply::ValueNotKept { key },
    };
    ErrorReply::Invalid { reason }
}

/// Reserves a view slot for a tenant's historical function call. Administrators are exempt.
pub fn reserve_view(
    node: &LocalNode,
    shard: ShardId,
    viewer: Viewer,
) -> Result<Option<PoolSlot>, ErrorReply> {
    if viewer.owner.is_admin() {
        return Ok(None);
    }
    local_leader(node, shard)?.views.reserve(viewer).ok_or_else(too_many_views).map(Some)
}
