//! Changes of placement: the nodes of a cluster, and the nodes of each replica.
//!
//! Promises that a change that was answered is part of the placement map, in one step. The cluster then
//! moves replicas in the background; [`Client::settle`] waits for them. The same request again does no
//! harm.

use std::time::Duration;

use aspen_core::ids::{Caller, NodeId, ShardId};
use aspen_core::placement::PlacementChange;
use aspen_core::protocol::{ClusterInfo, JoinProof, PROTOCOL_VERSION, Request, Response};
use aspen_net::{PeerAddr, PeerId, Secret};
use tokio::time::sleep;

use crate::client::Client;
use crate::error::*;

/// Interval at which a client that waits for replicas asks for the map.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Client {
    /// Lets the node at `address` in, and returns its id. Shards with too few replicas get one there.
    pub async fn add_node(&self, address: &PeerAddr) -> Result<NodeId, RequestError> {
        Ok(self.ask_to_join(address, None).await?.0)
    }

    /// As [`Self::add_node`], for the node itself, which proves that it has its `secret`. The key
    /// `operator` is an administrator while the node is a member. Also returns the keys that are
    /// administrators until the cluster has an access list.
    pub async fn join_node(
        &self,
        address: &PeerAddr,
        secret: &Secret,
        operator: PeerId,
    ) -> Result<(NodeId, Vec<PeerId>), RequestError> {
        let operator = Caller::new(*operator.as_bytes());
        let message = JoinProof::message(self.cluster_id(), &address.to_string(), operator);
        let signature = secret.sign(message.as_bytes()).to_vec().into();
        self.ask_to_join(address, Some(JoinProof { operator, signature })).await
    }

    async fn ask_to_join(
        &self,
        address: &PeerAddr,
        proof: Option<JoinProof>,
    ) -> Result<(NodeId, Vec<PeerId>), RequestError> {
        let join = Request::Join { address: address.to_string(), version: PROTOCOL_VERSION, proof };
        let Response::Joined { epoch, node, clients } = self.ask(ShardId::SYSTEM, &join).await?
        else {
            return ProtocolSnafu.fail();
        };
        self.link().must_know(epoch);
        Ok((node, clients.iter().map(|key| PeerId::from_bytes(*key.as_bytes())).collect()))
    }

    /// Moves the replicas of a node to other nodes, as far as others can take them, and then removes the
    /// node. Refused for a healthy node while another is down, or if no node can take its replicas.
    pub async fn remove_node(&self, node: NodeId) -> Result<(), RequestError> {
        self.place(PlacementChange::RemoveNode { node, force: false }).await.map(|_| ())
    }

    /// As [`Self::remove_node`], even if it lowers the fault tolerance. Each shard must keep a quorum.
    pub async fn force_remove_node(&self, node: NodeId) -> Result<(), RequestError> {
        self.place(PlacementChange::RemoveNode { node, force: true }).await.map(|_| ())
    }

    /// Moves a replica of a shard to the node `to`; from the fullest node, if `from` is `None`.
    pub async fn move_replica(
        &self,
        shard: ShardId,
        from: Option<NodeId>,
        to: NodeId,
    ) -> Result<(), RequestError> {
        self.place(PlacementChange::Move { shard, from, to }).await.map(|_| ())
    }

    /// Evens out the number of replicas of each node. Leaves alone the shards with a replica under way:
    /// ask again once it arrived.
    pub async fn rebalance(&self) -> Result<(), RequestError> {
        self.place(PlacementChange::Rebalance).await.map(|_| ())
    }

    /// Returns the leader of a shard, as far as the nodes with a replica know it; `None` if no node leads
    /// at the moment.
    pub async fn leader(&self, shard: ShardId) -> Result<Option<NodeId>, RequestError> {
        let at = usize::from(shard.get());
        let info = self.cluster().await?;
        let known = |info: &ClusterInfo| info.leaders.get(at).copied().flatten();
        if let Some(leader) = known(&info) {
            return Ok(Some(leader));
        }
        // The node that answered has no replica of the shard.
        let replicas = info.placement.replicas(shard).map(|it| it.now.clone()).unwrap_or_default();
        for address in replicas.iter().filter_map(|id| info.placement.address(*id)?.parse().ok()) {
            let asked = self.link().ask_node(&address, &Request::Cluster).await;
            if let Ok(Response::Cluster(info)) = asked
                && let Some(leader) = known(&info)
            {
                return Ok(Some(leader));
            }
        }
        Ok(None)
    }

    async fn place(&self, change: PlacementChange) -> Result<Option<NodeId>, RequestError> {
        self.change_map(&Request::Place(change)).await
    }

    async fn change_map(&self, request: &Request) -> Result<Option<NodeId>, RequestError> {
        match self.ask(ShardId::SYSTEM, request).await? {
            Response::Placed { epoch, node } => {
                self.link().must_know(epoch);
                Ok(node)
            }
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Waits until the placement map, with every change that this client made, satisfies `is_settled`;
    /// asks the nodes in turn. Has no time limit of its own: the time of a copy grows with the state.
    pub async fn settle(
        &self,
        is_settled: impl Fn(&ClusterInfo) -> bool,
    ) -> Result<ClusterInfo, RequestError> {
        loop {
            let info = self.cluster().await?;
            if info.epoch >= self.link().known_epoch().max(1) && is_settled(&info) {
                return Ok(info);
            }
            self.link().turn_to_another();
            sleep(LOOK_EVERY).await;
        }
    }
}
