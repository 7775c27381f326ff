//! A real cluster in this process: iroh on loopback, redb and SQLite in a temporary directory.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use aspen_client::{Client, Digest, Options};
use aspen_core::codec::{decode, encode};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_node::Timing;
use aspen_protocol::{Request, Response, Timed};
use aspen_server::dev::DevCluster;
use aspen_server::server::{BoundServer, Server, ServerError};
use bytes::Bytes;
use futures::future::join_all;
use tempfile::TempDir;

/// The test timeout, far longer than even a slow machine needs.
const PATIENCE: Duration = Duration::from_secs(60);

/// Encodes a request from a client that has not seen a timestamp yet.
pub fn to_node(request: &Request) -> Bytes {
    encode(&Timed { layout: Default::default(), time: Timestamp::default(), message: request })
}

/// Decodes a node's response.
pub fn from_node(response: &[u8]) -> Response {
    decode::<Timed<Response>>(response).unwrap().message
}

/// A cluster whose nodes can be stopped and started one by one.
pub struct Cluster {
    /// The root directory, deleted on drop.
    pub dir: TempDir,
    /// The nodes by number, from 0; `None` while stopped.
    pub servers: Vec<Option<Server>>,
    /// The timing for subsequently started nodes.
    pub timing: Timing,
}

impl Cluster {
    /// Starts a cluster with one shard.
    pub async fn start(nodes: u16) -> Cluster {
        Self::with_timing(nodes, Timing::default()).await
    }

    /// Starts a cluster with custom timing.
    pub async fn with_timing(nodes: u16, timing: Timing) -> Cluster {
        Self::with_shards(nodes, 1, timing).await
    }

    /// Starts a cluster with the given number of shards.
    pub async fn with_shards(nodes: u16, shards: u16, timing: Timing) -> Cluster {
        Self::with_replicas(nodes, shards, 3, timing).await
    }

    /// Starts a cluster with the given number of shards and replicas per shard.
    pub async fn with_replicas(nodes: u16, shards: u16, replicas: u8, timing: Timing) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let (nodes, shards) = (Some(nodes), Some(shards));
        let started = DevCluster::start(dir.path(), nodes, shards, Some(replicas), timing).await;
        let servers = started.unwrap().into_servers().into_iter().map(Some).collect();
        Cluster { dir, servers, timing }
    }

    /// Returns the ticket as a string.
    pub fn ticket(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("ticket")).unwrap()
    }

    /// Returns a client with the default timeouts.
    pub async fn client(&self) -> Client {
        self.client_with(Options::default().timeout(PATIENCE)).await
    }

    /// Returns a client with custom timeouts.
    pub async fn client_with(&self, options: Options) -> Client {
        Client::connect_with(&self.ticket().parse().unwrap(), options).await.unwrap()
    }

    /// The directory of a node.
    pub fn directory(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node-{}", node + 1))
    }

    /// Waits for a leader and returns its node number.
    pub async fn leader(&self) -> usize {
        let end = Instant::now() + PATIENCE;
        loop {
            let leads = |server: &Option<Server>| {
                server.as_ref().is_some_and(|server| server.node().leads(ShardId::new(0)))
            };
            if let Some(leader) = self.servers.iter().position(leads) {
                return leader;
            }
            assert!(Instant::now() < end, "no leader");
            pause().await;
        }
    }

    /// Stops a node gracefully.
    pub async fn stop_node(&mut self, node: usize) {
        self.servers[node].take().unwrap().stop().await;
    }

    /// Starts a stopped node again.
    pub async fn start_node(&mut self, node: usize) {
        self.servers[node] = Some(self.try_start_node(node).await.unwrap());
    }

    /// Restarts a stopped node, returning any startup error.
    pub async fn try_start_node(&self, node: usize) -> Result<Server, ServerError> {
        let bound = BoundServer::open(&self.directory(node), ([127, 0, 0, 1], 0).into()).await?;
        bound.serve(self.timing).await
    }

    /// Waits until all running replicas have applied the same log entries, and compares their
    /// digests.
    pub async fn equal_digests(&self) -> Digest {
        let end = Instant::now() + PATIENCE;
        loop {
            let shard = ShardId::new(0);
            let running = || self.servers.iter().flatten().map(|server| server.node());
            let all: Vec<_> = running().filter_map(|node| node.shard_status(shard)).collect();
            let last = all.iter().map(|status| status.last).max().unwrap_or_default();
            // The newest placement map determines the number of replicas.
            let newest = running().map(|node| node.map()).max_by_key(|map| map.epoch).unwrap();
            let placed = running().filter(|node| newest.placement.hosts(node.id(), shard));
            let is_whole = newest.epoch > 0 && all.len() == placed.count();
            if is_whole && all.iter().all(|status| status.applied == last) {
                assert!(all.iter().all(|status| status.digest == all[0].digest), "{all:#?}");
                return all[0].digest;
            }
            assert!(Instant::now() < end, "replicas did not catch up: {all:#?}");
            pause().await;
        }
    }

    /// Stops all nodes at the same time. One by one, each would wait for the peers that are gone.
    pub async fn stop(mut self) {
        join_all(self.servers.drain(..).flatten().map(Server::stop)).await;
    }
}

/// Sleeps briefly between polls of a condition that has no event to wait on.
pub async fn pause() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}
