//! Tests clients with limited permissions, and the effects of revocation, on real clusters.

use std::time::{Duration, Instant};

use aspen_client::{
    AccessChange, Client, ConsumerOptions, Error, ErrorKind, Expectation, KeyRange, Options,
    ReadAt, ScanOptions, Secret, Ticket, WatchFrom, WatchOptions, ttl,
};
use aspen_core::ids::{Caller, Name, NodeId};
use aspen_node::Timing;
use aspen_protocol::ErrorReply;
use aspen_tests::cluster::Cluster;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub fn role(permissions: &[&str]) -> AccessChange {
    let permissions = permissions.iter().map(|text| text.parse().unwrap()).collect();
    AccessChange::SetRole { role: name("app"), permissions }
}

/// A client whose key has the role `app`.
pub async fn app(cluster: &Cluster, admin: &Client) -> (Client, Ticket) {
    let secret = Secret::generate();
    let (principal, key) = (name("app"), Some(Caller::new(*secret.public().as_bytes())));
    let roles = vec![name("app")];
    let add = AccessChange::SetPrincipal { principal, key, roles, lasts_ms: None, budget: None };
    assert_eq!(admin.admin().change_access(add).await.unwrap(), []);
    let whole: Ticket = cluster.ticket().parse().unwrap();
    let ticket = Ticket::new(whole.cluster(), whole.nodes().to_vec(), Some(secret)).unwrap();
    (Client::connect_with(&ticket, Options::default()).await.unwrap(), ticket)
}

fn needs(error: Error) -> String {
    match error.reply() {
        Some(ErrorReply::Denied { needs }) => needs.to_string(),
        _ => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_client_is_restricted_to_its_key_scope() {
    let cluster = Cluster::with_shards(3, 3, Timing::default()).await;
    let admin = cluster.client().await;
    let consumer = ["read:{consumer/worker}*", "write:{consumer/worker}*"];
    let permissions = ["read:app/*", "write:app/*", consumer[0], consumer[1]];
    admin.admin().change_access(role(&permissions)).await.unwrap();
    let (client, _) = app(&cluster, &admin).await;

    // Cover a read of all shards, a single-shard read, a historical read and a stale read.
    for number in 0..20 {
        client.put(format!("app/{number}"), "1").await.unwrap();
    }
    let range = || KeyRange::prefix("app/");
    let consistent = ScanOptions::default().at(ReadAt::Snapshot);
    assert_eq!(client.scan_all(range(), consistent).await.unwrap().len(), 20);
    client.get_many(["app/1"], ReadAt::Stale(Duration::from_secs(60))).await.unwrap();
    let across = client.transaction().expect("app/1", Expectation::from(1u64)).put("app/2", "2");
    across.put("app/3", "2").commit().await.unwrap();
    client.put_expiring("app/4", "2", ttl(Duration::from_secs(60))).await.unwrap();
    let lease = client.leases().grant("app/5", Duration::from_secs(60)).await.unwrap();
    client.put_expiring("app/5", "2", lease.into()).await.unwrap();
    client.leases().keep_alive(lease).await.unwrap();
    assert_eq!(client.leases().get(lease).await.unwrap().unwrap().keys.len(), 1);
    let options = ConsumerOptions::default().from(WatchFrom::Start);
    let mut consumer = client.consumer("worker", range(), options).unwrap();
    let reported = consumer.recv().await.unwrap();
    assert!(reported.changes.iter().all(|change| change.key.as_bytes().starts_with(b"app/")));
    consumer.commit(client.transaction()).await.unwrap();
    consumer.close().await;

    assert_eq!(needs(client.get("other").await.unwrap_err()), "read:other");
    assert_eq!(
        needs(client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap_err()),
        "read"
    );
    assert_eq!(needs(client.put("other", "1").await.unwrap_err()), "write:other");
    let foreign = admin.leases().grant("app/5", Duration::from_secs(60)).await.unwrap();
    let refused = client.leases().revoke(foreign).await.unwrap_err().to_string();
    assert!(refused.contains("belongs to another principal"), "{refused}");
    client.leases().revoke(lease).await.unwrap();
    assert!(client.get("app/5").await.unwrap().is_none());
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_removed_principal_is_rejected_by_every_node() {
    let mut cluster = Cluster::start(3).await;
    let admin = cluster.client().await;
    admin.admin().change_access(role(&["read"])).await.unwrap();
    let (client, ticket) = app(&cluster, &admin).await;
    let mut watch = client.watch(KeyRange::all(), WatchOptions::default()).await.unwrap();
    let waits = tokio::spawn(async move { watch.recv().await.map(|_| ()) });
    // An offline node learns of the change when it restarts.
    cluster.stop_node(2).await;
    let started = Instant::now();
    let unresponsive =
        admin.admin().change_access(AccessChange::RemovePrincipal { principal: name("app") }).await;
    assert_eq!(unresponsive.unwrap(), [NodeId::new(3)]);
    assert!(started.elapsed() >= Duration::from_secs(11), "the grace period of a partitioned node");
    let ended = tokio::time::timeout(Duration::from_secs(20), waits).await.expect("the watch ends");
    assert!(ended.unwrap().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied));
    cluster.start_node(2).await;
    let options = Options::default().timeout(Duration::from_secs(3));
    // Until the node learns of the change, it still returns addresses and its own status.
    if let Ok(again) = Client::connect_with(&ticket, options).await {
        assert!(again.get("a").await.is_err(), "no node serves the key");
    }
    admin.put("a", "1").await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_quorum_serves_status_but_no_data_to_an_operator() {
    let mut cluster = Cluster::start(3).await;
    let admin = cluster.client().await;
    admin.admin().change_access(role(&["observe", "read"])).await.unwrap();
    let (_, ticket) = app(&cluster, &admin).await;
    let limit = Duration::from_secs(3);
    let client = Client::connect_with(&ticket, Options::default().timeout(limit)).await.unwrap();
    admin.put("a", "1").await.unwrap();
    cluster.stop_node(0).await;
    cluster.stop_node(1).await;
    // After this delay, the node can no longer be sure that the permissions are still valid.
    tokio::time::sleep(Duration::from_secs(11)).await;
    let status = client.admin().status().await;
    assert_eq!(status.iter().filter(|(_, status)| status.is_ok()).count(), 1);
    let error = client
        .get_many(["a"], ReadAt::Stale(Duration::from_secs(60)))
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("this node cannot reach a quorum"), "{error}");
    cluster.start_node(0).await;
    assert!(client.get("a").await.unwrap().is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_watch_delivers_nothing_after_its_principal_loses_access() {
    let cluster = Cluster::start(1).await;
    let admin = cluster.client().await;
    admin.admin().change_access(role(&["read"])).await.unwrap();
    let (client, _) = app(&cluster, &admin).await;
    let mut watch = client.watch(KeyRange::all(), WatchOptions::default()).await.unwrap();
    let waits = tokio::spawn(async move { watch.recv().await.map(|_| ()) });
    let (principal, lasts_ms) = (name("app"), Some(Some(300)));
    let ends =
        AccessChange::SetPrincipal { principal, key: None, roles: vec![], lasts_ms, budget: None };
    admin.admin().change_access(ends).await.unwrap();
    tokio::time::sleep(Duration::from_millis(400)).await;
    admin.put("secret", "1").await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(20), waits).await.expect("the watch ends");
    assert!(ended.unwrap().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied));
    cluster.stop().await;
}
