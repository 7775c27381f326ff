//! Changes to cluster membership and replica placement.
//!
//! Guarantees that an acknowledged change was applied atomically to the placement map. Replicas
//! then move in the background; [`Client::settle`] waits for them. Requests are idempotent.

use std::time::Duration;

use aspen_core::ids::{Caller, NodeId, ShardId};
use aspen_core::placement::PlacementChange;
use aspen_core::protocol::{ClusterInfo, JoinProof, PROTOCOL_VERSION, Request, Response};
use aspen_net::{PeerAddr, PeerId, Secret};
use tokio::time::sleep;

use crate::client::Client;
use crate::error::*;

/// Interval at which a waiting client polls the placement map.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Client {
    /// Adds the node at `address` and returns its id. Under-replicated shards get a replica on it.
    pub async fn add_node(&self, address: &PeerAddr) -> Result<NodeId, RequestError> {
        Ok(self.ask_to_join(address, None).await?.0)
    }

    /// Like [`Self::add_node`], but called by the joining node, which proves that it holds
    /// `secret`. The `operator` key is an administrator while the node is a member. Also returns
    /// the keys that are administrators until the cluster has an access list.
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

    /// Moves a node's replicas to other nodes where possible, then removes it. Rejected for a
    /// healthy node while another is down, or if no node can take its replicas.
    pub async fn remove_node(&self, node: NodeId) -> Result<(), RequestError> {
        self.place(PlacementChange::RemoveNode { node, force: false }).await.map(|_| ())
    }

    /// Like [`Self::remove_node`], even if it reduces fault tolerance. Each shard must keep a
    /// quorum.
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

    /// Balances replica counts across nodes. Skips shards with a move in progress; call again once
    /// it completes.
    pub async fn rebalance(&self) -> Result<(), RequestError> {
        self.place(PlacementChange::Rebalance).await.map(|_| ())
    }

    /// Returns a shard's leader as known to its replicas, or `None` if there currently is none.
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

    /// Polls the nodes in turn until the placement map includes this client's changes and satisfies
    /// `is_settled`. Has no timeout, because copy time grows with the size of the state.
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
