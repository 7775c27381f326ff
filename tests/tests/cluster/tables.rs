//! Tables in combination with shards, history, watches, access control and forced writes.

mod changes;
mod dependents;
mod large_calls;
mod order;
mod replicated;
mod selections;
mod snapshots;

use aspen_client::tables::{Field, ImportMode, ProblemKind, Query, Row, Schema, Type};
use aspen_client::{
    AccessChange, Client, ComponentHash, Error, ErrorKind, GuestFault, Item, KeyRange, QuotaLimit,
    ReadAt, ScanOptions, TransactionBuilder, Val, WatchFrom,
};
use aspen_core::placement::descriptor_key;
use aspen_node::Timing;
use aspen_tables::guest::Operation::{Delete, Get, Insert, NextId, Scan, Upsert};
use aspen_tables::value::Value;
use aspen_tests::cluster::Cluster;
use aspen_tests::tables::{
    INDEXES, ITEM, args, audit, component, execute, key, output, row, scan, schema, shop,
};

use crate::cluster::tenants::tenant;

/// Starts three shards with red rows, each of which has its id as its code and price.
async fn start(indexes: &[&str], rows: u32) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(1, 3, Timing::default()).await;
    let client = cluster.client().await;
    upload(&client, &schema(1, indexes)).await.unwrap();
    let rows = (0..rows).map(|id| named(row(id, "red", (id < 32).then_some(id), id))).collect();
    assert_eq!(client.tables().import(ITEM, rows, ImportMode::Insert).await.unwrap(), []);
    (cluster, client)
}

fn named(row: Vec<Value>) -> Vec<(String, Value)> {
    ["shop", "id", "color", "code", "price"].map(String::from).into_iter().zip(row).collect()
}

async fn upload(client: &Client, schema: &Schema) -> Result<ComponentHash, Error> {
    client.functions().upload(ITEM, component(schema)).await
}

async fn stored(client: &Client, part: &str) -> Vec<Item> {
    let range = KeyRange::prefix(format!("@table/item/{part}"));
    client.scan_all(range, ScanOptions::default()).await.unwrap()
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, kind: ErrorKind, text: &str) {
    let error = result.unwrap_err();
    assert!(error.kind() == kind && error.to_string().contains(text), "{:?} {error}", error.kind());
}

/// Each node has one shard, and caches the descriptors of the others.
#[tokio::test]
async fn calls_to_other_nodes_follow_a_schema_change() {
    let cluster = Cluster::with_replicas(3, 3, 1, Timing::default()).await;
    let client = cluster.client().await;
    client.admin().wait_for_placement(|it| it.placement.is_settled()).await.unwrap();
    let insert = |id, code| execute(&client, id, Insert, row(id, "red", Some(code), id));
    for (first, indexes) in [(0, &["by_code"][..]), (12, &INDEXES), (24, &["by_code"])] {
        upload(&client, &schema(1, indexes)).await.unwrap();
        futures::future::try_join_all((first..first + 12).map(|id| insert(id, id))).await.unwrap();
        assert_fails(insert(99, first).await, ErrorKind::FunctionError, "unique index by_code");
        assert_eq!(audit(&client).await.unwrap().len(), first as usize + 12);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn global_unique_index_admits_one_of_many_concurrent_calls() {
    let (cluster, client) = start(&["by_code"], 0).await;
    let insert = |id| execute(&client, id, Insert, row(id, "red", Some(7), 1));
    for result in futures::future::join_all((0..8).map(insert)).await {
        if result.is_err() {
            assert_fails(result, ErrorKind::FunctionError, "unique index by_code");
        }
    }
    let rows: Vec<_> = audit(&client).await.unwrap().into_iter().collect();
    let [(winner, values)] = &rows[..] else { panic!("{rows:?}") };
    let lookup = || scan("by_code", vec![7.into()]);
    for id in 0..8 {
        let found = execute(&client, id, Scan, lookup()).await.unwrap().to_string();
        assert!(found.contains(&Value::List(values.clone()).to_string()), "{found}");
    }
    let query = client.query(ITEM, "execute", "s0", &args(Scan, lookup()), ReadAt::Latest).await;
    assert_eq!(output(query.unwrap().value), execute(&client, 0, Scan, lookup()).await.unwrap());
    execute(&client, *winner, Delete, key(*winner)).await.unwrap();
    insert(9).await.unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn import_rejects_only_the_bad_rows_and_advances_sequences() {
    let (cluster, client) = start(&INDEXES, 9).await;
    let next_id = async || execute(&client, 0, NextId, vec![shop(0).into()]).await.unwrap();
    assert_eq!(next_id().await, 9.into());
    let blue = |id, code| row(id, "blue", Some(code), 1);
    let rows = [blue(16, 16), blue(1, 20), blue(17, 2), key(18), blue(24, 16), blue(19, 19)];
    let rejected = client.tables().import(ITEM, rows.map(named).into(), ImportMode::Insert).await;
    assert_eq!(rejected.unwrap().iter().map(|it| it.0).collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert_eq!(audit(&client).await.unwrap().len(), 11);
    assert_eq!(next_id().await, 17.into());
    cluster.stop().await;
}

#[tokio::test]
async fn raw_writes_to_a_table_are_refused() {
    let (cluster, client) = start(&["by_color"], 4).await;
    let (before, raw) = (stored(&client, "").await, "@table/item/row/{s0}\x14");
    client.put("!plain", "").await.unwrap();
    let spread = (0..8).fold(TransactionBuilder::new(), |all, id| all.write(shop(id), ""));
    for result in [
        client.put(raw, "x").await.map(drop),
        client.delete(raw).await.map(drop),
        client.commit(spread.delete(raw).build().unwrap()).await.map(drop),
        client.delete_range(KeyRange::all(), |_| {}).await.map(drop),
    ] {
        assert_fails(result, ErrorKind::InvalidArgument, "table");
    }
    for function in ["put", "delete"] {
        let result = client.forced().call(ITEM, function, raw, &[raw.into()]).await;
        assert_eq!(result.unwrap_err().fault(), Some(&GuestFault::TableKey));
    }
    assert_eq!(stored(&client, "").await, before);
    assert!(client.get("!plain").await.unwrap().is_some());
    cluster.stop().await;
}

#[tokio::test]
async fn check_finds_and_repairs_each_kind_of_drift() {
    use ProblemKind::*;
    let (cluster, client) = start(&INDEXES, 8).await;
    let forced = client.forced();
    let check = async |repair| {
        let problems = client.tables().check(ITEM, repair).await.unwrap().problems;
        problems.into_iter().map(|it| (it.kind, it.is_repaired)).collect::<Vec<_>>()
    };
    execute(&client, 0, Upsert, row(0, "blue", Some(0), 5)).await.unwrap();
    execute(&client, 0, NextId, vec![shop(0).into()]).await.unwrap();
    for (part, value, kinds) in [
        ("index/by_color/", None, vec![MissingEntry]),
        ("index/by_code/", Some("{s1}"), vec![MissingEntry]),
        ("index/revenue/", Some("x"), vec![ExtraEntry, WrongTotal]),
        ("index/colors/", None, vec![WrongTotal]),
        ("index/colors/", Some("x"), vec![WrongTotal]),
        ("sequence/", Some("x"), vec![CorruptSequence]),
        ("row/", None, vec![ExtraEntry, ExtraEntry, ExtraEntry, WrongTotal, WrongTotal]),
    ] {
        let key = stored(&client, part).await.remove(0).key;
        match value {
            Some(value) => forced.put(&key, value).await.map(drop).unwrap(),
            None => forced.delete(&key).await.map(drop).unwrap(),
        }
        for repair in [false, true] {
            let expected: Vec<_> = kinds.iter().map(|kind| (kind.clone(), repair)).collect();
            assert_eq!(check(repair).await, expected, "{part}");
        }
        assert_eq!(check(false).await, [], "{part}");
        audit(&client).await.unwrap();
    }
    let first = stored(&client, "row/").await.remove(0).key;
    let duplicate = [vec![1], Value::List(row(1, "red", Some(2), 1)).encode()].concat();
    forced.put(&first, duplicate).await.unwrap();
    assert_eq!(check(true).await, [(DuplicateRow("by_code".into()), false), (ExtraEntry, true)]);
    forced.put(&first, "x").await.unwrap();
    assert!(matches!(check(true).await[0], (CorruptRow(_), false)));
    assert_fails(execute(&client, 1, Get, key(1)).await, ErrorKind::FunctionFault, "table check");
    cluster.stop().await;
}

#[tokio::test]
async fn corrupt_descriptor_faults_calls_and_stops_no_replica() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    upload(&client, &schema(1, &INDEXES)).await.unwrap();
    let Item { key, record } = stored(&client, "schema/").await.remove(0);
    let valid = str::from_utf8(record.value.as_bytes()).unwrap();
    let insert = || execute(&client, 1, Insert, row(1, "red", Some(1), 1));
    for (from, to) in [
        (valid, ""),
        (r#"["shop","id"]"#, "[]"),
        (r#"["code"]"#, "[]"),
        (r#"["color"]"#, r#"["absent"]"#),
        (r#""item""#, r#""another""#),
        (r#""epoch":1"#, r#""epoch":18446744073709551615"#),
    ] {
        client.forced().put(&key, valid.replace(from, to)).await.unwrap();
        assert_eq!(insert().await.unwrap_err().fault(), Some(&GuestFault::Table), "{to}");
    }
    client.forced().put(&key, valid).await.unwrap();
    insert().await.unwrap();
    cluster.equal_digests().await;
    cluster.stop().await;
}

#[tokio::test]
async fn repair_restores_the_copies_of_a_descriptor() {
    let (cluster, client) = start(&["by_color"], 8).await;
    for shard in client.router().all().skip(1) {
        client.forced().put(descriptor_key(ITEM, shard).unwrap(), "x").await.unwrap();
    }
    client.tables().check(ITEM, true).await.unwrap();
    assert_eq!(audit(&client).await.unwrap().len(), 8);
    cluster.stop().await;
}

#[tokio::test]
async fn historical_reads_use_the_indexes_of_their_time() {
    let (cluster, client) = start(&["by_color", "revenue"], 10).await;
    let all = (0..8).fold(TransactionBuilder::new(), |all, id| all.write(shop(id), ""));
    let at = ReadAt::Time(client.commit(all.build().unwrap()).await.unwrap().time);
    let (tables, red) = (client.tables(), || vec!["s1".into(), "red".into()]);
    let read = async || {
        let input = args(Scan, scan("by_color", red()));
        (
            tables.scan(ITEM, &Query::index("by_color", red()), at).await.unwrap().rows,
            tables.total(ITEM, &Query::index("revenue", []), at).await.unwrap().sum,
            output(client.query(ITEM, "execute", "s1", &input, at).await.unwrap().value),
        )
    };
    let before = read().await;
    assert_eq!((before.0.len(), &before.1), (2, &45.into()));
    execute(&client, 1, Upsert, row(1, "blue", None, 100)).await.unwrap();
    tables.drop_index(ITEM, "by_color").await.unwrap();
    assert_eq!(stored(&client, "index/by_color/").await, []);
    assert_eq!(read().await, before);
    // The migration function reads a field that was added after that time.
    let (mut extended, mut next) = (schema(1, &[]), schema(2, &[]));
    let mut note = extended.fields[3].clone();
    note.name = "note".into();
    extended.fields.push(note.clone());
    next.fields.push(note);
    next.previous.as_mut().unwrap().fields = extended.fields.clone();
    assert_fails(upload(&client, &next).await, ErrorKind::FailedPrecondition, "rows do not have");
    upload(&client, &extended).await.unwrap();
    upload(&client, &next).await.unwrap();
    let old = client.query(ITEM, "execute", "s1", &args(Get, key(1)), at).await.unwrap();
    assert_eq!(output(old.value).to_string(), r#"{"previous":["s1",1,"red",1,1,null]}"#);
    cluster.stop().await;
}

#[tokio::test]
async fn snapshot_covers_every_page_of_a_scan() {
    let (cluster, client) = start(&["by_color"], 300).await;
    let tables = client.tables();
    for (color, query) in [("blue", Query::index("by_color", [])), ("green", Query::rows([]))] {
        let read = async |mut query: Query, mut at: ReadAt| {
            let mut rows = vec![];
            while let Some(page) = tables.next_rows(ITEM, &mut query, &mut at).await.unwrap() {
                rows.extend(page);
            }
            rows
        };
        let expected = read(query.clone(), ReadAt::Latest).await;
        assert_eq!(expected.len(), 300);
        let (mut rest, mut at) = (query.clone(), ReadAt::Snapshot);
        rest.limit = Some(10);
        let mut found = tables.next_rows(ITEM, &mut rest, &mut at).await.unwrap().unwrap();
        let changed = (0..300).map(|id| named(row(id, color, None, id))).collect();
        assert_eq!(tables.import(ITEM, changed, ImportMode::Upsert).await.unwrap(), []);
        rest.limit = None;
        found.extend(read(rest, at).await);
        assert_eq!(found, expected);
        // A new snapshot has every acknowledged write.
        let latest = read(query.clone(), ReadAt::Latest).await;
        assert_ne!(latest, expected);
        assert_eq!(read(query, ReadAt::Snapshot).await, latest);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn row_watch_omits_index_builds_and_reports_migrations() {
    let (cluster, client) = start(&[], 0).await;
    let mut watch = client.tables().watch(ITEM, vec!["s1".into()], WatchFrom::Now).await.unwrap();
    let mut next = async || {
        let change = watch.recv().await.unwrap();
        let last = |row: Row| row.fields.to_string().rsplit(',').next().unwrap().to_string();
        [change.before, change.after].map(|row| row.map(last).unwrap_or_default())
    };
    execute(&client, 2, Insert, row(2, "red", None, 4)).await.unwrap();
    execute(&client, 1, Insert, row(1, "red", None, 5)).await.unwrap();
    upload(&client, &schema(1, &["by_color"])).await.unwrap();
    upload(&client, &schema(2, &["by_color"])).await.unwrap();
    execute(&client, 1, Delete, key(1)).await.unwrap();
    assert_eq!(next().await, ["", r#""price":5}"#]);
    assert_eq!(next().await, [r#""price":5}"#, r#""cents":5}"#]);
    assert_eq!(next().await, [r#""cents":5}"#, ""]);
    cluster.stop().await;
}

#[tokio::test]
async fn permissions_and_key_scopes_apply_to_tables() {
    let (cluster, admin) = start(&["by_color"], 8).await;
    let all = ["deploy:item", "call:item", "read:@table/item/*", "write:@table/item/*"];
    let write = async |client| execute(client, 1, Upsert, row(1, "blue", Some(9), 1)).await;
    let outsider = tenant(&cluster, &admin, "outsider", &all[..2]).await.client;
    let reader = tenant(&cluster, &admin, "reader", &all[..3]).await.client;
    let owner = tenant(&cluster, &admin, "owner", &all).await.client;
    for result in [
        outsider.tables().get(ITEM, key(1), ReadAt::Latest).await.map(drop),
        reader.tables().drop_table(ITEM).await,
        upload(&reader, &schema(1, &INDEXES)).await.map(drop),
        upload(&reader, &schema(2, &[])).await.map(drop),
    ] {
        assert_fails(result, ErrorKind::PermissionDenied, "");
    }
    write(&outsider).await.unwrap();

    // Declaring a table does not give a component more than its deployer has.
    assert_fails(upload(&outsider, &schema(1, &[])).await, ErrorKind::PermissionDenied, "");
    let may = ["deploy:item", "read:@table/item/schema/*"];
    let describer = tenant(&cluster, &admin, "describer", &may).await.client;
    upload(&describer, &schema(1, &[])).await.unwrap();
    assert_fails(execute(&outsider, 1, Get, key(1)).await, ErrorKind::FunctionFault, "key scope");
    admin.functions().remove_alias(ITEM).await.unwrap();
    upload(&reader, &schema(1, &["by_color"])).await.unwrap();
    execute(&reader, 1, Scan, scan("by_color", vec!["s1".into()])).await.unwrap();
    assert_fails(write(&reader).await, ErrorKind::FunctionFault, "key scope");

    admin.functions().remove_alias(ITEM).await.unwrap();
    upload(&owner, &schema(2, &INDEXES)).await.unwrap();
    execute(&owner, 9, Insert, row(9, "gray", Some(10), 1)).await.unwrap();
    let (names, keys) = (ITEM.parse().unwrap(), vec!["@table/other/*".parse().unwrap()]);
    admin.admin().change_access(AccessChange::SetKeyScope { names, keys }).await.unwrap();
    assert_fails(write(&owner).await, ErrorKind::FunctionFault, "key scope");
    assert_eq!(audit(&admin).await.unwrap().len(), 9);
    cluster.stop().await;
}

async fn set_quota(client: &Client, prefix: &str, limit: Option<u64>) {
    let limit = limit.map(|it| QuotaLimit { keys: Some(it), bytes: Some(100 * it) });
    client.admin().set_quota(&prefix.parse().unwrap(), limit).await.unwrap();
}

#[tokio::test]
async fn over_a_quota_builds_are_undone_and_freeing_space_works() {
    let (cluster, client) = start(&INDEXES[1..], 24).await;
    execute(&client, 2, Upsert, row(2, "red", None, 100)).await.unwrap();
    set_quota(&client, "@table/item/*", Some(3)).await;
    let insert = execute(&client, 30, Insert, row(30, "red", None, 1)).await;
    assert_fails(insert, ErrorKind::ResourceExhausted, "quota");
    let build = upload(&client, &schema(1, &INDEXES)).await;
    assert_fails(build, ErrorKind::FailedPrecondition, "needs space");
    assert_eq!(audit(&client).await.unwrap().len(), 24);
    client.tables().drop_index(ITEM, "by_price").await.unwrap();
    for id in 0..24 {
        execute(&client, id, Delete, key(id)).await.unwrap();
    }
    assert_eq!(stored(&client, "index/").await, []);
    client.tables().drop_table(ITEM).await.unwrap();
    cluster.stop().await;
}

#[tokio::test]
async fn quota_of_a_tag_covers_its_rows() {
    let (cluster, client) = start(&["by_color"], 16).await;
    client.put("{s1}/plain", "").await.unwrap();
    set_quota(&client, "{s1}/*", Some(4)).await;
    let insert = |id| execute(&client, id, Insert, row(id, "red", None, 1));
    insert(17).await.unwrap();
    assert_fails(insert(25).await, ErrorKind::ResourceExhausted, "{s1}/*");
    // A full tenant blocks neither the others nor a migration.
    insert(26).await.unwrap();
    upload(&client, &schema(2, &INDEXES)).await.unwrap();
    execute(&client, 1, Delete, key(1)).await.unwrap();
    insert(25).await.unwrap();
    assert_fails(insert(33).await, ErrorKind::ResourceExhausted, "{s1}/*");
    cluster.stop().await;
}

#[tokio::test]
async fn migration_is_held_to_the_quota_of_a_tag() {
    let (cluster, client) = start(&[], 16).await;
    let set_bytes = async |bytes| {
        let limit = Some(QuotaLimit { keys: None, bytes: Some(bytes) });
        client.admin().set_quota(&"{s1}/*".parse().unwrap(), limit).await.unwrap();
    };
    let used = async || client.admin().quotas().await.unwrap()[0].used.bytes;
    set_bytes(1 << 20).await;
    let before = used().await;
    set_bytes(before).await;

    // The rows do not store the default of a new field until a migration rewrites them.
    let note = Field { default: Some("none".into()), ..Field::new("note", Type::String) };
    let mut with_note = schema(1, &[]);
    with_note.fields.push(note.clone());
    upload(&client, &with_note).await.unwrap();
    let mut larger = schema(2, &[]);
    larger.previous.as_mut().unwrap().fields.push(note.clone());
    larger.fields.push(note);
    let refused = upload(&client, &larger).await;
    assert_fails(refused, ErrorKind::FailedPrecondition, "`aspen auth quota '{s1}/*'`");
    assert_eq!((used().await, audit(&client).await.unwrap().len()), (before, 16));

    // The quota needs space only for the growth, and not for a second copy.
    set_bytes(before + before / 2).await;
    upload(&client, &larger).await.unwrap();
    assert!(used().await > before);
    assert!(client.admin().verify().await.unwrap().iter().all(|shard| shard.is_equal()));
    cluster.stop().await;
}

#[tokio::test]
async fn index_build_needs_no_space_in_the_quota_of_a_tag() {
    let (cluster, client) = start(&[], 16).await;
    // The stored rows lack this field, so encoding them again would make them larger.
    let note = Field { default: Some("none".into()), ..Field::new("note", Type::String) };
    let mut with_note = schema(1, &[]);
    with_note.fields.push(note.clone());
    upload(&client, &with_note).await.unwrap();
    set_quota(&client, "{s1}/*", Some(0)).await;
    let rows = stored(&client, "row/").await;
    let quotas = client.admin().quotas().await.unwrap();

    let mut indexed = schema(1, &INDEXES);
    indexed.fields.push(note);
    upload(&client, &indexed).await.unwrap();
    assert_eq!(stored(&client, "row/").await, rows);
    assert_eq!(stored(&client, "new/").await, []);
    assert_eq!(client.admin().quotas().await.unwrap(), quotas);
    assert!(client.tables().check(ITEM, false).await.unwrap().problems.is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn denial_names_the_part_of_the_table_and_the_missing_permission() {
    let (cluster, admin) = start(&["by_code"], 8).await;
    let own = ["read:@table/item/{s1}*", "write:@table/item/{s1}*"];
    let client = tenant(&cluster, &admin, "one", &own).await.client;
    let scan = async |query| client.tables().scan(ITEM, &query, ReadAt::Latest).await.map(drop);
    scan(Query::rows(["s1".into()])).await.unwrap();

    let other_tag = "read the rows of table item with the tag {s2}; this request requires the \
                     permission read:@table/item/{s2}*";
    let rows = vec![named(row(9, "red", None, 1))];
    for (result, text) in [
        (client.tables().get(ITEM, key(2), ReadAt::Latest).await.map(drop), other_tag),
        (scan(Query::rows(["s2".into()])).await, other_tag),
        (scan(Query::rows([])).await, "read table item across tags; "),
        (scan(Query::index("by_code", [1.into()])).await, "read index by_code of table item "),
        (client.tables().import(ITEM, rows, ImportMode::Insert).await.map(drop), "directly"),
    ] {
        assert_fails(result, ErrorKind::PermissionDenied, text);
    }
    cluster.stop().await;
}

/// Regression test: each attempt in apply doubled the pause before an instance was kept again.
#[tokio::test]
async fn calls_that_move_to_a_coordinator_do_not_suspend_instance_reuse() {
    let (cluster, client) = start(&["by_code"], 0).await;
    for id in 0..100 {
        execute(&client, id, Insert, row(id, "red", Some(id), 1)).await.unwrap();
    }
    let statistics = client.functions().statistics().await.unwrap();
    let new_instances: u64 = statistics.iter().map(|function| function.new_instances).sum();
    // About 30 attempts end an instance before the client learns to skip apply.
    assert!(new_instances < 50, "{new_instances}");
    cluster.stop().await;
}

#[tokio::test]
async fn sequence_skips_explicit_ids() {
    let (cluster, client) = start(&[], 0).await;
    let with_id = |id: u32| [&["s0".into(), id.into()], &row(0, "red", None, 1)[2..]].concat();
    let next = async || execute(&client, 0, NextId, vec!["s0".into()]).await.unwrap();
    execute(&client, 0, Insert, with_id(u32::MAX)).await.unwrap();
    assert_eq!(next().await, 1.into());
    for id in (2..=20).chain([1000]) {
        execute(&client, 0, Insert, with_id(id)).await.unwrap();
    }
    assert_eq!([next().await, next().await], [21, 22].map(Value::from));
    cluster.stop().await;
}

#[tokio::test]
async fn cursor_of_another_selection_is_rejected() {
    let (cluster, client) = start(&["by_color", "by_price"], 24).await;
    let mut query = Query::index("by_price", ["s1".into()]);
    query.limit = Some(1);
    let cursor = client.tables().scan(ITEM, &query, ReadAt::Latest).await.unwrap().next.unwrap();
    for (index, id, is_valid) in
        [("by_price", 1, true), ("by_price", 0, false), ("by_color", 1, false)]
    {
        let mut input = scan(index, vec![shop(id).into()]);
        input[6] = Value::Bytes(cursor.clone());
        assert_eq!(execute(&client, id, Scan, input).await.is_ok(), is_valid);
        let mut query = Query::index(index, [shop(id).into()]);
        query.after = Some(cursor.clone());
        assert_eq!(client.tables().scan(ITEM, &query, ReadAt::Latest).await.is_ok(), is_valid);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn malformed_row_from_a_function_is_a_typed_error() {
    let (cluster, client) = start(&["by_color"], 0).await;
    let valid = Value::List(row(1, "red", None, 500)).encode();
    let replaced = |at: usize, bytes: &[u8]| [&valid[..at], bytes, &valid[at + 1..]].concat();
    let insert = async |row: Vec<u8>| {
        client.call(ITEM, "execute", "s1", &[Val::U32(Insert as u32), Val::Bytes(row.into())]).await
    };
    let truncated = (0..valid.len()).map(|length| valid[..length].to_vec());
    for row in truncated.chain([
        [&valid[..], &[0]].concat(),
        replaced(0, &[0x84]),
        replaced(0, &[0x9a, 0xff, 0xff, 0xff, 0xff]),
        replaced(4, &[0x20]),
        replaced(4, &[0x81; 10_000]),
        replaced(6, &[0xff]),
    ]) {
        assert_fails(insert(row).await, ErrorKind::FunctionError, "");
    }
    assert_eq!(stored(&client, "row/").await, []);
    // A longer encoding of a valid value is stored in its shortest form.
    insert(replaced(4, &[0x19, 0, 1])).await.unwrap();
    assert_eq!(stored(&client, "row/").await[0].record.value.as_bytes()[1..], valid);
    cluster.stop().await;
}
