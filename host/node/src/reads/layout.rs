//! Checks that a read names the shard's layout, and that the shard owns what it reads.
//!
//! Guarantees that a misrouted read fails instead of reporting its keys as absent. The entry points
//! for clients and peers call [`check_layout`] before and after a read. Layout numbers only
//! increase, so every view that the read used in between had the named layout.
//!
//! Out of scope: writes, which apply checks after the session lookup, and the keys that a function
//! reads, which the function runtime checks.

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::placement::ShardRouter;
use aspen_protocol::{ChangesRequest, ErrorReply, Request};

use crate::replication::LocalNode;

/// Returns the router of `shard` if its layout is `layout`.
pub fn check_layout(
    node: &LocalNode,
    shard: ShardId,
    layout: LayoutId,
) -> Result<ShardRouter, ErrorReply> {
    let router = node.replica(shard).map_or_else(|| node.router(), |it| it.reader.router());
    let current = router.layout();
    if current == layout { Ok(router) } else { Err(ErrorReply::WrongLayout { current }) }
}

/// Fails if a request reads a key that its shard does not own, or a range that lies entirely on
/// another shard. Every shard serves its part of any other range.
pub fn check_shard(router: &ShardRouter, request: &Request) -> Result<(), ErrorReply> {
    let (target, keys, range, reads) = match request {
        Request::Get { shard, keys, reads, .. } => (*shard, &keys[..], None, &reads[..]),
        Request::Scan(scan) => (scan.shard, &[][..], Some(&scan.range), &scan.reads[..]),
        Request::Changes(ChangesRequest { shard, range, .. })
        | Request::OpenView { shard, range }
        | Request::OpenHistorical { shard, range, .. }
        | Request::Watermark { shard, range, .. } => (*shard, &[][..], Some(range), &[][..]),
        _ => return Ok(()),
    };
    // The handler reports a shard that does not exist.
    if target.get() >= router.shards() || is_injected(Bug::ReadAnyShard) {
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
