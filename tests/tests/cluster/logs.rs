//! Tests call logs and metrics on real clusters. Each call is recorded once, even across leader
//! changes.

use aspen_client::{CallEndKind, CallRecord, Client, Error, GuestFault, LogPosition};
use aspen_core::ids::ShardId;
use aspen_core::placement::ShardRouter;
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use bytes::Bytes;

const SHARDS: u16 = 2;

/// A component whose `say` and `fail` both log `hello`; `fail` then panics.
fn talker() -> Bytes {
    let text = r#"(component
        (import "aspen:function/context@0.1.0" (instance $context
            (export "log" (func (param "line" string)))))
        (core module $memory (memory (export "m") 1) (data (i32.const 16) "hello"))
        (core instance $mem (instantiate $memory))
        (core func $log (canon lower (func $context "log") (memory (core memory $mem "m"))))
        (core module $m
            (import "c" "log" (func $log (param i32 i32)))
            (func (export "silent"))
            (func (export "say") (call $log (i32.const 16) (i32.const 5)))
            (func (export "fail") (call $log (i32.const 16) (i32.const 5)) unreachable))
        (core instance $i (instantiate $m (with "c" (instance (export "log" (func $log))))))
        (func (export "silent") (canon lift (core func $i "silent")))
        (func (export "say") (canon lift (core func $i "say")))
        (func (export "fail") (canon lift (core func $i "fail"))))"#;
    wat::parse_str(text).unwrap().into()
}

/// Returns one key for each shard.
fn keys() -> Vec<String> {
    let router = ShardRouter::new(SHARDS).unwrap();
    let on = |shard: ShardId| {
        (0..).map(|n| format!("k{n}")).find(|key| router.shard(key.as_bytes()) == shard).unwrap()
    };
    router.all().map(on).collect()
}

async fn call(client: &Client, function: &str, key: &str) -> Result<(), Error> {
    client.call("talker", function, key, &[]).await.map(|_| ())
}

/// Checks that a failed call returns its log to the caller.
fn must_have_failed(failed: &Error) {
    assert_eq!(failed.fault(), Some(&GuestFault::Unreachable), "{failed}");
    assert_eq!(failed.log(), ["hello"]);
}

/// Summarizes each call as its shard, function name, log line count and whether it faulted.
fn short(notes: &[CallRecord]) -> Vec<(u16, &str, usize, bool)> {
    let short = |note: &CallRecord| {
        assert!(note.lines.iter().all(|line| line == "hello"));
        let (function, lines) = (note.function.clone(), note.lines.len());
        (note.shard.get(), function, lines, matches!(note.ended, CallEndKind::Faulted(_)))
    };
    let short = notes.iter().map(short);
    let names = ["silent", "say", "fail"];
    let named = |name: String| names.into_iter().find(|known| *known == name).unwrap();
    short.map(|(shard, name, lines, faulted)| (shard, named(name), lines, faulted)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_logs_record_each_call_once_despite_failover() {
    let mut cluster = Cluster::with_shards(3, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("talker", talker()).await.unwrap();
    let keys = keys();
    let mut position = LogPosition::default();
    assert_eq!(client.functions().logs(None, &mut position).await.unwrap(), []);
    for key in &keys {
        call(&client, "silent", key).await.unwrap();
        call(&client, "say", key).await.unwrap();
        must_have_failed(&call(&client, "fail", key).await.unwrap_err());
    }
    let notes = client.functions().logs(Some("talker"), &mut position).await.unwrap();
    let want =
        [(0, "say", 1, false), (0, "fail", 1, true), (1, "say", 1, false), (1, "fail", 1, true)];
    assert_eq!(short(&notes), want);
    let first = (notes[0].component, notes[0].caller);
    assert_eq!(client.functions().logs(None, &mut position).await.unwrap(), []);

    // Every replica has the same records, so the next leader continues the call log without
    // duplicates.
    for key in &keys {
        call(&client, "say", key).await.unwrap();
    }
    let leader = cluster.leader().await;
    cluster.stop_node(leader).await;
    let after = client.functions().logs(Some("talker"), &mut position).await.unwrap();
    assert_eq!(short(&after), [(0, "say", 1, false), (1, "say", 1, false)]);
    let all = client.functions().logs(None, &mut LogPosition::default()).await.unwrap();
    assert_eq!(all, [notes, after].concat());
    assert_eq!(
        client.functions().logs(Some("other"), &mut LogPosition::default()).await.unwrap(),
        []
    );

    // A cross-shard call is logged on its coordinator shard, even after a leader change.
    client.call_cross_shard("talker", "say", &keys[1], &[]).await.unwrap();
    let failed = client.call_cross_shard("talker", "fail", &keys[1], &[]).await.unwrap_err();
    must_have_failed(&failed);
    let across = client.functions().logs(Some("talker"), &mut position).await.unwrap();
    assert_eq!(short(&across), [(1, "say", 1, false), (1, "fail", 1, true)]);
    assert!(across.iter().all(|note| (note.component, note.caller) == first));

    let statistics = client.functions().statistics().await.unwrap();
    let [fail, say, unresponsive] = &statistics[..] else { panic!("{statistics:?}") };
    assert_eq!((fail.function.as_str(), fail.calls()), ("fail", 3));
    assert_eq!(fail.faulted, [(GuestFault::Unreachable, 3)]);
    assert_eq!((say.function.as_str(), say.returned, say.calls()), ("say", 5, 5));
    assert_eq!((unresponsive.function.as_str(), unresponsive.returned), ("silent", 2));
    assert!(say.fuel.quantile(500) > unresponsive.fuel.quantile(500), "{statistics:?}");
    assert_eq!(say.micros.total(), 5);

    cluster.start_node(leader).await;
    let second = cluster.leader().await;
    cluster.stop_node(second).await;
    let again = client.functions().logs(None, &mut LogPosition::default()).await.unwrap();
    assert!(again.ends_with(&across), "{again:?}");
    client.close().await;
    cluster.stop().await;
}
