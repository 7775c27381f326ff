//! Queries and dry runs on real clusters: functions read the state without changing it.

use std::time::Duration;

use aspen_client::{Client, Error, ErrorKind, ReadAt, Refusal, Val, WriteOp};
use aspen_core::ids::ShardId;
use aspen_core::placement::ShardRouter;
use aspen_node::Timing;
use aspen_protocol::ErrorReply;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;

const SHARDS: u16 = 2;

/// An account whose key is on this shard.
fn account(shard: u16) -> String {
    let router = ShardRouter::new(SHARDS).unwrap();
    let mut names = (0..).map(|n| format!("a{n}"));
    let is_there = |name: &String| router.shard(home(name).as_bytes()) == ShardId::new(shard);
    names.find(is_there).unwrap()
}

fn home(name: &str) -> String {
    format!("account/{name}")
}

/// Starts three nodes and opens accounts with 100 cents each: `ada` and `ben`, which share a tag,
/// and one separate account on each shard.
async fn bank() -> (Cluster, Client) {
    let cluster = Cluster::with_shards(3, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("bank", component("bank")).await.unwrap();
    for name in ["{t}ada", "{t}ben", &account(0), &account(1)] {
        client.call("bank", "open", home(name), &[name.into(), 100u64.into()]).await.unwrap();
    }
    (cluster, client)
}

async fn balance(client: &Client, name: &str, consistency: ReadAt) -> Result<u64, Error> {
    let reply = client.query("bank", "balance", home(name), &[name.into()], consistency).await?;
    let Some(Val::U64(cents)) = reply.value else { panic!("{:?}", reply.value) };
    Ok(cents)
}

/// Returns the total number of entries applied across all replicas.
async fn entries(cluster: &Cluster, client: &Client) -> u64 {
    let status = client.admin().status().await;
    assert_eq!(status.len(), cluster.servers.len());
    let shards = status.iter().flat_map(|node| &node.1.as_ref().unwrap().shards);
    shards.map(|shard| shard.last.get()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_query_sees_earlier_writes_and_appends_no_entry() {
    let (cluster, client) = bank().await;
    let transfer = [Val::from("{t}ada"), "{t}ben".into(), 30u64.into()];
    for moved in 1..=3 {
        client.call("bank", "transfer", home("{t}ada"), &transfer).await.unwrap();
        let left = balance(&client, "{t}ada", ReadAt::Latest).await.unwrap();
        assert_eq!(left, 100 - moved * 30);
    }
    let before = entries(&cluster, &client).await;
    for _ in 0..20 {
        let has = balance(&client, "{t}ben", ReadAt::Latest).await.unwrap();
        assert_eq!(has, 190);
        // Any replica may respond, but only within the staleness bound.
        let has = balance(&client, "{t}ben", ReadAt::Stale(Duration::from_secs(60))).await.unwrap();
        assert!([100, 130, 160, 190].contains(&has), "{has}");
    }
    // The 40 queries must not add log entries. Allow some slack, because an election adds an entry
    // on each replica.
    assert!(entries(&cluster, &client).await - before < 20);

    let lean = balance(&client, "nobody", ReadAt::Latest).await.unwrap_err();
    assert!(matches!(lean.payload(), Some(Val::String(_))), "{lean}");
    let writes = [Val::from("{t}ben"), "{t}ada".into(), 30u64.into()];
    let linearizable = ReadAt::Latest;
    let query = client.query("bank", "transfer", home("{t}ben"), &writes, linearizable).await;
    let Some(ErrorReply::QueryWrites { key }) = query.as_ref().unwrap_err().reply().cloned() else {
        panic!("{query:?}")
    };
    assert_eq!(key.to_string(), home("{t}ada"), "the first in order of keys");
    let none = client.query("bank", "nothing", "k", &[], linearizable).await.unwrap_err();
    assert!(matches!(none.refusal(), Some(Refusal::FunctionUnknown)), "{none}");
    let none = client.query("none", "nothing", "k", &[], linearizable).await.unwrap_err();
    assert!(matches!(none.refusal(), Some(Refusal::ComponentUnknown)), "{none}");
    let (near, far) = (account(0), account(1));
    let args = [Val::from(far.as_str())];
    let foreign = client.query("bank", "balance", home(&near), &args, linearizable).await;
    assert_eq!(foreign.unwrap().value, Some(Val::U64(100)), "the query escalates");
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_dry_run_matches_the_real_call() {
    let (cluster, client) = bank().await;
    let args = [Val::from("{t}ada"), "{t}ben".into(), 30u64.into()];
    let tried = client.dry_run("bank", "transfer", home("{t}ada"), &args).await.unwrap();
    for name in ["{t}ada", "{t}ben"] {
        assert_eq!(client.get(home(name)).await.unwrap().unwrap().version.get(), 1);
    }
    let reads: Vec<_> =
        tried.effects.reads.iter().map(|(key, n)| (key.to_string(), n.get())).collect();
    assert_eq!(reads, [(home("{t}ada"), 1), (home("{t}ben"), 1)]);
    assert_eq!((tried.effects.more_reads, tried.effects.log.len()), (0, 0));
    let trial = tried.reply.unwrap();
    let done = client.call("bank", "transfer", home("{t}ada"), &args).await.unwrap();
    assert_eq!(done, trial, "result, fuel, writes and revision");
    for write in &tried.effects.writes {
        let WriteOp::Set { key, value, .. } = write else { panic!("{write:?}") };
        let record = client.get(key.as_bytes()).await.unwrap().unwrap();
        assert_eq!((&record.value, record.version.get()), (value, 2), "{key}");
        assert_eq!(record.mod_revision, trial.revision);
    }
    let args = [Val::from("{t}ada"), "{t}ben".into(), 1000u64.into()];
    let tried = client.dry_run("bank", "transfer", home("{t}ada"), &args).await.unwrap();
    assert!(
        tried.reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::FunctionError),
        "{:?}",
        tried.reply
    );
    assert_eq!((tried.effects.reads.len(), tried.effects.writes.len()), (1, 0));
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_query_never_misses_an_acknowledged_cross_shard_transaction() {
    let (cluster, client) = bank().await;
    let [a, b] = [0, 1].map(account);
    let args = [Val::from(a.as_str()), b.as_str().into(), 1u64.into()];
    for moved in 1..=60u64 {
        // The call returns as soon as the commit is decided, so the locked keys on one shard still
        // have their old values.
        client.call_cross_shard("bank", "transfer", home(&a), &args).await.unwrap();
        let linearizable = ReadAt::Latest;
        let both = (balance(&client, &a, linearizable), balance(&client, &b, linearizable));
        let (left, has) = tokio::join!(both.0, both.1);
        assert_eq!((left.unwrap(), has.unwrap()), (100 - moved, 100 + moved));
    }
    client.close().await;
    cluster.stop().await;
}
