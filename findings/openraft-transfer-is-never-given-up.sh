#!/bin/sh
# openraft 0.10.0-alpha.37: a leadership transfer to an unavailable node never times out.
#
# Observed with Rust 1.95.0 and three nodes, one of them down. After
# `trigger().transfer_leader(down)`, the leader rejects every write until another node starts an
# election, although it still has a quorum. Elections are disabled on the third node to expose this.
# Expected: the transfer is aborted after about one election timeout (Ongaro's dissertation, section
# 3.10).
# Workaround: transfer only to a node that has responded recently, and keep elections enabled.
#
# Fixed in 0.10.2: with its `AppendResult` type, the same program shows the expected behavior.
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat > Cargo.toml <<'EOF'
[package]
name = "transfer"
version = "0.1.0"
edition = "2024"

[dependencies]
openraft = { version = "=0.10.0-alpha.37", features = ["serde", "type-alias"] }
openraft-macros = "=0.10.0-alpha.37"
openraft-rt = "=0.10.0-alpha.37"
openraft-rt-tokio = "=0.10.0-alpha.37"
openraft-memstore = "=0.10.0-alpha.37"
tokio = { version = "1", features = ["full"] }
EOF
cat > src/main.rs <<'EOF'
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Cursor, Error};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::*;
use openraft::{Config, Raft};
use openraft_memstore::{ClientRequest, IntoMemClientRequest, MemStateMachine, TypeConfig, new_mem_store};

type Node = Raft<TypeConfig, Arc<MemStateMachine>>;
type Lost = RPCError<TypeConfig>;

/// The running nodes, by ID.
#[derive(Clone, Default)]
struct Nodes(Arc<Mutex<BTreeMap<u64, Node>>>);

/// A connection to one node.
struct Link(Nodes, u64);

impl Link {
    fn node(&self) -> Result<Node, Unreachable<TypeConfig>> {
        let node = self.0.0.lock().unwrap().get(&self.1).cloned();
        node.ok_or_else(|| Unreachable::new(&Error::other("down")))
    }
}

fn lost(error: impl std::error::Error + 'static) -> Lost {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl RaftNetworkFactory<TypeConfig> for Nodes {
    type Network = Link;

    async fn new_client(&mut self, id: u64, _: &()) -> Link {
        Link(self.clone(), id)
    }
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = Cursor<Vec<u8>>;

    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, _: RPCOption) -> Result<AppendEntriesResponse<TypeConfig>, Lost> {
        self.node()?.append_entries(request).await.map_err(lost)
    }

    async fn vote(&mut self, request: VoteRequest<TypeConfig>, _: RPCOption) -> Result<VoteResponse<TypeConfig>, Lost> {
        self.node()?.vote(request).await.map_err(lost)
    }

    async fn transfer_leader(&mut self, request: TransferLeaderRequest<TypeConfig>, _: RPCOption) -> Result<TransferLeaderResponse<TypeConfig>, Lost> {
        self.node()?.handle_transfer_leader(request).await.map_err(lost)
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<TypeConfig>,
        _: SnapshotOf<TypeConfig, Cursor<Vec<u8>>>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unimplemented!("no log is so long")
    }
}

async fn write(leader: &Node, when: &str) {
    let written = leader.client_write(ClientRequest::make_request("client", 1));
    let is_written = matches!(tokio::time::timeout(Duration::from_secs(2), written).await, Ok(Ok(_)));
    println!("{when}: a write is {}", if is_written { "committed" } else { "not committed" });
}

#[tokio::main]
async fn main() {
    let config = Config { heartbeat_interval: 100, election_timeout_min: 300, election_timeout_max: 600, ..Config::default() };
    let (config, nodes) = (Arc::new(config.validate().unwrap()), Nodes::default());
    for id in 1..=3 {
        let (log, state) = new_mem_store();
        let node = Node::new(id, config.clone(), nodes.clone(), log, state).await.unwrap();
        node.runtime_config().elect(id == 1);
        nodes.0.lock().unwrap().insert(id, node);
    }
    let leader = nodes.0.lock().unwrap()[&1].clone();
    leader.initialize(BTreeSet::from([1, 2, 3])).await.unwrap();
    leader.wait(None).current_leader(1, "leads").await.unwrap();
    let down = nodes.0.lock().unwrap().remove(&2).unwrap();
    down.shutdown().await.unwrap();
    tokio::time::sleep(Duration::from_secs(6)).await;
    write(&leader, "one of three nodes has been down for 6 s").await;
    leader.trigger().transfer_leader(2).await.unwrap();
    tokio::time::sleep(Duration::from_secs(6)).await;
    write(&leader, "6 s after the transfer to it").await;
}
EOF
cargo run --quiet > seen
cat seen
cat > described <<'EOF'
one of three nodes has been down for 6 s: a write is committed
6 s after the transfer to it: a write is not committed
EOF
diff described seen
