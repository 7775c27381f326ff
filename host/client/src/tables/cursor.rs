//! [`RowCursor`]: the stored rows of a table in one snapshot, for bulk reads.
//!
//! Guarantees that each selected row is returned once, in the version of the snapshot's descriptor,
//! even in the middle of a migration. Out of scope: decoding rows, and the order of string tags.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::{SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES};
use aspen_core::transaction::BuildError;
use aspen_core::view::Item;
use aspen_protocol::RowFields;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::layout::{self, ROWS, SHADOWS};
use aspen_tables::shadow::is_stale;
use aspen_tables::value::Value;
use futures::TryStreamExt;
use futures::future::try_join_all;

use super::descriptors::{PRIMARY, key_of, live};
use super::merge::{Merge, Reader};
use super::query::{Keys, Purpose, Query, Resolved};
use super::read::INDEX_PAGE_ROWS;
use crate::error::Error;
use crate::options::ScanOptions;
use crate::scan::Scan;
use crate::snapshot::Snapshot;

/// The remaining rows of a selection. Each item has the key and the stored value of a row.
#[derive(Debug)]
pub struct RowCursor {
    snapshot: Snapshot,
    table: Arc<Descriptor>,
    source: Source,
    /// In an index scan, the entries whose rows have not been read.
    entries: Option<VecDeque<Item>>,
    /// The number of entries whose rows are read at a time.
    lookups: usize,
}

/// The part of the rows that a cursor is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Projection {
    Rows,
    /// The fields whose positions have a bit. Others may be missing, and the value of an item may
    /// be several rows. Read them with [`aspen_tables::row::read_fields`].
    Fields(u64),
    /// At most this many keys, for [`RowCursor::count`].
    Keys(usize),
}

impl Projection {
    fn options(self, table: &Descriptor) -> ScanOptions {
        let all = ScanOptions::default();
        match self {
            Self::Rows => all,
            Self::Fields(selected) => {
                ScanOptions { fields: Some(RowFields { selected, since: table.since }), ..all }
            }
            Self::Keys(limit) => all.keys_only(true).limit(limit),
        }
    }
}

/// The selected keys of the rows or an index.
#[derive(Debug)]
enum Source {
    Range(Box<Scan>),
    Spans(Box<Merge>),
}

impl Snapshot {
    /// Returns the range to open a snapshot for, in order to read a table.
    pub fn table_range(table: &str) -> KeyRange {
        KeyRange::prefix(layout::prefix(table, ""))
    }

    /// Returns a table's schema.
    ///
    /// # Errors
    /// `NotFound` if the table does not exist in this snapshot.
    pub async fn describe(&self, table: &str) -> Result<Arc<Descriptor>, Error> {
        let record = self.get(key_of(table, PRIMARY)?).await?;
        let stored = record.map(|it| Descriptor::decode(table, it.value.as_bytes()));
        live(table, stored.transpose()?).map(Arc::new)
    }

    /// Begins to read the rows that a query's index and selection describe. `table` is the result
    /// of [`Self::describe`].
    ///
    /// # Errors
    /// `InvalidArgument` if the selection does not match the table's fields, and
    /// `FailedPrecondition` if the index is missing.
    pub fn rows(&self, table: &Arc<Descriptor>, query: &Query) -> Result<RowCursor, Error> {
        self.projected_rows(table, query, Projection::Rows)
    }

    /// Like [`Self::rows`], for only a part of each row.
    ///
    /// # Errors
    /// As for [`Self::rows`].
    pub fn projected_rows(
        &self,
        table: &Arc<Descriptor>,
        query: &Query,
        projection: Projection,
    ) -> Result<RowCursor, Error> {
        let mut options = projection.options(table);
        // The values of an index are not rows.
        options.fields.take_if(|_| query.index.is_some());
        let resolved = Resolved::new(table, query, Purpose::Rows)?;
        let source = match &resolved.keys {
            Keys::Spans(spans) if spans.len() > 1 => {
                let reader = Reader::Snapshot(self.clone());
                let merge = Merge::new(reader, spans, &resolved.prefix, ScanOptions::default());
                Source::Spans(Box::new(merge))
            }
            _ => Source::Range(Box::new(self.scan_with(resolved.range(), options)?)),
        };
        Ok(self.cursor(table, source, query.index.is_some()))
    }

    /// Like [`Self::projected_rows`], for a range of integer tags.
    ///
    /// # Errors
    /// As for [`Snapshot::scan`].
    pub fn rows_of_tags(
        &self,
        table: &Arc<Descriptor>,
        tags: RangeInclusive<i128>,
        projection: Projection,
    ) -> Result<RowCursor, Error> {
        let key = |tag: &i128| {
            let tag = Value::Integer(*tag.clamp(&i64::MIN.into(), &u64::MAX.into()));
            layout::primary_key(&table.name, ROWS, [tag])
        };
        let end = KeyRange::prefix(key(tags.end())?).end;
        let range = KeyRange { start: key(tags.start())?.into(), end };
        let scan = self.scan_with(range, projection.options(table))?;
        Ok(self.cursor(table, Source::Range(Box::new(scan)), false))
    }

    fn cursor(&self, table: &Arc<Descriptor>, source: Source, is_index: bool) -> RowCursor {
        RowCursor {
            snapshot: self.clone(),
            table: table.clone(),
            source,
            entries: is_index.then(VecDeque::new),
            lookups: 1,
        }
    }
}

impl Source {
    async fn next_page(&mut self) -> Result<Option<Vec<Item>>, Error> {
        match self {
            Self::Range(scan) => scan.next_page().await,
            Self::Spans(merge) => {
                let entries = Box::pin(merge.next_page(SCAN_ENTRIES_MAX)).await?;
                let items = Vec::from_iter(entries.into_iter().map(|(_, item)| item));
                Ok((!items.is_empty()).then_some(items))
            }
        }
    }
}

impl RowCursor {
    /// Returns at least one more row, or `None` at the end. Do not use the cursor after an error.
    ///
    /// # Errors
    /// As for [`Scan::next_page`], and `FailedPrecondition` if the table is corrupt.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Item>>, Error> {
        let Some(entries) = &mut self.entries else {
            let Some(mut rows) = self.source.next_page().await? else { return Ok(None) };
            // Any number of other rows may be stored between two merged ones.
            let adjacent = if let Source::Spans(_) = self.source { 1 } else { usize::MAX };
            for rows in rows.chunks_mut(adjacent) {
                self.replace_stale(rows).await?;
            }
            return Ok(Some(rows));
        };
        if entries.is_empty() {
            let Some(page) = self.source.next_page().await? else { return Ok(None) };
            entries.extend(page);
        }
        let next = Vec::from_iter(entries.drain(..self.lookups.min(entries.len())));
        let rows = try_join_all(next.iter().map(|entry| self.row_of(entry))).await?;
        let bytes: usize = rows.iter().map(|it| it.record.value.as_bytes().len()).sum();
        let fitting = rows.len() * SCAN_PAGE_BYTES / bytes.max(1);
        let shares_view = self.snapshot.has_view(&Snapshot::table_range(&self.table.name));
        self.lookups = fitting.clamp(1, if shares_view { INDEX_PAGE_ROWS } else { 1 });
        Ok(Some(rows))
    }

    /// Counts the keys of a cursor for [`Projection::Keys`]. In an index, these are its entries.
    ///
    /// # Errors
    /// As for [`Scan::next_page`].
    pub async fn count(mut self) -> Result<usize, Error> {
        let mut count = 0;
        while let Some(page) = self.source.next_page().await? {
            count += page.len();
        }
        Ok(count)
    }

    fn row_of(&self, entry: &Item) -> impl Future<Output = Result<Item, Error>> + use<> {
        let snapshot = self.snapshot.clone();
        let table = self.table.clone();
        let key = layout::pointed_key(&table.name, entry.record.value.as_bytes());
        async move {
            let mut record = snapshot.get(&key).await?;
            if record.as_ref().is_some_and(|it| is_stale(&table, it.value.as_bytes())) {
                record = snapshot.get(layout::sibling(&table.name, SHADOWS, &key)).await?;
            }
            let record = record.ok_or_else(|| missing(&table))?;
            Ok(Item { key: Key::new(key).map_err(BuildError::from)?, record })
        }
    }

    /// Replaces the rows of the previous version with their shadows, which have the same order.
    async fn replace_stale(&mut self, rows: &mut [Item]) -> Result<(), Error> {
        let table = &self.table;
        let stale = rows.iter_mut().filter(|it| is_stale(table, it.record.value.as_bytes()));
        let shadow = |row: &Item| layout::sibling(&table.name, SHADOWS, row.key.as_bytes());
        let mut stale = BTreeMap::from_iter(stale.map(|row| (shadow(row), row)));
        let Some((first, last)) = stale.keys().next().zip(stale.keys().next_back()) else {
            return Ok(());
        };
        let mut shadows = self.snapshot.scan(first.clone()..[last, &[0][..]].concat())?;
        while let Some(Item { key, record }) = shadows.try_next().await? {
            if let Some(row) = stale.remove(key.as_bytes()) {
                row.record = record;
            }
        }
        if stale.is_empty() { Ok(()) } else { Err(missing(table)) }
    }
}

fn missing(Descriptor { name, .. }: &Descriptor) -> Error {
    Error::precondition(format!("a row of {name} is missing; run `aspen table check {name}`"))
}
