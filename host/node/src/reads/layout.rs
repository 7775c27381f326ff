//! Checks that a read names the shard's layout, and that the shard owns what it reads.
//!
//! Guarantees that a misrouted read fails instead of reporting its keys as absent, and that a
//! sealed shard serves no read: another shard may already own its keys. The entry points for
//! clients and peers call [`check_layout`] before and after a read. Layout numbers only increase,
//! so every view and placement map that the read used in between had the named layout.
//!
//! Out of scope: writes, which apply checks after the session lookup, and the keys that a function
//! reads, which the function runtime checks.

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::placement::ShardRouter;
use aspen_protocol::{ChangesFrom, ChangesRequest, ErrorReply, LeaseFilter, Request};
use tokio::time::{Instant, sleep};

use crate::limits::{POLL_INTERVAL, SEALED_WAIT};
use crate::replication::LocalNode;

/// Returns the router of `shard` if its layout is `layout`. Returns `Deferred` during a switch.
pub fn check_layout(
    node: &LocalNode,
    shard: ShardId,
    layout: LayoutId,
) -> Result<ShardRouter, ErrorReply> {
    let mapped = node.router();
    let header = node.replica(shard).map(|it| it.reader.header());
    let router = header.map_or(mapped, |it| it.router);
    // On a tie the map is right, because a group that replaces another begins with a placeholder.
    let newest = if router.layout() <= mapped.layout() { mapped } else { router };
    let current = newest.layout();
    let is_sealed = header.is_some_and(|it| it.is_sealed());
    if is_sealed && router.layout() == layout && is_injected(Bug::ReadWhenSealed) {
        Ok(router)
    } else if current > layout {
        Err(ErrorReply::WrongLayout { current })
    } else if is_sealed || (router != mapped && current == layout && newest.has(shard)) {
        Err(ErrorReply::Deferred)
    } else if router.layout() == layout {
        Ok(router)
    } else {
        Err(ErrorReply::WrongLayout { current })
    }
}

/// Returns true if a request must wait for the shard's switch to another layout.
pub fn is_switching(node: &LocalNode, shard: ShardId, layout: LayoutId) -> bool {
    match check_layout(node, shard, layout) {
        // A write must ask the shard even under an old layout, and a sealed shard cannot answer.
        Err(ErrorReply::WrongLayout { .. }) => {
            node.replica(shard).is_some_and(|it| it.reader.header().is_sealed())
        }
        checked => matches!(checked, Err(ErrorReply::Deferred)),
    }
}

/// Waits until [`is_switching`] is false.
pub async fn await_switch(
    node: &LocalNode,
    shard: ShardId,
    layout: LayoutId,
) -> Result<(), ErrorReply> {
    let until = Instant::now() + SEALED_WAIT;
    while is_switching(node, shard, layout) {
        let current = node.router().layout();
        if current > layout && is_injected(Bug::RerouteWhenSealed) {
            return Err(ErrorReply::WrongLayout { current });
        }
        if Instant::now() >= until {
            let reason = format!("{shard} is paused while the shard count changes");
            return Err(ErrorReply::Unavailable { reason });
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns true for a read that may continue under an earlier layout: one of an open view, of
/// the change log from a given position, of the progress of a reshard, or of a replica's hash. A
/// reservation can also be released under any layout.
pub fn outlives_layout(request: &Request) -> bool {
    match request {
        Request::Resharding { .. } | Request::Verify { .. } | Request::Verified { .. } => true,
        Request::ReleaseKeys { .. } => true,
        Request::OpenHistorical { .. } => is_injected(Bug::HistoryWhenSealed),
        Request::Scan(scan) => scan.view.is_some(),
        Request::Leases { filter, .. } => matches!(filter, LeaseFilter::View(_)),
        Request::Changes(changes) => changes.from != ChangesFrom::Now,
        _ => false,
    }
}

/// Fails if a request reads a key that its shard does not own, or a range that lies entirely on
/// another shard. Every shard serves its part of any other range.
pub fn check_shard(router: &ShardRouter, request: &Request) -> Result<(), ErrorReply> {
    let (target, keys, range, reads) = match request {
        Request::Get { shard, keys, reads, .. } => (*shard, &keys[..], None, &reads[..]),
        Request::LeaseOfKey { shard, key } => (*shard, std::slice::from_ref(key), None, &[][..]),
        Request::Scan(scan) => (scan.shard, &[][..], Some(&scan.range), &scan.reads[..]),
        Request::Changes(ChangesRequest { shard, range, .. })
        | Request::OpenView { shard, range }
        | Request::OpenHistorical { shard, range, .. }
        | Request::Watermark { shard, range, .. } => (*shard, &[][..], Some(range), &[][..]),
        _ => return Ok(()),
    };
    if !router.has(target) {
        return Err(ErrorReply::NotFound { what: format!("shard {target}") });
    }
    if is_injected(Bug::ReadAnyShard) {
        return Ok(());
    }
    let foreign = keys
        .iter()
        .map(|key| router.shard(key.as_bytes()))
        .chain(range.and_then(|range| router.range_shard(range)))
        .chain(reads.iter().filter_map(|read| read.shard(router)))
        .find(|shard| *shard != target);
    foreign.map_or(Ok(()), |shard| Err(ErrorReply::WrongShard { shard }))
}
