//! Simulated machines for nodes and clients.
//!
//! As in a real data center, a machine can stop at any point and restart with whatever its disk
//! retained, and messages can be delayed or lost. A node that refuses to start is recorded as
//! halted, with the reason; this does not fail the run. Invariants are checked throughout (see
//! `invariants.rs`).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aspen_client::{Client, Options};
use aspen_core::ids::{NodeId, ShardId};
use aspen_net::PeerAddr;
use aspen_node::{Clock, Identity, ShardedRaftNode};
use aspen_protocol::ReplicaStatus;
use aspen_store::sim_files::{self, FileFault};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use madsim::time::{sleep, timeout};

use super::addresses::{CLIENTS, client_address, node_address, node_ip, socket_of};
use super::background::{Drift, POLL_INTERVAL, drift, is_equal, observe};
use super::boot::{Boot, Declared, InitialMembers};
use super::disk::{SimDisk, SyncFault, Trouble};
use super::invariants::Watch;
use super::network::Network;
use super::plan::Plan;
use super::running_nodes::RunningNodes;
use super::trace::Trace;
use super::transport::SimTransport;

/// The ID of a run's first cluster.
const CLUSTER: u128 = 0xa59e;

/// Timeout for replicas to converge after writes stop. Allows for an election and a snapshot
/// transfer with several lost responses, each detected after 10 s (`SNAPSHOT_CHUNK_WAIT`).
pub const CONVERGE_WAIT: Duration = Duration::from_secs(120);

/// Timeout for a node to shut down.
const STOP_WAIT: Duration = Duration::from_secs(20);

/// Timeout for a node to shut down while faults affect other nodes.
const END_WAIT: Duration = Duration::from_secs(3);

/// How long a power failure waits for the disk operation that it should interrupt.
const PARTITION_WAIT: Duration = Duration::from_millis(300);

/// An external handle to the cluster. Machines are numbered from 1.
pub struct SimCluster {
    /// The number of nodes that bootstrapped the cluster. One additional machine is a spare.
    pub initial_members: u8,
    /// The initial number of shards.
    pub shards: u16,
    /// Network faults that madsim does not provide.
    pub network: Network,
    id: u128,
    bootstrap_nodes: InitialMembers,
    machines: BTreeMap<u8, Machine>,
    running: RunningNodes,
    trace: Trace,
    watch: Arc<Mutex<Watch>>,
    looker: JoinHandle<()>,
    drifter: JoinHandle<()>,
}

struct Machine {
    handle: NodeHandle,
    states: PathBuf,
    disk: SimDisk,
    clock: Clock,
    drift: Drift,
    /// The identity of the machine's node, if the machine has one.
    seat: Arc<Mutex<Option<Identity>>>,
    declared: Arc<Mutex<Option<Declared>>>,
    /// True if the machine has power and was not killed.
    is_up: AtomicBool,
    leaks_clock: Arc<AtomicBool>,
    is_newer: Arc<AtomicBool>,
}

impl SimCluster {
    /// Starts the nodes with empty disks. State files go under `states`, and their synced copies
    /// under `synced`.
    pub fn start(plan: &Plan, states: &Path, synced: &Path, trace: &Trace) -> SimCluster {
        sim_files::keep_synced(states, synced);
        let (running, network) = (RunningNodes::default(), Network::new(plan));
        let numbers = 1..=plan.nodes;
        let bootstrap_node = |number| (NodeId::new(u64::from(number)), node_address(number));
        let initial_members: Vec<_> = numbers.map(bootstrap_node).collect();
        let (mut machines, mut drifts) = (BTreeMap::new(), vec![]);
        let bootstrap_nodes = Arc::new(Mutex::new(initial_members.clone()));
        for number in 1..=plan.machines() {
            let address = node_address(number);
            let mut identity =
                Identity::new(CLUSTER, NodeId::new(number.into()), plan.shards, address);
            identity.peers = initial_members.iter().map(|(_, address)| *address).collect();
            identity.clients = (1..=CLIENTS).map(|number| client_address(number).id).collect();
            identity.factor = plan.replicas();
            let is_bootstrap_node = number <= plan.nodes && !plan.is_declared();
            let boot = Boot {
                number,
                seat: Arc::new(Mutex::new(is_bootstrap_node.then_some(identity))),
                declared: Arc::default(),
                initial_members: bootstrap_nodes.clone(),
                states: states.join(format!("n{number}")),
                disk: SimDisk::new(plan.disk_bytes(), plan.segment_bytes()),
                clock: Clock::system(),
                timing: plan.node_timing(),
                seed: plan.seed,
                leaks_clock: Arc::default(),
                is_newer: Arc::default(),
                network: network.clone(),
                running: running.clone(),
                trace: trace.clone(),
            };
            let off_ms = match plan.wrong_clock == Some(number) {
                true => plan.clock_off_ms(number),
                false => plan.skew_ms,
            };
            boot.clock.set_ahead(rand::random_range(-off_ms..=off_ms));
            let (states, disk, clock) =
                (boot.states.clone(), boot.disk.clone(), boot.clock.clone());
            let (seat, leaks_clock) = (boot.seat.clone(), boot.leaks_clock.clone());
            let is_newer = boot.is_newer.clone();
            let declared = boot.declared.clone();
            let simulator = Handle::current();
            let machine = simulator.create_node().name(format!("n{number}"));
            let machine = machine.ip(socket_of(&address).ip());
            let handle = machine.init(move || boot.clone().run()).build();
            let is_up = AtomicBool::new(is_bootstrap_node);
            let drift = Drift::default();
            drifts.push((clock.clone(), drift.clone()));
            let machine = Machine {
                handle,
                states,
                disk,
                clock,
                drift,
                seat,
                declared,
                is_up,
                leaks_clock,
                is_newer,
            };
            machines.insert(number, machine);
        }
        let watch = Arc::new(Mutex::new(Watch::new(trace.clone())));
        let looks = observe(running.clone(), watch.clone(), trace.clone());
        let (looker, drifter) = (madsim::task::spawn(looks), madsim::task::spawn(drift(drifts)));
        let (initial_members, shards) = (plan.nodes, plan.shards);
        let trace = trace.clone();
        SimCluster {
            initial_members,
            shards,
            network,
            id: CLUSTER,
            bootstrap_nodes,
            machines,
            running,
            trace,
            watch,
            looker,
            drifter,
        }
    }

    /// Runs `work` with a new client on a dedicated machine.
    pub fn run_client<W, F>(&self, number: u8, options: Options, work: W) -> JoinHandle<F::Output>
    where
        W: FnOnce(Client) -> F + Send + 'static,
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let address = client_address(number);
        let handle = Handle::current();
        let machine =
            handle.create_node().name(format!("c{number}")).ip(socket_of(&address).ip()).build();
        let nodes: Vec<_> = (1..=self.initial_members).map(node_address).collect();
        let (network, trace) = (self.network.clone(), self.trace.clone());
        machine.spawn(async move {
            let transport = SimTransport::bind(address, network, trace).await;
            let transport = transport.expect("the address is free");
            loop {
                match Client::with_transport(transport.clone(), nodes.clone(), options).await {
                    Ok(client) => return work(client).await,
                    Err(_) => sleep(Duration::from_millis(100)).await,
                }
            }
        })
    }

    /// Returns the machines that have a node.
    pub fn seated(&self) -> Vec<u8> {
        let has_node = |machine: &&u8| lock(&self.machines[*machine].seat).is_some();
        self.machines.keys().filter(has_node).copied().collect()
    }

    /// Returns the machines that have no node.
    pub fn unseated(&self) -> Vec<u8> {
        self.machines.keys().filter(|number| self.node_id(**number).is_none()).copied().collect()
    }

    /// Returns the node that is running on a machine.
    pub fn node(&self, number: u8) -> Option<Arc<ShardedRaftNode>> {
        self.running.lock().nodes.get(&number).cloned()
    }

    /// Returns a handle for running tasks that end with the machine's process.
    pub fn machine(&self, number: u8) -> NodeHandle {
        // A handle from before a restart would spawn tasks that are killed at once.
        let id = self.machines[&number].handle.id();
        Handle::current().get_node(id).expect("machines are never deleted")
    }

    /// Starts a new cluster of one node. No machine may have a node.
    pub fn bootstrap_new(&mut self, number: u8, shards: u16) {
        assert!(self.seated().is_empty(), "the old cluster is gone");
        let node = NodeId::new(1);
        self.id += 1;
        self.shards = shards;
        *lock(&self.bootstrap_nodes) = vec![(node, node_address(number))];
        *lock(&self.watch) = Watch::new(self.trace.clone());
        self.seat(number, node, vec![node_address(number)]);
        self.restart(number);
    }

    /// Returns the machines that have power.
    pub fn up(&self) -> Vec<u8> {
        let is_up = |number: &u8| self.machines[number].is_up.load(Ordering::Relaxed);
        self.seated().into_iter().filter(is_up).collect()
    }

    /// Returns the machine that leads `shard` in the highest term, if any.
    pub fn leader(&self, shard: ShardId) -> Option<u8> {
        let status = self.running.status().into_iter().map(|(_, status)| status);
        let of_shard = status.filter(|status| status.shard == shard);
        let newest = of_shard.max_by_key(|status| (status.term, status.leader.is_some()))?;
        let running = self.running.lock();
        let leads = |(_, node): &(&u8, &Arc<ShardedRaftNode>)| Some(node.id()) == newest.leader;
        running.nodes.iter().find(leads).map(|(number, _)| *number)
    }

    /// Returns true once every shard has committed an entry. Until then, a node may have no log.
    pub fn is_founded(&self) -> bool {
        let all = self.running.status();
        let has_committed = |shard: u16| {
            all.iter().any(|(_, of)| of.shard == ShardId::new(shard) && of.applied.get() > 0)
        };
        (0..self.shards).all(has_committed)
    }

    /// Returns the reason that each halted node failed to start, by machine.
    pub fn halted(&self) -> BTreeMap<u8, String> {
        self.running.lock().halted.clone()
    }

    /// Kills the process of a machine's node. The operating system keeps all writes.
    pub async fn crash(&self, number: u8) {
        self.machines[&number].disk.detach();
        self.take_down(number).await;
    }

    /// Tries to shut down a node gracefully, which may time out without a quorum.
    pub async fn end(&self, number: u8) -> bool {
        let node = self.running.lock().nodes.get(&number).cloned();
        let is_ended = match node {
            Some(node) => timeout(END_WAIT, node.stop()).await.is_ok(),
            None => false,
        };
        self.crash(number).await;
        is_ended
    }

    /// Cuts a machine's power after `operations` more log disk operations, and waits for the cut.
    pub async fn fail_power(&self, number: u8, operations: u32) {
        let Machine { handle, states, disk, .. } = &self.machines[&number];
        disk.fail_power(handle.id(), operations, PARTITION_WAIT).await;
        self.take_down(number).await;
        let (kept, lost) = disk.settle();
        let states_lost = rand::random_bool(0.5) || sim_files::has_skipped_pages(states);
        if states_lost {
            sim_files::lose_unsynced(states).expect("files can be copied");
        }
        let states = if states_lost { "lost" } else { "kept" };
        self.trace.event(format_args!(
            "  n{number} lost power: sectors kept {kept} lost {lost}, unsynced states {states}"
        ));
    }

    /// Kills a node's tasks and waits until their files are closed and safe to modify.
    async fn take_down(&self, number: u8) {
        let machine = &self.machines[&number];
        machine.is_up.store(false, Ordering::Relaxed);
        Handle::current().kill(machine.handle.id());
        let mut running = self.running.lock();
        let (node, log) = (running.nodes.remove(&number), running.logs.remove(&number));
        running.halted.remove(&number);
        drop(running);
        drop((node, log));
        // A killed task is dropped when it is next scheduled.
        sleep(Duration::from_millis(1)).await;
    }

    /// Starts a machine again.
    pub fn restart(&self, number: u8) {
        self.trace.event(format_args!("  n{number} restarts"));
        let machine = &self.machines[&number];
        machine.is_up.store(true, Ordering::Relaxed);
        NetSim::current().unclog_node(machine.handle.id());
        Handle::current().restart(machine.handle.id());
    }

    /// Pauses or resumes a machine.
    pub fn pause(&self, number: u8, is_paused: bool) {
        self.network.links().pause(node_ip(number), is_paused);
        let machine = self.machines[&number].handle.id();
        match is_paused {
            true => Handle::current().pause(machine),
            false => Handle::current().resume(machine),
        }
    }

    /// Cuts or restores the link from one machine to another.
    pub fn cut(&self, from: u8, to: u8, is_cut: bool) {
        self.network.links().cut((node_ip(from), node_ip(to)), is_cut);
        let (from, to) = (self.machines[&from].handle.id(), self.machines[&to].handle.id());
        match is_cut {
            true => NetSim::current().clog_link(from, to),
            false => NetSim::current().unclog_link(from, to),
        }
    }

    /// Stops or resumes the replication of one shard to and from a machine.
    pub fn stall(&self, number: u8, shard: ShardId, is_stalled: bool) {
        let mut links = self.network.links();
        if is_stalled {
            links.stalled.insert((node_ip(number), shard));
        } else {
            links.stalled.remove(&(node_ip(number), shard));
        }
    }

    /// Adds latency to messages from one machine to another.
    pub fn slow_link(&self, from: u8, to: u8, delay: Duration) {
        self.network.links().slow.insert((node_ip(from), node_ip(to)), delay);
    }

    /// Sets how far a machine's clock is ahead of true time, and its drift per `DRIFT_STEP`.
    pub fn set_clock(&self, number: u8, ahead_ms: i64, gains_ms: i64) {
        let Machine { clock, drift, .. } = &self.machines[&number];
        clock.set_ahead(ahead_ms);
        drift.store(gains_ms, Ordering::Relaxed);
    }

    /// Sets the commit latency of a machine's disk.
    pub fn slow_disk(&self, number: u8, commit: Duration) {
        if let Some(log) = self.running.lock().logs.get(&number) {
            log.slow_down(commit);
        }
    }

    /// Sets or clears a fault on a machine's log disk.
    pub fn trouble(&self, number: u8, trouble: Option<Trouble>) {
        self.machines[&number].disk.trouble(trouble);
    }

    /// Makes syncs of a machine's log fail, or succeed again.
    pub fn fail_syncs(&self, number: u8, fault: Option<SyncFault>) {
        self.machines[&number].disk.fail_syncs(fault);
    }

    /// Makes other operations on a machine's log fail, or succeed again.
    pub fn fail_log(&self, number: u8, fault: Option<FileFault>) {
        self.machines[&number].disk.set_fault(fault);
    }

    /// Returns the disk space that a machine's log uses.
    pub fn log_bytes(&self, number: u8) -> u64 {
        self.machines[&number].disk.used_bytes()
    }

    /// Flips bits in a stopped machine's log.
    pub fn rot_log(&self, number: u8, sectors: u32) {
        self.machines[&number].disk.rot(sectors);
    }

    /// Returns the directory that holds a machine's state files.
    pub fn states(&self, number: u8) -> &Path {
        &self.machines[&number].states
    }

    /// Sets whether a machine's clock leaks into function results after its next restart.
    pub fn leak_clock(&self, number: u8, leaks: bool) {
        self.machines[&number].leaks_clock.store(leaks, Ordering::Relaxed);
        self.running.lock().diverging = if leaks { self.node_id(number) } else { None };
    }

    /// Selects the newer or older binary for a machine's next restart.
    pub fn set_upgraded(&self, number: u8, is_newer: bool) {
        self.machines[&number].is_newer.store(is_newer, Ordering::Relaxed);
    }

    /// Returns the status of a machine's replicas.
    pub fn replicas(&self, number: u8) -> Vec<ReplicaStatus> {
        let id = self.node_id(number);
        let status = self.running.status().into_iter().filter(|(node, _)| Some(*node) == id);
        status.map(|(_, status)| status).collect()
    }

    /// Returns the divergent replica's last entry seen to match, and the first one seen to differ.
    pub fn parted(
        &self,
        shard: ShardId,
    ) -> (aspen_core::ids::LogIndex, Option<aspen_core::ids::LogIndex>) {
        lock(&self.watch).parted(shard)
    }

    /// Returns the ID of the node on a machine.
    pub fn node_id(&self, number: u8) -> Option<NodeId> {
        lock(&self.machines[&number].seat).as_ref().map(|identity| identity.node)
    }

    /// Gives machine `number`, which must be down or unused, empty disks and a new node identity.
    pub fn seat(&self, number: u8, node: NodeId, peers: Vec<PeerAddr>) {
        let machine = &self.machines[&number];
        let mut identity = Identity::new(self.id, node, self.shards, node_address(number));
        identity.peers = peers;
        identity.clients = (1..=CLIENTS).map(|number| client_address(number).id).collect();
        machine.erase();
        lock(&self.watch).forget_terms(node);
        *lock(&machine.seat) = Some(identity);
    }

    /// Gives machine `number`, which must be down or unused, empty disks with a new key. From its
    /// next start, it finds its cluster by discovery.
    pub fn declare(&self, number: u8, declared: Declared) {
        if let Some(node) = self.node_id(number) {
            lock(&self.watch).forget_terms(node);
        }
        self.unseat(number);
        let machine = &self.machines[&number];
        machine.erase();
        *lock(&machine.declared) = Some(declared);
    }

    /// Records the ID of a cluster that its nodes have bootstrapped by discovery.
    pub fn set_id(&mut self, id: u128) {
        self.id = id;
    }

    /// Returns the identity of the node on a machine.
    pub fn identity(&self, number: u8) -> Option<Identity> {
        lock(&self.machines[&number].seat).clone()
    }

    /// Removes the node from a stopped machine.
    pub fn unseat(&self, number: u8) {
        *lock(&self.machines[&number].seat) = None;
        *lock(&self.machines[&number].declared) = None;
    }

    /// Copies the key, log and state files of the stopped machine `from` to machine `to`.
    pub fn copy_directory(&self, from: u8, to: u8) {
        let (original, copy) = (&self.machines[&from], &self.machines[&to]);
        copy.disk.copy_from(&original.disk);
        sim_files::copy_directory(&original.states, &copy.states).expect("files can be copied");
        *lock(&copy.seat) = lock(&original.seat).clone();
        self.set_port(to, socket_of(&node_address(to)).port());
    }

    /// Returns a copy of a stopped machine's log, along with its state files.
    pub fn recovery_source(&self, number: u8) -> aspen_node::RecoverySource {
        let Machine { disk, seat, states, .. } = &self.machines[&number];
        let identity = lock(seat).clone().expect("the machine has a node");
        let log = disk.duplicate().open_log(identity.store());
        aspen_node::RecoverySource::new(identity, log.expect("the log opens"), states.clone())
    }

    /// Sets the port that a node listens on after its next restart, and returns the address.
    pub fn set_port(&self, number: u8, port: u16) -> PeerAddr {
        let mut socket = socket_of(&node_address(number));
        socket.set_port(port);
        let mut seat = lock(&self.machines[&number].seat);
        let identity = seat.as_mut().expect("the machine has a node");
        identity.address.addr = socket.into();
        identity.address
    }

    /// Returns the newest placement map known to any running node.
    pub fn map(&self) -> Arc<aspen_node::PlacementMap> {
        let maps = self.nodes().into_iter().map(|node| node.map());
        maps.max_by_key(|map| map.epoch).unwrap_or_default()
    }

    /// Returns the number of shards, including those that a reshard is filling or has emptied.
    pub fn groups(&self) -> u16 {
        self.shards.max(self.map().placement.shards.len() as u16)
    }

    /// Returns the number of keys in one replica of each shard.
    pub fn stored_keys(&self) -> u64 {
        let keys = self.running.status().into_iter().map(|(_, it)| (it.shard, it.keys));
        BTreeMap::from_iter(keys).values().sum()
    }

    /// Waits until every node has applied the same entries, and checks that their results match.
    pub async fn converge(&self) {
        let equal = async {
            loop {
                let (status, map) = (self.running.status(), self.map());
                let placed: usize = map.placement.shards.iter().map(|it| it.now.len()).sum();
                let is_whole = map.epoch > 0 && map.placement.is_settled();
                if is_whole && status.len() == placed && is_equal(&status) {
                    return status;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let Ok(equal) = timeout(CONVERGE_WAIT, equal).await else {
            let (status, map, halted) = (self.running.status(), self.map(), self.halted());
            panic!("replicas did not converge: {status:#?} {map:?} {halted:?}");
        };
        for (id, status) in equal {
            let ReplicaStatus { shard, applied, snapshot, revision, digest, keys, .. } = status;
            self.trace.event(format_args!(
                "{id} {shard} {applied} {revision} {keys} keys, snapshot {snapshot}, digest \
                 {digest}"
            ));
        }
    }

    /// Returns the running nodes.
    pub fn nodes(&self) -> Vec<Arc<ShardedRaftNode>> {
        self.running.lock().nodes.values().cloned().collect()
    }

    /// Stops every node gracefully, then its machine.
    pub async fn stop(self) {
        self.looker.abort();
        self.drifter.abort();
        for number in self.seated() {
            let node = self.running.lock().nodes.remove(&number);
            let node = node.unwrap_or_else(|| panic!("n{number} must be running at the end"));
            let stopped = timeout(STOP_WAIT, node.stop()).await;
            stopped.unwrap_or_else(|_| panic!("n{number} did not stop"));
            self.running.lock().logs.remove(&number);
            Handle::current().kill(self.machines[&number].handle.id());
        }
        // A killed machine's tasks exit and close their files when they are next scheduled.
        sleep(POLL_INTERVAL).await;
        self.trace.event("all nodes are stopped");
    }
}

impl Machine {
    fn erase(&self) {
        self.disk.replace();
        if self.states.exists() {
            fs::remove_dir_all(&self.states).expect("the directory can be deleted");
        }
        sim_files::lose_all(&self.states).expect("the copies can be deleted");
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
