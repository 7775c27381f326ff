//! Scans of a whole table or global index follow the order of the values, across tags and shards.

use aspen_client::tables::{ImportMode, Query, Schema};
use aspen_client::{Client, ErrorKind, ReadAt};
use aspen_node::Timing;
use aspen_tables::scalar::Uuid;
use aspen_tables::value::Value;
use aspen_tests::cluster::Cluster;
use aspen_tests::tables::ITEM;
use serde_json::json;

use super::{assert_fails, set_quota, upload};

/// Creates a table with two rows for each of the sorted `tags`, and scans it in every way.
async fn check(ty: &str, tags: Vec<Value>) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(1, 3, Timing::default()).await;
    let client = cluster.client().await;
    let schema = json!({
        "name": ITEM, "version": 1, "key": ["tag", "id"],
        "fields": [
            {"name": "tag", "type": ty}, {"name": "id", "type": "u8"}, {"name": "copy", "type": ty},
        ],
        "indexes": [
            {"name": "global", "kind": "index", "fields": ["copy"], "global": true},
            {"name": "local", "kind": "index", "fields": ["copy"]},
        ],
    });
    upload(&client, &Schema::parse(schema.to_string().as_bytes()).unwrap()).await.unwrap();
    let rows = Vec::from_iter(tags.iter().flat_map(|tag| [row(tag, 0), row(tag, 1)]));
    assert_eq!(client.tables().import(ITEM, rows.clone(), ImportMode::Insert).await.unwrap(), []);
    let expected = Vec::from_iter(rows.into_iter().map(Value::Map));
    for mut query in [Query::rows([]), Query::index("global", []), Query::index("local", [])] {
        for (limit, reverse) in [1, 3, 100].into_iter().flat_map(|it| [(it, false), (it, true)]) {
            query.limit = Some(limit);
            query.reverse = reverse;
            let mut found = all_pages(&client, query.clone()).await;
            if reverse {
                found.reverse();
            }
            assert_eq!(found, expected, "{query:?}");
        }
    }
    (cluster, client)
}

fn row(tag: &Value, id: u32) -> Vec<(String, Value)> {
    vec![("tag".into(), tag.clone()), ("id".into(), id.into()), ("copy".into(), tag.clone())]
}

async fn all_pages(client: &Client, mut query: Query) -> Vec<Value> {
    let mut rows = vec![];
    loop {
        let page = client.tables().scan(ITEM, &query, ReadAt::Latest).await.unwrap();
        rows.extend(page.rows.into_iter().map(|row| row.fields));
        query.after = page.next;
        if query.after.is_none() {
            return rows;
        }
    }
}

#[tokio::test]
async fn integer_tags_sort_by_value_and_have_quotas() {
    let tags = [i64::MIN, -130, -19, -10, -9, -1, 0, 1, 2, 9, 10, 37, 100, 124, 125, 130, i64::MAX];
    let (cluster, client) = check("s64", tags.map(|it| Value::Integer(it.into())).into()).await;
    for tag in [-19, 100] {
        set_quota(&client, &format!("{{{tag}}}/*"), Some(3)).await;
        let add = |id| client.tables().import(ITEM, vec![row(&tag.into(), id)], ImportMode::Insert);
        assert_eq!(add(2).await.unwrap(), []);
        assert_fails(add(3).await, ErrorKind::ResourceExhausted, "quota");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn string_tag_precedes_the_tags_that_extend_it() {
    let tags = ["a", "a b", "a1", "a10", "a100", "a2", "a|", "a~", "a~b", "aé", "b", "cd", "ce"];
    check("string", tags.map(Value::from).into()).await.0.stop().await;
}

#[tokio::test]
async fn uuid_tags_sort_by_their_bytes() {
    let tags = [0, 0x25, 0x7c, 0x7d, 0x7e, 0xff].map(|it| Value::Uuid(Uuid::from_bytes([it; 16])));
    check("uuid", tags.into()).await.0.stop().await;
}
