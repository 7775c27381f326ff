//! Adds the rows with which a test starts, without running the component.
//!
//! Guarantees the same keys and the same checks as a function's `insert`, apart from its limits on
//! fuel, tags and the number of writes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use aspen_core::function::Manifest;
use aspen_core::key::{Key, Value};
use aspen_core::state::Model;
use aspen_core::transaction::WriteOp;
use aspen_core::view::View;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::guest::{self, Operation};
use aspen_tables::layout::Cell;
use aspen_tables::scans::Scans;
use aspen_tables::schema::Schema;
use aspen_tables::store::{CallStore, Page, Store};

use super::values::{Error, unhex};

/// Returns the writes that insert `rows`, which are in hexadecimal, into a table of the component.
pub(super) fn writes(
    manifest: &Manifest,
    model: &Model,
    table: &str,
    rows: &[String],
) -> Result<Vec<WriteOp>, Error> {
    let schema = declared(manifest, table)?;
    let descriptor = Arc::new(Descriptor::new(&schema, 1));
    let mut store = Overlay { model, descriptor, written: BTreeMap::new() };
    for row in rows {
        guest::execute(
            &mut store,
            &mut Scans::default(),
            &schema,
            Operation::Insert,
            &unhex(row)?,
        )?;
    }

    let mut writes = vec![];
    for (key, value) in store.written {
        writes.push(match value {
            Some(value) => WriteOp::set(key, value),
            None => WriteOp::Delete { key },
        });
    }
    Ok(writes)
}

fn declared(manifest: &Manifest, table: &str) -> Result<Schema, Error> {
    for json in &manifest.tables {
        let schema = Schema::parse(json.as_bytes())?;
        if schema.name == table {
            return Ok(schema);
        }
    }
    Err(format!("the component does not declare table {table}").into())
}

/// The harness's keys, and the writes so far.
struct Overlay<'a> {
    model: &'a Model,
    descriptor: Arc<Descriptor>,
    written: BTreeMap<Key, Option<Value>>,
}

impl Store for Overlay<'_> {
    type Error = Error;
    const CELL: Cell = Cell::Calls;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let key = Key::new(key)?;
        let value = match self.written.get(&key) {
            Some(written) => written.clone(),
            None => self.model.get(&key)?.map(|record| record.value),
        };
        Ok(value.map(|value| value.as_bytes().to_vec()))
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        let value = value.map(Value::new).transpose()?;
        self.written.insert(Key::new(key)?, value);
        Ok(())
    }
}

impl CallStore for Overlay<'_> {
    fn descriptor(&mut self, _key: &[u8]) -> Result<Arc<Descriptor>, Error> {
        Ok(self.descriptor.clone())
    }

    fn scan(&mut self, _: &Range<Vec<u8>>, _: bool, _: usize) -> Result<Page, Error> {
        Err("an insert reads no ranges".into())
    }
}
