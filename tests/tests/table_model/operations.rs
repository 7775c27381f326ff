//! Runs each operation on single rows on the table and on the model, and compares the results.

use aspen_tables::descriptor::TableState;
use aspen_tables::guest::Operation;
use aspen_tables::schema::Schema;
use aspen_tables::value::Value;
use aspen_tables::{TableError, TableErrorKind};

use crate::table_model::values::{columns, sql_row};
use crate::table_model::world::{World, unique_indexes};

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
        let expected = if let Some(value) = row.get_mut(self.below(200)) {
            // No field can hold this number.
            *value = Value::Integer(10_i128.pow(27) + 1);
            Some(TableErrorKind::Invalid)
        } else {
            match self.change(&statement, &row) {
                None => Some(TableErrorKind::Duplicate),
                Some(rows) => (rows == 0).then_some(TableErrorKind::NotFound),
            }
        };
        let error = self.execute_write(&schema, operation, &row, expected);
        if let Some(error) = &error {
            self.check_constraint(error, &statement, &row);
        }
        if operation == Operation::Upsert {
            self.reach("duplicate in a write", expected == Some(TableErrorKind::Duplicate));
        } else if operation == Operation::Update && error.is_none() {
            self.reach("write during a copy", self.job.is_some());
            self.reach("write during a cleanup", self.table.has_stale_rows());
            self.reach("write without a newer field", row.len() < self.table.fields.len());
        }
    }

    pub fn is_paused(&self) -> bool {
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

    /// Sets some fields of a row, which occasionally include its id.
    pub fn patch(&mut self) {
        if self.is_paused() {
            return;
        }
        let schema = self.declaration();
        let key = vec![self.value("tag"), self.value("id")];
        let mut positions = vec![];
        let mut assignments = vec![];
        let mut values = vec![];
        for _ in 0..=self.below(3) {
            let at = 1 + self.below(schema.fields.len() - 1);
            if !positions.contains(&at) {
                let name = &schema.fields[at].name;
                positions.push(at);
                assignments.push(format!("{name} = ?"));
                values.push(self.value_or_null(name));
            }
        }

        let statement = format!("UPDATE t SET {} WHERE tag = ? AND id = ?", assignments.join(", "));
        let parameters = [&values[..], &key[..]].concat();
        let moves_row = positions.iter().zip(&values).any(|(at, id)| *at == 1 && *id != key[1]);
        let expected = if self.query("SELECT id FROM t WHERE tag = ? AND id = ?", &key).is_empty() {
            Some(TableErrorKind::NotFound)
        } else if moves_row {
            Some(TableErrorKind::Invalid)
        } else {
            self.change(&statement, &parameters).is_none().then_some(TableErrorKind::Duplicate)
        };
        let positions = positions.into_iter().map(|at| Value::from(at as u32)).collect();
        let input = [key, positions, values].map(Value::List);
        if let Some(error) = self.execute_write(&schema, Operation::Patch, &input, expected) {
            self.check_constraint(&error, &statement, &parameters);
        }
        self.reach("patch of the primary key", expected == Some(TableErrorKind::Invalid));
        self.reach("patch during a copy", expected.is_none() && self.job.is_some());
    }

    /// Runs a write, which must succeed, or fail as expected and write nothing.
    fn execute_write(
        &mut self,
        schema: &Schema,
        operation: Operation,
        input: &[Value],
        expected: Option<TableErrorKind>,
    ) -> Option<TableError> {
        let before = expected.map(|_| self.keys.clone());
        let error = self.execute(schema, operation, input).err();
        assert_eq!(error.as_ref().map(TableError::kind), expected, "{operation:?} {input:?}");
        assert!(before.is_none_or(|keys| keys == self.keys), "a rejected row wrote keys");
        error
    }

    /// Asserts that the constraint in the error for a duplicate is enough to reject the statement.
    fn check_constraint(&mut self, error: &TableError, statement: &str, parameters: &[Value]) {
        // The component on a cluster returns only the message.
        if error.kind() != TableErrorKind::Duplicate || self.remote.is_some() {
            return;
        }
        let constraint = error.constraint().unwrap();
        self.change("BEGIN", &[]);
        let mut fields = &self.table.key;
        for index in unique_indexes(&self.table) {
            if constraint.index.as_ref() == Some(&index.name) {
                fields = &index.fields;
            } else {
                self.change(&format!("DROP INDEX {}", index.name), &[]);
            }
        }
        assert_eq!(constraint.fields, *fields, "{error}");
        assert_eq!(self.change(statement, parameters), None, "{error}");
        self.change("ROLLBACK", &[]);
        self.reach("duplicate primary key", constraint.index.is_none());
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
}
