//! Calls that delete 2,000 rows of 1 KB with three indexes each, or count 20 MB of rows.

use std::collections::BTreeSet;

use aspen_client::tables::ImportMode;
use aspen_client::{
    Client, FirstRun, GuestFault, KeyRange, ReadAt, ScanOptions, WatchFrom, WatchOptions,
};
use aspen_node::Timing;
use aspen_tables::guest::Operation::{Count, DeleteMany};
use aspen_tables::value::Value::{List, Null};
use aspen_tests::cluster::Cluster;
use aspen_tests::tables::{ITEM, args, audit, output, row, schema};

use super::{named, upload};

const ROWS: u32 = 2_000;

/// The tag of the rows to delete.
const SHOP: &str = "0f8fad5b-d9cb-469f-a165-70867728950e";

/// What makes the call.
enum Trigger {
    Client,
    Timer,
}

#[tokio::test(flavor = "multi_thread")]
async fn call_deletes_2000_rows_atomically_on_one_shard() {
    delete_rows(1, Trigger::Client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn call_deletes_2000_rows_atomically_on_four_shards() {
    delete_rows(4, Trigger::Client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timer_deletes_2000_rows_atomically_on_four_shards() {
    delete_rows(4, Trigger::Timer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn counted_rows_are_subject_to_the_read_limit_on_any_number_of_shards() {
    for shards in [1, 4] {
        let cluster = Cluster::with_shards(1, shards, Timing::default()).await;
        let client = cluster.client().await;
        upload(&client, &schema(1, &[])).await.unwrap();
        let padding = "x".repeat(500_000);
        for id in 0..40 {
            let mut values = row(id, &padding, None, 0);
            values[0] = SHOP.into();
            client.tables().import(ITEM, vec![named(values)], ImportMode::Insert).await.unwrap();
        }

        let shop = List(vec![SHOP.into()]);
        let args = args(Count, vec![Null, shop, Null, Null, false.into(), Null, Null, Null]);
        let within_tag = client.call(ITEM, "execute", SHOP, &args).await.unwrap();
        assert_eq!(output(within_tag.value), 40_u32.into());
        let call = client.call_cross_shard(ITEM, "execute", SHOP, &args).await;
        let query = client.query_cross_shard(ITEM, "execute", SHOP, &args, ReadAt::Latest).await;
        for error in [call.unwrap_err(), query.unwrap_err()] {
            assert_eq!(error.fault(), Some(&GuestFault::TooManyReads), "{error}");
        }
        cluster.stop().await;
    }
}

async fn delete_rows(shards: u16, trigger: Trigger) {
    let cluster = Cluster::with_shards(1, shards, Timing::default()).await;
    let client = cluster.client().await;
    load(&client).await;
    let shop = List(vec![SHOP.into()]);
    let args = args(DeleteMany, vec![Null, shop, Null, Null, false.into(), Null, Null, Null]);

    let dry_run = client.dry_run_cross_shard(ITEM, "execute", SHOP, &args).await.unwrap();
    assert_eq!(output(dry_run.reply.unwrap().value), ROWS.into());
    let writes = dry_run.effects.writes.len();
    assert!(writes > 3 * ROWS as usize, "{writes}");

    let table = || KeyRange::prefix("@table/item/");
    let stored = client.scan_all(table(), ScanOptions::default()).await.unwrap();
    let earlier = ReadAt::Time(client.watermark(..).await.unwrap().time);
    let mut keys = client.watch(table(), WatchOptions::default()).await.unwrap();
    let mut rows = client.tables().watch(ITEM, vec![SHOP.into()], WatchFrom::Now).await.unwrap();
    match trigger {
        Trigger::Client => {
            let reply = client.call(ITEM, "execute", SHOP, &args).await.unwrap();
            assert_eq!(reply.writes as usize, writes);
            assert_eq!(output(reply.value), ROWS.into());
        }
        Trigger::Timer => {
            let name = format!("{{{SHOP}}}/purge");
            let first = FirstRun::After(0);
            client.timers().set(ITEM, name, "execute", &args, first, None).await.unwrap();
        }
    }

    // Each shard has one change set, and all belong to one commit.
    let mut sets = vec![];
    let mut changes = 0;
    while changes < writes {
        let set = keys.recv().await.unwrap();
        changes += set.changes.len();
        sets.push(set);
    }
    assert_eq!(changes, writes);
    assert_eq!(sets.len(), usize::from(shards));
    assert!(sets.iter().all(|set| set.time == sets[0].time && set.cause == sets[0].cause));

    // The change log has kept the deleted rows.
    let mut revisions = BTreeSet::new();
    for _ in 0..ROWS {
        let change = rows.recv().await.unwrap();
        assert!(change.before.is_some() && change.after.is_none(), "{}", change.key);
        revisions.insert(change.revision);
    }
    assert_eq!(revisions.len(), 1);
    let historical = client.scan_all(table(), ScanOptions::default().at(earlier)).await.unwrap();
    assert!(historical == stored, "the historical read differs");

    assert_eq!(Vec::from_iter(audit(&client).await.unwrap().into_keys()), [1]);
    cluster.stop().await;
}

/// Creates a table with an index, a global count and a global unique index. It has [`ROWS`] rows in
/// [`SHOP`], and one in another shop.
async fn load(client: &Client) {
    let mut schema = schema(1, &["by_price", "colors", "by_code"]);
    // The color is the padding, which is too long for a key.
    let count = schema.indexes.iter_mut().find(|index| index.name == "colors").unwrap();
    count.fields = vec!["price".into()];
    upload(client, &schema).await.unwrap();

    let padding = "x".repeat(1_000);
    let mut rows = vec![named(row(1, "red", Some(1), 1))];
    for id in 100..100 + ROWS {
        let mut values = row(id, &padding, Some(id), id % 8);
        values[0] = SHOP.into();
        rows.push(named(values));
    }
    assert_eq!(client.tables().import(ITEM, rows, ImportMode::Insert).await.unwrap(), []);
}
