//! The shard count affects a function's speed, but not its result or whether it works.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Instant;

use aspen_client::{Client, Error, ErrorKind, Invocation, Refusal, Val, WatchFrom, WatchOptions};
use aspen_core::change::Cause;
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::NAME_BYTES_MAX;
use aspen_core::state::{QuotaLimit, TimerState};
use aspen_core::transaction::{Expectation, Read};
use aspen_node::Timing;
use aspen_tests::cluster::{Cluster, pause};
use aspen_tests::guests::component;
use futures::future::{join, join_all};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

// Operations of `run` in tests/guests/crossing.
const GET: u32 = 0;
const ADD: u32 = 1;
const ADD_INDIRECT: u32 = 7;
const READ_GLOBAL_INDEX: u32 = 10;
const GET_FARE: u32 = 12;
const FAIL: u32 = 14;
const READ_MANY: u32 = 15;
const GET_REVISION: u32 = 16;

/// Each shard has one replica, so with several nodes, functions are suspended for their reads.
async fn start(nodes: u16, shards: u16) -> (Cluster, Client) {
    let cluster = Cluster::with_replicas(nodes, shards, 1, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("app", component("crossing")).await.unwrap();
    (cluster, client)
}

fn program(home: u32, steps: &[[u32; 3]]) -> [Val; 2] {
    let steps = steps.iter().map(|step| Val::Tuple(step.map(Val::U32).into()));
    [home.into(), Val::List(steps.collect())]
}

async fn run(client: &Client, home: u32, steps: &[[u32; 3]]) -> Result<Vec<u64>, Error> {
    let reply = client.invoke("app", "run", &program(home, steps)).await?;
    let Some(Val::List(seen)) = reply.value else { panic!("{reply:?}") };
    Ok(seen.into_iter().map(number).collect())
}

async fn call(client: &Client, function: &str, args: &[u32]) -> u64 {
    let args = Vec::from_iter(args.iter().copied().map(Val::U32));
    client.invoke("app", function, &args).await.unwrap().value.map_or(0, number)
}

fn number(value: Val) -> u64 {
    match value {
        Val::U32(number) => number.into(),
        Val::U64(number) => number,
        other => panic!("{other:?}"),
    }
}

/// Returns a tag that is not on the shard of tag 0.
fn far(client: &Client) -> u32 {
    let shard = |tag: &u32| client.router().shard(tag.to_string().as_bytes());
    (1..).find(|tag| shard(tag) != shard(&0)).unwrap()
}

/// Returns the precondition that key 0 of a tag does not exist.
fn absent(tag: u32) -> Vec<Read> {
    let key = Key::try_from(format!("k/{{{tag}}}/0").as_str()).unwrap();
    vec![Read::key(key, Expectation::Absent)]
}

#[tokio::test(flavor = "multi_thread")]
async fn random_programs_have_the_same_results_errors_and_fuel_on_any_shard_count() {
    let mut random = TestRunner::deterministic();
    let mut pick = |count: u32| (0..count).new_tree(&mut random).unwrap().current();
    let mut programs = vec![];
    for _ in 0..250 {
        let home = pick(8);
        let is_local = pick(3) == 0;
        let steps = Vec::from_iter((0..=pick(6)).map(|_| {
            let tag = if is_local && pick(8) > 0 { home } else { pick(8) };
            [if pick(4) == 0 { ADD } else { pick(FAIL + 1) }, tag, pick(6)]
        }));
        let function = if is_local { "run-local" } else { "run" };
        programs.push((Invocation::new("app", function, program(home, &steps)), pick(6) == 0));
    }
    for (function, count) in [("run", 1), ("run", 6), ("run-local", 6)] {
        let steps = [[READ_MANY, 0, count], [ADD, u32::from(function == "run"), 0]];
        programs.push((Invocation::new("app", function, program(0, &steps)), false));
    }
    let mut expected = vec![];
    for (nodes, shards) in [(1, 1), (2, 3), (1, 40)] {
        let (cluster, client) = start(nodes, shards).await;
        for (at, (program, is_dry)) in programs.iter().enumerate() {
            let reply = if *is_dry {
                program.dry_run(&client).await.unwrap().reply
            } else {
                program.call(&client, vec![]).await
            };
            let seen = reply.map(|it| (it.value, it.fuel, it.writes)).map_err(|it| it.to_string());
            expected.extend((shards == 1).then(|| seen.clone()));
            assert_eq!(seen, expected[at], "{shards} shards, dry run {is_dry}: {program:?}");
        }
        assert_eq!(client.tables().check("booking", false).await.unwrap().problems, []);
        cluster.stop().await;
    }
    assert!(expected.iter().flatten().count() > 125 && expected.last().unwrap().is_ok());
    for text in ["different tag", "requested the revision", "saw", "exceeded the limits"] {
        assert!(expected.iter().any(|it| it.as_ref().is_err_and(|it| it.contains(text))), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_is_not_starved_by_a_writer_of_a_key_that_it_reads() {
    let (cluster, client) = start(2, 8).await;
    // The last key depends on the hot one, so the first run does not predict it.
    let mut steps = Vec::from_iter((1..=10).map(|id| [ADD, far(&client), id]));
    steps.push([ADD_INDIRECT, 0, 0]);
    for _ in 0..5 {
        let is_done = Cell::new(false);
        let writer = async || {
            for updates in (0..).take_while(|_| !is_done.get()) {
                assert!(updates < 500, "the call has starved");
                client.invoke("app", "run-local", &program(0, &[[ADD, 0, 0]])).await.unwrap();
            }
        };
        let order = async { is_done.set(!run(&client, 0, &steps).await.unwrap().is_empty()) };
        join(join_all((0..4).map(|_| writer())), order).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_calls_on_one_tag_share_their_log_entries() {
    let (cluster, client) = start(1, 4).await;
    let node = cluster.servers[0].as_ref().unwrap().node();
    let last = |shard| node.shard_status(shard).unwrap().last.get();
    let entries = || client.router().all().map(last).sum::<u64>();
    let book = async |passenger| call(&client, "book", &[1, passenger, 1]).await;
    let before = entries();
    for passenger in 0..64 {
        book(passenger).await;
    }
    let between = entries();
    assert_eq!(BTreeSet::from_iter(join_all((0..64).map(book)).await).len(), 64);
    assert!(entries() - between <= between - before, "{before} {between} {}", entries());
    let statistics = client.functions().statistics().await.unwrap().remove(0);
    let contention = &statistics.contention;
    assert!(statistics.returned == 128 && contention.escalations > 64, "{statistics:?}");
    assert!(contention.retries > 0 && !contention.hot_keys.is_empty(), "{contention:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_a_group_keep_their_own_outcomes_quotas_keys_and_causes() {
    let (cluster, client) = start(1, 4).await;
    let far = far(&client);
    let limit = QuotaLimit { keys: Some(20), bytes: None };
    let prefix = format!("k/{{{far}}}/*").parse().unwrap();
    client.admin().set_quota(&prefix, Some(limit)).await.unwrap();
    let order = async |at: u32| {
        let id = at / 2;
        let steps =
            [[ADD, 0, 0], [ADD, far, id], [if id.is_multiple_of(4) { FAIL } else { GET }, 0, 0]];
        run(&client.with_idempotency_key(id.to_string()).unwrap(), 0, &steps).await
    };
    let results = join_all((0..80).map(order)).await;
    let counts = BTreeSet::from_iter(results.iter().flatten().map(|seen| (seen[0], seen[1])));
    assert_eq!(counts, (1..=20).map(|count| (count, 1)).collect());
    assert!(results.chunks(2).all(|both| both[0].as_ref().ok() == both[1].as_ref().ok()));
    let refusals = results.iter().filter_map(|it| it.as_ref().err()?.refusal());
    assert_eq!(refusals.filter(|it| matches!(it, Refusal::OverQuota { .. })).count(), 20);
    let options = WatchOptions::default().from(WatchFrom::Start);
    let mut watch = client.watch(KeyRange::prefix("k/{0}/"), options).await.unwrap();
    let mut ids = BTreeSet::new();
    for _ in 0..20 {
        let Cause::CrossShard { txn, function, .. } = watch.recv().await.unwrap().cause else {
            panic!()
        };
        assert!(ids.insert(txn) && function.unwrap().1 == "run");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn call_never_sees_an_unassigned_revision_of_another_call() {
    let (cluster, client) = start(1, 4).await;
    let steps = [GET_REVISION, ADD].map(|operation| [operation, far(&client), 0]);
    let seen = join_all((0..32).map(|_| run(&client, 0, &steps))).await;
    assert_eq!(BTreeSet::from_iter(seen.into_iter().map(|it| it.unwrap()[0])).len(), 32);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_sums_and_loops_work_on_32_shards() {
    let (cluster, client) = start(1, 32).await;
    join_all((0..300).map(async |flight| call(&client, "book", &[flight, flight % 5, 3]).await))
        .await;
    assert_eq!(call(&client, "flights", &[0]).await, 180);
    assert_eq!(call(&client, "sums", &[300]).await, 900);
    for passenger in 0..12 {
        call(&client, "book", &[300, passenger, 100]).await;
    }
    assert_eq!(call(&client, "purge", &[300]).await, 100);
    assert_eq!(call(&client, "sums", &[301]).await, 2000);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_use_global_indexes_and_cross_shard_functions() {
    let (cluster, client) = start(2, 8).await;
    for flight in 0..8 {
        call(&client, "book", &[flight, 1, 2]).await;
        call(&client, "later", &[flight]).await;
    }
    let started = Instant::now();
    let list = async || client.timers().list(Default::default(), 99).await.unwrap();
    while list().await.iter().any(|timer| timer.state == TimerState::Pending) {
        assert!(started.elapsed().as_secs() < 60, "{:?}", list().await);
        pause().await;
    }
    assert_eq!(Vec::from_iter(list().await.iter().map(|timer| timer.runs)), [1; 8]);
    assert_eq!(call(&client, "flights", &[1]).await, 0);
    for home in 0..8 {
        let steps = [[GET_FARE, 7 - home, 0], [GET, 1, 1]];
        assert_eq!(run(&client, home, &steps).await.unwrap(), [7, 0]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn coordinator_refuses_an_oversized_function_name_before_resolving_the_call() {
    let (cluster, client) = start(1, 4).await;
    for (excess, refusal) in [(0, Refusal::ComponentUnknown), (1, Refusal::FunctionUnknown)] {
        let name = "f".repeat(NAME_BYTES_MAX + excess);
        // A precondition on another shard makes the call skip apply.
        let reply = client.call_if("missing", &name, "0", &[], absent(far(&client))).await;
        assert_eq!(reply.unwrap_err().refusal(), Some(&refusal));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn own_write_has_revision_zero_exactly_if_the_call_crosses_later() {
    for shards in [1, 4] {
        let (cluster, client) = start(1, shards).await;
        // The client learns to skip apply, so the last call starts on a coordinator.
        for last in [GET].into_iter().chain([READ_GLOBAL_INDEX; 16]).chain([GET]) {
            let args = program(0, &[[ADD, 0, 0], [GET_REVISION, 0, 0], [last, 0, 0]]);
            let reply = client.invoke("app", "run-local", &args).await.unwrap();
            let Some(Val::List(seen)) = &reply.value else { panic!("{reply:?}") };
            let expected = if last == GET { reply.revision.get() } else { 0 };
            assert_eq!(seen[1], Val::U64(expected), "{shards} shards");
        }
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn precondition_on_another_tag_makes_a_call_cross_shard() {
    for shards in [1, 4] {
        let (cluster, client) = start(1, shards).await;
        let tag = if shards == 1 { 1 } else { far(&client) };
        let add = Invocation::new("app", "run-local", program(0, &[[ADD, tag, 0]]));
        let own_tag = add.call(&client, absent(0)).await;
        assert_eq!(own_tag.unwrap_err().kind(), ErrorKind::FunctionFault);
        assert_eq!(add.call(&client, absent(tag)).await.unwrap().writes, 1);
        assert_eq!(add.call(&client, absent(tag)).await.unwrap_err().kind(), ErrorKind::Conflict);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_with_an_idempotency_key_ignores_the_path_prediction() {
    let (cluster, client) = start(1, 4).await;
    for _ in 0..16 {
        run(&client, 0, &[[ADD, far(&client), 0]]).await.unwrap();
    }
    let escalations =
        async || client.functions().statistics().await.unwrap().remove(0).contention.escalations;
    let before = escalations().await;
    let keyed = client.with_idempotency_key("once").unwrap();
    for _ in 0..2 {
        assert_eq!(run(&keyed, 0, &[[ADD, 0, 0]]).await.unwrap(), [1]);
    }
    assert_eq!(escalations().await, before);
    run(&client, 0, &[[ADD, 0, 0]]).await.unwrap();
    assert!(escalations().await > before, "a call without a key skips apply");
    cluster.stop().await;
}
