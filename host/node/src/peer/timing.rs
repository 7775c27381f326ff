//! [`NetworkTiming`]: the round-trip time that this node allows for, and the resulting timeouts.
//!
//! Unless the operator has fixed it, this is the larger of the cluster's replicated value and the
//! node's own longest measurement. The latter lets a cluster without a leader elect one. A late
//! response to a heartbeat raises it briefly, because a queue can fill faster than pings notice.
//!
//! Guarantees that timeouts are never shorter than configured. The safety of lease reads depends on
//! that, and nothing else does. Out of scope: measuring and replicating
//! (`replication/round_trips.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::NodeId;
use aspen_core::sync::Mutex;
use aspen_protocol::TimingStatus;
use aspen_store::TimeScale;
use tokio::time::Instant;

use crate::limits::{HEARTBEAT_ROUND_TRIPS, HEARTBEAT_SHARE, ROUND_TRIP_MAX};

/// How long a late response to a heartbeat extends the leader's timeouts. If the delay lasts, pings
/// have measured it by then.
const LATE_HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(2);

/// A node's current timeouts.
pub struct NetworkTiming {
    heartbeat_min: Duration,
    election_min: Duration,
    scale: TimeScale,
    round_trips: Mutex<RoundTrips>,
}

/// The round-trip times that a node knows.
#[derive(Default)]
pub struct RoundTrips {
    /// The operator's value, which overrides the others.
    pub fixed: Option<Duration>,
    /// The value in the system group.
    pub replicated: Duration,
    /// The latest measurement of each peer that responds.
    pub peers: BTreeMap<NodeId, Measurement>,
    /// The number of Raft groups, which a reshard may have raised since the node started.
    pub groups: u32,
    /// The round-trip time of a recent late heartbeat, and when it ended.
    late: Option<(Duration, Instant)>,
}

/// The result of pinging a peer.
#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    pub round_trip: Duration,
    /// The peer's [`NetworkTiming::needed`].
    pub needed: Duration,
}

impl RoundTrips {
    fn needed(&self) -> Duration {
        let longest = self.peers.values().map(|peer| peer.round_trip).max();
        self.fixed.or(longest).unwrap_or_default()
    }

    fn allowed(&self) -> Duration {
        let late = self.late.map(|(took, _)| took).unwrap_or_default();
        self.fixed.unwrap_or(self.needed().max(self.replicated).max(late)).min(ROUND_TRIP_MAX)
    }
}

impl NetworkTiming {
    /// Starts with the timeouts in `config`.
    pub fn new(config: &openraft::Config) -> NetworkTiming {
        NetworkTiming {
            heartbeat_min: Duration::from_millis(config.heartbeat_interval),
            election_min: Duration::from_millis(config.election_timeout_min),
            scale: TimeScale::default(),
            round_trips: Mutex::default(),
        }
    }

    /// Changes the known round-trip times and adjusts the timeouts of all Raft groups.
    pub fn update(&self, change: impl FnOnce(&mut RoundTrips)) {
        let mut round_trips = self.round_trips.lock();
        round_trips.late.take_if(|(_, at)| at.elapsed() > LATE_HEARTBEAT_AGE_MAX);
        change(&mut round_trips);
        if !is_injected(Bug::FixedTiming) {
            let heartbeat = round_trips.allowed() * HEARTBEAT_ROUND_TRIPS;
            self.scale.set(self.heartbeat_min, heartbeat.max(HEARTBEAT_SHARE * round_trips.groups));
        }
    }

    /// Extends this node's timeouts briefly, because a follower responded only after `took`.
    pub fn record_late_heartbeat(&self, took: Duration) {
        self.update(|known| known.late = known.late.max(Some((took, Instant::now()))));
    }

    /// Returns the round-trip time that the timeouts allow for.
    pub fn round_trip(&self) -> Duration {
        self.round_trips.lock().allowed()
    }

    /// Returns the measured round-trip time to `peer`, if it responds.
    pub fn round_trip_to(&self, peer: NodeId) -> Option<Duration> {
        self.round_trips.lock().peers.get(&peer).map(|peer| peer.round_trip)
    }

    /// Returns the round-trip time that this node asks the cluster to allow for. This ignores the
    /// replicated value, which could otherwise never decrease.
    pub fn needed(&self) -> Duration {
        self.round_trips.lock().needed()
    }

    /// Returns the largest [`Self::needed`] of this node and the peers that respond.
    pub fn needed_by_cluster(&self) -> Duration {
        let known = self.round_trips.lock();
        let reported = known.peers.values().map(|peer| peer.needed);
        reported.fold(known.needed(), Duration::max).min(ROUND_TRIP_MAX)
    }

    /// Extends a wait that suits a local network by `round_trips`.
    pub fn allow(&self, wait: Duration, round_trips: u32) -> Duration {
        wait + self.round_trip() * round_trips
    }

    /// Returns the timeout for a heartbeat.
    pub fn heartbeat(&self) -> Duration {
        self.scale.apply(self.heartbeat_min)
    }

    /// Returns the timeout for a vote. A leader's lease is twice as long.
    pub fn election(&self) -> Duration {
        self.scale.apply(self.election_min)
    }

    /// Returns the scale at which Raft must run.
    pub fn scale(&self) -> TimeScale {
        self.scale.clone()
    }

    /// Returns the timeouts and measurements.
    pub fn status(&self) -> TimingStatus {
        let (known, ms) =
            (self.round_trips.lock(), |duration: Duration| duration.as_millis() as u64);
        TimingStatus {
            round_trip_ms: ms(known.allowed()),
            heartbeat_ms: ms(self.heartbeat()),
            // The lease, followed by the longest randomized timeout.
            election_ms: ms(4 * self.election()),
            is_fixed: known.fixed.is_some(),
            peers: known.peers.iter().map(|(id, peer)| (*id, ms(peer.round_trip))).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Timing, raft_config};

    #[tokio::test(start_paused = true)]
    async fn late_heartbeat_extends_only_the_local_timeouts_and_only_briefly() {
        let timing = NetworkTiming::new(&raft_config(&Timing::default(), 8, 1).unwrap());
        timing.record_late_heartbeat(Duration::from_millis(300));
        assert_eq!((timing.status().heartbeat_ms, timing.needed()), (600, Duration::ZERO));
        tokio::time::sleep(2 * LATE_HEARTBEAT_AGE_MAX).await;
        timing.update(|_| ());
        assert_eq!(timing.status().heartbeat_ms, 150);
    }

    #[test]
    fn timeouts_follow_the_longest_round_trip_unless_it_is_fixed() {
        let ms = Duration::from_millis;
        let timing = NetworkTiming::new(&raft_config(&Timing::default(), 8, 1).unwrap());
        let timeouts = |measured, replicated, fixed: Option<u64>| {
            let peer = Measurement { round_trip: ms(measured), needed: ms(0) };
            let peers = [(NodeId::new(2), peer)].into();
            let replicated = ms(replicated);
            let fixed = fixed.map(ms);
            timing.update(|known| {
                *known = RoundTrips { fixed, replicated, peers, ..RoundTrips::default() }
            });
            (timing.status().heartbeat_ms, timing.status().election_ms)
        };
        assert_eq!(timeouts(300, 0, None), (600, 4000));
        assert_eq!(timeouts(1, 300, None), (600, 4000));
        assert_eq!(timing.needed_by_cluster(), ms(1));
        assert_eq!(timeouts(70, 0, None), (150, 1000));
        assert_eq!(timeouts(300, 300, Some(150)), (300, 2000));
        assert_eq!(timeouts(2900, 0, None), timeouts(1000, 0, None));
    }
}
