//! Tests of node internals that are not visible to clients.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aspen_core::codec::{decode, encode};
use aspen_core::cross_shard::Fetch;
use aspen_core::entry::{Command, Outcome, RestoredPart};
use aspen_core::ids::{Caller, LayoutId, NodeId, Owner, ShardId, TxnId};
use aspen_core::key::Key;
use aspen_core::placement::{PLACEMENT_KEY, Placement, PlacementChange};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Read, WriteOp};
use aspen_core::two_phase::{LockSet, Reserve};
use aspen_net::{BoxFuture, Handler, NetError, PeerAddr, Purpose, Transport};
use aspen_protocol::{Consistency, ErrorReply, PROTOCOL_VERSION};
use bytes::Bytes;

use crate::cross_shard::unlocked;
use crate::limits::{
    BUDGETS_MAX, OUTGOING_KEEP, PREPARE_WAIT, QUERY_CHANGES_BYTES_MAX, WRITE_WAIT,
};
use crate::node::NoNetwork;
use crate::peer::{
    Envelope, LeaderReply, LeaderRequest, PeerError, PeerMessage, PlacementMap, SnapshotPart,
    SnapshotPartRequest, SnapshotStep,
};
use crate::placement::{PROTOCOL_KEY, raise};
use crate::reads::Snapshot;
use crate::replica::Replica;
use crate::replication::send_to_leader;
use crate::replication::system::{self, SystemValues};
use crate::{
    Clock, Identity, NodeConfig, NodeHandler, NodeOptions, ShardedRaftNode, Timing, WasmFunctions,
    placement,
};

const SHARD: ShardId = ShardId::new(0);

/// Snapshots the applied state and waits for completion.
async fn snapshot(replica: &Replica) {
    let applied = replica.reader.status().applied;
    while replica.reader.status().snapshot < applied {
        replica.begin_snapshot().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn part(replica: &Replica, checksum: Option<[u8; 32]>, offset: u64) -> SnapshotPart {
    let wanted = SnapshotPartRequest { at_least: 0, checksum, offset };
    replica.snapshot_part(wanted).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_is_retained_until_its_last_part_is_fetched() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let replica = store.node().local().replica(SHARD).unwrap();
    store.client().put("large", vec![7; 1 << 20]).await.unwrap();
    snapshot(&replica).await;
    let SnapshotPart { checksum, bytes, .. } = part(&replica, None, 0).await;
    replica.outgoing.expire();
    store.client().put("later", "x").await.unwrap();
    snapshot(&replica).await;
    assert_eq!(part(&replica, Some(checksum), bytes - 1).await.checksum, checksum);
    assert_ne!(
        part(&replica, Some(checksum), 0).await.checksum,
        checksum,
        "the snapshot was released"
    );
    replica.outgoing.0.lock().await.as_mut().unwrap().0 -= OUTGOING_KEEP;
    replica.outgoing.expire();
    assert!(replica.outgoing.0.lock().await.is_none(), "the idle snapshot expired");
    drop(replica);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_outlasts_a_stalled_apply() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let replica = store.node().local().replica(SHARD).unwrap();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let stall = replica.reader.inspect(move |_, _, _| Ok(released.recv()));
    let restore = async {
        let mut restore = Box::pin(store.node().restore(SHARD, RestoredPart::default()));
        let early = tokio::time::timeout(WRITE_WAIT * 3 / 2, &mut restore).await;
        drop(release);
        assert!(early.is_err(), "{early:?}");
        restore.await
    };
    let (_, restored) = futures::future::join(stall, restore).await;
    restored.unwrap();
    drop(replica);
    store.close().await;
}

/// After `start`, blocks the replica's apply for `time`.
async fn stall(replica: &Replica, start: Duration, time: Duration) {
    tokio::time::sleep(start).await;
    let stalled = replica.reader.inspect(move |_, _, _| {
        std::thread::sleep(time);
        Ok(())
    });
    stalled.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn write_waits_while_the_shard_applies_earlier_ones() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let replica = store.node().local().replica(SHARD).unwrap();
    let propose = async |start: Duration| {
        tokio::time::sleep(start).await;
        replica.propose(replica.encoded_entry(Caller::LOCAL, None, Command::OpenSession)).await
    };
    // The first write is applied between the two stalls, and the second after both.
    let step = WRITE_WAIT / 16;
    let (.., second) = tokio::join!(
        stall(&replica, Duration::ZERO, step * 10),
        propose(step),
        stall(&replica, step * 8, WRITE_WAIT),
        propose(step * 7),
    );
    assert!(second.is_ok());
    drop(replica);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn step_of_a_transaction_does_not_wait_out_a_local_backlog() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let replica = store.node().local().replica(SHARD).unwrap();
    let step = WRITE_WAIT / 16;
    let send = async |start: Duration| {
        tokio::time::sleep(start).await;
        let request = LeaderRequest::Propose(Command::OpenSession);
        send_to_leader(store.node().local(), SHARD, request, PREPARE_WAIT).await
    };
    // The shard makes progress between the two stalls, so the second write stays in its queue.
    let (.., second) = tokio::join!(
        stall(&replica, Duration::ZERO, step * 10),
        send(step),
        stall(&replica, step * 8, step * 26),
        send(step * 7),
    );
    assert!(second.is_none(), "{second:?}");
    drop(replica);
    store.close().await;
}

fn address(key: &str) -> PeerAddr {
    format!("{}@127.0.0.1:1", key.repeat(32)).parse().unwrap()
}

/// Starts node 2 of a cluster, partitioned from all other nodes.
async fn cut_off_node(directory: &Path) -> Arc<ShardedRaftNode> {
    cut_off_node_with(directory, Clock::system()).await
}

async fn cut_off_node_with(directory: &Path, clock: Clock) -> Arc<ShardedRaftNode> {
    node_on(directory, clock, Arc::new(NoNetwork(address("07")))).await
}

async fn node_on(
    directory: &Path,
    clock: Clock,
    transport: Arc<dyn Transport>,
) -> Arc<ShardedRaftNode> {
    node_with(directory, clock, transport, NodeOptions::default()).await
}

async fn node_with(
    directory: &Path,
    clock: Clock,
    transport: Arc<dyn Transport>,
    options: NodeOptions,
) -> Arc<ShardedRaftNode> {
    let identity = Identity::new(1, NodeId::new(2), 1, address("07"));
    let log = aspen_store::Log::open(directory.join("log"), identity.store()).unwrap();
    let states = directory.into();
    let timing = Timing::default();
    let config = NodeConfig { identity, states, timing, clock, options };
    let functions = Arc::new(WasmFunctions::new(Default::default()).unwrap());
    ShardedRaftNode::start(config, log, transport, functions).await.unwrap()
}

/// Loses every message, and counts the requests for a vote or a pre-vote.
#[derive(Default)]
struct LostVotes(tokio::sync::watch::Sender<usize>);

impl Transport for LostVotes {
    fn local(&self) -> PeerAddr {
        address("07")
    }

    fn request(
        &self,
        _: &PeerAddr,
        _: Purpose,
        body: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        if let Ok(Envelope { message: PeerMessage::Vote(_) | PeerMessage::PreVote(_), .. }) =
            decode(&body)
        {
            self.0.send_modify(|count| *count += 1);
        }
        Box::pin(async { Err(NetError::Closed) })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_election_is_retried_while_no_peer_responds() {
    let directory = tempfile::tempdir().unwrap();
    let votes = Arc::new(LostVotes::default());
    let node = node_on(directory.path(), Clock::system(), votes.clone()).await;
    let members =
        [(1, "06"), (2, "07"), (3, "08")].map(|(id, key)| (NodeId::new(id), address(key)));
    node.initialize(&members).await.unwrap();
    let mut count = votes.0.subscribe();
    // Each round asks two peers.
    let third_round = count.wait_for(|count| *count > 4);
    tokio::time::timeout(Duration::from_secs(60), third_round).await.unwrap().unwrap();
    node.stop().await;
}

/// Responds only to requests for the placement map, after it has lost this many of them.
struct LostMaps(AtomicU32);

impl Transport for LostMaps {
    fn local(&self) -> PeerAddr {
        address("07")
    }

    fn request(
        &self,
        _: &PeerAddr,
        _: Purpose,
        body: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let is_map = matches!(decode(&body), Ok(Envelope { message: PeerMessage::Map, .. }));
        if is_map && self.0.fetch_sub(1, Ordering::Relaxed) == 0 {
            let reply = encode(&Ok::<_, PeerError>(PlacementMap::default()));
            return Box::pin(async { Ok(reply) });
        }
        Box::pin(async { Err(NetError::Closed) })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_misses_one_request_is_not_treated_as_lost() {
    let directory = tempfile::tempdir().unwrap();
    let maps = Arc::new(LostMaps(AtomicU32::new(0)));
    let node = node_on(directory.path(), Clock::system(), maps.clone()).await;
    let peer = node.local().opener().net(ShardId::SYSTEM).peer(&address("08").to_string());
    for (lost, is_alive) in [(0, true), (1, true), (2, false)] {
        maps.0.store(lost, Ordering::Relaxed);
        assert_eq!(placement::responds(&peer).await, is_alive, "{lost} lost");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_timestamps_no_entry_before_checking_its_clock() {
    let directory = tempfile::tempdir().unwrap();
    let node = cut_off_node(directory.path()).await;
    let context = node.local();
    assert!(context.knows_time(ShardId::SYSTEM) && !context.knows_time(SHARD));
    // A joining node replays the map in which the bootstrap node was alone.
    let placement =
        Placement::initial([(NodeId::new(1), address("06").to_string())], 1, 3).unwrap();
    context.set_map(PlacementMap { epoch: 1, placement });
    assert!(!context.knows_time(SHARD));
    context.clock().compare(&[context.clock().machine_ms()], 3);
    assert!(context.knows_time(SHARD));
    node.stop().await;
}

/// Starts a single node, and then stores a map in which its shard also has an unreachable replica.
async fn node_with_a_new_peer(directory: &Path, clock: Clock) -> Arc<ShardedRaftNode> {
    let node = cut_off_node_with(directory, clock).await;
    let members = [(NodeId::new(2), address("07")), (NodeId::new(3), address("08"))];
    node.initialize(&members[..1]).await.unwrap();
    node.wait_until_ready().await;
    let local = node.local();
    local.clock().compare(&[], 1);
    let grown = Placement::initial(members.map(|(id, at)| (id, at.to_string())), 1, 3).unwrap();
    let grow = |map: &mut Placement| {
        map.clone_from(&grown);
        Ok(true)
    };
    system::update(local, PLACEMENT_KEY, grow).await.unwrap();
    local.map_changes().wait_for(|map| map.placement.nodes.len() == 2).await.unwrap();
    node
}

#[tokio::test]
async fn clock_jump_is_ignored_as_soon_as_a_second_node_joins() {
    let directory = tempfile::tempdir().unwrap();
    let machine = Clock::system();
    let node = node_with_a_new_peer(directory.path(), machine.clone()).await;
    machine.set_ahead(3_600_000);
    assert!(node.local().clock().now_ms() < Clock::system().now_ms() + 60_000);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn system_group_ignores_a_clock_that_has_not_been_checked() {
    let directory = tempfile::tempdir().unwrap();
    let machine = Clock::system();
    node_with_a_new_peer(directory.path(), machine.clone()).await.stop().await;
    machine.set_ahead(3_600_000);
    let node = cut_off_node_with(directory.path(), machine).await;
    let now = node.local().replica(ShardId::SYSTEM).unwrap().now();
    assert!(now.get() < Clock::system().now_ms() + 60_000);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_a_clock_that_is_an_hour_off() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let client = store.client();
    let clock = store.node().local().clock();
    client.put("k", "v").await.unwrap();
    let ahead_ms = async || client.admin().status().await.remove(0).1.unwrap().clock_ahead_ms;
    assert_eq!(ahead_ms().await, 0);
    for peers_ahead_ms in [-3_600_000, 3_600_000] {
        let mut reported = None;
        // The node's periodic comparison, which finds no peers, may interleave with this one.
        for _ in 0..3 {
            clock.compare(&[clock.machine_ms().saturating_add_signed(peers_ahead_ms); 2], 3);
            reported = reported.or(Some(ahead_ms().await).filter(|ms| *ms != 0));
        }
        assert!(reported.unwrap().abs_diff(-peers_ahead_ms) < 600_000, "{reported:?}");
    }
    store.close().await;
}

/// If the marker file remained, a restarted node would serve every client listed in its directory.
#[tokio::test(flavor = "multi_thread")]
async fn first_access_list_removes_the_marker_file() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let mark = directory.path().join("no-access-list");
    std::fs::write(&mark, "").unwrap();
    let role = aspen_core::ids::Name::new("app").unwrap();
    let permissions = ["read".parse().unwrap()].into();
    let change = aspen_client::AccessChange::SetRole { role, permissions };
    store.client().admin().change_access(change).await.unwrap();
    assert!(!mark.exists());
    store.close().await;
}

/// Covers the race in which a join and an upgrade each pass their initial check before the other
/// commits.
#[tokio::test(flavor = "multi_thread")]
async fn join_and_protocol_upgrade_are_serialized() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let node = store.node().local();
    let next = PROTOCOL_VERSION + 1;
    let raised = raise(node, &Placement::default(), next).await;
    assert!(matches!(raised, Err(ErrorReply::Unavailable { .. })), "a node was not asked");

    let map = system::latest::<Placement>(node, PLACEMENT_KEY).await.unwrap().value;
    let mut old_reads = vec![];
    let values = SystemValues::fetch(node, &[PROTOCOL_KEY]).await.unwrap().unwrap();
    assert!(values.read::<u32>(PROTOCOL_KEY, &mut old_reads).unwrap() < next);
    raise(node, &map, next).await.unwrap();
    let join = PlacementChange::AddNode { address: format!("{}@127.0.0.1:1", "07".repeat(32)) };
    let joined = placement::change(
        node,
        join,
        placement::Joining { supported: Some(PROTOCOL_VERSION), ..Default::default() },
    )
    .await;
    assert!(matches!(joined, Err(ErrorReply::Invalid { reason }) if reason.contains("upgrade")));

    // An update that read the old version is retried.
    let runs = AtomicU32::new(0);
    let change = |run: &mut u32, _: &mut Vec<WriteOp>, _: &SystemValues, reads: &mut Vec<Read>| {
        *run = runs.fetch_add(1, Ordering::Relaxed);
        if *run == 0 {
            reads.extend_from_slice(&old_reads);
        }
        Ok(true)
    };
    assert!(system::update_reading(node, "run", &[], change).await.unwrap().value > 0);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_has_a_bounded_number_of_budgets() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let client = store.client();
    let units = std::num::NonZeroU32::new(100);
    let set = async |number| {
        client.admin().set_budget(&format!("{number}/*").parse().unwrap(), units).await
    };
    for number in 0..BUDGETS_MAX {
        set(number).await.unwrap();
    }
    let refused = set(BUDGETS_MAX).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("limit is {BUDGETS_MAX}")), "{refused}");
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_checks_the_layout_that_a_peer_names() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    store.client().put("k", "v").await.unwrap();
    let node = store.node().local();
    let current = LayoutId::FIRST;
    let other = LayoutId::new(1);
    for read in [
        LeaderRequest::Snapshot(SnapshotStep::Begin),
        LeaderRequest::ChangedKeys { after: Default::default(), wait: false },
    ] {
        for layout in [current, other] {
            let reply = node.serve_leader(SHARD, layout, read.clone()).await;
            assert_eq!(matches!(reply, LeaderReply::Unavailable), layout == other, "{read:?}");
        }
    }
    let write = LeaderRequest::Propose(Command::Transact(Default::default()));
    let reply = node.serve_leader(SHARD, other, write).await;
    let LeaderReply::Outcome(outcome, _) = reply else { panic!("{reply:?}") };
    let refused = Outcome::Refused(Refusal::WrongLayout { current });
    assert_eq!(decode::<Outcome>(&outcome).unwrap(), refused);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_reservation_expires_while_its_attempt_is_in_flight() {
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    store.client().put("k", "v").await.unwrap();
    let node = store.node().local();
    let replica = node.replica(SHARD).unwrap();
    let txn = TxnId { started: replica.now(), coordinator: SHARD, nonce: 1 };
    let attempt = store.node().attempts().begin(txn).await;
    let locks = LockSet::default();
    let reserve = Reserve { txn, owner: Owner::new(1), priority: txn.started, locks };
    let entry = replica.encoded_entry(Caller::LOCAL, None, Command::Reserve(reserve));
    assert!(replica.propose(entry).await.is_ok());
    assert!(replica.reader.locks().prepared(&txn).is_some());
    let until = tokio::time::Instant::now() + Duration::from_secs(60);
    assert!(unlocked(node, &replica, txn, until).await);
    drop(attempt);
    drop(replica);
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn historical_snapshot_reads_a_bounded_amount_of_changes() {
    const VALUES: u64 = 16;
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let node = store.node().local();
    store.client().put("old", "1").await.unwrap();
    let time = node.replica(SHARD).unwrap().reader.header().committed;
    let (charge, charged) = std::sync::mpsc::channel();
    let snapshot = Snapshot::historical(time, move |units| charge.send(units).unwrap());
    snapshot.catch_up(node, SHARD).await.unwrap();
    for number in 0..VALUES {
        store.client().put(format!("new/{number}"), vec![7; 1 << 20]).await.unwrap();
    }

    // Each read goes through all of those values, although it needs none.
    let read = || snapshot.read(node, SHARD, Fetch::Keys(vec![Key::new("old").unwrap()]));
    for _ in 0..QUERY_CHANGES_BYTES_MAX / (VALUES << 20) {
        assert!(read().await.unwrap().records[0].1.is_some());
    }
    let refused = read().await.unwrap_err().to_string();
    assert!(refused.contains("MiB of changes"), "{refused}");
    // The query has not ended, but its reads have been charged.
    assert!(charged.try_iter().sum::<u64>() >= QUERY_CHANGES_BYTES_MAX >> 17);
    store.close().await;
}

/// Starts node 2 as the only node of a cluster.
async fn sole_node(directory: &Path, options: NodeOptions) -> Arc<ShardedRaftNode> {
    let transport = Arc::new(NoNetwork(address("07")));
    let node = node_with(directory, Clock::system(), transport, options).await;
    node.initialize(&[(NodeId::new(2), address("07"))]).await.unwrap();
    node.wait_until_ready().await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn only_reads_by_lease_are_counted_as_such() {
    for lease_reads in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let options = NodeOptions { lease_reads, ..NodeOptions::default() };
        let node = sole_node(directory.path(), options).await;
        let replica = node.local().replica(SHARD).unwrap();
        let count = || replica.reads_by_lease.load(Ordering::Relaxed);
        // A lease can lapse on a busy machine, so not every read has to use it.
        for _ in 0..20 {
            let entry = replica.encoded_entry(Caller::LOCAL, None, Command::Noop);
            assert!(replica.propose(entry).await.is_ok());
            assert!(replica.ready(Consistency::Linearizable).await.is_ok());
        }
        assert_eq!(count() > 0, lease_reads);
        drop(replica);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_serves_and_keeps_only_its_own_generation() {
    let directory = tempfile::tempdir().unwrap();
    let node = sole_node(directory.path(), NodeOptions::default()).await;
    let local = node.local();
    let send = async |generation| {
        let message = PeerMessage::ReadIndex;
        let body =
            encode(&Envelope { cluster: local.cluster(), shard: SHARD, generation, message });
        let handler = NodeHandler(node.clone());
        let reply = handler.handle(address("07").id.into(), Purpose::Raft, body).await;
        decode::<Result<Option<u64>, PeerError>>(&reply).unwrap()
    };
    let next = LayoutId::new(1);
    assert!(send(LayoutId::FIRST).await.is_ok());
    assert_eq!(send(next).await, Err(PeerError::NoShard { shard: SHARD }));

    // The map replaces the group, as the removal of a lost node does.
    let replace = |map: &mut Placement| {
        map.shards[0].generation = next;
        Ok(true)
    };
    system::update(local, PLACEMENT_KEY, replace).await.unwrap();
    let replaced = async {
        while local.replica(SHARD).is_none_or(|replica| replica.generation() != next) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), replaced).await.unwrap();
    assert_eq!(local.opener().stored_generation(SHARD), next);
    assert!(send(next).await.is_ok());
    assert_eq!(send(LayoutId::FIRST).await, Err(PeerError::NoShard { shard: SHARD }));
    node.stop().await;
}

/// Regression test: the sizes counted only files, which a restore leaves nearly empty.
#[tokio::test(flavor = "multi_thread")]
async fn reported_sizes_include_unflushed_writes() {
    const BYTES: usize = 1 << 20;
    let directory = tempfile::tempdir().unwrap();
    let store = crate::open(directory.path()).await.unwrap();
    let client = store.client();
    let admin = client.admin();
    admin.set_retention(aspen_client::Retention::NONE).await.unwrap();
    for key in ["a", "b"] {
        store.client().put(key, vec![7; BYTES]).await.unwrap();
    }
    let shard = admin.status().await.remove(0).1.unwrap().shards[0].bytes;
    let states = admin.disk_usage().await.remove(0).1.unwrap().states;
    assert!(shard.min(states) >= 2 * BYTES as u64, "{shard} {states}");
    store.close().await;
}
