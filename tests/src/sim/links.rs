//! The links of a wide-area network: delay, bandwidth, queues and reachability.
//!
//! ```text
//! stream --.  one segment at a time
//! stream ---> queue (QUEUE_DELAY) --> bandwidth --> half the round trip --> receiver
//! stream --'
//! ```
//!
//! Each ordered pair of machines has one link. Guarantees that busy streams share a link equally.
//! A lost segment arrives late, as it would after a retransmission. Out of scope: the order within
//! a stream (`connection.rs`), and congestion control: senders always use the full bandwidth.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use aspen_core::ids::ShardId;
use madsim::time::Instant;

use super::addresses::node_number;

/// The round trip between machines that are not far apart.
const NEAR_ROUND_TRIP: Duration = Duration::from_millis(2);

/// The standing queue that a busy stream keeps in front of a link. It delays every other stream.
pub const QUEUE_DELAY: Duration = Duration::from_millis(20);

/// The payload of a packet, which is the unit of loss.
const PACKET_BYTES: usize = 1_200;

/// The shape of a wide-area network. Unlike a fault, it lasts for the whole run.
#[derive(Clone, Copy, Debug)]
pub struct WideArea {
    /// The round trip between two machines, including those of clients.
    pub round_trip: Duration,
    /// If set, only the links of this machine have the long round trip.
    pub far_node: Option<u8>,
    /// Bytes per second, for each link and direction.
    pub bandwidth: u64,
    /// Clients cannot reach the machines numbered up to this one. Other nodes can.
    pub hidden: u8,
}

impl Default for WideArea {
    fn default() -> Self {
        Self { round_trip: NEAR_ROUND_TRIP, far_node: None, bandwidth: 100_000_000, hidden: 0 }
    }
}

/// A link's source and destination.
pub type Route = (IpAddr, IpAddr);

/// The state of all links.
#[derive(Default)]
pub struct Links {
    /// `None` if the run uses madsim's datagrams, to which only `slow` applies.
    pub wide_area: Option<WideArea>,
    /// Fraction of packets that are lost.
    pub loss: f64,
    /// Latency that faults have added.
    pub slow: BTreeMap<Route, Duration>,
    /// The replicas that neither send nor receive entries, each with its machine.
    pub stalled: BTreeSet<(IpAddr, ShardId)>,
    cut: BTreeSet<Route>,
    /// Frozen machines, which acknowledge no packets.
    paused: BTreeSet<IpAddr>,
    /// The number of bytes sent so far.
    pub sent: BTreeMap<Route, usize>,
    /// When each link's queue will be empty.
    idle_at: BTreeMap<Route, Instant>,
}

impl Links {
    /// Cuts or restores a link.
    pub fn cut(&mut self, route: Route, is_cut: bool) {
        self.cut.remove(&route);
        self.cut.extend(is_cut.then_some(route));
    }

    /// Freezes or resumes a machine.
    pub fn pause(&mut self, machine: IpAddr, is_paused: bool) {
        self.paused.remove(&machine);
        self.paused.extend(is_paused.then_some(machine));
    }

    fn is_hidden(&self, (from, to): Route) -> bool {
        let hidden = self.wide_area.map_or(0, |wide| wide.hidden);
        node_number(from).is_none() && node_number(to).is_some_and(|number| number <= hidden)
    }

    /// Returns true if packets pass in both directions, as a connection requires.
    pub fn is_open(&self, (from, to): Route) -> bool {
        let is_blocked = |route: Route| {
            self.cut.contains(&route) || self.paused.contains(&route.0) || self.is_hidden(route)
        };
        !is_blocked((from, to)) && !is_blocked((to, from))
    }

    /// Returns the one-way delay of an idle link.
    pub fn delay(&self, route: Route) -> Duration {
        let is_end = |far| [route.0, route.1].map(node_number).contains(&Some(far));
        let round_trip = match self.wide_area {
            Some(wide) if route.0 != route.1 && wide.far_node.is_none_or(is_end) => wide.round_trip,
            Some(_) => NEAR_ROUND_TRIP,
            None => Duration::ZERO,
        };
        round_trip / 2 + self.slow.get(&route).copied().unwrap_or_default()
    }

    /// Returns the round trip of an idle link.
    pub fn round_trip(&self, (from, to): Route) -> Duration {
        self.delay((from, to)) + self.delay((to, from))
    }

    /// Queues a segment. Returns when it will leave the queue and when it will arrive.
    pub fn transmit(&mut self, route: Route, bytes: usize) -> (Instant, Instant) {
        let (now, bandwidth) = (Instant::now(), self.wide_area.unwrap_or_default().bandwidth);
        let start = self.idle_at.get(&route).map_or(now, |idle_at| now.max(*idle_at));
        let departure = start + Duration::from_secs_f64(bytes as f64 / bandwidth as f64);
        self.idle_at.insert(route, departure);
        *self.sent.entry(route).or_default() += bytes;
        let losses = |_| (0u32..).take_while(|_| rand::random_bool(self.loss)).count() as u32;
        let losses = (0..bytes.div_ceil(PACKET_BYTES)).map(losses).max().unwrap_or(0);
        // A loss is detected after 9/8 of a round trip (RFC 9002, section 6.1.2).
        let recovery = self.round_trip(route) * losses * 9 / 8;
        (departure, departure + self.delay(route).mul_f64(rand::random_range(1.0..1.02)) + recovery)
    }
}
