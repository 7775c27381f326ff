//! A table for system tests: its versions, a component that declares it, and an audit of its keys.
//!
//! The audit derives index entries from the documented layout. It shares only the encodings of
//! values with the code that maintains and checks indexes.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use aspen_client::{Client, Error, Item, KeyRange, ReadAt, ScanOptions, TransactionBuilder, Val};
use aspen_core::placement::{copy_tag, descriptor_key};
use aspen_tables::component::append_schemas;
use aspen_tables::descriptor::{Descriptor, IndexDescriptor, TableState};
use aspen_tables::guest::Operation;
use aspen_tables::schema::{Field, Index, IndexKind, Schema};
use aspen_tables::tuple;
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use bytes::Bytes;
use futures::future::{join, join_all};
use serde_json::json;

/// The name of the table, and the alias of its component.
pub const ITEM: &str = "item";

/// The indexes that a version may declare.
pub const INDEXES: [&str; 5] = ["by_color", "by_price", "revenue", "colors", "by_code"];

/// The indexes that a version with labels may declare.
pub const LABELED_INDEXES: [&str; 8] = [
    "by_color",
    "by_price",
    "revenue",
    "all_prices",
    "colors",
    "all_colors",
    "by_label",
    "by_code",
];

/// Returns a declaration with some of [`INDEXES`]. Version 2 renames `price` to `cents`.
pub fn schema(version: u32, indexes: &[&str]) -> Schema {
    let fields = |price| {
        json!([
            {"name": "shop", "type": "string"}, {"name": "id", "type": "u32"},
            {"name": "color", "type": "string"}, {"name": "code", "type": {"option": "u32"}},
            {"name": price, "type": "u32"},
        ])
    };
    let price = if version == 1 { "price" } else { "cents" };
    let schema = json!({
        "name": ITEM, "version": version, "key": ["shop", "id"], "fields": fields(price),
        "indexes": [
            {"name": "by_color", "kind": "index", "fields": ["color"]},
            {"name": "by_price", "kind": "index", "fields": [price]},
            {"name": "revenue", "kind": {"sum": price}, "fields": ["color"]},
            {"name": "colors", "kind": "count", "fields": ["color"], "global": true},
            {"name": "by_code", "kind": "unique", "fields": ["code"], "global": true},
        ],
        "previous":
            (version > 1).then(|| json!({"export": "aspen-migrate", "fields": fields("price")})),
    });
    let mut schema = Schema::parse(schema.to_string().as_bytes()).unwrap();
    schema.fields[4].renamed_from.extend((version > 1).then(|| "price".into()));
    schema.indexes.retain(|index| indexes.contains(&index.name.as_str()));
    schema
}

/// Like [`schema`], with a list of `labels` as the last field, and some of [`LABELED_INDEXES`].
pub fn labeled_schema(version: u32, indexes: &[&str]) -> Schema {
    let mut schema = schema(version, indexes);
    let labels = Field::new("labels", Type::List(Type::String.into()));
    if let Some(previous) = &mut schema.previous {
        previous.fields.push(labels.clone());
    }
    schema.fields.push(labels);

    let price = &schema.fields[4].name;
    let added = json!([
        {"name": "all_prices", "kind": "index", "fields": [price], "table_wide": true},
        {"name": "all_colors", "kind": "count", "fields": ["color"], "table_wide": true},
        {"name": "by_label", "kind": "index", "fields": ["labels"]},
    ]);
    let mut added: Vec<Index> = serde_json::from_value(added).unwrap();
    added.retain(|index| indexes.contains(&index.name.as_str()));
    schema.indexes.append(&mut added);
    schema
}

/// Returns a component that declares the table and forwards operations to the host.
pub fn component(schema: &Schema) -> Bytes {
    edited_component(schema, "", "")
}

/// Like [`component`], with one replacement in its source.
pub fn edited_component(schema: &Schema, from: &str, to: &str) -> Bytes {
    let text = include_str!("../../host/functions/tests/guest/tables.wat");
    assert!(text.contains(from));
    let mut component = wat::parse_str(text.replacen(from, to, 1)).unwrap();
    append_schemas(&mut component, &schema.to_json());
    component.into()
}

/// Returns the tag of a row.
pub fn shop(id: u32) -> String {
    format!("s{}", id % 8)
}

/// Returns the primary key of a row.
pub fn key(id: u32) -> Vec<Value> {
    vec![shop(id).into(), id.into()]
}

/// Returns the values of a row, in either version.
pub fn row(id: u32, color: &str, code: Option<u32>, price: u32) -> Vec<Value> {
    [key(id), vec![color.into(), code.into(), price.into()]].concat()
}

/// Returns the input of a scan of an index.
pub fn scan(index: &str, equal: Vec<Value>) -> Vec<Value> {
    use Value::{List, Null};
    vec![index.into(), List(equal), Null, Null, false.into(), 100.into(), Null]
}

/// Returns the arguments of the component's `execute` function.
pub fn args(operation: Operation, input: Vec<Value>) -> [Val; 2] {
    [Val::U32(operation as u32), Val::Bytes(Value::List(input).encode().into())]
}

/// Decodes the result of `execute`.
pub fn output(result: Option<Val>) -> Value {
    let Some(Val::Bytes(bytes)) = result else { panic!("unexpected result {result:?}") };
    if bytes.is_empty() { Value::Null } else { Value::decode(&bytes).unwrap() }
}

/// Splits the output of a scan: whether more rows follow, and each cursor with its row.
pub fn page(output: Value) -> (bool, Vec<(Value, Value)>) {
    let parts = output.into_list().unwrap();
    let [Value::Bool(more), Value::Bytes(cursors), Value::List(rows)] = &parts[..] else {
        panic!("unexpected page {parts:?}")
    };
    let offset = |at: usize| u32::from_le_bytes(cursors.as_chunks().0[at]) as usize;
    let cursor = |at| Value::Bytes(cursors[offset(at)..offset(at + 1)].into());
    (*more, (0..rows.len()).map(cursor).zip(rows.clone()).collect())
}

/// Executes an operation on the shard of the row `id`.
pub async fn execute(
    client: &Client,
    id: u32,
    operation: Operation,
    input: Vec<Value>,
) -> Result<Value, Error> {
    Ok(output(client.call(ITEM, "execute", shop(id), &args(operation, input)).await?.value))
}

/// Undoes [`stalled_job`].
pub async fn release_jobs(client: &Client) {
    store_copies(client, &client.tables().describe(ITEM).await.unwrap()).await;
}

/// Enough rows that a job takes several steps, at any of which [`stalled_job`] can stop it.
pub const STALLED_ROWS: u32 = 1_000;

/// Keeps a job from copying rows on the shards other than the first, and returns its number once it
/// is retrying. It writes descriptors with a later revision until then, because the job replaces
/// them when it starts to copy. It must therefore be running before the job does.
///
/// The job's first step can overtake those writes, so the table needs [`STALLED_ROWS`] rows.
pub async fn stalled_job(client: &Client) -> u64 {
    let descriptor = later_descriptor(client).await.encode();
    let is_stalled = Cell::new(false);
    let writers = client.router().all().skip(1).map(async |shard| {
        let key = descriptor_key(ITEM, shard).unwrap();
        while !is_stalled.get() {
            client.forced().put(key.clone(), descriptor.clone()).await.unwrap();
        }
    });
    let job = async {
        let job = retrying_job(client).await;
        is_stalled.set(true);
        job
    };
    join(join_all(writers), job).await.1
}

async fn retrying_job(client: &Client) -> u64 {
    loop {
        let jobs = client.tables().jobs().await.unwrap();
        if let Some(job) = jobs.iter().find(|job| job.is_running() && job.error.is_some()) {
            return job.id;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

async fn later_descriptor(client: &Client) -> Descriptor {
    let table = client.tables().describe(ITEM).await.unwrap();
    Descriptor { revision: table.revision + 1000, ..table }
}

async fn store_copies(client: &Client, table: &Descriptor) {
    let keys = client.router().all().skip(1).map(|shard| descriptor_key(ITEM, shard).unwrap());
    let all = keys.fold(TransactionBuilder::new(), |all, key| all.write(key, table.encode()));
    client.forced().commit(all.build().unwrap()).await.unwrap();
}

/// Asserts that, in one snapshot, every index that any shard may read matches the rows. Returns the
/// values of the rows by id.
pub async fn audit(client: &Client) -> Result<BTreeMap<u32, Vec<Value>>, Error> {
    // The snapshot must be compared with the layout in which it was taken.
    client.rerouting(|pinned| async move { audit_layout(&pinned).await }).await
}

async fn audit_layout(client: &Client) -> Result<BTreeMap<u32, Vec<Value>>, Error> {
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let items = client.scan_all(KeyRange::prefix("@table/item/"), options).await?;
    let shadows: BTreeMap<_, _> = under(&items, "new/").collect();
    let mut rows = vec![];
    let mut copies: Vec<_> =
        under(&items, "schema/").map(|(_, it)| Descriptor::decode(ITEM, it).unwrap()).collect();
    copies.sort_by_key(|table| table.revision);
    copies.dedup();
    let is_live = copies.iter().all(Descriptor::is_live);
    if is_live {
        audit_copies(client, &items, copies.iter().any(|table| table.replicated));
    }
    for table in &copies {
        let current = |(key, value)| match stored_row(table, value) {
            Some(row) => (key, row),
            None => {
                let shadow = shadows.get(key).and_then(|shadow| stored_row(table, shadow));
                (key, shadow.expect("tables: a migration skipped a row"))
            }
        };
        rows = under(&items, "row/").map(current).collect();
        table
            .indexes
            .iter()
            .filter(|_| is_live)
            .for_each(|it| audit_index(&items, table, &rows, it));
    }
    if let [table @ Descriptor { state: TableState::Ready, .. }] = &copies[..] {
        let indexes =
            table.indexes.iter().map(|it| format!("index/{}/{:x}/", it.index.name, it.since));
        let parts = indexes.chain(["copy/", "row/", "schema/", "sequence/"].map(String::from));
        let expected: usize = parts.map(|part| under(&items, &part).count()).sum();
        assert_eq!(items.len(), expected, "tables: a job left keys behind");
    }
    let values = |(_, row): (_, Value)| {
        let names = ["shop", "id", "color", "code", "price", "cents", "labels"];
        let values: Vec<_> = names.iter().filter_map(|name| row.get(name).cloned()).collect();
        (integer(&values[1]) as u32, values)
    };
    Ok(rows.into_iter().map(values).collect())
}

/// Asserts that a replicated table has one exact copy per shard, and that any other has none.
fn audit_copies(client: &Client, items: &[Item], is_replicated: bool) {
    let mut count = 0;
    for shard in client.router().all().filter(|_| is_replicated) {
        for part in ["index/", "new/", "row/", "sequence/"] {
            let copy = format!("copy/{{{}}}/{part}", copy_tag(shard));
            let [found, expected] = [&copy[..], part].map(|it| Vec::from_iter(under(items, it)));
            assert_eq!(found, expected, "tables: {copy} on {shard} differs");
            count += under(items, part).count();
        }
    }
    assert_eq!(under(items, "copy/").count(), count, "tables: a copy belongs to no shard");
}

fn audit_index(
    items: &[Item],
    table: &Descriptor,
    rows: &[(&[u8], Value)],
    entry: &IndexDescriptor,
) {
    let (index, name) = (&entry.index, &entry.index.name);
    let (mut entries, mut groups) = (vec![], BTreeMap::<_, [i128; 2]>::new());
    for (pointer, row) in rows {
        let field = |name: &str| {
            let former = || row.get("price").filter(|_| name == "cents");
            row.get(name).or_else(former).expect("tables: a row lacks an indexed field")
        };
        let mut value = field(&index.fields[0]).clone();
        if let Some(Field { ty: Type::Enum(cases), .. }) =
            table.fields.iter().find(|field| field.name == index.fields[0])
        {
            let position = cases.iter().position(|case| Value::from(case.as_str()) == value);
            value = Value::Integer(position.unwrap() as i128);
        }
        for key in entry_keys(index, pointer, &value) {
            match &index.kind {
                IndexKind::Index | IndexKind::Unique => entries.push((key, *pointer)),
                IndexKind::Count => groups.entry(key).or_default()[0] += 1,
                IndexKind::Sum(summed) => {
                    let group = groups.entry(key).or_default();
                    *group = [group[0] + 1, group[1] + integer(field(summed))];
                }
            }
        }
    }
    let part = format!("index/{name}/{:x}/", entry.since);
    if index.is_aggregate() {
        for (key, cell) in under(items, &part) {
            let group = groups.entry(key[..key.len() - 1].to_vec()).or_default();
            let cell = record(cell).into_list().unwrap();
            *group = [group[0] - integer(&cell[0]), group[1] - integer(&cell[1])];
        }
        groups.retain(|_, difference| *difference != [0, 0]);
        assert!(groups.is_empty(), "tables: {name} differs from the rows by {groups:?}");
    } else {
        entries.sort();
        let stored: Vec<_> = under(items, &part).map(|(key, row)| (key.to_vec(), row)).collect();
        assert_eq!(stored, entries, "tables: {name} differs from the rows");
    }
}

/// Returns the keys of a row's entries or groups in an index on one field, which has this value.
fn entry_keys(index: &Index, pointer: &[u8], value: &Value) -> BTreeSet<Vec<u8>> {
    let (tag, id) = pointer.split_at("{s0}".len());
    let values = match value {
        Value::List(elements) => &elements[..],
        scalar => std::slice::from_ref(scalar),
    };
    let mut keys = BTreeSet::new();
    for value in values {
        let mut fields = vec![];
        match value {
            Value::Null => continue,
            Value::Text(text) => tuple::append_string(&mut fields, tuple::TEXT, text.as_bytes()),
            number => tuple::append_integer(&mut fields, false, integer(number) as u64),
        }
        if index.kind == IndexKind::Index {
            if index.table_wide {
                tuple::append_string(&mut fields, tuple::TEXT, &tag[1..tag.len() - 1]);
            }
            fields.extend_from_slice(id);
        }
        keys.insert(if index.table_wide {
            table_wide_key(&fields, tag)
        } else if index.global {
            // Tests avoid the values that need escaping in a tag.
            [&b"={"[..], &fields[..], &b"}"[..]].concat()
        } else {
            [tag, &fields[..]].concat()
        });
    }
    keys
}

fn table_wide_key(fields: &[u8], tag: &[u8]) -> Vec<u8> {
    let mut key = vec![b'>'];
    for byte in fields {
        match byte {
            b'z' => key.extend_from_slice(b"z0"),
            b'{' => key.extend_from_slice(b"z1"),
            b'|' => key.extend_from_slice(b"z2"),
            _ => key.push(*byte),
        }
    }
    key.push(b'|');
    key.extend_from_slice(tag);
    key
}

/// Returns the keys and values in a part of the table, without the prefix of the keys.
fn under<'a>(items: &'a [Item], part: &str) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let prefix = format!("@table/item/{part}");
    items.iter().filter_map(move |Item { key, record }| {
        Some((key.as_bytes().strip_prefix(prefix.as_bytes())?, record.value.as_bytes()))
    })
}

/// Returns the fields of a row by name, unless it has an earlier version.
fn stored_row(table: &Descriptor, stored: &[u8]) -> Option<Value> {
    // The prefix makes an array of the two items.
    let mut items = Value::decode(&[&[0x82], stored].concat()).unwrap().into_list().unwrap();
    let values = items.remove(1).into_list().unwrap();
    let epoch = integer(&items[0]);
    let names = table.fields.iter().map(|field| field.name.clone());
    (epoch >= table.since.into()).then(|| Value::Map(names.zip(values).collect()))
}

fn record(stored: &[u8]) -> Value {
    Value::from_record(stored).expect("tables: a value is not a record")
}

fn integer(value: &Value) -> i128 {
    let Value::Integer(number) = value else { panic!("tables: {value} is not an integer") };
    *number
}
