//! Fast failover from an unresponsive leader to its successor.
//!
//! A killed leader does not close its connections, so clients would wait for them to time out.
//! Instead, once no packets have arrived for a while, clients poll the other nodes for a new
//! leader:
//!
//! ```text
//! request -> n1 .................. no packet                   -> n2
//!                                    `- do you lead? n2 no, n3 no, n2 yes
//! ```
//!
//! Guarantees that requests to a slow leader are not abandoned, since it still acknowledges
//! packets. A node reports only its own leadership, and only if a quorum confirmed it recently. One
//! request polls on behalf of the whole link.

use std::time::Duration;

use aspen_core::ids::ShardId;
use aspen_net::limits::KEEP_ALIVE_INTERVAL;
use aspen_net::{Backoff, PeerAddr, Purpose};
use aspen_protocol::{ClusterInfo, Request, Response};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep};

use super::Link;

/// How long a leader must send no packets before the client suspects that it has failed. This is
/// less than the duration of the shortest election.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(500);
const _: () = assert!(KEEP_ALIVE_INTERVAL.as_millis() < UNRESPONSIVE_AFTER.as_millis());
/// Number of round trips added to [`UNRESPONSIVE_AFTER`], because packets from a distant or
/// overloaded leader arrive late. If clients wrongly suspect the leader, they connect to all other
/// nodes, and the handshakes overload those nodes too. At round-trip times of 125 ms or more, the
/// connection timeout detects a dead leader first.
const UNRESPONSIVE_ROUND_TRIPS: u32 = 8;
/// The interval between packet checks, and the initial leader polling interval, which doubles up to
/// [`POLL_INTERVAL_MAX`].
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// How long a request waits before it starts checking that packets are still arriving from the
/// leader. Nearly all requests complete sooner.
pub(super) const POLL_DELAY: Duration = Duration::from_millis(250);
/// Timeout for a leader lookup, in addition to two round trips.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

impl Link {
    /// Returns once a node other than `leader` leads `shard`. `last_contact` is when the leader was
    /// last known to be alive.
    pub(super) async fn leader_changed(
        &self,
        shard: ShardId,
        leader: &PeerAddr,
        mut last_contact: Instant,
    ) {
        let mut packets_before = self.transport.packets_from(leader, Purpose::Client);
        let mut backoff = Backoff::new(POLL_INTERVAL, POLL_INTERVAL_MAX);
        loop {
            let packets = self.transport.packets_from(leader, Purpose::Client);
            if packets != packets_before {
                packets_before = packets;
                last_contact = Instant::now();
            }
            let round_trip = self.transport.round_trip(leader, Purpose::Client);
            if last_contact.elapsed() < UNRESPONSIVE_AFTER + round_trip * UNRESPONSIVE_ROUND_TRIPS {
                // The leader is only slow.
                sleep(POLL_INTERVAL).await;
                continue;
            }

            // Another request may have found the new leader, or may be looking for it.
            let mut pause = POLL_INTERVAL;
            if !self.table().has_other_leader(shard, leader)
                && let Ok(_guard) = self.leader_lookup.try_lock()
            {
                self.poll_for_leader(shard, leader).await;
                // Add jitter, because all clients of a killed leader start polling together.
                pause = backoff.pause().mul_f64(rand::random_range(0.5..1.5));
            }
            if self.table().has_other_leader(shard, leader) {
                return;
            }
            sleep(pause).await;
        }
    }

    /// Queries a shard's other replicas and records every shard that they lead.
    async fn poll_for_leader(&self, shard: ShardId, leader: &PeerAddr) {
        let others = self.table().other_replicas(shard, leader);
        let mut polls: FuturesUnordered<_> = others.iter().map(|node| self.poll(node)).collect();
        while polls.next().await.is_some() {
            if self.table().has_other_leader(shard, leader) {
                return;
            }
        }
    }

    /// Records the shards that a node leads, if it responds.
    async fn poll(&self, node: &PeerAddr) {
        let body = self.encode(&Request::Cluster);
        let limit = LOOKUP_TIMEOUT + self.transport.round_trip(node, Purpose::Client) * 2;
        if let Ok(reply) = self.transport.request(node, Purpose::Client, body, limit).await
            && let Ok(responses) = self.decode(&reply)
            && let Some(Response::Cluster(info)) = responses.last()
        {
            self.table().record_leadership(node, &leads(info));
        }
    }
}

/// Returns the shards that the answering node leads itself.
fn leads(info: &ClusterInfo) -> Vec<ShardId> {
    let shards = (0..).map(ShardId::new).zip(&info.leaders);
    let own = shards.filter(|(_, leader)| **leader == Some(info.node));
    own.map(|(shard, _)| shard).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use std::sync::Arc;

    use aspen_core::sync::Mutex;

    use aspen_core::codec::encode;
    use aspen_core::ids::{NodeId, Timestamp};
    use aspen_core::placement::Placement;
    use aspen_net::{BoxFuture, NetError, Secret, Transport};
    use aspen_protocol::Timed;
    use bytes::Bytes;

    use super::*;

    const SHARD: ShardId = ShardId::new(0);
    const ELECTED_AFTER: Duration = Duration::from_millis(800);
    const RESPONDS_AFTER: Duration = Duration::from_secs(3);

    /// A test cluster of two nodes. The first is a slow or dead leader, and the second takes over
    /// after a delay.
    struct TwoNodes {
        nodes: [PeerAddr; 2],
        started: Instant,
        is_first_dead: bool,
        round_trip: Duration,
        second_polls: Mutex<usize>,
    }

    fn info(node: u64, leader: u64) -> Bytes {
        let last_node = NodeId::new(2);
        let nodes = BTreeMap::new();
        let message = Response::Cluster(ClusterInfo {
            cluster: 7,
            shards: 1,
            node: NodeId::new(node),
            epoch: 0,
            placement: Placement { factor: 1, last_node, nodes, ..Placement::default() },
            leaders: vec![Some(NodeId::new(leader))],
        });
        encode(&Timed { layout: Default::default(), time: Timestamp::default(), message })
    }

    impl Transport for TwoNodes {
        fn local(&self) -> PeerAddr {
            self.nodes[0]
        }

        fn request(
            &self,
            to: &PeerAddr,
            _: Purpose,
            _: Bytes,
            after: Duration,
        ) -> BoxFuture<Result<Bytes, NetError>> {
            let peer = *to;
            if peer == self.nodes[1] {
                *self.second_polls.lock() += 1;
                let leader = if self.started.elapsed() < ELECTED_AFTER { 1 } else { 2 };
                return Box::pin(async move { Ok(info(2, leader)) });
            }
            let responses = !self.is_first_dead && after >= RESPONDS_AFTER;
            Box::pin(async move {
                sleep(if responses { RESPONDS_AFTER } else { after }).await;
                let late = NetError::Deadline { peer, after, sent: true };
                if responses { Ok(info(1, 1)) } else { Err(late) }
            })
        }

        fn packets_from(&self, _: &PeerAddr, _: Purpose) -> u64 {
            let alive = if self.is_first_dead { Duration::ZERO } else { self.started.elapsed() };
            (alive.as_millis() / (KEEP_ALIVE_INTERVAL + self.round_trip).as_millis()) as u64
        }

        fn round_trip(&self, _: &PeerAddr, _: Purpose) -> Duration {
            self.round_trip
        }
    }

    /// Sends a request to the first node. Returns the elapsed time, the number of times the second
    /// node was polled, and the response's `repeated` flag.
    async fn send(is_first_dead: bool, round_trip: Duration) -> (Duration, usize, bool) {
        let (link, transport) = link(is_first_dead, round_trip, Duration::from_secs(5));
        let delivery = Arc::new(link)
            .send_to_leader((SHARD, Default::default()), Duration::ZERO, &Request::Cluster)
            .await
            .unwrap();
        let requests = *transport.second_polls.lock();
        (transport.started.elapsed(), requests, delivery.repeated)
    }

    fn link(is_first_dead: bool, round_trip: Duration, attempt: Duration) -> (Link, Arc<TwoNodes>) {
        let node = |port| {
            let id = Secret::generate().public();
            PeerAddr { id, addr: SocketAddr::from(([127, 0, 0, 1], port)).into() }
        };
        let nodes = [node(1), node(2)];
        let started = Instant::now();
        let second_polls = Mutex::new(0);
        let transport =
            Arc::new(TwoNodes { nodes, started, is_first_dead, round_trip, second_polls });
        let link = Link::new(transport.clone(), nodes.to_vec(), Duration::from_secs(30), attempt);
        link.table().record_leadership(&nodes[0], &[SHARD]);
        (link, transport)
    }

    #[tokio::test(start_paused = true)]
    async fn request_that_outlasts_the_attempt_timeout_is_answered() {
        let (_, transport) = link(false, Duration::ZERO, Duration::ZERO);
        let only_first = vec![transport.nodes[0]];
        let link = Link::new(transport, only_first, RESPONDS_AFTER * 8, RESPONDS_AFTER / 100);
        let delivery = Arc::new(link)
            .send_to_leader((SHARD, Default::default()), Duration::ZERO, &Request::Cluster)
            .await
            .unwrap();
        assert!(delivery.repeated);
    }

    /// The client must not wait for the connection or the attempt to time out.
    #[tokio::test(start_paused = true)]
    async fn client_fails_over_when_a_new_leader_is_elected() {
        let (time, requests, repeated) = send(true, Duration::ZERO).await;
        assert!(time >= ELECTED_AFTER && time < ELECTED_AFTER + 2 * POLL_INTERVAL_MAX, "{time:?}");
        assert!(requests > 1 && repeated, "{requests} polls");
    }

    /// A long round trip must not make the leader look unresponsive.
    #[tokio::test(start_paused = true)]
    async fn client_does_not_abandon_a_slow_leader() {
        for round_trip in [Duration::ZERO, Duration::from_millis(300)] {
            let (time, requests, repeated) = send(false, round_trip).await;
            assert!(time >= RESPONDS_AFTER, "{time:?}");
            assert_eq!((requests, repeated), (0, false), "{round_trip:?}");
        }
    }
}
