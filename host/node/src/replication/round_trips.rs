//! Measures the round-trip time to each peer, and replicates the cluster's longest.
//!
//! ```text
//! n1 pings n2 -----> 2 ms; n2 reports that its own longest round trip, to n3, is 200 ms
//! n1 leads the system group and stores 225 ms, which includes a margin
//! every node applies the entry and sets its heartbeat timeout to 450 ms
//! ```
//!
//! Guarantees that a measurement rises only if consecutive pings are all slow, and falls with the
//! first fast one, so a pause or a burst of load has no lasting effect on failover. Measuring needs
//! no leader. Out of scope: the resulting timeouts (`peer/timing.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{NodeId, ShardId};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, timeout};

use crate::limits::HEARTBEAT_ROUND_TRIPS;
use crate::peer::{Measurement, SpaceReport};
use crate::replication::events::Outages;
use crate::replication::local_node::LocalNode;
use crate::replication::system;

/// Number of heartbeat intervals between measurements of the round-trip time to each peer.
const PING_HEARTBEATS: u32 = 6;

/// Maximum number of consecutive pings in one measurement. The fastest counts, so a handshake, a
/// retransmission or a pause does not affect the result.
const PINGS_MAX: usize = 4;

/// Number of consecutive measurements that must agree before the replicated round-trip time
/// changes.
const TIMING_CONFIRMATIONS: usize = 3;

/// The system group's key for the replicated round-trip time.
const ROUND_TRIP_KEY: &str = "round-trip";

/// Pings every peer periodically, and whenever the map changes, until the node is dropped. An
/// unresponsive peer does not delay the others.
pub async fn measure_round_trips(node: Weak<LocalNode>, heartbeat: Duration) {
    let mut busy = BTreeSet::new();
    let mut running = FuturesUnordered::new();
    let mut outages = Outages::default();
    while let Some(node) = node.upgrade() {
        let mut changes = node.map_changes();
        let net = node.opener().net(ShardId::SYSTEM);
        let peers = peers(&node);
        let space = node.space.clone();
        space.retain_reports(|id| id == node.id() || peers.contains_key(&id));
        let is_member = node.map().placement.nodes.contains_key(&node.id());
        drop(node);
        net.timing.update(|known| known.peers.retain(|id, _| peers.contains_key(id)));
        for (id, address) in peers.into_iter().filter(|(id, _)| busy.insert(*id)) {
            let peer = net.peer(&address);
            let previous = net.timing.round_trip_to(id);
            let previous = previous.unwrap_or_default();
            let space = space.clone();
            running.push(async move {
                let ping = || async {
                    let (needed, mut report) = peer.ping().await?;
                    if is_injected(Bug::IgnorePeerSpace) {
                        report = SpaceReport::Unconstrained;
                    }
                    space.report(id, report);
                    Some(needed)
                };
                (id, measure(previous, ping).await)
            });
        }
        let mut next_round = Box::pin(timeout(heartbeat * PING_HEARTBEATS, changes.changed()));
        loop {
            let (id, measured) = tokio::select! {
                biased;
                Some(finished) = running.next() => finished,
                _ = &mut next_round => break,
            };
            busy.remove(&id);
            // The members do not respond to a node that has been removed.
            if is_member {
                outages.observe(id, measured.is_some());
            }
            if outages.is_down(id) {
                space.report(id, SpaceReport::Unconstrained);
            }
            net.timing.update(|known| {
                known.peers.remove(&id);
                known.peers.extend(measured.map(|measured| (id, measured)));
            });
        }
    }
}

/// Returns the other nodes and their addresses. A new cluster has no map until the system group
/// has elected a leader.
fn peers(node: &LocalNode) -> BTreeMap<NodeId, String> {
    let members = node.replica(ShardId::SYSTEM).map(|it| it.members()).unwrap_or_default();
    let members = members.into_iter().map(|(id, (address, _))| (id, address));
    members.chain(node.map().replicas(ShardId::SYSTEM)).filter(|(id, _)| *id != node.id()).collect()
}

/// Returns the fastest of several pings, or `None` if two fail. Stops at a ping that is about as
/// fast as the `previous` measurement.
async fn measure<F>(previous: Duration, mut ping: impl FnMut() -> F) -> Option<Measurement>
where
    F: Future<Output = Option<Duration>>,
{
    let mut measured = vec![];
    let mut has_failed = false;
    for _ in 0..PINGS_MAX {
        let started = Instant::now();
        match ping().await.map(|needed| Measurement { round_trip: started.elapsed(), needed }) {
            Some(fast) if fast.round_trip <= with_margin(previous) => return Some(fast),
            Some(slow) => measured.push(slow),
            None if has_failed => return None,
            None => has_failed = true,
        }
    }
    measured.into_iter().min_by_key(|it| it.round_trip)
}

/// Adds an allowance for jitter.
fn with_margin(round_trip: Duration) -> Duration {
    round_trip + (round_trip / 8).max(Duration::from_millis(2))
}

/// Applies the replicated round-trip time until the node is dropped, and keeps it up to date while
/// this node leads the system group.
pub async fn replicate_round_trip(node: Weak<LocalNode>, heartbeat: Duration) {
    let mut recent = vec![];
    while let Some(node) = node.upgrade() {
        recent.insert(0, node.timing().needed_by_cluster());
        recent.truncate(TIMING_CONFIRMATIONS);
        if node.leads(ShardId::SYSTEM) && recent.len() == TIMING_CONFIRMATIONS {
            let change = |stored: &mut Duration| {
                let next = revised(*stored, &recent, heartbeat / HEARTBEAT_ROUND_TRIPS);
                Ok(std::mem::replace(stored, next) != next)
            };
            // The next round retries a failed update.
            let _ = system::update(&node, ROUND_TRIP_KEY, change).await;
        }
        if let Ok(Some(stored)) = system::stored(&node, ROUND_TRIP_KEY).await {
            node.timing().update(|known| known.replicated = stored.value);
        }
        drop(node);
        sleep(heartbeat * PING_HEARTBEATS).await;
    }
}

/// Returns the value to replicate, with hysteresis. The minimum timeouts cover round trips up to
/// `covered`, so a cluster on a local network never writes a value.
fn revised(stored: Duration, recent: &[Duration], covered: Duration) -> Duration {
    let (Some(&least), Some(&most)) = (recent.iter().min(), recent.iter().max()) else {
        return stored;
    };
    if least > stored.max(covered) {
        with_margin(least)
    } else if most >= stored * 2 / 3 {
        stored
    } else if most > covered {
        with_margin(most)
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use super::*;

    const LOST: u64 = u64::MAX;

    /// Measures with pings that take these times, all of which must be sent.
    async fn measured(previous_ms: u64, pings_ms: &[u64]) -> Option<u128> {
        let mut pings = pings_ms.iter();
        let ping = || {
            let took = Some(*pings.next().unwrap()).filter(|ms| *ms != LOST);
            async move {
                sleep(Duration::from_millis(took?)).await;
                Some(Duration::ZERO)
            }
        };
        let result = measure(Duration::from_millis(previous_ms), ping).await;
        assert_eq!(pings.next(), None);
        result.map(|it| it.round_trip.as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_delay_raises_the_measurement() {
        assert_eq!(measured(1, &[2500, 400, 1]).await, Some(1));
        assert_eq!(measured(1, &[900, 300, LOST, 320]).await, Some(300));
        assert_eq!(measured(300, &[1]).await, Some(1));
        assert_eq!(measured(1, &[2500, LOST, LOST]).await, None);
    }

    #[test]
    fn replicated_value_ignores_spikes_and_jitter() {
        let ms = Duration::from_millis;
        let next = |stored, recent: [u64; 3]| revised(ms(stored), &recent.map(ms), ms(75));
        assert_eq!(next(0, [70, 70, 70]), ms(0));
        assert_eq!(next(0, [900, 900, 1]), ms(0));
        assert_eq!(next(0, [900, 200, 210]), ms(225));
        assert_eq!(next(225, [220, 215, 220]), ms(225));
        assert_eq!(next(225, [1, 1, 160]), ms(225));
        assert_eq!(next(225, [80, 78, 1]), ms(90));
        assert_eq!(next(225, [1, 2, 1]), ms(0));
    }
}
