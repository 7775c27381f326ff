//! The hosts of five nodes, each with its own network namespace, disk and clock.
//!
//! Guarantees that a node that exits on its own fails the next health check. Out of scope: deciding
//! which faults to inject (`faults.rs`).

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use aspen_client::{Client, NodeId, NodeStatus, Options};
use aspen_testbed::{Cluster, SmallDisk, output};
use tokio::runtime::{Builder, Runtime};

use crate::check::Result;
use crate::system;

/// The nodes are on the first hosts.
pub const NODES: usize = 5;
/// The host of the clients that stay with the majority in a partition.
pub const MAJORITY_CLIENTS: usize = NODES;
/// The host of the clients that are cut off together with the minority.
pub const MINORITY_CLIENTS: usize = NODES + 1;
/// The host that observes and administers the nodes. It is never partitioned.
pub const OPERATOR: usize = NODES + 2;
pub const SHARDS: u16 = 4;
pub const REPLICAS: usize = 3;
pub const DISK_MEGABYTES: u32 = 2048;
/// Shorter than a fault, so that requests end with unknown outcomes.
pub const TIMEOUT: Duration = Duration::from_secs(4);
/// The longest wait for anything that must happen eventually.
pub const PATIENCE: Duration = Duration::from_secs(90);

pub struct Hosts {
    pub processes: Cluster,
    pub nodes: Vec<Node>,
    last_id: u64,
}

pub struct Node {
    pub id: NodeId,
    pub disk: SmallDisk,
}

/// A client whose sockets and threads are on one host.
pub struct Connection {
    pub client: Client,
    pub runtime: Runtime,
}

impl Hosts {
    pub fn bootstrap(mut processes: Cluster, bug: Option<&'static str>) -> Result<Self> {
        let faketime = system::faketime()?;
        let disks = Vec::from_iter((0..NODES).map(|host| processes.disk(host)));
        processes.configure = Box::new(move |host, command| {
            command.envs(bug.map(|bug| ("ASPEN_INJECTED_BUG", bug)));
            // Serial and parallel replicas must agree, and so must reads by quorum and by lease.
            command.args(["--apply-threads", ["1", "2", "16"][host % 3]]);
            if host % 2 == 1 {
                command.arg("--lease-reads");
            }
            command.env("LD_PRELOAD", &faketime);
            command.env("FAKETIME_TIMESTAMP_FILE", disks[host].with_extension("clock"));
            let flags = ["FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"];
            command.envs(flags.map(|name| (name, "1")));
            system::kill_with_parent(command);
        });
        let mut hosts = Hosts { processes, nodes: vec![], last_id: 1 };
        for host in 0..NODES {
            fs::create_dir(hosts.processes.disk(host))?;
            let disk = SmallDisk::mount(&hosts.processes.disk(host), DISK_MEGABYTES)?;
            hosts.nodes.push(Node { id: NodeId::new(1), disk });
            hosts.set_clock(host, 0)?;
        }
        hosts.processes.init(SHARDS.into(), REPLICAS)?;
        (1..NODES).try_for_each(|host| hosts.join(host, &[]))?;
        Ok(hosts)
    }

    /// Starts a new member on a host that has no data.
    pub fn join(&mut self, host: usize, arguments: &[&str]) -> Result<()> {
        self.last_id += 1;
        self.nodes[host].id = NodeId::new(self.last_id);
        Ok(self.processes.join(host, arguments)?)
    }

    /// Kills a node and deletes its data.
    pub fn destroy(&mut self, host: usize) -> Result<()> {
        self.processes.kill(&[host])?;
        Ok(fs::remove_dir_all(self.processes.disk(host).join("data"))?)
    }

    /// Offsets the wall clock that the node's process sees.
    pub fn set_clock(&self, host: usize, seconds: i64) -> Result<()> {
        let [new, clock] = ["new", "clock"].map(|it| self.processes.disk(host).with_extension(it));
        fs::write(&new, format!("{seconds:+}\n"))?;
        Ok(fs::rename(new, clock)?)
    }

    /// Runs `aspen cluster` with these arguments.
    pub fn administer(&self, arguments: &[&str]) -> Result<String> {
        let timeout = format!("--timeout={}s", PATIENCE.as_secs());
        Ok(self.processes.run(&[&[&timeout, "cluster"], arguments].concat())?)
    }

    pub fn connect(&self, host: usize, options: Options) -> Result<Connection> {
        let ticket = self.processes.ticket()?;
        self.processes.network().run(host, || {
            let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let client = runtime.block_on(Client::connect_with(&ticket, options))?;
            Ok(Connection { client, runtime })
        })?
    }

    /// Succeeds if all nodes respond, no replica has failed or is moving, and all know a leader.
    pub fn health(&mut self, operator: &Connection) -> Result<Vec<NodeStatus>> {
        (0..NODES).try_for_each(|host| self.processes.node(host)?.check_running())?;
        let placement = operator.runtime.block_on(operator.client.admin().cluster())?.placement;
        if !placement.is_settled() || placement.nodes.len() != NODES {
            return Err(format!("the placement is not settled\n{placement:?}").into());
        }
        let all = operator.status();
        let replicas: Vec<_> = all.iter().flat_map(|node| &node.shards).collect();
        let is_complete = all.len() == NODES && replicas.len() == REPLICAS * placement.shards.len();
        let mut groups = replicas.into_iter().chain(all.iter().flat_map(|it| it.system.as_deref()));
        let is_serving =
            groups.all(|it| it.leader.is_some() && it.failed.is_none() && it.warning.is_none());
        if !is_complete || !is_serving || all.iter().any(|node| node.clock_ahead_ms != 0) {
            return Err(format!("the nodes are not healthy\n{all:?}").into());
        }
        Ok(all)
    }

    /// Fails if a node has logged a panic, which a later restart could otherwise hide.
    pub fn find_panics(&self) -> Result<String> {
        for host in 0..NODES {
            let log = self.processes.log(host);
            if let Some(line) = log.lines().find(|line| line.contains("panicked")) {
                return Err(format!("node-{host}.log: {line}").into());
            }
        }
        Ok("no panics".into())
    }

    /// Stops the nodes and copies their data out of memory, for debugging.
    pub fn save_data(&mut self) -> Result<()> {
        (0..NODES).for_each(|host| self.processes.discard(host));
        for disk in (0..NODES).map(|host| self.processes.disk(host)) {
            output(Command::new("cp").arg("-a").arg(&disk).arg(disk.with_extension("saved")))?;
        }
        Ok(())
    }
}

impl Connection {
    /// Returns the status of the nodes that respond.
    pub fn status(&self) -> Vec<NodeStatus> {
        let all = self.runtime.block_on(self.client.admin().status());
        all.into_iter().filter_map(|(_, status)| status.ok()).collect()
    }
}

/// Repeats `attempt` until it succeeds, for at most [`PATIENCE`].
pub fn eventually<T>(subject: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let end = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            Err(_) if Instant::now() < end => std::thread::sleep(Duration::from_millis(250)),
            Err(error) => return Err(format!("timed out waiting for {subject}: {error}").into()),
            done => return done,
        }
    }
}
