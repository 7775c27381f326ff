//! The virtual table (sqlite.org/vtab.html) through which SQLite reads a [`Source`].
//!
//! Its primary key is a hidden column with the row's key in the store, by which SQLite removes the
//! duplicates from the branches of an OR. Out of scope: everything but the interface.

#![allow(unsafe_code, reason = "rusqlite's traits for virtual tables require a C layout")]

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ffi::{CStr, CString, c_int};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use aspen_client::Item;
use aspen_core::sync::Mutex;
use aspen_tables::row::Row;
use rusqlite::vtab::{
    Context, Filters, IndexConstraint, IndexInfo, Module, VTab, VTabConnection, VTabCursor,
    sqlite3_vtab, sqlite3_vtab_cursor,
};
use rusqlite::{Connection, Error, Result};

use super::plan::{Plan, Subqueries};
use super::source::{Rows, Source};
use crate::failure::Failure;

/// Makes a source available under the name of its relation.
pub fn register(database: &Connection, source: Arc<Source>, subqueries: Subqueries) -> Result<()> {
    const MODULE: Module<Table> = Module::eponymous_only_module().without_rowid();
    let name = source.columns.relation.name().to_string();
    // A panic ends the process, so nothing can observe a broken invariant.
    database.create_module(name.as_str(), &MODULE, Some(AssertUnwindSafe((source, subqueries))))
}

#[repr(C)]
struct Table {
    base: sqlite3_vtab,
    source: Arc<Source>,
    subqueries: Subqueries,
    columns: usize,
    /// The plans that have been offered to SQLite, by their numbers.
    plans: Mutex<Vec<Arc<Plan>>>,
}

#[repr(C)]
struct Cursor<'a> {
    base: sqlite3_vtab_cursor,
    table: &'a Table,
    rows: Rows,
    item: Option<Item>,
    /// The current item's fields, once a column has needed them.
    row: OnceCell<Option<Row<'a>>>,
}

// SAFETY: only SQLite uses the pointers in `base`, and it serializes the use of a connection.
unsafe impl Send for Table {}

// SAFETY: the type has the C layout, and starts with `sqlite3_vtab`.
unsafe impl VTab for Table {
    type Aux = AssertUnwindSafe<(Arc<Source>, Subqueries)>;
    type Cursor<'a> = Cursor<'a>;

    fn connect(
        _: &mut VTabConnection,
        source: Option<&Self::Aux>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> Result<(Cow<'static, CStr>, Self)> {
        let (source, subqueries) = source.ok_or(Error::InvalidQuery)?.0.clone();
        let relation = &source.columns.relation;
        let definitions = relation.definitions(source.columns.has_large_integers);
        let schema =
            format!("CREATE TABLE x({definitions}, _key HIDDEN PRIMARY KEY) WITHOUT ROWID");
        let columns = relation.columns().len();
        let table = Table {
            base: sqlite3_vtab::default(),
            source,
            subqueries,
            columns,
            plans: Mutex::default(),
        };
        Ok((CString::new(schema)?.into(), table))
    }

    fn best_index(&self, info: &mut IndexInfo) -> Result<bool> {
        for (number, constraint) in info.constraints().enumerate() {
            if let Some(value) = info.rhs_value(number)?.filter(|_| is_comparison(&constraint)) {
                let columns = &self.source.columns;
                let checked = columns.check_comparison(constraint.column() as usize, value);
                checked.map_err(|failure| columns.context.fail(failure))?;
            }
        }
        let plan = Plan::choose(&self.source.columns.relation, self.subqueries, info)?;
        let mut plans = self.plans.lock();
        info.set_idx_num(plans.len() as c_int);
        plans.push(plan.into());
        Ok(true)
    }

    fn open(&self) -> Result<Cursor<'_>> {
        let base = sqlite3_vtab_cursor::default();
        Ok(Cursor { base, table: self, rows: Rows::default(), item: None, row: OnceCell::new() })
    }
}

/// Makes SQLite read a column even if `column = constant` determines it. The copy of the constant
/// would have the column's affinity, which rounds a `u64` that is text.
pub fn disable_constant_propagation(database: &Connection) {
    use rusqlite::ffi::{SQLITE_TESTCTRL_OPTIMIZATIONS, sqlite3_test_control};
    /// From `SQLITE_PropagateConst` in `sqliteInt.h`. A test of `aspen sql` fails if it changes.
    const MASK: u64 = 1 << 15;
    // SAFETY: the connection is open, and this operation takes a connection and a 64-bit mask.
    unsafe { sqlite3_test_control(SQLITE_TESTCTRL_OPTIMIZATIONS, database.handle(), MASK) };
}

fn is_comparison(constraint: &IndexConstraint<'_>) -> bool {
    use rusqlite::vtab::IndexConstraintOp::*;
    [SQLITE_INDEX_CONSTRAINT_EQ, SQLITE_INDEX_CONSTRAINT_NE, SQLITE_INDEX_CONSTRAINT_IS]
        .contains(&constraint.operator())
        || [
            SQLITE_INDEX_CONSTRAINT_LT,
            SQLITE_INDEX_CONSTRAINT_LE,
            SQLITE_INDEX_CONSTRAINT_GT,
            SQLITE_INDEX_CONSTRAINT_GE,
        ]
        .contains(&constraint.operator())
}

impl Table {
    fn check<T>(&self, result: Result<T, Failure>) -> Result<T> {
        result.map_err(|failure| self.source.columns.context.fail(failure))
    }
}

// SAFETY: the type has the C layout, and starts with `sqlite3_vtab_cursor`.
unsafe impl VTabCursor for Cursor<'_> {
    fn filter(&mut self, plan: c_int, _: Option<&CStr>, arguments: &Filters<'_>) -> Result<()> {
        let plan =
            self.table.plans.lock().get(plan as usize).cloned().ok_or(Error::InvalidQuery)?;
        let arguments = Vec::from_iter(arguments.iter());
        self.rows = self.table.check(self.table.source.scan(&plan, &arguments))?;
        self.next()
    }

    fn next(&mut self) -> Result<()> {
        self.row.take();
        self.item = self.table.check(self.table.source.next(&mut self.rows))?;
        Ok(())
    }

    fn eof(&self) -> bool {
        self.item.is_none()
    }

    fn column(&self, result: &mut Context, column: c_int) -> Result<()> {
        let Some(item) = &self.item else { return Ok(()) };
        if column as usize >= self.table.columns {
            return result.set_result(item.key.as_bytes());
        }
        let columns = &self.table.source.columns;
        let row = match self.row.get() {
            Some(row) => row,
            None => {
                let row = self.table.check(columns.decode(item))?;
                self.row.get_or_init(|| row)
            }
        };
        let read = columns.read((item, row.as_ref()), column as usize, |it| result.set_result(it));
        self.table.check(read)?
    }

    fn rowid(&self) -> Result<i64> {
        Err(Error::InvalidQuery)
    }
}
