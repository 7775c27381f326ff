//! Replicated tables. The audit also compares every shard's copy with the original keys.

use std::time::Duration;

use aspen_backup::{Files, Keys, Restorable};
use aspen_client::tables::{Field, Type};
use aspen_client::{Invocation, ShardId};
use aspen_core::placement::copy_tag;
use aspen_tables::guest::Operation::Total;
use aspen_tests::tables::page;
use futures::future::{join, join_all};
use tokio::time::timeout;

use super::*;

fn replicated(version: u32, indexes: &[&str]) -> Schema {
    Schema { replicated: true, ..schema(version, indexes) }
}

async fn fill(client: &Client, indexes: &[&str], rows: u32) {
    upload(client, &replicated(1, indexes)).await.unwrap();
    let rows = (0..rows).map(|id| named(row(id, "red", (id < 32).then_some(id), id))).collect();
    assert_eq!(client.tables().import(ITEM, rows, ImportMode::Insert).await.unwrap(), []);
}

async fn start(indexes: &[&str], rows: u32) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(1, 3, Timing::default()).await;
    let client = cluster.client().await;
    fill(&client, indexes, rows).await;
    (cluster, client)
}

/// Returns a row as a call on each shard reads it.
async fn on_each_shard(client: &Client, id: u32) -> Vec<Value> {
    let get = async |shard| {
        let reply = client.call(ITEM, "execute", copy_tag(shard), &args(Get, key(id))).await;
        output(reply.unwrap().value)
    };
    join_all(client.router().all().map(get)).await
}

#[tokio::test]
async fn results_and_fuel_do_not_depend_on_the_shard_count() {
    let reds = vec!["colors".into(), Value::List(vec!["red".into()]), Value::Null, Value::Null];
    let program = [
        (Upsert, row(1, "blue", Some(20), 5)),
        (Get, key(1)),
        (Scan, scan("by_code", vec![20.into()])),
        (Scan, scan("by_color", vec![shop(1).into()])),
        (Insert, row(21, "red", Some(20), 1)),
        // Only the copy of this row's index entry would exceed the limit on keys.
        (Insert, row(22, &"x".repeat(980), None, 1)),
        (Delete, key(2)),
        (Get, key(2)),
        (Total, reds),
        (NextId, vec![shop(1).into()]),
        (NextId, vec![shop(1).into()]),
    ];
    let mut runs = vec![];
    for shards in [1, 3, 40] {
        let directory = tempfile::tempdir().unwrap();
        let store = aspen_node::open_sharded(directory.path(), shards).await.unwrap();
        let client = store.client();
        fill(&client, &INDEXES, 10).await;
        let mut run = vec![];
        for (at, (operation, input)) in program.clone().into_iter().enumerate() {
            let reply =
                client.call(ITEM, "execute", format!("t{at}"), &args(operation, input)).await;
            let reply = reply.map(|it| (output(it.value), it.fuel, it.writes));
            run.push(reply.map_err(|error| error.to_string()));
        }
        assert_eq!(audit(&client).await.unwrap().len(), 9);
        runs.push(run);
        store.close().await;
    }
    let value = |at: usize| runs[0][at].clone().unwrap().0;
    assert_eq!(value(1), Value::List(program[0].1.clone()));
    assert_eq!(page(value(2)).1[0].1, value(1));
    assert_eq!(page(value(3)).1.len(), 2);
    assert!(runs[0][4].as_ref().unwrap_err().contains("unique index by_code"));
    assert!(runs[0][5].as_ref().unwrap_err().contains("in a replicated table is 1012"));
    assert_eq!([7, 8, 9, 10].map(|at| value(at).to_string()), ["null", "[8,0]", "10", "11"]);
    runs.iter().for_each(|run| assert_eq!(*run, runs[0]));
}

#[tokio::test]
async fn call_reads_its_own_copy_and_check_repairs_it() {
    let (cluster, client) = start(&[], 2).await;
    let forced = client.forced();
    let copies = stored(&client, &format!("copy/{{{}}}/", copy_tag(ShardId::new(1)))).await;
    forced.delete(&copies[0].key).await.unwrap();
    forced.put(&copies[1].key, &copies[0].record.value).await.unwrap();
    forced.put([copies[1].key.as_bytes(), b"x"].concat(), "").await.unwrap();
    let first = Value::List(row(0, "red", Some(0), 0));
    assert_eq!(on_each_shard(&client, 0).await, [first.clone(), Value::Null, first]);
    for repair in [false, true] {
        let problems = client.tables().check(ITEM, repair).await.unwrap().problems;
        let found = Vec::from_iter(problems.into_iter().map(|it| (it.kind, it.is_repaired)));
        assert_eq!(found, vec![(ProblemKind::WrongCopy, repair); 3]);
    }
    assert_eq!(audit(&client).await.unwrap().len(), 2);
    assert_eq!(client.tables().check(ITEM, false).await.unwrap().problems, []);
    cluster.stop().await;
}

#[tokio::test]
async fn reshard_plan_counts_a_whole_copy_for_each_new_shard() {
    let (cluster, client) = start(&[], 0).await;
    let before = client.admin().plan_reshard(64).await.unwrap().nodes[0].needed;
    let rows = (0..500).map(|id| named(row(id, "red", None, id))).collect();
    assert_eq!(client.tables().import(ITEM, rows, ImportMode::Insert).await.unwrap(), []);
    let after = client.admin().plan_reshard(64).await.unwrap().nodes[0].needed;

    let copy = stored(&client, &format!("copy/{{{}}}/", copy_tag(ShardId::new(0)))).await;
    let bytes: usize = copy
        .iter()
        .map(|item| item.key.as_bytes().len() + item.record.value.as_bytes().len())
        .sum();
    // Each of the 61 new shards has the copy in its state and in its snapshot.
    assert!(bytes > 0 && after >= before + 61 * 2 * bytes as u64, "{before}, {after}, {bytes}");
    cluster.stop().await;
}

#[tokio::test]
async fn writers_on_different_shards_conflict() {
    let (cluster, client) = start(&[], 0).await;
    let insert = |home| execute(&client, home, Insert, row(1, "red", None, home));
    assert_eq!(join_all((0..8).map(insert)).await.iter().flatten().count(), 1);
    assert_eq!(audit(&client).await.unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test]
async fn scans_watches_and_live_queries_see_each_row_once() {
    let (cluster, client) = start(&["by_color"], 4).await;
    let mut watch = client.tables().watch(ITEM, vec![], WatchFrom::Now).await.unwrap();
    let get = Invocation::new(ITEM, "execute", args(Get, key(4)));
    let mut live = Invocation { key: Some("t".into()), ..get }.subscribe(&client);
    assert_eq!(output(live.recv().await.unwrap().value), Value::Null);
    for home in 0..8 {
        let row = row(4, "red", None, home);
        execute(&client, home, Upsert, row.clone()).await.unwrap();
        let both = timeout(Duration::from_secs(60), join(watch.recv(), live.recv()));
        let (change, delivery) = both.await.unwrap();
        assert_eq!(change.unwrap().after.unwrap().fields.get("price"), Some(&home.into()));
        assert_eq!(output(delivery.unwrap().value), Value::List(row));
    }
    for query in [Query::rows([]), Query::index("by_color", [])] {
        assert_eq!(client.tables().scan(ITEM, &query, ReadAt::Latest).await.unwrap().rows.len(), 5);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn schema_changes_reach_every_copy_while_rows_are_written() {
    let (cluster, client) = start(&[], 300).await;
    let is_done = std::cell::Cell::new(false);
    let change = async {
        upload(&client, &replicated(1, &INDEXES)).await.unwrap();
        upload(&client, &replicated(2, &INDEXES)).await.unwrap();
        client.tables().drop_index(ITEM, "by_price").await.unwrap();
        is_done.set(true);
    };
    let write = async {
        for id in (0..300).cycle().take_while(|_| !is_done.get()) {
            let row = row(id, "blue", None, 7);
            execute(&client, id + 1, Upsert, row.clone()).await.unwrap();
            assert_eq!(on_each_shard(&client, id).await, vec![Value::List(row); 3]);
        }
    };
    join(Box::pin(change), Box::pin(write)).await;
    let mut wider = replicated(2, &[]);
    wider.fields.push(Field { default: Some(3.into()), ..Field::new("level", Type::U8) });
    upload(&client, &wider).await.unwrap();
    execute(&client, 0, Delete, key(1)).await.unwrap();
    assert_eq!(audit(&client).await.unwrap().len(), 299);

    let refused = async |schema| {
        assert_fails(upload(&client, &schema).await, ErrorKind::FailedPrecondition, "`replicated`");
    };
    refused(schema(3, &[])).await;
    client.tables().drop_table(ITEM).await.unwrap();
    assert_eq!(stored(&client, "").await, stored(&client, "schema/").await);
    upload(&client, &schema(1, &[])).await.unwrap();
    refused(replicated(1, &[])).await;
    cluster.stop().await;
}

#[tokio::test]
async fn restore_builds_one_copy_per_shard() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str, shards: u16| directory.path().join(format!("{name}{shards}"));
    let mut store = aspen_node::open_sharded(&path("store", 3), 3).await.unwrap();
    fill(&store.client(), &INDEXES, 200).await;
    for shards in [5, 1, 2] {
        execute(&store.client(), 0, Delete, key(shards.into())).await.unwrap();
        let rows = audit(&store.client()).await.unwrap();
        let files = Files::new(&path("backup", shards), Keys::default());
        aspen_backup::create(&store.client(), &files, None, drop).await.unwrap();
        store.close().await;
        store = aspen_node::open_sharded(&path("store", shards), shards).await.unwrap();
        Restorable::find(&files, None).unwrap().restore(store.node(), false, drop).await.unwrap();
        assert_eq!(audit(&store.client()).await.unwrap(), rows);
        let expected = vec![Value::List(rows[&7].clone()); shards.into()];
        assert_eq!(on_each_shard(&store.client(), 7).await, expected);
    }
    store.close().await;
}

#[tokio::test]
async fn permissions_and_quotas_cover_the_copies() {
    let (cluster, admin) = start(&[], 2).await;
    let all = [
        "deploy:item",
        "call:item",
        "read:@table/item/schema/*",
        "read:@table/item/*",
        "write:@table/item/*",
    ];
    for (name, count) in [("outsider", 3), ("reader", 4), ("owner", 5)] {
        let client = tenant(&cluster, &admin, name, &all[..count]).await.client;
        admin.functions().remove_alias(ITEM).await.unwrap();
        upload(&client, &replicated(1, &[])).await.unwrap();
        assert_eq!(execute(&client, 0, Get, key(1)).await.is_ok(), count >= 4, "{name}");
        assert_eq!(execute(&client, 0, Delete, key(1)).await.is_ok(), count == 5, "{name}");
    }
    // One full shard rejects the write on all of them.
    let prefix = format!("@table/item/copy/{{{}}}/*", copy_tag(ShardId::new(2)));
    set_quota(&admin, &prefix, Some(1)).await;
    let insert = execute(&admin, 0, Insert, row(5, "red", None, 1)).await;
    assert_fails(insert, ErrorKind::ResourceExhausted, "quota");
    assert_eq!(audit(&admin).await.unwrap().len(), 1);
    cluster.stop().await;
}
