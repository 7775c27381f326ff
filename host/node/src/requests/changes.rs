//! The change log of a shard, page by page, for clients that watch keys.
//!
//! ```text
//! client   changes after r41? ------ waits ------+           changes after r43?
//! replica                     r42, r43 applied   +--> [r42 r43], through r43
//! ```
//!
//! A client asks for the next page when it has room for it, so no queue grows with a slow client. Any replica
//! answers that is fresh enough. Promises that the change sets of all pages follow each other without a gap, also
//! when the client goes on at another replica. Leaves out merging the shards (`aspen_client::Watch`).

use std::time::Duration;

use aspen_core::change::ChangeSet;
use aspen_core::ids::Revision;
use aspen_core::key::KeyRange;
use aspen_core::limits::{CHANGES_PAGE_BYTES, CHANGES_WAIT_MS_MAX};
use aspen_core::protocol::{
    ChangesFrom, ChangesPage, ChangesRequest, Consistency, ErrorReply, Response,
};
use aspen_core::state::{ChangeLogStatus, Header};
use aspen_core::two_phase::Locks;
use aspen_core::view::View;
use tokio::time::Instant;

use crate::context::{NodeContext, find};
use crate::limits::{CHANGES_FRESH_EVERY, CHANGES_READ_BYTES};
use crate::replica::{Replica, WaitEnd, failed};
use crate::requests::checked::checked;

/// Answers with a page of change sets; waits for one if none is there.
pub async fn changes(node: &NodeContext, request: ChangesRequest) -> Result<Response, ErrorReply> {
    let replica = find(node, request.shard)?;
    replica.ready(request.consistency).await?;
    if request.consistency == Consistency::Linearizable {
        settled(node, &replica, request.range.clone()).await?;
    }
    let wait_ms = request.wait_ms.min(CHANGES_WAIT_MS_MAX);
    let until = Instant::now() + Duration::from_millis(wait_ms.into());
    let mut after = begin(&replica, &request).await?;
    loop {
        let page = match page(&replica, after, &request) {
            // The oldest change sets were forgotten since.
            Err(ErrorReply::Compacted { horizon: Some(horizon) })
                if request.from == ChangesFrom::Start =>
            {
                after = horizon;
                continue;
            }
            page => page?,
        };
        if !page.sets.is_empty() || page.more || Instant::now() >= until {
            if let Some(last) = page.sets.last() {
                let lag_ms =
                    if page.more { replica.reader.entry_time().since(last.time) } else { 0 };
                node.figures().note_watch_lag(Duration::from_millis(lag_ms));
            }
            return Ok(Response::Changes(page));
        }
        let waited = wait(&replica, &request, page.through, until).await?;
        if !waited.is_woken {
            // An empty page tells how far the shard is.
            replica.unless_failed(Ok(()))?;
            let (sets, through, more) = (vec![], waited.unchanged, false);
            return Ok(Response::Changes(ChangesPage { sets, after, through, more }));
        }
        after = waited.unchanged;
    }
}

/// Waits until keys of the range change, or until `until`. Fails if the other replicas leave this one behind: its
/// client would hear of nothing any more.
async fn wait(
    replica: &Replica,
    request: &ChangesRequest,
    mut after: Revision,
    until: Instant,
) -> Result<WaitEnd, ErrorReply> {
    loop {
        let look = until.min(Instant::now() + CHANGES_FRESH_EVERY);
        let waited = replica.watchers.wait(&replica.reader, &request.range, after, look).await;
        if waited.is_woken || Instant::now() >= until {
            return Ok(waited);
        }
        replica.ready(request.consistency).await?;
        after = waited.unchanged;
    }
}

/// Waits until no transaction across shards is about to change the range: its client may have the answer already.
async fn settled(node: &NodeContext, replica: &Replica, range: KeyRange) -> Result<(), ErrorReply> {
    let locked = move |locks: &Locks| locks.writer_in(&range);
    let read = |_: &dyn View, header: Header| {
        Ok(Response::Records { revision: header.revision, records: vec![] })
    };
    checked(node, replica, vec![], locked, read).await.map(|_| ())
}

/// Returns the revision after which the page begins. The replica has this revision.
async fn begin(replica: &Replica, request: &ChangesRequest) -> Result<Revision, ErrorReply> {
    let revision = || replica.reader.status().header.revision;
    let after = match request.from {
        ChangesFrom::Now => revision(),
        ChangesFrom::Start => replica.reader.status().change_log.horizon,
        ChangesFrom::After(after) => after,
        ChangesFrom::Time(time) if time > replica.now() => {
            return Err(ErrorReply::Invalid { reason: "that moment has not come yet".into() });
        }
        ChangesFrom::Time(time) => {
            let found = replica.reader.revision_at(time).map_err(failed)?;
            found.map_err(compacted)?
        }
    };
    if after > revision() {
        // Another replica told of it.
        replica.ready(Consistency::Stale { max_age_ms: 0 }).await?;
    }
    if after > revision() {
        let (shard, now) = (request.shard, revision());
        let reason = format!("{shard} is at {now}, and was never at {after}");
        return Err(ErrorReply::Invalid { reason });
    }
    Ok(after)
}

/// Reads one page: as many change sets as asked for, within the limit on bytes.
fn page(
    replica: &Replica,
    after: Revision,
    request: &ChangesRequest,
) -> Result<ChangesPage, ErrorReply> {
    let bytes_max = (request.bytes as usize).min(CHANGES_PAGE_BYTES);
    let (mut sets, mut bytes, mut read) = (vec![], 0, 0);
    let mut take = |set: &ChangeSet| {
        if read > CHANGES_READ_BYTES {
            return false;
        }
        read += set.bytes();
        let Some(wanted) = wanted(set, request) else { return true };
        bytes += wanted.bytes();
        if bytes > bytes_max && !sets.is_empty() {
            return false;
        }
        sets.push(wanted);
        true
    };
    let found = replica.reader.changes(after, &mut take).map_err(failed)?;
    let found = found.map_err(compacted)?;
    // A replica may be found to be wrong while a client waits.
    replica.unless_failed(Ok(()))?;
    let (through, more) = (found.through, found.through < found.revision);
    Ok(ChangesPage { sets, after, through, more })
}

fn compacted(log: ChangeLogStatus) -> ErrorReply {
    ErrorReply::Compacted { horizon: log.retention.is_on().then_some(log.horizon) }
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
