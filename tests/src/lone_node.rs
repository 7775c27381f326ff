//! A standalone node, as opened by `aspen_node::open_sharded`, with a test-controlled clock.
//!
//! Time does not advance while the clock is behind the log entries' timestamps, so expected output
//! can contain timestamps. Call `clock.set_frozen(false)` to let time advance. Guarantees that
//! [`Store::open`] returns only after the whole log is applied. Out of scope: creating the data
//! directory.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use aspen_client::{Client, Secret};
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{RequestId, SessionId, ShardId};
use aspen_functions::Options;
use aspen_net::{BoxFuture, Handler, NetError, PeerAddr, PeerId, Purpose, Transport};
use aspen_node::{
    Clock, Directory, NodeConfig, NodeHandler, ShardedRaftNode, Timing, WasmFunctions,
};
use aspen_protocol::{Request, Response};
use aspen_store::Log;
use bytes::Bytes;

use crate::cluster::{from_node, pause, to_node};

/// The session used by [`Store::request`]. It is the first session opened on its shard.
pub const SESSION: SessionId = SessionId::new(1);
pub const SESSION_SHARD: ShardId = ShardId::new(0);

/// A snapshot interval so large that no snapshot is taken.
pub const NO_SNAPSHOTS: u64 = 100_000;

/// How long the test waits for anything before it gives up.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running node, its client and its clock.
pub struct Store {
    pub node: Arc<ShardedRaftNode>,
    pub client: Client,
    pub clock: Clock,
    _directory: Directory,
}

/// The transport for a node with no peers.
struct Alone(PeerAddr);

impl Transport for Alone {
    fn local(&self) -> PeerAddr {
        self.0
    }

    fn request(
        &self,
        _: &PeerAddr,
        _: Purpose,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        Box::pin(async { Err(NetError::Closed) })
    }
}

impl Store {
    /// Opens a node's data directory, with the clock set to `now` in milliseconds since the Unix
    /// epoch.
    pub async fn open(path: &Path, now: u64, snapshot_interval: u64) -> Store {
        let directory = Directory::open_existing(path).unwrap();
        let mut identity = directory.identity().unwrap();
        identity.clients.push(friend());
        let log = Log::open(directory.log_path().unwrap(), identity.store()).unwrap();
        let functions = Arc::new(WasmFunctions::new(Options::cached()).unwrap());
        let timing = Timing {
            heartbeat: Duration::from_millis(100),
            election: Duration::from_millis(300),
            snapshot_interval,
            log_keep: 5,
            ..Timing::default()
        };
        let clock = Clock::system();
        clock.set_frozen(true);
        set(&clock, now);
        let transport = Arc::new(Alone(identity.address));
        let states = path.to_path_buf();
        let config = NodeConfig {
            identity,
            states,
            timing,
            clock: clock.clone(),
            options: Default::default(),
        };
        let node = ShardedRaftNode::start(config, log, transport, functions).await.unwrap();
        let has_all = |shard| {
            let status = node.shard_status(shard).unwrap();
            node.leads(shard) && status.applied == status.last
        };
        until("the node is the leader", async || node.router().all().all(has_all)).await;
        node.wait_until_ready().await;
        let client = node.client().await.unwrap();
        Store { node, client, clock, _directory: directory }
    }

    /// Sets the clock to `now`. Entry time never moves backward, regardless of the clock.
    pub fn set_clock(&self, now: u64) {
        set(&self.clock, now);
    }

    /// Shuts down the node gracefully.
    pub async fn close(self) {
        self.node.stop().await;
    }

    /// Sends a request under a fixed client identity, because `client` has a different key in each
    /// directory.
    pub async fn ask(&self, request: &Request) -> Response {
        let from = friend();
        let handler = NodeHandler(self.node.clone());
        from_node(&handler.handle(from.into(), Purpose::Client, to_node(request)).await)
    }

    /// Proposes a command on the shard that holds the fixed client's session.
    pub async fn propose(&self, request: Option<RequestId>, command: Command) -> Outcome {
        let shard = SESSION_SHARD;
        match self.ask(&Request::Write { shard, request, command }).await {
            Response::Outcome(outcome) => decode(&outcome).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// Sends a request in the fixed client's session. A duplicate request returns the stored
    /// outcome.
    pub async fn request(&self, sequence: u64, command: Command) -> Outcome {
        let request = RequestId { session: SESSION, sequence, acknowledged: 1 };
        self.propose(Some(request), command).await
    }

    /// The shards of the store.
    pub fn shards(&self) -> Vec<ShardId> {
        self.node.router().all().collect()
    }
}

fn friend() -> PeerId {
    Secret::from_bytes([7; 32]).public()
}

fn set(clock: &Clock, now: u64) {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    clock.set_ahead(now as i64 - since.as_millis() as i64);
}

/// Waits until `is_so` returns true.
pub async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is_so().await {
        assert!(Instant::now() < end, "timed out waiting for: {what}");
        pause().await;
    }
}
