//! The operations on a selection: `scan`, `count`, `delete-many`, `total` and `groups`.
//!
//! Guarantees that a row is read only if it is returned or deleted, and that the reads, and
//! therefore the fuel, do not depend on the number of shards.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::{Table, exactly, malformed, unregistered};
use crate::cbor::token::Token;
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid, Pending};
use crate::layout::{self, ROWS, SHADOWS};
use crate::limits::{ANY_OF_VALUES_MAX, GROUPS_MAX, PAGE_ROWS_BYTES, PAGE_ROWS_MAX};
use crate::merge::Merge;
use crate::row::Row;
use crate::schema::{Index, Schema, field};
use crate::select::{Selection, Span, group_order};
use crate::shadow::{is_stale, load};
use crate::store::{CallStore, Page};
use crate::types::Type;
use crate::value::Value;
use crate::write::Total;

/// The number of rows whose keys `delete-many` fetches from other nodes in one round trip.
const DELETE_BATCH_ROWS: usize = 256;

/// A selection, resolved against the registered table.
pub(super) struct Selected<'a> {
    by: Selection,
    index: Option<&'a Index>,
    /// The prefix of the rows or the index.
    prefix: Vec<u8>,
    /// All selected keys.
    all: Vec<Span>,
    /// The keys that have not been read yet.
    rest: Vec<Span>,
    reverse: bool,
    /// The time at which an iterator started, if the call has added or removed keys since.
    since: Option<usize>,
}

/// Entries of the primary key or an index.
#[derive(Default)]
struct Entries {
    page: Page,
    /// The number of each entry's span. It is empty if there is only one span.
    spans: Vec<usize>,
}

impl<'a, S: CallStore> Table<'a, S> {
    pub(super) fn scan(&mut self, mut input: Vec<Value>) -> Result<(), S::Error> {
        // The last three elements are optional.
        if input.len() >= 7 {
            input.resize(input.len().max(10), Value::Null);
        }
        let [index, equal, lower, upper, reverse, limit, after, iterator, fields, skip] =
            exactly(input)?;
        self.select_fields(fields)?;
        let limit = number(limit)?.filter(|limit| *limit > 0).ok_or_else(malformed)?;
        let mut selected = self.select_rows([index, equal, lower, upper, reverse, after])?;
        if let Some(iterator) = number(iterator)?.filter(|_| !selected.all.is_empty()) {
            selected.since = self.scans.start(iterator, &selected.prefix);
        }

        let skip = number(skip)?.unwrap_or(0);
        let mut entries = self.entries(&mut selected, skip, limit.min(PAGE_ROWS_MAX))?;
        if selected.index.is_some() {
            let name = &self.schema.name;
            let Entries { page, .. } = &mut entries;
            let rows = page.items().map(|(key, value)| (key, layout::pointed_key(name, value)));
            *page = Page::new(rows, page.more);
            self.store.prefetch(page.items().map(|(_, row)| row))?;
        }
        self.prefetch_shadows(&entries.page, selected.index.is_some())?;
        self.output_page(&selected, &entries)
    }

    pub(super) fn count(&mut self, input: Vec<Value>) -> Result<usize, S::Error> {
        let [index, equal, lower, upper, reverse, limit, after, skip] = exactly(input)?;
        let selected = self.select_rows([index, equal, lower, upper, reverse, after])?;
        let skip = number(skip)?.unwrap_or(0);
        let wanted = number(limit)?.map_or(usize::MAX, |limit| limit.saturating_add(skip));

        let Selected { by, index, prefix, rest, reverse, .. } = &selected;
        let mut count = 0;
        if by.may_repeat(self.shape(), *index) {
            let mut merge = Merge::new(rest, prefix, *reverse);
            while count < wanted {
                let read = |span: &Span, limit| self.page(&selected, span, limit);
                if merge.next(wanted - count, read)?.is_none() {
                    break;
                }
                count += 1;
            }
        } else {
            for span in rest.iter().filter(|span| !span.range.is_empty()) {
                if count < wanted {
                    count += self.store.count(&span.keys(prefix), *reverse, wanted - count)?.keys;
                }
            }
        }
        Ok(count.saturating_sub(skip))
    }

    /// Deletes the selected rows, and returns their number.
    pub(super) fn delete_many(&mut self, input: Vec<Value>) -> Result<usize, S::Error> {
        let [index, equal, lower, upper, reverse, limit, after, skip] = exactly(input)?;
        let mut selected = self.select_rows([index, equal, lower, upper, reverse, after])?;
        let mut skip = number(skip)?.unwrap_or(0);
        let limit = number(limit)?.unwrap_or(usize::MAX);

        // A scan would step over the keys that have been deleted, so find all rows first.
        let mut keys = vec![];
        while keys.len() < limit {
            let entries =
                self.entries(&mut selected, skip, PAGE_ROWS_MAX.min(limit - keys.len()))?;
            skip = 0;
            for (key, value) in entries.page.items() {
                keys.push(match selected.index {
                    Some(_) => layout::pointed_key(&self.schema.name, value),
                    None => key.to_vec(),
                });
            }
            if !entries.page.more || entries.page.is_empty() {
                break;
            }
            let mut cursor = vec![];
            selected.write_cursor(&entries, entries.page.len() - 1, &mut cursor);
            let Selected { by, rest, prefix, reverse, .. } = &mut selected;
            by.resume(rest, prefix, &cursor, *reverse)?;
        }
        for keys in keys.chunks(DELETE_BATCH_ROWS) {
            self.delete_rows(keys)?;
        }
        Ok(keys.len())
    }

    pub(super) fn total(&mut self, input: Vec<Value>) -> Result<(), S::Error> {
        let [index, equal, lower, upper] = exactly(input)?;
        let index = self.index(&index, true)?;
        let by = selection([equal, lower, upper])?;
        by.check_list(self.shape(), index)?;
        let selected = self.select(Some(index), by, false)?;
        let mut total = Total::default();
        self.visit_cells(&selected, |_, _, cell| {
            total = total.plus(cell);
            Ok(())
        })?;
        self.out.token(Token::Array(2));
        self.output_total(index, total)?;
        self.out.end_array();
        Ok(())
    }

    pub(super) fn groups(&mut self, input: Vec<Value>) -> Result<(), S::Error> {
        let [index, equal, lower, upper] = exactly(input)?;
        let index = self.index(&index, true)?;
        let selected = self.select(Some(index), selection([equal, lower, upper])?, false)?;

        // The cells of a group are adjacent.
        let mut groups: Vec<(usize, Vec<u8>, Total)> = vec![];
        self.visit_cells(&selected, |span, key, cell| {
            let group = layout::group_of(index, key);
            let is_full = groups.len() == GROUPS_MAX;
            match groups.last_mut() {
                Some((_, last, total)) if last == group => *total = total.plus(cell),
                _ if is_full => {
                    let reason = format!("more than {GROUPS_MAX} groups are selected; use a range");
                    return Err(Invalid.error(reason));
                }
                _ => groups.push((span, group.into(), cell)),
            }
            Ok(())
        })?;

        let Schema { fields, key, .. } = self.schema;
        let names = layout::ordering(key, Some(index));
        let types = names.map(|name| field(fields, name).map(|field| field.ty.element()));
        let types: Vec<&Type> = types.collect::<Result<_, _>>()?;
        self.store.charge(groups.len() * (types.len() + 2))?;
        self.out.token(Token::Array(groups.len()));
        let mut stored = vec![];
        for (span, group, total) in groups {
            let leading = &selected.all[span].values;
            let values = layout::group_values(self.shape(), index, leading, &group)?;
            self.out.token(Token::Array(3));
            self.out.token(Token::Array(values.len()));
            for (ty, value) in types.iter().zip(&values) {
                stored.clear();
                ty.write(value, &mut stored);
                self.out.stored(ty, &stored);
            }
            self.out.end_array();
            self.output_total(index, total)?;
            self.out.end_array();
        }
        self.out.end_array();
        Ok(())
    }

    /// Returns a page with the last row of a selection, if it has any.
    pub(super) fn last_row(&mut self, by: Selection) -> Result<Page, S::Error> {
        let mut selected = self.select(None, by, true)?;
        Ok(self.entries(&mut selected, 0, 1)?.page)
    }

    fn index(&self, name: &Value, is_aggregate: bool) -> Result<&'a Index, TableError> {
        let mut indexes = self.schema.indexes.iter().filter(|it| it.is_aggregate() == is_aggregate);
        let found = indexes.find(|it| matches!(name, Value::Text(name) if *name == it.name));
        found.ok_or_else(|| name.mismatch(if is_aggregate { "a count or sum" } else { "an index" }))
    }

    /// Resolves `[index or null, EQUAL, LOWER, UPPER, reverse, CURSOR or null]`.
    fn select_rows(&mut self, input: [Value; 6]) -> Result<Selected<'a>, S::Error> {
        let [index, equal, lower, upper, Value::Bool(reverse), after] = input else {
            return Err(malformed().into());
        };
        let by = selection([equal, lower, upper])?;
        let index = (index != Value::Null).then(|| self.index(&index, false)).transpose()?;
        if let Some(index) = index {
            by.check_list(self.shape(), index)?;
        }
        let mut selected = self.select(index, by, reverse)?;
        let Selected { by, rest, prefix, .. } = &mut selected;
        match after {
            Value::Null => {}
            Value::Bytes(_) if rest.is_empty() => {}
            Value::Bytes(cursor) => by.resume(rest, prefix, &cursor, reverse)?,
            other => return Err(other.mismatch("a cursor").into()),
        }
        self.prefetch_spans(&selected)?;
        Ok(selected)
    }

    fn select(
        &mut self,
        index: Option<&'a Index>,
        by: Selection,
        reverse: bool,
    ) -> Result<Selected<'a>, S::Error> {
        // A few values can have many combinations.
        let combinations = by.combination_count().min(ANY_OF_VALUES_MAX);
        self.store.charge(combinations.saturating_sub(1) * by.equal.len())?;
        let all = by.spans(self.shape(), index)?;
        let mut prefix = vec![];
        if !all.is_empty() {
            prefix = self.registered_prefix(index, &by, &all)?;
        }
        Ok(Selected { by, index, prefix, rest: all.clone(), all, reverse, since: None })
    }

    /// Returns the prefix of the rows or an index, on which all shards with these spans agree.
    fn registered_prefix(
        &mut self,
        index: Option<&Index>,
        by: &Selection,
        spans: &[Span],
    ) -> Result<Vec<u8>, S::Error> {
        let name = &self.schema.name;
        if index.is_some_and(|index| !index.has_tag()) {
            self.store.use_global_index()?;
        }
        let tables = if by.equal.is_empty() || index.is_some_and(|index| index.table_wide) {
            self.store.all_descriptors()?
        } else if let [span] = spans {
            vec![self.store.descriptor(&span.range.start)?]
        } else {
            let keys = spans.iter().map(|span| &span.range.start[..]);
            self.store.prefetch_descriptors(keys.clone())?;
            keys.map(|key| self.store.descriptor(key)).collect::<Result<_, _>>()?
        };

        let Some(index) = index else { return Ok(layout::prefix(name, ROWS)) };
        let mut found = None;
        for table in &tables {
            if table.version < self.schema.version {
                return Err(unregistered(name).into());
            }
            let entry = table.index(&index.name)?;
            if found.get_or_insert(entry).since != entry.since {
                return Err(Pending.error(format!("index {} is being rebuilt", index.name)).into());
            }
        }
        Ok(layout::index_prefix(name, found.expect("a span is on at least one shard")))
    }

    fn prefetch_spans(&mut self, selected: &Selected<'_>) -> Result<(), S::Error> {
        if selected.rest.len() < 2 {
            return Ok(());
        }
        let spans = selected.rest.iter().filter(|span| !span.range.is_empty());
        self.store.prefetch_ranges(spans.map(|span| span.keys(&selected.prefix)), selected.reverse)
    }

    /// Returns up to `limit` entries, after skipping some. It may stop early although more follow.
    fn entries(
        &mut self,
        selected: &mut Selected<'_>,
        mut skip: usize,
        limit: usize,
    ) -> Result<Entries, S::Error> {
        let Selected { rest, prefix, reverse, since, .. } = selected;
        if let ([span], None, 1..) = (&mut rest[..], since, skip) {
            // Only the keys need to be read.
            if !span.range.is_empty() {
                let skipped = self.store.count(&span.keys(prefix), *reverse, skip)?;
                match skipped.last {
                    Some(last) => layout::resume(&mut span.range, &last[prefix.len()..], *reverse),
                    None => return Ok(Entries::default()),
                }
            }
            skip = 0;
        }
        if let ([span], 0) = (&selected.rest[..], skip) {
            return Ok(Entries { page: self.page(selected, span, limit)?, spans: vec![] });
        }

        let mut merge = Merge::new(&selected.rest, &selected.prefix, selected.reverse);
        let mut entries = Entries::default();
        while entries.page.len() < limit && entries.page.size() < PAGE_ROWS_BYTES {
            let wanted = skip.saturating_add(limit - entries.page.len());
            let read = |span: &Span, limit| self.page(selected, span, limit);
            let Some((span, (key, value))) = merge.next(wanted, read)? else { break };
            if skip > 0 {
                skip -= 1;
            } else {
                entries.page.push(key, value);
                entries.spans.push(span);
            }
        }
        entries.page.more = merge.has_more();
        Ok(entries)
    }

    /// Returns the first keys of a span.
    fn page(&mut self, of: &Selected<'_>, span: &Span, limit: usize) -> Result<Page, S::Error> {
        let limit = limit.min(PAGE_ROWS_MAX);
        match of.since {
            _ if span.range.is_empty() => Ok(Page::default()),
            Some(time) => self.page_as_of(time, of, span.clone(), limit),
            None => self.store.scan(&span.keys(&of.prefix), of.reverse, limit),
        }
    }

    /// Like [`Self::page`], for the keys as they were at `time`. Omits the rows that have since
    /// been deleted or have left the selection.
    fn page_as_of(
        &mut self,
        time: usize,
        of: &Selected<'_>,
        mut span: Span,
        limit: usize,
    ) -> Result<Page, S::Error> {
        let Selected { prefix, reverse, .. } = of;
        let mut found = Page::default();
        found.more = true;
        while found.is_empty() && found.more {
            let page = self.store.scan(&span.keys(prefix), *reverse, limit)?;
            // Neither source is complete beyond its last key.
            let end = page.resume_after();
            let mut merged: BTreeMap<_, _> = page
                .items()
                .map(|(key, value)| (key.to_vec(), (Some(value.to_vec()), None)))
                .collect();
            let changes = self.scans.changes(span.keys(prefix), time);
            for (key, undo) in first(changes, *reverse, limit + 1) {
                self.store.charge(2)?;
                merged.entry(key).or_insert((None, None)).1 = undo;
            }
            found.more = page.more || merged.len() > limit;
            for (key, (current, undo)) in first(merged.into_iter(), *reverse, limit) {
                let value = match undo.map(|undo| undo.row) {
                    None => current,
                    Some(None) => None,
                    Some(Some(row)) => self.if_selected(&row, of)?,
                };
                layout::resume(&mut span.range, &key[prefix.len()..], *reverse);
                if let Some(value) = value {
                    found.push(&key, &value);
                }
                if end == Some(&key) {
                    break;
                }
            }
            found.more &= !span.range.is_empty();
        }
        Ok(found)
    }

    /// Returns a row, or its pointer in an index, if the row is selected.
    fn if_selected(&mut self, key: &[u8], of: &Selected<'_>) -> Result<Option<Vec<u8>>, S::Error> {
        let stored = self.store.get(key)?;
        let Some((index, row)) = of.index.zip(stored.as_ref()) else { return Ok(stored) };
        let table = self.store.descriptor(key)?;
        let row = Row::decode(&table, row)?;
        let entries = layout::entry_keys(&row, table.index(&index.name)?)?;
        self.store.charge(row.work() + entries.len().saturating_sub(1))?;
        for entry in entries {
            let Some(entry) = entry.strip_prefix(&of.prefix[..]) else { continue };
            let following = of.all.partition_point(|span| *span.range.start <= *entry);
            if of.all[..following].last().is_some_and(|span| *entry < *span.range.end) {
                return Ok(Some(layout::pointer(&table.name, key).into()));
            }
        }
        Ok(None)
    }

    /// Hints at the shadows of the stale rows in a page.
    fn prefetch_shadows(&mut self, page: &Page, is_index: bool) -> Result<(), S::Error> {
        let mut items = page.items();
        let (Some((first, _)), Some(_)) = (items.next(), items.next()) else { return Ok(()) };
        let table = self.store.descriptor(first)?;
        if !table.has_stale_rows() {
            return Ok(());
        }
        let stale = page.items().filter(|(_, row)| is_index || is_stale(&table, row));
        let rows = stale.map(|(key, value)| if is_index { value } else { key });
        let shadows: Vec<_> = rows.map(|row| layout::sibling(&table.name, SHADOWS, row)).collect();
        self.store.prefetch(shadows.iter().map(|key| &key[..]))
    }

    /// Writes `[more, CURSORS, [ROW...]]` with as many of the entries as fit.
    fn output_page(&mut self, of: &Selected<'_>, entries: &Entries) -> Result<(), S::Error> {
        let page = &entries.page;
        let mut count = 0;
        for (key, value) in page.items() {
            if self.out.size() >= PAGE_ROWS_BYTES {
                break;
            }
            if let Some(Index { name, .. }) = of.index {
                let dangling = || Corrupt.error(format!("index {name} refers to a missing row"));
                let stored = self.store.get(value)?.ok_or_else(dangling)?;
                self.output(value, &stored)?;
            } else {
                self.output(key, value)?;
            }
            count += 1;
        }
        let mut rows = std::mem::take(&mut self.out.items);
        self.out.token(Token::Array(3));
        self.out.token(Token::Bool(page.more || count < page.len()));
        self.out.token(Token::Bytes(&of.cursors(entries, count)));
        self.out.token(Token::Array(count));
        self.out.items.append(&mut rows);
        self.out.end_array();
        self.out.end_array();
        Ok(())
    }

    /// Deletes rows that exist.
    fn delete_rows(&mut self, keys: &[Vec<u8>]) -> Result<(), S::Error> {
        self.store.prefetch(keys.iter().map(Vec::as_slice))?;
        let tables = keys.iter().map(|key| self.store.descriptor(key));
        let tables = tables.collect::<Result<Vec<_>, _>>()?;
        let mut rows = Vec::with_capacity(keys.len());
        for (key, table) in keys.iter().zip(&tables) {
            let dangling =
                || Corrupt.error(format!("an index of {} has a missing row", table.name));
            let stored = self.store.get(key)?.ok_or_else(dangling)?;
            rows.push(load(self.store, table, key, &stored)?);
        }

        // Each row's entries would otherwise take a round trip of their own.
        if self.store.is_distributed() {
            let mut entries = vec![];
            for row in &rows {
                for index in &row.table.indexes {
                    entries.extend(layout::entry_keys(row, index).unwrap_or_default());
                }
            }
            self.store.prefetch(entries.iter().map(Vec::as_slice))?;
        }
        for (key, row) in keys.iter().zip(&rows) {
            self.replace(row.table, key, Some(row), None)?;
        }
        Ok(())
    }

    /// Calls `visit` with each cell's span, its key without the prefix, and its value.
    fn visit_cells(
        &mut self,
        selected: &Selected<'_>,
        mut visit: impl FnMut(usize, &[u8], Total) -> Result<(), TableError>,
    ) -> Result<(), S::Error> {
        self.prefetch_spans(selected)?;
        let prefix = &selected.prefix;
        let index = selected.index.expect("only a count or sum has cells");
        for number in group_order(&selected.all, index) {
            let mut keys = selected.all[number].keys(prefix);
            while !keys.is_empty() {
                let page = self.store.scan(&keys, false, PAGE_ROWS_MAX)?;
                for (key, cell) in page.items() {
                    visit(number, &key[prefix.len()..], Total::decode(Some(cell))?)?;
                }
                let Some(last) = page.resume_after() else { break };
                layout::resume(&mut keys, last, false);
            }
        }
        Ok(())
    }

    /// Appends a count and a sum.
    fn output_total(&mut self, index: &Index, total: Total) -> Result<(), TableError> {
        self.out.token(Token::integer(total.count));
        self.out.token(match total.typed_sum(&self.schema.fields, index)? {
            Value::Decimal(sum) => Token::Decimal(sum),
            _ => Token::integer(total.sum),
        });
        Ok(())
    }
}

impl Selected<'_> {
    fn write_cursor(&self, entries: &Entries, at: usize, out: &mut Vec<u8>) {
        let span = &self.all[entries.spans.get(at).copied().unwrap_or(0)];
        let (key, _) = entries.page.get(at).expect("the entry is in the page");
        self.by.write_cursor(span, &self.prefix, &key[self.prefix.len()..], out);
    }

    /// Returns the offsets at which the cursors of the first entries start and the last one ends,
    /// and then the cursors.
    fn cursors(&self, entries: &Entries, count: usize) -> Vec<u8> {
        const OFFSET_BYTES: usize = size_of::<u32>();
        let is_merged = self.by.is_merged();
        let checksum = self.by.cursor_checksum(&self.prefix);
        let mut out = vec![0; OFFSET_BYTES * (count + 1)];
        for at in 0..=count {
            let offset = out.len() as u32;
            out[OFFSET_BYTES * at..][..OFFSET_BYTES].copy_from_slice(&offset.to_le_bytes());
            match entries.page.get(at).filter(|_| at < count) {
                Some(_) if is_merged => self.write_cursor(entries, at, &mut out),
                // The same, without a checksum for each row.
                Some((key, _)) => {
                    out.extend_from_slice(&key[self.prefix.len()..]);
                    out.extend(checksum);
                }
                None => {}
            }
        }
        out
    }
}

fn selection([equal, lower, upper]: [Value; 3]) -> Result<Selection, TableError> {
    Ok(Selection { equal: equal.into_list()?, lower: bound(lower)?, upper: bound(upper)? })
}

fn bound(value: Value) -> Result<Bound<Value>, TableError> {
    if value == Value::Null {
        return Ok(Bound::Unbounded);
    }
    match exactly(value.into_list()?)? {
        [value, Value::Bool(true)] => Ok(Bound::Included(value)),
        [value, Value::Bool(false)] => Ok(Bound::Excluded(value)),
        _ => Err(malformed()),
    }
}

/// Reads a non-negative integer or null.
fn number(value: Value) -> Result<Option<usize>, TableError> {
    match value {
        Value::Null => Ok(None),
        Value::Integer(number @ 0..) => Ok(Some(number.try_into().unwrap_or(usize::MAX))),
        _ => Err(malformed()),
    }
}

fn first<T>(items: impl DoubleEndedIterator<Item = T>, reverse: bool, limit: usize) -> Vec<T> {
    if reverse { items.rev().take(limit).collect() } else { items.take(limit).collect() }
}
