//! The operations of `aspen:function/tables`. `wit/aspen.wit` defines their inputs and outputs.
//!
//! A function exchanges rows as arrays, in the order in which it declares the fields. Guarantees
//! that the registered descriptor, not the declaration, determines what is stored: older code
//! preserves newer fields and maintains newer indexes.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use crate::cbor::token::Token;
use crate::codec::Output;
use crate::descriptor::Descriptor;
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid, NotFound, Pending};
use crate::layout::{self, ROWS, SEQUENCES, SHADOWS, Selection};
use crate::limits::{PAGE_ROWS_BYTES, PAGE_ROWS_MAX};
use crate::replicated::LocalCopy;
use crate::row::{Row, Values};
use crate::scans::Scans;
use crate::schema::{Encoding, Field, Index, Schema, field, position};
use crate::shadow::{is_stale, load};
use crate::store::{CallStore, Item, Page};
use crate::value::{Value, count_values};
use crate::write::{Total, duplicate, replace};

/// An operation on a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    Insert,
    Update,
    Upsert,
    Delete,
    Scan,
    Total,
    NextId,
    GetMany,
}

/// Executes an operation for a function that declares the table as `schema`.
///
/// # Errors
/// Any [`TableError`], in which case nothing was written, or an error of the store.
pub fn execute<S: CallStore>(
    store: &mut S,
    scans: &mut Scans,
    schema: &Schema,
    operation: Operation,
    input: &[u8],
) -> Result<Vec<u8>, S::Error> {
    if schema.replicated {
        return run(&mut LocalCopy::new(store, &schema.name), scans, schema, operation, input);
    }
    run(store, scans, schema, operation, input)
}

fn run<S: CallStore>(
    store: &mut S,
    scans: &mut Scans,
    schema: &Schema,
    operation: Operation,
    input: &[u8],
) -> Result<Vec<u8>, S::Error> {
    let out = Output::new(schema.encoding);
    let mut table = Table { store, scans, schema, selected: None, out, spare: Values::default() };
    let list = |store: &mut S| -> Result<_, S::Error> {
        store.charge(count_values(input))?;
        Ok(Value::decode(input)?.into_list()?)
    };
    match operation {
        Operation::Insert | Operation::Update | Operation::Upsert => table.put(operation, input),
        Operation::Get => list(table.store).and_then(|key| table.get(key)),
        Operation::GetMany => list(table.store).and_then(|input| table.get_many(input)),
        Operation::Delete => list(table.store)
            .and_then(|key| table.delete(key))
            .map(|existed| table.out.token(Token::Bool(existed))),
        Operation::Scan => list(table.store).and_then(|input| table.scan(input)),
        Operation::Total => list(table.store).and_then(|input| table.total(input)),
        Operation::NextId => list(table.store)
            .and_then(|input| table.next_id(input))
            .map(|id| table.out.token(Token::Unsigned(id.into()))),
    }?;
    Ok(table.out.finish())
}

struct Table<'a, S> {
    store: &'a mut S,
    scans: &'a mut Scans,
    schema: &'a Schema,
    /// The positions of the declared fields to return, unless all are wanted.
    selected: Option<Vec<usize>>,
    out: Output,
    /// The previous row of the output, whose buffers the next one reuses.
    spare: Values,
}

/// The keys of a selection, and the prefix of the rows or the index.
#[derive(Clone)]
struct Keys {
    prefix: Vec<u8>,
    range: Range<Vec<u8>>,
}

impl Keys {
    fn with_prefix(&self) -> Range<Vec<u8>> {
        let key = |rest: &[u8]| [&self.prefix, rest].concat();
        key(&self.range.start)..key(&self.range.end)
    }

    fn skip_to(&mut self, key: &[u8], reverse: bool) {
        layout::resume(&mut self.range, &key[self.prefix.len()..], reverse);
    }
}

impl<'a, S: CallStore> Table<'a, S> {
    fn key(&self, values: Vec<Value>) -> Result<Option<Vec<u8>>, TableError> {
        layout::lookup_key(&self.schema.name, (&self.schema.fields, &self.schema.key), values)
    }

    fn read(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, S::Error> {
        self.store.prefetch([key].into_iter())?;
        self.store.get(key)
    }

    /// Appends a row to the output.
    fn output(&mut self, key: &[u8], stored: &[u8]) -> Result<(), S::Error> {
        let table = self.store.descriptor(key)?;
        let row = if is_stale(&table, stored) {
            load(self.store, &table, key, stored)?
        } else {
            Row::decode_into(&table, stored, std::mem::take(&mut self.spare))?
        };
        // A historical query runs new code on the table as it was.
        let is_old = table.version < self.schema.version;
        let Some(previous) = self.schema.previous.as_ref().filter(|_| is_old) else {
            let work = row.project(&self.schema.fields, self.selected.as_deref(), &mut self.out)?;
            self.spare = row.into_values();
            return self.store.charge(work);
        };
        self.out.token(Token::Map(1));
        self.out.key("previous");
        let work = row.project(&previous.fields, None, &mut self.out)?;
        self.out.end_map();
        self.store.charge(work)
    }

    /// Restricts the output to a list of fields, unless `positions` is null.
    fn select_fields(&mut self, positions: Value) -> Result<(), TableError> {
        if positions == Value::Null {
            return Ok(());
        }
        let selected = self.selected.insert(vec![]);
        for position in positions.into_list()? {
            let at =
                (0..self.schema.fields.len()).find(|at| position == Value::Integer(*at as i128));
            let at = at.filter(|at| !selected.contains(at));
            selected
                .push(at.ok_or_else(|| Invalid.error("a selected field is unknown or repeated"))?);
        }
        Ok(())
    }

    fn get(&mut self, key: Vec<Value>) -> Result<(), S::Error> {
        let key = self.key(key)?;
        self.look_up(&[key])
    }

    fn get_many(&mut self, input: Vec<Value>) -> Result<(), S::Error> {
        let [keys, fields] = exactly(input)?;
        self.select_fields(fields)?;
        let keys = keys.into_list()?;
        if keys.len() > PAGE_ROWS_MAX {
            return Err(Invalid
                .error(format!("there are {} keys; the limit is {PAGE_ROWS_MAX}", keys.len()))
                .into());
        }
        let keys = keys.into_iter().map(|key| self.key(key.into_list()?));
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        self.out.token(Token::Array(keys.len()));
        self.look_up(&keys).map(|()| self.out.end_array())
    }

    /// Appends a row or null for each key.
    fn look_up(&mut self, keys: &[Option<Vec<u8>>]) -> Result<(), S::Error> {
        self.store.prefetch(keys.iter().flatten().map(Vec::as_slice))?;
        for key in keys {
            if let Some(key) = key {
                if let Some(stored) = self.store.get(key)? {
                    self.output(key, &stored)?;
                    continue;
                }
                self.store.descriptor(key)?;
            }
            self.out.token(Token::Null);
        }
        Ok(())
    }

    /// Checks the row that a function writes. Only values in another encoding are decoded.
    fn values(&mut self, mut input: &[u8]) -> Result<Values, S::Error> {
        let Schema { fields, encoding, .. } = self.schema;
        let mut rest = input;
        if *encoding == Encoding::Cbor
            && let Some(values) = Values::default().take_stored(fields, &mut rest)
            && values.count() == fields.len()
            && rest.is_empty()
        {
            return self.store.charge(values.work).map(|()| values);
        }
        self.store.charge(count_values(input))?;
        let values = Values::take(fields, *encoding, &mut input)?;
        Ok(input.is_empty().then_some(values).ok_or_else(malformed)?)
    }

    /// Writes a row, after charging for the keys of its index entries.
    fn replace(
        &mut self,
        table: &Descriptor,
        key: &[u8],
        before: Option<&Row<'_>>,
        after: Option<&Row<'_>>,
    ) -> Result<(), S::Error> {
        self.store
            .charge(table.indexes.iter().map(|it| it.index.fields.len() + table.key.len()).sum())?;
        self.store.charge(before.map_or(0, Row::work))?;
        replace(self.store, key, before, after)?;
        Ok(self.scans.record(key, before, after)?)
    }

    fn put(&mut self, operation: Operation, input: &[u8]) -> Result<(), S::Error> {
        let Schema { name, fields, key, .. } = self.schema;
        let values = self.values(input)?;
        let key = layout::primary_key(name, ROWS, key.iter().map(|name| values.get(fields, name)))?;
        let stored = self.read(&key)?;
        let table = self.store.descriptor(&key)?;
        let is_registered = |(at, field): (usize, &Field)| {
            table.fields.get(at).is_some_and(|it| it.name == field.name)
                || position(&table.fields, &field.name).is_ok()
        };
        if table.version < self.schema.version || !fields.iter().enumerate().all(is_registered) {
            return Err(unregistered(name).into());
        }
        let mut row = Row::declared(&table, fields, values)?;
        self.store.charge(row.work())?;
        let before = match (operation, stored) {
            (Operation::Insert, Some(_)) => return Err(duplicate(&row, None).into()),
            (Operation::Update, None) => {
                let message = format!("{name} has no row {}", row.describe(&table.key));
                return Err(NotFound.error(message).into());
            }
            (_, stored) => stored.map(|it| load(self.store, &table, &key, &it)).transpose()?,
        };
        if let Some(before) = before.as_ref().filter(|_| fields.len() < table.fields.len()) {
            row.keep_omitted(before, fields.iter().map(|field| &field.name));
        }
        self.replace(&table, &key, before.as_ref(), Some(&row))
    }

    fn delete(&mut self, key: Vec<Value>) -> Result<bool, S::Error> {
        let Some(key) = self.key(key)? else { return Ok(false) };
        let stored = self.read(&key)?;
        let table = self.store.descriptor(&key)?;
        let Some(stored) = stored else { return Ok(false) };
        let before = load(self.store, &table, &key, &stored)?;
        self.replace(&table, &key, Some(&before), None)?;
        Ok(true)
    }

    fn index(&self, name: &Value, is_aggregate: bool) -> Result<&'a Index, TableError> {
        let mut indexes = self.schema.indexes.iter().filter(|it| it.is_aggregate() == is_aggregate);
        let found = indexes.find(|it| matches!(name, Value::Text(name) if *name == it.name));
        found.ok_or_else(|| name.mismatch(if is_aggregate { "a count or sum" } else { "an index" }))
    }

    fn select(&mut self, index: Option<&Index>, by: Selection) -> Result<Option<Keys>, S::Error> {
        let Schema { name, fields, key, .. } = self.schema;
        let Some(range) = by.range((fields, key), index)? else { return Ok(None) };
        if index.is_some_and(|index| index.global) {
            self.store.use_global_index()?;
        }
        let table = self.store.descriptor(&range.start)?;
        let prefix = match index {
            Some(_) if table.version < self.schema.version => {
                return Err(unregistered(name).into());
            }
            Some(index) => layout::index_prefix(name, table.index(&index.name)?),
            None => layout::prefix(name, ROWS),
        };
        Ok(Some(Keys { prefix, range }))
    }

    fn page(&mut self, keys: &Keys, reverse: bool, limit: usize) -> Result<Page, S::Error> {
        if keys.range.is_empty() {
            return Ok(Page::default());
        }
        self.store.scan(&keys.with_prefix(), reverse, limit)
    }

    /// Like [`Self::page`], for the keys as they were at `time`. Omits the rows that have since
    /// been deleted or have left the selection `all`.
    fn page_as_of(
        &mut self,
        time: usize,
        (index, all): (Option<&Index>, &Keys),
        mut keys: Keys,
        reverse: bool,
        limit: usize,
    ) -> Result<Page, S::Error> {
        let mut found = Page::default();
        found.more = !keys.range.is_empty();
        while found.items().len() == 0 && found.more {
            let page = self.page(&keys, reverse, limit)?;
            // Neither source is complete beyond its last key.
            let end = page.resume_after();
            let mut merged: BTreeMap<_, _> = page
                .items()
                .map(|(key, value)| (key.to_vec(), (Some(value.to_vec()), None)))
                .collect();
            let changes = self.scans.changes(keys.with_prefix(), time);
            for (key, undo) in first(changes, reverse, limit + 1) {
                self.store.charge(2)?;
                merged.entry(key).or_insert((None, None)).1 = undo;
            }
            found.more = page.more || merged.len() > limit;
            for (key, (current, undo)) in first(merged.into_iter(), reverse, limit) {
                let value = match undo.map(|undo| undo.row) {
                    None => current,
                    Some(None) => None,
                    Some(Some(row)) => self.if_selected(&row, index, all)?,
                };
                keys.skip_to(&key, reverse);
                if let Some(value) = value {
                    found.push(&key, &value);
                }
                if end == Some(&key) {
                    break;
                }
            }
            found.more &= !keys.range.is_empty();
        }
        Ok(found)
    }

    /// Returns a row, or its pointer in an index, if the row is among the keys `all`.
    fn if_selected(
        &mut self,
        key: &[u8],
        index: Option<&Index>,
        all: &Keys,
    ) -> Result<Option<Vec<u8>>, S::Error> {
        let stored = self.store.get(key)?;
        let Some((index, row)) = index.zip(stored.as_ref()) else { return Ok(stored) };
        let table = self.store.descriptor(key)?;
        let row = Row::decode(&table, row)?;
        self.store.charge(row.work())?;
        let entry = layout::entry_key(&row, table.index(&index.name)?)?;
        let is_selected = entry.is_some_and(|entry| all.with_prefix().contains(&entry));
        Ok(is_selected.then(|| layout::pointer(&table.name, key).into()))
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

    fn scan(&mut self, mut input: Vec<Value>) -> Result<(), S::Error> {
        let fields = if input.len() > 8 { input.pop() } else { None };
        self.select_fields(fields.unwrap_or_default())?;
        let iterator = if input.len() > 7 { input.pop() } else { None };
        let [index, equal, lower, upper, Value::Bool(reverse), Value::Integer(limit @ 1..), after] =
            exactly(input)?
        else {
            return Err(malformed().into());
        };
        let index = (index != Value::Null).then(|| self.index(&index, false)).transpose()?;
        let by = selection([equal, lower, upper])?;
        let Some(all) = self.select(index, by.clone())? else {
            return self.output_page(&Page::default(), index, &[]);
        };
        let mut keys = all.clone();
        match after {
            Value::Bytes(cursor) => {
                let shape = (&self.schema.fields[..], &self.schema.key[..]);
                let position = by.position(shape, index, &all.prefix, &cursor)?;
                layout::resume(&mut keys.range, position, reverse);
            }
            Value::Null => {}
            other => return Err(other.mismatch("a cursor").into()),
        }
        let limit = limit.min(PAGE_ROWS_MAX as i128) as usize;
        let time = match iterator.unwrap_or_default() {
            Value::Integer(iterator) => self.scans.start(iterator, &all.prefix),
            Value::Null => None,
            _ => return Err(malformed().into()),
        };
        let mut page = match time {
            Some(time) => self.page_as_of(time, (index, &all), keys, reverse, limit)?,
            None => self.page(&keys, reverse, limit)?,
        };
        if index.is_some() {
            let name = &self.schema.name;
            let rows = page.items().map(|(key, value)| (key, layout::pointed_key(name, value)));
            page = Page::new(rows, page.more);
            self.store.prefetch(page.items().map(|(_, row)| row))?;
        }
        self.prefetch_shadows(&page, index.is_some())?;
        self.output_page(&page, index, &all.prefix)
    }

    /// Writes `[more, CURSORS, [ROW...]]` with as much of a page as fits.
    fn output_page(
        &mut self,
        page: &Page,
        index: Option<&Index>,
        prefix: &[u8],
    ) -> Result<(), S::Error> {
        let mut count = 0;
        for (key, value) in page.items() {
            if self.out.size() >= PAGE_ROWS_BYTES {
                break;
            }
            if let Some(Index { name, .. }) = index {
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
        self.out.token(Token::Bool(page.more || count < page.items().len()));
        self.out.token(Token::Bytes(&cursors(prefix, page.items().take(count))));
        self.out.token(Token::Array(count));
        self.out.items.append(&mut rows);
        self.out.end_array();
        self.out.end_array();
        Ok(())
    }

    fn total(&mut self, input: Vec<Value>) -> Result<(), S::Error> {
        let [index, equal, lower, upper] = exactly(input)?;
        let index = self.index(&index, true)?;
        let total = self.add_up(index, selection([equal, lower, upper])?)?;
        self.out.token(Token::Array(2));
        self.out.token(Token::integer(total.count));
        self.out.token(match total.typed_sum(&self.schema.fields, index)? {
            Value::Decimal(sum) => Token::Decimal(sum),
            _ => Token::integer(total.sum),
        });
        self.out.end_array();
        Ok(())
    }

    fn add_up(&mut self, index: &Index, by: Selection) -> Result<Total, S::Error> {
        let mut total = Total::default();
        let Some(mut keys) = self.select(Some(index), by)? else { return Ok(total) };
        loop {
            let page = self.page(&keys, false, PAGE_ROWS_MAX)?;
            for (_, cell) in page.items() {
                total = total.plus(Total::decode(Some(cell))?);
            }
            let Some(last) = page.resume_after() else { return Ok(total) };
            keys.skip_to(last, false);
        }
    }

    fn next_id(&mut self, input: Vec<Value>) -> Result<u64, S::Error> {
        let (Schema { name, fields, key, .. }, [mut tag]) = (self.schema, exactly(input)?);
        layout::conform(fields, &key[0], &mut tag)?;
        let sequence = layout::primary_key(name, SEQUENCES, [&tag])?;
        let stored = self.read(&sequence)?;
        let table = self.store.descriptor(&sequence)?;
        let max = id_max(fields, key);
        let last = match (stored, max) {
            (Some(stored), _) => decode_id(&stored)?,
            (None, None) => 0,
            // Start after any rows that were imported or inserted with explicit ids.
            (None, Some(max)) => {
                let upper = Bound::Included((max / 2).into());
                let last = self.last_row(Selection { upper, ..Selection::new([tag.clone()]) })?;
                let last = last.items().next().map(|(key, row)| load(self.store, &table, key, row));
                let last = last.transpose()?;
                self.store.charge(last.as_ref().map_or(0, Row::work))?;
                last.and_then(|row| id_of(&row)).unwrap_or(0)
            }
        };
        // An exponential search skips a run of explicit ids with few reads.
        let mut taken = i128::from(last);
        let mut step = 1;
        while self.is_taken(&tag, taken + step, max)? {
            taken += step;
            step *= 2;
        }
        while step > 1 {
            step /= 2;
            if self.is_taken(&tag, taken + step, max)? {
                taken += step;
            }
        }
        let id =
            u64::try_from(taken + 1).map_err(|_| Invalid.error("the sequence is exhausted"))?;
        self.store.write(&sequence, Some(&Value::from(id).to_record())).map(|()| id)
    }

    /// Returns true if the primary key of a row starts with this tag and id.
    fn is_taken(&mut self, tag: &Value, id: i128, max: Option<i128>) -> Result<bool, S::Error> {
        let values = vec![tag.clone(), id.into()];
        if Some(id) > max {
            Ok(false)
        } else if values.len() < self.schema.key.len() {
            Ok(self.last_row(Selection::new(values))?.items().next().is_some())
        } else {
            Ok(self.key(values)?.map_or(Ok(None), |key| self.read(&key))?.is_some())
        }
    }

    /// Returns a page with the last row of a selection, if it has any.
    fn last_row(&mut self, by: Selection) -> Result<Page, S::Error> {
        let Some(keys) = self.select(None, by)? else { return Ok(Page::default()) };
        self.page(&keys, true, 1)
    }
}

/// Returns the field that follows the tag in a row's primary key, if a sequence should continue
/// after it. Continuing after an id in the upper half of its type could exhaust the sequence.
pub fn id_of(row: &Row<'_>) -> Option<u64> {
    let max = id_max(&row.table.fields, &row.table.key)?;
    let Value::Integer(id) = row.get(&row.table.key[1]) else { return None };
    id.try_into().ok().filter(|_| id <= max / 2)
}

/// Returns the largest value of the field that follows the tag, if it is an integer.
fn id_max(fields: &[Field], key: &[String]) -> Option<i128> {
    Some(*field(fields, key.get(1)?).ok()?.ty.integers()?.end())
}

/// Decodes the last id of a sequence.
///
/// # Errors
/// `Corrupt` if the value is not a record of an unsigned integer.
pub fn decode_id(stored: &[u8]) -> Result<u64, TableError> {
    crate::cbor::from_bytes(stored).map_err(|_| Corrupt.error("a sequence is corrupt"))
}

/// Returns the offsets at which each cursor starts and the last one ends, and then the cursors.
fn cursors<'a>(prefix: &[u8], mut items: impl ExactSizeIterator<Item = Item<'a>>) -> Vec<u8> {
    const OFFSET_BYTES: usize = size_of::<u32>();
    let suffix = layout::cursor(prefix, prefix);
    let mut out = vec![0; OFFSET_BYTES * (items.len() + 1)];
    for at in 0..=items.len() {
        let offset = out.len() as u32;
        out[OFFSET_BYTES * at..][..OFFSET_BYTES].copy_from_slice(&offset.to_le_bytes());
        if let Some((key, _)) = items.next() {
            out.extend_from_slice(&key[prefix.len()..]);
            out.extend_from_slice(&suffix);
        }
    }
    out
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

fn first<T>(items: impl DoubleEndedIterator<Item = T>, reverse: bool, limit: usize) -> Vec<T> {
    if reverse { items.rev().take(limit).collect() } else { items.take(limit).collect() }
}

fn exactly<const N: usize>(values: Vec<Value>) -> Result<[Value; N], TableError> {
    values.try_into().map_err(|_| malformed())
}

fn unregistered(table: &str) -> TableError {
    Pending.error(format!("the new schema of {table} is not registered yet"))
}

fn malformed() -> TableError {
    Invalid.error("the input does not match the operation; see wit/aspen.wit")
}
