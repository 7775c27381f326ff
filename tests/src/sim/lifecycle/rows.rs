//! The application that uses the table. Each row is a register of the model.
//!
//! It writes rows in every way, and compares selections with the model. Out of scope: comparing the
//! stored indexes with the rows (`crate::tables`).

use std::collections::BTreeMap;

use aspen_client::tables::ImportMode;
use aspen_client::{Client, Error, ErrorKind, ReadAt};
use aspen_tables::guest::Operation;
use aspen_tables::select::Selection;
use aspen_tables::value::Value;
use rand::random_range;

use super::model::{COLD, Model, REGISTERS};
use crate::tables::{self, ITEM};

/// The id of the first row that is written only once.
pub const COLD_ID_MIN: u32 = 100;

/// No other field has one of these values.
const LABELS: [&str; 3] = ["new", "sale", "used"];

/// The positions of the fields that differ between the writes of a row.
const CHANGING_FIELDS: [u32; 3] = [2, 4, 5];

/// The errors of a read through an index that the operator has dropped, or has not built yet.
const MISSING_INDEX: [&str; 3] = ["expected an index", "expected a count", "has no index"];

/// The rows of the table and their model.
pub struct Rows<'a> {
    pub client: &'a Client,
    pub model: &'a Model,
}

impl Rows<'_> {
    /// Makes one random read, or writes the row `id`.
    pub async fn operate(&self, id: u32) -> Result<(), Error> {
        match random_range(0..16) {
            0 => {
                let delete = tables::execute(self.client, id, Operation::Delete, tables::key(id));
                self.model.write(&[&register(id)], None, delete).await.map(drop)
            }
            1 => self.delete_two(id).await,
            2 | 3 => self.import(id).await,
            4 | 5 => self.patch(id).await,
            6 | 7 => tables::audit(self.client).await.map(drop),
            8 => self.scan_by_price(id).await,
            9 => self.scan_by_labels(id).await,
            10 => self.count(id).await,
            _ => self.upsert(id).await,
        }
    }

    pub async fn upsert(&self, id: u32) -> Result<(), Error> {
        let row = self.new_row(id);
        let value = Some(format!("{row:?}"));
        let upsert = tables::execute(self.client, id, Operation::Upsert, row);
        self.model.write(&[&register(id)], value, upsert).await.map(drop)
    }

    fn new_row(&self, id: u32) -> Vec<Value> {
        let color = ["red", "green", "blue"][random_range(0..3)];
        let mut row = tables::row(id, color, Some(id), self.model.next_event() as u32);
        let mut labels = vec![];
        for _ in 0..random_range(0..4) {
            labels.push(Value::from(LABELS[random_range(0..LABELS.len())]));
        }
        row.push(Value::List(labels));
        row
    }

    async fn import(&self, id: u32) -> Result<(), Error> {
        let table = self.client.tables().describe(ITEM).await?;
        assert_eq!(table.fields[2].sql_type.as_deref(), Some("citext"), "the SQL type is lost");
        let row = self.new_row(id);
        let value = Some(format!("{row:?}"));
        let fields = table.fields.iter().map(|field| field.name.clone()).zip(row).collect();
        let import = async {
            let rejected = self.client.tables().import(ITEM, vec![fields], ImportMode::Upsert);
            match rejected.await?.pop() {
                Some((_, reason)) => Err(Error::new(ErrorKind::Conflict, reason.to_string())),
                None => Ok(()),
            }
        };
        self.model.write(&[&register(id)], value, import).await
    }

    /// Sets all fields that can differ, so that the result does not depend on earlier writes.
    async fn patch(&self, id: u32) -> Result<(), Error> {
        let row = self.new_row(id);
        let value = Some(format!("{row:?}"));
        let positions = CHANGING_FIELDS.map(Value::from).to_vec();
        let values = CHANGING_FIELDS.map(|at| row[at as usize].clone()).to_vec();
        let input = vec![Value::List(tables::key(id)), Value::List(positions), Value::List(values)];

        let name = register(id);
        let started = self.model.next_event();
        let patch = tables::execute(self.client, id, Operation::Patch, input);
        match self.model.write(&[&name], value, patch).await {
            Err(error) if error.to_string().contains("has no row") => {
                let allowed = self.model.since(&name, started);
                assert!(allowed.contains(&None), "data: a patch misses {name} in {allowed:?}");
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Deletes the rows of two shops, except the cold ones, with one selection.
    async fn delete_two(&self, id: u32) -> Result<(), Error> {
        use Value::{List, Null};
        let ids = [id, (id + 1) % REGISTERS];
        let shops = List(vec![Selection::any_of(ids.map(tables::shop).map(Value::from))]);
        let upper = List(vec![COLD_ID_MIN.into(), false.into()]);
        let input = vec![Null, shops, Null, upper, false.into(), Null, Null, Null];
        let args = tables::args(Operation::DeleteMany, input);
        let delete = self.client.call_cross_shard(ITEM, "execute", tables::shop(id), &args);
        let names = ids.map(register);
        self.model.write(&[&names[0], &names[1]], None, delete).await.map(drop)
    }

    /// Reads all rows through the table-wide index.
    async fn scan_by_price(&self, id: u32) -> Result<(), Error> {
        let started = self.model.next_event();
        let input = tables::scan("all_prices", vec![]);
        let Some(page) = self.query(id, Operation::Scan, input).await? else { return Ok(()) };
        let rows = rows_of(page);
        assert!(rows.is_sorted_by_key(|row| number(&row[4])), "tables: unordered rows {rows:?}");
        self.check_rows(&rows, started, |_| true);
        Ok(())
    }

    /// Reads the rows of all shops that have either of two labels.
    async fn scan_by_labels(&self, id: u32) -> Result<(), Error> {
        let started = self.model.next_event();
        let first = random_range(0..LABELS.len() - 1);
        let labels = [LABELS[first], LABELS[first + 1]];
        let shops = Selection::any_of((0..REGISTERS).map(tables::shop).map(Value::from));
        let equal = vec![shops, Selection::any_of(labels.map(Value::from))];
        let input = tables::scan("by_label", equal);
        let Some(page) = self.query(id, Operation::Scan, input).await? else { return Ok(()) };
        let rows = rows_of(page);
        assert!(rows.is_sorted_by_key(|row| number(&row[1])), "tables: unordered rows {rows:?}");
        self.check_rows(&rows, started, |row| labels.iter().any(|label| row.contains(*label)));
        Ok(())
    }

    /// Reads the total of the table-wide count.
    async fn count(&self, id: u32) -> Result<(), Error> {
        let started = self.model.next_event();
        let input = vec!["all_colors".into(), Value::List(vec![]), Value::Null, Value::Null];
        let Some(total) = self.query(id, Operation::Total, input).await? else { return Ok(()) };
        let count = number(&total.into_list().unwrap()[0]);

        let mut least = 0;
        let mut most = 0;
        for name in registers() {
            let allowed = self.model.since(&name, started);
            least += u32::from(!allowed.contains(&None));
            most += u32::from(allowed.iter().any(Option::is_some));
        }
        assert!((least..=most).contains(&count), "data: {count} rows, not {least} to {most}");
        Ok(())
    }

    /// Runs a cross-shard query. Returns `None` if the table lacks the index.
    async fn query(
        &self,
        id: u32,
        operation: Operation,
        input: Vec<Value>,
    ) -> Result<Option<Value>, Error> {
        let args = tables::args(operation, input);
        let shop = tables::shop(id);
        match self.client.query_cross_shard(ITEM, "execute", shop, &args, ReadAt::Latest).await {
            Ok(reply) => Ok(Some(tables::output(reply.value))),
            Err(error) => {
                let message = error.to_string();
                let is_missing = MISSING_INDEX.iter().any(|text| message.contains(*text));
                if is_missing { Ok(None) } else { Err(error) }
            }
        }
    }

    /// Asserts that the model allows a scan to return exactly these rows. `is_selected` gets the
    /// value of a register.
    fn check_rows(&self, rows: &[Vec<Value>], started: u64, is_selected: impl Fn(&str) -> bool) {
        let mut found = BTreeMap::new();
        for row in rows {
            let earlier = found.insert(register(number(&row[1])), format!("{row:?}"));
            assert!(earlier.is_none(), "tables: a scan repeats {row:?}");
        }
        for name in registers() {
            let row = found.remove(&name);
            let values = self.model.since(&name, started).into_iter();
            let allowed = Vec::from_iter(values.map(|value| value.filter(|row| is_selected(row))));
            assert!(allowed.contains(&row), "data: a scan has {name} {row:?}, not {allowed:?}");
        }
        assert!(found.is_empty(), "data: a scan has unknown rows {found:?}");
    }
}

fn register(id: u32) -> String {
    format!("row/{id}")
}

fn registers() -> impl Iterator<Item = String> {
    (0..REGISTERS).chain(COLD_ID_MIN..COLD_ID_MIN + COLD).map(register)
}

fn rows_of(page: Value) -> Vec<Vec<Value>> {
    let (more, rows) = tables::page(page);
    assert!(!more, "tables: the rows do not fit in one page");
    rows.into_iter().map(|(_, row)| row.into_list().unwrap()).collect()
}

fn number(value: &Value) -> u32 {
    let Value::Integer(number) = value else { panic!("tables: {value} is not an integer") };
    u32::try_from(*number).unwrap()
}
