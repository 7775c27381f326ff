//! The initial placement map, and changes to it.
//!
//! A change (adding or removing a node, moving a replica, or rebalancing) atomically updates the
//! target nodes of the affected shards. Replicas then move in the background. After a crash, the
//! shard's next leader resumes the move from the map.
//!
//! Guarantees that a change is rejected if it would leave a shard without a quorum, and that
//! replica counts per node differ by at most one after `initial` and, within each zone, after
//! `rebalance`. Decisions depend only on the map, and on which nodes and groups respond. Node ids
//! are never reused. Out of scope: choosing nodes (`balance.rs`, `removal.rs`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use snafu::{OptionExt, Snafu, ensure};

use crate::bug::{Bug, is_injected};
use crate::ids::{Name, NodeId, ShardId};
use crate::limits::{NODES_MAX, REPLICATION_FACTORS};
use crate::placement::balance::swapped;
use crate::placement::map::key_of;
use crate::placement::map::{PlacedNode, Placement, Replicas};
use crate::placement::removal::Removal;
use crate::placement::reshard::{Reshard, ReshardPhase, ShardLayout};
use crate::placement::router::{ShardCountError, ShardRouter};

/// A change to the placement map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementChange {
    /// Add a node. Each under-replicated shard gets a replica on the new node.
    AddNode {
        /// The key and address of the node, `hex@host:port`.
        address: String,
    },
    /// Move a node's replicas to other nodes where possible, then remove the node. Removing a lost
    /// node replaces its groups that are outside the layout and have no quorum. It also cancels the
    /// removal of a healthy node whose replicas no other node can take over.
    RemoveNode {
        node: NodeId,
        /// Remove a healthy node even if another node is down, or if no other node can take over
        /// its replicas without making a shard depend on one zone. When removing a lost node,
        /// complete the removal of a healthy one even if that reduces fault tolerance.
        force: bool,
    },
    /// Move a replica of a shard.
    Move {
        shard: ShardId,
        /// The source node; defaults to the one with the most replicas that the zones allow.
        from: Option<NodeId>,
        /// The node that gets the replica.
        to: NodeId,
    },
    /// Even out the number of replicas per node.
    Rebalance,
    /// Change the number of replicas per shard.
    Factor {
        factor: u8,
        /// Allow a reduction to one replica.
        force: bool,
    },
    /// Set the zones that should lead the shards, most preferred first.
    LeaderZones { zones: Vec<Name> },
    /// Start changing the number of shards.
    Reshard { shards: u16 },
    /// Cancel the change of the number of shards, unless it has switched.
    CancelReshard,
}

/// A placement change was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Snafu)]
pub enum PlacementError {
    #[snafu(display("node {node}"))]
    NoNode { node: NodeId },
    #[snafu(display("shard {shard}"))]
    NoShard { shard: ShardId },
    /// The cluster has reached its node limit.
    #[snafu(display(
        "cluster has reached the limit of {NODES_MAX} nodes: remove one, or join with --replace"
    ))]
    Full,
    /// The address does not match `hex@host:port`.
    #[snafu(display("{address:?} is not a node address (hex@host:port)"))]
    BadAddress { address: String },
    /// The key already belongs to another node.
    #[snafu(display(
        "public key already belongs to node {node} at {address}; remove that node first"
    ))]
    KnownKey {
        /// The node with that key.
        node: NodeId,
        /// The address of that node.
        address: String,
    },
    /// The node cannot be removed because it is the only node in the cluster.
    #[snafu(display("{node} is the only node and cannot be removed"))]
    OnlyNode { node: NodeId },
    /// Too few nodes are responding.
    #[snafu(display(
        "removing {node} would leave {working} of {of} replicas of {shard} reachable: no quorum"
    ))]
    NoMajority {
        /// The node to be removed.
        node: NodeId,
        shard: ShardId,
        /// Number of replicas on responding nodes.
        working: usize,
        /// The total number of replicas.
        of: usize,
    },
    /// A healthy node would be removed while another is down.
    #[snafu(display(
        "{node} is healthy but {down} is unreachable: start or remove {down} first, or use --force"
    ))]
    OtherDown { node: NodeId, down: NodeId },
    /// A healthy replica would be dropped, and no other node can take it.
    #[snafu(display(
        "removing {node} would reduce a shard's replica count to {replicas}: add a node first, or \
         use --force"
    ))]
    FewerReplicas { node: NodeId, replicas: usize },
    /// A group without a quorum may have made the destination of its move a voter.
    #[snafu(display(
        "{shard} has no quorum, and may depend on {node}, to which it was moving: restore the \
         quorum first; see `aspen status`"
    ))]
    MayBeVoter { node: NodeId, shard: ShardId },
    /// The shard already has a move in progress.
    #[snafu(display("{shard} is already being moved: wait for the move to complete"))]
    MoveInProgress { shard: ShardId },
    /// The node already has a replica of the shard.
    #[snafu(display("{shard} already has a replica on {node}"))]
    Already { shard: ShardId, node: NodeId },
    /// The node has no replica to move.
    #[snafu(display("{shard} has no replica on {node}"))]
    NotThere { shard: ShardId, node: NodeId },
    /// A node that is being removed cannot receive replicas.
    #[snafu(display("{node} is being removed"))]
    Leaves { node: NodeId },
    /// A shard cannot have this many replicas.
    #[snafu(display("replication factor must be 1, 3 or 5, not {factor}"))]
    Factor { factor: u8 },
    /// A reduction to one replica was not forced.
    #[snafu(display("with one replica, losing any node loses data: use --force to proceed"))]
    SingleReplica,
    /// The replication factor cannot change without this node.
    #[snafu(display(
        "{node} is unreachable: start or remove it before changing the replica count"
    ))]
    Unreachable { node: NodeId },
    /// No node is in this zone.
    #[snafu(display("zone {zone}"))]
    NoZone { zone: Name },
    /// A healthy replica would be dropped, and its shard would not survive the loss of a zone.
    #[snafu(display(
        "without {node}, the loss of one zone could stop {shard}: add a node to the zone of \
         {node} first, or use --force"
    ))]
    NeededInZone { node: NodeId, shard: ShardId },
    /// A move would concentrate a shard's replicas in one zone.
    #[snafu(display(
        "one zone could have too many replicas of {shard}: choose a destination in the zone of \
         {from}"
    ))]
    CrowdedZone { shard: ShardId, from: NodeId },
    /// Another change of the shard count has not ended.
    #[snafu(display(
        "a reshard to {shards} shards has not ended: follow it with `aspen cluster reshard`"
    ))]
    Resharding { shards: u16 },
    /// The shard count cannot change without this node.
    #[snafu(display("{node} is unreachable: start or remove it before resharding"))]
    DownDuringReshard { node: NodeId },
    /// There is no reshard to cancel.
    #[snafu(display(
        "no reshard can be canceled: the shard count is {shards}; to change that, reshard again"
    ))]
    NothingToCancel { shards: u16 },
    /// The shard count is not supported.
    #[snafu(transparent)]
    Shards { source: ShardCountError },
}

impl Placement {
    /// Creates a new cluster's map, with `factor` replicas per shard, capped at the node count.
    pub fn initial(
        nodes: impl IntoIterator<Item = (NodeId, String)>,
        shards: u16,
        factor: u8,
    ) -> Result<Placement, PlacementError> {
        ensure!(REPLICATION_FACTORS.contains(&factor), FactorSnafu { factor });
        let layouts = vec![ShardLayout { router: ShardRouter::new(shards)?, ..Default::default() }];
        let place = |(node, address)| (node, PlacedNode::new(address));
        let nodes: BTreeMap<NodeId, PlacedNode> = nodes.into_iter().map(place).collect();
        let ids: Vec<NodeId> = nodes.keys().copied().collect();
        let each = usize::from(factor).min(ids.len());
        // Assign replicas to nodes round-robin.
        let deal = |shard: usize| {
            let mut on: Vec<NodeId> =
                (0..each).map(|at| ids[(shard * each + at) % ids.len()]).collect();
            on.sort();
            Replicas::new(on)
        };
        let shards = (0..usize::from(shards)).map(deal).collect();
        let last_node = ids.last().copied().unwrap_or_default();
        Ok(Placement {
            factor,
            last_node,
            nodes,
            shards,
            leader_zones: vec![],
            layouts,
            reshard: None,
        })
    }

    /// Applies a change. `alive` is the set of nodes that are responding. Repeating a completed or
    /// ongoing change has no effect. Returns the added node, if any.
    pub fn change(
        &mut self,
        change: &PlacementChange,
        alive: &BTreeSet<NodeId>,
    ) -> Result<Option<NodeId>, PlacementError> {
        self.change_probed(change, alive, &BTreeSet::new())
    }

    /// Like [`Self::change`]. `stalled` is the set of [`Self::groups_to_probe`] that have failed to
    /// confirm a quorum.
    pub fn change_probed(
        &mut self,
        change: &PlacementChange,
        alive: &BTreeSet<NodeId>,
        stalled: &BTreeSet<ShardId>,
    ) -> Result<Option<NodeId>, PlacementError> {
        match change {
            PlacementChange::AddNode { address } => self.add_node(address).map(Some),
            PlacementChange::RemoveNode { node, force } => {
                let removal = Removal { node: *node, force: *force, alive, stalled };
                self.remove_node(removal).map(|()| None)
            }
            PlacementChange::Move { shard, from, to } => {
                self.move_replica(*shard, *from, *to, alive).map(|()| None)
            }
            PlacementChange::Rebalance => {
                self.rebalance(alive);
                Ok(None)
            }
            PlacementChange::Factor { factor, force } => {
                self.set_factor(*factor, *force, alive).map(|()| None)
            }
            PlacementChange::LeaderZones { zones } => self.set_leader_zones(zones).map(|()| None),
            PlacementChange::Reshard { shards } => {
                self.begin_reshard(*shards, alive).map(|()| None)
            }
            PlacementChange::CancelReshard => self.cancel_reshard().map(|()| None),
        }
    }

    fn begin_reshard(
        &mut self,
        shards: u16,
        alive: &BTreeSet<NodeId>,
    ) -> Result<(), PlacementError> {
        let to = ShardRouter::new(shards)?;
        if let Some(job) = self.reshard.as_ref().filter(|job| job.is_running()) {
            let is_same = job.change.to.shards() == shards && job.phase != ReshardPhase::Canceling;
            ensure!(is_same, ReshardingSnafu { shards: job.change.to.shards() });
            return Ok(());
        }
        let Some(from) = self.router().filter(|from| from.shards() != shards) else {
            return Ok(());
        };
        if let Some(node) = self.staying().find(|node| !alive.contains(node)) {
            return DownDuringReshardSnafu { node }.fail();
        }
        self.reshard = Some(Reshard::new(from, to.with_layout(self.next_layout_id())));
        for at in self.shards.len()..usize::from(shards) {
            self.shards.push(Replicas::new(vec![]));
            self.fill(at, alive);
            self.shards[at].now = self.shards[at].target.clone();
        }
        Ok(())
    }

    fn cancel_reshard(&mut self) -> Result<(), PlacementError> {
        let shards = self.router().unwrap_or_default().shards();
        let job = self.reshard.as_mut().context(NothingToCancelSnafu { shards })?;
        match job.phase {
            ReshardPhase::Copying => (job.phase, job.problem) = (ReshardPhase::Canceling, None),
            ReshardPhase::Canceling | ReshardPhase::Canceled => {}
            ReshardPhase::Switched | ReshardPhase::Done => {
                NothingToCancelSnafu { shards }.fail()?
            }
        }
        Ok(())
    }

    fn add_node(&mut self, address: &str) -> Result<NodeId, PlacementError> {
        let key = key_of(address).context(BadAddressSnafu { address })?;
        let known = self.nodes.iter_mut().find(|(_, node)| key_of(&node.address) == Some(key));
        if let Some((node, known)) = known {
            let has_replica = self.shards.iter().any(|shard| shard.now.contains(node));
            // The node is retrying an interrupted join, possibly from a different port.
            if !known.leaves && !has_replica {
                known.address = address.into();
            }
            let is_same = known.address == address && !known.leaves;
            ensure!(is_same, KnownKeySnafu { node: *node, address: &known.address });
            return Ok(*node);
        }
        // A replacement joins before the old node leaves. Any other joining node keeps to the
        // limit.
        ensure!(self.nodes.len() <= NODES_MAX, FullSnafu);
        let node = self.last_node.next();
        self.last_node = node;
        self.nodes.insert(node, PlacedNode::new(address.into()));
        for shard in &mut self.shards {
            if shard.target.len() < usize::from(self.factor) {
                shard.target.push(node);
            }
        }
        Ok(node)
    }

    fn remove_node(&mut self, removal: Removal<'_>) -> Result<(), PlacementError> {
        let Removal { node, force, alive, stalled } = removal;
        let placed = self.nodes.get(&node).context(NoNodeSnafu { node })?;
        if placed.leaves {
            // A group may have lost its quorum since the removal began.
            self.replace_stalled_groups(removal);
            return Ok(());
        }

        let next = self.plan_removal(removal);
        ensure!(next.staying().count() > 0, OnlyNodeSnafu { node });
        for (shard, (old, new)) in self.groups().zip(self.shards.iter().zip(&next.shards)) {
            if !old.all().contains(&node) || new.generation != old.generation {
                continue;
            }
            let needs_quorum = self.is_in_layout(shard) || is_injected(Bug::PinEmptyShard);
            let has_quorum = self.may_have_quorum(old, alive) && !stalled.contains(&shard);
            if needs_quorum && !has_quorum {
                majority(node, shard, &old.now, alive)?;
            }
            majority(node, shard, &new.target, alive)?;
            // The map would drop this node at once, and it could never return.
            let may_be_voter = stalled.contains(&shard) && !old.now.contains(&node);
            ensure!(!may_be_voter, MayBeVoterSnafu { node, shard });
        }

        if alive.contains(&node) && !force {
            if let Some(down) = self.nodes.keys().copied().find(|other| !alive.contains(other)) {
                return OtherDownSnafu { node, down }.fail();
            }
            for (shard, (old, new)) in self.groups().zip(self.shards.iter().zip(&next.shards)) {
                let replicas = new.target.len();
                ensure!(!self.is_smaller(old, new), FewerReplicasSnafu { node, replicas });
                ensure!(!self.is_weaker(old, new), NeededInZoneSnafu { node, shard });
            }
        }
        *self = next;
        Ok(())
    }

    fn move_replica(
        &mut self,
        shard: ShardId,
        from: Option<NodeId>,
        to: NodeId,
        alive: &BTreeSet<NodeId>,
    ) -> Result<(), PlacementError> {
        let replicas = self.replicas(shard).context(NoShardSnafu { shard })?;
        let placed = self.nodes.get(&to).context(NoNodeSnafu { node: to })?;
        ensure!(!placed.leaves, LeavesSnafu { node: to });
        let Replicas { now, target, .. } = replicas;
        if target.contains(&to) && from.is_none_or(|from| !target.contains(&from)) {
            // This is a retry of an interrupted move, or the replica is already there.
            return Ok(());
        }
        ensure!(replicas.is_settled(), MoveInProgressSnafu { shard });
        ensure!(!target.contains(&to), AlreadySnafu { shard, node: to });
        let counts = self.counts();
        let cost = |from: &NodeId| {
            (self.excess(&swapped(target, *from, to)), Reverse((counts.get(from), *from)))
        };
        let fullest = || target.iter().copied().min_by_key(cost);
        let from = from.or_else(fullest).context(NoShardSnafu { shard })?;
        ensure!(target.contains(&from), NotThereSnafu { shard, node: from });
        let next = swapped(target, from, to);
        ensure!(self.excess(&next) <= self.excess(target), CrowdedZoneSnafu { shard, from });
        majority(from, shard, now, alive)?;
        majority(from, shard, &next, alive)?;
        self.shards[usize::from(shard.get())].target = next;
        Ok(())
    }

    fn set_factor(
        &mut self,
        factor: u8,
        force: bool,
        alive: &BTreeSet<NodeId>,
    ) -> Result<(), PlacementError> {
        ensure!(REPLICATION_FACTORS.contains(&factor), FactorSnafu { factor });
        if factor == self.factor {
            return Ok(());
        }
        ensure!(factor > 1 || force, SingleReplicaSnafu);
        let is_down = |node: &NodeId| !alive.contains(node);
        if factor < self.factor {
            for (shard, replicas) in (0..).map(ShardId::new).zip(&self.shards) {
                if self.is_stranded(shard, alive) {
                    continue;
                }
                ensure!(replicas.is_settled(), MoveInProgressSnafu { shard });
                let down: Vec<NodeId> = replicas.now.iter().copied().filter(is_down).collect();
                if let Some(node) = down.first().filter(|_| 2 * down.len() >= replicas.now.len()) {
                    return UnreachableSnafu { node: *node }.fail();
                }
            }
        } else if let Some(node) = self.staying().find(is_down) {
            // A group does not add voters while one of its voters is unresponsive.
            return UnreachableSnafu { node }.fail();
        }
        self.factor = factor;
        for (at, shard) in self.groups().enumerate() {
            // A stranded shard could not complete the change. It catches up in a rebalance.
            if self.is_stranded(shard, alive) {
                continue;
            }
            self.trim(at, alive);
            self.fill(at, alive);
        }
        Ok(())
    }

    fn set_leader_zones(&mut self, zones: &[Name]) -> Result<(), PlacementError> {
        let known = self.zones();
        let mut distinct = vec![];
        for zone in zones {
            ensure!(known.contains_key(zone), NoZoneSnafu { zone: zone.clone() });
            if !distinct.contains(zone) {
                distinct.push(zone.clone());
            }
        }
        self.leader_zones = distinct;
        Ok(())
    }
}

/// Rejects the removal of `node` if fewer than a quorum of `replicas` would be responding.
fn majority(
    node: NodeId,
    shard: ShardId,
    replicas: &[NodeId],
    alive: &BTreeSet<NodeId>,
) -> Result<(), PlacementError> {
    let of = replicas.len();
    let working = replicas.iter().filter(|it| alive.contains(it)).count();
    ensure!(2 * working > of, NoMajoritySnafu { node, shard, working, of });
    Ok(())
}
