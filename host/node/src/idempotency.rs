//! The node's part of idempotency keys: ties each key to its principal, and deletes expired keys.
//!
//! Guarantees that a stored outcome is returned only to its principal, and only for a request that
//! needs the permissions that cover its contents. Out of scope: the protocol
//! (`aspen_core::apply`).

use std::sync::{Arc, Weak};

use aspen_core::apply::expired_keys;
use aspen_core::entry::Command;
use aspen_core::ids::{Caller, Owner};
use aspen_core::transaction::{Claim, Fingerprint, Operation};
use aspen_protocol::Request;
use tokio::time::{Instant, sleep_until};

use crate::access::{AccessControl, KnownClient};
use crate::limits::IDEMPOTENCY_EXPIRY_INTERVAL;
use crate::replica::Replica;
use crate::replication::{LocalNode, ShardJobs};

/// Removes the idempotency key from a request, and sets the fields that a client must not choose.
pub fn take_claim(
    access: &AccessControl,
    request: &mut Request,
    client: Option<&KnownClient>,
) -> Option<Arc<Claim>> {
    let claim = request.take_claim()?;
    let principal = client.and_then(|client| client.principal.get());
    let function = request.call().map(|call| (&call.component, &call.function));
    let operations = request.transact().into_iter().flat_map(|it| it.operations());
    let gets: Vec<_> = operations.filter(|it| matches!(it, Operation::Get(_))).collect();
    let unnamed = if access.grants.epoch() == 0 { Claim::ANYONE } else { Claim::OPERATOR };
    Some(Arc::new(Claim {
        arguments: Fingerprint::of(&(claim.arguments, function, gets)),
        principal: principal.map_or(unnamed, |principal| Owner::of(&principal.name)),
        owner: client.map_or(Owner::ADMIN, |client| client.owner),
        ..*claim
    }))
}

/// Deletes the expired keys of the shards that this node leads, until the node is dropped.
pub async fn expire(node: Weak<LocalNode>) {
    let mut jobs = ShardJobs::default();
    let mut next = Instant::now() + IDEMPOTENCY_EXPIRY_INTERVAL;
    loop {
        tokio::select! {
            biased;
            Some((_, ())) = jobs.next() => continue,
            () = sleep_until(next) => {}
        }
        let Some(node) = node.upgrade() else { return };
        next = Instant::now() + IDEMPOTENCY_EXPIRY_INTERVAL;
        for replica in node.replicas().filter(|replica| node.leads(replica.id)) {
            if !jobs.is_busy(replica.id) {
                jobs.start(replica.id, drain(replica));
            }
        }
    }
}

async fn has_expired_keys(replica: &Replica) -> bool {
    let now = replica.now();
    let expired = replica.reader.fetch(move |view, _| expired_keys(view, now, 1)).await;
    expired.is_ok_and(|keys| !keys.is_empty()) && !replica.reader.header().is_sealed()
}

/// Proposes one entry at a time, so that other requests are applied in between.
async fn drain(replica: Arc<Replica>) {
    while has_expired_keys(&replica).await && replica.has_quorum() {
        let tick = replica.encoded_entry(Caller::LOCAL, None, Command::Tick);
        if replica.propose(tick).await.is_err() {
            return;
        }
    }
}
