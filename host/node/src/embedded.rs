//! The same store inside one program: one node, no network.
//!
//! [`open`] gives a node over a folder and a [`Client`] that reaches the node by function call.
//! Promises the durability of a cluster of one: a write is answered after it is on this disk.
//! Leaves out a process of its own for compiling: uploads are compiled in this program, so the
//! program must trust that no upload is made to take long.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use aspen_client::Client;
use aspen_core::ids::NodeId;
use aspen_functions::WasmFunctions;
use aspen_net::PeerAddr;
use snafu::{ResultExt, ensure};

use crate::config::{Clock, NodeConfig, Timing};
use crate::error::{EngineSnafu, NodeError, NotReadySnafu, ShardsSnafu};
use crate::folder::{Folder, Identity};
use crate::local::NoNetwork;
use crate::node::ShardedRaftNode;

/// A node inside this program. Close it before the program ends; acknowledged writes are safe
/// without that.
pub struct Embedded {
    node: Arc<ShardedRaftNode>,
    client: Client,
    _folder: Folder,
}

/// Opens the store in `path`, with one shard; creates the store if there is none.
pub async fn open(path: impl AsRef<Path>) -> Result<Embedded, NodeError> {
    open_sharded(path, 1).await
}

/// As [`open`]; a store that is created gets `shards` shards, at most
/// [`aspen_core::limits::SHARDS_MAX`]: each applies on a thread of its own.
pub async fn open_sharded(path: impl AsRef<Path>, shards: u16) -> Result<Embedded, NodeError> {
    let allowed = 1..=aspen_core::limits::SHARDS_MAX;
    ensure!(allowed.contains(&shards), ShardsSnafu { shards });
    let folder = Folder::open(path.as_ref())?;
    let id = folder.secret()?.public();
    let address = PeerAddr { id, addr: SocketAddr::from(([127, 0, 0, 1], 0)).into() };
    if !folder.is_occupied() {
        let mut identity = Identity::new(rand::random(), NodeId::new(1), shards, address);
        identity.factor = 1;
        identity.clients.push(id);
        folder.create(&identity)?;
    }
    start(folder).await
}

/// Starts the node of a folder without a network.
async fn start(folder: Folder) -> Result<Embedded, NodeError> {
    let identity = folder.identity()?;
    let (address, node_id) = (identity.address, identity.node);
    let log = folder.open_log()?;
    let functions = aspen_functions::Options {
        cache: Some(folder.path().join("modules")),
        ..Default::default()
    };
    let functions = Arc::new(WasmFunctions::new(functions).context(EngineSnafu)?);
    let timing = Timing::default();
    let states = folder.path().to_path_buf();
    let config = NodeConfig { identity, states, timing, clock: Clock::system() };
    let node = ShardedRaftNode::start(config, log, Arc::new(NoNetwork(address)), functions).await?;
    let begun = async {
        node.initialize(&[(node_id, address)]).await?;
        node.founded().await;
        node.client().await.context(NotReadySnafu)
    };
    match begun.await {
        Ok(client) => Ok(Embedded { node, client, _folder: folder }),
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

    /// Closes the client, finishes what is under way, and closes the files.
    pub async fn close(self) {
        self.client.close().await;
        self.node.stop().await;
    }
}
