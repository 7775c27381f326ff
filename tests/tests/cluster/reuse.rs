//! Instance reuse leaks nothing between tenants or execution paths.

use aspen_client::{ReadAt, Val};
use aspen_node::Timing;
use aspen_tests::cluster::Cluster;
use futures::future::join_all;

use crate::cluster::tenants::tenant;

/// Returns whatever an earlier call left in memory or in a global, and leaves its argument there.
const SPY: &str = r#"(component
    (core module $m (memory 1) (global $last (mut i64) (i64.const 0))
        (func (export "swap") (param $secret i64) (result i64)
            (i64.or (global.get $last) (i64.load (i32.const 5000)))
            (global.set $last (local.get $secret))
            (i64.store (i32.const 5000) (local.get $secret))))
    (core instance $i (instantiate $m))
    (func (export "swap") (param "secret" u64) (result u64) (canon lift (core func $i "swap"))))"#;

#[tokio::test(flavor = "multi_thread")]
async fn cluster_calls_see_nothing_of_earlier_calls_on_any_path() {
    let mut cluster = Cluster::with_replicas(5, 3, 3, Timing::default()).await;
    let admin = cluster.client().await;
    admin.functions().upload("spy", wat::parse_str(SPY).unwrap()).await.unwrap();
    let other = tenant(&cluster, &admin, "t", &["read:t/*", "write:t/*", "call:spy"]).await.client;
    let all_paths = async |secret: u64| {
        let (key, args) = (&format!("t/{secret}"), &[Val::U64(secret)]);
        let revision = admin.put(key, "").await.unwrap().revision;
        let mut seen = vec![
            admin.call("spy", "swap", key, args).await.unwrap().value,
            other.call("spy", "swap", key, args).await.unwrap().value,
            admin.call_cross_shard("spy", "swap", key, args).await.unwrap().value,
            admin.dry_run("spy", "swap", key, args).await.unwrap().reply.unwrap().value,
        ];
        for at in [ReadAt::Latest, ReadAt::Revision(revision)] {
            seen.push(admin.query("spy", "swap", key, args, at).await.unwrap().value);
        }
        assert_eq!(seen, vec![Some(Val::U64(0)); 6]);
    };
    join_all((1..=8).map(&all_paths)).await;
    let leader = cluster.leader().await;
    tokio::join!(join_all((9..=16).map(&all_paths)), cluster.stop_node(leader));
    cluster.stop().await;
}
