//! The operations of `aspen:function/tables`. `wit/aspen.wit` defines their inputs and outputs.
//!
//! A function exchanges rows as arrays, in the order in which it declares the fields. Guarantees
//! that the registered descriptor, not the declaration, determines what is stored: older code
//! preserves newer fields and maintains newer indexes.

use std::ops::{Bound, Range};

use crate::cbor::token::Token;
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid, NotFound, Pending};
use crate::layout::{self, ROWS, SEQUENCES, Selection};
use crate::limits::{PAGE_ROWS_BYTES, PAGE_ROWS_MAX};
use crate::row::Row;
use crate::schema::{Index, Schema, position};
use crate::store::{CallStore, Page};
use crate::value::Value;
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
}

/// Executes an operation for a function that declares the table as `schema`.
///
/// # Errors
/// Any [`TableError`], in which case nothing was written, or an error of the store.
pub fn execute<S: CallStore>(
    store: &mut S,
    schema: &Schema,
    operation: Operation,
    input: &[u8],
) -> Result<Vec<u8>, S::Error> {
    let input = Value::decode(input)?.into_list()?;
    let mut table = Table { store, schema };
    Ok(match operation {
        Operation::Get => table.get(input)?,
        Operation::Insert | Operation::Update | Operation::Upsert => {
            table.put(operation, input)?;
            vec![]
        }
        Operation::Delete => Value::Bool(table.delete(input)?).encode(),
        Operation::Scan => table.scan(input)?,
        Operation::Total => Value::from(table.total(input)?).encode(),
        Operation::NextId => Value::from(table.next_id(input)?).encode(),
    })
}

struct Table<'a, S> {
    store: &'a mut S,
    schema: &'a Schema,
}

/// The keys of a selection, and the prefix of the rows or the index.
struct Keys {
    prefix: Vec<u8>,
    range: Range<Vec<u8>>,
}

impl<'a, S: CallStore> Table<'a, S> {
    fn key(&self, values: Vec<Value>) -> Result<Option<Vec<u8>>, TableError> {
        layout::lookup_key(&self.schema.name, (&self.schema.fields, &self.schema.key), values)
    }

    fn read(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, S::Error> {
        self.store.prefetch([key].into_iter())?;
        self.store.get(key)
    }

    /// Appends a flag that is true for a row of the previous version, and the row's values.
    fn output(&mut self, key: &[u8], stored: &[u8], out: &mut Vec<u8>) -> Result<(), S::Error> {
        let table = self.store.descriptor(key)?;
        let row = Row::decode(&table, stored)?;
        let is_old = row.needs_migration() || table.version < self.schema.version;
        let previous = self.schema.previous.as_ref().filter(|_| is_old);
        Token::Bool(previous.is_some()).write(out);
        row.project(previous.map_or(&self.schema.fields, |it| &it.fields), out);
        Ok(())
    }

    fn get(&mut self, key: Vec<Value>) -> Result<Vec<u8>, S::Error> {
        let Some(key) = self.key(key)? else { return Ok(Value::Null.encode()) };
        let Some(stored) = self.read(&key)? else {
            return self.store.descriptor(&key).map(|_| Value::Null.encode());
        };
        let mut out = Vec::with_capacity(stored.len());
        Token::Array(2).write(&mut out);
        self.output(&key, &stored, &mut out).map(|()| out)
    }

    fn put(&mut self, operation: Operation, mut values: Vec<Value>) -> Result<(), S::Error> {
        let Schema { name, fields, key, .. } = self.schema;
        if values.len() != fields.len() {
            return Err(malformed().into());
        }
        for name in key {
            layout::conform(fields, name, &mut values[position(fields, name)?])?;
        }
        let key = key.iter().filter_map(|name| values.get(position(fields, name).ok()?));
        let key = layout::primary_key(name, ROWS, key)?;
        let stored = self.read(&key)?;
        let table = self.store.descriptor(&key)?;
        if table.version < self.schema.version
            || fields.iter().any(|field| position(&table.fields, &field.name).is_err())
        {
            return Err(unregistered(name).into());
        }
        let mut row = Row::new(&table, fields.iter().map(|field| &field.name).zip(values))?;
        let before = match (operation, stored) {
            (Operation::Insert, Some(_)) => return Err(duplicate(&row, None).into()),
            (Operation::Update, None) => {
                let message = format!("{name} has no row {}", row.describe(&table.key));
                return Err(NotFound.error(message).into());
            }
            (_, stored) => stored.map(|stored| Row::decode(&table, &stored)).transpose()?,
        };
        if let Some(before) = before.as_ref().filter(|_| fields.len() < table.fields.len()) {
            row.keep_unknown(before, |name| fields.iter().any(|field| field.name == name));
        }
        replace(self.store, &key, before.as_ref(), Some(&row))
    }

    fn delete(&mut self, key: Vec<Value>) -> Result<bool, S::Error> {
        let Some(key) = self.key(key)? else { return Ok(false) };
        let stored = self.read(&key)?;
        let table = self.store.descriptor(&key)?;
        let Some(stored) = stored else { return Ok(false) };
        replace(self.store, &key, Some(&Row::decode(&table, &stored)?), None).map(|()| true)
    }

    fn index(&self, name: &Value, is_aggregate: bool) -> Result<&'a Index, TableError> {
        let mut indexes = self.schema.indexes.iter().filter(|it| it.is_aggregate() == is_aggregate);
        let found = indexes.find(|it| matches!(name, Value::Text(name) if *name == it.name));
        found.ok_or_else(|| name.mismatch(if is_aggregate { "a count or sum" } else { "an index" }))
    }

    fn select(&mut self, index: Option<&Index>, by: [Value; 3]) -> Result<Option<Keys>, S::Error> {
        let (Schema { name, fields, key, .. }, [equal, lower, upper]) = (self.schema, by);
        let selection =
            Selection { equal: equal.into_list()?, lower: bound(lower)?, upper: bound(upper)? };
        let Some(range) = selection.range((fields, key), index)? else { return Ok(None) };
        if index.is_some_and(|index| index.global) {
            self.store.use_global_index()?;
        }
        let table = self.store.descriptor(&range.start)?;
        let is_kept =
            |name| table.index(name).is_some_and(|it| table.keeps(&it.index, self.schema));
        let prefix = match index {
            Some(index) if table.version < self.schema.version && !is_kept(&index.name) => {
                return Err(unregistered(name).into());
            }
            Some(index) => layout::index_prefix(name, table.readable(&index.name)?),
            None => layout::prefix(name, ROWS),
        };
        Ok(Some(Keys { prefix, range }))
    }

    fn page(&mut self, keys: &Keys, reverse: bool, limit: usize) -> Result<Page, S::Error> {
        if keys.range.is_empty() {
            return Ok(Page::default());
        }
        let key = |rest: &[u8]| [&keys.prefix, rest].concat();
        self.store.scan(&(key(&keys.range.start)..key(&keys.range.end)), reverse, limit)
    }

    fn scan(&mut self, input: Vec<Value>) -> Result<Vec<u8>, S::Error> {
        let [index, equal, lower, upper, Value::Bool(reverse), Value::Integer(limit @ 1..), after] =
            exactly(input)?
        else {
            return Err(malformed().into());
        };
        let index = (index != Value::Null).then(|| self.index(&index, false)).transpose()?;
        let Some(mut keys) = self.select(index, [equal, lower, upper])? else {
            return Ok(Value::List(vec![false.into(), Value::List(vec![])]).encode());
        };
        match after {
            Value::Bytes(cursor) => layout::resume(&mut keys.range, &cursor, reverse),
            Value::Null => {}
            other => return Err(other.mismatch("a cursor").into()),
        }
        let mut page = self.page(&keys, reverse, limit.min(PAGE_ROWS_MAX as i128) as usize)?;
        if index.is_some() {
            for (_, value) in &mut page.items {
                *value = layout::pointed_key(&self.schema.name, value);
            }
            self.store.prefetch(page.items.iter().map(|(_, row)| &row[..]))?;
        }
        let (mut rows, mut count) = (vec![], 0);
        while let Some((key, value)) =
            page.items.get(count).filter(|_| rows.len() < PAGE_ROWS_BYTES)
        {
            Token::Array(3).write(&mut rows);
            Token::Bytes(&key[keys.prefix.len()..]).write(&mut rows);
            if let Some(Index { name, .. }) = index {
                let dangling = || Corrupt.error(format!("index {name} refers to a missing row"));
                let stored = self.store.get(value)?.ok_or_else(dangling)?;
                self.output(value, &stored, &mut rows)?;
            } else {
                self.output(key, value, &mut rows)?;
            }
            count += 1;
        }
        let (more, mut out) = (page.more || count < page.items.len(), vec![]);
        for token in [Token::Array(2), Token::Bool(more), Token::Array(count)] {
            token.write(&mut out);
        }
        out.append(&mut rows);
        Ok(out)
    }

    fn total(&mut self, input: Vec<Value>) -> Result<Total, S::Error> {
        let [index, equal, lower, upper] = exactly(input)?;
        let (index, mut total) = (self.index(&index, true)?, Total::default());
        let Some(mut keys) = self.select(Some(index), [equal, lower, upper])? else {
            return Ok(total);
        };
        loop {
            let page = self.page(&keys, false, PAGE_ROWS_MAX)?;
            for (_, cell) in &page.items {
                total = total.plus(Total::decode(Some(cell))?);
            }
            let Some((last, _)) = page.items.last().filter(|_| page.more) else { return Ok(total) };
            layout::resume(&mut keys.range, &last[keys.prefix.len()..], false);
        }
    }

    fn next_id(&mut self, input: Vec<Value>) -> Result<u64, S::Error> {
        let (Schema { name, fields, key, .. }, [mut tag]) = (self.schema, exactly(input)?);
        layout::conform(fields, &key[0], &mut tag)?;
        let sequence = layout::primary_key(name, SEQUENCES, [&tag])?;
        let stored = self.read(&sequence)?;
        let table = self.store.descriptor(&sequence)?;
        let last = match stored {
            Some(stored) => decode_id(&stored)?,
            // Start after any rows that were imported or inserted with explicit ids.
            None => {
                let keys = self.select(None, [Value::List(vec![tag]), Value::Null, Value::Null])?;
                let page = keys.map(|keys| self.page(&keys, true, 1)).transpose()?;
                let last = page.and_then(|mut page| page.items.pop());
                let last = last.map(|(_, stored)| Row::decode(&table, &stored)).transpose()?;
                last.and_then(|row| id_of(&row)).unwrap_or(0)
            }
        };
        let id = last.checked_add(1).ok_or_else(|| Invalid.error("the sequence is exhausted"))?;
        self.store.write(&sequence, Some(&Value::from(id).to_record())).map(|()| id)
    }
}

/// Returns the field that follows the tag in a row's primary key, if a sequence can produce it.
pub fn id_of(row: &Row<'_>) -> Option<u64> {
    let Value::Integer(id) = *row.get(row.table.key.get(1)?) else { return None };
    id.try_into().ok()
}

/// Decodes the last id of a sequence.
///
/// # Errors
/// `Corrupt` if the value is not a record of an unsigned integer.
pub fn decode_id(stored: &[u8]) -> Result<u64, TableError> {
    crate::cbor::from_bytes(stored).map_err(|_| Corrupt.error("a sequence is corrupt"))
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

fn exactly<const N: usize>(values: Vec<Value>) -> Result<[Value; N], TableError> {
    values.try_into().map_err(|_| malformed())
}

fn unregistered(table: &str) -> TableError {
    Pending.error(format!("the new schema of {table} is not registered yet"))
}

fn malformed() -> TableError {
    Invalid.error("the input does not match the operation; see wit/aspen.wit")
}
