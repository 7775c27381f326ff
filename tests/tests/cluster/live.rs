//! Live queries in combination with expiry, deployments, access control, tables and failover.

use std::time::Duration;

use aspen_client::tables::Allow;
use aspen_client::{
    AccessChange, Client, ClientTransaction, Error, ErrorKind, Invocation, Name, ReadAt, Retention,
    Subscription, Val, ttl,
};
use aspen_node::Timing;
use aspen_protocol::ErrorReply;
use aspen_protocol::cost::{HEAVY_UNITS, SEARCH_UNITS};
use aspen_tables::guest::Operation::{Delete, Insert, Scan};
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;
use aspen_tests::tables::{self, ITEM};
use aspen_tests::typed::bank::Bank;
use futures::StreamExt;
use tokio::time::timeout;

use crate::cluster::tenants::tenant;

const PATIENCE: Duration = Duration::from_secs(60);

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    client.functions().upload("probe", component("probe")).await.unwrap();
    (cluster, client)
}

fn invocation(component: &str, function: &str, args: &[Val]) -> Invocation {
    Invocation { key: Some("{p}/".into()), ..Invocation::new(component, function, args) }
}

fn probe(case: &str) -> Invocation {
    invocation("probe", "run", &[case.into(), "{p}/".into()])
}

async fn next(subscription: &mut Subscription) -> Result<Option<Val>, Error> {
    Ok(timeout(PATIENCE, subscription.recv()).await.expect("no delivery")?.value)
}

async fn text(subscription: &mut Subscription) -> String {
    match next(subscription).await {
        Ok(Some(Val::String(text))) => text.to_string(),
        other => panic!("{other:?}"),
    }
}

async fn failure(subscription: &mut Subscription) -> ErrorKind {
    next(subscription).await.unwrap_err().kind()
}

#[tokio::test]
async fn live_query_follows_ranges_expiry_and_time_until_the_store_closes() {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open(directory.path()).await.unwrap();
    let client = store.client().clone();
    client.functions().upload("probe", component("probe")).await.unwrap();
    let [mut keys, mut slow, mut clock] =
        ["scan", "scan", "clock"].map(|case| probe(case).subscribe(&client));
    assert_eq!([text(&mut keys).await, text(&mut slow).await], ["", ""]);
    for (key, expected) in [("{p}/b", "b"), ("{p}/a", "a b"), ("{p}/c", "a b c")] {
        client.put(key, "1").await.unwrap();
        assert_eq!(text(&mut probe("scan").subscribe(&client)).await, expected);
        assert_eq!(text(&mut keys).await, expected);
    }
    assert_eq!(text(&mut slow).await, "a b c", "a slow reader skips results");
    client.put_expiring("{p}/b", "2", ttl(Duration::from_secs(1))).await.unwrap();
    assert!(text(&mut clock).await < text(&mut clock).await);
    assert_eq!(text(&mut keys).await, "a c", "an equal result is not delivered");
    store.close().await;
    assert_eq!(failure(&mut keys).await, ErrorKind::Closed);
    assert!(keys.next().await.is_none());
}

#[tokio::test]
async fn live_query_survives_function_errors_and_deployments() {
    let (cluster, client) = start().await;
    let functions = client.functions().allowing(Allow { signatures: true, ..Allow::default() });
    let bank = functions.upload("bank", component("bank")).await.unwrap();
    let mut balance = invocation("bank", "balance", &["ada".into()]).subscribe(&client);
    assert_eq!(failure(&mut balance).await, ErrorKind::FunctionError);
    let open = invocation("bank", "open", &["ada".into(), 5u64.into()]);
    assert_eq!(failure(&mut open.subscribe(&client)).await, ErrorKind::InvalidArgument);
    open.call(&client, vec![]).await.unwrap();
    assert_eq!(next(&mut balance).await.unwrap(), Some(Val::U64(5)));
    let typed = Bank::new(client.clone()).balance("ada").key("k");
    assert_eq!(typed.subscribe().next().await.unwrap().unwrap(), 5);
    let echo = functions.upload("bank", component("echo")).await.unwrap();
    assert_eq!(failure(&mut balance).await, ErrorKind::NotFound);
    functions.set_alias("bank", bank).await.unwrap();
    assert_eq!(next(&mut balance).await.unwrap(), Some(Val::U64(5)));
    functions.canary("bank", Some((echo, 100))).await.unwrap();
    assert_eq!(failure(&mut balance).await, ErrorKind::NotFound);
    functions.canary("bank", None).await.unwrap();
    assert_eq!(next(&mut balance).await.unwrap(), Some(Val::U64(5)));
    functions.remove_alias("bank").await.unwrap();
    assert_eq!(failure(&mut balance).await, ErrorKind::NotFound);
    client.admin().set_retention(Retention::NONE).await.unwrap();
    assert_eq!(failure(&mut balance).await, ErrorKind::Compacted);
    assert_eq!(failure(&mut balance).await, ErrorKind::Closed);
    cluster.stop().await;
}

#[tokio::test]
async fn principals_share_a_live_query_unless_it_reads_the_caller() {
    let (cluster, admin) = start().await;
    let ada = tenant(&cluster, &admin, "ada", &["query:probe:run"]).await.client;
    let bob = tenant(&cluster, &admin, "bob", &["query:probe:run"]).await.client;
    let both = |case| [&ada, &bob].map(|client| probe(case).subscribe(client));
    let [mut first, mut second] = both("evaluation");
    text(&mut first).await;
    assert_eq!(text(&mut second).await, text(&mut first).await);
    admin.put("{p}/a", "1").await.unwrap();
    assert_eq!(text(&mut first).await, text(&mut second).await, "both saw the same seed");
    let mut private = vec![];
    for [mut own, mut other] in ["caller", "principal", "roles"].map(both) {
        assert_ne!(text(&mut own).await, text(&mut other).await);
        private.push(own);
    }
    let (names, keys) = ("probe".parse().unwrap(), vec!["other/*".parse().unwrap()]);
    admin.admin().change_access(AccessChange::SetKeyScope { names, keys }).await.unwrap();
    admin.put("{p}/a", "2").await.unwrap();
    let error = next(&mut first).await.unwrap_err();
    assert!(error.to_string().contains("<hidden>"), "{error}");
    let principal = Name::new("ada").unwrap();
    admin.admin().change_access(AccessChange::RemovePrincipal { principal }).await.unwrap();
    for mut own in private {
        assert_eq!(failure(&mut own).await, ErrorKind::PermissionDenied);
        assert!(own.next().await.is_none());
    }
    cluster.stop().await;
}

#[tokio::test]
async fn query_is_charged_for_each_evaluation_even_if_it_is_rejected() {
    let (cluster, admin) = start().await;
    let ada = tenant(&cluster, &admin, "ada", &["query:probe:run"]).await.client;
    let key = admin.admin().access().await.unwrap().1.principals[&Name::new("ada").unwrap()].key;
    let units = async || {
        let usage = admin.admin().usage().await.remove(0).1.unwrap();
        usage.iter().find(|it| it.key == key).unwrap().units
    };
    let mut value = Invocation { cross_shard: true, ..probe("get") }.subscribe(&ada);
    text(&mut value).await;
    let before = units().await;
    admin.put("{p}/a", "1").await.unwrap();
    text(&mut value).await;
    assert!(units().await >= before + SEARCH_UNITS);
    let (before, writes) = (units().await, probe("set"));
    let error = ada.query("probe", "run", "{p}/", &writes.args, ReadAt::Latest).await.unwrap_err();
    assert!(matches!(error.reply(), Some(ErrorReply::QueryWrites { .. })), "{error}");
    assert!(units().await >= before + HEAVY_UNITS);
    assert_eq!(failure(&mut writes.subscribe(&ada)).await, ErrorKind::InvalidArgument);
    assert!(units().await >= before + 2 * HEAVY_UNITS);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn live_query_of_a_global_index_survives_failover_and_migration() {
    // With four nodes, each node lacks a replica of one shard.
    let mut cluster = Cluster::with_shards(4, 4, Timing::default()).await;
    let client = cluster.client().await;
    let upload = async |version| {
        let component = tables::component(&tables::schema(version, &["by_code"]));
        client.functions().upload(ITEM, component).await.unwrap();
    };
    upload(1).await;
    let mut scan =
        invocation(ITEM, "execute", &tables::args(Scan, tables::scan("by_code", vec![7.into()])));
    let mut keys = (0..).map(|number| format!("k{number}").into_bytes());
    scan.key = keys.find(|key| client.router().shard(key).get() == 0);
    let mut rows = scan.subscribe(&client);
    let empty = next(&mut rows).await.unwrap();
    for id in 0..8 {
        if id == 6 {
            cluster.stop_node(cluster.leader().await).await;
        }
        let row = tables::row(id, &format!("color{id}"), Some(7), 1);
        tables::execute(&client, id, Insert, row).await.unwrap();
        let found = tables::output(next(&mut rows).await.unwrap()).to_string();
        assert!(found.contains(&format!("color{id}")), "{found}");
        if id == 4 {
            upload(2).await;
        }
        tables::execute(&client, id, Delete, tables::key(id)).await.unwrap();
        while next(&mut rows).await.unwrap() != empty {
            assert_eq!(id, 4, "only a migration changes the encoding of a row");
        }
    }
    cluster.stop().await;
}

/// An embedded store serves a query in the caller's task, so the test can suspend the query.
#[tokio::test]
async fn snapshot_query_restarts_after_a_write_that_cannot_be_undone() {
    /// More than a node runs at once.
    const QUERIES_MAX: usize = 256;
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open(directory.path()).await.unwrap();
    let client = store.client().clone();
    client.functions().upload("probe", component("probe")).await.unwrap();
    let (args, large) = ([1u32.into(), false.into()], vec![0; 900 << 10]);
    let count = |at| Box::pin(client.query_cross_shard("probe", "count", "k", &args, at));
    let overwrite = async |mut all: ClientTransaction| {
        for key in ["a", "b", "c", "d", "e"] {
            client.put(key, &large).await.unwrap();
            all = all.delete(key);
        }
        all.commit().await.unwrap();
    };
    overwrite(client.transaction().put("flight/0", "")).await;
    let earlier = ReadAt::Time(client.watermark(..).await.unwrap().time);
    overwrite(client.transaction().put("flight/0", "")).await;
    let error = count(earlier).await.unwrap_err();
    assert!(matches!(error.reply(), Some(ErrorReply::ValueNotKept { .. })), "{error}");

    // These queries keep their turns until they are polled again, so the last one has to wait with
    // the snapshot that it has taken.
    let mut queries = Vec::from_iter((0..QUERIES_MAX).map(|_| count(ReadAt::Latest)));
    for query in &mut queries {
        let _ = futures::poll!(query.as_mut());
    }
    let last = queries.pop().unwrap();
    overwrite(client.transaction().delete("flight/0")).await;
    drop(queries);
    assert_eq!(last.await.unwrap().value, Some(Val::U32(0)), "the query has not restarted");
    store.close().await;
}
