#!/bin/sh
# openraft 0.10.2: the leader purges its log beyond a snapshot that it is still sending.
#
# Observed with Rust 1.95.0, one voter, one learner and `max_in_snapshot_log_to_keep = 5`. While the
# snapshot at index 20 is in flight, the leader builds one at index 40 and purges up to index 35.
# The learner installs the first snapshot and then needs the second. This affects catch-up time, not
# safety.
# Expected: the purge is postponed, as it is for log entries in flight.
# Workaround (the control case): build no snapshot until the follower has caught up.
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
    /// The last index of each snapshot whose transfer has started.
    sent: watch::Sender<Vec<u64>>,
    /// Whether snapshot transfers may finish.
    is_released: watch::Sender<bool>,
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
        self.0.sent.send_modify(|sent| sent.push(snapshot.meta.last_log_id.unwrap().index));
        self.0.is_released.subscribe().wait_for(|is_released| *is_released).await.unwrap();
        Ok(self.0.node(self.1).install_full_snapshot(vote, snapshot).await.unwrap())
    }
}

/// Commits one entry and returns its index.
async fn write(leader: &Node) -> u64 {
    let request = ClientRequest::make_request("client", 1);
    leader.client_write(request).await.unwrap().log_id.index
}

async fn run(case: &str, snapshots_again: bool) {
    let network = Network::default();
    let config = Config {
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 5,
        install_snapshot_timeout: 20_000,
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
    while write(&leader).await < 20 {}
    leader.trigger().snapshot().await.unwrap();
    leader.wait(None).metrics(|metrics| metrics.purged.is_some(), "purges").await.unwrap();
    leader.add_learner(2, (), false).await.unwrap();
    network.sent.subscribe().wait_for(|sent| !sent.is_empty()).await.unwrap();

    while write(&leader).await < 40 {}
    if snapshots_again {
        leader.trigger().snapshot().await.unwrap();
    }
    sleep(Duration::from_secs(2)).await;
    let purged = leader.wait(None).metrics(|_| true, "reports").await.unwrap().purged.unwrap();
    println!("{case}: sending {:?}, log purged up to {}", *network.sent.borrow(), purged.index);

    network.is_released.send_replace(true);
    network.node(2).wait(None).applied_index(Some(40), "catches up").await.unwrap();
    println!("{case}: caught up after snapshots {:?}", *network.sent.borrow());
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    timeout(LIMIT, run("control", false)).await.unwrap();
    timeout(LIMIT, run("new snapshot", true)).await.unwrap();
}
EOF
cargo run --quiet > seen
cat seen
cat > described <<'EOF'
control: sending [20], log purged up to 15
control: caught up after snapshots [20]
new snapshot: sending [20], log purged up to 35
new snapshot: caught up after snapshots [20, 40]
EOF
diff described seen
