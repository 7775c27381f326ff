//! Tests every operation of `aspen:function/tables`, with its errors and faults.

use aspen_core::function::CallEnd;
use aspen_core::ids::{LeaseId, Revision, Version};
use aspen_core::placement::descriptor_key;
use aspen_core::state::State;
use aspen_core::transaction::WriteOp;
use aspen_core::val::Val;
use aspen_core::view::Record;
use aspen_tables::component::append_schemas;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::guest::Operation::{self, *};
use aspen_tables::schema::Schema;
use aspen_tables::select::Selection;
use aspen_tables::value::Value::{self, List, Null};
use bytes::Bytes;

use crate::golden::Case;
use crate::guest::{Shard, wasm};

const SCHEMA: &str = r#"{"name": "item", "version": 1, "key": ["shop", "id"],
    "fields": [{"name": "shop", "type": "string"}, {"name": "id", "type": "u32"},
        {"name": "size", "type": "f64"}, {"name": "code", "type": {"option": "u32"}}],
    "indexes": [{"name": "by_size", "kind": "unique", "fields": ["size"], "descending": ["size"]},
        {"name": "by_code", "kind": "index", "fields": ["code"], "global": true},
        {"name": "ids", "kind": {"sum": "id"}, "fields": []}]}"#;

fn component(schema: &str) -> Bytes {
    let mut component = wasm(include_str!("../guest/tables.wat")).to_vec();
    append_schemas(&mut component, &schema.replace('\n', ""));
    component.into()
}

fn args(operation: Operation, input: Vec<Value>) -> Vec<Val> {
    vec![Val::U32(operation as u32), Val::Bytes(List(input).encode().into())]
}

fn row(id: i32, size: f64) -> Vec<Value> {
    vec!["a".into(), id.into(), size.into(), Null]
}

/// Registers the table and inserts three rows.
pub fn populate(shard: &mut Shard) {
    let table = Descriptor::new(&Schema::parse(SCHEMA.as_bytes()).unwrap(), 1).encode();
    let key = descriptor_key("item", shard.shard).unwrap();
    shard.set(str::from_utf8(key.as_bytes()).unwrap(), str::from_utf8(&table).unwrap(), 1);
    let component = shard.upload(&component(SCHEMA));
    for id in 1..4 {
        let result = shard.call(component, "execute", &args(Insert, row(id, id.into())));
        assert!(matches!(result.end, CallEnd::Returned(_)), "{result:?}");
        for write in result.writes {
            let WriteOp::Set { key, value, .. } = write else { panic!("{write:?}") };
            let (version, lease, at) = (Version::new(1), LeaseId::NONE, Revision::new(1));
            let record = Record { value, version, create_revision: at, mod_revision: at, lease };
            shard.model.set(&key, record);
        }
    }
}

pub fn add(cases: &mut Vec<Case>) {
    let mut add = |name: &str, schema: &str, function: &str, args| {
        let case = Case::new(format!("{PREFIX}{name}"), component(schema)).with(args);
        cases.push(Case { function: function.into(), ..case });
    };
    let (key, tag) = (|id: u32| vec!["a".into(), id.into()], || List(vec!["a".into()]));
    let scan = |index, lower| vec![index, tag(), lower, Null, false.into(), 2.into(), Null];
    let select = |index, equal, skip: u32| {
        vec![index, equal, Null, Null, false.into(), Null, Null, skip.into()]
    };
    let sizes = || List(vec!["a".into(), Selection::any_of([3.0.into(), 1.0.into(), 8.0.into()])]);
    let merged = vec!["by_size".into(), sizes(), Null, Null, true.into(), 2.into(), Null];
    for (name, operation, input) in [
        ("get", Get, key(1)),
        ("get many", Operation::GetMany, vec![List(vec![List(key(1)), List(key(9))]), Null]),
        ("get absent", Get, key(9)),
        ("insert", Insert, row(9, f64::NAN)),
        ("insert duplicate key", Insert, row(1, 9.0)),
        ("insert duplicate value", Insert, row(9, 1.0)),
        ("insert invalid", Insert, row(-1, 9.0)),
        ("insert global", Insert, vec!["a".into(), 9.into(), 9.into(), 9.into()]),
        ("update", Update, row(1, -0.0)),
        ("update absent", Update, row(9, 9.0)),
        ("upsert unchanged", Upsert, row(1, 1.0)),
        ("delete", Delete, key(1)),
        ("delete absent", Delete, key(9)),
        ("scan rows", Scan, scan(Null, Null)),
        ("scan index", Scan, scan("by_size".into(), List(vec![1.into(), false.into()]))),
        ("scan malformed", Scan, vec![]),
        ("total", Total, vec!["ids".into(), tag(), Null, Null]),
        ("groups", Groups, vec!["ids".into(), tag(), Null, Null]),
        ("count", Count, select(Null, tag(), 1)),
        ("count any of", Count, select("by_size".into(), sizes(), 0)),
        ("scan any of", Scan, merged),
        ("delete many", DeleteMany, select(Null, tag(), 1)),
        ("patch", Patch, vec![List(key(1)), List(vec![2.into()]), List(vec![7.5.into()])]),
        ("patch absent", Patch, vec![List(key(9)), List(vec![]), List(vec![])]),
        ("next id", NextId, vec!["a".into()]),
    ] {
        add(name, SCHEMA, "execute", args(operation, input));
    }
    let wider = r#""f64"}, {"name": "new", "type": "u8", "default": 0"#;
    add("undeclared", "", "execute", args(Get, key(1)));
    add("incompatible", &SCHEMA.replace("f64", "f32"), "execute", args(Get, key(1)));
    let (wider, values) = (SCHEMA.replace(r#""f64""#, wider), vec![9.into(), 9.into(), Null]);
    add("unregistered field", &wider, "execute", args(Get, key(1)));
    add("insert unregistered field", &wider, "execute", args(Insert, [key(9), values].concat()));
    add("raw put", SCHEMA, "put", vec!["@table/item/x".into()]);
    add("raw delete", SCHEMA, "delete", vec!["@table/item/x".into()]);
}

/// The start of the names of the cases that need [`populate`].
pub const PREFIX: &str = "tables ";
