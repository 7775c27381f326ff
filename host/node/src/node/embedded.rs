//! The embedded store: a single in-process node with no network.
//!
//! [`open`] returns a node backed by a directory and a [`Client`] that calls it directly.
//! Guarantees the durability of a single-node cluster: a write is acknowledged once it is on the
//! local disk. Out of scope: compiler isolation. Uploads are compiled in-process, so the
//! application must trust that none is crafted to stall the compiler.
//!
//! A panic in any of the store's tasks closes the store, and does not unwind into the application.
//! Requests then fail with `Unavailable`, or with `OutcomeUnknown` if a write was in flight.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use aspen_client::Client;
use aspen_core::ids::NodeId;
use aspen_functions::WasmFunctions;
use aspen_net::PeerAddr;
use aspen_store::Supervisor;
use futures::FutureExt;
use snafu::{ResultExt, ensure};
use tokio::sync::Mutex;

use crate::config::directory::{Directory, Identity};
use crate::config::{Clock, NodeConfig, Timing};
use crate::error::{EngineSnafu, NodeError, NotReadySnafu, ShardsSnafu};
use crate::node::lifecycle::ShardedRaftNode;
use crate::node::local::NoNetwork;

/// An in-process node. Close it before exiting; acknowledged writes are durable even if you do not.
pub struct Embedded {
    store: Arc<Store>,
    client: Client,
}

struct Store {
    node: Arc<ShardedRaftNode>,
    /// Holds the directory's lock until the store is closed.
    directory: Mutex<Option<Directory>>,
}

/// Opens the store in `path`, with one shard; creates the store if there is none.
pub async fn open(path: impl AsRef<Path>) -> Result<Embedded, NodeError> {
    open_sharded(path, 1).await
}

/// Like [`open`], but a new store gets `shards` shards, up to
/// [`aspen_core::limits::SHARDS_MAX`]. Each shard applies entries on its own thread.
pub async fn open_sharded(path: impl AsRef<Path>, shards: u16) -> Result<Embedded, NodeError> {
    let allowed = 1..=aspen_core::limits::SHARDS_MAX;
    ensure!(allowed.contains(&shards), ShardsSnafu { shards });
    let directory = Directory::open(path.as_ref())?;
    let id = directory.secret()?.public();
    let address = PeerAddr { id, addr: SocketAddr::from(([127, 0, 0, 1], 0)).into() };
    if !directory.is_occupied() {
        let mut identity = Identity::new(rand::random(), NodeId::new(1), shards, address);
        identity.factor = 1;
        identity.clients.push(id);
        directory.create(&identity)?;
    }
    let supervisor = Supervisor::default();
    let panicked = supervisor.panicked();
    let started = AssertUnwindSafe(supervisor.scope(start(directory))).catch_unwind().await;
    let embedded = started.unwrap_or(Err(NodeError::Panicked))?;
    let store = Arc::downgrade(&embedded.store);
    tokio::spawn(async move {
        if panicked.await
            && let Some(store) = store.upgrade()
        {
            tracing::error!("closing the embedded store after a panic");
            store.close().await;
        }
    });
    Ok(embedded)
}

/// Starts the node stored in a directory, without a network.
async fn start(directory: Directory) -> Result<Embedded, NodeError> {
    let identity = directory.identity()?;
    let address = identity.address;
    let node_id = identity.node;
    let log = directory.open_log()?;
    let functions = aspen_functions::Options {
        cache: Some(aspen_functions::CodeCache::for_node(directory.path())),
        ..Default::default()
    };
    let functions = Arc::new(WasmFunctions::new(functions).context(EngineSnafu)?);
    let timing = Timing::default();
    let states = directory.path().to_path_buf();
    let config = NodeConfig {
        identity,
        states,
        timing,
        clock: Clock::system(),
        options: Default::default(),
    };
    let node = ShardedRaftNode::start(config, log, Arc::new(NoNetwork(address)), functions).await?;
    let started = async {
        node.initialize(&[(node_id, address)]).await?;
        node.wait_until_ready().await;
        node.client().await.context(NotReadySnafu)
    };
    match started.await {
        Ok(client) => {
            let store = Arc::new(Store { node, directory: Mutex::new(Some(directory)) });
            Ok(Embedded { store, client })
        }
        Err(error) => {
            node.stop().await;
            Err(error)
        }
    }
}

impl Embedded {
    /// Returns the client of this store.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Returns the node behind the store.
    pub fn node(&self) -> &Arc<ShardedRaftNode> {
        &self.store.node
    }

    /// Closes the client, finishes in-flight work, and closes the files.
    pub async fn close(self) {
        self.client.close().await;
        self.store.close().await;
    }
}

impl Store {
    async fn close(&self) {
        let mut directory = self.directory.lock().await;
        if directory.is_some() {
            self.node.stop().await;
            *directory = None;
        }
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use aspen_client::ErrorKind;
    use aspen_core::ids::ShardId;

    use super::*;
    use crate::limits::POLL_INTERVAL;
    use crate::replica::Replica;

    /// Checks that `provoke` closes its own store and no other, without losing a write.
    async fn check_panic(provoke: impl AsyncFn(&Replica)) {
        let [path, other_path] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let embedded = open(&path).await.unwrap();
        let other = open(&other_path).await.unwrap();
        embedded.client().put("key", "acknowledged").await.unwrap();
        provoke(&embedded.node().local().replica(ShardId::new(0)).unwrap()).await;
        while embedded.store.directory.lock().await.is_some() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let error = embedded.client().put("key", "refused").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(error.to_string().contains("open it again"), "{error}");
        other.client().put("key", "value").await.unwrap();

        let reopened = open(&path).await.unwrap();
        let record = reopened.client().get("key").await.unwrap().unwrap();
        assert_eq!(record.value.as_bytes(), &b"acknowledged"[..]);
        for store in [embedded, other, reopened] {
            store.close().await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn panic_in_raft_closes_the_store() {
        check_panic(async |replica| {
            let state: Result<(), _> = replica.raft.with_raft_state(|_| panic!("on purpose")).await;
            assert!(state.is_err());
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn panic_in_the_apply_worker_closes_the_store() {
        check_panic(async |replica| {
            let state: Result<(), _> = replica.reader.inspect(|_, _, _| panic!("on purpose")).await;
            assert!(state.is_err());
        })
        .await;
    }
}
