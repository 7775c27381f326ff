//! Changes to cluster membership and replica placement.
//!
//! Guarantees that an acknowledged change was applied atomically to the placement map. Replicas
//! then move in the background; [`Admin::wait_for_placement`] waits for them. Requests are
//! idempotent.

use std::time::Duration;

use aspen_core::ids::{Caller, Name, NodeId, ShardId};
use aspen_core::placement::PlacementChange;
use aspen_net::{PeerAddr, PeerId, Secret};
use aspen_protocol::{ClusterInfo, JoinProof, PROTOCOL_VERSION, Request, request};
use futures::future::join_all;
use tokio::time::sleep;

use crate::error::Error;
use crate::handles::Admin;
use crate::link::reply_to;

/// Interval at which a waiting client polls the placement map.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The least timeout of a node's removal. The leader first waits up to 3 s for the nodes, and up to
/// 6 s for the groups. A retry in that time would find the node gone, or hide a refusal.
const REMOVAL_TIMEOUT_MIN: Duration = Duration::from_secs(12);

impl Admin<'_> {
    /// Adds the node at `address` and returns its id. Under-replicated shards get a replica on the
    /// new node.
    pub async fn add_node(self, address: &PeerAddr) -> Result<NodeId, Error> {
        Ok(self.send_join(address, None, vec![]).await?.0)
    }

    /// Like [`Self::add_node`], but called by the joining node, which proves that it holds
    /// `secret`. The `operator` key has administrator access while the node is a member. Also
    /// returns the keys that have administrator access until an access list is created.
    ///
    /// # Errors
    /// `FailedPrecondition` if the node and a running member cannot connect in either direction.
    pub async fn join_node(
        self,
        address: &PeerAddr,
        secret: &Secret,
        operator: PeerId,
    ) -> Result<(NodeId, Vec<PeerId>), Error> {
        let operator = Caller::new(*operator.as_bytes());
        let message = JoinProof::message(self.client.cluster_id(), &address.to_string(), operator);
        let signature = secret.sign(message.as_bytes()).to_vec().into();
        let unreached = self.unreached_from(address).await?;
        self.send_join(address, Some(JoinProof { operator, signature }), unreached).await
    }

    /// Returns the members that a node at `own`, an address of this machine, cannot dial.
    async fn unreached_from(self, own: &PeerAddr) -> Result<Vec<NodeId>, Error> {
        let is_loopback = |it: &PeerAddr| it.addr.socket().is_some_and(|it| it.ip().is_loopback());
        let members = self.cluster().await?.placement.nodes;
        let dials = members.into_iter().map(|(id, member)| async move {
            let member = member.address.parse().ok().filter(|it: &PeerAddr| it.id != own.id)?;
            // Unlike this client's socket, a loopback socket cannot send to other machines.
            let is_routable = is_loopback(&member) || !is_loopback(own);
            // Whether nodes in two address families connect depends on their own sockets.
            let is_ipv4 = |it: &PeerAddr| it.addr.socket().map(|it| it.is_ipv4());
            let is_mixed = is_ipv4(&member).zip(is_ipv4(own)).is_some_and(|(a, b)| a != b);
            let is_routable = is_routable && !is_mixed;
            (!(is_routable && self.client.can_dial(member).await)).then_some(id)
        });
        Ok(join_all(dials).await.into_iter().flatten().collect())
    }

    async fn send_join(
        self,
        address: &PeerAddr,
        proof: Option<JoinProof>,
        unreached: Vec<NodeId>,
    ) -> Result<(NodeId, Vec<PeerId>), Error> {
        let address = address.to_string();
        let join = request::Join { address, version: PROTOCOL_VERSION, proof, unreached };
        let (epoch, node, clients) =
            self.client.send(ShardId::SYSTEM, join).await.map_err(Error::in_reconfiguration)?;
        self.client.link().observe_epoch(epoch);
        Ok((node, clients.iter().map(|key| PeerId::from_bytes(*key.as_bytes())).collect()))
    }

    /// Moves a node's replicas to other nodes where possible, then removes the node. Removing a
    /// healthy node is rejected if another node is down or if the replicas cannot be moved
    /// elsewhere.
    ///
    /// Removing a lost node cancels the removal of a healthy one whose replicas no other node can
    /// take over. If a shard without keys has lost its quorum with the node, its change log is
    /// discarded, and a reshard that was copying to it is canceled.
    ///
    /// # Errors
    /// `NotFound` if the node does not exist; `FailedPrecondition` if the change is not safe.
    pub async fn remove_node(self, node: NodeId) -> Result<(), Error> {
        self.send_removal(PlacementChange::RemoveNode { node, force: false }).await
    }

    /// Like [`Self::remove_node`], but proceeds even if the removal reduces fault tolerance. Each
    /// shard that holds keys must keep a quorum.
    ///
    /// # Errors
    /// `NotFound` if the node does not exist; `FailedPrecondition` if the change is not safe.
    pub async fn force_remove_node(self, node: NodeId) -> Result<(), Error> {
        self.send_removal(PlacementChange::RemoveNode { node, force: true }).await
    }

    async fn send_removal(self, removal: PlacementChange) -> Result<(), Error> {
        let link = self.client.link();
        let route = (ShardId::SYSTEM, link.router().layout());
        let request = Request::Place(removal);
        let sent = link.send_to_leader(route, REMOVAL_TIMEOUT_MIN, &request).await;
        let placed = sent.and_then(|delivery| reply_to::<PlacementChange>(delivery.response));
        let (epoch, _) = placed.map_err(Error::in_reconfiguration)?;
        link.observe_epoch(epoch);
        Ok(())
    }

    /// Moves a shard's replica to the node `to`. If `from` is `None`, the source is the node with
    /// the most replicas.
    ///
    /// # Errors
    /// `NotFound` if the node does not exist; `FailedPrecondition` if the change is not safe.
    pub async fn move_replica(
        self,
        shard: ShardId,
        from: Option<NodeId>,
        to: NodeId,
    ) -> Result<(), Error> {
        self.place(PlacementChange::Move { shard, from, to }).await.map(|_| ())
    }

    /// Balances replica counts across the nodes that respond. Skips shards with a move in progress;
    /// call this method again after those moves complete.
    pub async fn rebalance(self) -> Result<(), Error> {
        self.place(PlacementChange::Rebalance).await.map(|_| ())
    }

    /// Changes the number of replicas per shard to 3 or 5, limited by the node count.
    ///
    /// # Errors
    /// `FailedPrecondition` if the count is raised while a node is down, or lowered while a shard
    /// is being moved or has no quorum.
    pub async fn set_replicas(self, factor: u8) -> Result<(), Error> {
        self.place(PlacementChange::Factor { factor, force: false }).await.map(|_| ())
    }

    /// Like [`Self::set_replicas`], but also allows a single replica, which tolerates no failure.
    pub async fn force_set_replicas(self, factor: u8) -> Result<(), Error> {
        self.place(PlacementChange::Factor { factor, force: true }).await.map(|_| ())
    }

    /// Sets the zones that should lead the shards, most preferred first. An empty list balances
    /// leaders across all nodes. Leadership moves in the background.
    ///
    /// # Errors
    /// `NotFound` if one of the zones has no node.
    pub async fn set_leader_zones(self, zones: &[Name]) -> Result<(), Error> {
        self.place(PlacementChange::LeaderZones { zones: zones.to_vec() }).await.map(|_| ())
    }

    /// Returns a shard's leader as known to its replicas, or `None` if there currently is none.
    pub async fn leader(self, shard: ShardId) -> Result<Option<NodeId>, Error> {
        let at = usize::from(shard.get());
        let info = self.cluster().await?;
        let known = |info: &ClusterInfo| info.leaders.get(at).copied().flatten();
        if let Some(leader) = known(&info) {
            return Ok(Some(leader));
        }
        // The node that answered has no replica of the shard.
        let replicas = info.placement.replicas(shard).map(|it| it.now.clone()).unwrap_or_default();
        for address in replicas.iter().filter_map(|id| info.placement.address(*id)?.parse().ok()) {
            let requests = self.client.link().send_to_node(&address, request::Cluster).await;
            if let Ok(info) = requests
                && let Some(leader) = known(&info)
            {
                return Ok(Some(leader));
            }
        }
        Ok(None)
    }

    pub(super) async fn place(self, change: PlacementChange) -> Result<Option<NodeId>, Error> {
        let placed = self.client.send(ShardId::SYSTEM, change).await;
        let (epoch, node) = placed.map_err(Error::in_reconfiguration)?;
        self.client.link().observe_epoch(epoch);
        Ok(node)
    }

    /// Polls the nodes in turn until the placement map includes this client's changes and satisfies
    /// `is_settled`. Has no timeout, because copy time grows with the size of the state.
    pub async fn wait_for_placement(
        self,
        is_settled: impl Fn(&ClusterInfo) -> bool,
    ) -> Result<ClusterInfo, Error> {
        loop {
            let info = self.cluster().await?;
            if info.epoch >= self.client.link().known_epoch().max(1) && is_settled(&info) {
                return Ok(info);
            }
            self.client.link().rotate();
            sleep(POLL_INTERVAL).await;
        }
    }
}
