//! The shared state of a running node: its identity, replicas and view of the cluster.
//!
//! Tasks hold a [`Weak`](std::sync::Weak) reference to the context, so dropping a node stops its
//! tasks. Out of scope: opening replicas (`placement/host.rs`) and copying the map
//! (`placement/map.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::ShardRouter;
use aspen_core::protocol::{PROTOCOL_VERSION, ReplicaStatus};
use aspen_functions::WasmFunctions;
use futures::future::BoxFuture;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::access::{Access, Members};
use super::attempts::Attempts;
use super::audit_queue::AuditQueue;
use super::budgets::Budgets;
use super::opener::ReplicaOpener;
use super::recorder::RequestRecorder;
use super::slot::ReplicaSlot;
use crate::admission::AdmissionControl;
use crate::clock::NodeClock;
use crate::peer::{LeaderReply, LeaderRequest, PlacementMap};
use crate::replica::Replica;
use crate::tasks::NodeTasks;

/// Handles a request to a shard's leader locally, when the sender is itself the leader. The
/// handlers are in a higher layer (`peer_requests`).
pub type LeaderServer =
    for<'a> fn(&'a NodeContext, ShardId, LeaderRequest) -> BoxFuture<'a, LeaderReply>;

/// The shared state of a node.
pub struct NodeContext {
    opener: ReplicaOpener,
    slots: BTreeMap<ShardId, ReplicaSlot>,
    map: watch::Sender<Arc<PlacementMap>>,
    attempts: Arc<Attempts>,
    leader_server: LeaderServer,
    recorder: RequestRecorder,
    leaving: AtomicBool,
    stopping: AtomicBool,
    /// If set, rejects calls that use keys whose tag differs from that of the call's key.
    checks_tags: AtomicBool,
    known_protocol: AtomicU32,
    budgets: Budgets,
    audit_queue: Arc<AuditQueue>,
    tasks: NodeTasks,
}

impl NodeContext {
    /// Creates a context with no replicas and no map.
    pub fn new(opener: ReplicaOpener, leader_server: LeaderServer) -> NodeContext {
        let shards = opener.router.all().chain([ShardId::SYSTEM]);
        NodeContext {
            slots: shards.map(|shard| (shard, ReplicaSlot::default())).collect(),
            map: watch::Sender::default(),
            attempts: Arc::default(),
            leader_server,
            recorder: RequestRecorder::new(),
            leaving: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            checks_tags: AtomicBool::new(false),
            known_protocol: AtomicU32::new(PROTOCOL_VERSION),
            budgets: Budgets::default(),
            audit_queue: Arc::default(),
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

    /// Returns true if this node rejects calls whose keys span multiple tags.
    pub fn checks_tags(&self) -> bool {
        self.checks_tags.load(Ordering::Relaxed)
    }

    /// Makes this node reject calls whose keys span multiple tags.
    pub fn check_tags(&self) {
        self.checks_tags.store(true, Ordering::Relaxed);
    }

    /// Returns the router that maps keys to shards.
    pub fn router(&self) -> ShardRouter {
        self.opener.router
    }

    /// Returns true if this node leads `shard`, as far as it knows.
    pub fn leads(&self, shard: ShardId) -> bool {
        self.replica(shard).is_some_and(|replica| replica.leader() == Some(self.id()))
    }

    /// Returns true if this node may timestamp entries for `shard`: it has compared clocks or is
    /// the only node. The system group does not depend on time, and its first entry lists the
    /// nodes.
    pub fn knows_time(&self, shard: ShardId) -> bool {
        let is_alone = || self.map().placement.nodes.len() == 1;
        shard == ShardId::SYSTEM || self.clock().is_known() || is_alone()
    }

    /// Returns true if this node leads `shard` and may stamp entries.
    pub fn serves(&self, shard: ShardId) -> bool {
        self.knows_time(shard) && self.leads(shard)
    }

    /// Returns the number of shards this node leads, excluding the system group.
    pub fn lead_count(&self) -> usize {
        self.router().all().filter(|shard| self.leads(*shard)).count()
    }

    /// Returns the status of the replica of `shard`, if one exists or is expected.
    pub fn shard_status(&self, shard: ShardId) -> Option<ReplicaStatus> {
        let waiting = || Some(Replica::status_of_waiting(shard, self.waiting(shard)?));
        self.replica(shard).map(|replica| replica.status()).or_else(waiting)
    }

    /// Returns the replica of `shard`, if it runs here.
    pub fn replica(&self, shard: ShardId) -> Option<Arc<Replica>> {
        self.slots.get(&shard)?.replica()
    }

    /// Returns why the replica of `shard` is not running yet.
    pub fn waiting(&self, shard: ShardId) -> Option<String> {
        self.slots.get(&shard)?.waiting()
    }

    /// Records why the replica of `shard` is not running yet, for status reports.
    pub fn set_waiting(&self, shard: ShardId, why: &str) {
        tracing::warn!("{shard} is {why}");
        self.slot(shard).set_waiting(Some(why.to_string()));
    }

    /// Returns the lock that is held while the replica of `shard` is opened or deleted.
    pub fn changing(&self, shard: ShardId) -> &Mutex<()> {
        &self.slot(shard).changing
    }

    /// Returns the replica slot for `shard`, which must exist in the cluster.
    pub fn slot(&self, shard: ShardId) -> &ReplicaSlot {
        &self.slots[&shard]
    }

    /// Returns the running local replicas, with the system group last.
    pub fn replicas(&self) -> impl Iterator<Item = Arc<Replica>> {
        self.slots.values().filter_map(ReplicaSlot::replica)
    }

    /// Returns the newest protocol version that this node knows.
    pub fn known_protocol(&self) -> u32 {
        self.known_protocol.load(Ordering::Relaxed)
    }

    /// Replaces that version, for tests of the version gate.
    pub fn pretend_protocol(&self, version: u32) {
        self.known_protocol.store(version, Ordering::Relaxed);
    }

    /// Returns this node's copy of the prefix budgets.
    pub fn budgets(&self) -> &Budgets {
        &self.budgets
    }

    /// Returns the events that are not in the audit log yet.
    pub fn audit_queue(&self) -> &Arc<AuditQueue> {
        &self.audit_queue
    }

    /// Returns this node's copy of the placement map.
    pub fn map(&self) -> Arc<PlacementMap> {
        self.map.borrow().clone()
    }

    /// Subscribes to map updates.
    pub fn map_changes(&self) -> watch::Receiver<Arc<PlacementMap>> {
        self.map.subscribe()
    }

    /// Replaces the copy of the map, and with it the members that may talk to this node.
    pub fn set_map(&self, map: PlacementMap) {
        self.access().set_members(Members::from(&map));
        self.map.send_replace(Arc::new(map));
    }

    /// Waits up to `limit` for the local map to reach `epoch`, then returns the map.
    pub async fn map_of(&self, epoch: u64, limit: Duration) -> Arc<PlacementMap> {
        let mut changes = self.map_changes();
        // The caller inspects the map even after a timeout.
        let _ = timeout(limit, changes.wait_for(|map| map.epoch >= epoch)).await;
        self.map()
    }

    /// Returns the replica opener.
    pub fn opener(&self) -> &ReplicaOpener {
        &self.opener
    }

    /// Returns the lists of the nodes and clients that may talk to this node.
    pub fn access(&self) -> &Access {
        &self.opener.transport.access
    }

    /// Returns the cross-shard transactions that this node drives.
    pub fn attempts(&self) -> &Arc<Attempts> {
        &self.attempts
    }

    /// Returns this node's request metrics.
    pub fn recorder(&self) -> &RequestRecorder {
        &self.recorder
    }

    /// Returns the engine for functions.
    pub fn functions(&self) -> &Arc<WasmFunctions> {
        &self.opener.functions
    }

    /// Returns the admission control.
    pub fn admission(&self) -> &Arc<AdmissionControl> {
        &self.opener.admission
    }

    /// Handles a request as the leader of `shard`.
    pub fn serve_leader(
        &self,
        shard: ShardId,
        request: LeaderRequest,
    ) -> BoxFuture<'_, LeaderReply> {
        (self.leader_server)(self, shard, request)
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

    /// Returns the node's clock.
    pub fn clock(&self) -> &NodeClock {
        &self.opener.clock
    }

    /// Returns the tasks that stop with the node.
    pub fn tasks(&self) -> &NodeTasks {
        &self.tasks
    }
}
