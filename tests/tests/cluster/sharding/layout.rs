//! Requests that name the wrong shard layout or the wrong shard.

use aspen_client::{Client, KeyRange};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::Call;
use aspen_core::ids::{LayoutId, RequestId, ShardId};
use aspen_core::key::{Key, Value};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Read, Transact, WriteOp};
use aspen_net::{Handler, Purpose};
use aspen_node::{NodeHandler, Timing};
use aspen_protocol::{ChangesRequest, ErrorReply, Request, Response, ScanRequest, Timed};
use aspen_tests::cluster::{Cluster, from_node};

use crate::cluster::clients::about_keys;

const SHARD: ShardId = ShardId::new(0);
const CURRENT: LayoutId = LayoutId::FIRST;
const OTHER: LayoutId = LayoutId::new(1);

/// Starts a node with two shards, and returns a key of each. Each key is a complete tag.
async fn start() -> (Cluster, Client, [Key; 2]) {
    let cluster = Cluster::with_shards(1, 2, Timing::default()).await;
    let client = cluster.client().await;
    let keys = [0, 1].map(|shard| {
        let mut keys = (0..).map(|number| Key::new(format!("{{{number}}}")).unwrap());
        keys.find(|key| client.router().shard(key.as_bytes()).get() == shard).unwrap()
    });
    for key in &keys {
        client.put(key.as_bytes(), "first").await.unwrap();
    }
    (cluster, client, keys)
}

async fn ask(cluster: &Cluster, layout: LayoutId, message: &Request) -> Response {
    let server = cluster.servers[0].as_ref().unwrap();
    let body = encode(&Timed { time: Default::default(), layout, message });
    let handler = NodeHandler(server.node().clone());
    from_node(&handler.handle(server.address().id.into(), Purpose::Client, body).await)
}

async fn write(cluster: &Cluster, layout: LayoutId, request: &Request) -> Outcome {
    match ask(cluster, layout, request).await {
        Response::Outcome(outcome) => decode(&outcome).unwrap(),
        other => panic!("{request:?}: {other:?}"),
    }
}

#[tokio::test]
async fn every_read_checks_its_layout_and_its_shard() {
    let (cluster, _, [own, foreign]) = start().await;
    let (shard, consistency) = (ShardId::new(1), Default::default());
    let wrong_shard = Response::Error(ErrorReply::WrongShard { shard });
    for mut read in about_keys().into_iter().filter(|it| !it.is_mutation() && it.shard().is_some())
    {
        let wrong_layout = Response::Error(ErrorReply::WrongLayout { current: CURRENT });
        assert_eq!(ask(&cluster, OTHER, &read).await, wrong_layout, "{read:?}");
        match &mut read {
            Request::Get { keys, .. } => *keys = vec![own.clone(), foreign.clone()],
            Request::LeaseOfKey { key, .. } => *key = foreign.clone(),
            Request::Scan(ScanRequest { range, .. })
            | Request::Changes(ChangesRequest { range, .. })
            | Request::OpenView { range, .. }
            | Request::OpenHistorical { range, .. }
            | Request::Watermark { range, .. } => {
                *range = KeyRange::prefix(foreign.as_bytes().to_vec())
            }
            Request::Query(query)
            | Request::QueryHistorical { query, .. }
            | Request::Subscribe { query, .. } => query.call.key = foreign.clone(),
            _ => continue,
        }
        let refused = Outcome::Refused(Refusal::WrongShard { shard });
        match ask(&cluster, CURRENT, &read).await {
            Response::Query(reply) => assert_eq!(reply.outcome, refused),
            Response::Live(update) => assert_eq!(update.reply.unwrap().outcome, refused),
            response => assert_eq!(response, wrong_shard, "{read:?}"),
        }
    }
    let reads = vec![Read::key(foreign, &None)];
    let validate = Request::Get { shard: SHARD, keys: vec![own], reads, consistency };
    assert_eq!(ask(&cluster, CURRENT, &validate).await, wrong_shard);
    assert!(matches!(ask(&cluster, OTHER, &Request::Cluster).await, Response::Cluster(_)));
    cluster.stop().await;
}

#[tokio::test]
async fn retried_write_keeps_its_outcome_under_any_layout() {
    let (cluster, client, keys) = start().await;
    let open = Request::Write { shard: SHARD, request: None, command: Command::OpenSession };
    let opened = write(&cluster, OTHER, &open).await;
    let Outcome::SessionOpened { session } = opened else { panic!("{opened:?}") };
    let id = |sequence| RequestId { session, sequence, acknowledged: 0 };
    let sets = keys.clone().map(|key| WriteOp::set(key, Value::try_from("v").unwrap()));
    let command = Command::Transact(Transact::writes([sets[0].clone()]));
    let call =
        Call::new(keys[0].clone(), "absent".parse().unwrap(), "f".into(), Default::default());
    let requests = [
        Request::Write { shard: SHARD, request: Some(id(1)), command },
        Request::CrossShard {
            shard: SHARD,
            request: id(3),
            transact: Transact::writes(sets),
            payer: Default::default(),
        },
        Request::CrossShardCall { shard: SHARD, request: id(5), call },
    ];
    let refused = Outcome::Refused(Refusal::WrongLayout { current: CURRENT });
    for (mut request, next) in requests.into_iter().zip([2, 4, 6]) {
        let outcome = write(&cluster, CURRENT, &request).await;
        assert_ne!(outcome, refused);
        assert_eq!(write(&cluster, OTHER, &request).await, outcome);
        request.set_id(id(next));
        assert_eq!(write(&cluster, OTHER, &request).await, refused);
        assert_eq!(write(&cluster, CURRENT, &request).await, refused);
    }
    for (key, version) in keys.iter().zip([3, 2]) {
        assert_eq!(client.get(key.as_bytes()).await.unwrap().unwrap().version.get(), version);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn scan_of_all_shards_may_end_within_one_tag() {
    let (cluster, client, _) = start().await;
    // Each value fills a page.
    for key in ["a{t}1", "a{t}2"] {
        client.put(key, vec![0; 600 << 10]).await.unwrap();
    }
    assert_eq!(client.scan_all("a".."a{t}3", Default::default()).await.unwrap().len(), 2);
    let scanned = client.transact(|t| async move { t.scan("a".."a{t}3", None).await });
    assert_eq!(scanned.await.unwrap().value.len(), 2);
    cluster.stop().await;
}

#[tokio::test]
async fn node_with_an_edited_shard_count_does_not_start() {
    let (mut cluster, ..) = start().await;
    cluster.stop_node(0).await;
    let path = cluster.directory(0).join("node.json");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace(r#""shards": 2"#, r#""shards": 1"#)).unwrap();
    let error = cluster.try_start_node(0).await.err().unwrap().to_string();
    assert!(error.contains("the cluster was created with 2"), "{error}");
}
