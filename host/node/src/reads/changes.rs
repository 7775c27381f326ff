//! Serves pages of a shard's change log to watchers.
//!
//! ```text
//! client   changes after r41? ------ waits ------+           changes after r43?
//! replica                     r42, r43 applied   +--> [r42 r43], through r43
//! ```
//!
//! Clients pull each page when they are ready, which provides backpressure. Any sufficiently fresh
//! replica can respond. Guarantees that there are no gaps between pages, even if the client resumes
//! on another replica. A request reads the changes under the layout that it names, which may be an
//! earlier one; the last page names the next layout. Out of scope: merging shards
//! (`aspen_client::Watch`).

use std::time::Duration;

use aspen_core::change::ChangeSet;
use aspen_core::function::Histogram;
use aspen_core::ids::{LayoutId, Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::limits::{CHANGES_PAGE_BYTES, CHANGES_WAIT_MS_MAX};
use aspen_core::placement::{Placement, ShardLayout};
use aspen_core::state::{ChangeLogStatus, Header};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_core::two_phase::Locks;
use aspen_core::view::View;
use aspen_protocol::{ChangesFrom, ChangesPage, ChangesRequest, Consistency, ErrorReply};
use tokio::time::{Instant, sleep};

use crate::limits::{CHANGES_READ_BYTES, POLL_INTERVAL, SEALED_WAIT};
use crate::reads::validation::read_validated;
use crate::replica::{Replica, WaitEnd, failed};
use crate::replication::{LocalNode, local_replica, synced_leader};

/// How often a request waiting for changes checks that its replica is still fresh.
const CHANGES_FRESHNESS_INTERVAL: Duration = Duration::from_secs(2);

/// A histogram of watch lag: the time by which the end of each page trailed the shard, in
/// microseconds.
#[derive(Default)]
pub struct WatchLag(Mutex<Histogram>);

impl WatchLag {
    pub fn histogram(&self) -> MutexGuard<'_, Histogram> {
        self.0.lock()
    }
}

/// Returns a page of change sets, waiting if none is available.
pub async fn changes(
    node: &LocalNode,
    lag: &WatchLag,
    layout: LayoutId,
    request: ChangesRequest,
) -> Result<ChangesPage, ErrorReply> {
    if layout < node.generation(request.shard) {
        return lost_page(&node.map().placement, layout, &request);
    }
    let replica = local_replica(node, request.shard)?;
    if layout < replica.generation() {
        // A restart has rolled the map back. This replica would skip the changes that it lacks.
        let reason = "this node's placement map is outdated".into();
        return Err(ErrorReply::Unavailable { reason });
    }
    replica.ready(request.consistency).await?;
    let (layout, next) = layout_span(node, &replica, layout, &request).await?;
    if request.consistency == Consistency::Linearizable {
        settled(node, &replica, request.range.clone()).await?;
    }
    let wait_ms = request.wait_ms.min(CHANGES_WAIT_MS_MAX);
    let until = Instant::now() + Duration::from_millis(wait_ms.into());
    let mut after = begin(&replica, &request).await?;
    if request.from == ChangesFrom::Start {
        after = after.max(layout.revision);
    }
    loop {
        // The shard has switched since the map was read, or the client's map is outdated.
        let header = replica.reader.header();
        let is_later = header.router != layout.router && after >= header.switched.0;
        if next.map_or(is_later, |next| after >= next.revision) {
            let is_end = |next: &ShardLayout| match request.from {
                ChangesFrom::Start => true,
                from => from == ChangesFrom::After(next.revision),
            };
            let current = header.router.layout();
            let next = next.filter(is_end).ok_or(ErrorReply::WrongLayout { current })?;
            let (after, through, next_layout) = (next.revision, next.revision, Some(next));
            return Ok(ChangesPage { sets: vec![], after, through, more: false, next_layout });
        }
        // A reshard records changes even without a retention, but only for its own copy.
        let log = replica.reader.status().change_log;
        if !log.retention.is_on() {
            return Err(compacted(replica.id, log));
        }
        let page = match page(&replica, after, &request).await {
            // The oldest change sets were compacted in the meantime.
            Err(ErrorReply::Compacted { horizon: Some((horizon, _)), .. })
                if request.from == ChangesFrom::Start =>
            {
                after = horizon;
                continue;
            }
            page => page?,
        };
        let has_news = !page.sets.is_empty() || page.more || page.next_layout.is_some();
        if has_news || Instant::now() >= until {
            if let Some(last) = page.sets.last() {
                let lag_ms =
                    if page.more { replica.reader.entry_time().since(last.time) } else { 0 };
                lag.histogram().count(lag_ms.saturating_mul(1000));
            }
            return Ok(page);
        }
        let waited = wait(&replica, &request, page.through, until).await?;
        if !waited.is_woken {
            // An empty page still reports the shard's progress.
            replica.unless_failed(Ok(()))?;
            let sets = vec![];
            let through = waited.unchanged;
            let more = false;
            return Ok(ChangesPage { sets, after, through, more, next_layout: None });
        }
        after = waited.unchanged;
    }
}

/// Responds for a shard whose changes under the named layout were lost with its Raft group, as if
/// they had expired.
fn lost_page(
    placement: &Placement,
    named: LayoutId,
    request: &ChangesRequest,
) -> Result<ChangesPage, ErrorReply> {
    let shard = request.shard;
    let current = placement.router().unwrap_or_default().layout();
    let mut pairs = placement.layouts.windows(2);
    let Some(&[_, next]) = pairs.find(|pair| pair[0].router.layout() == named) else {
        return Err(ErrorReply::WrongLayout { current });
    };
    let expired = ErrorReply::Compacted { shard, horizon: Some((next.revision, next.time)) };
    match request.from {
        // These readers miss nothing that they have asked for.
        ChangesFrom::Start => {}
        ChangesFrom::After(after) if after == next.revision => {}
        ChangesFrom::After(after) if after < next.revision => return Err(expired),
        ChangesFrom::Time(time) if time < next.time => return Err(expired),
        _ => return Err(ErrorReply::WrongLayout { current }),
    }
    let end = next.revision;
    Ok(ChangesPage { sets: vec![], after: end, through: end, more: false, next_layout: Some(next) })
}

/// Returns the named layout and the one after it, once the replica has reached the former and the
/// placement map has reached the replica.
async fn layout_span(
    node: &LocalNode,
    replica: &Replica,
    named: LayoutId,
    request: &ChangesRequest,
) -> Result<(ShardLayout, Option<ShardLayout>), ErrorReply> {
    if replica.id == ShardId::SYSTEM {
        return Ok((ShardLayout::default(), None));
    }
    let until = Instant::now() + SEALED_WAIT;
    loop {
        let reached = replica.reader.router().layout();
        let map = node.map();
        let mut layouts = map.placement.layouts.iter().skip_while(|it| it.router.layout() < named);
        let layout = layouts.next().filter(|it| it.router.layout() == named);
        let mapped = map.placement.router().map(|it| it.layout());
        match layout {
            Some(layout) if !layout.router.range_shards(&request.range).contains(&replica.id) => {
                let shard = layout.router.range_shard(&request.range).unwrap_or_default();
                return Err(ErrorReply::WrongShard { shard });
            }
            Some(layout) if named <= reached && Some(reached) <= mapped => {
                return Ok((*layout, layouts.next().copied()));
            }
            None if Some(reached) <= mapped && !replica.reader.header().is_sealed() => {
                return Err(ErrorReply::WrongLayout { current: reached });
            }
            _ if Instant::now() < until => sleep(POLL_INTERVAL).await,
            _ => {
                let reason = format!("{} has not switched to {named} yet", replica.id);
                return Err(ErrorReply::Unavailable { reason });
            }
        }
    }
}

/// Waits for a change in the range, with `until` as the deadline. Fails if this replica falls
/// behind, because its client would stop receiving changes.
async fn wait(
    replica: &Replica,
    request: &ChangesRequest,
    mut after: Revision,
    until: Instant,
) -> Result<WaitEnd, ErrorReply> {
    loop {
        let look = until.min(Instant::now() + CHANGES_FRESHNESS_INTERVAL);
        let waited = replica.watchers.wait(&replica.reader, &request.range, after, look).await;
        if waited.is_woken || Instant::now() >= until {
            return Ok(waited);
        }
        replica.ready(request.consistency).await?;
        after = waited.unchanged;
    }
}

/// Waits for pending cross-shard writes to the range, which may already have been acknowledged.
pub async fn settled(
    node: &LocalNode,
    replica: &Replica,
    range: KeyRange,
) -> Result<(), ErrorReply> {
    let locked = move |locks: &Locks| locks.writer_in(&range);
    let read = |_: &dyn View, _: Header| Ok(());
    read_validated(node, replica, vec![], locked, read).await.map(|_| ())
}

/// Returns the revision after which the page starts, once the replica has applied it.
async fn begin(replica: &Replica, request: &ChangesRequest) -> Result<Revision, ErrorReply> {
    let revision = || replica.reader.status().header.revision;
    let after = match request.from {
        ChangesFrom::Now => revision(),
        ChangesFrom::Start => replica.reader.status().change_log.horizon,
        ChangesFrom::After(after) => after,
        ChangesFrom::Time(time) if time > replica.now() => {
            return Err(ErrorReply::Invalid { reason: "the timestamp is in the future".into() });
        }
        ChangesFrom::Time(time) => {
            let found = replica.reader.offload(move |reader| reader.revision_at(time)).await;
            found.map_err(failed)?.map_err(|log| compacted(replica.id, log))?
        }
    };
    if after > revision() {
        // The client got this revision from another replica.
        replica.ready(Consistency::Stale { max_age_ms: 0 }).await?;
    }
    if after > revision() {
        let shard = request.shard;
        let now = revision();
        let reason = format!("revision {after} is in the future; {shard} is at {now}");
        return Err(ErrorReply::Invalid { reason });
    }
    Ok(after)
}

/// Reads one page with the requested number of change sets, up to the byte limit.
async fn page(
    replica: &Replica,
    after: Revision,
    request: &ChangesRequest,
) -> Result<ChangesPage, ErrorReply> {
    let bytes_max = (request.bytes as usize).min(CHANGES_PAGE_BYTES);
    let request = request.clone();
    let mut bytes = 0;
    let mut read = 0;
    let take = move |(sets, next): &mut (Vec<ChangeSet>, Option<ShardLayout>), set: &ChangeSet| {
        *next = set.layout();
        if read > CHANGES_READ_BYTES || next.is_some() {
            return false;
        }
        read += set.bytes();
        let Some(wanted) = wanted(set, &request) else { return true };
        bytes += wanted.bytes();
        if bytes > bytes_max && !sets.is_empty() {
            return false;
        }
        sets.push(wanted);
        true
    };
    let found = replica.reader.fold_changes(after, (vec![], None), take).await.map_err(failed)?;
    let ((sets, next_layout), found) = found.map_err(|log| compacted(replica.id, log))?;
    // The replica may have failed while the client was waiting.
    replica.unless_failed(Ok(()))?;
    let through = next_layout.map_or(found.through, |next| next.revision);
    let more = next_layout.is_none() && found.through < found.revision;
    Ok(ChangesPage { sets, after, through, more, next_layout })
}

pub fn compacted(shard: ShardId, log: ChangeLogStatus) -> ErrorReply {
    let horizon = log.retention.is_on().then_some((log.horizon, log.horizon_time));
    ErrorReply::Compacted { shard, horizon }
}

/// Returns the part of a change set that the client asked for, if there is one.
fn wanted(set: &ChangeSet, request: &ChangesRequest) -> Option<ChangeSet> {
    let mut wanted = set.within(&request.range)?;
    for change in &mut wanted.changes {
        if !request.before {
            change.before = None;
        }
        if request.keys_only {
            let images = [&mut change.before, &mut change.after].into_iter().flatten();
            images.for_each(|image| image.value = None);
        }
    }
    Some(wanted)
}

/// Returns the range of history retained in a shard's change log.
pub async fn change_log(node: &LocalNode, shard: ShardId) -> Result<ChangeLogStatus, ErrorReply> {
    Ok(synced_leader(node, shard).await?.reader.status().change_log)
}
