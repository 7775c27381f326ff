//! A table for system tests: its versions, a component that declares it, and an audit of its keys.
//!
//! The audit derives index entries from the documented layout. It shares only the encodings of
//! values with the code that maintains and checks indexes.

use std::collections::BTreeMap;

use aspen_client::{Client, Error, Item, KeyRange, ReadAt, ScanOptions, Val};
use aspen_tables::component::append_schemas;
use aspen_tables::descriptor::{Descriptor, IndexDescriptor, IndexState};
use aspen_tables::guest::Operation;
use aspen_tables::schema::{IndexKind, Schema};
use aspen_tables::tuple;
use aspen_tables::value::Value;
use bytes::Bytes;
use serde_json::json;

/// The name of the table, and the alias of its component.
pub const ITEM: &str = "item";

/// The indexes that a version may declare.
pub const INDEXES: [&str; 5] = ["by_color", "by_price", "revenue", "colors", "by_code"];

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
    schema.indexes.retain(|index| indexes.contains(&index.name.as_str()));
    schema
}

/// Returns a component that declares the table and forwards operations to the host.
pub fn component(schema: &Schema) -> Bytes {
    let text = include_str!("../../host/functions/tests/guest/tables.wat");
    let mut component = wat::parse_str(text).unwrap();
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

/// Executes an operation on the shard of the row `id`.
pub async fn execute(
    client: &Client,
    id: u32,
    operation: Operation,
    input: Vec<Value>,
) -> Result<Value, Error> {
    Ok(output(client.call(ITEM, "execute", shop(id), &args(operation, input)).await?.value))
}

/// Asserts that, in one snapshot, every index that any shard may read matches the rows. Returns the
/// values of the rows by id.
pub async fn audit(client: &Client) -> Result<BTreeMap<u32, Vec<Value>>, Error> {
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let items = client.scan_all(KeyRange::prefix("@table/item/"), options).await?;
    let rows: Vec<_> = under(&items, "row/").map(|(key, value)| (key, record(value))).collect();
    let mut copies: Vec<_> =
        under(&items, "schema/").map(|(_, it)| Descriptor::decode(ITEM, it).unwrap()).collect();
    copies.dedup();
    for table in &copies {
        assert!(copies.iter().all(|it| it.epoch <= table.epoch + 1), "tables: a shard is behind");
        for index in table.indexes.iter().filter(|it| it.state == IndexState::Readable) {
            audit_index(&items, &rows, index);
        }
        let is_migrated = table.version > 1 && table.migration.is_none();
        let has_old_rows = rows.iter().any(|(_, row)| row.get("cents").is_none());
        assert!(!(is_migrated && has_old_rows), "tables: a migration skipped a row");
    }
    let values = |(_, row): (_, Value)| {
        let names = ["shop", "id", "color", "code", "price", "cents"];
        let values: Vec<_> = names.iter().filter_map(|name| row.get(name).cloned()).collect();
        (integer(&values[1]) as u32, values)
    };
    Ok(rows.into_iter().map(values).collect())
}

fn audit_index(items: &[Item], rows: &[(&[u8], Value)], entry: &IndexDescriptor) {
    let (index, name) = (&entry.index, &entry.index.name);
    let (mut entries, mut groups) = (vec![], BTreeMap::<_, [i128; 2]>::new());
    for (pointer, row) in rows {
        let field = |name: &str| row.get(name).expect("tables: a row lacks an indexed field");
        let (tag, id) = pointer.split_at("{s0}".len());
        // Tests avoid the values that need escaping in a tag.
        let mut key = if index.global { b"{".to_vec() } else { tag.to_vec() };
        match field(&index.fields[0]) {
            Value::Null => continue,
            Value::Text(text) => tuple::append_string(&mut key, tuple::TEXT, text.as_bytes()),
            number => tuple::append_integer(&mut key, false, integer(number) as u64),
        }
        key.extend(index.global.then_some(b'}'));
        match &index.kind {
            IndexKind::Index => entries.push(([&key, id].concat(), *pointer)),
            IndexKind::Unique => entries.push((key, *pointer)),
            IndexKind::Count => groups.entry(key).or_default()[0] += 1,
            IndexKind::Sum(summed) => {
                let group = groups.entry(key).or_default();
                *group = [group[0] + 1, group[1] + integer(field(summed))];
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

/// Returns the keys and values in a part of the table, without the prefix of the keys.
fn under<'a>(items: &'a [Item], part: &str) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let prefix = format!("@table/item/{part}");
    items.iter().filter_map(move |Item { key, record }| {
        Some((key.as_bytes().strip_prefix(prefix.as_bytes())?, record.value.as_bytes()))
    })
}

fn record(stored: &[u8]) -> Value {
    Value::from_record(stored).expect("tables: a value is not a record")
}

fn integer(value: &Value) -> i128 {
    let Value::Integer(number) = value else { panic!("tables: {value} is not an integer") };
    *number
}
