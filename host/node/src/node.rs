//! The node itself: started from a folder, answering as a [`Handler`], stopped gracefully.
//!
//! Promises that a stopped node leaves no task behind, and that nothing acknowledged depends on a
//! graceful stop. The state that the other rooms share is [`NodeContext`]; the node starts and
//! stops it.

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
use aspen_store::{Log, lacks_room};
use bytes::Bytes;
use futures::future::{join_all, select};
use futures::stream::{self, StreamExt};
use snafu::ResultExt;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::sleep;

use crate::across;
use crate::authorization::{self, audit};
use crate::clock::NodeClock;
use crate::config::{NodeConfig, Timing, raft_config};
use crate::context::{Access, MemberTransport, NodeContext, ReplicaOpener, led};
use crate::error::{NodeError, PlacementSnafu, ShardsSnafu};
use crate::folder::Identity;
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
/// Costs that grow with the number of shards, though no client asks for anything, are paid once for
/// all shards: one log with one writer, one clock for heartbeats, one clock for digest checks (a
/// shard with nothing new since all voters agreed is not asked), a few threads for apply and flush, a
/// small memory for each SQLite connection (`.cargo/config.toml`). Several shards are opened at a
/// time, and all leads are handed over at once when the node stops.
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
        // Boxed, so that this crate alone compiles it, and not each program again.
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

    /// Creates the cluster: this node and `members` are its nodes from the start. Once per cluster;
    /// doing it again changes nothing. Returns before the cluster is complete: the others must run
    /// too.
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

    /// Enforces the tag rule on calls, queries and schedules that this node receives: a function that
    /// touches a key without the tag of the call's key faults, even if both are on one shard.
    pub fn check_tags(&self) {
        self.context.check_tags();
    }

    /// Makes this node report another protocol version, for tests of the version gate.
    #[doc(hidden)]
    pub fn pretend_protocol(&self, version: u32) {
        self.context.pretend_protocol(version);
    }

    /// Lets this node log each request that takes `limit` or longer, but for watches, at level `warn` of `aspen_node::slow`.
    pub fn log_slow_requests(&self, limit: Duration) {
        self.context.figures().log_slow(limit);
    }

    /// Waits until a new cluster answers requests for the shards on this node, or some seconds.
    pub async fn founded(&self) {
        // If not, requests wait.
        let _ = placement::is_served(&self.context, FOUNDING_WAIT).await;
    }

    /// Stops gracefully: hands the leads over while clients are still answered, then refuses new
    /// requests, finishes what is under way and closes the storage. Nothing acknowledged depends on
    /// it.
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

    /// Returns the router: which shard has which key.
    pub fn router(&self) -> ShardRouter {
        self.context.router()
    }

    /// Returns the placement map, as this node knows it.
    pub fn map(&self) -> Arc<PlacementMap> {
        self.context.map()
    }

    /// Waits until this node's copy of the placement map is of a later epoch.
    pub async fn map_after(&self, epoch: u64) -> Arc<PlacementMap> {
        let mut changes = self.context.map_changes();
        // Fails only when the node is gone.
        let _ = changes.wait_for(|map| map.epoch > epoch).await;
        self.map()
    }

    /// Tells the members, and writes into the placement map, that this node is reached at the address of its
    /// folder. `hints` are addresses of members that may be newer than those of the map. Returns true once
    /// the map has the address.
    pub async fn tell_address(&self, hints: &[PeerAddr]) -> bool {
        placement::tell_address(&self.context, hints).await
    }

    /// Returns true if the node has heard from the leader of the system group lately: then it is in touch with
    /// its cluster. The leader that a folder remembers does not count.
    pub fn is_led(&self) -> bool {
        let system = self.context.replica(ShardId::SYSTEM);
        system.is_some_and(|system| system.live_leader().is_some())
    }

    /// Returns true if this node leads `shard`, as far as it knows.
    pub fn leads(&self, shard: ShardId) -> bool {
        self.context.leads(shard)
    }

    /// Returns the status of the replica of `shard`, if there is one or shall be one.
    pub fn shard_status(&self, shard: ShardId) -> Option<ReplicaStatus> {
        self.context.shard_status(shard)
    }

    /// Returns the resources of the replica of `shard` that must not stay: for a search for leaks.
    pub async fn held(&self, shard: ShardId) -> Option<HeldResources> {
        self.context.replica(shard)?.held().await
    }

    /// Returns the reason why the node's disk has stopped the log or a replica, if it has: only a restart
    /// of the node, with room on the disk, brings them back.
    pub fn disk_failure(&self) -> Option<String> {
        let failed = self.context.replicas().filter_map(|replica| replica.reader.failed());
        let mut full = failed.filter(|reason| lacks_room(reason));
        self.context.opener().log.failed().or_else(|| full.next())
    }

    /// Returns the figures of this node, for monitoring.
    pub fn metrics(&self) -> NodeMetrics {
        requests::metrics(&self.context)
    }

    /// Adds a part of a backup to a shard of this node, which serves nobody yet.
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

/// Gives away the lead of every shard; also of those that another node gives to this one meanwhile.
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
    // All opens end before an error is returned: what is open can be closed then.
    let mut all = Ok(());
    while let Some(opened) = opened.next().await {
        all = all.and(opened);
    }
    all
}

/// Starts the tasks that end with the node.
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
    tasks.spawn(across::sweep(weak()));
    tasks.spawn(periodic::check_digests(weak(), timing.digest_check));
    tasks.spawn(periodic::note_rates(weak()));
    tasks.spawn(periodic::note_freshness(weak()));
    tasks.spawn(periodic::bound_logs(weak()));
    tasks.spawn(periodic::tidy_states(weak(), timing.tidy));
    tasks.spawn(periodic::balance_leaders(weak()));
    tasks.spawn(placement::learn(weak(), node.access().refused()));
}

/// Answers a request of `from` to a node.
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
        let what = if purpose == Purpose::Client { "is no client" } else { "is no node" };
        let admitted = node.access().admit(from.id, purpose);
        admitted.inspect_err(|_| audit::note_refusal(node, AuditKind::Stranger, from, what))?;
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
        // The connection must not hold the permissions: a change waits until nothing does.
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
        // The connection of a removed node ends too, but it may have sent more.
        if purpose != Purpose::Client && !self.0.context.access().is_member(from.id) {
            return Box::pin(std::future::ready(peer_requests::refuse_non_member()));
        }
        handle(self.0.context.clone(), from, purpose, body)
    }
}
