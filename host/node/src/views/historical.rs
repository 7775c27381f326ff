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
//! (`aspen_core::two_phase`). Shards therefore need no coordination, and nothing is blocked.

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::ShardId;
use aspen_core::ids::{Caller, Timestamp, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{At, Command, Consistency, ErrorReply, Response, ViewInfo};
use aspen_store::{HistoryRefusal, PinnedView, Runtime, UNDO_BYTES_MAX};
use openraft::async_runtime::AsyncRuntime;
use tokio::time::{Instant, sleep};

use crate::context::{NodeContext, led};
use crate::cross_shard::unlocked;
use crate::limits::{CLOCK_OFF_MAX, LOCKED_WAIT};
use crate::peer::Viewer;
use crate::replica::{Replica, failed};
use crate::views::open::too_many;

/// Opens a historical view of `range` on `shard`.
pub async fn open_historical(
    node: &NodeContext,
    shard: ShardId,
    range: KeyRange,
    at: At,
    viewer: Viewer,
) -> Result<Response, ErrorReply> {
    let home = led(node, shard)?;
    let slot = home.views.reserve(viewer).ok_or_else(too_many)?;
    let (view, historical) =
        (ViewId::new(rand::random()), historical(node, &home, range, at).await?);
    home.views.insert(view, slot, historical, None);
    Ok(Response::View(ViewInfo { view, parts: vec![(shard, node.address())] }))
}

/// Waits until all changes to `range` up to `time` are applied, and returns the revision.
pub async fn pass(
    node: &NodeContext,
    shard: ShardId,
    range: KeyRange,
    time: Timestamp,
) -> Result<Response, ErrorReply> {
    let home = led(node, shard)?;
    passed(node, &home, &range, time).await?;
    Ok(Response::Passed { revision: home.reader.status().header.revision })
}

/// Returns the keys in `range` as of a point in time.
pub async fn historical(
    node: &NodeContext,
    home: &Replica,
    range: KeyRange,
    at: At,
) -> Result<PinnedView, ErrorReply> {
    match at {
        At::Time(time) => passed(node, home, &range, time).await?,
        At::Revision(revision) => {
            home.ready(Consistency::Linearizable).await?;
            let (shard, now) = (home.id, home.reader.status().header.revision);
            if revision > now {
                let reason = format!("{shard} is at {now}, and was never at {revision}");
                return Err(ErrorReply::Invalid { reason });
            }
        }
    }
    let reader = home.reader.clone();
    let pinned = Runtime::spawn_blocking(move || reader.pin_historical(&range, at)).await;
    let pinned =
        pinned.map_err(|_| ErrorReply::Failed { reason: "reading the past panicked".into() })?;
    pinned.map_err(failed)?.map_err(refuse)
}

/// Waits until all changes to `range` up to `time` are applied.
async fn passed(
    node: &NodeContext,
    home: &Replica,
    range: &KeyRange,
    time: Timestamp,
) -> Result<(), ErrorReply> {
    // The client's clock may be slightly ahead.
    if time.since(home.now()) > CLOCK_OFF_MAX.as_millis() as u64 {
        return Err(ErrorReply::Invalid { reason: "that timestamp is in the future".into() });
    }
    let time = if is_injected(Bug::EqualTime) { time.before(1) } else { time };
    while home.now() <= time {
        sleep(std::time::Duration::from_millis(time.since(home.now()) + 1)).await;
    }
    if home.reader.entry_time() <= time && !is_injected(Bug::UnconfirmedMark) {
        home.propose(home.encoded_entry(Caller::LOCAL, None, Command::Noop)).await?;
    }
    if is_injected(Bug::MarkBeforeFinish) {
        return Ok(());
    }
    let range = range.clone();
    let prepared = home.reader.inspect(move |_, resident, _| Ok(resident.locks.writers_in(&range)));
    let until = Instant::now() + LOCKED_WAIT;
    for by in prepared.await.map_err(failed)? {
        unlocked(node, home, by, until).await;
        if Instant::now() >= until {
            let reason = format!("transaction {by} is in progress on that shard");
            return Err(ErrorReply::Unavailable { reason });
        }
    }
    Ok(())
}

fn refuse(refusal: HistoryRefusal) -> ErrorReply {
    let reason = match refusal {
        HistoryRefusal::Compacted(log) => {
            return ErrorReply::Compacted { horizon: log.retention.is_on().then_some(log.horizon) };
        }
        HistoryRefusal::TooManyChanges => {
            let mib = UNDO_BYTES_MAX >> 20;
            format!(
                "the keys have changed by more than {mib} MiB since then: read fewer keys, or at a \
                 later time"
            )
        }
        HistoryRefusal::ValueNotKept(key) => return ErrorReply::ValueNotKept { key },
    };
    ErrorReply::Invalid { reason }
}
