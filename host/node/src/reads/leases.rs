//! Handlers for lease queries.
//!
//! Guarantees linearizable responses, except from an open view. Out of scope: lease expiry
//! (`expiry.rs`).

use aspen_core::ids::{LeaseId, ShardId, Timestamp, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::limits::SCAN_ENTRIES_MAX;
use aspen_core::state::{Header, LeaseImage, Resident};
use aspen_core::view::View;
use aspen_protocol::request::{LeaseOfKey, Leases};
use aspen_protocol::{Consistency, ErrorReply, LeaseFilter, LeaseInfo, LeasePage};

use crate::reads::changes::settled;
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_replica, synced_leader};

/// Returns up to [`SCAN_ENTRIES_MAX`] of a shard's leases with ids greater than `after`.
pub async fn leases(
    node: &LocalNode,
    Leases { shard, after, filter }: Leases,
) -> Result<LeasePage, ErrorReply> {
    if let LeaseFilter::View(view) = filter {
        return leases_of_view(&*local_replica(node, shard)?, view, after);
    }
    let replica = synced_leader(node, shard).await?;
    let clock = replica.now();
    let inspect = move |_: &dyn View, resident: &Resident, header: Header| {
        if filter == LeaseFilter::WithoutKeys {
            return Ok(page(resident.leases.without_keys(after), header, clock));
        }
        Ok(page(resident.leases.after(after), header, clock))
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}

fn leases_of_view(
    replica: &Replica,
    view: ViewId,
    after: LeaseId,
) -> Result<LeasePage, ErrorReply> {
    let view = replica.views.find(view).ok_or(ErrorReply::ViewLost)?;
    let Some(leases) = view.leases() else {
        return Err(ErrorReply::Invalid { reason: "only the view of a backup has leases".into() });
    };
    let first = leases.partition_point(|image| image.lease <= after);
    Ok(page(leases[first..].iter(), view.header(), replica.now()))
}

fn page<'a>(
    mut remaining: impl Iterator<Item = &'a LeaseImage>,
    header: Header,
    clock: Timestamp,
) -> LeasePage {
    let leases = remaining.by_ref().take(SCAN_ENTRIES_MAX).copied().collect();
    let more = remaining.next().is_some();
    let Header { revision, last_lease, .. } = header;
    LeasePage { time: clock.max(header.clock), leases, more, revision, last_lease }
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
        Ok(describe(resident, lease, header.clock.max(clock)))
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}

/// Like [`lease`], for the lease or TTL of a key.
pub async fn lease_of_key(
    node: &LocalNode,
    LeaseOfKey { shard, key }: LeaseOfKey,
) -> Result<Option<LeaseInfo>, ErrorReply> {
    let replica = local_replica(node, shard)?;
    replica.ready(Consistency::Linearizable).await?;
    settled(node, &replica, KeyRange::all().up_to(&key, true).up_to(&key, false)).await?;
    let clock = replica.now();
    let inspect = move |view: &dyn View, resident: &Resident, header: Header| {
        let Some(record) = view.get(&key)? else { return Ok(None) };
        Ok(describe(resident, record.lease, header.clock.max(clock)))
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}

fn describe(resident: &Resident, lease: LeaseId, now: Timestamp) -> Option<LeaseInfo> {
    let image = resident.leases.get(lease)?;
    Some(LeaseInfo {
        lease,
        ttl_ms: image.ttl_ms,
        left_ms: image.due.since(now),
        owner: image.owner,
        keys: resident.leases.keys(lease).cloned().collect(),
    })
}
