//! Schema changes that run under load, fail, or are refused.

use std::cell::Cell;

use aspen_client::tables::Type;
use aspen_client::{Client, ComponentHash, ErrorKind, ShardId};
use aspen_core::placement::descriptor_key;
use aspen_tables::guest::Operation::{Delete, Get, Upsert};
use aspen_tests::tables::{INDEXES, ITEM, audit, component, execute, key, row, schema};
use futures::future::{join, join_all};

use super::{assert_fails, start, stored, upload};

async fn active(client: &Client) -> ComponentHash {
    client.functions().describe(ITEM).await.unwrap().component
}

#[tokio::test]
async fn indexes_are_built_and_rows_migrated_under_continuous_cross_shard_calls() {
    let (cluster, client) = start(&["by_code"], 500).await;
    let (client, is_done) = (&client, &Cell::new(false));
    let write = |id: u32| async move {
        let mut round = 0;
        loop {
            round += 1;
            let row = row(id, &format!("color {id}"), Some(64 + 2 * id + round % 2), round);
            execute(client, id, Upsert, row.clone()).await.unwrap();
            if is_done.get() {
                return (id, row);
            }
        }
    };
    let deploy = async {
        for version in [1, 2] {
            upload(client, &schema(version, &INDEXES)).await.unwrap();
            assert_eq!(client.tables().check(ITEM, false).await.unwrap().rows, 500);
            audit(client).await.unwrap();
        }
        is_done.set(true);
    };
    let (written, ()) = join(join_all((0..6).map(write)), deploy).await;
    let rows = audit(client).await.unwrap();
    written.iter().for_each(|(id, row)| assert_eq!(&rows[id], row));
    let table = client.tables().describe(ITEM).await.unwrap();
    assert!(table.version == 2 && INDEXES.iter().all(|name| table.readable(name).is_ok()));
    cluster.stop().await;
}

#[tokio::test]
async fn unique_build_names_duplicates_and_leaves_the_old_component_active() {
    let (cluster, client) = start(&[], 16).await;
    let (old, unique) = (active(&client).await, schema(1, &["by_code"]));
    execute(&client, 12, Upsert, row(12, "red", Some(3), 1)).await.unwrap();
    let result = upload(&client, &unique).await;
    for text in [r#""s3", "id": 3}"#, r#""s4", "id": 12}"#, r#"{"code": 3}"#] {
        assert_fails(result.clone(), ErrorKind::FailedPrecondition, text);
    }
    assert_eq!(active(&client).await, old);
    assert_eq!(client.tables().describe(ITEM).await.unwrap().indexes, []);
    assert_eq!(stored(&client, "index/").await, []);
    execute(&client, 12, Delete, key(12)).await.unwrap();
    upload(&client, &unique).await.unwrap();
    assert_eq!(stored(&client, "index/").await.len(), 15);
    cluster.stop().await;
}

#[tokio::test]
async fn incompatible_uploads_canaries_and_rollbacks_are_refused() {
    let (cluster, client) = start(&["by_color"], 4).await;
    let (functions, old) = (client.functions(), active(&client).await);
    let refused = |result, text| assert_fails::<()>(result, ErrorKind::FailedPrecondition, text);
    let [mut retyped, mut rekeyed, mut reindexed] = [(); 3].map(|()| schema(1, &INDEXES));
    retyped.fields[4].ty = Type::S64;
    rekeyed.key.push("color".into());
    reindexed.indexes[0].global = true;
    let mut unmigrated = schema(2, &[]);
    unmigrated.previous = None;
    let before = stored(&client, "").await;
    for (schema, text) in [
        (retyped, "`price: u32` becomes `price: s64`"),
        (rekeyed, "primary key"),
        (reindexed, "another name"),
        (unmigrated, "need a migration function"),
        (schema(3, &[]), "deploy version 2 first"),
    ] {
        refused(upload(&client, &schema).await.map(drop), text);
    }
    let new = functions.without_schema_changes().upload("next", component(&schema(2, &[]))).await;
    let new = new.unwrap();
    refused(functions.canary(ITEM, Some((new, 50))).await, "a canary cannot migrate");
    assert_eq!((active(&client).await, stored(&client, "").await), (old, before));

    refused(functions.set_alias("next", new).await, "would break alias item");
    functions.set_alias(ITEM, new).await.unwrap();
    refused(functions.set_alias(ITEM, old).await, "cannot read rows of version 2");
    refused(functions.canary(ITEM, Some((old, 50))).await, "cannot read rows of version 2");
    functions.without_schema_changes().set_alias(ITEM, old).await.unwrap();
    assert_fails(execute(&client, 1, Get, key(1)).await, ErrorKind::FunctionFault, "version 2");
    cluster.stop().await;
}

#[tokio::test]
async fn failed_migration_is_finished_by_another_upload() {
    let (cluster, client) = start(&INDEXES, 8).await;
    let mut broken = schema(2, &INDEXES);
    broken.previous.as_mut().unwrap().export = "aspen-migrate-broken".into();
    let error = upload(&client, &broken).await.unwrap_err().to_string();
    for text in ["the component is active", r#""id": 5}"#, "broken"] {
        assert!(error.contains(text), "{error}");
    }
    let get = async || execute(&client, 1, Get, key(1)).await.unwrap().to_string();
    assert_eq!(get().await, r#"[true,["s1",1,"red",1,1]]"#);
    execute(&client, 2, Upsert, row(2, "blue", None, 9)).await.unwrap();
    let rows = audit(&client).await.unwrap();

    // An upload that stops after the activation leaves a function with another order of fields.
    broken.fields.swap(3, 4);
    client.functions().without_schema_changes().upload(ITEM, component(&broken)).await.unwrap();
    let resumed = client.tables().resume(ITEM).await;
    assert_fails(resumed, ErrorKind::FailedPrecondition, "no longer has the migration function");

    upload(&client, &schema(2, &INDEXES)).await.unwrap();
    assert_eq!(get().await, r#"[false,["s1",1,"red",1,1]]"#);
    assert_eq!(audit(&client).await.unwrap(), rows);
    cluster.stop().await;
}

/// Once a shard has finished a drop, it may receive the global index entries of a new table.
#[tokio::test]
async fn slow_drop_deletes_nothing_on_shards_that_have_finished_it() {
    let (cluster, client) = start(&["by_code"], 16).await;
    let dropping = client.tables().describe(ITEM).await.unwrap().drop_table().unwrap();
    let (dropped, first) = (dropping.next_step().unwrap().1, ShardId::new(0));
    for shard in client.router().all() {
        let table = if shard == first { &dropping } else { &dropped };
        client.forced().put(descriptor_key(ITEM, shard).unwrap(), table.encode()).await.unwrap();
    }
    let mut entries = stored(&client, "index/").await;
    entries.retain(|entry| client.router().shard(entry.key.as_bytes()) != first);
    client.tables().resume(ITEM).await.unwrap();
    assert!(!entries.is_empty() && stored(&client, "index/").await == entries);
    cluster.stop().await;
}

#[tokio::test]
async fn resume_reports_an_upload_that_stopped_before_its_migration() {
    let (cluster, client) = start(&[], 4).await;
    let next = schema(2, &[]);
    client.functions().without_schema_changes().upload(ITEM, component(&next)).await.unwrap();
    let resumed = client.tables().resume(ITEM).await;
    assert_fails(resumed, ErrorKind::FailedPrecondition, "repeat the upload of item");
    upload(&client, &next).await.unwrap();
    client.tables().resume(ITEM).await.unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn corrected_migration_drops_the_index_that_it_could_not_build() {
    let (cluster, client) = start(&[], 8).await;
    execute(&client, 5, Upsert, row(5, "red", Some(3), 1)).await.unwrap();
    upload(&client, &schema(2, &["by_code", "by_color"])).await.unwrap_err();
    upload(&client, &schema(2, &["by_color"])).await.unwrap();
    assert_eq!(audit(&client).await.unwrap().len(), 8);
    assert_eq!(stored(&client, "index/").await.len(), 8);
    cluster.stop().await;
}
