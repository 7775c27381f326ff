//! The discovery endpoint, which reports a node's state and introduces clients to its cluster.
//!
//! A probe is an empty request for [`Purpose::Raft`], and its reply is a [`NodeState`]. Guarantees
//! that only a holder of the secret may probe. Client requests are passed to the node, which checks
//! them as on its own socket. The first reply gives a client the members' own keys and addresses.

use std::sync::Arc;
use std::time::Duration;

use aspen_core::codec::{decode, encode};
use aspen_core::error_text::text_of;
use aspen_core::ids::Owner;
use aspen_core::sync::Mutex;
use aspen_net::{Address, BoxFuture, Handler, Origin, PeerAddr, PeerId, Purpose, Transport};
use aspen_node::{Identity, NodeHandler, ShardedRaftNode};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::deployment::BootstrapRecord;
use super::secret::ClusterSecret;

/// How long a probe waits for its reply. This allows for a handshake with a distant node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The handler of a node's discovery socket.
pub struct DiscoveryEndpoint {
    admin_key: PeerId,
    state: Mutex<NodeState>,
    node: Mutex<Option<Arc<ShardedRaftNode>>>,
}

/// What a node has in its directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// The node has not read its directory yet.
    Starting,
    /// The directory has only a key.
    Empty {
        key: PeerId,
        /// The names that the node was given.
        peers: Vec<Address>,
        /// The nodes at those names, if all of them were empty in the node's latest round.
        view: Option<Vec<PeerAddr>>,
        /// What the node is waiting for.
        reason: String,
    },
    /// The directory belongs to a cluster, which may have no quorum.
    Member { key: PeerId, record: Option<BootstrapRecord> },
}

/// Passes client requests to a node until it is dropped.
#[must_use]
pub struct Attachment<'a>(&'a DiscoveryEndpoint);

impl DiscoveryEndpoint {
    /// Creates an endpoint in the state [`NodeState::Starting`].
    pub fn new(secret: &ClusterSecret) -> Arc<DiscoveryEndpoint> {
        Arc::new(DiscoveryEndpoint {
            admin_key: secret.admin_key().public(),
            state: Mutex::new(NodeState::Starting),
            node: Mutex::new(None),
        })
    }

    /// Reports that the node is a member. The identity must be durable.
    pub fn set_member(&self, identity: &Identity) {
        let record = BootstrapRecord::of(identity);
        *self.state.lock() = NodeState::Member { key: identity.address.id, record };
    }

    /// Reports and logs what an empty node is waiting for.
    pub fn set_reason(&self, new: String) {
        if let NodeState::Empty { reason, .. } = &mut *self.state.lock()
            && *reason != new
        {
            tracing::warn!("{new}");
            *reason = new;
        }
    }

    /// Reports that the node is empty, and has this view.
    pub(super) fn set_empty(&self, key: PeerId, peers: &[Address], view: Option<Vec<PeerAddr>>) {
        let mut state = self.state.lock();
        let reason = match &mut *state {
            NodeState::Empty { reason, .. } => std::mem::take(reason),
            _ => "looking for the other nodes".into(),
        };
        *state = NodeState::Empty { key, peers: peers.to_vec(), view, reason };
    }

    /// Starts passing client requests to `node`.
    pub fn attach(&self, node: &Arc<ShardedRaftNode>) -> Attachment<'_> {
        *self.node.lock() = Some(node.clone());
        Attachment(self)
    }

    /// Returns the node's handler, once the node can name the members to a client.
    fn serving(&self) -> Option<NodeHandler> {
        let node = self.node.lock().clone()?;
        let has_joined = node.map().placement.nodes.contains_key(&node.id());
        has_joined.then_some(NodeHandler(node))
    }
}

impl Drop for Attachment<'_> {
    fn drop(&mut self) {
        *self.0.node.lock() = None;
    }
}

impl Handler for DiscoveryEndpoint {
    fn admit(&self, from: Origin, purpose: Purpose) -> Result<(), String> {
        match purpose {
            // A client does not retry after a refusal. Without a node, it is dismissed instead.
            Purpose::Client => self.serving().map_or(Ok(()), |node| node.admit(from, purpose)),
            Purpose::Raft if from.id == self.admin_key => Ok(()),
            _ => Err("a probe requires the cluster's secret".into()),
        }
    }

    fn owner(&self, from: PeerId) -> Owner {
        self.serving().map_or(Owner::ADMIN, |node| node.owner(from))
    }

    fn dismissed(&self, from: PeerId, purpose: Purpose) -> BoxFuture<()> {
        if purpose != Purpose::Client {
            return Box::pin(std::future::pending());
        }
        match self.serving() {
            Some(node) => node.dismissed(from, purpose),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn handle(&self, from: Origin, purpose: Purpose, body: Bytes) -> BoxFuture<Bytes> {
        if purpose != Purpose::Client {
            return Box::pin(std::future::ready(encode(&*self.state.lock())));
        }
        match self.serving() {
            Some(node) => node.handle(from, purpose, body),
            // The client's attempt times out, and it tries another node.
            None => Box::pin(std::future::pending()),
        }
    }
}

/// Returns the state of the node that has this discovery endpoint. `transport` must have the key
/// [`ClusterSecret::admin_key`].
///
/// # Errors
/// Returns the reason if there is no valid reply within two seconds.
pub async fn probe(transport: &dyn Transport, endpoint: &PeerAddr) -> Result<NodeState, String> {
    let reply = transport.request(endpoint, Purpose::Raft, Bytes::new(), PROBE_TIMEOUT).await;
    let reply = reply.map_err(|error| text_of(&error))?;
    decode(&reply).map_err(|error| format!("invalid reply from {}: {error}", endpoint.addr))
}
