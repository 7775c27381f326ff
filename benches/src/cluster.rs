//! A cluster with one `aspen node` process per node, as in production.
//!
//! Guarantees that no process outlives the cluster. CPU time is reported per thread: network and
//! consensus, log, apply, flush.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use aspen_client::{Client, ShardId};
use aspen_node::Timing;
use aspen_server::dev::DevCluster;
use tokio::runtime::Runtime;
use tokio_real as tokio;

use crate::cpu;
use crate::dev::aspen;
use crate::failure::Failure;

/// Maximum time to wait for the nodes to shut down.
const STOP_WAIT: Duration = Duration::from_secs(60);

/// A running cluster, killed on drop.
pub struct Cluster {
    directory: PathBuf,
    nodes: Vec<Node>,
}

/// A node's process and its output pipe. The node would exit if the pipe were closed.
struct Node {
    child: Child,
    _output: BufReader<ChildStdout>,
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Node {
    /// If `filter` is set, the node logs to a file next to its directory.
    fn start(directory: &Path, filter: Option<&str>) -> Result<Node, Failure> {
        let mut command = Command::new(aspen()?);
        command.arg("node").arg("--data").arg(directory).stdout(Stdio::piped());
        if let Some(filter) = filter {
            command.args(["--log", filter]).stderr(File::create(directory.with_extension("log"))?);
        }
        let mut child = command.spawn()?;
        let mut output = BufReader::new(child.stdout.take().ok_or("no output")?);
        let mut line = String::new();
        output.read_line(&mut line)?;
        let node = Node { child, _output: output };
        if line.starts_with("ready") { Ok(node) } else { Err("a node did not become ready".into()) }
    }
}

impl Cluster {
    /// Starts `nodes` nodes with `shards` shards in `directory`.
    pub fn start(directory: &Path, nodes: u16, shards: u16) -> Result<Cluster, Failure> {
        Self::start_logging(directory, nodes, shards, None)
    }

    /// Like [`Self::start`], but records events that match `filter` in [`Self::log`].
    pub fn start_logging(
        directory: &Path,
        nodes: u16,
        shards: u16,
        filter: Option<&'static str>,
    ) -> Result<Cluster, Failure> {
        let maker = Runtime::new()?;
        let made = DevCluster::start(directory, Some(nodes), Some(shards), None, Timing::default());
        let made = maker.block_on(made)?;
        maker.block_on(made.stop());
        drop(maker);
        let mut cluster = Cluster { directory: directory.to_path_buf(), nodes: vec![] };
        // Start the nodes concurrently, because a node is not ready until it has a quorum.
        let starts: Vec<_> = (1..=nodes)
            .map(|node| {
                let directory = cluster.node_directory(node);
                std::thread::spawn(move || {
                    Node::start(&directory, filter).map_err(|error| error.to_string())
                })
            })
            .collect();
        // Wait for all nodes so that none is left running if another fails.
        for started in starts.into_iter().map(|start| start.join()).collect::<Vec<_>>() {
            cluster.nodes.push(started.map_err(|_| "a node failed to start")??);
        }
        Ok(cluster)
    }

    fn node_directory(&self, node: u16) -> PathBuf {
        self.directory.join(format!("node-{node}"))
    }

    /// Returns the directory that contains the ticket.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the log of a node.
    pub fn log(&self, node: u16) -> Result<String, Failure> {
        Ok(std::fs::read_to_string(self.node_directory(node).with_extension("log"))?)
    }

    /// Returns the id of a node's process.
    pub fn process(&self, node: u16) -> Result<u32, Failure> {
        let node = self.nodes.get(usize::from(node) - 1).ok_or("no such node")?;
        Ok(node.child.id())
    }

    /// Runs an `aspen` command against the cluster and returns its output.
    pub fn run(&self, args: &[&str]) -> Result<String, Failure> {
        let output =
            Command::new(aspen()?).arg("--connect").arg(&self.directory).args(args).output()?;
        if output.status.success() {
            Ok(String::from_utf8(output.stdout)?)
        } else {
            Err(String::from_utf8(output.stderr)?.into())
        }
    }

    /// Connects a client that runs on the caller's runtime.
    pub async fn client(&self) -> Result<Client, Failure> {
        let ticket = std::fs::read_to_string(self.directory.join("ticket"))?;
        Ok(Client::connect(&ticket).await?)
    }

    /// Connects clients, each with its own session and leader connection, so that measurements
    /// exclude handshakes.
    pub async fn warm_clients(&self, count: usize) -> Result<Vec<Client>, Failure> {
        let mut clients = vec![];
        for _ in 0..count {
            let client = self.client().await?;
            client.put("warm", "").await?;
            clients.push(client);
        }
        Ok(clients)
    }

    /// Returns a breakdown of the CPU seconds used by each node and by this process.
    pub fn cpu(&self) -> BTreeMap<String, f64> {
        let mut parts = BTreeMap::new();
        let mut add = |who: &str, process: &str| {
            for (name, seconds) in cpu::threads(process) {
                *parts.entry(format!("{who}{}", part_name(&name))).or_default() += seconds;
            }
        };
        for (node, number) in self.nodes.iter().zip(1..) {
            add(&format!("node {number}: "), &node.child.id().to_string());
        }
        add("", "self");
        parts
    }

    /// Returns the number of the node that leads the first shard.
    pub async fn leader(&self, client: &Client) -> Result<u16, Failure> {
        let leader =
            client.admin().leader(ShardId::new(0)).await?.ok_or("the shard has no leader")?;
        Ok(leader.get() as u16)
    }

    /// Kills a node as `kill -9` does.
    pub fn kill(&mut self, node: u16) -> Result<(), Failure> {
        let killed = self.nodes.get_mut(usize::from(node) - 1).ok_or("no such node")?;
        killed.child.kill()?;
        killed.child.wait()?;
        Ok(())
    }

    /// Starts a node that was killed.
    pub fn restart(&mut self, node: u16) -> Result<(), Failure> {
        let directory = self.node_directory(node);
        let killed = self.nodes.get_mut(usize::from(node) - 1).ok_or("no such node")?;
        *killed = Node::start(&directory, None)?;
        Ok(())
    }

    /// Stops all nodes gracefully.
    pub fn stop(mut self) -> Result<(), Failure> {
        for node in &self.nodes {
            Command::new("kill").arg("-TERM").arg(node.child.id().to_string()).status()?;
        }
        let end = Instant::now() + STOP_WAIT;
        for node in &mut self.nodes {
            while node.child.try_wait()?.is_none() {
                if Instant::now() >= end {
                    return Err("a node did not stop".into());
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }
}

fn part_name(thread: &str) -> &str {
    match thread {
        "client" => "client",
        name if name.starts_with("aspen-net") => "network",
        name if name.starts_with("aspen-apply") || name == "aspen-prefetch" => "apply",
        name if name.starts_with("aspen-flush") => "flush",
        name if name.starts_with("aspen-log") => "log",
        name if name.starts_with("tokio-rt") => "network and consensus",
        _ => "other",
    }
}
