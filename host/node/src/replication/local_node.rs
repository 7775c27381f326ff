//! [`LocalNode`]: this node's replicas, peers and configuration.
//!
//! Background tasks hold weak references, so dropping a node stops them. Out of scope: feature
//! state, which belongs to the feature's module, and deciding which replicas to host (`placement`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use aspen_core::ids::{LayoutId, NodeId, ShardId};
use aspen_core::limits::SHARDS_MAX;
use aspen_core::placement::ShardRouter;
use aspen_core::sync::RwLock;
use aspen_functions::WasmFunctions;
use aspen_protocol::ReplicaStatus;
use aspen_store::is_disk_full;
use futures::future::BoxFuture;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use crate::peer::{LeaderReply, LeaderRequest, Members, Membership, NetworkTiming, PlacementMap};
use crate::replica::{NodeClock, Replica};
use crate::replication::opener::ReplicaOpener;
use crate::replication::space::NodeSpace;
use crate::replication::tasks::NodeTasks;

/// Handles a request to a shard's leader locally, when the sending node is itself the leader. The
/// handlers are in a higher layer (`node/peers.rs`).
pub type LeaderServer = Box<
    dyn Fn(&LocalNode, ShardId, LayoutId, LeaderRequest) -> BoxFuture<'_, LeaderReply>
        + Send
        + Sync,
>;

/// This node's replicas, peers and configuration.
pub struct LocalNode {
    opener: ReplicaOpener,
    slots: BTreeMap<ShardId, ReplicaSlot>,
    /// The data shards from this one up have never had a replica here.
    opened: AtomicU16,
    map: watch::Sender<Arc<PlacementMap>>,
    /// Held from reading a stored map until it is adopted, so that the epoch never decreases.
    pub reloading_map: aspen_core::sync::Mutex<()>,
    pub space: Arc<NodeSpace>,
    leader_server: LeaderServer,
    leaving: AtomicBool,
    stopping: AtomicBool,
    tasks: NodeTasks,
}

impl LocalNode {
    /// Creates a node with no replicas and no map.
    pub fn new(opener: ReplicaOpener, leader_server: LeaderServer) -> LocalNode {
        let shards = (0..SHARDS_MAX).map(ShardId::new).chain([ShardId::SYSTEM]);
        LocalNode {
            slots: shards.map(|shard| (shard, ReplicaSlot::default())).collect(),
            opened: AtomicU16::new(0),
            map: watch::Sender::default(),
            reloading_map: Default::default(),
            space: Arc::default(),
            leader_server,
            leaving: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            tasks: NodeTasks::default(),
            opener,
        }
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.opener.identity.node
    }

    /// Returns the key and address at which others reach this node.
    pub fn address(&self) -> String {
        self.opener.identity.address.to_string()
    }

    /// Returns the cluster's id.
    pub fn cluster(&self) -> u128 {
        self.opener.identity.cluster
    }

    /// Returns the current layout according to the placement map, or the first until there is a
    /// map. Each replica checks requests against the layout in its own state.
    pub fn router(&self) -> ShardRouter {
        self.map.borrow().placement.router().unwrap_or(self.opener.router)
    }

    /// Returns the data shards that have a Raft group. A reshard adds the groups of its new shards
    /// first, and keeps those that it has emptied.
    pub fn groups(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.group_count()).map(ShardId::new)
    }

    /// Returns the generation of a shard's Raft group according to the placement map.
    pub fn generation(&self, shard: ShardId) -> LayoutId {
        self.map.borrow().placement.generation(shard)
    }

    /// Returns true if `shard` is one of [`Self::groups`].
    pub fn has_group(&self, shard: ShardId) -> bool {
        shard.get() < self.group_count()
    }

    fn group_count(&self) -> u16 {
        self.opener.router.shards().max(self.map.borrow().placement.shards.len() as u16)
    }

    /// Returns true if this node leads `shard`, as far as it knows.
    pub fn leads(&self, shard: ShardId) -> bool {
        self.replica(shard).is_some_and(|replica| replica.leader() == Some(self.id()))
    }

    /// Returns true if this node may timestamp entries for `shard`, which requires that it has
    /// compared clocks with its peers or is the only node. The system group is exempt, because the
    /// peers are not known until its first entry is written; see [`Replica::now`].
    pub fn knows_time(&self, shard: ShardId) -> bool {
        let is_alone = || self.map().placement.nodes.keys().eq([&self.id()]);
        shard == ShardId::SYSTEM || self.clock().is_known() || is_alone()
    }

    /// Returns true if this node leads `shard` and may assign timestamps to entries.
    pub fn serves(&self, shard: ShardId) -> bool {
        self.knows_time(shard) && self.leads(shard)
    }

    /// Returns the number of shards this node leads, excluding the system group.
    pub fn lead_count(&self) -> usize {
        self.router().all().filter(|shard| self.leads(*shard)).count()
    }

    /// Returns the status of the replica of `shard`, if one exists or is expected.
    pub fn shard_status(&self, shard: ShardId) -> Option<ReplicaStatus> {
        let waiting =
            |reason| ReplicaStatus { shard, failed: Some(reason), ..ReplicaStatus::default() };
        self.replica(shard).map(|it| it.status()).or_else(|| self.waiting(shard).map(waiting))
    }

    /// Returns the replica of `shard`, if it runs here.
    pub fn replica(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.slots.get(&shard)?.replica.read().clone()
    }

    /// Returns why the replica of `shard` is not running yet.
    pub fn waiting(&self, shard: ShardId) -> Option<String> {
        self.slots.get(&shard)?.waiting.lock().clone()
    }

    /// Records why the replica of `shard` is not running yet, for status reports.
    pub fn set_waiting(&self, shard: ShardId, reason: &str) {
        // Each retry updates the reason, which would flood the log.
        if self.slots[&shard].waiting.lock().replace(reason.to_string()).is_none() {
            tracing::warn!("{shard} is {reason}");
        }
    }

    /// Returns the lock that is held while the replica of `shard` is opened or deleted.
    pub fn changing(&self, shard: ShardId) -> &Mutex<()> {
        &self.slots[&shard].changing
    }

    /// Installs or removes the replica of `shard`, which is then no longer waiting. Returns the
    /// previous replica.
    pub fn set_replica(&self, shard: ShardId, new: Option<Replica>) -> Option<Arc<Replica>> {
        let ReplicaSlot { replica, waiting, .. } = &self.slots[&shard];
        self.opened.fetch_max(shard.get().checked_add(1).unwrap_or(0), Ordering::SeqCst);
        let mut replica = replica.write();
        *waiting.lock() = None;
        std::mem::replace(&mut *replica, new.map(Arc::new))
    }

    /// Returns the running local replicas, with the system group last.
    pub fn replicas(&self) -> impl Iterator<Item = Arc<Replica>> {
        let data = self.slots.range(..ShardId::new(self.opened.load(Ordering::SeqCst)));
        let slots = data.map(|(_, slot)| slot).chain(self.slots.get(&ShardId::SYSTEM));
        slots.filter_map(|slot| slot.replica.read().clone())
    }

    /// Returns this node's copy of the placement map.
    pub fn map(&self) -> Arc<PlacementMap> {
        self.map.borrow().clone()
    }

    /// Subscribes to map updates.
    pub fn map_changes(&self) -> watch::Receiver<Arc<PlacementMap>> {
        self.map.subscribe()
    }

    /// Replaces the local copy of the map and updates the set of members allowed to connect to this
    /// node.
    pub fn set_map(&self, map: PlacementMap) {
        let previous = self.map();
        assert!(map.epoch > previous.epoch, "map epoch {} follows {}", map.epoch, previous.epoch);
        map.placement.assert_follows(&previous.placement);
        if !map.placement.nodes.keys().eq(previous.placement.nodes.keys()) {
            let nodes = Vec::from_iter(map.placement.nodes.keys().map(NodeId::to_string));
            tracing::info!(epoch = map.epoch, "the cluster's nodes are [{}]", nodes.join(" "));
        }
        self.membership().set_members(Members::from(&map));
        self.timing().update(|known| known.groups = map.placement.shards.len() as u32);
        if map.placement.nodes.len() > 1 {
            self.clock().anchor();
        }
        self.map.send_replace(Arc::new(map));
    }

    /// Waits up to `limit` for the local map to reach `epoch`, then returns the map.
    pub async fn map_of(&self, epoch: u64, limit: Duration) -> Arc<PlacementMap> {
        let mut changes = self.map_changes();
        // The caller inspects the map even after a timeout.
        let _ = timeout(limit, changes.wait_for(|map| map.epoch >= epoch)).await;
        self.map()
    }

    /// Returns the disk error that stopped the log or a replica, if any.
    pub fn disk_failure(&self) -> Option<String> {
        let failed = self.replicas().filter_map(|replica| replica.reader.failed());
        let mut full = failed.filter(|reason| is_disk_full(reason));
        self.opener().log.failed().or_else(|| full.next())
    }

    /// Returns the replica opener.
    pub fn opener(&self) -> &ReplicaOpener {
        &self.opener
    }

    /// Returns the cluster's members and their addresses.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.opener.transport.membership
    }

    /// Returns the engine for functions.
    pub fn functions(&self) -> &Arc<WasmFunctions> {
        &self.opener.functions
    }

    /// Handles a request as the leader of `shard`.
    pub fn serve_leader(
        &self,
        shard: ShardId,
        layout: LayoutId,
        request: LeaderRequest,
    ) -> BoxFuture<'_, LeaderReply> {
        (self.leader_server)(self, shard, layout, request)
    }

    /// Returns true once the node starts transferring leadership for shutdown.
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::SeqCst)
    }

    /// Stops accepting leadership but continues to serve requests.
    pub fn begin_leave(&self) {
        self.leaving.store(true, Ordering::SeqCst);
    }

    /// Returns true once shutdown has begun.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Refuses requests from now on.
    pub fn begin_stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
    }

    /// Returns the node's current timeouts.
    pub fn timing(&self) -> &NetworkTiming {
        &self.opener.timing
    }

    /// Returns the node's clock.
    pub fn clock(&self) -> &NodeClock {
        &self.opener.clock
    }

    /// Returns the tasks that stop with the node.
    pub fn tasks(&self) -> &NodeTasks {
        &self.tasks
    }
}

/// The slot for one shard's replica.
///
/// Guarantees that `waiting` is `None` while the replica is running.
#[derive(Default)]
struct ReplicaSlot {
    /// Set while the replica is running on this node.
    replica: RwLock<Option<Arc<Replica>>>,
    /// The reason the replica is not running yet.
    waiting: aspen_core::sync::Mutex<Option<String>>,
    /// Held while the replica is opened or deleted.
    changing: Mutex<()>,
}
