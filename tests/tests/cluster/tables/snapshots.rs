//! Snapshots of tables during a migration or a reshard, and while nodes fail.

use aspen_client::tables::{ImportMode, Projection, Query, Row};
use aspen_client::{ReadAt, ShardId, Snapshot};
use aspen_core::placement::descriptor_key;
use aspen_node::Timing;
use aspen_tables::guest::Operation::Insert;
use aspen_tables::row::read_fields;
use aspen_tables::value::Value;
use aspen_tests::cluster::Cluster;
use aspen_tests::tables::{INDEXES, ITEM, execute, row, schema};

use super::{named, start, upload};
use crate::cluster::reshard::reshard;

/// Returns the version of each selected row.
async fn versions(snapshot: &Snapshot, query: Query) -> Vec<u32> {
    let table = snapshot.describe(ITEM).await.unwrap();
    let mut cursor = snapshot.rows(&table, &query).unwrap();
    let mut versions = vec![];
    while let Some(page) = cursor.next_page().await.unwrap() {
        let rows = page.iter().map(|it| Row::decode(&table, it.record.value.as_bytes()));
        versions.extend(rows.map(|row| row.unwrap().version));
    }
    versions
}

#[tokio::test]
async fn snapshot_has_one_version_in_every_phase_of_a_migration() {
    let (cluster, client) = start(&INDEXES, 400).await;
    upload(&client, &schema(2, &INDEXES)).await.unwrap();
    let mut history = client.versions(descriptor_key(ITEM, ShardId::new(0)).unwrap()).unwrap();
    let mut stale = 0;
    while let Some(sets) = history.next_page().await.unwrap() {
        for set in sets {
            let ranges = [Snapshot::table_range(ITEM)];
            let snapshot = client.snapshot(&ranges, ReadAt::Time(set.time)).await.unwrap();
            let table = snapshot.describe(ITEM).await.unwrap();
            if table.revision > 1 && (table.target.is_some() || table.version == 2) {
                stale += usize::from(table.has_stale_rows());
                assert_eq!(versions(&snapshot, Query::rows([])).await, [table.version; 400]);
                let red = Query::index("by_color", ["s7".into(), "red".into()]);
                assert_eq!(versions(&snapshot, red).await, [table.version; 50]);
            }
            snapshot.close().await;
        }
    }
    assert!(stale > 0);
    cluster.stop().await;
}

#[tokio::test]
async fn scan_of_some_fields_returns_each_row_once_across_a_reshard() {
    const ROWS: u32 = 300;
    let (cluster, client) = start(&[], 0).await;
    // Each shard has several pages, and its keys alternate with those of the others.
    let color = "x".repeat(40_000);
    let mut rows = vec![];
    for id in 0..ROWS {
        let mut values = row(id, &color, None, id);
        values[0] = format!("shop{id}").into();
        rows.push(named(values));
    }
    assert_eq!(client.tables().import(ITEM, rows, ImportMode::Insert).await.unwrap(), []);

    // A snapshot without ranges holds no views, so its scan must move to the new shards.
    let snapshot = client.snapshot(&[], ReadAt::Latest).await.unwrap();
    let table = snapshot.describe(ITEM).await.unwrap();
    let fields = 1 << table.fields.iter().position(|field| field.name == "id").unwrap();
    let projection = Projection::Fields(fields);
    let mut cursor = snapshot.projected_rows(&table, &Query::rows([]), projection).unwrap();
    let mut items = cursor.next_page().await.unwrap().unwrap();
    assert!(items[0].record.value.as_bytes().len() < color.len());
    reshard(&cluster, 2).await;
    while let Some(page) = cursor.next_page().await.unwrap() {
        items.extend(page);
    }

    let mut counts = [0; ROWS as usize];
    for item in &items {
        let mut run = item.record.value.as_bytes();
        while !run.is_empty() {
            let count = |_, encoded: &[u8]| {
                let Ok(Value::Integer(id)) = Value::decode(encoded) else { return false };
                counts[id as usize] += 1;
                true
            };
            read_fields(&table, &mut run, fields, count).unwrap();
        }
    }
    assert_eq!(counts, [1; ROWS as usize]);
    cluster.stop().await;
}

#[tokio::test]
async fn snapshot_survives_the_node_that_holds_it() {
    let mut cluster = Cluster::with_shards(3, 1, Timing::default()).await;
    let client = cluster.client().await;
    upload(&client, &schema(1, &[])).await.unwrap();
    let insert = |id| execute(&client, id, Insert, row(id, "red", None, 1));
    insert(1).await.unwrap();
    let snapshot = client.snapshot(&[Snapshot::table_range(ITEM)], ReadAt::Latest).await.unwrap();
    insert(2).await.unwrap();
    cluster.stop_node(cluster.leader().await).await;
    // More scans than a shard has views.
    for _ in 0..20 {
        assert_eq!(versions(&snapshot, Query::rows([])).await, [1]);
    }
    cluster.stop().await;
}
