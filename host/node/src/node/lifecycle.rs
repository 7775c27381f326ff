//! The node lifecycle: startup, serving requests as a [`Handler`], and graceful shutdown.
//!
//! Guarantees that no task outlives the node, and that acknowledged writes do not depend on a
//! graceful shutdown.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aspen_client::Client;
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome, RestoredPart};
use aspen_core::ids::{Caller, Name, NodeId, Owner, ShardId};
use aspen_core::limits::SHARDS_MAX;
use aspen_core::placement::{Placement, ShardRouter};
use aspen_core::state::CatalogUpdate;
use aspen_functions::WasmFunctions;
use aspen_net::{BoxFuture, Handler, Origin, PeerAddr, PeerId, Purpose, SharedPool, Transport};
use aspen_protocol::{
    ErrorReply, NodeMetrics, PROTOCOL_VERSION, ReplicaStatus, SpaceStatus, forward,
};
use aspen_store::{ApplyThreads, Log, MemoryBudget, Supervisor};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use snafu::ResultExt;
use tokio::sync::{OnceCell, Semaphore};

use crate::access::{AccessControl, audit};
use crate::catalog::{self, CatalogContext, Installer};
use crate::config::directory::Identity;
use crate::config::{NodeConfig, NodeOptions, Timing, raft_config};
use crate::cross_shard::Attempts;
use crate::error::{NodeError, PlacementSnafu, ShardsSnafu};
use crate::functions::{Executor, FunctionRunner, Scheduler};
use crate::group_commit::GroupCommit;
use crate::limits::HANDOVER_WAIT;
use crate::monitoring::RequestRecorder;
use crate::node::dispatch::Features;
use crate::node::forward::serve_hop;
use crate::node::local::connector;
use crate::node::peers::{leader_server, refuse_non_member, serve_peer};
use crate::node::serve::serve;
use crate::peer::{MemberTransport, Membership, NetworkTiming, PlacementMap};
use crate::reads::WatchLag;
use crate::replica::{HeldResources, NodeClock, Replica};
use crate::replication::{LocalNode, ReplicaOpener, failure_of, local_leader};
use crate::{access, cross_shard, monitoring, placement, replication};

/// How long to wait for all shards in a new cluster to elect leaders. After that the node reports
/// ready anyway, and requests wait for the leaders.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(10);

/// Maximum number of forwarded long polls, and of other forwarded requests, that a node serves at
/// once. Both fit in one connection, so that no tenant can block a forwarder's connection.
const FORWARDED_REQUESTS_MAX: usize = 2_048;

/// Maximum number of shards opened concurrently. Each shard is opened on a thread, and threads
/// allocate from separate memory pools: opening 256 idle shards simultaneously used 10% more
/// memory.
const CONCURRENT_OPENS_MAX: usize = 4;

/// A running node: replicas of many shards, each a member of its shard's Raft group, behind one
/// interface ([`aspen_client::KeyValueStore`]).
///
/// To keep idle shards cheap, all shards share one log and writer, one heartbeat timer, one digest
/// check timer, and a few apply and flush threads. The digest check skips shards that have not
/// changed since all voters last agreed. Each SQLite connection uses little memory
/// (`.cargo/config.toml`). Shards are opened in parallel, and leadership is transferred for all of
/// them concurrently at shutdown.
pub struct ShardedRaftNode {
    pub(super) features: Arc<Features>,
    pub(super) own_client: OnceCell<Client>,
    /// Set for an embedded store.
    pub(super) supervisor: Option<Supervisor>,
}

impl ShardedRaftNode {
    /// Opens the storage and joins the Raft groups. The node starts serving requests once the
    /// caller registers a [`NodeHandler`] with the transport.
    pub fn start(
        config: NodeConfig,
        log: Log,
        transport: Arc<dyn Transport>,
        functions: Arc<WasmFunctions>,
    ) -> BoxFuture<Result<Arc<ShardedRaftNode>, NodeError>> {
        // The future is boxed so that it is compiled once in this crate instead of in every binary.
        Box::pin(Self::start_open(config, log, transport, functions))
    }

    async fn start_open(
        config: NodeConfig,
        log: Log,
        transport: Arc<dyn Transport>,
        functions: Arc<WasmFunctions>,
    ) -> Result<Arc<ShardedRaftNode>, NodeError> {
        let NodeConfig { identity, states, timing, clock, options } = config;
        let NodeOptions { memory_bytes, apply_threads, lease_reads, admin_key } = options;
        let shards = identity.shards;
        let router = ShardRouter::new(shards).ok();
        let Some(router) = router else { return ShardsSnafu { shards }.fail() };
        let raft = Arc::new(raft_config(&timing, shards, identity.cluster)?);
        let heartbeat = Duration::from_millis(raft.heartbeat_interval);
        let scheduler = Arc::new(Scheduler::default());
        let observer = scheduler.clone();
        let membership = Arc::new(Membership::new(&identity).with_admin_key(admin_key));
        let transport = Arc::new(MemberTransport { wire: transport, membership });
        let opener = ReplicaOpener {
            identity,
            router,
            states,
            log,
            memory: memory_bytes.map(MemoryBudget::new).unwrap_or_default(),
            threads: apply_threads.map(ApplyThreads::new).unwrap_or_default(),
            lease_reads,
            log_bytes_max: timing.log_bytes,
            timing: Arc::new(NetworkTiming::new(&raft)),
            raft,
            transport,
            functions,
            on_applied: Arc::new(move |shard, owner, run| match run {
                Some(run) => observer.record_run(owner, Executor::Log(shard), run),
                None => observer.record_entry(owner),
            }),
            clock: Arc::new(NodeClock::new(clock)),
            open_permits: Semaphore::new(CONCURRENT_OPENS_MAX).into(),
        };
        let attempts = Arc::new(Attempts::default());
        let installer = Arc::new(Installer::default());
        let node =
            Arc::new(LocalNode::new(opener, leader_server(attempts.clone(), installer.clone())));
        let access = Arc::new(AccessControl::new(node.clone()));
        let runner = FunctionRunner::new(node.clone(), access.clone(), scheduler, attempts.clone());
        let runner = Arc::new(runner);
        let supervisor = Supervisor::current();
        let features = Arc::new_cyclic(|features| Features {
            catalog: Arc::new(CatalogContext {
                node: node.clone(),
                access: access.clone(),
                manifests: Default::default(),
                connect: connector(&node, features.clone(), supervisor.clone()),
            }),
            installer,
            groups: Arc::new(GroupCommit::new(runner.clone())),
            runner,
            node,
            access,
            attempts,
            live: Arc::default(),
            watch_lag: WatchLag::default(),
            recorder: RequestRecorder::new(),
            forwarded: SharedPool::new(FORWARDED_REQUESTS_MAX),
            forwarded_polls: SharedPool::new(FORWARDED_REQUESTS_MAX),
            protocol: AtomicU32::new(PROTOCOL_VERSION),
        });
        let node = Arc::new(ShardedRaftNode { features, own_client: OnceCell::new(), supervisor });
        if let Err(error) = open_replicas(&node.features).await {
            node.stop().await;
            return Err(error);
        }
        spawn_tasks(&node.features, &timing, heartbeat);
        tracing::info!(
            version = env!("CARGO_PKG_VERSION"),
            memory_bytes,
            "node {} has started",
            node.id()
        );
        Ok(node)
    }

    /// Bootstraps a cluster consisting of this node and `members`. This must be called once per
    /// cluster, and is idempotent. Returns before the cluster is ready, which requires the other
    /// nodes to be running.
    ///
    /// If the identity lists [`Identity::bootstrap_nodes`], those are the members instead, and each
    /// of them must call this.
    pub async fn initialize(&self, members: &[(NodeId, PeerAddr)]) -> Result<(), NodeError> {
        let node = &self.features.node;
        let Identity { shards, factor, .. } = node.opener().identity;

        // Bootstrap nodes have created the system group while opening it.
        let mut first = node.opener().identity.bootstrap_members();
        let has_group = !first.is_empty();
        if !has_group {
            first.extend(members.iter().map(|(id, address)| (*id, address.to_string())));
        }

        let placement = Placement::initial(first.clone(), shards, factor);
        let placement = placement.context(PlacementSnafu)?;
        if !has_group && let Some(system) = node.replica(ShardId::SYSTEM) {
            placement::create_system_group(&system, first).await?;
        }
        node.tasks().spawn(placement::bootstrap_map(Arc::downgrade(node), placement));
        Ok(())
    }

    /// Makes this node report another protocol version, for tests of the version gate.
    #[doc(hidden)]
    pub fn override_protocol(&self, version: u32) {
        self.features.protocol.store(version, Ordering::Relaxed);
    }

    /// Derives this node's timeouts from `round_trip`, up to [`crate::ROUND_TRIP_MAX`], or from
    /// measurements if it is `None`. Nodes that use measurements allow for at least this value.
    pub fn set_round_trip(&self, round_trip: Option<Duration>) {
        self.local().timing().update(|known| known.fixed = round_trip);
    }

    /// Reports the process's resident memory, so that caches and memtables shrink when it nears the
    /// budget. Call this several times per second, and only if the node has its own process.
    ///
    /// Near the budget, each pooled thread also calls `release`, which should return the memory
    /// that the allocator keeps for that thread to the operating system.
    pub fn observe_memory(&self, resident_bytes: u64, release: fn()) {
        let memory = &self.local().opener().memory;
        memory.observe(resident_bytes);
        if memory.is_under_pressure() {
            aspen_store::Pool::broadcast(release);
            self.features.runner.broadcast(release);
        }
    }

    /// Logs requests that take `limit` or longer, except watches, to `aspen_node::slow` at level
    /// `warn`.
    pub fn log_slow_requests(&self, limit: Duration) {
        self.features.recorder.log_slow(limit);
    }

    /// Waits up to several seconds for a new cluster to serve the shards on this node.
    pub async fn wait_until_ready(&self) {
        // A timeout is harmless, because requests also wait for their shard to become ready.
        let _ = placement::is_served(&self.features.node, BOOTSTRAP_WAIT).await;
    }

    /// Shuts down gracefully: transfers leadership while still serving clients, then rejects new
    /// requests, finishes in-flight work and closes the storage. A graceful shutdown is not
    /// required for durability.
    pub fn stop(&self) -> BoxFuture<()> {
        Box::pin(stop(self.features.node.clone()))
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.features.node.id()
    }

    /// Returns the cluster's id.
    pub fn cluster(&self) -> u128 {
        self.features.node.cluster()
    }

    /// Returns the router, which maps keys to shards.
    pub fn router(&self) -> ShardRouter {
        self.features.node.router()
    }

    /// Returns this node's copy of the placement map.
    pub fn map(&self) -> Arc<PlacementMap> {
        self.features.node.map()
    }

    /// Waits until this node's placement map is newer than `epoch`.
    pub async fn map_after(&self, epoch: u64) -> Arc<PlacementMap> {
        let mut changes = self.features.node.map_changes();
        // The wait fails only if the node has been dropped.
        let _ = changes.wait_for(|map| map.epoch > epoch).await;
        self.map()
    }

    /// Announces the address in this node's data directory to the members and writes it to the
    /// placement map. `hints` are member addresses that may be newer than the map's. Returns true
    /// once the map has the address.
    pub async fn announce_address(&self, hints: &[PeerAddr]) -> bool {
        placement::announce_address(&self.features.node, hints).await
    }

    /// Records this node's zone in the placement map. Waits for as long as the system group has no
    /// quorum. Replicas then move in the background if the zone has too many of them.
    pub async fn announce_zone(&self, zone: &Name) {
        placement::announce_zone(&self.features.node, zone).await;
    }

    /// Returns true if the node has recently heard from the system group's leader and is therefore
    /// connected to its cluster. A leader id loaded from disk is not sufficient.
    pub fn is_led(&self) -> bool {
        let system = self.features.node.replica(ShardId::SYSTEM);
        system.is_some_and(|system| system.live_leader().is_some())
    }

    /// Returns true if this node leads `shard`, as far as it knows.
    pub fn leads(&self, shard: ShardId) -> bool {
        self.features.node.leads(shard)
    }

    /// Returns the status of the replica of `shard`, if one exists or is assigned to this node.
    pub fn shard_status(&self, shard: ShardId) -> Option<ReplicaStatus> {
        self.features.node.shard_status(shard)
    }

    /// Returns the temporary resources held by the replica of `shard`, for leak detection.
    pub async fn held(&self, shard: ShardId) -> Option<HeldResources> {
        self.features.node.replica(shard)?.held().await
    }

    /// Returns the disk error that stopped the log or a replica, if any. Recovery requires making
    /// disk space available and restarting the node.
    pub fn disk_failure(&self) -> Option<String> {
        self.features.node.disk_failure()
    }

    /// Returns the latest measurement of this node's disk.
    pub fn space(&self) -> SpaceStatus {
        self.features.node.space.status()
    }

    /// Returns this node's metrics.
    pub async fn metrics(&self) -> NodeMetrics {
        self.features.metrics().await
    }

    /// Restores part of a backup into a shard, before the node starts serving. There is no timeout,
    /// because apply can wait for a flush for minutes on a slow machine.
    pub async fn restore(&self, shard: ShardId, part: RestoredPart) -> Result<(), ErrorReply> {
        let node = &self.features.node;
        let replica = local_leader(node, shard)?;
        let command = Command::Restore(Box::new(part));
        let entry = replica.encoded_entry(Caller::LOCAL, None, command);
        let outcome = match replica.propose_offline(entry).await {
            Ok(outcome) => outcome,
            Err(_) if let Some(reason) = node.disk_failure() => {
                return Err(failure_of(node, reason));
            }
            Err(error) => return Err(error.into()),
        };
        match decode(&outcome) {
            Ok(Outcome::Restored) => Ok(()),
            Ok(Outcome::Refused(refusal)) => {
                Err(ErrorReply::Invalid { reason: refusal.to_string() })
            }
            _ => Err(ErrorReply::Failed { reason: "cannot decode the response".into() }),
        }
    }

    /// Returns the catalog that [`Self::restore`] has loaded, as a complete update.
    pub async fn restored_catalog(&self) -> Result<CatalogUpdate, ErrorReply> {
        catalog::restored(&self.features.node).await
    }

    /// Restores a component that the restored catalog refers to.
    pub async fn restore_component(
        &self,
        restored: &CatalogUpdate,
        bytes: Bytes,
    ) -> Result<(), ErrorReply> {
        catalog::restore_component(&self.features.node, restored, bytes).await
    }

    /// Installs the restored catalog on every shard. An alias loses the components that have not
    /// been restored.
    pub async fn activate_catalog(&self) -> Result<(), ErrorReply> {
        catalog::activate(&self.features.node).await
    }

    pub(crate) fn local(&self) -> &Arc<LocalNode> {
        &self.features.node
    }

    #[cfg(test)]
    pub(crate) fn attempts(&self) -> &Arc<Attempts> {
        &self.features.attempts
    }
}

async fn stop(node: Arc<LocalNode>) {
    tracing::info!("node {} is shutting down", node.id());
    node.begin_leave();
    transfer_all_leadership(&node).await;
    node.begin_stop();
    node.tasks().stop().await;
    // A canceled repair may still be writing to the directory.
    drop(node.opener().open_permits.acquire_many(CONCURRENT_OPENS_MAX as u32).await);
    let replicas: Vec<Arc<Replica>> = node.replicas().collect();
    join_all(replicas.iter().map(|replica| replica.close())).await;
    // Errors can be ignored: acknowledged writes are already durable, and a disk failure would
    // already have stopped the replicas.
    let _ = node.opener().log.clone().close().await;
}

/// Transfers leadership of every shard, including any that this node acquires in the meantime.
async fn transfer_all_leadership(node: &LocalNode) {
    let mut given = BTreeSet::new();
    loop {
        let is_new = |it: &Arc<Replica>| node.serves(it.id) && given.insert(it.id);
        let leads: Vec<Arc<Replica>> = node.replicas().filter(is_new).collect();
        if leads.is_empty() {
            return;
        }
        join_all(leads.iter().map(|replica| replica.hand_over(HANDOVER_WAIT))).await;
    }
}

/// Opens the system group's replica, then the others.
async fn open_replicas(Features { node, access, .. }: &Features) -> Result<(), NodeError> {
    placement::open_replica(node, ShardId::SYSTEM).await?;
    placement::reload_map(node).await;
    // A replica that began with another layout would diverge.
    let found = node.opener().router.shards();
    let shards = node.map().placement.layouts.first().map_or(found, |it| it.router.shards());
    if found != shards {
        return Err(NodeError::FirstLayout { found, shards });
    }
    access::load_at_startup(access).await;
    // A replica with local files is treated as a member, regardless of the map, until its group
    // confirms its removal.
    let is_here = |shard: &ShardId| {
        let has_log = || node.opener().log.shard(*shard).last().is_some();
        let is_placed = || node.map().placement.hosts(node.id(), *shard);
        node.opener().dir(*shard).exists() || has_log() || is_placed()
    };
    let here: Vec<ShardId> = (0..SHARDS_MAX).map(ShardId::new).filter(is_here).collect();
    let mut opened = stream::iter(here)
        .map(|shard| {
            let node = node.clone();
            async move { placement::open_at_startup(&node, shard).await }
        })
        .buffered(CONCURRENT_OPENS_MAX);
    // Wait until every replica has finished opening before returning an error, so that the replicas
    // can be closed.
    let mut all = Ok(());
    while let Some(opened) = opened.next().await {
        all = all.and(opened);
    }
    all
}

/// Spawns the tasks that run for the node's lifetime.
fn spawn_tasks(features: &Features, timing: &Timing, heartbeat: Duration) {
    let Features { node, access, runner, groups, attempts, catalog, installer, .. } = features;
    let tasks = node.tasks();
    let weak = || Arc::downgrade(node);
    tasks.spawn(placement::follow(weak()));
    tasks.spawn(access::follow(weak(), Arc::downgrade(access)));
    tasks.spawn(access::replicate_budgets(weak(), access.grants.clone()));
    tasks.spawn(audit::flush_denials(Arc::downgrade(access), access.audit_queue.clone()));
    tasks.spawn(placement::reconcile(weak()));
    tasks.spawn(installer.clone().poll(weak()));
    tasks.spawn(installer.clone().run(weak()));
    tasks.spawn(crate::jobs::run(Arc::downgrade(catalog)));
    tasks.spawn(crate::reshard::run(weak()));
    tasks.spawn(crate::reshard::finish_missed(weak()));
    tasks.spawn(replication::send_heartbeats(weak(), heartbeat));
    tasks.spawn(replication::measure_round_trips(weak(), heartbeat));
    tasks.spawn(replication::replicate_round_trip(weak(), heartbeat));
    tasks.spawn(replication::compare_clocks(weak()));
    tasks.spawn(crate::expiry::expire(weak()));
    tasks.spawn(crate::timers::fire_timers(weak(), Arc::downgrade(groups)));
    tasks.spawn(runner.scheduler.clone().run(weak()));
    tasks.spawn(cross_shard::sweep(weak(), attempts.clone()));
    tasks.spawn(replication::check_digests(weak(), timing.digest_check));
    tasks.spawn(monitoring::sample_rates(weak()));
    tasks.spawn(monitoring::charge_memory(weak(), Arc::downgrade(&features.live)));
    tasks.spawn(replication::track_freshness(weak()));
    tasks.spawn(replication::monitor_space(weak()));
    tasks.spawn(replication::limit_log_sizes(weak()));
    tasks.spawn(replication::vacuum_states(weak(), timing.vacuum));
    tasks.spawn(placement::repair_replicas(weak()));
    tasks.spawn(placement::scrub_replicas(weak(), timing.scrub));
    tasks.spawn(placement::balance_leaders(weak()));
    tasks.spawn(placement::discover_members(weak(), node.membership().refused()));
}

/// Handles a request sent by `from`.
pub(crate) fn handle(
    features: Arc<Features>,
    from: Origin,
    purpose: Purpose,
    body: Bytes,
) -> BoxFuture<Bytes> {
    match purpose {
        Purpose::Raft | Purpose::Data | Purpose::Snapshot => {
            Box::pin(async move { serve_peer(&features, from.id, body).await })
        }
        Purpose::Client => match forward::decode_request(&body) {
            None => Box::pin(async move { serve(&features, from, body).await }),
            Some((hop, batch)) => {
                Box::pin(async move { serve_hop(&features, from, hop, batch).await })
            }
        },
    }
}

/// The adapter through which the transport delivers requests to a node.
pub struct NodeHandler(pub Arc<ShardedRaftNode>);

impl Handler for NodeHandler {
    fn admit(&self, from: Origin, purpose: Purpose) -> Result<(), String> {
        access::admit_connection(&self.0.features.access, from, purpose)
    }

    fn owner(&self, from: PeerId) -> Owner {
        self.0.features.access.grants.owner(from)
    }

    fn dismissed(&self, from: PeerId, purpose: Purpose) -> BoxFuture<()> {
        access::revoked(&self.0.features.access, from, purpose)
    }

    fn handle(&self, from: Origin, purpose: Purpose, body: Bytes) -> BoxFuture<Bytes> {
        // A removed node is disconnected, but it may have already sent more requests.
        if purpose != Purpose::Client && !self.0.features.node.membership().is_member(from.id) {
            return Box::pin(std::future::ready(refuse_non_member()));
        }
        handle(self.0.features.clone(), from, purpose, body)
    }
}
