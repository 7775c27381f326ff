//! The table under test, and its model in SQLite.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use aspen_tables::TableError;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::guest::{self, Operation};
use aspen_tables::layout::Cell;
use aspen_tables::scans::Scans;
use aspen_tables::schema::{Index, IndexKind, Schema};
use aspen_tables::store::{CallStore, Page, Store};
use aspen_tables::value::Value;
use aspen_tests::history::Choices;
use rusqlite::types::Value as Sql;
use rusqlite::{Connection, ErrorCode, params_from_iter};

use crate::table_model::remote::Remote;
use crate::table_model::values::{self, LABELS, Rows, to_sql};

/// The model of the table, and a view that has each row once for each distinct label.
const MODEL: &str = "
    CREATE TABLE t (tag, id, price, name, score, labels, level, day, amount, data, size DEFAULT 7,
        flag DEFAULT 1, PRIMARY KEY (tag, id));
    CREATE TABLE known (label);
    CREATE VIEW elements AS SELECT * FROM t JOIN known ON instr(labels, '<' || hex(label) || '>');";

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
    /// If set, the table is on a cluster instead of in `keys`.
    pub remote: Option<Remote>,
    model: Connection,
}

impl World {
    pub fn new(first: Schema) -> Self {
        let model = Connection::open_in_memory().unwrap();
        model.execute_batch(MODEL).unwrap();
        let world = Self {
            choices: Choices::new(0),
            full: values::full_schema(),
            table: Descriptor::new(&first, 1).into(),
            declarations: vec![first],
            keys: BTreeMap::new(),
            reached: BTreeSet::new(),
            job: None,
            has_failed: false,
            scans: Scans::default(),
            remote: None,
            model,
        };
        for label in LABELS {
            world.change("INSERT INTO known VALUES (?)", &[label.into()]);
        }
        for index in unique_indexes(&world.table) {
            assert!(world.create_unique(index));
        }
        world
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.choices.below(limit as u64) as usize
    }

    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        values::pick(&mut self.choices, items)
    }

    pub fn declaration(&mut self) -> Schema {
        let at = self.below(self.declarations.len());
        self.declarations[at].clone()
    }

    pub fn value(&mut self, field: &str) -> Value {
        values::value(&mut self.choices, field)
    }

    pub fn value_or_null(&mut self, field: &str) -> Value {
        let is_null = values::is_optional(field) && self.below(4) == 0;
        if is_null { Value::Null } else { self.value(field) }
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
        if let Some(remote) = &mut self.remote {
            return remote.execute(operation, input);
        }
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

    pub fn query(&self, query: &str, values: &[Value]) -> Rows {
        let mut statement = self.model.prepare(query).unwrap();
        let (columns, values) = (statement.column_count(), params_from_iter(to_sql(values)));
        let rows = statement.query_map(values, |row| (0..columns).map(|at| row.get(at)).collect());
        rows.unwrap().map(Result::unwrap).collect()
    }

    /// Deletes a row that a query of the model has returned.
    pub fn delete_from_model(&self, row: &[Sql]) {
        let key = params_from_iter(&row[..2]);
        assert_eq!(self.model.execute("DELETE FROM t WHERE tag = ? AND id = ?", key).unwrap(), 1);
    }

    /// Adds a unique index to the model. Returns false if its rows have duplicates.
    pub fn create_unique(&self, index: &Index) -> bool {
        let Index { name, fields, global, .. } = index;
        let columns = format!("{}{}", if *global { "" } else { "tag, " }, fields.join(", "));
        self.change(&format!("CREATE UNIQUE INDEX {name} ON t ({columns})"), &[]).is_some()
    }
}

pub fn unique_indexes(table: &Descriptor) -> impl Iterator<Item = &Index> {
    table.indexes.iter().map(|entry| &entry.index).filter(|index| index.kind == IndexKind::Unique)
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
