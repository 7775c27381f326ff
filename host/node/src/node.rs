//! The node lifecycle: startup, serving requests as a [`Handler`], and graceful shutdown.
//!
//! Guarantees that no task outlives the node, and that acknowledged writes do not depend on a
//! graceful shutdown. The node starts and stops [`NodeContext`], the state shared by the other
//! modules.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::Client;
use aspen_core::access::AuditKind;
use aspen_core::codec::decode;
use aspen_core::ids::{Caller, NodeId, Owner, ShardId};
use aspen_core::placement::{Placement, ShardRouter};
use aspen_core::protocol::{
    Command, ErrorReply, NodeMetrics, Outcome, ReplicaStatus, RestoredPart,
};
use aspen_functions::WasmFunctions;
use aspen_net::{BoxFuture, Handler, Origin, PeerAddr, PeerId, Purpose, Transport};
use aspen_store::{Log, lacks_space};
use bytes::Bytes;
use futures::future::{join_all, select};
use futures::stream::{self, StreamExt};
use snafu::ResultExt;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::sleep;

use crate::authorization::{self, audit};
use crate::clock::NodeClock;
use crate::config::{NodeConfig, Timing, raft_config};
use crate::context::{Access, MemberTransport, NodeContext, ReplicaOpener, led};
use crate::cross_shard;
use crate::directory::Identity;
use crate::error::{NodeError, PlacementSnafu, ShardsSnafu};
use crate::limits::{ACCESS_AGE_MAX, FOUNDING_WAIT, HANDOVER_WAIT, OPEN_AT_ONCE};
use crate::peer::PlacementMap;
use crate::peer_requests;
use crate::periodic;
use crate::placement;
use crate::replica::{HeldResources, Replica};
use crate::requests;

/// A running node: replicas of many shards, each a member of its shard's Raft group, behind one
/// interface ([`aspen_client::KeyValueStore`]).
///
/// Shards share the resources that would otherwise grow with their number even when idle: one log
/// and writer, one heartbeat timer, one digest check timer (which skips shards unchanged since all
/// voters agreed), and a few apply and flush threads. Each SQLite connection uses little memory
/// (`.cargo/config.toml`). Shards are opened in parallel, and leadership is transferred for all of
/// them concurrently at shutdown.
pub struct ShardedRaftNode {
    context: Arc<NodeContext>,
    own_client: OnceCell<Client>,
}

impl ShardedRaftNode {
    /// Opens the storage and joins the Raft groups. Serving starts when the caller gives a
    /// [`NodeHandler`] of the node to its transport.
    pub fn start(
        config: NodeConfig,
        log: Log,
        transport: Arc<dyn Transport>,
        functions: Arc<WasmFunctions>,
    ) -> BoxFuture<Result<Arc<ShardedRaftNode>, NodeError>> {
        // Boxed so that it is compiled once in this crate instead of in every binary.
        Box::pin(Self::start_open(config, log, transport, functions))
    }

    async fn start_open(
        config: NodeConfig,
        log: Log,
        transport: Arc<dyn Transport>,
        functions: Arc<WasmFunctions>,
    ) -> Result<Arc<ShardedRaftNode>, NodeError> {
        let NodeConfig { identity, states, timing, clock } = config;
        let shards = identity.shards;
        let router = ShardRouter::new(shards).ok();
        let Some(router) = router else { return ShardsSnafu { shards }.fail() };
        let raft = Arc::new(raft_config(&timing, shards, identity.cluster)?);
        let heartbeat = Duration::from_millis(raft.heartbeat_interval);
        let access = Arc::new(Access::new(&identity));
        let transport = Arc::new(MemberTransport { wire: transport, access });
        let opener = ReplicaOpener {
            identity,
            router,
            states,
            log,
            log_bytes_max: timing.log_bytes,
            raft,
            transport,
            functions,
            admission: Arc::default(),
            clock: Arc::new(NodeClock::new(clock)),
            at_once: Semaphore::new(OPEN_AT_ONCE),
        };
        let context = NodeContext::new(opener, peer_requests::serve_leader);
        let context = Arc::new(context);
        let node = Arc::new(ShardedRaftNode { context, own_client: OnceCell::new() });
        if let Err(error) = open_replicas(&node.context).await {
            node.stop().await;
            return Err(error);
        }
        spawn_tasks(&node.context, &timing, heartbeat);
        Ok(node)
    }

    /// Bootstraps a cluster consisting of this node and `members`. Needed once per cluster, and
    /// idempotent. Returns before the cluster is ready, which requires the other nodes to be
    /// running.
    pub async fn initialize(&self, members: &[(NodeId, PeerAddr)]) -> Result<(), NodeError> {
        let node = &self.context;
        let members = || members.iter().map(|(id, address)| (*id, address.to_string()));
        let Identity { shards, factor, .. } = node.opener().identity;
        let placement = Placement::initial(members(), shards, factor);
        let placement = placement.context(PlacementSnafu)?;
        if let Some(system) = node.replica(ShardId::SYSTEM) {
            placement::create_group(node, &system, members().collect()).await?;
        }
        node.tasks().spawn(placement::found_map(Arc::downgrade(node), placement));
        Ok(())
    }

    /// Enforces the tag rule on calls, queries and schedules that this node receives. A function
    /// faults if it accesses a key whose tag differs from the call's, even on the same shard.
    pub fn check_tags(&self) {
        self.context.check_tags();
    }

    /// Makes this node report another protocol version, for tests of the version gate.
    #[doc(hidden)]
    pub fn pretend_protocol(&self, version: u32) {
        self.context.pretend_protocol(version);
    }

    /// Logs requests that take `limit` or longer, except watches, to `aspen_node::slow` at level
    /// `warn`.
    pub fn log_slow_requests(&self, limit: Duration) {
        self.context.recorder().log_slow(limit);
    }

    /// Waits up to several seconds for a new cluster to serve the shards on this node.
    pub async fn founded(&self) {
        // After a timeout, requests wait instead.
        let _ = placement::is_served(&self.context, FOUNDING_WAIT).await;
    }

    /// Shuts down gracefully: transfers leadership while still serving clients, then rejects new
    /// requests, finishes in-flight work and closes the storage. Not required for durability.
    pub fn stop(&self) -> BoxFuture<()> {
        Box::pin(stop(self.context.clone()))
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.context.id()
    }

    /// Returns the cluster's id.
    pub fn cluster(&self) -> u128 {
        self.context.cluster()
    }

    /// Returns the router, which maps keys to shards.
    pub fn router(&self) -> ShardRouter {
        self.context.router()
    }

    /// Returns this node's copy of the placement map.
    pub fn map(&self) -> Arc<PlacementMap> {
        self.context.map()
    }

    /// Waits until this node's placement map is newer than `epoch`.
    pub async fn map_after(&self, epoch: u64) -> Arc<PlacementMap> {
        let mut changes = self.context.map_changes();
        // Fails only when the node is gone.
        let _ = changes.wait_for(|map| map.epoch > epoch).await;
        self.map()
    }

    /// Announces the address in this node's data directory to the members and writes it to the
    /// placement map. `hints` are member addresses that may be newer than the map's. Returns true
    /// once the map has the address.
    pub async fn announce_address(&self, hints: &[PeerAddr]) -> bool {
        placement::announce_address(&self.context, hints).await
    }

    /// Returns true if the node has recently heard from the system group's leader, which shows that
    /// it is connected to its cluster. A leader recorded only on disk does not count.
    pub fn is_led(&self) -> bool {
        let system = self.context.replica(ShardId::SYSTEM);
        system.is_some_and(|system| system.live_leader().is_some())
    }

    /// Returns true if this node leads `shard`, as far as it knows.
    pub fn leads(&self, shard: ShardId) -> bool {
        self.context.leads(shard)
    }

    /// Returns the status of the replica of `shard`, if one exists or is assigned to this node.
    pub fn shard_status(&self, shard: ShardId) -> Option<ReplicaStatus> {
        self.context.shard_status(shard)
    }

    /// Returns the temporary resources held by the replica of `shard`, for leak detection.
    pub async fn held(&self, shard: ShardId) -> Option<HeldResources> {
        self.context.replica(shard)?.held().await
    }

    /// Returns the disk error that stopped the log or a replica, if any. Recovery requires
    /// restarting the node with free disk space.
    pub fn disk_failure(&self) -> Option<String> {
        let failed = self.context.replicas().filter_map(|replica| replica.reader.failed());
        let mut full = failed.filter(|reason| lacks_space(reason));
        self.context.opener().log.failed().or_else(|| full.next())
    }

    /// Returns this node's metrics.
    pub fn metrics(&self) -> NodeMetrics {
        requests::metrics(&self.context)
    }

    /// Restores part of a backup into a shard, before the node starts serving.
    pub async fn restore(&self, shard: ShardId, part: RestoredPart) -> Result<(), ErrorReply> {
        let home = led(&self.context, shard)?;
        let command = Command::Restore(Box::new(part));
        let outcome = home.propose(home.encoded_entry(Caller::LOCAL, None, command)).await?;
        match decode(&outcome) {
            Ok(Outcome::Restored) => Ok(()),
            Ok(Outcome::Refused(refusal)) => {
                Err(ErrorReply::Invalid { reason: refusal.to_string() })
            }
            _ => Err(ErrorReply::Failed { reason: "the answer was not understood".into() }),
        }
    }

    pub(crate) fn context(&self) -> &Arc<NodeContext> {
        &self.context
    }

    pub(crate) fn own_client(&self) -> &OnceCell<Client> {
        &self.own_client
    }
}

async fn stop(node: Arc<NodeContext>) {
    node.begin_leave();
    hand_over_leads(&node).await;
    node.begin_stop();
    node.tasks().stop().await;
    let replicas: Vec<Arc<Replica>> = node.replicas().collect();
    join_all(replicas.iter().map(|replica| replica.close())).await;
    // Acknowledged writes are on disk already; a failing disk has stopped the replicas.
    let _ = node.opener().log.clone().close().await;
}

/// Transfers leadership of every shard, including any that this node acquires in the meantime.
async fn hand_over_leads(node: &NodeContext) {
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
async fn open_replicas(node: &Arc<NodeContext>) -> Result<(), NodeError> {
    placement::open_replica(node, ShardId::SYSTEM).await?;
    placement::look_at_map(node);
    authorization::begin(node);
    // A replica with files here is a member until its group says otherwise, whatever the map says.
    let is_here = |shard: &ShardId| {
        let has_log = || node.opener().log.shard(*shard).last().is_some();
        let is_placed = || node.map().placement.hosts(node.id(), *shard);
        node.opener().dir(*shard).exists() || has_log() || is_placed()
    };
    let here: Vec<ShardId> = node.router().all().filter(is_here).collect();
    let mut opened = stream::iter(here)
        .map(|shard| {
            let node = node.clone();
            async move { placement::open_replica(&node, shard).await }
        })
        .buffered(OPEN_AT_ONCE);
    // Let all opens finish before returning an error, so that the replicas can be closed.
    let mut all = Ok(());
    while let Some(opened) = opened.next().await {
        all = all.and(opened);
    }
    all
}

/// Spawns the tasks that run for the node's lifetime.
fn spawn_tasks(node: &Arc<NodeContext>, timing: &Timing, heartbeat: Duration) {
    let (tasks, weak) = (node.tasks(), || Arc::downgrade(node));
    tasks.spawn(placement::follow(weak()));
    tasks.spawn(authorization::follow(weak()));
    tasks.spawn(audit::record_refusals(weak(), node.audit_queue().clone()));
    tasks.spawn(placement::carry_out(weak()));
    tasks.spawn(periodic::send_heartbeats(weak(), heartbeat));
    tasks.spawn(periodic::compare_clocks(weak()));
    tasks.spawn(periodic::tick(weak()));
    tasks.spawn(node.admission().clone().run());
    tasks.spawn(cross_shard::sweep(weak()));
    tasks.spawn(periodic::check_digests(weak(), timing.digest_check));
    tasks.spawn(periodic::note_rates(weak()));
    tasks.spawn(periodic::note_freshness(weak()));
    tasks.spawn(periodic::bound_logs(weak()));
    tasks.spawn(periodic::vacuum_states(weak(), timing.vacuum));
    tasks.spawn(periodic::balance_leaders(weak()));
    tasks.spawn(placement::learn(weak(), node.access().refused()));
}

/// Handles a request sent by `from`.
pub(crate) fn handle(
    node: Arc<NodeContext>,
    from: Origin,
    purpose: Purpose,
    body: Bytes,
) -> BoxFuture<Bytes> {
    match purpose {
        Purpose::Raft | Purpose::Snapshot => {
            Box::pin(async move { peer_requests::serve(&node, from.id, body).await })
        }
        Purpose::Client => Box::pin(async move { requests::serve(&node, from, body).await }),
    }
}

/// A node as its transport sees it.
pub struct NodeHandler(pub Arc<ShardedRaftNode>);

impl Handler for NodeHandler {
    fn admit(&self, from: Origin, purpose: Purpose) -> Result<(), String> {
        let node = &self.0.context;
        let what = if purpose == Purpose::Client { "is not a client" } else { "is not a node" };
        let admitted = node.access().admit(from.id, purpose);
        admitted
            .inspect_err(|_| audit::note_refusal(node, AuditKind::Unauthenticated, from, what))?;
        let client = node.access().grants().find(from.id).filter(|_| purpose == Purpose::Client);
        client.map_or(Ok(()), |client| authorization::lasts(node, &client)).map_err(|_| {
            audit::note_refusal(node, AuditKind::Denial, from, "has no permission any more");
            "this key has no permission any more, ask an administrator".into()
        })
    }

    fn owner(&self, from: PeerId) -> Owner {
        self.0.context.access().grants().owner(from)
    }

    fn dismissed(&self, from: PeerId, purpose: Purpose) -> BoxFuture<()> {
        let opener = self.0.context.opener();
        let (access, clock) = (opener.transport.access.clone(), opener.clock.clone());
        // Do not hold the permissions for the connection's lifetime: updates wait for their
        // release.
        let client = access.grants().find(from).filter(|_| purpose == Purpose::Client);
        let (until, counted) = client.map(|it| (it.grant.until, it.account.connect())).unzip();
        Box::pin(async move {
            let _counted = counted;
            let expired = async {
                let Some(until) = until.flatten() else { return std::future::pending().await };
                while let left @ 1.. = until.get().saturating_sub(clock.now_ms()) {
                    sleep(Duration::from_millis(left).min(ACCESS_AGE_MAX)).await;
                }
            };
            select(pin!(access.dismissed(from, purpose)), pin!(expired)).await;
        })
    }

    fn handle(&self, from: Origin, purpose: Purpose, body: Bytes) -> BoxFuture<Bytes> {
        // A removed node is disconnected, but it may have already sent more requests.
        if purpose != Purpose::Client && !self.0.context.access().is_member(from.id) {
            return Box::pin(std::future::ready(peer_requests::refuse_non_member()));
        }
        handle(self.0.context.clone(), from, purpose, body)
    }
}
