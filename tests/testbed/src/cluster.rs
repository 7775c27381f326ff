//! Three `aspen node` processes and two client hosts on a testbed.
//!
//! The cluster is driven through the command line alone, so that builds with different protocols
//! can be compared. Guarantees that the nodes are killed on drop.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value as Json;
use tempfile::TempDir;

use crate::{Testbed, Uplink};

/// The number of nodes. Host N runs the node whose ID is N + 1.
pub const NODES: usize = 3;
/// A host that is as far from each node as the nodes are from each other.
pub const FAR_CLIENT: usize = NODES;
/// A host without delay to any node.
pub const NEAR_CLIENT: usize = NODES + 1;

const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub struct Cluster {
    pub network: Testbed,
    /// Extra arguments of `aspen node`.
    pub node_options: Vec<String>,
    binary: PathBuf,
    nodes: [Option<Child>; NODES],
    directory: TempDir,
}

impl Cluster {
    /// Creates the network, but starts no node. Fails like [`Testbed::new`].
    pub fn new(binary: impl AsRef<Path>, uplinks: [Uplink; NODES]) -> io::Result<Cluster> {
        Ok(Cluster {
            network: Testbed::new(&[&uplinks[..], &[Uplink::Public; 2]].concat())?,
            node_options: vec![],
            binary: binary.as_ref().to_path_buf(),
            nodes: Default::default(),
            directory: tempfile::tempdir()?,
        })
    }

    /// Sets the round-trip time between all hosts except [`NEAR_CLIENT`].
    pub fn set_round_trip(&self, time: Duration) {
        self.network.set_round_trips(|_, to| if to == NEAR_CLIENT { Duration::ZERO } else { time });
    }

    /// Bootstraps the cluster, and waits until every node votes and the leaders are balanced.
    pub fn bootstrap(&mut self, shards: usize) -> io::Result<()> {
        let (count, ticket) = (shards.to_string(), self.path("0/ticket").display().to_string());
        for node in 0..NODES {
            let listen = format!("--listen={}:4001", self.network.address(node));
            match node {
                0 => self.start(node, &["--init", "--shards", &count, &listen])?,
                _ => self.start(node, &["--join", &ticket, &listen])?,
            }
            wait_for("a node to join", || Ok(self.path(&format!("{node}/ticket")).exists()))?;
        }
        wait_for("balanced leaders", || {
            let voters = |replica: &Json| {
                let members = replica["replicas"].as_array().into_iter().flatten();
                members.filter(|member| member["voter"] == true).count()
            };
            let mut leaders = self.replicas()?;
            leaders.retain(|replica| replica["role"] == "leader" && voters(replica) == NODES);
            let led = |node| leaders.iter().filter(|replica| replica["node"] == node).count();
            let share = shards / NODES..=shards.div_ceil(NODES);
            Ok(leaders.len() == shards && (1..=NODES).all(|node| share.contains(&led(node))))
        })
    }

    /// Starts a node without waiting for it.
    pub fn start(&mut self, node: usize, arguments: &[&str]) -> io::Result<()> {
        self.kill(node);
        let log = File::options().create(true).append(true).open(self.path("log"))?;
        let mut command = self.network.command(node, &self.binary);
        command.args(["node", "--data"]).arg(self.path(&node.to_string()));
        command.args(arguments).args(&self.node_options);
        self.nodes[node] = Some(command.stdout(Stdio::null()).stderr(log).spawn()?);
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            // The process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Returns a path in a directory that is deleted with the cluster.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn ticket(&self) -> io::Result<String> {
        std::fs::read_to_string(self.path("0/ticket"))
    }

    /// Runs `aspen` on a host and returns its standard output. A nonzero exit code is an error.
    pub fn run(&self, host: usize, arguments: &[&str]) -> io::Result<String> {
        let output = self.command(host, arguments).output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(text);
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("aspen {}: {text}{errors}", arguments.join(" "))))
    }

    /// Writes `count` values of `bytes` bytes each.
    pub fn import(&self, count: usize, bytes: usize) -> io::Result<()> {
        let (file, value) = (self.path("import.json"), "v".repeat(bytes));
        let line = |key| format!("{{\"key\":\"import/{key}\",\"value\":\"{value}\"}}\n");
        std::fs::write(&file, (0..count).map(line).collect::<String>())?;
        self.run(NEAR_CLIENT, &["data", "import", &file.to_string_lossy()]).map(drop)
    }

    /// Returns the replicas that `aspen status --json` lists, even if the cluster has problems.
    pub fn replicas(&self) -> io::Result<Vec<Json>> {
        let output = self.command(NEAR_CLIENT, &["status", "--json"]).output()?;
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

    /// Returns the host of shard 0's leader.
    pub fn leader(&self) -> io::Result<usize> {
        let leads = |replica: &Json| replica["shard"] == 0 && replica["role"] == "leader";
        let node = self.replicas()?.into_iter().find(leads).and_then(|it| it["node"].as_u64());
        node.map(|node| node as usize - 1).ok_or_else(|| io::Error::other("shard 0 has no leader"))
    }

    /// Waits until all replicas of each shard have applied the same entries.
    pub fn wait_for_replicas(&self) -> io::Result<()> {
        wait_for("the replicas to catch up", || {
            let all = self.replicas()?;
            let same = |a: &Json, b: &Json| a["shard"] == b["shard"] && a["last"] == b["applied"];
            let is_current = |a| all.iter().filter(|b| same(a, b)).count() == NODES;
            Ok(!all.is_empty() && all.iter().all(is_current))
        })
    }

    fn command(&self, host: usize, arguments: &[&str]) -> Command {
        let mut command = self.network.command(host, &self.binary);
        command.arg("--connect").arg(self.path("0/ticket")).args(arguments);
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..NODES).for_each(|node| self.kill(node));
        // By default, nodes log only errors.
        eprint!("{}", std::fs::read_to_string(self.path("log")).unwrap_or_default());
    }
}

/// Polls until `condition` holds. Fails with `TimedOut` after two minutes.
pub fn wait_for(subject: &str, mut condition: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    let end = Instant::now() + PATIENCE;
    while !condition()? {
        if Instant::now() >= end {
            let message = format!("timed out waiting for {subject}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
