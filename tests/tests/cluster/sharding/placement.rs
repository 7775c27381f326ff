//! Tests replica placement: moves under load, rejected nodes, and clients with a stale map.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aspen_client::{
    AUDIT_PREFIX, Client, Error, Expectation, KeyRange, PeerAddr, Read, ReadAt, Ticket,
};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{PLACEMENT_KEY, PlacementChange, Replicas};
use aspen_net::{Handler, IrohConfig, IrohTransport, Purpose, Transport};
use aspen_node::{NodeHandler, Timing};
use aspen_protocol::{ClusterInfo, ErrorReply, PROTOCOL_VERSION, Request, Response, ScanRequest};
use aspen_server::join;
use aspen_server::server::{BoundServer, ServerError};
use aspen_tests::cluster::{Cluster, from_node, pause, to_node};
use aspen_tests::lone_node::until;
use tokio::task::JoinHandle;

/// A timeout that is generous even for a slow machine.
const PATIENCE: Duration = Duration::from_secs(120);

fn id(node: u64) -> NodeId {
    NodeId::new(node)
}

fn key(n: u64) -> String {
    format!("key-{n}")
}

/// Starts five nodes, so that none has a replica of every shard.
async fn five_nodes(shards: u16) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(5, shards, Timing::default()).await;
    let client = cluster.client().await;
    (cluster, client)
}

async fn settled(client: &Client) -> ClusterInfo {
    let all = client.admin().wait_for_placement(|info| info.placement.is_settled());
    tokio::time::timeout(PATIENCE, all).await.expect("replicas arrive").unwrap()
}

/// Waits until each node runs exactly the replicas that the map assigns to it and has deleted all
/// others.
async fn as_on_the_map(cluster: &Cluster, info: &ClusterInfo) {
    let end = Instant::now() + PATIENCE;
    loop {
        let running = cluster.servers.iter().enumerate();
        let mut running = running.filter_map(|(at, server)| Some((at, server.as_ref()?.node())));
        let is_right = running.all(|(at, node)| {
            node.router().all().all(|shard| {
                let is_here = info.placement.hosts(node.id(), shard);
                // A replica stops before its directory is deleted.
                let directory = cluster.directory(at).join(format!("shard-{}", shard.get()));
                node.shard_status(shard).is_some() == is_here && directory.exists() == is_here
            })
        });
        if is_right {
            return;
        }
        assert!(Instant::now() < end, "replicas are elsewhere than {info:?}");
        pause().await;
    }
}

/// Increments each key in turn until stopped, and returns the final counts.
fn counting(client: Client, keys: u64, stop: Arc<AtomicBool>) -> JoinHandle<u64> {
    tokio::spawn(async move {
        let mut rounds = 0;
        while !stop.load(Ordering::Relaxed) {
            rounds += 1;
            for n in 0..keys {
                // No request may fail, because the client handles moves internally.
                let written = client.put(key(n), rounds.to_string()).await.unwrap();
                assert_eq!(written.version.get(), rounds, "applied once each");
            }
        }
        rounds
    })
}

async fn must_hold(client: &Client, keys: u64, rounds: u64) {
    for n in 0..keys {
        let record = client.get(key(n)).await.unwrap().unwrap();
        assert_eq!(record.version.get(), rounds, "{}", key(n));
        assert_eq!(record.value.as_bytes(), rounds.to_string().as_bytes());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_any_of_five_nodes_serves_every_key() {
    let (cluster, client) = five_nodes(8).await;
    let info = settled(&client).await;
    let counts: BTreeSet<usize> = info.placement.counts().into_values().collect();
    assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
    as_on_the_map(&cluster, &info).await;
    for n in 0..40 {
        client.put(key(n), "1").await.unwrap();
    }
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    for node in ticket.nodes() {
        let one = Ticket::new(ticket.cluster(), vec![*node], ticket.secret().cloned()).unwrap();
        let near = Client::connect(&one.to_string()).await.unwrap();
        for n in 0..40 {
            assert!(near.get(key(n)).await.unwrap().is_some(), "{} by {node}", key(n));
            let old =
                near.get_many([key(n)], ReadAt::Stale(Duration::from_secs(60))).await.unwrap();
            assert!(old.records[0].is_some());
        }
        // The coordinator's leader may have no replica of the other shard.
        let both = near.transaction().put(key(1), "2").put(key(2), "2");
        both.commit().await.unwrap();
        let shard = near.admin().leader(ShardId::new(7)).await.unwrap();
        assert!(shard.is_some(), "whoever has no replica can find out who leads");
        near.close().await;
    }
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_replicas_move_under_load_and_nothing_fails() {
    let (cluster, client) = five_nodes(4).await;
    settled(&client).await;
    let stop = Arc::new(AtomicBool::new(false));
    let work = counting(client.clone(), 12, stop.clone());
    let operator = cluster.client().await;
    for round in 0..4 {
        for shard in (0..4).map(ShardId::new) {
            let info = operator.admin().cluster().await.unwrap();
            let placed = info.placement.replicas(shard).unwrap();
            let absent = (1..=5).map(id).find(|node| !placed.target.contains(node)).unwrap();
            // Sometimes move the leader's replica.
            let from = operator.admin().leader(shard).await.unwrap().filter(|_| round % 2 == 0);
            let from = from.filter(|leader| placed.target.contains(leader));
            operator.admin().move_replica(shard, from, absent).await.unwrap();
        }
        settled(&operator).await;
    }
    operator.admin().rebalance().await.unwrap();
    let info = settled(&operator).await;
    stop.store(true, Ordering::Relaxed);
    let rounds = work.await.unwrap();
    must_hold(&client, 12, rounds).await;
    as_on_the_map(&cluster, &info).await;
    assert!(info.placement.shards.iter().all(|shard| shard.changes >= 4), "{info:?}");
    operator.close().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_move_continues_after_its_leader_and_its_target_were_stopped() {
    let (mut cluster, client) = five_nodes(1).await;
    settled(&client).await;
    for n in 0..200 {
        client.put(key(n), "1").await.unwrap();
    }
    let shard = ShardId::new(0);
    let info = client.admin().cluster().await.unwrap();
    let placed = info.placement.replicas(shard).unwrap().clone();
    let to = (1..=5).map(id).find(|node| !placed.now.contains(node)).unwrap();
    let leader = cluster.leader().await;
    // The destination node of the move is down, and then the source node stops too.
    cluster.stop_node(to.get() as usize - 1).await;
    let leads = id(leader as u64 + 1);
    client.admin().move_replica(shard, Some(leads), to).await.unwrap();
    client.admin().move_replica(shard, Some(leads), to).await.unwrap();
    cluster.stop_node(leader).await;
    let info = client.admin().cluster().await.unwrap();
    assert!(!info.placement.is_settled(), "it waits for the one that is not there");
    client.put(key(0), "2").await.unwrap();
    cluster.start_node(to.get() as usize - 1).await;
    let info = settled(&client).await;
    let replicas = info.placement.replicas(shard).unwrap();
    assert!(replicas.now.contains(&to) && !replicas.now.contains(&leads), "{replicas:?}");
    cluster.start_node(leader).await;
    as_on_the_map(&cluster, &info).await;
    cluster.equal_digests().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_drains_a_removed_node_and_fills_a_new_one() {
    let (mut cluster, client) = five_nodes(8).await;
    settled(&client).await;
    let stop = Arc::new(AtomicBool::new(false));
    let work = counting(client.clone(), 16, stop.clone());
    let operator = cluster.client().await;
    operator.admin().remove_node(id(2)).await.unwrap();
    operator.admin().remove_node(id(2)).await.unwrap();
    let is_gone = |info: &ClusterInfo| !info.placement.nodes.contains_key(&id(2));
    let gone = tokio::time::timeout(PATIENCE, operator.admin().wait_for_placement(is_gone)).await;
    let info = gone.expect("it goes").unwrap();
    assert!(info.placement.shards.iter().all(|shard| shard.now.len() == 3), "{info:?}");
    let leaver = cluster.servers[1].as_ref().unwrap().node().clone();
    let last_contact = async {
        while leaver.map().epoch < info.epoch {
            pause().await;
        }
    };
    tokio::time::timeout(PATIENCE, last_contact).await.expect("who leaves hears so");
    cluster.stop_node(1).await;
    let any = ([127, 0, 0, 1], 0).into();
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    let joined =
        join::join(&cluster.directory(5), any, &ticket, Default::default(), None).await.unwrap();
    assert_eq!(joined.node().id(), id(6), "node IDs are never reused");
    operator.admin().rebalance().await.unwrap();
    let info = settled(&operator).await;
    let counts = info.placement.counts();
    assert!(counts[&id(6)] >= 4, "{counts:?}");
    stop.store(true, Ordering::Relaxed);
    let rounds = work.await.unwrap();
    must_hold(&client, 16, rounds).await;
    cluster.servers.push(Some(joined));
    as_on_the_map(&cluster, &info).await;
    operator.close().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_changes_that_would_lose_a_majority_are_refused() {
    let mut cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let client = cluster.client().await;
    settled(&client).await;
    cluster.stop_node(2).await;
    let before = client.admin().cluster().await.unwrap();
    let refused = client.admin().remove_node(id(2)).await.unwrap_err().to_string();
    let reason = "removing n2 would leave 1 of 2 replicas of s0 reachable: no quorum";
    assert!(refused.contains(reason), "{refused}");
    let refused = client.admin().move_replica(ShardId::new(0), Some(id(2)), id(1)).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("s0 already has a replica on n1"), "{refused}");
    let after = client.admin().cluster().await.unwrap();
    assert_eq!((before.epoch, before.placement), (after.epoch, after.placement));
    // An unresponsive node can be removed.
    client.admin().remove_node(id(3)).await.unwrap();
    let is_gone = |info: &ClusterInfo| !info.placement.nodes.contains_key(&id(3));
    tokio::time::timeout(PATIENCE, client.admin().wait_for_placement(is_gone))
        .await
        .expect("it goes")
        .unwrap();
    client.put("k", "v").await.unwrap();
    client.close().await;
    cluster.stop().await;
}

/// A node that was down when it was removed reports a stale map forever, and a client that knows no
/// other node starts from that map.
#[tokio::test(flavor = "multi_thread")]
async fn placement_wait_does_not_trust_a_single_node() {
    let mut cluster = Cluster::start(4).await;
    let client = cluster.client().await;
    settled(&client).await;
    cluster.stop_node(3).await;
    client.admin().remove_node(id(4)).await.unwrap();
    let is_gone = |info: &ClusterInfo| !info.placement.nodes.contains_key(&id(4));
    tokio::time::timeout(PATIENCE, client.admin().wait_for_placement(is_gone))
        .await
        .expect("it goes")
        .unwrap();
    cluster.start_node(3).await;
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    let removed = cluster.servers[3].as_ref().unwrap().address();
    let secret = ticket.secret().cloned();
    let ticket = Ticket::new(ticket.cluster(), vec![removed], secret).unwrap();
    let misled = Client::connect(&ticket.to_string()).await.unwrap();
    tokio::time::timeout(PATIENCE, misled.admin().wait_for_placement(is_gone))
        .await
        .expect("others know")
        .unwrap();
    misled.close().await;
    client.close().await;
    cluster.stop().await;
}

/// A node without a replica of the requested shard responds with the nodes that have one.
#[tokio::test(flavor = "multi_thread")]
async fn placement_request_with_a_stale_map_gets_the_new_map() {
    let (cluster, client) = five_nodes(4).await;
    let info = settled(&client).await;
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    let secret = ticket.secret().unwrap().clone();
    let bind = ([127, 0, 0, 1], 0).into();
    let socket = IrohTransport::bind(IrohConfig { secret, bind }).await.unwrap();
    let shard = ShardId::new(1);
    let placed: &Replicas = info.placement.replicas(shard).unwrap();
    let elsewhere = (1..=5).map(id).find(|node| !placed.now.contains(node)).unwrap();
    let node = info.placement.address(elsewhere).unwrap().parse().unwrap();
    let key = (0..=u8::MAX).find(|key| client.router().shard(&[*key]) == shard).unwrap();
    let keys = vec![aspen_client::Key::new([key]).unwrap()];
    let request = Request::Get { shard, keys, reads: vec![], consistency: Default::default() };
    let asked = socket.request(&node, Purpose::Client, to_node(&request), PATIENCE).await.unwrap();
    let Response::Error(ErrorReply::NotHere { epoch, replicas }) = from_node(&asked) else {
        panic!("{:?}", from_node(&asked));
    };
    assert!(epoch >= info.epoch);
    assert_eq!(replicas.iter().map(|(node, _)| *node).collect::<Vec<_>>(), placed.now);
    // The system group is not a client-visible shard.
    let shard = ShardId::SYSTEM;
    let request =
        Request::Get { shard, keys: vec![], reads: vec![], consistency: Default::default() };
    let asked = socket.request(&node, Purpose::Client, to_node(&request), PATIENCE).await.unwrap();
    let refused = from_node(&asked);
    assert!(matches!(refused, Response::Error(ErrorReply::NotFound { .. })), "{refused:?}");
    socket.close().await;
    client.close().await;
    cluster.stop().await;
}

/// Sends requests to a new single-node cluster, as an administrator.
async fn responses(requests: impl IntoIterator<Item = Request>) -> Vec<Response> {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open(directory.path()).await.unwrap();
    let own: PeerAddr = store.node().map().placement.address(id(1)).unwrap().parse().unwrap();
    let (handler, mut responses) = (NodeHandler(store.node().clone()), vec![]);
    for request in requests {
        responses.push(from_node(
            &handler.handle(own.id.into(), Purpose::Client, to_node(&request)).await,
        ));
    }
    store.close().await;
    responses
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_rejects_a_node_with_an_older_binary() {
    let address = || format!("{}@127.0.0.1:1", "07".repeat(32));
    let older = [
        Request::Place(PlacementChange::AddNode { address: address() }),
        Request::Join {
            address: address(),
            version: PROTOCOL_VERSION - 1,
            proof: None,
            unreached: vec![],
        },
    ];
    for response in responses(older).await {
        assert!(format!("{response:?}").contains("upgrade Aspen on this node"), "{response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_map_cannot_be_read_through_the_audit_range() {
    let scan = |range, reads| {
        let (shard, limit, bytes) = (ShardId::SYSTEM, 9, 999);
        let (reverse, keys_only, consistency, view) = Default::default();
        Request::Scan(ScanRequest {
            shard,
            range,
            reverse,
            keys_only,
            fields: None,
            limit,
            bytes,
            reads,
            consistency,
            view,
        })
    };
    let to = |end: Option<&'static str>| KeyRange {
        start: AUDIT_PREFIX.into(),
        end: end.map(Into::into),
    };
    let wider = [KeyRange::all(), to(None), to(Some("_aspen/z")), to(Some("_"))];
    let condition = Read::key(PLACEMENT_KEY.try_into().unwrap(), Expectation::Absent);
    let requests = wider.map(|range| scan(range, vec![])).into_iter();
    for response in
        responses(requests.chain([scan(KeyRange::prefix(AUDIT_PREFIX), vec![condition])])).await
    {
        assert!(matches!(response, Response::Error(ErrorReply::Invalid { .. })), "{response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_duplicate_node_identity_is_rejected() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    settled(&client).await;
    client.put("k", "v").await.unwrap();
    cluster.equal_digests().await;
    // Copy a stopped node's directory, as a naive backup would.
    cluster.stop_node(2).await;
    let copy = cluster.directory(9);
    copy_directory(&cluster.directory(2), &copy);
    cluster.start_node(2).await;
    let start = async || -> Result<(), ServerError> {
        let bound = BoundServer::open(&copy, ([127, 0, 0, 1], 0).into()).await?;
        bound.serve(Timing::default()).await.map(|_| ())
    };
    let taken = start().await.unwrap_err().to_string();
    assert!(taken.contains("cannot bind"), "{taken}");
    // The original node is still serving at another address.
    let path = copy.join("node.json");
    let text = std::fs::read_to_string(&path).unwrap();
    let mut identity: serde_json::Value = serde_json::from_str(&text).unwrap();
    let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    identity["address"]["addr"] = port.to_string().into();
    std::fs::write(&path, identity.to_string()).unwrap();
    let refused = start().await.unwrap_err().to_string();
    assert!(refused.contains("another process is running as node n3"), "{refused}");
    // A node cannot impersonate another by changing the node ID in its identity file.
    identity["node"] = 2.into();
    std::fs::write(&path, identity.to_string()).unwrap();
    let refused = start().await.unwrap_err().to_string();
    assert!(refused.contains("n3") && refused.contains("n2"), "{refused}");
    client.put("k", "w").await.unwrap();
    client.close().await;
    cluster.stop().await;
}

/// Both sides reject a node whose directory belongs to another cluster.
#[tokio::test(flavor = "multi_thread")]
async fn placement_node_of_another_cluster_is_refused() {
    let (one, other) = (Cluster::start(1).await, Cluster::start(1).await);
    let (client, outsider) = (one.client().await, other.client().await);
    let address = other.servers[0].as_ref().unwrap().address();
    // Adding the node by address gives it no replicas, because it does not know this cluster.
    let node = client.admin().add_node(&address).await.unwrap();
    client.put("k", "v").await.unwrap();
    outsider.put("k", "w").await.unwrap();
    let info = client.admin().cluster().await.unwrap();
    assert_eq!(info.placement.replicas(ShardId::new(0)).unwrap().now, [id(1)]);
    client.admin().remove_node(node).await.unwrap();
    let is_gone = move |info: &ClusterInfo| !info.placement.nodes.contains_key(&node);
    tokio::time::timeout(PATIENCE, client.admin().wait_for_placement(is_gone))
        .await
        .expect("it goes")
        .unwrap();
    assert_eq!(outsider.get("k").await.unwrap().unwrap().value.as_bytes(), b"w");
    let ticket: Ticket = one.ticket().parse().unwrap();
    let text = other.ticket();
    let theirs: Ticket = text.parse().unwrap();
    let mixed = Ticket::new(ticket.cluster(), theirs.nodes().to_vec(), theirs.secret().cloned());
    let refused = Client::connect(&mixed.unwrap().to_string()).await.map(|_| ()).unwrap_err();
    assert!(refused.to_string().contains("cluster"), "{refused}");
    for client in [client, outsider] {
        client.close().await;
    }
    one.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_error_identifies_the_missing_target() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let refused = |error: Error| error.to_string();
    assert_eq!(refused(client.admin().remove_node(id(9)).await.unwrap_err()), "not found: node n9");
    let moved = client.admin().move_replica(ShardId::new(9), None, id(1)).await.unwrap_err();
    assert_eq!(refused(moved), "not found: shard s9");
    let only = refused(client.admin().remove_node(id(1)).await.unwrap_err());
    assert_eq!(only, "n1 is the only node and cannot be removed");
    client.close().await;
    cluster.stop().await;
}

fn copy_directory(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_directory(&entry.path(), &to),
            false => {
                std::fs::copy(entry.path(), &to).unwrap();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_returns_a_replica_to_a_node_that_could_not_delete_it() {
    let shard = ShardId::new(0);
    let (cluster, client) = five_nodes(1).await;
    client.put("k", "v").await.unwrap();
    let info = settled(&client).await;
    as_on_the_map(&cluster, &info).await;
    let from = (1..=5).find(|number| info.placement.hosts(id(*number), shard)).unwrap();
    let to = (1..=5).find(|number| !info.placement.hosts(id(*number), shard)).unwrap();
    let node = cluster.servers[from as usize - 1].as_ref().unwrap().node();
    let failure = || node.shard_status(shard).and_then(|status| status.failed).unwrap_or_default();

    // A file cannot be deleted or opened as a directory, even by root.
    let directory = cluster.directory(from as usize - 1).join("shard-0");
    std::fs::rename(&directory, directory.with_extension("aside")).unwrap();
    std::fs::write(&directory, "").unwrap();
    client.admin().move_replica(shard, Some(id(from)), id(to)).await.unwrap();
    settled(&client).await;
    until("the deletion fails", async || failure().contains("cannot be deleted")).await;

    client.admin().move_replica(shard, Some(id(to)), id(from)).await.unwrap();
    until("the node tries to open it", async || failure().starts_with("unavailable")).await;
    std::fs::remove_file(&directory).unwrap();
    assert!(settled(&client).await.placement.hosts(id(from), shard));
    client.close().await;
    cluster.stop().await;
}
