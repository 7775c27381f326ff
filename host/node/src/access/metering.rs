//! Copies the tenants' budgets from the access list to each shard, whose change log meters them,
//! and applies backpressure to the tenants that are ahead of their rate.
//!
//! Guarantees that the access list affects retention only through the log. Out of scope: the
//! metering itself (`aspen_core::state::ChangeLog`).

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, Weak};

use aspen_core::entry::Command;
use aspen_core::ids::{Caller, Owner, ShardId};
use tokio::time::{Instant, sleep_until};

use crate::access::control::AccessControl;
use crate::access::grants::Grants;
use crate::limits::METERING_INTERVAL;
use crate::replica::Replica;
use crate::replication::ShardJobs;

/// Updates the shards that this node leads, until the node is dropped.
pub async fn replicate_budgets(access: Weak<AccessControl>) {
    let mut jobs = ShardJobs::default();
    let mut next = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some((_, ())) = jobs.next() => continue,
            () = sleep_until(next) => next = Instant::now() + METERING_INTERVAL,
        }
        let Some(access) = access.upgrade() else { return };
        if access.grants.epoch() == 0 {
            continue;
        }
        let budgets = Arc::new(access.grants.tenant_budgets());
        for replica in access.node.replicas().filter(|it| it.id != ShardId::SYSTEM) {
            if access.node.serves(replica.id) && !jobs.is_busy(replica.id) {
                jobs.start(replica.id, update(replica, access.grants.clone(), budgets.clone()));
            }
        }
    }
}

async fn update(
    replica: Arc<Replica>,
    grants: Arc<Grants>,
    wanted: Arc<BTreeMap<Owner, NonZeroU32>>,
) {
    let now = replica.now();
    let read = replica.reader.inspect(move |_, resident, _| {
        Ok((resident.change_log.budgets(), resident.change_log.tenants_to_throttle(now)))
    });
    let Ok((stored, ahead)) = read.await else { return };
    for account in ahead.into_iter().filter_map(|owner| grants.budgeted(owner)) {
        account.meter.pause(2 * METERING_INTERVAL);
    }
    if stored != *wanted && replica.has_quorum() {
        let command = Command::MeterChanges(Arc::unwrap_or_clone(wanted));
        // After a failure, this leader or the next one tries again.
        let _ = replica.propose(replica.encoded_entry(Caller::LOCAL, None, command)).await;
    }
}
