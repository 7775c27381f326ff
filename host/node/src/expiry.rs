//! Proposes the `Tick` entries that expire leases and idempotency keys on an otherwise idle shard.
//!
//! Guarantees that the leader keeps proposing entries until, according to its clock, no expiry is
//! due. Shards are independent, so one without a quorum does not delay the others. Leases and keys
//! expire only through log entries, based on entry time, so competing leaders at worst propose
//! no-ops. After a service gap, leases first get a grace period (`replica/service.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::apply::expired_keys;
use aspen_core::entry::Command;
use aspen_core::ids::Caller;
use aspen_core::state::{Header, Resident};
use aspen_core::view::View;
use aspen_protocol::ErrorReply;
use tokio::time::Instant;

use crate::limits::{EXPIRY_CHECK_INTERVAL, EXPIRY_CHECK_SHARE, LEASE_CHECKPOINT};
use crate::replica::Replica;
use crate::replication::{LocalNode, PeriodicWork};

/// Interval between checks for expired idempotency keys. A delay only wastes disk space.
const IDEMPOTENCY_EXPIRY_INTERVAL: Duration = Duration::from_secs(5);

/// What a pass looks for. Finding expired keys costs a read, so most passes skip them.
#[derive(Clone, Copy, PartialEq)]
enum Pass {
    Leases,
    LeasesAndKeys,
}

/// Polls the shards that this node leads, until the node is dropped.
pub async fn expire(node: Weak<LocalNode>) {
    let mut work =
        PeriodicWork::new(node, EXPIRY_CHECK_INTERVAL).at_least_per_shard(EXPIRY_CHECK_SHARE);
    let mut keys_checked = Instant::now();
    while let Some(node) = work.next_pass().await {
        let mut pass = Pass::Leases;
        if keys_checked.elapsed() >= IDEMPOTENCY_EXPIRY_INTERVAL {
            keys_checked = Instant::now();
            pass = Pass::LeasesAndKeys;
        }
        work.start(
            &node,
            |replica| node.serves(replica.id) && may_have_work(replica, pass),
            |replica| propose_due(Arc::downgrade(&node), replica, pass),
        );
    }
}

fn may_have_work(replica: &Replica, pass: Pass) -> bool {
    pass == Pass::LeasesAndKeys
        || replica.must_resume()
        || is_due(replica)
        || needs_checkpoint(replica)
}

/// Returns true if a lease expiry is due and a quorum is available. Entries queued
/// without a quorum would expire leases that clients were unable to renew.
fn is_due(replica: &Replica) -> bool {
    replica.reader.next_due().is_some_and(|due| due <= replica.now()) && replica.has_quorum()
}

/// Returns true if the log must record that time has passed. A new leader gives leases back the
/// time since the last entry, so elections could otherwise extend them indefinitely. etcd's lease
/// checkpoints have the same purpose.
fn needs_checkpoint(replica: &Replica) -> bool {
    replica.is_due_soon() && replica.idle_time() >= LEASE_CHECKPOINT && replica.has_quorum()
}

/// Proposes one entry at a time, so that other requests are applied in between. After a failure,
/// this leader or the next one tries again.
async fn propose_due(node: Weak<LocalNode>, replica: Arc<Replica>, pass: Pass) {
    // Leases come first in each round, so that a backlog of keys does not delay them.
    while expire_leases(&node, &replica).await.is_ok() {
        let needs_tick =
            pass == Pass::LeasesAndKeys && has_expired_keys(&replica).await && replica.has_quorum();
        if !needs_tick || tick(&replica).await.is_err() {
            return;
        }
    }
}

/// Keeps proposing entries as long as a lease is due and each entry makes progress.
async fn expire_leases(node: &Weak<LocalNode>, replica: &Replica) -> Result<(), ErrorReply> {
    replica.resume().await?;
    if needs_checkpoint(replica) {
        tick(replica).await?;
    }

    let mut leases_before = usize::MAX;
    while node.upgrade().is_some_and(|node| node.leads(replica.id)) && is_due(replica) {
        let Some(leases) = count_leases_if_due(replica).await else { break };
        // A lease with a locked key cannot expire yet.
        if leases >= leases_before {
            break;
        }
        leases_before = leases;
        tick(replica).await?;
    }
    Ok(())
}

/// Returns the number of leases, unless the latest state has nothing due or cannot be read.
async fn count_leases_if_due(replica: &Replica) -> Option<usize> {
    let clock = replica.now();
    let count = replica.reader.inspect(move |_: &dyn View, resident: &Resident, header: Header| {
        let now = header.clock.max(clock);
        let is_due = resident.next_due().is_some_and(|due| due <= now);
        Ok(is_due.then_some(resident.leases.len()))
    });
    count.await.ok()?
}

async fn has_expired_keys(replica: &Replica) -> bool {
    let now = replica.now();
    let expired = replica.reader.fetch(move |view, _| expired_keys(view, now, 1)).await;
    expired.is_ok_and(|keys| !keys.is_empty()) && !replica.reader.header().is_sealed()
}

async fn tick(replica: &Replica) -> Result<(), ErrorReply> {
    replica.propose(replica.encoded_entry(Caller::LOCAL, None, Command::Tick)).await?;
    Ok(())
}
