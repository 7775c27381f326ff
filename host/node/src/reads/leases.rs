//! Handlers for lease queries.
//!
//! Guarantees linearizable responses. Out of scope: lease expiry (`expiry.rs`).

use aspen_core::ids::{LeaseId, ShardId};
use aspen_core::limits::SCAN_ENTRIES_MAX;
use aspen_core::state::{Header, LeaseImage, Resident};
use aspen_core::view::View;
use aspen_protocol::{Consistency, ErrorReply, LeaseInfo, LeasePage};

use crate::replica::failed;
use crate::replication::{LocalNode, local_replica, synced_leader};

/// Returns up to [`SCAN_ENTRIES_MAX`] of a shard's leases with ids greater than `after`.
pub async fn leases(
    node: &LocalNode,
    shard: ShardId,
    after: LeaseId,
) -> Result<LeasePage, ErrorReply> {
    let replica = synced_leader(node, shard).await?;
    let time = replica.now();
    let inspect = move |_: &dyn View, resident: &Resident, header: Header| {
        let mut left = resident.leases.after(after);
        let mut leases: Vec<_> = left.by_ref().take(SCAN_ENTRIES_MAX).copied().collect();
        for image in leases.iter_mut().filter(|image| image.is_private) {
            image.anchor = resident.leases.keys(image.lease).next().map(LeaseImage::key_hash);
        }
        let time = time.max(header.clock);
        let more = left.next().is_some();
        let Header { revision, last_lease, .. } = header;
        Ok(LeasePage { time, leases, more, revision, last_lease })
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}

/// Returns a lease with its remaining time and its keys.
pub async fn lease(
    node: &LocalNode,
    shard: ShardId,
    lease: LeaseId,
) -> Result<Option<LeaseInfo>, ErrorReply> {
    let replica = local_replica(node, shard)?;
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
        Ok(info)
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}
