//! Proposes time-driven entries for leases that have expired or are about to.
//!
//! Guarantees that the leader keeps proposing entries until, according to its clock, no lease
//! expiry is due. Shards are independent, so one without a quorum does not delay the others. Leases
//! expire only through log entries, based on entry time, so competing leaders at worst propose
//! no-ops. After a service gap, leases first get a grace period (`replica/service.rs`).

use std::mem;
use std::sync::{Arc, Weak};

use aspen_core::entry::Command;
use aspen_core::ids::Caller;
use aspen_core::state::{Header, Resident};
use aspen_core::view::View;
use tokio::time::Instant;

use crate::limits::{EXPIRY_CHECK_INTERVAL, EXPIRY_CHECK_SHARE, LEASE_CHECKPOINT};
use crate::replica::Replica;
use crate::replication::{LocalNode, ShardJobs};

/// Polls every shard until the node is dropped.
pub async fn expire(node: Weak<LocalNode>) {
    let mut jobs = ShardJobs::default();
    let mut next = Instant::now() + EXPIRY_CHECK_INTERVAL;
    loop {
        tokio::select! {
            biased;
            Some((_, ())) = jobs.next() => continue,
            () = tokio::time::sleep_until(next) => {}
        }
        let Some(node) = node.upgrade() else { return };
        let shards = node.router().all().count() as u32;
        next = Instant::now() + EXPIRY_CHECK_INTERVAL.max(EXPIRY_CHECK_SHARE * shards);
        for replica in node.replicas().filter(|replica| node.serves(replica.id)) {
            let has_work = replica.must_resume() || is_due(&replica) || needs_checkpoint(&replica);
            if has_work && !jobs.is_busy(replica.id) {
                jobs.start(replica.id, propose_due(Arc::downgrade(&node), replica));
            }
        }
    }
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

/// Keeps proposing entries as long as work is due and each entry makes progress. A failed step is
/// retried later, by this leader or the next.
async fn propose_due(node: Weak<LocalNode>, replica: Arc<Replica>) {
    if replica.resume().await.is_err() {
        return;
    }
    let tick = || replica.encoded_entry(Caller::LOCAL, None, Command::Tick);
    if needs_checkpoint(&replica) && replica.propose(tick()).await.is_err() {
        return;
    }
    let has_work = |node: &Arc<LocalNode>| node.leads(replica.id) && is_due(&replica);
    let mut leases = usize::MAX;
    while node.upgrade().as_ref().is_some_and(has_work) {
        let clock = replica.now();
        let inspect = move |_: &dyn View, resident: &Resident, header: Header| {
            let now = header.clock.max(clock);
            let needs_tick = resident.next_due().is_some_and(|due| due <= now);
            Ok(needs_tick.then_some(resident.leases.len()))
        };
        let Ok(left) = replica.reader.inspect(inspect).await else { return };
        // A lease with a locked key cannot expire yet.
        let has_progress = left.is_some_and(|left| left < mem::replace(&mut leases, left));
        if !has_progress || replica.propose(tick()).await.is_err() {
            return;
        }
    }
}
