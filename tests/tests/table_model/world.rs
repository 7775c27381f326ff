//! The table under test, its model in SQLite, and the values and schemas to choose from.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use aspen_tables::TableError;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::guest::{self, Operation};
use aspen_tables::layout::Cell;
use aspen_tables::scans::Scans;
use aspen_tables::schema::Schema;
use aspen_tables::store::{CallStore, Page, Store};
use aspen_tables::value::Value;
use aspen_tests::history::Choices;
use rusqlite::types::Value as Sql;
use rusqlite::{Connection, ErrorCode, params_from_iter};

/// Every field and index. A declaration has a prefix of the fields and some of the indexes.
const SCHEMA: &str = r#"{"name": "t", "version": 1, "key": ["tag", "id"], "fields": [
    {"name": "tag", "type": "string"}, {"name": "id", "type": "s64"},
    {"name": "price", "type": {"option": "s32"}}, {"name": "name", "type": {"option": "string"}},
    {"name": "score", "type": {"option": "f64"}}, {"name": "data", "type": {"option": "bytes"}},
    {"name": "size", "type": "u16", "default": 7}, {"name": "flag", "type": "bool", "default": true}
], "indexes": [
    {"name": "a", "kind": "index", "fields": ["name", "score"]},
    {"name": "b", "kind": "index", "fields": ["score", "price"], "descending": ["score", "price"]},
    {"name": "c", "kind": "index", "fields": ["name", "id"], "descending": ["id"], "global": true},
    {"name": "d", "kind": "index", "fields": ["flag", "data"], "global": true},
    {"name": "e", "kind": "unique", "fields": ["price", "name"], "descending": ["price"]},
    {"name": "f", "kind": "unique", "fields": ["score", "data"], "global": true},
    {"name": "g", "kind": "unique", "fields": ["score"]},
    {"name": "h", "kind": "count", "fields": ["name", "data"]},
    {"name": "i", "kind": {"sum": "price"}, "fields": []},
    {"name": "j", "kind": {"sum": "price"}, "fields": ["size", "score"], "global": true},
    {"name": "k", "kind": {"sum": "size"}, "fields": ["size"], "descending": ["size"]}
]}"#;

/// Number of fields that every declaration has.
pub const FIELDS_MIN: usize = 5;
/// The position of the field that migrations change.
pub const PRICE: usize = 2;

/// A change that is copying rows.
pub struct Job {
    pub schema: Schema,
    /// A migration multiplies each price by this factor, and adds 1.
    pub factor: i128,
    /// The rows that the first pass has yet to copy.
    pub uncopied: Vec<Vec<u8>>,
}

pub struct World {
    pub choices: Choices,
    pub full: Schema,
    /// The declarations of the current version, oldest first.
    pub declarations: Vec<Schema>,
    pub table: Arc<Descriptor>,
    pub keys: BTreeMap<Vec<u8>, Vec<u8>>,
    pub reached: BTreeSet<&'static str>,
    pub job: Option<Job>,
    /// True if a migration of the current version has failed.
    pub has_failed: bool,
    pub scans: Scans,
    model: Connection,
}

impl World {
    pub fn new() -> Self {
        let full = Schema::parse(SCHEMA.as_bytes()).unwrap();
        let (fields, indexes) = (full.fields[..FIELDS_MIN].into(), full.indexes[..3].into());
        let first = Schema { fields, indexes, ..full.clone() };
        let model = Connection::open_in_memory().unwrap();
        let create = "CREATE TABLE t (tag, id, price, name, score, data, size DEFAULT 7,
            flag DEFAULT 1, PRIMARY KEY (tag, id))";
        model.execute_batch(create).unwrap();
        let (table, (keys, reached)) = (Descriptor::new(&first, 1).into(), Default::default());
        let (choices, declarations) = (Choices::new(0), vec![first]);
        Self {
            choices,
            full,
            declarations,
            table,
            keys,
            reached,
            job: None,
            has_failed: false,
            scans: Scans::default(),
            model,
        }
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.choices.below(limit as u64) as usize
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub fn declaration(&mut self) -> Schema {
        let at = self.below(self.declarations.len());
        self.declarations[at].clone()
    }

    /// Picks a value other than null. The values are few, and at the edges of the key encoding.
    pub fn value(&mut self, field: &str) -> Value {
        let (infinity, nan) = (f64::INFINITY, f64::NAN);
        match field {
            "tag" => self.pick(&["a", "a{"]).into(),
            "id" => self.pick(&[i64::MIN, -256, -255, -1, 0, 1, 255, 256, i64::MAX]).into(),
            "price" => self.pick(&[-255, -1, 0, 1, 2, 256]).into(),
            "name" => self.pick(&["", "a", "a\0", "a\0b", "}", "%7D"]).into(),
            "score" => self.pick(&[-infinity, -1.5, -0.0, 0.0, 5e-324, infinity, nan, -nan]).into(),
            "data" => Value::Bytes(self.pick(&[vec![], vec![0], vec![0, 255], vec![255]])),
            "size" => self.pick(&[0, 7, 125, u16::MAX]).into(),
            _ => self.pick(&[false, true]).into(),
        }
    }

    pub fn value_or_null(&mut self, field: &str) -> Value {
        let is_optional = ["price", "name", "score", "data"].contains(&field);
        if is_optional && self.below(4) == 0 { Value::Null } else { self.value(field) }
    }

    pub fn reach(&mut self, situation: &'static str, is_reached: bool) {
        self.reached.extend(is_reached.then_some(situation));
    }

    pub fn execute(
        &mut self,
        schema: &Schema,
        operation: Operation,
        input: &[Value],
    ) -> Result<Value, TableError> {
        self.table.admit(schema).unwrap();
        let mut scans = std::mem::take(&mut self.scans);
        let output = guest::execute(
            self,
            &mut scans,
            schema,
            operation,
            &Value::List(input.into()).encode(),
        );
        self.scans = scans;
        let output = output?;
        Ok(if output.is_empty() { Value::Null } else { Value::decode(&output).unwrap() })
    }

    /// Changes the model. Returns the number of changed rows, or `None` for a duplicate.
    pub fn change(&self, statement: &str, values: &[Value]) -> Option<usize> {
        match self.model.execute(statement, params_from_iter(to_sql(values))) {
            Err(it) if it.sqlite_error_code() == Some(ErrorCode::ConstraintViolation) => None,
            result => Some(result.unwrap()),
        }
    }

    pub fn query(&self, query: &str, values: &[Value]) -> Vec<Vec<Sql>> {
        let mut statement = self.model.prepare(query).unwrap();
        let (columns, values) = (statement.column_count(), params_from_iter(to_sql(values)));
        let rows = statement.query_map(values, |row| (0..columns).map(|at| row.get(at)).collect());
        rows.unwrap().map(Result::unwrap).collect()
    }
}

pub fn to_sql(values: &[Value]) -> Vec<Sql> {
    let convert = |value| match value {
        Value::Null => Sql::Null,
        Value::Bool(value) => value.into(),
        Value::Integer(number) => Sql::Integer(number.try_into().unwrap()),
        // SQLite has no NaN, but it sorts text after all numbers.
        Value::Float(number) if number.is_nan() => Sql::Text("NaN".into()),
        Value::Float(number) => number.into(),
        Value::Text(text) => text.into(),
        Value::Bytes(bytes) => bytes.into(),
        other => panic!("{other} is not a scalar"),
    };
    values.iter().cloned().map(convert).collect()
}

impl Store for World {
    type Error = TableError;
    const CELL: Cell = Cell::Calls;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        Ok(self.keys.get(key).cloned())
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), TableError> {
        match value {
            Some(value) => self.keys.insert(key.into(), value.into()),
            None => self.keys.remove(key),
        };
        Ok(())
    }
}

impl CallStore for World {
    fn descriptor(&mut self, _key: &[u8]) -> Result<Arc<Descriptor>, TableError> {
        Ok(self.table.clone())
    }

    fn scan(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Page, TableError> {
        let items = self.keys.range(range.clone()).map(|(key, value)| (key.clone(), value.clone()));
        let mut items: Vec<_> = if reverse { items.rev().collect() } else { items.collect() };
        // A store may end a page early.
        let limit = limit.min(1 + self.below(6));
        let more = items.len() > limit;
        items.truncate(limit);
        Ok(Page::new(items, more))
    }
}
