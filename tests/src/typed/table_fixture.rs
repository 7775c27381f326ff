//! The tables and rows that the generated clients of all languages are tested against.
//!
//! | table | purpose |
//! |---|---|
//! | `sample` | every type, with the rows of `guest-sdk/table-vectors.json` |
//! | `class` | reserved and colliding names, several pages, and fields that only one side knows |
//! | `moving` | one row, which was migrated from version 1 to version 2 |
//!
//! The key `tables/time` holds a timestamp from before the migration started. After it, row 0 of
//! `class` was updated and row 300 was deleted.

use aspen_client::tables::{FieldValue, ImportMode};
use aspen_client::{Client, KeyRange, Timestamp};
use aspen_tables::component::append_schemas;
use aspen_tables::layout::{ROWS, primary_key};
use aspen_tables::schema::{Schema, field};
use serde_json::{Value, json};

/// A component whose WIT type collides with a row type, and whose migration function fails.
const COMPONENT: &str = r#"(component
  (type $cases (enum "first" "second"))
  (import "class-row" (type $row (eq $cases)))
  (core module $m
    (memory (export "memory") 1)
    (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 16))
    (func (export "run") (param i32))
    ;; Returns ROWS from ["moving", ROWS].
    (func (export "migrate") (param i32 i32) (result i32)
      (i32.store (i32.const 4) (i32.add (local.get 0) (i32.const 8)))
      (i32.store (i32.const 8) (i32.sub (local.get 1) (i32.const 8)))
      (i32.const 0)))
  (core instance $i (instantiate $m))
  (alias core export $i "memory" (core memory $memory))
  (alias core export $i "realloc" (core func $realloc))
  (func (export "run") (param "row" $row) (canon lift (core func $i "run")))
  (func (export "aspen-migrate") (param "rows" (list u8)) (result (result (list u8) (error string)))
    (canon lift (core func $i "migrate") (memory $memory) (realloc $realloc))))"#;

/// Returns the component that the clients are generated from.
pub fn source() -> Vec<u8> {
    component("unregistered", 2)
}

/// Registers the tables and writes only the rows of `sample`.
pub async fn load_sample(client: &Client) {
    client.functions().upload("tables", component("undeclared", 1)).await.unwrap();
    import(client, "sample", vectors()["rows"].as_array().unwrap().clone()).await;
}

/// Registers the tables and writes their rows. Returns the value of `tables/time`.
pub async fn load(client: &Client) -> Timestamp {
    load_sample(client).await;
    let class = |id: u32, case| json!({"self": -1, "from": id, "at": case, "unitPrice": id % 3});
    import(client, "class", (0..=300).map(|id| class(id, "2nd")).collect()).await;
    import(client, "moving", vec![json!({"id": 2, "price": 500})]).await;
    let time = client.watermark(KeyRange::all()).await.unwrap().time;
    client.put("tables/time", time.get().to_string()).await.unwrap();

    let mut updated = class(0, "it's \"x\"");
    updated["unit_price"] = json!({"__proto__": [7, null]});
    import(client, "class", vec![updated]).await;
    let last = primary_key("class", ROWS, [-1, 300].map(FieldValue::from)).unwrap();
    client.forced().delete(last).await.unwrap();
    client.tables().check("class", true).await.unwrap();
    client.functions().upload("tables", component("undeclared", 2)).await.unwrap();
    time
}

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../../guest-sdk/table-vectors.json")).unwrap()
}

/// Returns a component in which `class` has the field `extra`, and `moving` has this version.
fn component(extra: &str, version: u32) -> Vec<u8> {
    let nested = json!({"record": {"__proto__": {"list": {"option": "u64"}}}});
    let class = json!({
        "name": "class", "version": 1, "key": ["self", "from"],
        "fields": [
            {"name": "self", "type": "s64"},
            {"name": "from", "type": "u32"},
            {"name": extra, "type": "u8", "default": 9},
            {"name": "at", "type": {"enum": ["2nd", "Self", "self", "it's \"x\""]}},
            {"name": "unitPrice", "type": "u8"},
            {"name": "unit_price", "type": {"option": nested}},
        ],
        "indexes": [
            {"name": "get", "kind": "index", "fields": ["at"]},
            {"name": "aspen", "kind": "count", "fields": ["unitPrice"]},
        ],
    });
    // Both versions have the same fields, so only the version distinguishes their rows.
    let fields = json!([{"name": "id", "type": "u8"}, {"name": "price", "type": "u32"}]);
    let moving = json!({
        "name": "moving", "version": version, "key": ["id"], "fields": fields,
        "indexes": [{"name": "prices", "kind": {"sum": "price"}, "fields": []}],
        "previous": (version > 1).then(|| json!({"export": "aspen-migrate", "fields": fields})),
    });
    let mut component = wat::parse_str(COMPONENT).unwrap();
    for schema in [&vectors()["schema"], &class, &moving] {
        // Normalize the JSON, because the clients contain the component's hash.
        let schema = Schema::parse(schema.to_string().as_bytes()).unwrap();
        append_schemas(&mut component, &schema.to_json());
    }
    component
}

async fn import(client: &Client, table: &str, rows: Vec<Value>) {
    let fields = client.tables().describe(table).await.unwrap().fields;
    let entry = |(name, json): (&String, &Value)| {
        (name.clone(), field(&fields, name).unwrap().ty.parse_json(json).unwrap())
    };
    let rows = rows.iter().map(|row| row.as_object().unwrap().iter().map(entry).collect());
    let rejected = client.tables().import(table, rows.collect(), ImportMode::Upsert).await;
    assert_eq!(rejected.unwrap(), []);
}
