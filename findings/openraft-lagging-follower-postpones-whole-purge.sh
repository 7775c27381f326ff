#!/bin/sh
# openraft 0.10.2: one entry in flight postpones the whole purge, not only its own.
#
# Observed with Rust 1.95.0, one voter and one learner. The learner has acknowledged index 39, and
# the append of index 40 is in flight. A purge up to 40 then deletes nothing until that append ends.
# Expected: the log is purged up to 39, which every member has.
# Workaround (the control case): request a purge only up to what the slowest member has.
#
# Exits with 0 if the problem reproduces. Requires cargo.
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
name = "purge"
version = "0.1.0"
edition = "2024"

[dependencies]
openraft = { version = "=0.10.2", features = ["serde", "type-alias"] }
openraft-memstore = { path = "memstore" }
# openraft accepts later versions of its own crates, but does not compile with them.
openraft-macros = "=0.10.2"
openraft-rt = "=0.10.2"
openraft-rt-tokio = "=0.10.2"
tokio = { version = "1", features = ["full"] }

[profile.dev]
debug = false
EOF
cat > src/main.rs <<'EOF'
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::alias::{SnapshotOf, VoteOf};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::*;
use openraft::{Config, Raft, SnapshotPolicy};
use openraft_memstore::{ClientRequest, IntoMemClientRequest, MemStateMachine, TypeConfig, new_mem_store};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

type Node = Raft<TypeConfig, Arc<MemStateMachine>>;
type Lost = RPCError<TypeConfig>;

const LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Default)]
struct Network {
    nodes: Arc<Mutex<BTreeMap<u64, Node>>>,
    /// Whether appends with entries are delayed.
    is_delayed: watch::Sender<bool>,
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

    async fn append_entries(&mut self, request: AppendEntriesRequest<TypeConfig>, _: RPCOption) -> Result<AppendResult<TypeConfig>, Lost> {
        if !request.entries.is_empty() {
            self.0.is_delayed.subscribe().wait_for(|is_delayed| !is_delayed).await.unwrap();
        }
        self.0.node(self.1).append_entries(request).await.map_err(lost)
    }

    async fn vote(&mut self, request: VoteRequest<TypeConfig>, _: RPCOption) -> Result<VoteResponse<TypeConfig>, Lost> {
        self.0.node(self.1).vote(request).await.map_err(lost)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, Cursor<Vec<u8>>>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Ok(self.0.node(self.1).install_full_snapshot(vote, snapshot).await.unwrap())
    }
}

/// Commits one entry and returns its index.
async fn write(leader: &Node) -> u64 {
    let request = ClientRequest::make_request("client", 1);
    leader.client_write(request).await.unwrap().log_id.index
}

async fn run(upto: u64) {
    let network = Network::default();
    let config = Config {
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 1_000,
        ..Config::default()
    };
    let config = Arc::new(config.validate().unwrap());
    for id in 1..=2 {
        let (log, state) = new_mem_store();
        let node = Node::new(id, config.clone(), network.clone(), log, state).await.unwrap();
        network.nodes.lock().unwrap().insert(id, node);
    }
    let leader = network.node(1);
    leader.initialize(BTreeSet::from([1])).await.unwrap();
    leader.wait(None).applied_index(Some(1), "leads").await.unwrap();
    leader.add_learner(2, (), true).await.unwrap();
    while write(&leader).await < 39 {}
    network.node(2).wait(None).applied_index(Some(39), "catches up").await.unwrap();
    network.is_delayed.send_replace(true);
    write(&leader).await;
    leader.trigger().snapshot().await.unwrap();
    leader.wait(None).metrics(|metrics| metrics.snapshot.is_some(), "snapshots").await.unwrap();
    leader.trigger().purge_log(upto).await.unwrap();
    for _ in 0..2 {
        sleep(Duration::from_secs(1)).await;
        let metrics = leader.wait(None).metrics(|_| true, "reports").await.unwrap();
        let matched = metrics.replication.unwrap()[&2].unwrap().index;
        println!("requested {upto}, learner at {matched}: purged {:?}", metrics.purged.map(|id| id.index));
        network.is_delayed.send_replace(false);
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    timeout(LIMIT, run(39)).await.unwrap();
    timeout(LIMIT, run(40)).await.unwrap();
}
EOF
cargo run --quiet > seen
cat seen
cat > described <<'EOF'
requested 39, learner at 39: purged Some(39)
requested 39, learner at 40: purged Some(39)
requested 40, learner at 39: purged None
requested 40, learner at 40: purged Some(40)
EOF
diff described seen
