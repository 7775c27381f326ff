//! Tests clients with limited permissions, and the effects of revocation, on real clusters.

use std::time::{Duration, Instant};

use aspen_client::{
    AccessChange, Client, ConsumerOptions, Expectation, KeyRange, Options, RequestError,
    ScanOptions, Secret, Ticket, WatchFrom, WatchOptions, WriteError, after, stale,
};
use aspen_core::ids::{Caller, Name, NodeId};
use aspen_core::protocol::ErrorReply;
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn role(permissions: &[&str]) -> AccessChange {
    let permissions = permissions.iter().map(|text| text.parse().unwrap()).collect();
    AccessChange::SetRole { role: name("app"), permissions }
}

/// A client whose key has the role `app`.
async fn app(cluster: &Cluster, admin: &Client) -> (Client, Ticket) {
    let secret = Secret::generate();
    let (principal, key) = (name("app"), Some(Caller::new(*secret.public().as_bytes())));
    let roles = vec![name("app")];
    let add = AccessChange::SetPrincipal { principal, key, roles, lasts_ms: None, budget: None };
    assert_eq!(admin.change_access(add).await.unwrap(), []);
    let whole: Ticket = cluster.ticket().parse().unwrap();
    let ticket = Ticket::new(whole.cluster(), whole.nodes().to_vec(), Some(secret)).unwrap();
    (Client::connect_with(&ticket, Options::default()).await.unwrap(), ticket)
}

fn needs(error: RequestError) -> String {
    match error {
        RequestError::Refused { refused: ErrorReply::Denied { needs } } => needs.to_string(),
        other => panic!("{other}"),
    }
}

fn write_needs(error: WriteError) -> String {
    match error {
        WriteError::Request { source } => needs(source),
        other => panic!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_client_does_everything_within_its_keys_and_nothing_beyond() {
    let cluster = Cluster::with_shards(3, 3, Timing::default()).await;
    let admin = cluster.client().await;
    let consumer = ["read:{consumer/worker}*", "write:{consumer/worker}*"];
    let permissions = ["read:app/*", "write:app/*", consumer[0], consumer[1]];
    admin.change_access(role(&permissions)).await.unwrap();
    let (client, _) = app(&cluster, &admin).await;

    // All shards, one shard, a historical read and a stale read.
    for number in 0..20 {
        client.put(format!("app/{number}"), "1").await.unwrap();
    }
    let range = || KeyRange::prefix("app/");
    let consistent = ScanOptions { snapshot: true, ..ScanOptions::default() };
    assert_eq!(client.scan(range(), consistent).await.unwrap().len(), 20);
    client.read(["app/1"], stale(Duration::from_secs(60))).await.unwrap();
    let across = client.transaction().read("app/1", Expectation::from(1u64)).write("app/2", "2");
    across.write("app/3", "2").commit().await.unwrap();
    client.put_expiring("app/4", "2", after(Duration::from_secs(60))).await.unwrap();
    let lease = client.grant_lease("app/5", Duration::from_secs(60)).await.unwrap();
    client.put_expiring("app/5", "2", lease.into()).await.unwrap();
    client.keep_alive(lease).await.unwrap();
    assert_eq!(client.lease(lease).await.unwrap().unwrap().keys.len(), 1);
    let options = ConsumerOptions { from: WatchFrom::Start, ..ConsumerOptions::default() };
    let mut consumer = client.consumer("worker", range(), options).unwrap();
    let reported = consumer.next().await.unwrap();
    assert!(reported.changes.iter().all(|change| change.key.as_bytes().starts_with(b"app/")));
    consumer.commit(client.transaction()).await.unwrap();
    consumer.close().await;

    assert_eq!(needs(client.get("other").await.unwrap_err()), "read:other");
    assert_eq!(
        needs(client.scan(KeyRange::all(), ScanOptions::default()).await.unwrap_err()),
        "read"
    );
    assert_eq!(write_needs(client.put("other", "1").await.unwrap_err()), "write:other");
    let foreign = admin.grant_lease("app/5", Duration::from_secs(60)).await.unwrap();
    let refused = client.revoke_lease(foreign).await.unwrap_err().to_string();
    assert!(refused.contains("belongs to another principal"), "{refused}");
    client.revoke_lease(lease).await.unwrap();
    assert!(client.get("app/5").await.unwrap().is_none());
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_client_without_its_principal_is_gone_from_every_node() {
    let mut cluster = Cluster::start(3).await;
    let admin = cluster.client().await;
    admin.change_access(role(&["read"])).await.unwrap();
    let (client, ticket) = app(&cluster, &admin).await;
    let mut watch = client.watch(KeyRange::all(), WatchOptions::default()).await.unwrap();
    let waits = tokio::spawn(async move { watch.next().await.map(|_| ()) });
    // An offline node learns of the change when it restarts.
    cluster.stop_node(2).await;
    let begun = Instant::now();
    let silent =
        admin.change_access(AccessChange::RemovePrincipal { principal: name("app") }).await;
    assert_eq!(silent.unwrap(), [NodeId::new(3)]);
    assert!(
        begun.elapsed() >= Duration::from_secs(11),
        "as long as a node that is cut off may go on"
    );
    let ended = tokio::time::timeout(Duration::from_secs(20), waits).await.expect("the watch ends");
    assert!(matches!(ended.unwrap(), Err(RequestError::Denied { .. })));
    cluster.start_node(2).await;
    let options = Options { limit: Duration::from_secs(3), ..Options::default() };
    // Until the node learns of the change, it still returns addresses and its own status.
    if let Ok(again) = Client::connect_with(&ticket, options).await {
        assert!(again.get("a").await.is_err(), "no node serves the key");
    }
    admin.put("a", "1").await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_majority_still_reports_an_operator_its_state_and_no_data() {
    let mut cluster = Cluster::start(3).await;
    let admin = cluster.client().await;
    admin.change_access(role(&["observe", "read"])).await.unwrap();
    let (_, ticket) = app(&cluster, &admin).await;
    let limit = Duration::from_secs(3);
    let client =
        Client::connect_with(&ticket, Options { limit, ..Options::default() }).await.unwrap();
    admin.put("a", "1").await.unwrap();
    cluster.stop_node(0).await;
    cluster.stop_node(1).await;
    // By then the node cannot know whether the permissions are still valid.
    tokio::time::sleep(Duration::from_secs(11)).await;
    let status = client.status().await;
    assert_eq!(status.iter().filter(|(_, status)| status.is_ok()).count(), 1);
    let error = client.read(["a"], stale(Duration::from_secs(60))).await.unwrap_err().to_string();
    assert!(error.contains("a majority of the nodes must run"), "{error}");
    cluster.start_node(0).await;
    assert!(client.get("a").await.unwrap().is_some());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_watch_reports_nothing_after_its_principal_is_over() {
    let cluster = Cluster::start(1).await;
    let admin = cluster.client().await;
    admin.change_access(role(&["read"])).await.unwrap();
    let (client, _) = app(&cluster, &admin).await;
    let mut watch = client.watch(KeyRange::all(), WatchOptions::default()).await.unwrap();
    let waits = tokio::spawn(async move { watch.next().await.map(|_| ()) });
    let (principal, lasts_ms) = (name("app"), Some(Some(300)));
    let ends =
        AccessChange::SetPrincipal { principal, key: None, roles: vec![], lasts_ms, budget: None };
    admin.change_access(ends).await.unwrap();
    tokio::time::sleep(Duration::from_millis(400)).await;
    admin.put("secret", "1").await.unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(20), waits).await.expect("the watch ends");
    assert!(ended.unwrap().is_err_and(|error| error.is_denied()));
    cluster.stop().await;
}
