//! A client's selections match a function's, and bulk writes adapt to indexes on long lists.

use std::ops::Bound;

use aspen_client::tables::{Group, ImportMode, Query, Schema, any_of};
use aspen_client::{Client, ErrorKind, ReadAt, WatchFrom};
use aspen_node::Timing;
use aspen_tables::guest::Operation;
use aspen_tables::limits::LIST_ENTRIES_MAX;
use aspen_tables::value::Value::{self, List, Null};
use aspen_tests::cluster::Cluster;
use aspen_tests::tables::{ITEM, args, output, page};
use serde_json::{Value as Json, json};

use super::{assert_fails, stored, upload};

const ROWS: u32 = 90;

/// Keys put `s1` after `s10`.
const SHOPS: [&str; 5] = ["s1", "s10", "s2", "t", "u"];

fn schema(indexes: Json) -> Schema {
    let schema = json!({
        "name": ITEM, "version": 1, "key": ["shop", "id"], "indexes": indexes,
        "fields": [
            {"name": "shop", "type": "string"}, {"name": "id", "type": "u32"},
            {"name": "time", "type": "u32"}, {"name": "labels", "type": {"list": "u32"}},
            {"name": "state", "type": {"enum": ["new", "done"]}},
        ],
    });
    Schema::parse(schema.to_string().as_bytes()).unwrap()
}

fn row(id: u32, labels: impl IntoIterator<Item = u32>) -> Vec<(String, Value)> {
    vec![
        ("shop".into(), SHOPS[id as usize % SHOPS.len()].into()),
        ("id".into(), id.into()),
        // Several rows have each time.
        ("time".into(), (id * 7 % 20).into()),
        ("labels".into(), List(labels.into_iter().map(Value::from).collect())),
        ("state".into(), if id < 30 { "new" } else { "done" }.into()),
    ]
}

async fn start(indexes: Json) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(1, 3, Timing::default()).await;
    let client = cluster.client().await;
    upload(&client, &schema(indexes)).await.unwrap();
    (cluster, client)
}

async fn start_with_rows() -> (Cluster, Client) {
    let (cluster, client) = start(json!([
        {"name": "by_time", "kind": "index", "fields": ["time"]},
        {"name": "newest", "kind": "index", "fields": ["time"], "table_wide": true},
        {"name": "by_label", "kind": "index", "fields": ["labels", "time"], "table_wide": true},
        {"name": "by_state", "kind": "index", "fields": ["state", "time"], "global": true},
        {"name": "labels", "kind": {"sum": "id"}, "fields": ["labels"], "table_wide": true},
        {"name": "states", "kind": "count", "fields": ["state"]},
    ]))
    .await;
    import(&client, (0..ROWS).map(|id| row(id, [id % 3, id % 4])), ImportMode::Insert).await;
    (cluster, client)
}

async fn import(
    client: &Client,
    rows: impl Iterator<Item = Vec<(String, Value)>>,
    mode: ImportMode,
) {
    assert_eq!(client.tables().import(ITEM, rows.collect(), mode).await.unwrap(), []);
}

fn at_least(mut query: Query, value: impl Into<Value>) -> Query {
    query.selection.lower = Bound::Included(value.into());
    query
}

/// Returns the cursor and the id of each row that a function selects.
async fn function_rows(client: &Client, query: &Query) -> Vec<(Value, Value)> {
    let lower = match &query.selection.lower {
        Bound::Included(value) => List(vec![value.clone(), true.into()]),
        _ => Null,
    };
    let index = query.index.clone().into();
    let equal = List(query.selection.equal.clone());
    let input = vec![index, equal, lower, Null, query.reverse.into(), ROWS.into(), Null];
    let args = args(Operation::Scan, input);
    let reply = client.query_cross_shard(ITEM, "execute", "t", &args, ReadAt::Latest).await;
    let (_, rows) = page(output(reply.unwrap().value));
    rows.into_iter().map(|(cursor, row)| (cursor, row.into_list().unwrap().remove(1))).collect()
}

/// Reads short pages, and compares their rows and cursors.
async fn assert_pages(client: &Client, mut query: Query, at: ReadAt, wanted: &[(Value, Value)]) {
    let mut read = query.skip;
    query.limit = Some(7);
    loop {
        let page = client.tables().scan(ITEM, &query, at).await.unwrap();
        for row in &page.rows {
            assert_eq!(row.fields.get("id"), Some(&wanted[read].1), "{query:?}");
            read += 1;
        }
        let Some(cursor) = page.next else { break };
        assert_eq!(Value::Bytes(cursor.clone()), wanted[read - 1].0, "{query:?}");
        query.after = Some(cursor);
        query.skip = 0;
    }
    assert_eq!(read, wanted.len(), "{query:?}");
}

#[tokio::test]
async fn client_has_the_rows_and_cursors_of_a_function() {
    let (cluster, client) = start_with_rows().await;
    let tables = client.tables();
    let selections = [
        (Query::rows([any_of(["u", "s1", "absent"])]), 36),
        (Query::index("by_time", [any_of(SHOPS)]), 90),
        (Query::index("newest", []), 90),
        (at_least(Query::index("newest", []), 10), 43),
        (Query::index("by_label", [3.into()]), 22),
        // A row with both labels is selected once.
        (Query::index("by_label", [any_of([0, 1])]), 75),
        (at_least(Query::index("by_state", []), "done"), 60),
        (Query::index("by_state", [any_of(["done", "new"])]), 90),
    ];
    for (mut query, count) in selections {
        for (reverse, at) in [(false, ReadAt::Latest), (true, ReadAt::Snapshot)] {
            query.reverse = reverse;
            let wanted = function_rows(&client, &query).await;
            assert_eq!(wanted.len(), count, "{query:?}");
            for skip in [0, 11, count] {
                query.skip = skip;
                assert_pages(&client, query.clone(), at, &wanted).await;
                assert_eq!(tables.count(ITEM, &query, at).await.unwrap(), count - skip);
                assert_eq!(tables.exists(ITEM, &query, at).await.unwrap(), skip < count);
            }
        }
    }

    let no_element = tables.scan(ITEM, &Query::index("by_label", []), ReadAt::Latest).await;
    assert_fails(no_element, ErrorKind::InvalidArgument, "select a value");
    let watch = tables.watch(ITEM, vec![any_of(SHOPS)], WatchFrom::Now).await;
    assert_fails(watch, ErrorKind::InvalidArgument, "one value for each field");
    cluster.stop().await;
}

async fn groups(client: &Client, query: Query) -> Vec<(Vec<Value>, i128, Value)> {
    let groups = client.tables().groups(ITEM, &query, ReadAt::Latest).await.unwrap();
    groups.into_iter().map(|Group { key, count, sum }| (key.into_values(), count, sum)).collect()
}

#[tokio::test]
async fn groups_follow_the_order_of_their_fields() {
    let (cluster, client) = start_with_rows().await;
    let mut labels = vec![];
    for label in 0..4_u32 {
        let ids = Vec::from_iter((0..ROWS).filter(|id| id % 3 == label || id % 4 == label));
        let sum = Value::from(ids.iter().sum::<u32>());
        labels.push((vec![Value::from(label)], ids.len() as i128, sum));
    }
    assert_eq!(groups(&client, Query::index("labels", [])).await, labels);
    assert_eq!(groups(&client, Query::index("labels", [any_of([3, 2])])).await, labels[2..]);

    let mut states = vec![];
    for shop in SHOPS {
        for (state, count) in [("new", 6), ("done", 12)] {
            states.push((vec![Value::from(shop), state.into()], count, Null));
        }
    }
    assert_eq!(groups(&client, Query::index("states", [])).await, states);

    let done = Query::index("states", [any_of(["t", "u"]), "done".into()]);
    assert_eq!(client.tables().total(ITEM, &done, ReadAt::Latest).await.unwrap().count, 24);
    let all_labels = client.tables().total(ITEM, &Query::index("labels", []), ReadAt::Latest).await;
    assert_fails(all_labels, ErrorKind::InvalidArgument, "select a value");
    cluster.stop().await;
}

/// Builds an index over the longest lists, imports more of them, and repairs the index.
async fn check_long_lists(index: Json) {
    let (cluster, client) = start(json!([])).await;
    let tables = client.tables();
    let longest = LIST_ENTRIES_MAX as u32;
    let long = |id: u32, first: u32| row(id, first..first + longest);
    import(&client, (0..30).map(|id| long(id, id)), ImportMode::Insert).await;
    upload(&client, &schema(json!([index]))).await.unwrap();
    import(&client, (30..60).map(|id| long(id, id)), ImportMode::Insert).await;
    import(&client, (0..15).map(|id| long(id, 1000)), ImportMode::Upsert).await;
    let rejected = tables.import(ITEM, vec![row(60, 0..=longest)], ImportMode::Insert).await;
    assert!(rejected.unwrap()[0].1.to_string().contains("the limit is 200"));
    let report = tables.check(ITEM, false).await.unwrap();
    assert_eq!((report.rows, report.problems), (60, vec![]));

    let lost = stored(&client, "index/").await.remove(0).key;
    client.forced().delete(lost).await.unwrap();
    let problems = tables.check(ITEM, true).await.unwrap().problems;
    assert!(problems.len() == 1 && problems[0].is_repaired, "{problems:?}");
    assert_eq!(tables.check(ITEM, false).await.unwrap().problems, []);
    cluster.stop().await;
}

#[tokio::test]
async fn table_wide_index_on_long_lists_is_built_imported_and_repaired() {
    let index = json!({"name": "i", "kind": "index", "fields": ["labels"], "table_wide": true});
    check_long_lists(index).await;
}

#[tokio::test]
async fn global_count_of_long_lists_is_built_imported_and_repaired() {
    let index = json!({"name": "i", "kind": "count", "fields": ["labels"], "global": true});
    check_long_lists(index).await;
}
