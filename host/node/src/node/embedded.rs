//! The embedded store: a single in-process node with no network.
//!
//! [`open`] returns a node backed by a directory and a [`Client`] that calls it directly.
//! Guarantees the durability of a single-node cluster: a write is acknowledged once it is on the
//! local disk. Out of scope: compiler isolation. Uploads are compiled in-process, so the
//! application must trust that none is crafted to stall the compiler.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use aspen_client::Client;
use aspen_core::ids::NodeId;
use aspen_functions::WasmFunctions;
use aspen_net::PeerAddr;
use snafu::{ResultExt, ensure};

use crate::config::directory::{Directory, Identity};
use crate::config::{Clock, NodeConfig, Timing};
use crate::error::{EngineSnafu, NodeError, NotReadySnafu, ShardsSnafu};
use crate::node::lifecycle::ShardedRaftNode;
use crate::node::local::NoNetwork;

/// An in-process node. Close it before exiting; acknowledged writes are durable even if you do not.
pub struct Embedded {
    node: Arc<ShardedRaftNode>,
    client: Client,
    _directory: Directory,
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
    start(directory).await
}

/// Starts the node stored in a directory, without a network.
async fn start(directory: Directory) -> Result<Embedded, NodeError> {
    let identity = directory.identity()?;
    let (address, node_id) = (identity.address, identity.node);
    let log = directory.open_log()?;
    let functions = aspen_functions::Options {
        cache: Some(aspen_functions::CodeCache::for_node(directory.path())),
        ..Default::default()
    };
    let functions = Arc::new(WasmFunctions::new(functions).context(EngineSnafu)?);
    let timing = Timing::default();
    let states = directory.path().to_path_buf();
    let config = NodeConfig { identity, states, timing, clock: Clock::system(), cache_bytes: None };
    let node = ShardedRaftNode::start(config, log, Arc::new(NoNetwork(address)), functions).await?;
    let begun = async {
        node.initialize(&[(node_id, address)]).await?;
        node.wait_until_ready().await;
        node.client().await.context(NotReadySnafu)
    };
    match begun.await {
        Ok(client) => Ok(Embedded { node, client, _directory: directory }),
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
        &self.node
    }

    /// Closes the client, finishes in-flight work, and closes the files.
    pub async fn close(self) {
        self.client.close().await;
        self.node.stop().await;
    }
}
