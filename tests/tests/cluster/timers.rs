//! Timers and TTLs that functions set: failover, restarts, rollbacks, revocation and fairness.

use std::time::Duration;

use aspen_client::tables::Allow;
use aspen_client::{
    AccessChange, Client, ErrorKind, FirstRun, KeyRange, Name, Timer, TimerFilter, Val,
};
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;

use crate::cluster::tenants::{tenant, until};

async fn start(nodes: u16, shards: u16) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(nodes, shards, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("probe", component("probe")).await.unwrap();
    (cluster, client)
}

/// Sets the timers `PREFIX{0}` and so on in one cross-shard call.
async fn arm(client: &Client, prefix: &str, count: u32, delay_ms: u64, jams: bool) {
    let names = (0..count).map(|number| Val::String(format!("{prefix}{{{number}}}")));
    let args = [Val::List(names.collect()), 1u32.into(), delay_ms.into(), jams.into()];
    client.call_cross_shard("probe", "arm", prefix, &args).await.unwrap();
}

async fn timers(client: &Client, failed: bool) -> Vec<Timer> {
    client.timers().list(TimerFilter { component: None, failed }, usize::MAX).await.unwrap()
}

/// Returns the number of runs of each timer under `prefix`.
async fn rings(client: &Client, prefix: &'static str) -> Vec<usize> {
    let items = client.scan_all(KeyRange::prefix(prefix), Default::default()).await.unwrap();
    let texts = items.iter().map(|item| String::from_utf8_lossy(item.record.value.as_bytes()));
    texts.map(|text| text.matches("ring").count()).collect()
}

/// Waits until a timer has failed, and checks the reason.
async fn fails_with(client: &Client, words: &str) {
    until("a timer fails", async || !timers(client, true).await.is_empty()).await;
    let error = timers(client, true).await.remove(0).last.unwrap().error().unwrap();
    assert!(error.contains(words), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_timers_fire_exactly_once_despite_failover() {
    let (mut cluster, client) = start(3, 2).await;
    let (args, every) = (["r".into(), 0u32.into(), false.into()], Some(Duration::from_secs(1)));
    client.timers().set("probe", "r", "ring", &args, FirstRun::After(0), every).await.unwrap();
    arm(&client, "a/", 150, 1_000, false).await;
    arm(&client, "b/", 150, 0, false).await;
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    let is_done = async || matches!(&timers(&client, false).await[..], [it] if it.runs >= 3);
    until("only the repeating timer remains", is_done).await;
    assert_eq!([rings(&client, "a/").await, rings(&client, "b/").await], [[1; 150]; 2]);
    let runs = async || timers(&client, false).await[0].runs as usize;
    let (before, ran, after) = (runs().await, rings(&client, "r").await[0], runs().await);
    assert!((before..=after).contains(&ran), "{before} {ran} {after}");
    assert!(client.timers().cancel("probe", "r").await.unwrap());
    cluster.start_node(leader).await;
    cluster.equal_digests().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_failed_timer_survives_a_restart_and_follows_its_alias() {
    let (mut cluster, client) = start(1, 2).await;
    let run =
        async |case: &str| client.call("probe", "run", "{k}", &[case.into(), "{k}".into()]).await;
    for (case, words) in [("wrong-export", "no function nothing"), ("wrong-type", "a string")] {
        let error = run(case).await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(run("ttl").await.unwrap().writes, 1);
    until("the key expires", async || client.get("{k}t").await.unwrap().is_none()).await;
    arm(&client, "a/", 1, 0, true).await;
    fails_with(&client, "panicked").await;
    let logs = client.functions().logs(None, &mut Default::default()).await.unwrap();
    assert!(logs.iter().any(|it| it.lines.concat().contains("jammed")), "{logs:?}");
    client.close().await;
    cluster.stop_node(0).await;
    cluster.start_node(0).await;

    let client = cluster.client().await;
    let probe = client.functions().upload("other", component("probe")).await.unwrap();
    client.call("other", "disarm", "{0}", &["a/{0}".into()]).await.unwrap();
    let functions = client.functions().allowing(Allow { signatures: true, ..Allow::default() });
    functions.upload("probe", component("bank")).await.unwrap();
    assert!(client.timers().retry("probe", "a/{0}").await.unwrap(), "aliases share no timers");
    fails_with(&client, "no such function").await;
    functions.set_alias("probe", probe).await.unwrap();
    client.put("a/{0}/oil", "").await.unwrap();
    assert!(client.timers().retry("probe", "a/{0}").await.unwrap());
    until("it fires", async || timers(&client, false).await.is_empty()).await;
    assert_eq!(rings(&client, "a/").await, [1, 0]);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_timers_use_the_rights_and_the_budget_of_the_call_that_set_them() {
    let (cluster, admin) = start(1, 1).await;
    let eve = tenant(&cluster, &admin, "eve", &["call:probe:arm"]).await.client;
    let change = async |change| drop(admin.admin().change_access(change).await.unwrap());
    let name = || Name::new("eve").unwrap();
    let budget = |budget| AccessChange::SetPrincipal {
        principal: name(),
        key: None,
        roles: vec![name()],
        lasts_ms: None,
        budget: Some(budget),
    };
    let allow = |it: &str| AccessChange::SetRole {
        role: name(),
        permissions: [it.parse().unwrap()].into(),
    };
    let filter = TimerFilter { component: "probe".parse().ok(), failed: false };
    for error in
        [eve.timers().list(filter, 1).await.err(), eve.timers().cancel("probe", "t").await.err()]
    {
        assert_eq!(error.unwrap().kind(), ErrorKind::PermissionDenied);
    }
    change(budget(Some(2))).await;
    arm(&eve, "e/", 200, 0, false).await;
    arm(&admin, "a/", 200, 0, false).await;
    until("later timers overtake the backlog", async || rings(&admin, "a/").await == [1; 200])
        .await;
    change(allow("call:probe:ring")).await;
    let waiting = timers(&admin, false).await.len();
    fails_with(&admin, "missing a permission").await;
    until("all have failed", async || timers(&admin, true).await.len() == waiting).await;
    change(budget(None)).await;
    change(allow("call:probe:arm")).await;
    for timer in timers(&admin, true).await {
        assert!(admin.timers().retry("probe", timer.name()).await.unwrap());
    }
    until("each fires once", async || rings(&admin, "e/").await == [1; 200]).await;
    cluster.stop().await;
}
