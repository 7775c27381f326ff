//! The plan of a run: the cluster, its network, the clients' work and the faults.
//!
//! Promises that the plan follows from the seed alone. Not everything happens in every run: a run with a
//! few kinds of faults and workloads goes deeper than one with all of them ("swarm testing": Groce
//! et al., ISSTA 2012).

use std::time::Duration;

use aspen_core::defect::Defect;
use aspen_node::Timing;

use crate::history::Choices;
use crate::sim::fault_kind::FaultKind;
use crate::sim::scenario::Scenario;
use crate::sim::workload::Workload;

/// One run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed it follows from, and that decides everything else that happens.
    pub seed: u64,
    /// Nodes that found the cluster: 3, sometimes 5. One more machine waits to join.
    pub nodes: u8,
    pub shards: u16,
    /// Share of messages that get lost.
    pub loss: f64,
    /// Share of requests that arrive twice.
    pub duplicates: f64,
    /// The time that a message takes.
    pub latency: (Duration, Duration),
    /// The largest difference between clocks, in milliseconds.
    pub skew_ms: i64,
    /// The machine whose clock is off by up to an hour, if any.
    pub wrong_clock: Option<u8>,
    /// The work of the clients.
    pub workloads: Vec<Workload>,
    /// The faults that may happen.
    pub faults: Vec<FaultKind>,
    /// Longest pause between two faults.
    pub calm: Duration,
    /// The time during which things go wrong.
    pub work: Duration,
    /// Longest pause of a client between two operations.
    pub pause: Duration,
    /// The mistake that is planted, if any.
    pub defect: Option<Defect>,
    /// The times after which nodes notice that a leader is gone, and make snapshots.
    pub timing: Timing,
    /// The story that is told in place of random faults, if any.
    pub scenario: Option<Scenario>,
}

/// The room for a log with large values: a run writes more than that.
const LOG_DISK_BYTES: usize = 64 << 20;

/// Shorter than by default, for simulated time costs too; and few entries are kept, so that a node
/// that was away needs a snapshot.
fn timing() -> Timing {
    Timing {
        heartbeat: Duration::from_millis(100),
        election: Duration::from_millis(500),
        snapshot_every: 50,
        log_keep: 10,
        log_bytes: 4 << 20,
        tidy: Duration::from_secs(2),
        ..Timing::default()
    }
}

impl Plan {
    /// The plan of a seed.
    pub fn new(seed: u64) -> Plan {
        let mut choices = Choices::new(seed ^ 0x5eed);
        let millis = Duration::from_millis;
        let latency = match choices.below(3) {
            0 => (Duration::from_micros(200), millis(2)),
            1 => (millis(1), millis(10)),
            _ => (millis(1), millis(40)),
        };
        let mut plan = Plan {
            seed,
            nodes: if choices.below(8) == 0 { 5 } else { 3 },
            shards: [1, 1, 2, 3, 4][choices.below(5) as usize],
            loss: [0.0, 0.002, 0.01, 0.05][choices.below(4) as usize],
            duplicates: [0.0, 0.01, 0.1][choices.below(3) as usize],
            latency,
            skew_ms: [0, 50, 3_000][choices.below(3) as usize],
            workloads: some_of(&Workload::ALL[..Workload::ALL.len() - 9], 3, &mut choices),
            faults: some_of(&FaultKind::ALL, 5, &mut choices),
            calm: millis([400, 1_500][choices.below(2) as usize]),
            work: millis(6_000 + choices.below(6_000)),
            pause: millis([20, 60, 150][choices.below(3) as usize]),
            defect: None,
            timing: timing(),
            scenario: None,
            wrong_clock: None,
        };
        if plan.faults.contains(&FaultKind::Move) {
            plan.nodes = 5;
        }
        if plan.nodes == 5 {
            // Three replicas of each, so every node lacks some.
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
        // Not beside large values: to copy them again and again takes long.
        if choices.below(10) == 0 && !plan.has_large_values() {
            plan.workloads.push(Workload::Restores);
        }
        if choices.below(10) == 0 && !plan.has_large_values() {
            plan.workloads.push(Workload::Moments);
        }
        if choices.below(20) == 0 {
            plan.workloads.push(Workload::Crowd);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Packs);
        }
        if choices.below(6) == 0 {
            plan.workloads.push(Workload::Stamps);
        }
        plan
    }

    /// Lets the run tell a scenario: clients that fit, and no random faults.
    pub fn tell(&mut self, scenario: Scenario) {
        self.scenario = Some(scenario);
        self.faults.clear();
        self.workloads = vec![Workload::Counters];
        match scenario {
            Scenario::Diverge => self.workloads.push(Workload::Bank),
            Scenario::Upgrade => {
                self.workloads.push(Workload::Bank);
                // Every shard is on every node, so the last old one is asked for each.
                self.nodes = 3;
            }
            // The clients work about as long as the partitions take.
            Scenario::Shapes => {
                (self.nodes, self.shards, self.work) = (5, 2, Duration::from_secs(60));
            }
            Scenario::Removal => self.work = Duration::from_secs(60),
            // A copy asks for its original once. QUIC repeats a lost packet; the simulated network does not.
            Scenario::Folders => (self.loss, self.work) = (0.0, Duration::from_secs(40)),
            Scenario::Replace | Scenario::Rollback => {
                (self.nodes, self.shards) = (3, self.shards.min(3));
                (self.loss, self.work) = (self.loss.min(0.01), Duration::from_secs(15));
            }
            Scenario::Recovery => {
                (self.nodes, self.shards) = ([5, 7][(self.seed % 2) as usize], 4);
                (self.loss, self.work) = (self.loss.min(0.01), Duration::from_secs(3));
            }
            Scenario::Hostile => {
                self.workloads.extend([Workload::Leases, Workload::Schedules]);
                self.workloads.extend(self.seed.is_multiple_of(5).then_some(Workload::Restores));
                (self.nodes, self.shards) = (3, self.shards.min(3));
                (self.loss, self.work) = (self.loss.min(0.01), Duration::from_secs(8));
                self.pause = Duration::from_millis(300);
            }
            Scenario::Comeback => {
                (self.nodes, self.shards, self.work) = (5, 5, Duration::from_secs(20));
            }
        }
    }

    /// Returns the largest difference between a machine's clock and true time, in milliseconds.
    pub fn clock_off_ms(&self, machine: u8) -> i64 {
        if self.wrong_clock == Some(machine) { 3_600_000 } else { 100 + 2 * self.skew_ms }
    }

    /// Returns true if all clocks go right, but for some milliseconds.
    pub fn has_right_clocks(&self) -> bool {
        let jumps = self.faults.contains(&FaultKind::ClockJump);
        self.wrong_clock.is_none() && self.skew_ms <= 50 && !jumps
    }

    /// The times and sizes of the nodes. With large values nothing but their bytes cuts a log, for the
    /// numbers of entries are those of production.
    pub fn node_timing(&self) -> Timing {
        let Timing { snapshot_every, log_keep, .. } = Timing::default();
        match self.has_large_values() {
            true => Timing { snapshot_every, log_keep, ..self.timing },
            false => self.timing,
        }
    }

    /// The room on the disk of a node's log: with large values for some seconds of them, unless the states keep all
    /// their changes and a log may be as long as its state allows.
    pub fn disk_bytes(&self) -> usize {
        let is_bounded = self.has_large_values() && !self.keeps_changes();
        if is_bounded { LOG_DISK_BYTES } else { usize::MAX }
    }

    /// True if clients read the change logs, which must keep all changes then.
    pub fn keeps_changes(&self) -> bool {
        let read = [Workload::Watches, Workload::Consumers, Workload::Restores, Workload::Moments];
        read.iter().any(|workload| self.workloads.contains(workload))
    }

    fn has_large_values(&self) -> bool {
        self.workloads.contains(&Workload::Large)
    }

    /// A quiet cluster of three nodes with one shard and clients that read and write registers: what
    /// the simulator's speed is measured with.
    pub fn registers(seed: u64) -> Plan {
        Plan {
            seed,
            nodes: 3,
            shards: 1,
            loss: 0.01,
            duplicates: 0.0,
            latency: (Duration::from_micros(500), Duration::from_millis(5)),
            skew_ms: 0,
            wrong_clock: None,
            workloads: vec![Workload::Registers],
            faults: vec![],
            calm: Duration::from_secs(1),
            work: Duration::from_secs(60),
            pause: Duration::from_millis(100),
            defect: None,
            timing: timing(),
            scenario: None,
        }
    }
}

/// One to `most` of `all`, in the order of `all`.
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
