//! [`Row`]: a row as it is stored.
//!
//! A row is two CBOR items: the descriptor's epoch at the time of the write, and an array of values
//! (`codec.rs`). A field's id is its position in the descriptor, which never changes within a
//! version. Guarantees that a `Row` has one well-typed value per field; fields added since the
//! write have their defaults. Values are decoded only when they are needed.

use std::ops::Range;

use crate::cbor::token::{ARRAY, NULL, Token, UNSIGNED, take_head, take_value};
use crate::codec::Output;
use crate::descriptor::Descriptor;
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid, Schema};
use crate::limits::ROW_BYTES_MAX;
use crate::schema::{Encoding, Field, position};
use crate::types::{Type, list};
use crate::value::{Value, count_values};

/// The first bytes of CBOR arrays and maps.
const CONTAINER_HEADS: Range<u8> = 0x80..0xc0;

/// The number of values that can be checked in the time that decoding one takes.
const CHECKS_PER_DECODE: usize = 4;

/// The number of bytes of a default that take as long to convert as decoding a value.
const DEFAULT_BYTES_PER_DECODE: usize = 32;

/// A row, with a value for each of its table's fields.
#[derive(Clone, Debug)]
pub struct Row<'a> {
    pub table: &'a Descriptor,
    values: Values,
}

/// Checked values in the stored encoding.
#[derive(Clone, Debug, Default)]
pub struct Values {
    bytes: Vec<u8>,
    /// The place of each value in `bytes`. An empty range is a value that is still missing.
    spans: Vec<Range<usize>>,
    /// The work of checking nested values and adding defaults, in decoded values.
    pub(crate) work: usize,
}

impl Values {
    /// Replaces the values with an array that has one for each field, in the stored encoding.
    pub(crate) fn take_stored(mut self, fields: &[Field], input: &mut &[u8]) -> Option<Values> {
        let mut rest = *input;
        let Token::Array(length) = Token::read(&mut rest).ok()? else { return None };
        self.spans.clear();
        self.spans.reserve(fields.len());
        let mut nested = 0;
        for field in fields.get(..length)? {
            let start = input.len() - rest.len();
            field.ty.skip(&mut rest)?;
            let span = start..input.len() - rest.len();
            if CONTAINER_HEADS.contains(&input[start]) {
                nested += count_values(&input[span.clone()]);
            }
            self.spans.push(span);
        }
        self.bytes.clear();
        self.bytes.extend_from_slice(input.split_off(..input.len() - rest.len())?);
        self.work = nested / CHECKS_PER_DECODE;
        Some(self)
    }

    /// Takes a row that a function has written, and converts values as necessary.
    ///
    /// # Errors
    /// `Invalid` unless it is an array with a value of the right type for each field.
    pub fn take<'f>(
        fields: impl IntoIterator<Item = &'f Field, IntoIter: ExactSizeIterator>,
        encoding: Encoding,
        input: &mut &[u8],
    ) -> Result<Values, TableError> {
        let fields = fields.into_iter();
        if Token::read(input).ok() != Some(Token::Array(fields.len())) {
            return Err(Invalid.error(format!("expected a row of {} values", fields.len())));
        }
        let mut values = Values::missing(fields.len());
        for (at, field) in fields.enumerate() {
            let value = match encoding {
                Encoding::Cbor => field.ty.take(input),
                // In a dynamic language, an array in place of a record is a mistake.
                Encoding::Json => {
                    Value::take(input).and_then(|mut it| field.ty.conform(&mut it).map(|()| it))
                }
            };
            values.set(at, field, &value.map_err(|error| error.within(&field.name))?);
        }
        Ok(values)
    }

    /// Returns the approximate size of the stored row, in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn count(&self) -> usize {
        self.spans.len()
    }

    /// Decodes the value of one of the fields that these values were checked against.
    pub(crate) fn get(&self, fields: &[Field], name: &str) -> Value {
        position(fields, name).map_or(Value::Null, |at| self.decode(at, &fields[at]))
    }

    fn missing(count: usize) -> Values {
        Values { bytes: Vec::with_capacity(256), spans: vec![0..0; count], work: 0 }
    }

    fn encoded(&self, at: usize) -> &[u8] {
        &self.bytes[self.spans[at].clone()]
    }

    fn decode(&self, at: usize, field: &Field) -> Value {
        let mut encoded = self.encoded(at);
        // These are the usual types of keys, and need no conversion.
        let is_plain = field.ty.integers().is_some() || matches!(field.ty, Type::String);
        let value = if is_plain { Value::take(&mut encoded) } else { field.ty.take(&mut encoded) };
        value.expect("the value has been checked")
    }

    fn set(&mut self, at: usize, field: &Field, value: &Value) {
        let start = self.bytes.len();
        field.ty.write(value, &mut self.bytes);
        self.spans[at] = start..self.bytes.len();
    }

    fn with_defaults(mut self, fields: &[Field]) -> Result<Values, TableError> {
        self.spans.resize(fields.len(), 0..0);
        for (at, field) in fields.iter().enumerate() {
            if self.spans[at].is_empty() {
                let missing = || Invalid.error(format!("missing field {}", field.name));
                self.set(at, field, &field.default_value().ok_or_else(missing)?);
                self.work += self.spans[at].len().div_ceil(DEFAULT_BYTES_PER_DECODE);
            }
        }
        Ok(self)
    }

    fn into_entries(self, fields: &[Field]) -> Vec<(String, Value)> {
        fields.iter().enumerate().map(|(at, it)| (it.name.clone(), self.decode(at, it))).collect()
    }
}

impl<'a> Row<'a> {
    /// Builds a row of the current version. Omitted fields get their defaults.
    ///
    /// # Errors
    /// `Invalid` if a field is unknown, repeated, of the wrong type, or required but omitted.
    pub fn new(
        table: &'a Descriptor,
        entries: impl IntoIterator<Item = (impl AsRef<str>, Value)>,
    ) -> Result<Self, TableError> {
        let fields = &table.fields;
        let mut values = Values::missing(fields.len());
        for (usual, (name, mut value)) in entries.into_iter().enumerate() {
            let name = name.as_ref();
            let is_in_order = fields.get(usual).is_some_and(|it| it.name == name);
            let at = if is_in_order { usual } else { position(fields, name)? };
            fields[at].ty.conform(&mut value).map_err(|error| error.within(name))?;
            if !values.spans[at].is_empty() {
                return Err(Invalid.error(format!("duplicate field {name}")));
            }
            values.set(at, &fields[at], &value);
        }
        Ok(Self { table, values: values.with_defaults(fields)? })
    }

    /// Builds a row from the values of the fields that a function declares.
    ///
    /// # Errors
    /// `Invalid` if a field is unknown or has a narrower type, or if a required one is omitted.
    pub fn declared(
        table: &'a Descriptor,
        fields: &[Field],
        given: Values,
    ) -> Result<Self, TableError> {
        let mut spans = vec![0..0; table.fields.len()];
        for (from, field) in fields.iter().enumerate() {
            let at = field.position_near(&table.fields, from);
            let at = at.map_or_else(|| position(&table.fields, &field.name), Ok)?;
            let ty = &table.fields[at].ty;
            if !ty.is_same_simple(&field.ty) && ty.skip(&mut given.encoded(from)).is_none() {
                return Err(given.decode(from, field).mismatch(ty).within(&field.name));
            }
            spans[at] = given.spans[from].clone();
        }
        Ok(Self { table, values: Values { spans, work: 0, ..given }.with_defaults(&table.fields)? })
    }

    /// Returns a copy of the row with new values for some of the fields that a function declares.
    ///
    /// # Errors
    /// `Invalid` if a field is unknown, or has a narrower type.
    pub(crate) fn patched(&self, fields: &[&Field], given: &Values) -> Result<Self, TableError> {
        let mut values = Values { work: 0, ..self.values.clone() };
        for (from, field) in fields.iter().enumerate() {
            let at = field.position_in(&self.table.fields);
            let at = at.map_or_else(|| position(&self.table.fields, &field.name), Ok)?;
            let ty = &self.table.fields[at].ty;
            if ty.skip(&mut given.encoded(from)).is_none() {
                return Err(given.decode(from, field).mismatch(ty).within(&field.name));
            }
            let start = values.bytes.len();
            values.bytes.extend_from_slice(given.encoded(from));
            values.spans[at] = start..values.bytes.len();
        }
        Ok(Self { table: self.table, values })
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// `Corrupt` if the row does not match the descriptor, or has another version.
    pub fn decode(table: &'a Descriptor, bytes: &[u8]) -> Result<Self, TableError> {
        Self::decode_into(table, bytes, Values::default())
    }

    /// Like [`Self::decode`], but reuses the buffers of `spare`.
    pub(crate) fn decode_into(
        table: &'a Descriptor,
        bytes: &[u8],
        spare: Values,
    ) -> Result<Self, TableError> {
        let is_current =
            epoch_of(bytes).is_some_and(|it| (table.since..=table.epoch).contains(&it));
        let values = stored_values(&table.fields, bytes, spare).filter(|_| is_current);
        Ok(Self { table, values: values.ok_or_else(|| corrupt(table))? })
    }

    /// Detaches the row from its descriptor.
    pub fn into_values(self) -> Values {
        self.values
    }

    /// The inverse of [`Self::into_values`], for that or a later descriptor of the same version.
    ///
    /// # Errors
    /// `Invalid` if the table has gained a field without a default.
    pub fn from_values(table: &'a Descriptor, values: Values) -> Result<Self, TableError> {
        Ok(Self { table, values: values.with_defaults(&table.fields)? })
    }

    /// Returns the stored representation.
    ///
    /// # Errors
    /// `Invalid` if the row is too large.
    pub fn encode(&self) -> Result<Vec<u8>, TableError> {
        let mut out = Vec::with_capacity(self.values.bytes.len() + 16);
        Token::Unsigned(self.table.epoch.into()).write(&mut out);
        Token::Array(self.values.count()).write(&mut out);
        (0..self.values.count()).for_each(|at| out.extend_from_slice(self.values.encoded(at)));
        if out.len() > ROW_BYTES_MAX {
            let bytes = out.len();
            return Err(
                Invalid.error(format!("row is {bytes} bytes; the limit is {ROW_BYTES_MAX}"))
            );
        }
        Ok(out)
    }

    /// Returns the value of a field, or null if the row has no such field.
    pub fn get(&self, name: &str) -> Value {
        self.values.get(&self.table.fields, name)
    }

    /// Returns the stored encoding (`codec.rs`) of the field at a position in the descriptor, which
    /// must exist.
    pub fn encoded(&self, at: usize) -> &[u8] {
        self.values.encoded(at)
    }

    /// Returns the number of entries that the row has in the indexes on its lists, at most.
    pub fn list_entries(&self) -> usize {
        let fields = &self.table.fields;
        let mut entries = 0;
        for (at, field) in fields.iter().enumerate() {
            if matches!(field.ty.required(), Type::List(_))
                && let Ok(Token::Array(length)) = Token::read(&mut self.values.encoded(at))
            {
                let indexes = self.table.indexes.iter();
                entries +=
                    length * indexes.filter(|it| it.index.fields.contains(&field.name)).count();
            }
        }
        entries
    }

    /// Returns true if a field has the same value in another row of the table.
    pub(crate) fn agrees_with(&self, other: &Row<'_>, name: &str) -> bool {
        position(&self.table.fields, name)
            .is_ok_and(|at| self.values.encoded(at) == other.values.encoded(at))
    }

    /// Copies from `before` the fields that the writer of this row did not name.
    pub fn keep_omitted<'n>(&mut self, before: &Row<'_>, named: impl Iterator<Item = &'n String>) {
        let named: Vec<_> = named.flat_map(|name| position(&self.table.fields, name)).collect();
        for at in (0..self.values.count()).filter(|at| !named.contains(at)) {
            let start = self.values.bytes.len();
            self.values.bytes.extend_from_slice(before.values.encoded(at));
            self.values.spans[at] = start..self.values.bytes.len();
        }
    }

    /// Appends the values of `fields` as an array, or of those at the positions `selected`.
    /// Unregistered fields have their defaults. Returns the work of reading the row.
    ///
    /// # Errors
    /// `Schema` if a field has been widened, and its value does not fit the declared type.
    pub fn project(
        &self,
        fields: &[Field],
        selected: Option<&[usize]>,
        out: &mut Output,
    ) -> Result<usize, TableError> {
        let mut work = self.work();
        let count = selected.map_or(fields.len(), <[_]>::len);
        out.token(Token::Array(count));
        for declared in (0..count).map(|at| selected.map_or(at, |it| it[at])) {
            let wanted = &fields[declared];
            let Some(at) = wanted.position_near(&self.table.fields, declared) else {
                let default = Values::default().with_defaults(std::slice::from_ref(wanted))?;
                out.stored(&wanted.ty, default.encoded(0));
                work += 1 + default.work;
                continue;
            };
            let field = &self.table.fields[at];
            if !field.ty.is_same_simple(&wanted.ty)
                && wanted.ty.skip(&mut self.values.encoded(at)).is_none()
            {
                let mut value = self.values.decode(at, field);
                let error =
                    wanted.ty.conform(&mut value).err().unwrap_or(value.mismatch(&wanted.ty));
                return Err(Schema.error(format!(
                    "field {} in row {} of {} needs a newer component: {error}",
                    wanted.name,
                    self.describe(&self.table.key),
                    self.table.name
                )));
            }
            out.stored(&wanted.ty, self.values.encoded(at));
        }
        out.end_array();
        Ok(work)
    }

    /// Returns the work that building the row took beyond checking its fields, in decoded values.
    pub(crate) fn work(&self) -> usize {
        self.values.work
    }

    /// Returns the name and value of each field.
    pub fn into_entries(self) -> Vec<(String, Value)> {
        self.values.into_entries(&self.table.fields)
    }

    /// Formats some fields for an error message, as a JSON object.
    pub fn describe(&self, names: &[String]) -> String {
        let entry = |name: &String| format!("\"{name}\": {}", self.get(name).abbreviated());
        format!("{{{}}}", list(names.iter().map(entry)))
    }
}

/// Decodes a row whose version has these fields; see [`Descriptor::version_at`].
///
/// # Errors
/// `Corrupt` if the row does not match them.
pub fn entries(
    table: &Descriptor,
    fields: &[Field],
    stored: &[u8],
) -> Result<Vec<(String, Value)>, TableError> {
    let values = stored_values(fields, stored, Values::default());
    Ok(values.ok_or_else(|| corrupt(table))?.into_entries(fields))
}

/// Appends a shorter copy of a stored row, which only [`read_fields`] can read. Bit `n` of
/// `selected` stands for the field at position `n`. The other fields become null, or are omitted at
/// the end. Returns `None`, and appends nothing, if `stored` is not a row.
pub fn select_fields(stored: &[u8], selected: u64, out: &mut Vec<u8>) -> Option<()> {
    let start = out.len();
    let appended = append_selected(stored, selected, out);
    if appended.is_none() {
        out.truncate(start);
    }
    appended
}

fn append_selected(mut stored: &[u8], selected: u64, out: &mut Vec<u8>) -> Option<()> {
    let (epoch, length) = take_row_head(&mut stored)?;
    let length = length.min((u64::BITS - selected.leading_zeros()) as usize);
    Token::Unsigned(epoch.into()).write(out);
    Token::Array(length).write(out);
    for at in 0..length {
        let value = take_value(&mut stored)?;
        if selected >> at & 1 == 1 {
            out.extend_from_slice(value);
        } else {
            out.push(NULL);
        }
    }
    Some(())
}

/// Takes a whole row, or the result of [`select_fields`], off `rows`. Passes the position and the
/// stored encoding of each selected field to `visit`, which returns false if that has another type.
///
/// # Errors
/// `Corrupt` if these fields do not match the descriptor, or the row has another version.
#[inline]
pub fn read_fields(
    table: &Descriptor,
    rows: &mut &[u8],
    selected: u64,
    mut visit: impl FnMut(usize, &[u8]) -> bool,
) -> Result<(), TableError> {
    let (epoch, length) = take_row_head(rows).ok_or_else(|| corrupt(table))?;
    if !(table.since..=table.epoch).contains(&epoch) || length > table.fields.len() {
        return Err(corrupt(table));
    }
    for at in 0..length {
        let value = take_value(rows).ok_or_else(|| corrupt(table))?;
        if selected >> at & 1 == 1 && !visit(at, value) {
            return Err(corrupt(table));
        }
    }
    // These fields have been added since the row was written.
    for at in (length..table.fields.len()).filter(|at| selected >> at & 1 == 1) {
        let field = &table.fields[at];
        let mut default = vec![];
        field.ty.write(&field.default_value().ok_or_else(|| corrupt(table))?, &mut default);
        visit(at, &default);
    }
    Ok(())
}

/// Takes the epoch of a row and the number of its values off `input`.
#[inline]
fn take_row_head(input: &mut &[u8]) -> Option<(u64, usize)> {
    match (take_head(input)?, take_head(input)?) {
        ((UNSIGNED, epoch), (ARRAY, length)) => Some((epoch, length.try_into().ok()?)),
        _ => None,
    }
}

/// Returns the epoch of a stored row without decoding its fields.
pub fn epoch_of(mut bytes: &[u8]) -> Option<u64> {
    Token::read(&mut bytes).ok()?.to_integer()?.try_into().ok()
}

fn stored_values(fields: &[Field], mut stored: &[u8], spare: Values) -> Option<Values> {
    Token::read(&mut stored).ok()?;
    let values = spare.take_stored(fields, &mut stored).filter(|_| stored.is_empty())?;
    values.with_defaults(fields).ok()
}

/// Returns the error for a row that cannot be decoded.
pub fn corrupt(table: &Descriptor) -> TableError {
    Corrupt.error(format!("a row of {} is corrupt: it does not match the schema", table.name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selection_keeps_only_its_fields_and_rejects_other_values() {
        let nested = Value::Map(vec![("a".into(), Value::List(vec![1.into(), "x".into()]))]);
        let stored = |fields| [Value::Integer(3).encode(), Value::List(fields).encode()].concat();
        let row = stored(vec![nested.clone(), "name".into(), nested.clone(), 300.into()]);
        let select = |row: &[u8], selected| {
            let mut out = vec![];
            select_fields(row, selected, &mut out).map(|()| out)
        };
        assert_eq!(select(&row, 0b100), Some(stored(vec![Value::Null, Value::Null, nested])));
        assert_eq!(select(&row, 0), Some(stored(vec![])));
        assert_eq!(select(&row, u64::MAX).as_ref(), Some(&row));
        for length in 0..row.len() {
            assert_eq!(select(&row[..length], u64::MAX), None);
        }
    }

    #[test]
    fn nested_values_and_defaults_count_as_work() {
        let fields: Vec<Field> = serde_json::from_value(json!([
            {"name": "points", "type": {"list": {"tuple": ["u8"]}}},
            {"name": "note", "type": "string", "default": "x".repeat(3200)},
        ]))
        .unwrap();
        let mut stored = vec![];
        let points = Value::List(vec![Value::List(vec![Value::Integer(0)]); 1000]);
        Value::List(vec![points]).write(&mut stored);
        let values = Values::default().take_stored(&fields, &mut &*stored).unwrap();
        let checks = values.work;
        assert_eq!(checks, 2001 / CHECKS_PER_DECODE);
        assert!(
            values.with_defaults(&fields).unwrap().work > checks + 3200 / DEFAULT_BYTES_PER_DECODE
        );
    }
}
