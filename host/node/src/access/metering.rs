//! Copies the tenants' budgets from the access list to each shard, whose change log meters them,
//! and applies backpressure to the tenants that are ahead of their rate.
//!
//! Guarantees that the access list affects retention only through the log. Out of scope: the
//! metering itself (`aspen_core::state::ChangeLog`).

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::entry::Command;
use aspen_core::ids::{Caller, Owner, ShardId};

use crate::access::grants::Grants;
use crate::replica::Replica;
use crate::replication::{LocalNode, PeriodicWork};

/// Interval at which a leader compares the budgets in its shard with those in the access list,
/// and pauses the tenants that add to the change log too fast.
const METERING_INTERVAL: Duration = Duration::from_millis(500);

/// Updates the shards that this node leads, until the node is dropped.
pub async fn replicate_budgets(node: Weak<LocalNode>, grants: Arc<Grants>) {
    let mut work = PeriodicWork::new(node, METERING_INTERVAL).starting_now();
    while let Some(node) = work.next_pass().await {
        // Without an access list there are no tenants.
        if grants.epoch() == 0 {
            continue;
        }
        let budgets = Arc::new(grants.tenant_budgets());
        work.start(
            &node,
            |replica| replica.id != ShardId::SYSTEM && node.serves(replica.id),
            |replica| update(replica, grants.clone(), budgets.clone()),
        );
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
