//! Schema changes that run under load, fail, or are refused.

use std::cell::Cell;
use std::fmt::Debug;

use aspen_client::tables::{Allow, Descriptor, ImportMode, Job, JobPhase, Query, Schema, Type};
use aspen_client::{Client, ComponentHash, ErrorKind, ReadAt};
use aspen_core::ids::ShardId;
use aspen_core::limits::COMPONENT_BYTES_MAX;
use aspen_core::placement::{descriptor_key, is_descriptor_key};
use aspen_node::Timing;
use aspen_tables::component::append_schemas;
use aspen_tables::guest::Operation::{Delete, Get, Scan, Upsert};
use aspen_tables::value::Value;
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::{self, padded};
use aspen_tests::tables::{
    INDEXES, ITEM, STALLED_ROWS, args, audit, component, execute, key, release_jobs, row, scan,
    schema, shop, stalled_job,
};
use futures::future::{join, join_all, try_join_all};

use super::{assert_fails, named, start, stored, upload};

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
            let duplicate = execute(client, id, Upsert, self::row(id, "red", Some(9), 1)).await;
            assert_fails(duplicate, ErrorKind::FunctionError, "unique index by_code");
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
    let read = async {
        while !is_done.get() {
            let page =
                client.tables().scan(ITEM, &Query::rows(["s7".into()]), ReadAt::Latest).await;
            let versions: Vec<_> = page.unwrap().rows.iter().map(|row| row.version).collect();
            assert!(versions == [1; 62] || versions == [2; 62], "{versions:?}");
        }
    };
    let (written, _) = join(join_all((0..6).map(write)), join(deploy, read)).await;
    let rows = audit(client).await.unwrap();
    written.iter().for_each(|(id, row)| assert_eq!(&rows[id], row));
    let table = client.tables().describe(ITEM).await.unwrap();
    assert!(table.version == 2 && INDEXES.iter().all(|name| table.index(name).is_ok()));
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
    let cluster = Cluster::with_shards(1, 3, Timing::default()).await;
    let client = cluster.client().await;
    let functions = client.functions();
    // The component of version 2 remains stored when its table is replaced by one of version 1.
    let new = functions.upload("next", component(&schema(2, &[]))).await.unwrap();
    client.tables().drop_table(ITEM).await.unwrap();
    let old = upload(&client, &schema(1, &["by_color"])).await.unwrap();
    for id in 0..4 {
        execute(&client, id, Upsert, row(id, "red", Some(id), id)).await.unwrap();
    }
    let refused = |result, text| assert_fails::<()>(result, ErrorKind::FailedPrecondition, text);
    let [mut retyped, mut rekeyed, mut reindexed] = [(); 3].map(|()| schema(1, &INDEXES));
    retyped.fields[4].ty = Type::S32;
    rekeyed.key.push("color".into());
    reindexed.indexes[0].global = true;
    let mut unmigrated = schema(2, &[]);
    unmigrated.previous = None;
    let before = stored(&client, "").await;
    for (schema, text) in [
        (retyped, "`price: u32` becomes `price: s32`"),
        (rekeyed, "primary key"),
        (reindexed, "another name"),
        (unmigrated, "need a migration function"),
        (schema(3, &[]), "deploy version 2 first"),
    ] {
        refused(upload(&client, &schema).await.map(drop), text);
    }
    refused(functions.canary(ITEM, Some((new, 50))).await, "a canary cannot migrate");
    assert_eq!((active(&client).await, stored(&client, "").await), (old, before));

    refused(functions.set_alias("next", new).await, "would break alias item");
    functions.set_alias(ITEM, new).await.unwrap();
    refused(functions.set_alias(ITEM, old).await, "cannot read rows of version 2");
    refused(functions.canary(ITEM, Some((old, 50))).await, "cannot read rows of version 2");
    refused(functions.rollback(ITEM, old).await, "cannot read rows of version 2");
    let pinned =
        client.call(&format!("sha256:{old}"), "execute", shop(1), &args(Get, key(1))).await;
    assert_fails(pinned, ErrorKind::FunctionFault, "version 2");
    cluster.stop().await;
}

/// Returns everything that a deployment can change, apart from the revision of the descriptor.
async fn footprint(client: &Client) -> impl PartialEq + Debug + use<> {
    let mut keys = stored(client, "").await;
    keys.retain(|item| !is_descriptor_key(item.key.as_bytes()));
    let tables = client.tables().list().await.unwrap().into_iter();
    let tables: Vec<_> = tables.map(|table| Descriptor { revision: 0, ..table }).collect();
    (keys, tables, client.functions().list().await.unwrap())
}

/// Starts a cluster whose jobs can be stalled. Most rows are in shop 6, so a job's first step
/// includes both rows of each earlier shop.
async fn start_stallable(indexes: &[&str]) -> (Cluster, Client) {
    let (cluster, client) = start(indexes, 16).await;
    assert_ne!(client.router().shard(shop(6).as_bytes()).get(), 0, "shard 0 is never stalled");
    let ids = (22..).step_by(8).take(STALLED_ROWS as usize);
    let rows = ids.map(|id| named(row(id, "red", None, 1))).collect();
    assert_eq!(client.tables().import(ITEM, rows, ImportMode::Insert).await.unwrap(), []);
    (cluster, client)
}

/// Starts a stalled deployment, and abandons it as a killed client would. Returns its job.
async fn abandon(client: &Client, schema: &Schema) -> u64 {
    tokio::select! {
        result = upload(client, schema) => panic!("{result:?}"),
        job = stalled_job(client) => job,
    }
}

#[tokio::test]
async fn failed_migration_names_its_rows_and_leaves_no_trace() {
    let (cluster, client) = start(&INDEXES[..4], 8).await;
    execute(&client, 5, Upsert, row(5, "red", Some(3), 70_000)).await.unwrap();
    let before = footprint(&client).await;
    let [mut broken, mut narrow] = [(); 2].map(|()| schema(2, &INDEXES[..4]));
    broken.previous.as_mut().unwrap().export = "aspen-migrate-broken".into();
    narrow.fields[4].ty = Type::U16;
    for (next, text) in [(broken, "broken"), (narrow, "70000"), (schema(2, &INDEXES), "by_code")] {
        // The component's other table must not be created either.
        let mut component = component(&next).to_vec();
        append_schemas(
            &mut component,
            &Schema { name: "other".into(), ..schema(1, &[]) }.to_json(),
        );
        let error = client.functions().upload(ITEM, component).await.unwrap_err().to_string();
        assert!(error.contains(text) && error.contains(r#""id": 5}"#), "{error}");
        assert_eq!(footprint(&client).await, before);
    }
    let rows = audit(&client).await.unwrap();
    upload(&client, &schema(2, &INDEXES[..4])).await.unwrap();
    assert_eq!(audit(&client).await.unwrap(), rows);
    cluster.stop().await;
}

#[tokio::test]
async fn canceled_migration_leaves_no_trace() {
    let (cluster, client) = start_stallable(&INDEXES).await;
    let before = footprint(&client).await;
    let job = abandon(&client, &schema(2, &INDEXES)).await;
    assert_ne!(stored(&client, "new/").await, []);
    for other in [
        upload(&client, &schema(1, &[])).await.map(drop),
        client.tables().drop_table(ITEM).await,
        client.functions().remove_alias(ITEM).await.map(drop),
    ] {
        assert_fails(other, ErrorKind::FailedPrecondition, "aspen table cancel 2");
    }
    client.tables().cancel(job).await.unwrap();
    assert_fails(client.tables().wait(job).await, ErrorKind::FailedPrecondition, "was canceled");
    assert_eq!(footprint(&client).await, before);
    cluster.stop().await;
}

#[tokio::test]
async fn job_that_cannot_be_canceled_replaces_a_corrupt_descriptor() {
    let (cluster, client) = start(&INDEXES, 2_000).await;
    let key = descriptor_key(ITEM, ShardId::new(1)).unwrap();
    let corrupt = async {
        let is_cleaning =
            |jobs: Vec<Job>| jobs[1..].iter().any(|it| it.phase >= JobPhase::Cleaning);
        while !is_cleaning(client.tables().jobs().await.unwrap()) {}
        client.forced().put(key, "junk").await.unwrap();
    };
    join(client.tables().drop_table(ITEM), corrupt).await.0.unwrap();
    assert_eq!(stored(&client, "row/").await, []);
    cluster.stop().await;
}

#[tokio::test]
async fn forged_row_cannot_free_the_unique_value_of_another_tag() {
    let (cluster, client) = start(&["by_code"], 0).await;
    execute(&client, 1, Upsert, row(1, "red", Some(7), 1)).await.unwrap();
    let forged = stored(&client, "row/").await.remove(0);
    execute(&client, 1, Delete, key(1)).await.unwrap();
    execute(&client, 2, Upsert, row(2, "red", Some(7), 1)).await.unwrap();

    client.forced().put(forged.key, forged.record.value.as_bytes()).await.unwrap();
    execute(&client, 1, Delete, key(1)).await.unwrap();
    assert_eq!(audit(&client).await.unwrap().len(), 1);
    cluster.stop().await;
}

#[tokio::test]
async fn rows_written_during_a_migration_are_validated() {
    let (cluster, client) = start_stallable(&["by_code"]).await;
    let mut next = schema(2, &["by_code"]);
    next.fields[4].ty = Type::U16;
    // These two rows are copied before the job stalls.
    let id = (0..6).find(|id| client.router().shard(shop(*id).as_bytes()).get() == 0).unwrap();
    let write = |id, code, price| execute(&client, id, Upsert, row(id, "red", code, price));
    let job = abandon(&client, &next).await;
    assert_fails(write(id, Some(id + 8), 1).await, ErrorKind::FunctionError, "unique index");
    write(id, Some(id), 70_000).await.unwrap();
    release_jobs(&client).await;
    assert_fails(client.tables().wait(job).await, ErrorKind::FailedPrecondition, "70000");

    // Swapping unique values is not a violation.
    write(id, Some(id), 1).await.unwrap();
    let job = abandon(&client, &next).await;
    for (id, code) in [(id, None), (id + 8, Some(id)), (id, Some(id + 8))] {
        write(id, code, 1).await.unwrap();
    }
    let rows = audit(&client).await.unwrap();
    release_jobs(&client).await;
    let hash = upload(&client, &next).await.unwrap();
    assert_eq!((active(&client).await, audit(&client).await.unwrap()), (hash, rows));
    assert_eq!(client.tables().jobs().await.unwrap().pop().unwrap().id, job);
    assert_fails(client.tables().cancel(job).await, ErrorKind::FailedPrecondition, "has switched");
    cluster.stop().await;
}

#[tokio::test]
async fn migration_runs_on_one_shard_and_on_many() {
    for shards in [1, 32] {
        let cluster = Cluster::with_shards(1, shards, Timing::default()).await;
        let client = cluster.client().await;
        upload(&client, &schema(1, &[])).await.unwrap();
        let rows = (0..200).map(|id| named(row(8 * id, &format!("c{id}"), None, id))).collect();
        client.tables().import(ITEM, rows, ImportMode::Insert).await.unwrap();
        // Instances of an application often deploy it at the same time.
        let next = schema(2, &INDEXES);
        try_join_all((0..3).map(|_| upload(&client, &next))).await.unwrap();
        assert_eq!(audit(&client).await.unwrap().len(), 200);
        assert_eq!(client.tables().describe(ITEM).await.unwrap().version, 2);
        cluster.stop().await;
    }
}

#[tokio::test]
async fn renaming_and_widening_keep_rows_and_ids() {
    let cluster = Cluster::with_shards(1, 2, Timing::default()).await;
    let client = cluster.client().await;
    let colors = |names: &[&str]| Type::Enum(names.iter().map(|it| it.to_string()).collect());
    let mut old = schema(1, &INDEXES);
    old.fields[2].ty = colors(&["green", "red"]);
    let first = upload(&client, &old).await.unwrap();
    execute(&client, 1, Upsert, row(1, "red", None, 5)).await.unwrap();
    let before = (stored(&client, "row/").await, stored(&client, "index/").await);

    let mut new = Schema { version: 1, previous: None, ..schema(2, &INDEXES) };
    new.fields[1].ty = Type::U64;
    new.fields[2].ty = colors(&["blue", "green", "red"]);
    assert_fails(upload(&client, &new).await, ErrorKind::FailedPrecondition, "cases at the end");
    new.fields[2].ty = colors(&["green", "red", "blue"]);
    new.fields[4].ty = Type::Option(Type::S64.into());
    upload(&client, &new).await.unwrap();
    assert_eq!((stored(&client, "row/").await, stored(&client, "index/").await), before);
    let fields = client.tables().describe(ITEM).await.unwrap().fields;
    assert_eq!(fields[4].name, "cents");
    execute(&client, 2, Upsert, row(2, "blue", None, 6)).await.unwrap();
    let mut range = scan("by_color", vec!["s2".into()]);
    range[2] = Value::List(vec!["red".into(), false.into()]);
    let after_red = execute(&client, 2, Scan, range).await.unwrap().to_string();
    assert!(after_red.contains(r#""s2",2,"blue""#), "{after_red}");
    new.fields[2].ty = colors(&["blue", "red"]);
    assert_fails(upload(&client, &new).await, ErrorKind::FailedPrecondition, "declare version 2");

    // Older code uses the rows that fit its types, and faults on the others.
    client.functions().set_alias(ITEM, first).await.unwrap();
    let get = |id| execute(&client, id, Get, key(id));
    assert_eq!(get(1).await.unwrap().to_string(), r#"["s1",1,"red",null,5]"#);
    assert_fails(get(2).await, ErrorKind::FunctionFault, "needs a newer component");
    execute(&client, 1, Upsert, row(1, "green", None, 7)).await.unwrap();
    let get = |id| client.tables().declared(&old).get(ITEM, key(id), ReadAt::Latest);
    assert_eq!(get(1).await.unwrap().unwrap().fields.get("price"), Some(&7.into()));
    assert_fails(get(2).await, ErrorKind::FailedPrecondition, "regenerate");
    assert_eq!(audit(&client).await.unwrap().len(), 2);
    cluster.stop().await;
}

#[tokio::test]
async fn upload_after_a_rollback_during_its_own_cleanup_takes_effect() {
    let (cluster, client) = start(&[], 4000).await;
    let old = active(&client).await;
    let next = schema(1, &["by_color"]);
    let again = async {
        while active(&client).await == old {}
        client.functions().set_alias(ITEM, old).await.unwrap();
        upload(&client, &next).await.unwrap()
    };
    let (first, second) = join(upload(&client, &next), again).await;
    assert_eq!([first.unwrap(), second], [active(&client).await; 2]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn job_during_an_upload_precedes_it_on_every_shard() {
    let (cluster, client) = start(&[], 8).await;
    let client = &client;
    // Runs a whole job once the first part of the component is stored.
    let interrupted = async |alias, bytes: &[u8], next: Schema| {
        let next = Cell::new(Some(next));
        let deploy = |_| {
            let Some(next) = next.take() else { return };
            let runtime = tokio::runtime::Handle::current();
            tokio::task::block_in_place(|| runtime.block_on(upload(client, &next))).unwrap();
        };
        let functions = client.functions().allowing(Allow { signatures: true, ..Allow::default() });
        functions.upload_with(alias, padded(bytes, COMPONENT_BYTES_MAX), deploy).await
    };
    let next = schema(1, &["by_color"]);
    interrupted("other", &component(&next), next).await.unwrap();

    let next = schema(1, &["by_color", "by_price"]);
    let bank = interrupted(ITEM, &guests::component("bank"), next).await.unwrap();
    assert_eq!(active(client).await, bank);
    for tag in 0..20 {
        client.call(ITEM, "touch", tag.to_string(), &[]).await.unwrap();
    }
    assert_eq!(client.tables().describe(ITEM).await.unwrap().indexes.len(), 2);
    assert_eq!(audit(client).await.unwrap().len(), 8);
    cluster.stop().await;
}
