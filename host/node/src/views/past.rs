//! A shard as it was at a moment, for scans and functions.
//!
//! ```text
//! time      .. T ...........|.................|......
//! shard        the shard's  | prepares of this |
//!              time is past | moment finish    | view: the present state, later changes undone
//! ```
//!
//! Promises every change up to the moment and none after it. Once a shard's time is past `T`, a change that is still
//! to come has a later time, unless it is of a transaction that is prepared by then (`aspen_core::two_phase`). So the
//! shards need not know of each other, and nobody is held up.

use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::ShardId;
use aspen_core::ids::{Caller, Timestamp, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{At, Command, Consistency, ErrorReply, Response, ViewInfo};
use aspen_store::{PAST_BYTES_MAX, PastRefusal, PinnedView, Runtime};
use openraft::async_runtime::AsyncRuntime;
use tokio::time::{Instant, sleep};

use crate::across::unlocked;
use crate::context::{NodeContext, led};
use crate::limits::{CLOCK_OFF_MAX, LOCKED_WAIT};
use crate::peer::Viewer;
use crate::replica::{Replica, failed};
use crate::views::open::too_many;

/// Opens a view of the keys of `range` on `shard` as they were at a moment.
pub async fn open_past(
    node: &NodeContext,
    shard: ShardId,
    range: KeyRange,
    at: At,
    viewer: Viewer,
) -> Result<Response, ErrorReply> {
    let home = led(node, shard)?;
    let slot = home.views.reserve(viewer).ok_or_else(too_many)?;
    let (view, past) = (ViewId::new(rand::random()), past(node, &home, range, at).await?);
    home.views.insert(view, slot, past, None);
    Ok(Response::View(ViewInfo { view, parts: vec![(shard, node.address())] }))
}

/// Waits until every change of `range` is applied whose time is not after `time`, and returns the revision.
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

/// Returns the keys of `range` as they were at a moment.
pub async fn past(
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
    let pinned = Runtime::spawn_blocking(move || reader.pin_past(&range, at)).await;
    let pinned =
        pinned.map_err(|_| ErrorReply::Failed { reason: "reading the past panicked".into() })?;
    pinned.map_err(failed)?.map_err(refuse)
}

/// Waits until every change of `range` is applied whose time is not after `time`.
async fn passed(
    node: &NodeContext,
    home: &Replica,
    range: &KeyRange,
    time: Timestamp,
) -> Result<(), ErrorReply> {
    // The clock of a client may be ahead a little.
    if time.since(home.now()) > CLOCK_OFF_MAX.as_millis() as u64 {
        return Err(ErrorReply::Invalid { reason: "that moment has not come yet".into() });
    }
    let time = if is_planted(Defect::EqualTime) { time.before(1) } else { time };
    while home.now() <= time {
        sleep(std::time::Duration::from_millis(time.since(home.now()) + 1)).await;
    }
    if home.reader.entry_time() <= time && !is_planted(Defect::UnconfirmedMark) {
        home.propose(home.encoded_entry(Caller::LOCAL, None, Command::Noop)).await?;
    }
    if is_planted(Defect::MarkBeforeFinish) {
        return Ok(());
    }
    let range = range.clone();
    let prepared = home.reader.inspect(move |_, resident, _| Ok(resident.locks.writers_in(&range)));
    let until = Instant::now() + LOCKED_WAIT;
    for by in prepared.await.map_err(failed)? {
        unlocked(node, home, by, until).await;
        if Instant::now() >= until {
            let reason = format!("transaction {by} is under way there");
            return Err(ErrorReply::Unavailable { reason });
        }
    }
    Ok(())
}

fn refuse(refusal: PastRefusal) -> ErrorReply {
    let reason = match refusal {
        PastRefusal::Compacted(log) => {
            return ErrorReply::Compacted { horizon: log.retention.is_on().then_some(log.horizon) };
        }
        PastRefusal::TooManyChanges => {
            let mib = PAST_BYTES_MAX >> 20;
            format!(
                "the keys have changed by more than {mib} MiB since then: ask for fewer, or a later moment"
            )
        }
        PastRefusal::ValueNotKept(key) => return ErrorReply::ValueNotKept { key },
    };
    ErrorReply::Invalid { reason }
}
