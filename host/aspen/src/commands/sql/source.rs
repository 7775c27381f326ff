//! [`Source`]: reads a relation for one statement, from the cluster or from a local copy.
//!
//! A join scans its inner table once per outer row. A few lookups are cheaper than copying a large
//! table, but many are not, and the sizes are unknown. Beyond the first few, each lookup therefore
//! also copies a page, until the copy can take over (the ski rental problem). Guarantees that a
//! table is read whole at most twice, and that lookups cost about as much as that at most.

use std::collections::HashSet;
use std::sync::Arc;
use std::vec;

use aspen_client::tables::{FieldValue, Query};
use aspen_client::{ErrorKind, Item, Key};
use aspen_core::sync::Mutex;
use aspen_tables::row::Row;
use rusqlite::types::ValueRef;

use super::cache::Cache;
use super::context::{Context, EXACT_ALTERNATIVE};
use super::convert::{self, Cell, FLOAT_DIGITS, Operand, Owned, scalar_text, unsigned_text};
use super::plan::{Comparison, Condition, Plan};
use super::relation::{Pages, Relation, key_cell};
use crate::failure::Failure;

/// The number of lookups that do not add to the copy.
const FREE_LOOKUPS: usize = 64;

/// The number of rows that a scan reads in the time that an index needs to fetch one.
const SCANNED_PER_INDEXED: usize = 32;

/// The number of rows that a scan reads in the time of one request.
const SCANNED_PER_REQUEST: usize = 250;

/// A relation with the state of its reads.
pub struct Source {
    pub columns: Arc<Columns>,
    state: Mutex<State>,
}

/// Converts the fields of a relation, and observes their values.
pub struct Columns {
    pub relation: Relation,
    pub context: Arc<Context>,
    /// True if `u64` columns have no affinity in this run.
    pub has_large_integers: bool,
    /// For each column, the largest magnitude of an integer that has been read.
    largest: Mutex<Vec<f64>>,
}

#[derive(Default)]
struct State {
    scans: usize,
    has_scanned_all: bool,
    /// The number of rows to copy before the next lookup.
    debt: isize,
    copy: LocalCopy,
}

#[derive(Default)]
enum LocalCopy {
    #[default]
    None,
    Partial(Cache, Pages),
    Complete(Cache),
    /// The client may read only parts of the relation.
    Denied,
}

/// The remainder of one scan.
#[derive(Default)]
pub struct Rows {
    page: vec::IntoIter<Item>,
    remote: Option<Pages>,
    cached: vec::IntoIter<i64>,
    /// The conditions, in case the copy takes over.
    known: Vec<(Condition, Owned)>,
    /// The rows that an index has returned.
    returned: Option<HashSet<Key>>,
}

impl Source {
    pub fn new(relation: Relation, context: Arc<Context>) -> Source {
        let largest = Mutex::new(vec![0.0; relation.columns().len()]);
        let has_large_integers = context.has_large_integers();
        Source {
            columns: Arc::new(Columns { relation, context, has_large_integers, largest }),
            state: Mutex::default(),
        }
    }

    /// Begins a scan, with a value for each of the plan's conditions.
    pub fn scan(&self, plan: &Plan, arguments: &[ValueRef<'_>]) -> Result<Rows, Failure> {
        let Columns { relation, context, .. } = &*self.columns;
        let mut values = vec![];
        let mut known = vec![];
        for (condition @ (comparison, column), argument) in plan.conditions.iter().zip(arguments) {
            self.columns.check_comparison(*column, *argument)?;
            values.push(
                match relation.operand(*column, *argument, *comparison == Comparison::Equal) {
                    Operand::Never => return Ok(Rows::default()),
                    Operand::Unknown => None,
                    Operand::Value(value) => {
                        // The copy has no collations.
                        known.push((
                            *condition,
                            match value {
                                FieldValue::Timestamp(_) | FieldValue::Uuid(_) => {
                                    Owned::Text(scalar_text(&value).into())
                                }
                                _ => Owned::new(*argument),
                            },
                        ));
                        Some(value)
                    }
                },
            );
        }
        let query = plan.query(&values);
        let state = &mut *self.state.lock();
        state.scans += 1;
        if query == Query::rows([]) && std::mem::replace(&mut state.has_scanned_all, true) {
            self.copy(state, isize::MAX / 2)?;
        }
        if let LocalCopy::Complete(cache) = &mut state.copy {
            return Ok(Rows { cached: cache.find(&known)?.into_iter(), ..Rows::default() });
        }
        Ok(Rows {
            remote: relation.scan(&context.snapshot, &query)?,
            known,
            returned: query.index.map(|_| HashSet::new()),
            ..Rows::default()
        })
    }

    /// Returns the next row of a scan.
    pub fn next(&self, rows: &mut Rows) -> Result<Option<Item>, Failure> {
        loop {
            if let Some(item) = rows.page.next() {
                return Ok(Some(item));
            }
            let state = &mut *self.state.lock();
            if rows.remote.is_some() {
                self.fetch(state, rows)?;
                continue;
            }
            let (LocalCopy::Complete(cache), Some(id)) = (&state.copy, rows.cached.next()) else {
                return Ok(None);
            };
            let item = cache.get(id)?;
            if rows.returned.as_ref().is_none_or(|keys| !keys.contains(&item.key)) {
                return Ok(Some(item));
            }
        }
    }

    /// Reads a page from the cluster, or hands an index scan over to the copy.
    fn fetch(&self, state: &mut State, rows: &mut Rows) -> Result<(), Failure> {
        let context = &self.columns.context;
        let Some(mut pages) = rows.remote.take() else { return Ok(()) };
        if let (LocalCopy::Complete(cache), Some(_)) = (&mut state.copy, &rows.returned) {
            rows.cached = cache.find(&rows.known)?.into_iter();
            return Ok(());
        }
        let page = context.wait(pages.next(&context.snapshot))?;
        rows.remote = page.is_some().then_some(pages);
        let page = page.unwrap_or_default();
        context.count(page.len());
        let mut cost = page.len().max(SCANNED_PER_REQUEST);
        let mut lookups = state.scans;
        if let Some(returned) = &mut rows.returned {
            returned.extend(page.iter().map(|item| item.key.clone()));
            cost = cost.max(page.len() * SCANNED_PER_INDEXED);
            lookups += returned.len() / SCANNED_PER_INDEXED;
        }
        rows.page = page.into_iter();
        if lookups > FREE_LOOKUPS { self.copy(state, cost as isize) } else { Ok(()) }
    }

    /// Copies about this many more rows.
    fn copy(&self, state: &mut State, rows: isize) -> Result<(), Failure> {
        state.debt = state.debt.saturating_add(rows);
        while state.debt > 0 && matches!(state.copy, LocalCopy::None | LocalCopy::Partial(..)) {
            state.copy = match self.copy_page(std::mem::take(&mut state.copy), &mut state.debt) {
                Err(failure) if failure.kind == ErrorKind::PermissionDenied => LocalCopy::Denied,
                copy => copy?,
            };
        }
        Ok(())
    }

    fn copy_page(&self, copy: LocalCopy, debt: &mut isize) -> Result<LocalCopy, Failure> {
        let Columns { relation, context, .. } = &*self.columns;
        let LocalCopy::Partial(cache, mut pages) = copy else {
            let columns = self.columns.clone();
            let cell = move |item: &Item, at| {
                columns.indexed(item, at).map_err(|it| columns.context.fail(it))
            };
            let cache = Cache::new(context.database()?, cell)?;
            return Ok(match relation.scan(&context.snapshot, &Query::rows([]))? {
                Some(pages) => LocalCopy::Partial(cache, pages),
                None => LocalCopy::Complete(cache),
            });
        };
        let Some(page) = context.wait(pages.next(&context.snapshot))? else {
            return Ok(LocalCopy::Complete(cache));
        };
        context.count(page.len());
        *debt -= page.len() as isize;
        cache.append(&page)?;
        Ok(LocalCopy::Partial(cache, pages))
    }
}

impl Columns {
    /// Decodes a row of a table; returns `None` for a plain key.
    pub fn decode(&self, item: &Item) -> Result<Option<Row<'_>>, Failure> {
        let Relation::Table(table) = &self.relation else { return Ok(None) };
        let corrupt = |error| {
            Failure::other(format!("{}: {error}; run `aspen table check {}`", item.key, table.name))
        };
        Row::decode(table, item.record.value.as_bytes()).map(Some).map_err(corrupt)
    }

    /// Passes the value of a column to `read`. `row` is the result of [`Self::decode`].
    pub fn read<T>(
        &self,
        (item, row): (&Item, Option<&Row<'_>>),
        column: usize,
        read: impl FnOnce(ValueRef<'_>) -> T,
    ) -> Result<T, Failure> {
        let name = || format!("{}.{}", self.relation.name(), self.relation.columns()[column].0);
        let observe = |number: f64| {
            let largest = &mut self.largest.lock()[column];
            *largest = largest.max(number.abs());
        };
        Ok(match row.map_or_else(|| key_cell(item, column), |row| convert::cell(row, column)) {
            Cell::Plain(value) => {
                if let ValueRef::Integer(number) = value {
                    observe(number as f64);
                }
                read(value)
            }
            Cell::Text(text) => read(text.as_str().into()),
            Cell::Unsigned(number) => {
                observe(number as f64);
                if !self.has_large_integers {
                    self.context.expect_large_integers();
                    return Err(Failure::other("the statement must run again"));
                }
                self.context.warn(format!(
                    "{} has values above 2^63-1, which are text with 20 digits in SQL; \
                     {EXACT_ALTERNATIVE}",
                    name()
                ));
                read(unsigned_text(number).as_str().into())
            }
            Cell::NotANumber => {
                self.context.warn(format!("{} has NaN, which is NULL in SQL", name()));
                read(ValueRef::Null)
            }
            Cell::TooPrecise(number) => {
                return Err(Failure::usage(format!(
                    "{} has the value {number}, but SQLite keeps only {FLOAT_DIGITS} digits; \
                     {EXACT_ALTERNATIVE}",
                    name()
                )));
            }
        })
    }

    /// Warns if a column is compared with a value of the wrong kind. Fails if that value is a large
    /// `u64` without its leading zero.
    pub fn check_comparison(&self, column: usize, value: ValueRef<'_>) -> Result<(), Failure> {
        if self.relation.is_u64(column)
            && let Ok(text) = value.as_str()
            && let Some(number) = convert::parse_unsigned(&format!("0{text}"))
        {
            return Err(Failure::usage(format!(
                "a u64 above 2^63-1 is text with 20 digits; write '{text}' as '{}'",
                unsigned_text(number.into())
            )));
        }
        if let Some(field) = self.relation.fields().get(column)
            && let Some(kind) = convert::mismatch(&field.ty, value)
        {
            let name = format!("{}.{}", self.relation.name(), field.name);
            self.context.warn(format!("a comparison may not match: {name} is {kind}"));
        }
        Ok(())
    }

    /// Returns the largest magnitude of the integers that have been read from a column.
    pub fn largest(&self, column: usize) -> f64 {
        self.largest.lock()[column]
    }

    fn indexed(&self, item: &Item, column: usize) -> Result<Owned, Failure> {
        self.read((item, self.decode(item)?.as_ref()), column, Owned::new)
    }
}
