//! Runs each operation on a selection on the table and on the model, and compares the results.

use aspen_client::tables::Query;
use aspen_tables::guest::Operation;
use aspen_tables::schema::{Index, Schema};
use aspen_tables::value::Value;
use aspen_tables::{TableError, TableErrorKind};
use aspen_tests::tables::page;
use rusqlite::types::Value as Sql;

use crate::table_model::select::Select;
use crate::table_model::values::{Rows, sql_output, sql_row};
use crate::table_model::world::World;

/// The numbers of rows to skip.
const SKIPS: [u32; 6] = [0, 0, 0, 1, 2, 5];

/// The position of a scan.
#[derive(Default)]
struct Position {
    cursor: Value,
    /// The number of the iterator, or null.
    iterator: Value,
}

/// A part of a selection.
struct Window {
    /// The input of `count` or `delete-many`.
    input: Vec<Value>,
    /// The same rows for the client, which gets no cursor.
    query: Query,
    rows: Rows,
}

impl World {
    /// Reads from the primary key, an index, a count or a sum.
    pub fn select(&mut self) {
        let schema = self.declaration();
        let index = schema.indexes.get(self.below(schema.indexes.len() + 1));
        let operation = self.pick(&reads_of(index));
        self.run_selection(&schema, index, operation);
    }

    pub fn delete_many(&mut self) {
        if self.is_paused() {
            return;
        }
        let schema = self.declaration();
        let indexes = Vec::from_iter(schema.indexes.iter().filter(|index| !index.is_aggregate()));
        let index = indexes.get(self.below(indexes.len() + 1)).copied();
        self.run_selection(&schema, index, Operation::DeleteMany);
    }

    /// Makes one write of any kind.
    pub fn change_rows(&mut self) {
        match self.below(12) {
            0 => self.delete(),
            1 => self.delete_many(),
            2..5 => self.patch(),
            _ => self.write(),
        }
    }

    /// Runs an operation on a random selection, which may be invalid.
    pub fn run_selection(&mut self, schema: &Schema, index: Option<&Index>, operation: Operation) {
        let select = Select::random(self, index);
        let flaw = select.flaw(self, operation);
        let result = match operation {
            Operation::Scan => self.scan_pages(schema, &select),
            Operation::Count => self.count_window(schema, &select),
            Operation::DeleteMany => self.delete_window(schema, &select),
            _ => self.aggregate(schema, &select, operation),
        };
        if let Some(flaw) = flaw {
            let kind = result.map_err(|error| error.kind());
            assert_eq!(kind, Err(TableErrorKind::Invalid), "{flaw}: {operation:?} {select:?}");
            return self.reach(flaw, true);
        }

        let Err(error) = result else { return };
        let is_migrating = self.remote.as_ref().is_some_and(|remote| remote.is_migrating);
        if is_migrating && error.to_string().contains("its index has been rebuilt") {
            return;
        }
        let unavailable = index.and_then(|index| self.table.index(&index.name).err());
        assert_eq!(Some(error), unavailable, "{operation:?} {select:?}");
        self.reach("read of an unavailable index", true);
    }

    fn scan_pages(&mut self, schema: &Schema, select: &Select) -> Result<(), TableError> {
        let expected = select.rows(self, schema);
        let mut rest = &expected[..];
        let mut position = Position::default();
        loop {
            let limit = self.pick(&[1, 2, 3, u32::MAX]);
            let skip = self.pick(&SKIPS);
            let is_resumed = position.cursor != Value::Null;
            let (more, rows) = self.next_page(schema, select, &mut position, limit, skip)?;
            rest = rest.get(skip as usize..).unwrap_or_default();
            let (wanted, following) = rest.split_at(rows.len().min(rest.len()));
            assert_eq!(rows, wanted, "skip {skip} in {select:?}");
            assert_eq!(more, !following.is_empty(), "skip {skip} in {select:?}");
            self.reach("skip after a cursor", is_resumed && skip > 0 && !rows.is_empty());
            if !more {
                break;
            }
            rest = following;
            self.reach("later page of an index", select.index.is_some());
            self.reach("later page of a merge", select.selection.is_merged());
        }

        let mut query = select.query();
        query.skip = self.pick(&SKIPS) as usize;
        let unskipped = expected.get(query.skip..).unwrap_or_default();
        self.compare_client(Operation::Scan, query, unskipped);
        self.reach_rows(select, expected.len());
        // An iterator lives in one call, and the component on a cluster makes one operation a call.
        if self.remote.is_none() && self.below(2) == 0 {
            self.iterate(schema, select);
        }
        Ok(())
    }

    /// Writes between the pages of an iterator. It must return the rows that were selected at the
    /// start and still are, in their original order and with their current values.
    fn iterate(&mut self, schema: &Schema, select: &Select) {
        let mut original = select.rows(self, schema).into_iter();
        let mut position = Position { iterator: Value::Integer(0), ..Position::default() };
        loop {
            let limit = self.pick(&[1, 1, 2, 3]);
            let skip = self.pick(&[0, 0, 0, 1]);
            let (more, rows) = self.next_page(schema, select, &mut position, limit, skip).unwrap();
            let now = select.rows(self, schema);
            let kept =
                original.by_ref().filter_map(|old| now.iter().find(|row| row[..2] == old[..2]));
            let count = if more { rows.len() } else { usize::MAX };
            let expected: Rows = kept.skip(skip as usize).take(count).cloned().collect();
            assert_eq!(rows, expected, "skip {skip} in {select:?}");
            if !more {
                self.scans = Default::default();
                return;
            }

            for _ in 0..4 {
                self.change_rows();
            }
            let has_changed = select.rows(self, schema) != now;
            self.reach("write during an iteration", has_changed);
            self.reach("write during a merge", has_changed && select.selection.is_merged());
        }
    }

    /// Returns whether more rows follow, and the rows of a page. Moves `position` past them.
    fn next_page(
        &mut self,
        schema: &Schema,
        select: &Select,
        position: &mut Position,
        limit: u32,
        skip: u32,
    ) -> Result<(bool, Rows), TableError> {
        let input = select.input(&[
            select.reverse.into(),
            limit.into(),
            position.cursor.clone(),
            position.iterator.clone(),
            Value::Null,
            skip.into(),
        ]);
        let (more, page) = page(self.execute(schema, Operation::Scan, &input)?);
        assert!((usize::from(more)..=limit as usize).contains(&page.len()), "{input:?}");
        let mut rows = vec![];
        for (cursor, row) in page {
            position.cursor = cursor;
            rows.push(sql_row(row));
        }
        Ok((more, rows))
    }

    fn window(&mut self, schema: &Schema, select: &Select) -> Result<Window, TableError> {
        let mut position = Position::default();
        let mut passed = 0;
        if self.below(3) == 0 {
            let limit = self.pick(&[1, 2, 3]);
            passed = self.next_page(schema, select, &mut position, limit, 0)?.1.len();
        }
        let skip = self.pick(&SKIPS);
        let limit = self.pick(&[None, None, Some(0_u32), Some(1), Some(2), Some(5)]);
        let input =
            select.input(&[select.reverse.into(), limit.into(), position.cursor, skip.into()]);

        let mut query = select.query();
        query.skip = passed + skip as usize;
        query.limit = limit.map(|limit| limit as usize);
        let rows = select.rows(self, schema).into_iter().skip(query.skip);
        let rows = rows.take(query.limit.unwrap_or(usize::MAX)).collect();
        Ok(Window { input, query, rows })
    }

    fn count_window(&mut self, schema: &Schema, select: &Select) -> Result<(), TableError> {
        let Window { input, query, rows } = self.window(schema, select)?;
        let expected = [vec![Sql::Integer(rows.len() as i64)]];
        let count = self.execute(schema, Operation::Count, &input)?;
        assert_eq!(sql_output(Operation::Count, count), expected, "{input:?}");
        self.compare_client(Operation::Count, query, &expected);
        self.reach("count of a merge", select.selection.is_merged() && rows.len() > 1);
        Ok(())
    }

    fn delete_window(&mut self, schema: &Schema, select: &Select) -> Result<(), TableError> {
        let Window { input, rows, .. } = self.window(schema, select)?;
        let count = self.execute(schema, Operation::DeleteMany, &input)?;
        assert_eq!(count, Value::from(rows.len() as u64), "{input:?}");
        for row in &rows {
            self.delete_from_model(row);
        }
        self.reach("delete of several rows", rows.len() > 1);
        self.reach("delete of a selection during a copy", !rows.is_empty() && self.job.is_some());
        Ok(())
    }

    /// Reads a total or groups.
    fn aggregate(
        &mut self,
        schema: &Schema,
        select: &Select,
        operation: Operation,
    ) -> Result<(), TableError> {
        let found = sql_output(operation, self.execute(schema, operation, &select.input(&[]))?);
        let is_total = operation == Operation::Total;
        let expected = if is_total { select.total(self) } else { select.groups(self) };
        assert_eq!(found, expected, "{operation:?} {select:?}");
        let mut query = select.query();
        query.reverse = false;
        self.compare_client(operation, query, &expected);

        let is_table_wide = select.index.as_ref().is_some_and(|index| index.table_wide);
        self.reach("nonzero sum", is_total && found[0][1] != Sql::Integer(0));
        self.reach("table-wide groups", is_table_wide && found.len() > 1);
        self.reach("groups of a merge", select.selection.is_merged() && found.len() > 1);
        Ok(())
    }

    /// On a cluster, repeats a read without a function.
    fn compare_client(&self, operation: Operation, query: Query, expected: &[Vec<Sql>]) {
        if let Some(remote) = &self.remote {
            let found = remote.read_directly(operation, query.clone());
            assert_eq!(found, expected, "the client's {operation:?} {query:?}");
        }
    }

    /// Records the situations of a scan that has returned `count` rows.
    fn reach_rows(&mut self, select: &Select, count: usize) {
        let Some(index) = select.index.as_ref().filter(|_| count > 1) else { return };
        let is_whole = select.selection.equal.is_empty();
        let has_repeats = select.matches(self) > count;
        self.reach("scan of a whole global index", is_whole && index.global);
        self.reach("scan of a whole table-wide index", is_whole && index.table_wide);
        self.reach("row with several selected elements", has_repeats);
        self.reach("scan during a cleanup", self.table.has_stale_rows());
    }
}

/// Returns the operations that read the primary key or an index.
pub fn reads_of(index: Option<&Index>) -> [Operation; 2] {
    if index.is_some_and(Index::is_aggregate) {
        [Operation::Total, Operation::Groups]
    } else {
        [Operation::Scan, Operation::Count]
    }
}
