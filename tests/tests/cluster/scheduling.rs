//! Scheduling on real clusters: slow functions do not block other requests, and still finish.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use aspen_client::{
    Client, Error, ErrorKind, GuestFault, Key, Options, ReadAt, Transact, Val, Value, WriteOp,
};
use aspen_core::limits::SESSION_WINDOW;
use aspen_node::Timing;
use aspen_tests::cluster::{Cluster, pause};
use bytes::Bytes;
use tokio::task::JoinSet;

use crate::cluster::tenants::{tenant, until};

/// The fuel limit of infinite loops. It is low, because the tests wait for many of them.
const LOOP_FUEL: Option<u64> = Some(100_000_000);

/// The number of infinite loops kept in flight.
const LOOPS: u64 = 12;

/// The number of cheap calls to run sequentially.
const CHEAP: u64 = 40;

/// How a function is invoked.
#[derive(Clone, Copy)]
enum How {
    Call,
    Query,
    CrossShardCall,
}

/// A component with one function.
fn component(function: &str, body: &str) -> Bytes {
    let text = format!(
        r#"(component
            (core module $m (func (export "{function}") {body}))
            (core instance $i (instantiate $m))
            (func (export "{function}") (canon lift (core func $i "{function}"))))"#
    );
    wat::parse_str(text).unwrap().into()
}

async fn ask(client: &Client, how: How, name: &str, function: &str) -> Result<(), Error> {
    let consistency = ReadAt::Latest;
    match how {
        How::Call => client.call(name, function, "k", &[]).await.map(drop),
        How::CrossShardCall => client.call_cross_shard(name, function, "k", &[]).await.map(drop),
        How::Query => client.query(name, function, "k", &[], consistency).await.map(drop),
    }
}

/// The number of loops that have finished, and whether to start more loops.
#[derive(Default)]
struct Loops {
    ended: AtomicU64,
    stop: AtomicBool,
}

impl Loops {
    fn ended(&self) -> u64 {
        self.ended.load(Ordering::SeqCst)
    }

    /// Waits until more than `than` loops have finished.
    async fn more(&self, than: u64) {
        while self.ended() <= than {
            pause().await;
        }
    }
}

async fn spin(client: Client, how: How, loops: Arc<Loops>) {
    while !loops.stop.load(Ordering::SeqCst) {
        let ended = ask(&client, how, "endless", "spin").await.unwrap_err();
        assert!(matches!(ended.fault(), Some(GuestFault::OutOfFuel)));
        loops.ended.fetch_add(1, Ordering::SeqCst);
    }
}

/// Uploads the infinite loop `spin`.
async fn upload_endless(client: &Client, alias: &str) {
    client.functions().upload(alias, component("spin", "(loop (br 0))")).await.unwrap();
    client.functions().set_fuel_limit(alias, LOOP_FUEL).await.unwrap();
}

/// Runs cheap calls sequentially while one client keeps infinite loops in flight.
async fn check(how: How) {
    let cluster = Cluster::with_shards(3, 1, Timing::default()).await;
    let (client, bad) = (cluster.client().await, cluster.client().await);
    client.functions().upload("polite", component("nod", "")).await.unwrap();
    upload_endless(&bad, "endless").await;
    ask(&client, how, "polite", "nod").await.unwrap();

    let loops = Arc::<Loops>::default();
    let mut spinning = JoinSet::new();
    for _ in 0..LOOPS {
        spinning.spawn(spin(bad.clone(), how, loops.clone()));
    }
    loops.more(LOOPS).await;
    // Until now the loops had no competition, so several were admitted at once. Make one call
    // before measuring, so that those loops finish first.
    ask(&client, how, "polite", "nod").await.unwrap();
    let before = loops.ended();
    for _ in 0..CHEAP {
        ask(&client, how, "polite", "nod").await.unwrap();
    }
    // A cheap call waits for at most the loops that have already started.
    let between = loops.ended() - before;
    assert!(between <= 2 * CHEAP, "{between} loops while {CHEAP} cheap ones");

    // The loops keep making progress.
    loops.more(loops.ended() + LOOPS).await;
    loops.stop.store(true, Ordering::SeqCst);
    while let Some(ended) = spinning.join_next().await {
        ended.unwrap();
    }
    client.close().await;
    bad.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_loops_do_not_starve_cheap_calls() {
    check(How::Call).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_loops_do_not_starve_cheap_queries() {
    check(How::Query).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_loops_do_not_starve_cheap_cross_shard_calls() {
    check(How::CrossShardCall).await;
}

/// A function that runs a loop `rounds` times.
fn counter(rounds: u32) -> Bytes {
    let step = "(local.tee 0 (i32.add (local.get 0) (i32.const 1)))";
    let repeat = format!("(br_if 0 (i32.lt_u {step} (i32.const {rounds})))");
    component("count", &format!("(local i32) (loop {repeat})"))
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_put_after_a_run_of_long_calls_makes_no_call_wait() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    client.functions().upload("work", counter(8_000_000)).await.unwrap();
    let start = Instant::now();
    for _ in 0..100 {
        ask(&client, How::Call, "work", "count").await.unwrap();
    }
    client.put("other", "1").await.unwrap();
    let before = start.elapsed();
    ask(&client, How::Call, "work", "count").await.unwrap();
    assert!(start.elapsed() < 2 * before, "one call took longer than the hundred before it");
    let statistics = client.functions().statistics().await.unwrap();
    assert!(statistics[0].queue_micros.mean() > 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_only_an_administrator_raises_the_fuel_limit_of_an_alias() {
    let cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let admin = cluster.client().await;
    let client = tenant(&cluster, &admin, "team", &["deploy:*", "call:*", "query:*"]).await.client;
    let check = async |alias, fault: Option<GuestFault>| {
        for how in [How::Call, How::Query, How::CrossShardCall] {
            let error = ask(&client, how, alias, "count").await.err();
            assert_eq!(error.map(|it| it.fault().unwrap().clone()), fault, "{alias}");
        }
    };
    for alias in ["work", "other"] {
        client.functions().upload(alias, counter(200_000_000)).await.unwrap();
    }
    let limit = Some(5_000_000_000);
    let denied = client.functions().set_fuel_limit("work", limit).await.unwrap_err();
    assert_eq!(denied.kind(), ErrorKind::PermissionDenied);
    let excessive = admin.functions().set_fuel_limit("work", Some(u64::MAX)).await.unwrap_err();
    assert_eq!(excessive.kind(), ErrorKind::InvalidArgument);
    admin.functions().set_fuel_limit("work", limit).await.unwrap();
    check("work", None).await;
    check("other", Some(GuestFault::OutOfFuel)).await;
    client.functions().upload("work", counter(200_000_001)).await.unwrap();
    check("work", None).await;
    admin.functions().set_fuel_limit("work", None).await.unwrap();
    check("work", Some(GuestFault::OutOfFuel)).await;
    cluster.equal_digests().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_calls_that_become_loops_do_not_fill_the_log() {
    const CALLS: u64 = 100;
    let cluster = Cluster::start(1).await;
    // The last call waits for all the others, which can take a minute on a busy machine.
    let client = cluster.client_with(Options::default().timeout(Duration::from_secs(600))).await;
    let calls = || (0..CALLS).map(|_| ask(&client, How::Call, "work", "run"));
    client.functions().upload("work", component("run", "")).await.unwrap();
    client.functions().set_fuel_limit("work", LOOP_FUEL).await.unwrap();
    futures::future::try_join_all(calls()).await.unwrap();
    client.functions().upload("work", component("run", "(loop (br 0))")).await.unwrap();
    let faults = async || {
        let all = client.functions().statistics().await.unwrap();
        all.iter().map(|function| function.calls()).sum::<u64>() - CALLS
    };
    let put = async {
        while faults().await < 2 {
            pause().await;
        }
        client.put("other", "1").await.unwrap();
        faults().await
    };
    let (ended, before_put) = tokio::join!(futures::future::join_all(calls()), put);
    assert!(before_put < CALLS / 2, "the put waited for {before_put} loops");
    for result in ended {
        let error = result.unwrap_err();
        assert_eq!(error.fault(), Some(&GuestFault::OutOfFuel), "{error}");
    }
    assert_eq!(faults().await, CALLS);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_preempted_timers_fire_once_and_in_order() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.functions().upload("forms", aspen_tests::guests::component("forms")).await.unwrap();
    let rounds = (1..=300).map(|at| Val::U32(if at % 70 == 0 { 3_000_000 } else { 0 }));
    client
        .call("forms", "work-later", "k", &["k".into(), Val::List(rounds.collect())])
        .await
        .unwrap();
    let work = loop {
        let mut all = client.functions().statistics().await.unwrap().into_iter();
        if let Some(work) = all.find(|it| it.calls() >= 300) {
            break work;
        }
        pause().await;
    };
    assert_eq!((work.calls(), work.returned), (300, 300));
    cluster.equal_digests().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_preemption_does_not_make_an_expensive_random_branch_rarer() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    client.functions().upload("forms", aspen_tests::guests::component("forms")).await.unwrap();
    let args = ["k".into()];
    let mut drawn = 0;
    for _ in 0..2500 {
        let calls = (0..8).map(|_| client.call("forms", "draw", "k", &args));
        let results = futures::future::try_join_all(calls).await.unwrap();
        drawn += results.iter().filter(|it| it.value == Some(Val::Bool(true))).count();
    }
    // The mean is 400, and the standard deviation 20.
    assert!((280..530).contains(&drawn), "{drawn}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_backlog_of_calls_does_not_block_the_writes_of_the_same_client() {
    const CALLS: u64 = 2 * SESSION_WINDOW as u64;
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    upload_endless(&client, "endless").await;
    client.functions().upload("polite", component("nod", "")).await.unwrap();
    let loops = Arc::<Loops>::default();
    let mut spinning = JoinSet::new();
    for _ in 0..CALLS {
        spinning.spawn(spin(client.clone(), How::Call, loops.clone()));
    }
    loops.more(2).await;
    client.put("other", "1").await.unwrap();
    ask(&client, How::Call, "polite", "nod").await.unwrap();
    assert!(loops.ended() < CALLS / 8, "they waited for {} loops", loops.ended());
    spinning.shutdown().await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_long_calls_without_writes_are_flushed_so_that_recovery_skips_them() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    client.functions().upload("work", component("spin", "(loop (br 0))")).await.unwrap();
    let flushes = async || client.admin().metrics().await.remove(0).1.unwrap().activity.flushes;
    let before = flushes().await;
    until("the shard is flushed", async || {
        ask(&client, How::Call, "work", "spin").await.unwrap_err();
        flushes().await != before
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_queries_of_a_batch_have_their_own_results_and_see_earlier_writes() {
    let cluster = Cluster::with_shards(3, 2, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("probe", aspen_tests::guests::component("probe")).await.unwrap();
    let check = async |at: u32, round: u32| {
        let prefix = format!("{{{at}}}/");
        if at.is_multiple_of(5) {
            let error = client
                .query("probe", "disarm", &*prefix, &[prefix.clone().into()], ReadAt::Latest)
                .await;
            assert!(error.unwrap_err().to_string().contains(&prefix));
        } else {
            let args = [prefix.clone().into(), 1_u32.into(), false.into()];
            let reply = client.query("probe", "counters", &*prefix, &args, ReadAt::Latest).await;
            assert_eq!(reply.unwrap().value, Some(Val::List(vec![Val::U64((at * round).into())])));
        }
    };
    for round in 0..50 {
        // This commit is acknowledged while one shard still holds its locks.
        let write = |at: u32| {
            let key = Key::new(format!("{{{at}}}/0")).unwrap();
            WriteOp::set(key, Value::new(u64::from(at * round).to_le_bytes()).unwrap())
        };
        client.commit(Transact::writes((0..40).map(write))).await.unwrap();
        for _ in 0..3 {
            futures::future::join_all((0..40).map(|at| check(at, round))).await;
        }
    }
    cluster.stop().await;
}
