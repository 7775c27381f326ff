//! The operations of `aspen:function/tables`. `wit/aspen.wit` defines their inputs and outputs.
//!
//! A function exchanges rows as arrays, in the order in which it declares the fields. Guarantees
//! that the registered descriptor, not the declaration, determines what is stored: older code
//! preserves newer fields and maintains newer indexes.

mod selections;

use std::ops::Bound;

use crate::cbor::token::Token;
use crate::codec::Output;
use crate::descriptor::Descriptor;
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid, NotFound, Pending};
use crate::layout::{self, SEQUENCES, Shape};
use crate::limits::PAGE_ROWS_MAX;
use crate::replicated::LocalCopy;
use crate::row::{Row, Values};
use crate::scans::Scans;
use crate::schema::{Encoding, Field, Schema, field, position};
use crate::select::Selection;
use crate::shadow::{is_stale, load};
use crate::store::CallStore;
use crate::types::list;
use crate::value::{Value, count_values};
use crate::write::{duplicate, replace};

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
    Count,
    Groups,
    DeleteMany,
    Patch,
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
    let decoded = |store: &mut S| -> Result<_, S::Error> {
        store.charge(count_values(input))?;
        Ok(Value::decode(input)?.into_list()?)
    };
    match operation {
        Operation::Insert | Operation::Update | Operation::Upsert => table.put(operation, input),
        Operation::Get => decoded(table.store).and_then(|key| table.get(key)),
        Operation::GetMany => decoded(table.store).and_then(|input| table.get_many(input)),
        Operation::Delete => decoded(table.store)
            .and_then(|key| table.delete(key))
            .map(|existed| table.out.token(Token::Bool(existed))),
        Operation::Scan => decoded(table.store).and_then(|input| table.scan(input)),
        Operation::Total => decoded(table.store).and_then(|input| table.total(input)),
        Operation::Groups => decoded(table.store).and_then(|input| table.groups(input)),
        Operation::Patch => table.patch(input),
        Operation::Count => decoded(table.store)
            .and_then(|input| table.count(input))
            .map(|count| table.out.token(Token::integer(count as i128))),
        Operation::DeleteMany => decoded(table.store)
            .and_then(|input| table.delete_many(input))
            .map(|count| table.out.token(Token::integer(count as i128))),
        Operation::NextId => decoded(table.store)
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

impl<'a, S: CallStore> Table<'a, S> {
    fn shape(&self) -> Shape<'a> {
        (&self.schema.fields, &self.schema.key)
    }

    fn key(&self, values: Vec<Value>) -> Result<Option<Vec<u8>>, TableError> {
        layout::lookup_key(&self.schema.name, self.shape(), values)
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
        if positions != Value::Null {
            self.selected = Some(self.positions(positions)?);
        }
        Ok(())
    }

    /// Reads a list of the positions of distinct fields.
    fn positions(&self, positions: Value) -> Result<Vec<usize>, TableError> {
        let count = self.schema.fields.len() as i128;
        let mut all = vec![];
        for position in positions.into_list()? {
            match position {
                Value::Integer(at) if (0..count).contains(&at) && !all.contains(&(at as usize)) => {
                    all.push(at as usize);
                }
                _ => return Err(Invalid.error("a selected field is unknown or repeated")),
            }
        }
        Ok(all)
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
        let list_entries: usize = before.into_iter().chain(after).map(Row::list_entries).sum();
        self.store.charge(list_entries * (1 + table.key.len()))?;
        replace(self.store, key, before, after)?;
        Ok(self.scans.record(key, before, after)?)
    }

    fn put(&mut self, operation: Operation, input: &[u8]) -> Result<(), S::Error> {
        let Schema { name, fields, key, .. } = self.schema;
        let values = self.values(input)?;
        let key = layout::key_of(name, self.shape(), key.iter().map(|it| values.get(fields, it)))?;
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

    /// Takes `[KEY, FIELDS, [value...]]`.
    fn patch(&mut self, mut input: &[u8]) -> Result<(), S::Error> {
        let Schema { name, fields, key: key_fields, encoding, .. } = self.schema;
        self.store.charge(count_values(input))?;
        if Token::read(&mut input).ok() != Some(Token::Array(3)) {
            return Err(malformed().into());
        }
        let key_values = Value::take(&mut input)?.into_list()?;
        let positions = self.positions(Value::take(&mut input)?)?;
        let changed: Vec<&Field> = positions.into_iter().map(|at| &fields[at]).collect();
        let values = Values::take(changed.iter().copied(), *encoding, &mut input)?;
        if !input.is_empty() {
            return Err(malformed().into());
        }

        let Some(key) = self.key(key_values.clone())? else {
            return Err(self.missing(&key_values).into());
        };
        let stored = self.read(&key)?;
        let table = self.store.descriptor(&key)?;
        if table.version < self.schema.version
            || changed.iter().any(|field| position(&table.fields, &field.name).is_err())
        {
            return Err(unregistered(name).into());
        }
        let stored = stored.ok_or_else(|| self.missing(&key_values))?;
        let before = load(self.store, &table, &key, &stored)?;
        let after = before.patched(&changed, &values)?;
        if let Some(field) = key_fields.iter().find(|field| !before.agrees_with(&after, field)) {
            let reason = "is in the primary key, so it cannot change; insert a new row instead";
            return Err(Invalid.error(format!("{field} {reason}")).into());
        }
        self.replace(&table, &key, Some(&before), Some(&after))
    }

    fn missing(&self, key: &[Value]) -> TableError {
        let Schema { name, fields, .. } = self.schema;
        let mut entries = vec![];
        for (field, value) in self.schema.key.iter().zip(key) {
            // JavaScript passes an integer as a float. Any other mismatch is shown as it is.
            let mut value = value.clone();
            let _ = layout::conform(fields, field, &mut value);
            entries.push(format!("\"{field}\": {}", value.abbreviated()));
        }
        NotFound.error(format!("{name} has no row {{{}}}", list(entries)))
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

    fn next_id(&mut self, input: Vec<Value>) -> Result<u64, S::Error> {
        let (Schema { name, fields, key, .. }, [mut tag]) = (self.schema, exactly(input)?);
        layout::conform(fields, &key[0], &mut tag)?;
        // Each row would have a sequence of its own, whose numbers are the ids of other rows.
        if key.len() == 1 && field(fields, &key[0])?.ty.integers().is_some() {
            let message = format!(
                "a sequence counts within a tag, and the tag {} is the whole primary key of \
                 {name}; keep the last id in a row of another table, or add a tag to the key",
                key[0]
            );
            return Err(Invalid.error(message).into());
        }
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

fn exactly<const N: usize>(values: Vec<Value>) -> Result<[Value; N], TableError> {
    values.try_into().map_err(|_| malformed())
}

fn unregistered(table: &str) -> TableError {
    Pending.error(format!("the new schema of {table} is not registered yet"))
}

fn malformed() -> TableError {
    Invalid.error("the input does not match the operation; see wit/aspen.wit")
}
