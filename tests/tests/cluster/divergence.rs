//! Tests that a divergent replica is detected at the exact entry, taken out of service and
//! repaired, with no false positives.
//!
//! The test changes a key's version in the state file of a stopped node. The next write to that key
//! then has a different outcome on that replica, as it might with faulty memory or a
//! nondeterministic build.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use aspen_client::{Client, Ticket};
use aspen_core::ids::ShardId;
use aspen_core::key::Key;
use aspen_core::placement::ShardRouter;
use aspen_net::{IrohConfig, IrohTransport, Purpose, Transport};
use aspen_node::Timing;
use aspen_protocol::{Consistency, ErrorReply, ReplicaStatus, Request, Response};
use aspen_tests::cluster::{Cluster, from_node, pause, to_node};
use aspen_tests::tamper::{connect, state_file};

const TIMING: fn() -> Timing = || Timing {
    snapshot_interval: 60,
    log_keep: 5,
    digest_check: Duration::from_millis(100),
    ..Timing::default()
};

/// Timeout for any step, generous even for a slow machine.
const PATIENCE: Duration = Duration::from_secs(60);

fn status(cluster: &Cluster, node: usize) -> ReplicaStatus {
    cluster.servers[node].as_ref().unwrap().node().shard_status(ShardId::new(0)).unwrap()
}

async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !done() {
        assert!(Instant::now() < end, "not yet: {what}");
        pause().await;
    }
}

async fn fill(client: &Client, writes: u64) {
    for n in 0..writes {
        client.put(format!("k{}", n % 40), n.to_string()).await.unwrap();
    }
}

/// Returns the path of a file in a stopped node's shard directory.
fn file(cluster: &Cluster, node: usize, name: impl Fn(&str) -> bool) -> Option<PathBuf> {
    let directory = cluster.directory(node).join("shard-0");
    let mut paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.find(|path| name(path.file_name().unwrap().to_str().unwrap()))
}

/// The key whose stored version differs between replicas.
const KEY: &[u8] = b"odd";

/// Changes [`KEY`] in one node's state.
async fn tamper(cluster: &mut Cluster, node: usize) {
    cluster.stop_node(node).await;
    let state = connect(&state_file(&cluster.directory(node).join("shard-0")));
    let changed = state.execute("UPDATE kv SET version = version + 5 WHERE key = ?1", [KEY]);
    assert_eq!(changed.unwrap(), 1);
    state.close().unwrap();
    cluster.start_node(node).await;
    cluster.equal_digests().await;
}

/// Transfers leadership to a node.
async fn lead(cluster: &mut Cluster, node: usize) {
    loop {
        let leader = cluster.leader().await;
        if leader == node {
            return;
        }
        cluster.stop_node(leader).await;
        cluster.leader().await;
        cluster.start_node(leader).await;
        cluster.equal_digests().await;
    }
}

/// Reads key "odd" from one node and returns that node's response.
async fn ask(cluster: &Cluster, node: usize, consistency: Consistency) -> Response {
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    let (secret, bind) = (ticket.secret().unwrap().clone(), ([127, 0, 0, 1], 0).into());
    let transport = IrohTransport::bind(IrohConfig { secret, bind }).await.unwrap();
    let (shard, keys) = (ShardId::new(0), vec![Key::try_from("odd").unwrap()]);
    let request = Request::Get { shard, keys, reads: vec![], consistency };
    let address = cluster.servers[node].as_ref().unwrap().address();
    let asked = transport.request(&address, Purpose::Client, to_node(&request), PATIENCE).await;
    transport.close().await;
    from_node(&asked.unwrap())
}

/// Makes node 0 diverge as leader or follower, with or without a local snapshot usable for repair.
async fn diverges_and_is_repaired(leads: bool, has_snapshot: bool) {
    let mut cluster = Cluster::with_timing(3, TIMING()).await;
    let client = cluster.client().await;
    client.put("odd", "1").await.unwrap();
    fill(&client, 200).await;
    cluster.equal_digests().await;
    // Wait for a recent snapshot, so that the next one is due after the divergence is detected.
    let age = |status: ReplicaStatus| status.last.get() - status.snapshot.get();
    while age(status(&cluster, 0)) > 15 {
        fill(&client, 1).await;
        pause().await;
    }
    tamper(&mut cluster, 0).await;
    if leads {
        lead(&mut cluster, 0).await;
    }

    // The cluster appends entries of its own, for example after an election. Unless it does so
    // during the second write, these bounds leave only that write's entry.
    client.put("even", "1").await.unwrap();
    cluster.equal_digests().await;
    let before = status(&cluster, 0).applied.get();
    client.put("odd", "2").await.unwrap();
    let after = (0..3).map(|node| status(&cluster, node).last.get()).max().unwrap();
    fill(&client, 20).await;
    until("the victim is found", || status(&cluster, 0).failed.is_some()).await;
    let failed = status(&cluster, 0).failed.unwrap();
    let is_at = |entry| failed.starts_with(&format!("diverged at entry {entry}: its digest is "));
    assert!((before + 1..=after).any(is_at), "{failed}, not after {before} and up to {after}");
    assert!(failed.contains("2 of 3 replicas have"), "{failed}");

    // The other replicas advance beyond what the diverged replica could recover from its log.
    let goal = status(&cluster, 1).last.get() + 300;
    while [1, 2].iter().any(|node| status(&cluster, *node).snapshot.get() < goal) {
        fill(&client, 40).await;
    }
    assert_eq!([1, 2].map(|node| status(&cluster, node).failed), [None, None]);
    until("the others are content", || {
        [1, 2].iter().all(|n| status(&cluster, *n).warning.is_none())
    })
    .await;

    // The diverged replica rejects all reads and reports why.
    for consistency in
        [Consistency::Linearizable, Consistency::Stale { max_age_ms: PATIENCE.as_millis() as u64 }]
    {
        let response = ask(&cluster, 0, consistency).await;
        let Response::Error(ErrorReply::Failed { reason }) = response else {
            panic!("{response:?}")
        };
        assert_eq!(reason, failed);
    }

    cluster.stop_node(0).await;
    if !has_snapshot {
        std::fs::remove_file(file(&cluster, 0, |name| name == "snapshot.meta").unwrap()).unwrap();
    }
    cluster.start_node(0).await;
    assert_eq!(status(&cluster, 0).failed.is_none(), has_snapshot, "{:?}", status(&cluster, 0));
    until("the victim runs", || status(&cluster, 0).failed.is_none()).await;
    client.put("odd", "3").await.unwrap();
    fill(&client, 40).await;
    cluster.equal_digests().await;
    let response =
        ask(&cluster, 0, Consistency::Stale { max_age_ms: PATIENCE.as_millis() as u64 }).await;
    let Response::Records { records, .. } = response else { panic!("{response:?}") };
    assert_eq!(records[0].as_ref().unwrap().version.get(), 3);
    assert!(file(&cluster, 0, |name| name == "diverged").is_none(), "the mark is gone");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_divergence_of_a_follower_is_repaired_from_its_own_snapshot() {
    diverges_and_is_repaired(false, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_divergence_of_a_leader_is_repaired_from_another_replica() {
    diverges_and_is_repaired(true, false).await;
}

/// If a diverged leader sent its snapshot to a follower, the two would form a quorum with the wrong
/// state.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_divergence_of_a_leader_does_not_spread_to_a_restarted_follower() {
    let mut cluster = Cluster::with_timing(3, TIMING()).await;
    let client = cluster.client().await;
    client.put("odd", "1").await.unwrap();
    cluster.equal_digests().await;
    tamper(&mut cluster, 0).await;
    lead(&mut cluster, 0).await;
    cluster.stop_node(2).await;
    client.put("odd", "2").await.unwrap();
    let before = status(&cluster, 0).last;
    // Write enough entries for several snapshots.
    fill(&client, 400).await;
    until("both warn", || [0, 1].iter().all(|n| status(&cluster, *n).warning.is_some())).await;
    for node in [0, 1] {
        assert!(status(&cluster, node).snapshot <= before, "a suspect state is not snapshotted");
    }
    // Stop the correct replica too. The restarted replica still computes its own state.
    cluster.stop_node(1).await;
    cluster.start_node(2).await;
    until("the two differ", || [0, 2].iter().all(|n| status(&cluster, *n).warning.is_some())).await;
    cluster.start_node(1).await;
    until("the leader is found", || status(&cluster, 0).failed.is_some()).await;
    assert_eq!([1, 2].map(|node| status(&cluster, node).failed), [None, None]);
    let confirmed = || [1, 2].iter().all(|node| status(&cluster, *node).snapshot > before);
    until("the others have snapshots", confirmed).await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_divergence_stops_one_shard_of_a_node_and_no_other() {
    let mut cluster = Cluster::with_shards(3, 2, TIMING()).await;
    let client = cluster.client().await;
    let router = ShardRouter::new(2).unwrap();
    let other_shard = ShardId::new(1);
    assert_ne!(router.shard(b"odd"), other_shard, "the first shard is tampered with");
    let on_other = |n: &u32| router.shard(format!("k{n}").as_bytes()) == other_shard;
    let key = format!("k{}", (0..).find(on_other).unwrap());
    client.put("odd", "1").await.unwrap();
    cluster.equal_digests().await;
    tamper(&mut cluster, 0).await;
    client.put("odd", "2").await.unwrap();
    until("the victim is found", || status(&cluster, 0).failed.is_some()).await;
    for n in 1..=50 {
        let written = client.put(&key, "v").await.unwrap();
        assert_eq!(written.version.get(), n);
    }
    let other = |node: usize| {
        let node = cluster.servers[node].as_ref().unwrap().node();
        node.shard_status(other_shard).unwrap()
    };
    let equal = || (1..3).all(|node| other(node).applied == other(0).applied);
    until("the other shard is applied everywhere", equal).await;
    assert_eq!((other(0).failed, other(0).digest), (None, other(1).digest));
    client.close().await;
    cluster.stop().await;
}

/// No comparison ran when the replica diverged, and a restart discards the digests. The divergence
/// is still detected, but the entry that caused it is unknown.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_divergence_in_an_old_entry_is_detected_and_repaired_from_the_log() {
    let never = Duration::from_secs(3600);
    let mut cluster = Cluster::with_timing(3, Timing { digest_check: never, ..TIMING() }).await;
    let client = cluster.client().await;
    client.put("odd", "1").await.unwrap();
    cluster.equal_digests().await;
    tamper(&mut cluster, 0).await;
    client.put("odd", "2").await.unwrap();
    let last = status(&cluster, 1).last;
    until("all have applied it", || (0..3).all(|n| status(&cluster, n).applied >= last)).await;
    cluster.timing = TIMING();
    for node in 0..3 {
        cluster.stop_node(node).await;
    }
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    client.put("odd", "3").await.unwrap();
    until("the victim is found", || status(&cluster, 0).failed.is_some()).await;
    let failed = status(&cluster, 0).failed.unwrap();
    assert!(failed.starts_with("diverged at or before entry "), "{failed}");
    cluster.stop_node(0).await;
    cluster.start_node(0).await;
    cluster.equal_digests().await;
    assert_eq!(status(&cluster, 0).failed, None);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_divergence_of_two_replicas_is_reported_and_neither_stops() {
    let mut cluster = Cluster::with_timing(2, TIMING()).await;
    let client = cluster.client().await;
    client.put("odd", "1").await.unwrap();
    cluster.equal_digests().await;
    tamper(&mut cluster, 0).await;
    client.put("odd", "2").await.unwrap();
    let warned = || [0, 1].iter().all(|node| status(&cluster, *node).warning.is_some());
    until("both warn", warned).await;
    let warning = status(&cluster, 1).warning.unwrap();
    assert!(warning.starts_with("differs from n1 at entry "), "{warning}");
    assert!(warning.ends_with("no majority of 2 voters agrees on one state"), "{warning}");
    fill(&client, 40).await;
    assert_eq!([0, 1].map(|node| status(&cluster, node).failed), [None, None]);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_divergence_is_not_reported_for_lagging_or_restarting_replicas() {
    let timing = Timing { digest_check: Duration::from_millis(5), ..TIMING() };
    let mut cluster = Cluster::with_timing(3, timing).await;
    let client = cluster.client().await;
    let writer = client.clone();
    let writes = tokio::spawn(async move {
        loop {
            fill(&writer, 40).await;
        }
    });
    let content = |cluster: &Cluster| {
        for server in cluster.servers.iter().flatten() {
            let status = server.node().shard_status(ShardId::new(0)).unwrap();
            assert_eq!((status.failed, status.warning), (None, None), "{}", server.node().id());
        }
    };
    for round in 0..6 {
        let node = if round % 2 == 0 { cluster.leader().await } else { round / 2 };
        cluster.stop_node(node).await;
        // Every second outage is long enough to require a snapshot.
        let last = cluster.servers.iter().flatten().next().unwrap().node();
        let last = || last.shard_status(ShardId::new(0)).unwrap().last.get();
        let goal = last() + if round % 2 == 0 { 20 } else { 250 };
        until("the others go on", || last() > goal).await;
        content(&cluster);
        cluster.start_node(node).await;
        let end = Instant::now() + Duration::from_millis(300);
        while Instant::now() < end {
            content(&cluster);
            pause().await;
        }
    }
    writes.abort();
    let _ = writes.await;
    cluster.equal_digests().await;
    content(&cluster);
    client.close().await;
    cluster.stop().await;
}
