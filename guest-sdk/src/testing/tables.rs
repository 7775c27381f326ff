//! Tables in native tests: the host's implementation, running on the harness's keys.
//!
//! Every table is registered exactly as it is declared. Out of scope: schema changes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use aspen_tables::descriptor::Descriptor;
use aspen_tables::guest::{self, Operation};
use aspen_tables::layout::Cell;
use aspen_tables::scans::Scans;
use aspen_tables::schema::Schema;
use aspen_tables::store::{CallStore, Page, Store};
use aspen_tables::{TableError, TableErrorKind};

use super::host;

struct NativeTable(Arc<Descriptor>);

thread_local! {
    /// The parsed schemas, by their JSON.
    static TABLES: RefCell<BTreeMap<Vec<u8>, (Schema, NativeTable)>> = RefCell::default();
}

pub(crate) fn execute(
    _name: &str,
    schema: fn() -> Vec<u8>,
    operation: Operation,
    input: &[u8],
) -> Result<Vec<u8>, TableError> {
    let result = TABLES.with_borrow_mut(|tables| {
        let (schema, table) = tables.entry(schema()).or_insert_with_key(|json| {
            let schema = Schema::parse(json).expect("the table's declaration is invalid");
            let table = NativeTable(Arc::new(Descriptor::new(&schema, 1)));
            (schema, table)
        });
        let mut scans = Scans::default();
        host::swap_scans(&mut scans);
        let result = guest::execute(table, &mut scans, schema, operation, input);
        host::swap_scans(&mut scans);
        result
    });
    result.inspect_err(|error| assert!(error.kind() != TableErrorKind::Corrupt, "{error}"))
}

impl Store for NativeTable {
    type Error = TableError;
    const CELL: Cell = Cell::Calls;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TableError> {
        Ok(host::get(key).map(|record| record.value))
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), TableError> {
        match value {
            Some(value) => host::force_put(key, value),
            None => drop(host::force_delete(key)),
        }
        Ok(())
    }

    fn use_global_index(&mut self) -> Result<(), TableError> {
        host::with(|world| world.is_cross_shard = true);
        Ok(())
    }
}

impl CallStore for NativeTable {
    fn descriptor(&mut self, _key: &[u8]) -> Result<Arc<Descriptor>, TableError> {
        Ok(self.0.clone())
    }

    fn scan(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Page, TableError> {
        let page = host::scan(&range.start, Some(&range.end), reverse, limit as u32);
        let items = page.items.into_iter().map(|item| (item.key, item.record.value));
        Ok(Page::new(items, page.more))
    }
}
