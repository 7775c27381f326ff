//! Runs each operation of a function on the table and on the model, and compares the results.

use aspen_tables::descriptor::TableState;
use aspen_tables::guest::Operation;
use aspen_tables::schema::{Index, IndexKind, Schema};
use aspen_tables::value::Value;
use aspen_tables::{TableError, TableErrorKind};
use aspen_tests::tables::page;
use rusqlite::types::Value as Sql;

use crate::table_model::world::{World, to_sql};

/// A selection, as the input of an operation and as a condition in SQL.
struct Selection {
    input: Vec<Value>,
    condition: String,
    parameters: Vec<Value>,
}

impl World {
    pub fn write(&mut self) {
        let schema = self.declaration();
        let mut row: Vec<_> = schema.fields.iter().map(|it| self.value_or_null(&it.name)).collect();
        if self.is_paused() {
            let error = self.execute(&schema, Operation::Upsert, &row).unwrap_err();
            assert_eq!(error.kind(), TableErrorKind::Pending);
            return self.reach("paused write", true);
        }
        let operation = self.pick(&[Operation::Insert, Operation::Update, Operation::Upsert]);
        let columns = format!("({})", columns(&schema));
        let values: Vec<_> = (1..=row.len()).map(|at| format!("?{at}")).collect();
        let values = format!("({})", values.join(", "));
        let insert = format!("INSERT INTO t {columns} VALUES {values}");
        let set = format!("SET {columns} = {values}");
        let statement = match operation {
            Operation::Insert => insert,
            Operation::Update => format!("UPDATE t {set} WHERE tag = ?1 AND id = ?2"),
            _ => format!("{insert} ON CONFLICT (tag, id) DO UPDATE {set}"),
        };
        let expected = if let Some(value) = row.get_mut(self.below(100)) {
            *value = Value::Integer(i128::from(u64::MAX));
            Some(TableErrorKind::Invalid)
        } else {
            match self.change(&statement, &row) {
                None => Some(TableErrorKind::Duplicate),
                Some(rows) => (rows == 0).then_some(TableErrorKind::NotFound),
            }
        };
        let before = expected.map(|_| self.keys.clone());
        let error = self.execute(&schema, operation, &row).err().map(|error| error.kind());
        assert_eq!(error, expected, "{statement} {row:?}");
        assert!(before.is_none_or(|keys| keys == self.keys), "a rejected row wrote keys");
        if operation == Operation::Upsert {
            self.reach("duplicate in a write", error == Some(TableErrorKind::Duplicate));
        } else if operation == Operation::Update && error.is_none() {
            self.reach("write during a copy", self.job.is_some());
            self.reach("write during a cleanup", self.table.has_stale_rows());
            self.reach("write without a newer field", row.len() < self.table.fields.len());
        }
    }

    fn is_paused(&self) -> bool {
        matches!(self.table.state, TableState::Draining | TableState::Switching)
    }

    pub fn delete(&mut self) {
        if self.is_paused() {
            return;
        }
        let (schema, key) = (self.declaration(), [self.value("tag"), self.value("id")]);
        let existed = self.change("DELETE FROM t WHERE tag = ? AND id = ?", &key) == Some(1);
        assert_eq!(self.execute(&schema, Operation::Delete, &key), Ok(existed.into()));
    }

    pub fn get(&mut self) {
        let (schema, key) = (self.declaration(), [self.value("tag"), self.value("id")]);
        let found = self.execute(&schema, Operation::Get, &key).unwrap();
        let found = (found != Value::Null).then(|| sql_row(found));
        let query = format!("SELECT {} FROM t WHERE tag = ? AND id = ?", columns(&schema));
        assert_eq!(found, self.query(&query, &key).pop());
        self.get_many();
    }

    fn get_many(&mut self) {
        let schema = self.declaration();
        let keys = [(); 3].map(|()| vec![self.value("tag"), self.value("id")]);
        let last = 1 + self.below(schema.fields.len() - 1);
        let positions = [last, self.below(last)];
        let input = [
            Value::List(keys.clone().map(Value::List).into()),
            Value::List(positions.map(|at| Value::from(at as u32)).into()),
        ];
        let found = self.execute(&schema, Operation::GetMany, &input).unwrap().into_list().unwrap();
        let found = found.into_iter().map(|row| (row != Value::Null).then(|| sql_row(row)));
        let columns = positions.map(|at| &*schema.fields[at].name).join(", ");
        let query = format!("SELECT {columns} FROM t WHERE tag = ? AND id = ?");
        assert_eq!(Vec::from_iter(found), keys.map(|key| self.query(&query, &key).pop()));
    }

    /// Reads a range of the primary key, an index, a count or a sum.
    pub fn select(&mut self) {
        let (schema, reverse) = (self.declaration(), self.pick(&[false, true]));
        let index = schema.indexes.get(self.below(schema.indexes.len() + 1));
        let Selection { input, condition, parameters } = self.selection(index);
        let (columns, found) = match index.map(|index| &index.kind) {
            Some(IndexKind::Count) => ("count(*), 0".into(), self.total(&schema, &input)),
            Some(IndexKind::Sum(field)) => {
                (format!("count(*), ifnull(sum({field}), 0)"), self.total(&schema, &input))
            }
            _ => (columns(&schema), self.pages(&schema, &input, reverse)),
        };
        let unavailable = index.and_then(|index| self.table.index(&index.name).err());
        if let [.., Value::List(lower), Value::List(upper)] = &input[..]
            && self.query("SELECT ? > ?", &[lower[0].clone(), upper[0].clone()])
                == [[Sql::Integer(1)]]
        {
            assert_eq!(found.unwrap_err().kind(), TableErrorKind::Invalid);
            return self.reach("reversed range", true);
        }
        if found.is_err() {
            assert_eq!(found.err(), unavailable);
            return self.reach("read of an unavailable index", true);
        }
        let term = |(name, is_descending): (&String, bool)| {
            let direction = if is_descending == reverse { "ASC" } else { "DESC" };
            format!("{name} {direction} NULLS {}", if reverse { "LAST" } else { "FIRST" })
        };
        let indexed = index.iter().flat_map(|index| {
            index.fields.iter().map(|name| (name, index.descending.contains(name)))
        });
        let order = indexed.chain(schema.key.iter().map(|name| (name, false))).map(term);
        let order = order.collect::<Vec<_>>().join(", ");
        let query = format!("SELECT {columns} FROM t WHERE {condition} ORDER BY {order}");
        assert_eq!(found, Ok(self.query(&query, &parameters)), "{query} {input:?}");
        if !index.is_some_and(Index::is_aggregate) && self.below(4) == 0 {
            self.iterate(&schema, &input, reverse, |world| world.query(&query, &parameters));
        }
    }

    /// Writes between the pages of an iterator. It must return the rows that were selected at the
    /// start and still are, in their original order and with their current values.
    fn iterate(
        &mut self,
        schema: &Schema,
        input: &[Value],
        reverse: bool,
        selected: impl Fn(&World) -> Vec<Vec<Sql>>,
    ) {
        let mut original = selected(self).into_iter();
        let mut after = Value::Null;
        loop {
            let limit = self.pick(&[1, 1, 2, 3]);
            let input = [input, &[reverse.into(), limit.into(), after.clone(), 0.into()]].concat();
            let (more, page) = page(self.execute(schema, Operation::Scan, &input).unwrap());
            let now = selected(self);
            let mut next = || original.find_map(|old| now.iter().find(|row| row[..2] == old[..2]));
            for (cursor, row) in page {
                assert_eq!(Some(&sql_row(row)), next(), "{input:?}");
                after = cursor;
            }
            if !more {
                self.scans = Default::default();
                return assert_eq!(next(), None, "{input:?}");
            }
            self.delete();
            (0..3).for_each(|_| self.write());
            self.reach("write during an iteration", selected(self) != now);
        }
    }

    fn selection(&mut self, index: Option<&Index>) -> Selection {
        let names = match index {
            Some(index) if index.global => index.fields.clone(),
            Some(index) => [&["tag".into()], &index.fields[..]].concat(),
            None => self.table.key.clone(),
        };
        let used = 1 + self.below(names.len()).min(self.below(names.len()));
        let mut parameters = vec![self.value(&names[0])];
        parameters.extend(names[1..used].iter().map(|name| self.value_or_null(name)));
        let mut terms: Vec<_> = names[..used].iter().map(|name| format!("{name} IS ?")).collect();
        let mut input = vec![index.map(|it| &*it.name).into(), Value::List(parameters.clone())];
        for relation in [">", "<"] {
            let bound = names.get(used).filter(|_| self.below(3) == 0).map(|name| {
                let (value, or_equal) = (self.value(name), self.pick(&["", "="]));
                terms.push(format!("{name} {relation}{or_equal} ?"));
                parameters.push(value.clone());
                Value::List(vec![value, (or_equal == "=").into()])
            });
            input.push(bound.into());
        }
        Selection { input, condition: terms.join(" AND "), parameters }
    }

    fn total(&mut self, schema: &Schema, input: &[Value]) -> Result<Vec<Vec<Sql>>, TableError> {
        let total = self.execute(schema, Operation::Total, input)?.into_list()?;
        self.reach("nonzero sum", total[1] != 0.into());
        Ok(vec![to_sql(&total)])
    }

    fn pages(
        &mut self,
        schema: &Schema,
        input: &[Value],
        reverse: bool,
    ) -> Result<Vec<Vec<Sql>>, TableError> {
        let (mut rows, mut cursors) = (vec![], vec![]);
        loop {
            let (limit, after) = (self.pick(&[1, 2, 3, u32::MAX]), cursors.last().cloned());
            let input = [input, &[reverse.into(), limit.into(), after.into()]].concat();
            let (more, page) = page(self.execute(schema, Operation::Scan, &input)?);
            assert!((usize::from(more)..=limit as usize).contains(&page.len()));
            for (cursor, row) in page {
                assert!(!cursors.contains(&cursor), "a scan repeats a row");
                cursors.push(cursor);
                rows.push(sql_row(row));
            }
            if !more {
                return Ok(rows);
            }
            self.reach("later page of an index", input[0] != Value::Null);
        }
    }
}

fn columns(schema: &Schema) -> String {
    schema.fields.iter().map(|field| &*field.name).collect::<Vec<_>>().join(", ")
}

fn sql_row(row: Value) -> Vec<Sql> {
    to_sql(&row.into_list().unwrap())
}
