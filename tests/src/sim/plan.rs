//! The plan of a run: the cluster, its network, the clients' work and the faults.
//!
//! Guarantees that the plan depends only on the seed. Each run enables only a few kinds of faults
//! and workloads, which reaches deeper states than enabling all of them ("swarm testing": Groce et
//! al., ISSTA 2012).

use std::time::Duration;

use aspen_client::Options;
use aspen_core::bug::Bug;
use aspen_core::limits::REPLICATION_FACTOR_DEFAULT;
use aspen_node::Timing;

use crate::history::Choices;
use crate::lifecycle::Sequence;
use crate::sim::fault_kind::FaultKind;
use crate::sim::links::WideArea;
use crate::sim::scenario::Scenario;
use crate::sim::workload::Workload;

/// The configuration of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed that determines the plan and every event in the run.
    pub seed: u64,
    /// The number of initial nodes: 3, sometimes 5. One additional machine is a spare.
    pub nodes: u8,
    pub shards: u16,
    /// Fraction of messages that are lost.
    pub loss: f64,
    /// Fraction of datagrams that are still lost after faults are healed. Zero unless requested:
    /// each loss costs a whole timeout, so some seed would exceed any deadline of the final checks.
    pub lasting_loss: f64,
    /// Fraction of requests that are duplicated.
    pub duplicates: f64,
    /// The range of message latencies.
    pub latency: (Duration, Duration),
    /// If set, replaces `latency` and `duplicates`, and `loss` applies to packets.
    pub wide_area: Option<WideArea>,
    /// The largest difference between clocks, in milliseconds.
    pub skew_ms: i64,
    /// The machine whose clock is off by up to an hour, if any.
    pub wrong_clock: Option<u8>,
    /// The client workloads.
    pub workloads: Vec<Workload>,
    /// The faults that may happen.
    pub faults: Vec<FaultKind>,
    /// True if the shard count changes during the run.
    pub reshards: bool,
    /// Maximum pause between two faults.
    pub calm: Duration,
    /// How long faults are injected.
    pub work: Duration,
    /// Maximum time that a client pauses between operations.
    pub pause: Duration,
    /// The injected bug, if any.
    pub bug: Option<Bug>,
    /// Election timeouts and snapshot intervals.
    pub timing: Timing,
    /// The scenario to run instead of random faults, if any.
    pub scenario: Option<Scenario>,
    /// The steps of the lifecycle scenario.
    pub steps: Sequence,
}

/// The log disk's capacity in runs with large values. Such runs write more than this amount in
/// total.
const LOG_DISK_BYTES: usize = 64 << 20;

/// The workloads that run beside the tour of `wide_area.rs`, one pair per seed.
const TOUR_WORKLOADS: [[Workload; 2]; 5] = [
    [Workload::CrossShard, Workload::Leases],
    [Workload::Branches, Workload::Stale],
    [Workload::Subscriptions, Workload::Counters],
    [Workload::Watches, Workload::Timers],
    [Workload::Queries, Workload::Registers],
];

/// Uses shorter timeouts than the defaults, because simulating time costs CPU. Few entries are
/// retained, so a node that was down needs a snapshot.
fn timing() -> Timing {
    Timing {
        heartbeat: Duration::from_millis(100),
        election: Duration::from_millis(500),
        snapshot_interval: 50,
        log_keep: 10,
        log_bytes: 4 << 20,
        vacuum: Duration::from_secs(2),
        ..Timing::default()
    }
}

impl Plan {
    /// Derives a plan from a seed.
    pub fn new(seed: u64) -> Plan {
        let mut choices = Choices::new(seed ^ 0x5eed);
        let millis = Duration::from_millis;
        let (least_us, most_ms) = [(200, 2), (1_000, 10), (1_000, 40)][choices.below(3) as usize];
        let latency = (Duration::from_micros(least_us), millis(most_ms));
        let mut plan = Plan {
            seed,
            nodes: if choices.below(8) == 0 { 5 } else { 3 },
            shards: [1, 1, 2, 3, 4][choices.below(5) as usize],
            loss: [0.0, 0.002, 0.01, 0.05][choices.below(4) as usize],
            lasting_loss: 0.0,
            duplicates: [0.0, 0.01, 0.1][choices.below(3) as usize],
            latency,
            skew_ms: [0, 50, 3_000][choices.below(3) as usize],
            workloads: some_of(&Workload::ALL[..Workload::ALL.len() - 15], 3, &mut choices),
            faults: some_of(&FaultKind::ALL, 5, &mut choices),
            reshards: false,
            calm: millis([400, 1_500][choices.below(2) as usize]),
            work: millis(6_000 + choices.below(6_000)),
            pause: millis([20, 60, 150][choices.below(3) as usize]),
            bug: None,
            timing: timing(),
            scenario: None,
            steps: Sequence::default(),
            wide_area: None,
            wrong_clock: None,
        };
        if plan.faults.contains(&FaultKind::Move) {
            plan.nodes = 5;
        }
        if plan.nodes == 5 {
            // With three replicas per shard, no node hosts every shard.
            plan.shards = [1, 2, 4, 6, 8][choices.below(5) as usize];
        }
        if choices.below(10) == 0 {
            plan.faults.clear();
        }
        if choices.below(3) == 0 {
            plan.wrong_clock = Some(1 + choices.below(3) as u8);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Large);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Watches);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Consumers);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Quotas);
        }
        // Skip this workload in runs with large values, which are slow to copy repeatedly.
        if choices.below(10) == 0 && !plan.has_large_values() {
            plan.workloads.push(Workload::Restores);
        }
        if choices.below(10) == 0 && !plan.has_large_values() {
            plan.workloads.push(Workload::PointInTime);
        }
        if choices.below(20) == 0 {
            plan.workloads.push(Workload::Crowd);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Batches);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Stamps);
        }
        plan.reshards = choices.below(4) == 0;
        plan
    }

    /// Configures the run for a scenario, with suitable clients and no random faults.
    pub fn set_scenario(&mut self, scenario: Scenario) {
        self.scenario = Some(scenario);
        self.faults.clear();
        self.reshards = false;
        self.workloads = vec![Workload::Counters];
        match scenario {
            Scenario::Diverge => self.workloads.push(Workload::Bank),
            Scenario::Upgrade => {
                self.workloads.push(Workload::Bank);
                // Every node hosts every shard, so each shard must consult the last node that is
                // not upgraded.
                self.nodes = 3;
            }
            // Keep the clients running for about as long as it takes to go through all the
            // partitions.
            Scenario::Shapes => {
                (self.nodes, self.shards, self.work) = (5, 2, Duration::from_secs(60));
            }
            Scenario::Removal => self.work = Duration::from_secs(60),
            // Disable message loss: a node started from a copied directory probes for the original
            // node only once, and unlike QUIC, the simulated network does not retransmit.
            Scenario::Directories => (self.loss, self.work) = (0.0, Duration::from_secs(40)),
            Scenario::Replace | Scenario::Rollback => {
                (self.nodes, self.shards) = (3, self.shards.min(3));
                (self.loss, self.work) = (self.loss.min(0.01), Duration::from_secs(15));
            }
            Scenario::Skew => {
                // Other clients would carry the fast shard's time to the other shards.
                self.workloads.clear();
                (self.nodes, self.shards, self.loss, self.skew_ms) = (3, 3, 0.0, 0);
                self.latency = (Duration::from_millis(1), Duration::from_millis(5));
            }
            Scenario::Switch | Scenario::Flood => {
                self.workloads.clear();
                (self.nodes, self.shards, self.loss, self.wrong_clock) = (3, 3, 0.0, None);
                self.latency = (Duration::from_micros(200), Duration::from_millis(2));
                // The held steps would time out if the clocks delayed the historical reads.
                self.skew_ms = self.skew_ms.min(50);
            }
            Scenario::Catalog => {
                self.workloads.clear();
                // With five nodes, some leaders have no replica of shard 0.
                (self.nodes, self.shards, self.loss) = ([3, 5][(self.seed % 2) as usize], 3, 0.0);
                self.latency = (Duration::from_micros(200), Duration::from_millis(5));
            }
            Scenario::Overlap => {
                self.workloads.clear();
                (self.nodes, self.shards, self.loss) = (5, 5, 0.0);
                self.latency = (Duration::from_micros(200), Duration::from_millis(2));
            }
            Scenario::Relapse => {
                self.workloads.clear();
                (self.nodes, self.shards, self.loss, self.skew_ms) = (3, 1, 0.0, 0);
                self.latency = (Duration::from_millis(10), Duration::from_millis(20));
            }
            Scenario::Hostile => {
                self.workloads.extend([Workload::Leases, Workload::Timers]);
                self.workloads.extend(self.seed.is_multiple_of(5).then_some(Workload::Restores));
                (self.nodes, self.shards) = (3, self.shards.min(3));
                (self.loss, self.work) = (self.loss.min(0.01), Duration::from_secs(8));
                self.pause = Duration::from_millis(300);
            }
            Scenario::Zones | Scenario::Replicas => {
                (self.nodes, self.shards, self.pause) = (5, 3, Duration::from_millis(400));
                (self.loss, self.work) = (self.loss.min(0.01), Duration::from_secs(25));
            }
            Scenario::Lifecycle => self.set_lifecycle(),
            Scenario::Discovery => {
                self.workloads.clear();
                self.nodes = 3;
                self.shards = self.shards.min(2);
                self.loss = self.loss.min(0.01);
            }
            Scenario::Distance | Scenario::Hidden => self.set_tour(),
            Scenario::Backlog => self.set_backlog(),
            Scenario::Space | Scenario::Repair => self.set_storage(),
            Scenario::Lag => {
                self.workloads.clear();
                // The default log holds all missed entries. Of three shards, each node leads one.
                (self.nodes, self.shards, self.timing) = (3, 3, Timing::default());
                self.loss = 0.0;
            }
            Scenario::Deposed => {
                self.workloads.clear();
                (self.nodes, self.shards, self.timing) = (3, 1, Timing::default());
                self.loss = 0.0;
            }
            Scenario::Learner => {
                self.workloads.clear();
                (self.nodes, self.shards, self.timing) = (4, 1, Timing::default());
                self.loss = 0.0;
                self.latency = (Duration::from_micros(1_500), Duration::from_millis(2));
            }
            Scenario::Reroute => {
                (self.shards, self.pause) = (self.shards.min(2), Duration::from_millis(500));
                self.set_wide_area();
            }
            Scenario::Comeback => {
                (self.nodes, self.shards, self.work) = (5, 5, Duration::from_secs(20));
            }
        }
    }

    /// Switches to a wide-area network and the production timeouts, and returns the network.
    pub fn set_wide_area(&mut self) -> &mut WideArea {
        let Timing { heartbeat, election, .. } = Timing::default();
        self.timing = Timing { heartbeat, election, ..self.timing };
        self.loss = self.loss.min(0.01);
        self.wide_area.get_or_insert_default()
    }

    fn set_tour(&mut self) {
        let (seed, nodes) = (self.seed as usize, self.nodes);
        self.workloads = TOUR_WORKLOADS[seed % TOUR_WORKLOADS.len()].to_vec();
        (self.shards, self.pause) = (self.shards.clamp(3, 4), Duration::from_millis(400));
        self.work = Duration::from_secs(25);
        let is_hidden = self.scenario == Some(Scenario::Hidden);
        let wide = self.set_wide_area();
        if is_hidden {
            wide.round_trip = Duration::from_millis([300, 30, 80][seed % 3]);
            wide.hidden = if seed % 4 == 0 { 1 } else { nodes - 1 };
        } else {
            wide.round_trip = Duration::from_millis(if seed % 4 == 0 { 160 } else { 300 });
            wide.far_node = (seed % 3 == 0).then_some(1 + (seed / 3 % 3) as u8);
        }
    }

    fn set_lifecycle(&mut self) {
        let mut choices = Choices::new(self.seed ^ 0xc1c1e);
        self.workloads.clear();
        self.steps = Sequence::draw(self.seed, &[]);
        self.nodes = [3, 3, 4, 5][choices.below(4) as usize];
        self.shards = 1 + choices.below(3) as u16;
        self.loss = 0.0;
        self.latency.1 = self.latency.1.min(Duration::from_millis(10));
        // The model compares the times of writes with those of backups.
        self.skew_ms = 0;
        self.wrong_clock = None;
    }

    /// Returns the number of machines, including those that wait to join.
    pub fn machines(&self) -> u8 {
        if self.scenario == Some(Scenario::Lifecycle) { 7 } else { self.nodes + 1 }
    }

    /// True if the first nodes find each other by discovery, instead of starting as a cluster.
    pub fn is_declared(&self) -> bool {
        match self.scenario {
            Some(Scenario::Discovery) => true,
            Some(Scenario::Lifecycle) => {
                self.nodes == 3 && self.replicas() == 3 && self.seed.is_multiple_of(2)
            }
            _ => false,
        }
    }

    /// Returns the initial number of replicas per shard.
    pub fn replicas(&self) -> u8 {
        match self.scenario {
            Some(Scenario::Shapes) => self.nodes,
            Some(Scenario::Lifecycle) if self.seed.is_multiple_of(5) => 1,
            _ => REPLICATION_FACTOR_DEFAULT,
        }
    }

    fn set_storage(&mut self) {
        self.nodes = 3;
        self.shards = 1;
        // Lost pings would delay the alarm beyond the time that the scenario allows.
        self.loss = 0.0;
        self.timing.scrub = Duration::from_secs(1);
        if self.scenario == Some(Scenario::Space) {
            // The workloads do not expect refusals.
            self.workloads.clear();
        }
    }

    fn set_backlog(&mut self) {
        let seed = self.seed;
        self.workloads.clear();
        // With more shards than nodes, two shards have the same leader.
        (self.nodes, self.shards, self.timing) = (3, 4, Timing::default());
        if seed % 2 == 0 {
            // The log does not hold the backlog, so the follower needs a snapshot.
            self.timing.log_bytes = 16 << 20;
        }
        let wide = self.set_wide_area();
        wide.round_trip = Duration::from_millis(if seed % 5 == 0 { 300 } else { 80 });
        wide.bandwidth = if seed % 3 == 0 { 200_000 } else { 500_000 };
    }

    /// Returns the longest round trip of a wide-area network, and otherwise zero.
    pub fn round_trip(&self) -> Duration {
        self.wide_area.map_or(Duration::ZERO, |wide| wide.round_trip)
    }

    /// Returns a client's attempt timeout. Only lost datagrams call for a `short` one.
    pub fn attempt_timeout(&self, short: Duration) -> Duration {
        self.wide_area.map_or(short, |_| Options::default().attempt_timeout)
    }

    /// Returns the largest difference between a machine's clock and true time, in milliseconds.
    pub fn clock_off_ms(&self, machine: u8) -> i64 {
        if self.wrong_clock == Some(machine) { 3_600_000 } else { 100 + 2 * self.skew_ms }
    }

    /// Returns true if all clocks are accurate to within a few milliseconds.
    pub fn has_right_clocks(&self) -> bool {
        let jumps = self.faults.contains(&FaultKind::ClockJump);
        self.wrong_clock.is_none() && self.skew_ms <= 50 && !jumps
    }

    /// Returns the nodes' timeouts and size limits. In runs with large values, the limits on entry
    /// counts have their production values, so only the byte limit truncates the log.
    pub fn node_timing(&self) -> Timing {
        let Timing { snapshot_interval, log_keep, .. } = Timing::default();
        match self.has_large_values() {
            true => Timing { snapshot_interval, log_keep, ..self.timing },
            false => self.timing,
        }
    }

    /// Returns the log disk's capacity. In runs with large values, the disk holds only a few
    /// seconds of writes. The exception is a run that retains all changes, where the log may grow
    /// with the state.
    pub fn disk_bytes(&self) -> usize {
        let is_bounded = self.has_large_values() && !self.keeps_changes();
        if is_bounded { LOG_DISK_BYTES } else { usize::MAX }
    }

    /// Returns the log segment size, which is small so that segments are often created and deleted.
    pub fn segment_bytes(&self) -> u64 {
        if self.scenario == Some(Scenario::Lifecycle) {
            // A segment must outlive a few steps for a fault in it to meet another one.
            return self.timing.log_bytes / 8;
        }
        self.timing.log_bytes / if self.has_large_values() { 2 } else { 256 }
    }

    /// True if clients read the change logs, which must then retain all changes.
    pub fn keeps_changes(&self) -> bool {
        let read =
            [Workload::Watches, Workload::Consumers, Workload::Restores, Workload::PointInTime];
        read.iter().any(|workload| self.workloads.contains(workload))
    }

    fn has_large_values(&self) -> bool {
        self.workloads.contains(&Workload::Large)
    }

    /// The plan for benchmarking the simulator: three nodes, one shard, no faults and the register
    /// workload.
    pub fn registers(seed: u64) -> Plan {
        Plan {
            seed,
            nodes: 3,
            shards: 1,
            loss: 0.01,
            lasting_loss: 0.0,
            duplicates: 0.0,
            latency: (Duration::from_micros(500), Duration::from_millis(5)),
            skew_ms: 0,
            wrong_clock: None,
            workloads: vec![Workload::Registers],
            faults: vec![],
            reshards: false,
            calm: Duration::from_secs(1),
            work: Duration::from_secs(60),
            pause: Duration::from_millis(100),
            bug: None,
            timing: timing(),
            scenario: None,
            steps: Sequence::default(),
            wide_area: None,
        }
    }
}

/// Picks between one and `most` items from `all`, preserving their order.
fn some_of<T: Copy>(all: &[T], most: u64, choices: &mut Choices) -> Vec<T> {
    let wanted = 1 + choices.below(most);
    let (mut left, mut taken) = (all.len() as u64, vec![]);
    for one in all {
        // Knuth, TAOCP 3.4.2, algorithm S.
        if choices.below(left) < wanted - taken.len() as u64 {
            taken.push(*one);
        }
        left -= 1;
    }
    taken
}
