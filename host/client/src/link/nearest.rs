//! Chooses the nearest replica for stale reads and watches, by measured round-trip time.
//!
//! ```text
//! n1   1 ms  \  equally near: a watch prefers the leader; otherwise each client has a random
//! n2   2 ms  /  favorite, which spreads the load
//! n3  80 ms     used when both have failed
//! ```
//!
//! Guarantees that no request waits for a measurement, and that a replica that failed a request is
//! avoided for a while. Out of scope: the choice when no distance is known (`routing.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_net::PeerAddr;
use tokio::time::Instant;

/// How often the round-trip time of a connection is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a replica is avoided after a failure, and the interval between attempts to connect to
/// a replica in order to measure its distance.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Replicas are equally near if their round-trip times differ by at most a quarter plus this time,
/// which covers scheduling noise.
const TOLERANCE: Duration = Duration::from_millis(2);

/// The measured distance to each node.
pub struct Distances {
    nodes: BTreeMap<PeerAddr, Distance>,
    /// Selects this client's favorite among equally near replicas.
    seed: u32,
}

#[derive(Default)]
struct Distance {
    round_trip: Option<Duration>,
    sampled: Option<Instant>,
    probed: Option<Instant>,
    failed: Option<Instant>,
}

impl Default for Distances {
    fn default() -> Self {
        Self { nodes: BTreeMap::new(), seed: rand::random() }
    }
}

impl Distances {
    /// Updates a node's distance. `measure` returns zero if there is no connection. Returns true if
    /// the caller should open one.
    pub fn sample(&mut self, node: &PeerAddr, measure: impl FnOnce() -> Duration) -> bool {
        let known = self.nodes.entry(*node).or_default();
        if is_within(known.sampled, SAMPLE_INTERVAL) {
            return false;
        }
        let sample = measure();
        let now = Some(Instant::now());
        if sample.is_zero() {
            let is_due = !is_within(known.probed, RETRY_INTERVAL);
            known.round_trip = None;
            if is_due {
                known.probed = now;
            }
            return is_due;
        }
        // A sample includes queuing delay, so the estimate falls immediately but rises slowly.
        let ceiling = known.round_trip.map_or(sample, |before| before + before / 4);
        known.round_trip = Some(sample.min(ceiling));
        known.sampled = now;
        false
    }

    /// Records that a node could not serve a request.
    pub fn avoid(&mut self, node: &PeerAddr) {
        self.nodes.entry(*node).or_default().failed = Some(Instant::now());
    }

    /// Forgets the nodes that are not among `members`.
    pub fn retain(&mut self, members: &[PeerAddr]) {
        self.nodes.retain(|node, _| members.contains(node));
    }

    /// Returns one of the nearest candidates, `preferred` if possible. Returns `None` if no healthy
    /// candidate has been measured.
    pub fn nearest<'a>(
        &self,
        candidates: impl Iterator<Item = &'a PeerAddr>,
        preferred: Option<&PeerAddr>,
    ) -> Option<PeerAddr> {
        let mut near: Vec<(&PeerAddr, Duration)> = vec![];
        for node in candidates {
            if let Some(known) = self.nodes.get(node)
                && let Some(round_trip) = known.round_trip
                && !is_within(known.failed, RETRY_INTERVAL)
            {
                near.push((node, round_trip));
            }
        }
        let best = near.iter().map(|(_, time)| *time).min()?;
        near.retain(|(_, time)| *time <= best + best / 4 + TOLERANCE);
        let at = near.iter().position(|(node, _)| Some(*node) == preferred);
        Some(*near[at.unwrap_or(self.seed as usize % near.len())].0)
    }
}

/// Returns true if a node is on this machine, where a handshake costs more than a round trip.
pub fn is_loopback(node: &PeerAddr) -> bool {
    node.addr.socket().is_some_and(|at| at.ip().is_loopback())
}

fn is_within(since: Option<Instant>, period: Duration) -> bool {
    since.is_some_and(|since| since.elapsed() < period)
}
