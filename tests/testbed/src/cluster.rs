//! A cluster with one `aspen node` process per node, started as an operator would start it.
//!
//! ```text
//! ticket          names all nodes
//! node-0/data     a data directory; a test may mount a disk on node-0
//! node-0.log      that node's standard error, across restarts
//! ```
//!
//! Nodes are numbered from 0, so node N has the ID N + 1 until it is replaced. Guarantees that the
//! nodes are killed on drop, and that killing a node fails if it has exited on its own.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use aspen_client::Ticket;
use rustix::process::Signal;
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::network::{Network, Uplink};
use crate::process::{Process, output, read_text, wait_for};

pub struct Cluster {
    /// Adjusts the command of a node before each start.
    pub configure: Box<Configure>,
    binary: PathBuf,
    nodes: Vec<Option<Process>>,
    network: Option<Arc<Network>>,
    loopback: Ipv4Addr,
    directory: PathBuf,
    _temporary: TempDir,
}

type Configure = dyn Fn(usize, &mut Command) + Send + Sync;

impl Cluster {
    /// Prepares a cluster on loopback, in a temporary directory. Starts no node.
    pub fn new(binary: impl AsRef<Path>, nodes: usize) -> io::Result<Cluster> {
        let temporary = tempfile::tempdir()?;
        // With its own address, a stopped node cannot lose its port to another cluster. Only Linux
        // routes all of 127.0.0.0/8.
        let [b, c, d] = [(); 3].map(|()| rand::random_range(64..255));
        let is_linux = cfg!(target_os = "linux");
        Ok(Cluster {
            configure: Box::new(|_, _| ()),
            binary: std::path::absolute(binary)?,
            nodes: (0..nodes).map(|_| None).collect(),
            network: None,
            loopback: if is_linux { Ipv4Addr::new(127, b, c, d) } else { Ipv4Addr::LOCALHOST },
            directory: temporary.path().into(),
            _temporary: temporary,
        })
    }

    /// Like [`Self::new`], but node N runs on host N of an emulated network. Three more hosts
    /// follow: two for clients, and the operator's, on which commands run.
    pub fn on_network(binary: impl AsRef<Path>, uplinks: &[Uplink]) -> io::Result<Cluster> {
        let mut cluster = Cluster::new(binary, uplinks.len())?;
        cluster.network = Some(Arc::new(Network::new(&[uplinks, &[Uplink::Public; 3]].concat())?));
        Ok(cluster)
    }

    /// Uses an existing directory, which is not deleted with the cluster.
    pub fn in_directory(mut self, directory: &Path) -> io::Result<Cluster> {
        self.directory = directory.canonicalize()?;
        Ok(self)
    }

    /// Returns the network of a cluster that was created with [`Self::on_network`].
    pub fn network(&self) -> Arc<Network> {
        self.network.clone().expect("the cluster is on an emulated network")
    }

    /// Returns the first of the two client hosts.
    pub fn client_host(&self) -> usize {
        self.nodes.len()
    }

    pub fn operator_host(&self) -> usize {
        self.nodes.len() + 2
    }

    /// Sets the round-trip time between all hosts except the operator's, which has no delay.
    pub fn set_round_trip(&self, time: Duration) {
        let between = |_, to| if to == self.operator_host() { Duration::ZERO } else { time };
        self.network().set_round_trips(between);
    }

    /// Creates a cluster with a replica of each shard on every node. Waits until every node votes
    /// and the leaders are balanced.
    pub fn bootstrap(&mut self, shards: usize) -> io::Result<()> {
        let nodes = self.nodes.len();
        self.init(shards, nodes)?;
        (1..nodes).try_for_each(|node| self.join(node, &[]))?;
        wait_for("balanced leaders", || {
            let placement = self.command(&["cluster", "status", "--json"]).output()?;
            let placement: Json = serde_json::from_slice(&placement.stdout).unwrap_or_default();
            let voters = |replica: &Json| {
                let members = replica["replicas"].as_array().into_iter().flatten();
                members.filter(|member| member["voter"] == true).count()
            };
            let mut leaders = self.replicas()?;
            leaders.retain(|replica| replica["role"] == "leader" && voters(replica) == nodes);
            let led = |node| leaders.iter().filter(|replica| replica["node"] == node).count();
            let share = shards / nodes..=shards.div_ceil(nodes);
            let is_balanced = (1..=nodes).all(|node| share.contains(&led(node)));
            Ok(placement["settled"] == true && leaders.len() == shards && is_balanced)
        })
    }

    /// Creates the cluster on node 0.
    pub fn init(&mut self, shards: usize, replicas: usize) -> io::Result<()> {
        self.create(
            0,
            &["--init", &format!("--shards={shards}"), &format!("--replicas={replicas}")],
        )
    }

    /// Adds a node that has no data.
    pub fn join(&mut self, node: usize, arguments: &[&str]) -> io::Result<()> {
        let join = format!("--join={}", self.path("ticket").display());
        self.create(node, &[&[join.as_str()], arguments].concat())
    }

    /// Starts a stopped node, without waiting until it is ready.
    pub fn restart(&mut self, node: usize) -> io::Result<()> {
        self.spawn(node, &[])
    }

    /// Returns the process of a node that has been started.
    pub fn node(&mut self, node: usize) -> io::Result<&mut Process> {
        self.nodes[node].as_mut().ok_or_else(|| io::Error::other(format!("node {node} is stopped")))
    }

    /// Kills these nodes at the same time, with SIGKILL.
    pub fn kill(&mut self, nodes: &[usize]) -> io::Result<()> {
        nodes.iter().try_for_each(|node| self.node(*node)?.signal(Signal::KILL))?;
        nodes.iter().for_each(|node| self.discard(*node));
        Ok(())
    }

    /// Kills a node that may already have exited.
    pub fn discard(&mut self, node: usize) {
        self.nodes[node] = None;
    }

    /// Shuts the running nodes down gracefully.
    pub fn stop(&mut self) -> io::Result<()> {
        self.nodes.iter_mut().filter_map(Option::take).try_for_each(|mut node| node.stop())
    }

    pub fn process_ids(&self) -> Vec<u32> {
        self.nodes.iter().flatten().map(Process::id).collect()
    }

    /// Returns a path in the cluster's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns the parent of a node's data directory.
    pub fn disk(&self, node: usize) -> PathBuf {
        self.path(&format!("node-{node}"))
    }

    /// Returns a node's standard error across all restarts.
    pub fn log(&self, node: usize) -> String {
        read_text(&self.disk(node).with_extension("log"))
    }

    /// Returns a ticket that lists the nodes in order.
    pub fn ticket(&self) -> io::Result<Ticket> {
        read_ticket(&self.path("ticket"))
    }

    /// Returns an `aspen` command that connects to the cluster.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_on(self.operator_host(), arguments)
    }

    /// Like [`Self::command`], on another host.
    pub fn command_on(&self, host: usize, arguments: &[&str]) -> Command {
        let mut command = self.aspen(host);
        command.arg("--connect").arg(self.path("ticket")).args(arguments);
        command
    }

    /// Returns the output of a command that must succeed.
    pub fn run(&self, arguments: &[&str]) -> io::Result<String> {
        output(&mut self.command(arguments))
    }

    /// Writes `count` values of `bytes` bytes each.
    pub fn import(&self, count: usize, bytes: usize) -> io::Result<()> {
        let file = self.path("import.json");
        let value = "v".repeat(bytes);
        let line = |key| format!("{{\"key\":\"import/{key}\",\"value\":\"{value}\"}}\n");
        std::fs::write(&file, (0..count).map(line).collect::<String>())?;
        self.run(&["data", "import", &file.to_string_lossy()]).map(drop)
    }

    /// Returns the replicas that `aspen status --json` lists, even if the cluster has problems.
    pub fn replicas(&self) -> io::Result<Vec<Json>> {
        let output = self.command(&["status", "--json"]).output()?;
        let mut replicas: Vec<Json> = serde_json::from_slice(&output.stdout).unwrap_or_default();
        replicas.retain(|replica| replica["term"].is_u64());
        Ok(replicas)
    }

    /// Returns the sum of the terms of all Raft groups, which every election increases.
    pub fn terms(&self) -> io::Result<u64> {
        let mut terms = BTreeMap::new();
        for replica in self.replicas()? {
            let term = terms.entry(replica["shard"].as_u64()).or_insert(None);
            *term = replica["term"].as_u64().max(*term);
            let system = terms.entry(None).or_insert(None);
            *system = replica["system_term"].as_u64().max(*system);
        }
        let sum = terms.into_values().flatten().reduce(|sum, term| sum + term);
        sum.ok_or_else(|| io::Error::other("no node reports its status"))
    }

    /// Returns the node that leads shard 0.
    pub fn leader(&self) -> io::Result<usize> {
        let leads = |replica: &Json| replica["shard"] == 0 && replica["role"] == "leader";
        let node = self.replicas()?.into_iter().find(leads).and_then(|it| it["node"].as_u64());
        node.map(|node| node as usize - 1).ok_or_else(|| io::Error::other("shard 0 has no leader"))
    }

    /// Waits until all replicas of each shard have applied the same entries. Fails if one of them
    /// has failed or has a different digest.
    pub fn wait_for_equal_replicas(&self) -> io::Result<()> {
        let mut all = vec![];
        let caught_up = wait_for("the replicas to catch up", || {
            all = self.replicas()?;
            let same = |a: &Json, b: &Json| a["shard"] == b["shard"] && a["last"] == b["applied"];
            let is_current = |a| all.iter().filter(|b| same(a, b)).count() == self.nodes.len();
            Ok(!all.is_empty() && all.iter().all(is_current))
        });
        caught_up.map_err(|error| io::Error::other(format!("{error}: {all:?}")))?;
        let differ = |a: &Json, b: &Json| a["shard"] == b["shard"] && a["digest"] != b["digest"];
        if all.iter().any(|a| !a["failed"].is_null() || all.iter().any(|b| differ(a, b))) {
            return Err(io::Error::other(format!("the replicas differ: {all:?}")));
        }
        Ok(())
    }

    fn create(&mut self, node: usize, arguments: &[&str]) -> io::Result<()> {
        let address = self.network.as_ref().map_or(self.loopback, |network| network.address(node));
        let listen = format!("--listen={address}:0");
        self.spawn(node, &[&[listen.as_str()], arguments].concat())?;
        self.node(node)?.wait_until_ready()?;
        // Each node's own ticket names it first. Only the bootstrap node's secret stays valid after
        // its node is removed.
        let own = |node| read_ticket(&self.disk(node).join("data/ticket"));
        let nodes = (0..self.nodes.len()).flat_map(own).map(|ticket| ticket.nodes()[0]).collect();
        let first = self.ticket().or_else(|_| own(0))?;
        let ticket = Ticket::new(first.cluster(), nodes, first.secret().cloned());
        fs::write(self.path("ticket"), ticket.map_err(io::Error::other)?.to_string())
    }

    fn spawn(&mut self, node: usize, arguments: &[&str]) -> io::Result<()> {
        self.discard(node);
        fs::create_dir_all(self.disk(node))?;
        let mut command = self.aspen(node);
        command.args(["node", "--data"]).arg(self.disk(node).join("data")).args(arguments);
        (self.configure)(node, &mut command);
        let log = self.disk(node).with_extension("log");
        self.nodes[node] = Some(Process::spawn(&mut command, Some(&log))?);
        Ok(())
    }

    fn aspen(&self, host: usize) -> Command {
        match &self.network {
            Some(network) => network.command(host, &self.binary),
            None => Command::new(&self.binary),
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            (0..self.nodes.len()).for_each(|node| eprintln!("node {node}:\n{}", self.log(node)));
        }
    }
}

fn read_ticket(path: &Path) -> io::Result<Ticket> {
    fs::read_to_string(path)?.parse().map_err(io::Error::other)
}
