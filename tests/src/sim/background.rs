//! The tasks that run beside a simulated cluster: clock drift and the polling of replicas.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_node::Clock;
use aspen_protocol::ReplicaStatus;
use madsim::time::sleep;

use super::invariants::Watch;
use super::running_nodes::RunningNodes;
use super::trace::Trace;

/// The replica polling interval, short enough for several polls between elections.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The interval at which clocks drift, and the maximum drift per interval in milliseconds (2%).
pub const DRIFT_STEP: Duration = Duration::from_millis(100);
pub const DRIFT_MS_MAX: i64 = 2;

/// The drift of a clock in milliseconds per [`DRIFT_STEP`]; negative if the clock is slow.
pub type Drift = Arc<AtomicI64>;

/// Returns true if all replicas of each shard have applied the same, complete log.
pub fn is_equal(status: &[(NodeId, ReplicaStatus)]) -> bool {
    status.iter().all(|(_, a)| {
        let mut others = status.iter().map(|(_, b)| b).filter(|b| b.shard == a.shard);
        a.last == a.applied && others.all(|b| (b.applied, b.digest) == (a.applied, a.digest))
    })
}

/// Applies clock drift until aborted.
pub async fn drift(clocks: Vec<(Clock, Drift)>) {
    loop {
        sleep(DRIFT_STEP).await;
        for (clock, drift) in &clocks {
            clock.advance(drift.load(Ordering::Relaxed));
        }
    }
}

/// Polls the replicas until aborted.
pub async fn observe(running: RunningNodes, watch: Arc<Mutex<Watch>>, trace: Trace) {
    for look in 0u64.. {
        let known = running.lock().diverging;
        for (id, mut status) in running.status() {
            // A group that replaces a stranded one starts from nothing, like another shard.
            let generation = running.generation(id, status.shard).get() as u16;
            status.shard = ShardId::new(status.shard.get() + 1_000 * generation);
            watch.lock().expect("no check panicked").look(id, &status, known == Some(id));
        }
        if look % 50 == 0 {
            trace.checkpoint();
        }
        sleep(POLL_INTERVAL).await;
    }
}
