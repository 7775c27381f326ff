//! Handlers for lease queries.
//!
//! Guarantees linearizable responses. Out of scope: lease expiry (`periodic/ticks.rs`).

use aspen_core::ids::{LeaseId, ShardId};
use aspen_core::limits::SCAN_ENTRIES_MAX;
use aspen_core::protocol::{Consistency, ErrorReply, LeaseInfo, LeasePage, Request, Response};
use aspen_core::state::{Header, Resident};
use aspen_core::view::View;

use crate::context::{NodeContext, find, led_and_ready};
use crate::replica::failed;

/// Handles a lease query.
pub async fn leases(node: &NodeContext, request: Request) -> Result<Response, ErrorReply> {
    match request {
        Request::Lease { shard, lease: id } => lease(node, shard, id).await,
        Request::Leases { shard, after } => page(node, shard, after).await,
        _ => Err(ErrorReply::Invalid { reason: "it is not about leases".into() }),
    }
}

/// Returns up to [`SCAN_ENTRIES_MAX`] of a shard's leases with ids greater than `after`.
async fn page(node: &NodeContext, shard: ShardId, after: LeaseId) -> Result<Response, ErrorReply> {
    let replica = led_and_ready(node, shard).await?;
    let time = replica.now();
    let inspect = move |_: &dyn View, resident: &Resident, header: Header| {
        let mut left = resident.leases.after(after);
        let leases = left.by_ref().take(SCAN_ENTRIES_MAX).copied().collect();
        let (time, more) = (time.max(header.clock), left.next().is_some());
        Ok(Response::Leases(LeasePage { time, leases, more }))
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}

/// Returns a lease with its remaining time and its keys.
async fn lease(node: &NodeContext, shard: ShardId, lease: LeaseId) -> Result<Response, ErrorReply> {
    let replica = find(node, shard)?;
    replica.ready(Consistency::Linearizable).await?;
    let clock = replica.now();
    let inspect = move |_: &dyn View, resident: &Resident, header: Header| {
        let now = header.clock.max(clock);
        let info = resident.leases.get(lease).map(|image| LeaseInfo {
            lease,
            ttl_ms: image.ttl_ms,
            left_ms: image.due.since(now),
            owner: image.owner,
            keys: resident.leases.keys(lease).cloned().collect(),
        });
        Ok(Response::Lease(info))
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}
