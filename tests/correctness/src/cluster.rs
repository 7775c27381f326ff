//! Five `aspen node` processes, each with its own network namespace, disk and clock.
//!
//! Guarantees that a node that exits on its own fails the next health check. Out of scope: deciding
//! which faults to inject (`faults.rs`).

use std::cell::OnceCell;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use aspen_client::{Client, NodeId, NodeStatus, Options, Ticket};
use aspen_testbed::Testbed;
use aspen_tests::small_disk::SmallDisk;
use rustix::process::{Pid, Signal, kill_process};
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

pub struct Cluster<'a> {
    pub network: &'a Testbed,
    pub nodes: Vec<Node>,
    binary: PathBuf,
    bug: Option<&'static str>,
    directory: PathBuf,
    last_id: u64,
    first_ticket: OnceCell<Ticket>,
}

pub struct Node {
    pub id: NodeId,
    pub disk: SmallDisk,
    process: Option<Child>,
}

/// A client whose sockets and threads are on one host.
pub struct Connection {
    pub client: Client,
    pub runtime: Runtime,
}

impl<'a> Cluster<'a> {
    pub fn bootstrap(
        network: &'a Testbed,
        binary: &Path,
        bug: Option<&'static str>,
        directory: &Path,
    ) -> Result<Self> {
        let (binary, directory) = (binary.canonicalize()?, directory.canonicalize()?);
        let mut cluster = Cluster {
            network,
            nodes: vec![],
            binary,
            bug,
            directory,
            last_id: 0,
            first_ticket: OnceCell::new(),
        };
        for host in 0..NODES {
            fs::create_dir(cluster.path(host, "disk"))?;
            let disk = SmallDisk::mount(&cluster.path(host, "disk"), DISK_MEGABYTES)?;
            cluster.nodes.push(Node { id: NodeId::new(0), disk, process: None });
            cluster.set_clock(host, 0)?;
            let init = ["--init", &format!("--shards={SHARDS}"), &format!("--replicas={REPLICAS}")];
            if host == 0 { cluster.create(host, &init)? } else { cluster.join(host, &[])? }
        }
        Ok(cluster)
    }

    /// Starts a new member on a host that has no data.
    pub fn join(&mut self, host: usize, arguments: &[&str]) -> Result<()> {
        let join = format!("--join={}", self.directory.join("ticket").display());
        self.create(host, &[&[join.as_str()], arguments].concat())
    }

    fn create(&mut self, host: usize, arguments: &[&str]) -> Result<()> {
        self.last_id += 1;
        self.nodes[host].id = NodeId::new(self.last_id);
        let listen = format!("--listen={}:4001", self.network.address(host));
        self.start(host, &[&[listen.as_str()], arguments].concat())?;
        let ticket = eventually("a node to join", || {
            self.running(host).map(drop).and_then(|()| self.ticket())
        })?;
        Ok(fs::write(self.directory.join("ticket"), ticket.to_string())?)
    }

    /// Returns a ticket that names all nodes. Each node's own ticket names it first.
    fn ticket(&self) -> Result<Ticket> {
        let read = |host| Ok(fs::read_to_string(self.path(host, "disk/data/ticket"))?.parse()?);
        let tickets = (0..self.nodes.len()).map(read).collect::<Result<Vec<Ticket>>>()?;
        let nodes = tickets.iter().map(|ticket| ticket.nodes()[0]).collect();
        // Only the bootstrap node's secret stays valid after its node is removed.
        let first = self.first_ticket.get_or_init(|| tickets[0].clone());
        Ok(Ticket::new(first.cluster(), nodes, first.secret().cloned())?)
    }

    pub fn start(&mut self, host: usize, arguments: &[&str]) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.path(host, "log"))?;
        let mut command = self.network.command(host, &self.binary);
        command.args(["node", "--data"]).arg(self.path(host, "disk/data")).args(arguments);
        command.env("RUST_LOG", "error,aspen=info");
        command.envs(self.bug.map(|bug| ("ASPEN_INJECTED_BUG", bug)));
        command.env("LD_PRELOAD", system::faketime()?);
        command.env("FAKETIME_TIMESTAMP_FILE", self.path(host, "clock"));
        let options = ["FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"];
        command.envs(options.map(|name| (name, "1")));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        system::kill_with_parent(&mut command);
        self.nodes[host].process = Some(command.spawn()?);
        Ok(())
    }

    /// Sends a signal. Fails if the node has exited.
    pub fn signal(&mut self, host: usize, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(self.running(host)?), signal)?)
    }

    fn running(&mut self, host: usize) -> Result<&mut Child> {
        let child = self.nodes[host].process.as_mut().ok_or("the node was not started")?;
        match child.try_wait()? {
            Some(status) => Err(format!("a node exited ({status}); see host{host}.log").into()),
            None => Ok(child),
        }
    }

    pub fn kill(&mut self, hosts: &[usize]) -> Result<()> {
        hosts.iter().try_for_each(|host| self.signal(*host, Signal::KILL))?;
        hosts.iter().for_each(|host| self.nodes[*host].stop());
        Ok(())
    }

    /// Kills a node and deletes its data.
    pub fn destroy(&mut self, host: usize) -> Result<()> {
        self.kill(&[host])?;
        Ok(fs::remove_dir_all(self.path(host, "disk/data"))?)
    }

    /// Offsets the wall clock that the node's process sees.
    pub fn set_clock(&self, host: usize, seconds: i64) -> Result<()> {
        fs::write(self.path(host, "clock.new"), format!("{seconds:+}\n"))?;
        Ok(fs::rename(self.path(host, "clock.new"), self.path(host, "clock"))?)
    }

    /// Runs `aspen cluster` with these arguments.
    pub fn administer(&self, arguments: &[&str]) -> Result<String> {
        let mut command = self.network.command(OPERATOR, &self.binary);
        command.arg("--connect").arg(self.directory.join("ticket"));
        command.arg(format!("--timeout={}s", PATIENCE.as_secs()));
        system::output(command.arg("cluster").args(arguments))
    }

    pub fn connect(&self, host: usize, options: Options) -> Result<Connection> {
        let ticket = self.ticket()?;
        self.network.run(host, || {
            let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let client = runtime.block_on(Client::connect_with(&ticket, options))?;
            Ok(Connection { client, runtime })
        })?
    }

    /// Succeeds if all nodes respond, no replica has failed or is moving, and all know a leader.
    pub fn health(&mut self, operator: &Connection) -> Result<Vec<NodeStatus>> {
        (0..NODES).try_for_each(|host| self.running(host).map(drop))?;
        let placement = operator.runtime.block_on(operator.client.admin().cluster())?.placement;
        if !placement.is_settled() || placement.nodes.len() != NODES {
            return Err(format!("the placement is not settled\n{placement:?}").into());
        }
        let all = operator.status();
        let replicas: Vec<_> = all.iter().flat_map(|node| &node.shards).collect();
        let is_complete = all.len() == NODES && replicas.len() == REPLICAS * usize::from(SHARDS);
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
            let log = fs::read_to_string(self.path(host, "log"))?;
            if let Some(line) = log.lines().find(|line| line.contains("panicked")) {
                return Err(format!("host{host}.log: {line}").into());
            }
        }
        Ok("no panics".into())
    }

    /// Stops the nodes and copies their data out of memory, for debugging.
    pub fn save_data(&mut self) -> Result<()> {
        self.nodes.iter_mut().for_each(Node::stop);
        (0..NODES).try_for_each(|host| {
            let paths = [self.path(host, "disk"), self.path(host, "saved")];
            system::output(Command::new("cp").arg("-a").args(paths)).map(drop)
        })
    }

    fn path(&self, host: usize, suffix: &str) -> PathBuf {
        self.directory.join(format!("host{host}.{suffix}"))
    }
}

impl Node {
    fn stop(&mut self) {
        if let Some(mut child) = self.process.take() {
            // The process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop();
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
