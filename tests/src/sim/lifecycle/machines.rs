//! The machines of the lifecycle test: their faults, their disks, and what a service manager does.
//!
//! Time passes only inside [`Machines::run_for`] and [`Machines::during`], which end faults when
//! they are due, restart nodes as `aspen node` does, and check the bounds of disk and memory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_node::PlacementMap;
use aspen_protocol::ReplicaStatus;
use aspen_store::sim_files::{self, FileFault, FileOperation};
use aspen_store::{DiskSpace, is_io_error};
use madsim::time::{Instant, sleep, timeout};
use rand::random_range;

use crate::sim::cluster::SimCluster;
use crate::sim::disk::SyncFault;
use crate::sim::trace::Trace;

/// The size of each disk. A quarter of it is the margin of the space alarm.
pub const DISK_BYTES: u64 = 64 << 20;

/// The most memory that a replica may keep outside its caches and memtables.
const RESIDENT_BYTES_MAX: u64 = 8 << 20;

/// The interval at which the machines are looked after.
const TICK: Duration = Duration::from_millis(200);

/// How long the system group must have had the same voters before only those count. Until then, it
/// may need a quorum of the previous ones too.
const VOTERS_SETTLE: Duration = Duration::from_secs(2);

/// The end of a fault.
#[derive(Clone, Debug)]
enum Repair {
    Restart(u8),
    Links(Vec<(u8, u8)>),
    Replica(u8, ShardId),
    Disk(u8),
}

pub struct Machines {
    pub cluster: SimCluster,
    /// The machines that have stopped for good, while their nodes are still members.
    pub lost: BTreeSet<u8>,
    /// The machine that was last made to lag, until it has had time to catch up.
    pub lagging: Option<u8>,
    repairs: Vec<(Instant, Repair)>,
    /// The bytes that other processes use on each disk.
    fillers: BTreeMap<u8, u64>,
    /// The machines that may have taken an unreadable file for a corrupt one.
    had_failed_reads: BTreeSet<u8>,
    map: Arc<PlacementMap>,
    /// The recent sets of voters of the system group, each with the time at which it was last seen.
    system_voters: BTreeMap<Vec<NodeId>, Instant>,
    trace: Trace,
}

impl Machines {
    pub fn new(cluster: SimCluster, trace: Trace) -> Machines {
        Machines {
            cluster,
            lost: BTreeSet::new(),
            lagging: None,
            repairs: vec![],
            fillers: BTreeMap::new(),
            had_failed_reads: BTreeSet::new(),
            map: Arc::default(),
            system_voters: BTreeMap::new(),
            trace,
        }
    }

    pub async fn run_for(&mut self, duration: Duration) {
        self.during(sleep(duration)).await;
    }

    /// Looks after the machines until `work` completes.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            self.tick().await;
            if let Ok(done) = timeout(TICK, &mut work).await {
                return done;
            }
        }
    }

    /// Returns the newest placement map that any node has had.
    pub fn map(&self) -> Arc<PlacementMap> {
        let running = self.cluster.map();
        if running.epoch > self.map.epoch { running } else { self.map.clone() }
    }

    /// Returns the machine of a member, unless it is lost or has never started.
    pub fn machine_of(&self, node: NodeId) -> Option<u8> {
        let mut machines = self.cluster.seated().into_iter();
        machines.find(|it| self.cluster.node_id(*it) == Some(node) && !self.lost.contains(it))
    }

    /// Returns the members that will never respond.
    pub fn missing_members(&self) -> Vec<NodeId> {
        let members = self.map().placement.nodes.keys().copied().collect::<Vec<_>>();
        members.into_iter().filter(|node| self.machine_of(*node).is_none()).collect()
    }

    /// Selects a machine that has power.
    pub fn pick_running(&self, variant: u8) -> Option<u8> {
        let up = self.cluster.up();
        (!up.is_empty()).then(|| up[usize::from(variant) % up.len()])
    }

    pub async fn crash(&mut self, number: u8) {
        self.cluster.crash(number).await;
        self.repair_later(Repair::Restart(number));
    }

    pub async fn cut_power(&mut self, number: u8) {
        self.cluster.fail_power(number, random_range(0..12)).await;
        self.repair_later(Repair::Restart(number));
    }

    pub async fn cut_all_power(&mut self) {
        for number in self.cluster.up() {
            self.cluster.fail_power(number, 0).await;
            self.repair_later(Repair::Restart(number));
        }
    }

    pub async fn lose(&mut self, number: u8) {
        self.cluster.crash(number).await;
        self.lost.insert(number);
    }

    pub fn fail_sync(&mut self, number: u8, variant: u8) {
        let states = self.cluster.states(number);
        match variant % 4 {
            0 => self.cluster.fail_syncs(number, Some(SyncFault::Next)),
            1 => self.cluster.fail_syncs(number, Some(SyncFault::NextSegment)),
            2 => sim_files::fail_syncs(states, 1),
            _ => {
                sim_files::fail_syncs(states, u32::MAX);
                if rand::random() {
                    self.cluster.fail_syncs(number, Some(SyncFault::All));
                }
                self.repair_later(Repair::Disk(number));
            }
        }
    }

    pub async fn fail_io(&mut self, number: u8, variant: u8) {
        use FileOperation::{Open, Read, Unlink, Write};
        let operation = [Read, Open, Read, Write, Unlink][usize::from(variant % 5)];
        let fault = FileFault::new(operation, [1, 3, 20, 100][random_range(0..4)]);
        let [fails_log, fails_states] =
            [[true, false], [false, true], [true; 2]][random_range(0..3)];
        self.trace.event(format_args!(
            "  n{number} has {fault:?}, in its log: {fails_log}, in its states: {fails_states}"
        ));
        self.cluster.fail_log(number, fails_log.then_some(fault));
        sim_files::set_fault(self.cluster.states(number), fails_states.then_some(fault));
        if operation == Read {
            self.had_failed_reads.insert(number);
        }
        self.repair_later(Repair::Disk(number));

        // A node opens and reads most of its files only when it starts.
        if rand::random() {
            self.cluster.crash(number).await;
            self.repairs.push((Instant::now(), Repair::Restart(number)));
        }
    }

    /// Makes one replica fall behind the machine's others.
    pub fn stall(&mut self, number: u8, shard: ShardId) {
        self.cluster.stall(number, shard, true);
        self.lagging = Some(number);
        // The other replicas keep serving, so this can outlast several steps.
        let due = Instant::now() + Duration::from_millis(random_range(200..20_000));
        self.repairs.push((due, Repair::Replica(number, shard)));
    }

    /// Cuts a machine off from `others`.
    pub fn cut_off(&mut self, number: u8, others: &[u8]) {
        let links: Vec<_> = others.iter().flat_map(|it| [(number, *it), (*it, number)]).collect();
        for (from, to) in &links {
            self.cluster.cut(*from, *to, true);
        }
        self.lagging = Some(number);
        self.repair_later(Repair::Links(links));
    }

    /// Takes a disk's free space down to just below its node's reserve.
    pub fn fill_disk(&mut self, number: u8) {
        let Some(node) = self.cluster.node(number) else { return };
        let space = node.space();
        let free = DISK_BYTES - self.own_bytes(number);
        // A node that has just started has not measured its disk, and a filler may be too recent.
        if space.total > 0 && !space.is_alarmed && !self.fillers.contains_key(&number) {
            let excess = free.saturating_sub(space.reserve - (1 << 20));
            self.fillers.insert(number, excess);
        }
    }

    pub fn has_full_disk(&self) -> bool {
        !self.fillers.is_empty()
    }

    pub fn free_disks(&mut self) {
        self.fillers.clear();
    }

    /// Makes every fault end at the next tick. Lost machines stay lost.
    pub fn end_faults(&mut self) {
        for (due, _) in &mut self.repairs {
            *due = Instant::now();
        }
        for number in self.cluster.seated() {
            self.repairs.push((Instant::now(), Repair::Disk(number)));
        }
        self.free_disks();
    }

    /// Kills every node at once. Their disks remain until [`Self::discard_cluster`].
    pub async fn stop_all(&mut self) {
        self.repairs.retain(|(_, repair)| !matches!(repair, Repair::Restart(_)));
        for number in self.cluster.up() {
            self.cluster.crash(number).await;
        }
        self.end_faults();
        self.tick().await;
    }

    /// Frees the machines of a stopped cluster.
    pub fn discard_cluster(&mut self) {
        for number in self.cluster.seated() {
            self.cluster.unseat(number);
        }
        self.lost.clear();
        self.lagging = None;
        self.map = Arc::default();
        self.system_voters.clear();
    }

    /// Returns true if the system group and every shard of the layout have a quorum without the
    /// missing members and `also`. A shard outside the layout needs none.
    pub fn has_quorums(&self, also: Option<NodeId>) -> bool {
        let mut gone = self.missing_members();
        gone.extend(also);
        let is_quorum = |voters: &[NodeId]| {
            2 * voters.iter().filter(|voter| !gone.contains(voter)).count() > voters.len()
        };
        let map = self.map();
        let Some(router) = map.placement.router() else { return false };
        for shard in router.all() {
            let replicas = map.placement.replicas(shard).expect("a shard has replicas");
            let voters = self.voters(shard).unwrap_or_else(|| replicas.now.clone());
            // During a joint change, the old and the new voters each need a majority.
            let has_changed = voters.iter().any(|voter| !replicas.now.contains(voter));
            let has_quorum = if voters.len() > replicas.target.len().max(replicas.now.len()) {
                is_quorum(&replicas.now) && is_quorum(&replicas.target)
            } else {
                is_quorum(&voters) && is_quorum(&replicas.now)
            };
            if !has_quorum || (has_changed && !is_quorum(&replicas.target)) {
                return false;
            }
        }
        self.system_voters.keys().all(|voters| is_quorum(voters))
    }

    /// Returns a group's voters, according to its most advanced running replica.
    fn voters(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        let newest = self.newest_status(shard)?;
        Some(newest.replicas.iter().filter(|(_, votes)| *votes).map(|(id, _)| *id).collect())
    }

    fn newest_status(&self, shard: ShardId) -> Option<ReplicaStatus> {
        let all = self.cluster.nodes().into_iter().filter_map(|node| node.shard_status(shard));
        all.filter(|status| !status.replicas.is_empty()).max_by_key(|status| status.last)
    }

    fn repair_later(&mut self, repair: Repair) {
        let due = Instant::now() + Duration::from_millis(random_range(200..5_000));
        self.repairs.push((due, repair));
    }

    async fn tick(&mut self) {
        self.map = self.map();
        let now = Instant::now();
        if let Some(voters) = self.voters(ShardId::SYSTEM) {
            self.system_voters.insert(voters, now);
            self.system_voters.retain(|_, seen| *seen + VOTERS_SETTLE > now);
        }

        let due: Vec<_> = self.repairs.extract_if(.., |(due, _)| *due <= now).collect();
        for (_, repair) in due {
            self.repair(repair);
        }
        self.retire_removed_nodes().await;
        self.restart_after_disk_failures().await;
        for number in self.cluster.up() {
            self.measure(number);
        }
    }

    fn repair(&mut self, repair: Repair) {
        match repair {
            Repair::Restart(number) => {
                let is_wanted =
                    self.cluster.node_id(number).is_some() && !self.lost.contains(&number);
                if is_wanted && !self.cluster.up().contains(&number) {
                    self.cluster.restart(number);
                }
            }
            Repair::Links(links) => {
                for (from, to) in links {
                    self.cluster.cut(from, to, false);
                }
            }
            Repair::Disk(number) => {
                self.cluster.fail_syncs(number, None);
                self.cluster.fail_log(number, None);
                sim_files::fail_syncs(self.cluster.states(number), 0);
                sim_files::set_fault(self.cluster.states(number), None);
            }
            Repair::Replica(number, shard) => self.cluster.stall(number, shard, false),
        }
    }

    /// Frees the machines of the nodes that have left the map and the system group.
    async fn retire_removed_nodes(&mut self) {
        let Some(system) = self.newest_status(ShardId::SYSTEM) else { return };
        if system.applied < system.last {
            return;
        }
        for number in self.cluster.seated() {
            let node = self.cluster.node_id(number).expect("the machine has a node");
            let is_member = system.replicas.iter().any(|(member, _)| *member == node);
            if self.map.placement.has_removed(node) && !is_member {
                self.trace.event(format_args!("  n{number} has left as {node}"));
                self.cluster.crash(number).await;
                self.cluster.unseat(number);
                self.repair(Repair::Disk(number));
                self.lost.remove(&number);
                self.fillers.remove(&number);
            }
        }
    }

    /// Restarts a node whose log has failed, or whose start has met an I/O error.
    async fn restart_after_disk_failures(&mut self) {
        let halted = self.cluster.halted();
        for number in self.cluster.up() {
            let failure = self.cluster.node(number).and_then(|node| node.disk_failure());
            if let Some(reason) = halted.get(&number) {
                let is_unreadable = self.had_failed_reads.contains(&number)
                    && reason.contains("reads from the disk");
                assert!(
                    is_io_error(reason) || is_unreadable,
                    "halt: n{number} does not start: {reason}"
                );
            } else if failure.is_none() {
                continue;
            }
            self.trace.event(format_args!("  n{number} stops after a disk failure"));
            self.cluster.crash(number).await;
            self.repairs.push((Instant::now() + TICK, Repair::Restart(number)));
        }
    }

    /// Returns the size of a machine's state files and log.
    fn own_bytes(&self, number: u8) -> u64 {
        directory_bytes(self.cluster.states(number)) + self.cluster.log_bytes(number)
    }

    /// Updates the free space that a node sees, and checks its bounds.
    fn measure(&self, number: u8) {
        let states = self.cluster.states(number);
        let own = self.own_bytes(number);
        let used = own + self.fillers.get(&number).copied().unwrap_or_default();
        assert!(used < DISK_BYTES, "space: n{number} has filled its disk, with {own} bytes");
        DiskSpace { total: DISK_BYTES, free: DISK_BYTES - used }.simulate(states);

        for ReplicaStatus { shard, resident_bytes, .. } in self.cluster.replicas(number) {
            let is_bounded = resident_bytes <= RESIDENT_BYTES_MAX;
            assert!(is_bounded, "memory: {shard} on n{number} keeps {resident_bytes} bytes");
        }
    }
}

fn directory_bytes(directory: &Path) -> u64 {
    let mut bytes = 0;
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let metadata = entry.metadata().expect("nothing else runs meanwhile");
        bytes += if metadata.is_dir() { directory_bytes(&entry.path()) } else { metadata.len() };
    }
    bytes
}
