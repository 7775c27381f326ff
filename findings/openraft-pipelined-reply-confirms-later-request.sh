#!/bin/sh
# openraft 0.10.0-alpha.37: a pipelined `stream_append` permits a stale ReadIndex read.
#
# Observed with Rust 1.95.0 and three nodes. The replies to entries 3 and 4 are delayed, and node 1,
# the leader, is partitioned. Node 2 is elected and commits a write. Then a read starts on node 1.
# The reply to entry 3 advances the commit index, so node 1 sends an append without entries, which
# is lost. openraft credits the reply to entry 4 to that append, because both end at the same entry
# (`InflightAppendQueue::drain_acked`), and `ensure_linearizable` succeeds. The transport has no
# timeout, and the replies are delayed for longer than an election takes.
# Expected: a reply confirms the leader only as of the time at which its own request was sent.
# Workaround (the control case): take no empty request while its predecessor is in flight.
#
# Fixed in 0.10.2: with its `AppendResult` type, the same program shows the expected behavior.
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'EOF'
[package]
name = "pipeline"
version = "0.1.0"
edition = "2024"

[dependencies]
futures = "0.3"
openraft = { version = "=0.10.0-alpha.37", features = ["serde", "type-alias"] }
openraft-memstore = "=0.10.0-alpha.37"
# openraft accepts later versions of its own crates, but does not compile with them.
openraft-macros = "=0.10.0-alpha.37"
openraft-rt = "=0.10.0-alpha.37"
openraft-rt-tokio = "=0.10.0-alpha.37"
tokio = { version = "1", features = ["full"] }

[profile.dev]
debug = false
EOF
cat > src/main.rs <<'EOF'
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, pending};
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::*;
use openraft::{Config, Raft, ReadPolicy};
use openraft_memstore::{ClientRequest, IntoMemClientRequest, MemStateMachine, TypeConfig, new_mem_store};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

type Node = Raft<TypeConfig, Arc<MemStateMachine>>;
type Lost = RPCError<TypeConfig>;

const LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Default)]
struct Network {
    nodes: Arc<Mutex<BTreeMap<u64, Node>>>,
    /// Whether requests from and to node 1 are lost.
    is_partitioned: watch::Sender<bool>,
    /// Node 1 receives the replies to its appends up to this index. Later ones are delayed.
    released: watch::Sender<u64>,
    /// Whether node 1's pipelines take further requests while entry 4 is in flight.
    takes_more: bool,
}

impl Network {
    fn node(&self, id: u64) -> Node {
        self.nodes.lock().unwrap()[&id].clone()
    }
}

/// A connection to one node.
struct Link(Network, u64);

fn lost(error: impl std::error::Error + 'static) -> Lost {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, id: u64, _: &()) -> Link {
        Link(self.clone(), id)
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = Cursor<Vec<u8>>;

    async fn append_entries(&mut self, _: AppendEntriesRequest<TypeConfig>, _: RPCOption) -> Result<AppendEntriesResponse<TypeConfig>, Lost> {
        unimplemented!("all appends use stream_append")
    }

    async fn vote(&mut self, request: VoteRequest<TypeConfig>, _: RPCOption) -> Result<VoteResponse<TypeConfig>, Lost> {
        if self.1 == 1 && *self.0.is_partitioned.borrow() {
            return pending().await;
        }
        self.0.node(self.1).vote(request).await.map_err(lost)
    }

    /// Keeps several requests in flight, and returns the follower's own replies in order.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, Lost>>, Lost>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let (network, target) = (&self.0, self.1);
        let requests = stream::unfold((input, false), move |(mut input, pauses)| async move {
            if pauses {
                network.released.subscribe().wait_for(|index| *index >= 4).await.unwrap();
                sleep(Duration::from_millis(100)).await;
            }
            let request = input.next().await?;
            let has_4 = request.entries.iter().any(|entry| entry.log_id.index == 4);
            let is_from_1 = request.vote.leader_id.node_id == 1;
            Some((request, (input, has_4 && is_from_1 && !network.takes_more)))
        });
        let replies = requests.map(move |request| async move {
            let source = request.vote.leader_id.node_id;
            if (source == 1 || target == 1) && *network.is_partitioned.borrow() {
                return pending().await;
            }
            let last = request.entries.last().map_or(0, |entry| entry.log_id.index);
            let node = network.node(target);
            let reply = Box::pin(node.stream_append(stream::iter([request]))).next().await;
            if source == 1 {
                network.released.subscribe().wait_for(|index| *index >= last).await.unwrap();
            }
            reply.unwrap().map_err(lost)
        });
        Box::pin(async move { Ok(replies.buffered(8).boxed()) })
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<TypeConfig>,
        _: SnapshotOf<TypeConfig, Cursor<Vec<u8>>>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unimplemented!("the log is never purged")
    }
}

/// Commits one entry and returns its index.
async fn write(leader: &Node) -> u64 {
    let request = ClientRequest::make_request("client", 1);
    leader.client_write(request).await.unwrap().log_id.index
}

async fn run(case: &str, takes_more: bool) {
    let network = Network { takes_more, released: watch::Sender::new(2), ..Network::default() };
    let config = Config {
        heartbeat_interval: 500,
        election_timeout_min: 1500,
        election_timeout_max: 2000,
        enable_elect: false,
        ..Config::default()
    };
    let config = Arc::new(config.validate().unwrap());
    for id in 1..=3 {
        let (log, state) = new_mem_store();
        let node = Node::new(id, config.clone(), network.clone(), log, state).await.unwrap();
        network.nodes.lock().unwrap().insert(id, node);
    }
    let leader = network.node(1);
    leader.initialize(BTreeSet::from([1, 2, 3])).await.unwrap();
    leader.wait(Some(LIMIT / 2)).applied_index(Some(1), "leads").await.unwrap();
    write(&leader).await;
    sleep(Duration::from_millis(200)).await;
    for index in [3, 4] {
        let leader = leader.clone();
        tokio::spawn(async move { write(&leader).await });
        for id in [2, 3] {
            let wait = network.node(id).wait(Some(LIMIT / 2));
            wait.metrics(|metrics| metrics.last_log_index == Some(index), "appends").await.unwrap();
        }
    }

    network.is_partitioned.send_replace(true);
    sleep(Duration::from_secs(3)).await;
    let successor = network.node(2);
    successor.runtime_config().elect(true);
    successor.wait(Some(LIMIT / 2)).applied_index(Some(5), "leads").await.unwrap();
    println!("{case}: node 2 commits a write at index {}", write(&successor).await);

    let read = timeout(Duration::from_secs(3), leader.ensure_linearizable(ReadPolicy::ReadIndex));
    let release = async {
        for index in [3, 4] {
            sleep(Duration::from_millis(100)).await;
            network.released.send_replace(index);
        }
    };
    let is_allowed = matches!(tokio::join!(read, release).0, Ok(Ok(_)));
    leader.wait(Some(LIMIT / 2)).applied_index(Some(4), "applies").await.unwrap();
    let verdict = if is_allowed { "allows" } else { "does not allow" };
    println!("{case}: node 1, at index 4, {verdict} a later linearizable read");
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    timeout(LIMIT, run("control", false)).await.unwrap();
    timeout(LIMIT, run("empty append", true)).await.unwrap();
}
EOF
cargo run --quiet > seen
cat seen
cat > described <<'EOF'
control: node 2 commits a write at index 6
control: node 1, at index 4, does not allow a later linearizable read
empty append: node 2 commits a write at index 6
empty append: node 1, at index 4, allows a later linearizable read
EOF
diff described seen
