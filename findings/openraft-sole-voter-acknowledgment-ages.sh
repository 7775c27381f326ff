#!/bin/sh
# openraft 0.10.2: on the only voter, the metric `last_quorum_acked` keeps the time of the election.
#
# Observed with Rust 1.95.0 and one node. Three seconds after the election, it commits a write and
# confirms a read, but the metric is still three seconds old. The deprecated metric that it replaces,
# `millis_since_quorum_ack`, is 0. The leader advances its own clock only when a follower responds.
# Expected: a recent time. An old one is documented as a sign of a partition.
# Workaround: ignore the metric if there is one voter.
#
# Exits with 0 if the behavior reproduces. Requires cargo.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
# The newest example store is for 0.10.0-alpha.37. Without its legacy protocol, it works with 0.10.2.
cargo info --quiet openraft-memstore@0.10.0-alpha.37 > /dev/null
set -- "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/openraft-memstore-0.10.0-alpha.37
cp -R "$1" memstore
sed -i -E 's/0.10.0-alpha.37/0.10.2/; /^\[.*openraft-(legacy|rt-sim)\]/,/^$/d; s/"dep:openraft-rt-sim"//' memstore/Cargo.toml
sed -i '/^use openraft_legacy/d; /^.*legacy v1 network protocol/,/^}/d' memstore/src/lib.rs
cat > Cargo.toml <<'EOF'
[package]
name = "sole-voter"
version = "0.1.0"
edition = "2024"

[dependencies]
openraft = { version = "=0.10.2", features = ["serde", "type-alias"] }
openraft-memstore = { path = "memstore" }
# openraft accepts later versions of its own crates, but does not compile with them.
openraft-macros = "=0.10.2"
openraft-rt = "=0.10.2"
openraft-rt-tokio = "=0.10.2"
tokio = { version = "1", features = ["rt-multi-thread", "macros", "time"] }
EOF
cat > src/main.rs <<'EOF'
use std::collections::BTreeSet;
use std::io::Cursor;
use std::time::Duration;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::*;
use openraft::{Config, Instant, Raft, ReadPolicy};
use openraft_memstore::{ClientRequest, IntoMemClientRequest, TypeConfig, new_mem_store};

struct NoPeers;

impl RaftNetworkFactory<TypeConfig> for NoPeers {
    type Network = NoPeers;

    async fn new_client(&mut self, _: u64, _: &()) -> NoPeers {
        NoPeers
    }
}

impl RaftNetworkV2<TypeConfig> for NoPeers {
    type SnapshotData = Cursor<Vec<u8>>;

    async fn append_entries(&mut self, _: AppendEntriesRequest<TypeConfig>, _: RPCOption) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        unreachable!()
    }

    async fn vote(&mut self, _: VoteRequest<TypeConfig>, _: RPCOption) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        unreachable!()
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<TypeConfig>,
        _: SnapshotOf<TypeConfig, Cursor<Vec<u8>>>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        unreachable!()
    }
}

#[tokio::main]
async fn main() {
    let (log, state) = new_mem_store();
    let config = Config::default().validate().unwrap().into();
    let node = Raft::<TypeConfig, _>::new(1, config, NoPeers, log, state).await.unwrap();
    node.initialize(BTreeSet::from([1])).await.unwrap();
    node.wait(None).current_leader(1, "leads").await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let written = node.client_write(ClientRequest::make_request("client", 1)).await;
    println!("a write is committed: {}", written.is_ok());
    let read = node.ensure_linearizable(ReadPolicy::ReadIndex).await;
    println!("a read is confirmed: {}", read.is_ok());
    let metrics = node.metrics().borrow_watched().clone();
    let age = metrics.last_quorum_acked.unwrap().elapsed();
    println!("last_quorum_acked is 3 s old or more: {}", age >= Duration::from_secs(3));
    #[allow(deprecated)]
    let millis = metrics.millis_since_quorum_ack;
    println!("millis_since_quorum_ack: {millis:?}");
}
EOF
cargo run --quiet > seen
cat seen
cat > described <<'EOF'
a write is committed: true
a read is confirmed: true
last_quorum_acked is 3 s old or more: true
millis_since_quorum_ack: Some(0)
EOF
diff described seen
