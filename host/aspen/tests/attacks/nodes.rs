//! Starts, kills, pauses and monitors three `aspen node` processes.
//!
//! Guarantees that no process outlives the test, even on panic, and that the next check detects an
//! unexpected exit. Each node's stderr is saved next to the directory. Each test has its own
//! loopback address, so other tests cannot take a port while its node is down.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use aspen_client::{Client, Options, Ticket};
use serde_json::Value as Json;
use tempfile::TempDir;
use tokio_real as tokio;

pub const ASPEN: &str = env!("CARGO_BIN_EXE_aspen");

/// Cluster size; all nodes are voters.
pub const NODES: usize = 3;

/// Test timeout, generous even for a slow machine.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// A cluster of processes.
pub struct Nodes {
    directory: TempDir,
    nodes: Vec<Node>,
}

/// A node, which may be running or stopped.
struct Node {
    dir: PathBuf,
    /// The network namespace in which the node starts, if different from the test's.
    namespace: Option<String>,
    process: Option<Process>,
}

/// A running process, killed when it goes out of scope.
struct Process {
    child: Child,
    /// Signaled when the process reports that it is ready.
    ready: mpsc::Receiver<()>,
}

impl Process {
    fn runs(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }
}

impl Nodes {
    /// Bootstraps a cluster, joins the other nodes, and waits until all are voters.
    pub async fn start() -> Nodes {
        Self::start_of(own_address(), |_| ()).await
    }

    /// Like [`Nodes::start`], on another address. `prepare` receives the last node's directory
    /// before that node joins.
    pub async fn start_of(address: Ipv4Addr, prepare: impl FnOnce(&Path)) -> Nodes {
        Self::start_voters(NODES, address, prepare).await
    }

    /// Like [`Nodes::start_of`], with `count` nodes.
    pub async fn start_voters(
        count: usize,
        address: Ipv4Addr,
        prepare: impl FnOnce(&Path),
    ) -> Nodes {
        let directory = tempfile::tempdir().unwrap();
        let node = |number| Node {
            dir: directory.path().join(format!("n{number}")),
            namespace: None,
            process: None,
        };
        let nodes = (0..count).map(node).collect();
        let mut cluster = Nodes { directory, nodes };
        let listen = format!("{address}:0");
        let first = cluster.nodes[0].dir.join("ticket");
        cluster.launch(
            0,
            &["--init", "--shards", "1", "--replicas", &count.to_string(), "--listen", &listen],
        );
        cluster.ready(0);
        std::fs::create_dir_all(&cluster.nodes[count - 1].dir).unwrap();
        prepare(&cluster.nodes[count - 1].dir);
        for node in 1..count {
            let join = ["--join", first.to_str().unwrap(), "--listen", &listen];
            cluster.launch(node, &join);
            cluster.ready(node);
        }
        cluster.all_vote().await;
        cluster
    }

    /// Restarts a stopped node without waiting for it to become ready.
    pub fn restart(&mut self, node: usize) {
        self.launch(node, &[]);
    }

    fn launch(&mut self, node: usize, args: &[&str]) {
        let Node { dir, namespace, process } = &mut self.nodes[node];
        assert!(process.is_none(), "the node runs already");
        let errors = File::options().create(true).append(true).open(dir.with_extension("log"));
        let mut command = Command::new(ASPEN);
        if let Some(namespace) = namespace {
            // `ip` execs the node, so the process id is unchanged.
            command = Command::new("ip");
            command.args(["netns", "exec", namespace]).arg(ASPEN);
        }
        command.args(["node", "--data"]).arg(dir).args(args);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors.unwrap());
        let mut child = command.spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let (reported, ready) = mpsc::channel();
        *process = Some(Process { child, ready });
        // This thread exits when the process does.
        std::thread::spawn(move || {
            let mut line = String::new();
            if out.read_line(&mut line).is_ok() && line.starts_with("ready") {
                // The test might not be waiting for the line.
                let _ = reported.send(());
            }
        });
    }

    /// Waits until a started node is ready.
    pub fn ready(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { panic!("the node is not started") };
        let ready = process.ready.recv_timeout(PATIENCE);
        assert!(ready.is_ok(), "node {node} does not start: {}", self.errors(node));
    }

    /// Sends SIGKILL to these nodes and waits for them to exit.
    pub fn kill(&mut self, nodes: &[usize]) {
        for node in nodes {
            let errors = self.errors(*node);
            let process = self.nodes[*node].process.as_mut().expect("it runs");
            assert!(process.runs(), "node {node} exited unexpectedly: {errors}");
            process.child.kill().unwrap();
        }
        for node in nodes {
            self.nodes[*node].process = None;
        }
    }

    /// Interrupts a node, as Ctrl-C does, and waits for it to exit.
    pub fn interrupt(&mut self, node: usize) {
        self.signal(node, "INT");
        let end = Instant::now() + PATIENCE;
        while self.nodes[node].process.as_mut().is_some_and(Process::runs) {
            assert!(Instant::now() < end, "node {node} did not exit: {}", self.errors(node));
            std::thread::sleep(Duration::from_millis(20));
        }
        self.nodes[node].process = None;
    }

    /// Stops a node that may already have exited.
    pub fn end(&mut self, node: usize) {
        self.nodes[node].process = None;
    }

    /// Makes a node bind `socket` in a network namespace on future starts. Its advertised address
    /// is unchanged.
    pub fn move_to(&mut self, node: usize, namespace: &str, socket: SocketAddr) {
        let path = self.nodes[node].dir.join("node.json");
        let mut identity: Json = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        identity["listen"] = socket.to_string().into();
        std::fs::write(&path, identity.to_string()).unwrap();
        self.nodes[node].namespace = Some(namespace.to_string());
    }

    /// Sends a signal by name, such as `STOP`.
    pub fn signal(&self, node: usize, name: &str) {
        let process = self.nodes[node].process.as_ref().expect("it runs");
        let id = process.child.id().to_string();
        let sent = Command::new("kill").args(["-s", name, &id]).status();
        assert!(sent.unwrap().success(), "SIG{name} to node {node}");
    }

    /// Returns a node's stderr across all restarts.
    pub fn errors(&self, node: usize) -> String {
        std::fs::read_to_string(self.nodes[node].dir.with_extension("log")).unwrap_or_default()
    }

    /// A ticket that names all nodes.
    pub fn ticket(&self) -> Ticket {
        let tickets = self.nodes.iter().map(|node| {
            let text = std::fs::read_to_string(node.dir.join("ticket")).unwrap();
            text.parse::<Ticket>().unwrap()
        });
        // A node's own address comes first in its ticket.
        let tickets: Vec<Ticket> = tickets.collect();
        let nodes = tickets.iter().map(|ticket| ticket.nodes()[0]).collect();
        Ticket::new(tickets[0].cluster(), nodes, tickets[0].secret().cloned()).unwrap()
    }

    /// Returns a client that detects unresponsive nodes quickly.
    pub async fn client(&self) -> Client {
        let options = Options::default().timeout(PATIENCE).attempt_timeout(Duration::from_secs(1));
        Client::connect_with(&self.ticket(), options).await.unwrap()
    }

    async fn all_vote(&self) {
        let (client, end) = (self.client().await, Instant::now() + PATIENCE);
        loop {
            let placement = client.admin().cluster().await.unwrap().placement;
            let is_there =
                |shard: &aspen_core::placement::Replicas| shard.now.len() == self.nodes.len();
            if placement.nodes.len() == self.nodes.len() && placement.shards.iter().all(is_there) {
                return client.close().await;
            }
            assert!(Instant::now() < end, "nodes without a vote: {placement:?}");
            pause().await;
        }
    }

    /// Waits until one of these nodes reports that it is the leader in the highest term among them.
    pub async fn leader_among(&self, client: &Client, nodes: &[usize]) -> usize {
        let end = Instant::now() + PATIENCE;
        loop {
            let mut latest = (0, None);
            let all = client.admin().status().await;
            for (_, status) in &all {
                let Ok(status) = status else { continue };
                let number = status.node.get() as usize - 1;
                let shard = &status.shards[0];
                let leads = nodes.contains(&number) && shard.leader == Some(status.node);
                if nodes.contains(&number) && shard.term >= latest.0 {
                    let known = latest.1.filter(|_| shard.term == latest.0);
                    latest = (shard.term, if leads { Some(number) } else { known });
                }
            }
            if let (_, Some(leader)) = latest {
                return leader;
            }
            assert!(Instant::now() < end, "no leader among {nodes:?}: {all:#?}");
            pause().await;
        }
    }

    /// Runs a command on the cluster.
    pub fn command(&self, args: &[&str]) -> Output {
        let ticket = self.directory.path().join("ticket");
        std::fs::write(&ticket, self.ticket().to_string()).unwrap();
        Command::new(ASPEN).arg("--connect").arg(&ticket).args(args).output().unwrap()
    }

    /// Waits until all nodes have applied the same entries, and compares their digests.
    pub async fn must_be_equal(&self) {
        let end = Instant::now() + PATIENCE;
        loop {
            let output = self.command(&["status", "--json"]);
            let replicas: Vec<Json> = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let of = |name: &str| replicas.iter().map(|r| r[name].clone()).collect::<Vec<_>>();
            let (last, applied) = (of("last"), of("applied"));
            let same = |all: &[Json]| all.iter().all(|one| one.is_u64() && *one == all[0]);
            if replicas.len() == self.nodes.len() && same(&applied) && last == applied {
                assert!(of("failed").iter().all(Json::is_null), "{replicas:#?}");
                let digests = of("digest");
                assert!(digests.iter().all(|digest| *digest == digests[0]), "{replicas:#?}");
                return;
            }
            assert!(Instant::now() < end, "replicas do not catch up: {replicas:#?}");
            pause().await;
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process has usually exited already. SIGKILL also terminates a paused process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            node.process = None;
            let errors = std::fs::read_to_string(node.dir.with_extension("log"));
            if std::thread::panicking() {
                eprintln!("stderr of node {number}: {}", errors.unwrap_or_default());
            }
        }
    }
}

/// Returns a unique loopback address for a cluster in 127.64.0.0/10, derived from the process id
/// and a counter.
pub fn own_address() -> Ipv4Addr {
    static CLUSTERS: AtomicU8 = AtomicU8::new(1);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let cluster = CLUSTERS.fetch_add(1, Ordering::Relaxed);
    Ipv4Addr::new(127, 64 + cluster % 64, high, low.clamp(1, 254))
}

/// Sleeps for one polling interval.
pub async fn pause() {
    tokio::time::sleep(Duration::from_millis(50)).await;
}
