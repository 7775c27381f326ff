//! What a node is given at startup, and the record on which the first nodes agree.

use aspen_core::ids::NodeId;
use aspen_net::{Address, PeerAddr, Ticket};
use aspen_node::Identity;
use serde::{Deserialize, Serialize};

use super::secret::{ClusterSecret, DeploymentError, RepeatedNameSnafu};

/// A node's name, its peers' names and their secret.
#[derive(Clone, Debug)]
pub struct Deployment {
    name: Address,
    endpoint: PeerAddr,
    /// Sorted, so that the order of the list does not matter.
    peers: Vec<Address>,
    /// Lists the discovery endpoints of `peers`, in the same order.
    ticket: Ticket,
    secret: ClusterSecret,
}

/// The shards of a new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub shards: u16,
    /// The number of replicas per shard.
    pub factor: u8,
}

/// Everything that the bootstrap nodes of a cluster must agree on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapRecord {
    pub cluster: u128,
    pub layout: Layout,
    /// The key and the name of each node, in the order of their IDs.
    pub nodes: Vec<PeerAddr>,
}

impl Deployment {
    /// Describes the node `name`. If it is not among `peers`, it only ever joins their cluster.
    ///
    /// # Errors
    /// Fails if a port is invalid, if a peer is repeated, or if there are not 1 to 16 peers.
    pub fn new(
        name: Address,
        peers: &[Address],
        secret: ClusterSecret,
    ) -> Result<Deployment, DeploymentError> {
        let mut peers = peers.to_vec();
        peers.sort();
        if let Some(pair) = peers.windows(2).find(|pair| pair[0] == pair[1]) {
            return RepeatedNameSnafu { name: pair[0] }.fail();
        }
        let endpoint = secret.endpoint(name)?;
        let ticket = secret.ticket(&peers, Some(secret.admin_key()))?;
        Ok(Deployment { name, endpoint, peers, ticket, secret })
    }

    /// Returns the address that this node advertises.
    pub fn name(&self) -> Address {
        self.name
    }

    /// Returns this node's discovery endpoint.
    pub fn endpoint(&self) -> PeerAddr {
        self.endpoint
    }

    /// Returns the listed names, in ascending order.
    pub fn peers(&self) -> &[Address] {
        &self.peers
    }

    /// Returns an administrator's ticket, which lists the discovery endpoint of each peer.
    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    pub fn secret(&self) -> &ClusterSecret {
        &self.secret
    }
}

impl BootstrapRecord {
    /// Returns the record that a bootstrap node has stored, or `None` for a node that has joined.
    pub fn of(identity: &Identity) -> Option<BootstrapRecord> {
        if identity.bootstrap_nodes.is_empty() {
            return None;
        }
        let layout = Layout { shards: identity.shards, factor: identity.factor };
        let nodes = identity.bootstrap_nodes.clone();
        Some(BootstrapRecord { cluster: identity.cluster, layout, nodes })
    }

    /// Returns the identity of the bootstrap node `node`, which runs at `address`.
    pub fn identity(&self, node: NodeId, address: PeerAddr, secret: &ClusterSecret) -> Identity {
        Identity {
            factor: self.layout.factor,
            peers: self.nodes.clone(),
            bootstrap_nodes: self.nodes.clone(),
            clients: vec![secret.root_key().public()],
            ..Identity::new(self.cluster, node, self.layout.shards, address)
        }
    }
}
