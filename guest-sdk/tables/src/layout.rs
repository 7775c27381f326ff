//! The keys of a table. Parentheses mark the tuple encoding (`tuple.rs`).
//!
//! ```text
//! @table/NAME/row/{TAG}(key)                               the row
//! @table/NAME/index/INDEX/SINCE/{TAG}(fields, key)         {TAG}(key), in a local index
//! @table/NAME/index/INDEX/SINCE/={(first)}(rest, tag, key) {TAG}(key), in a global index
//! @table/NAME/index/INDEX/SINCE/>(fields, tag, key)|{TAG}  {TAG}(key), in a table-wide index
//! @table/NAME/index/INDEX/SINCE/{...}(fields, cell)        [count, sum]
//! @table/NAME/index/INDEX/SINCE/>(fields)|{TAG}(cell)      the same for one tag, if table-wide
//! @table/NAME/sequence/{TAG}                               the last id
//! @table/NAME/schema/{N}                                   the descriptor, once per shard
//! @table/NAME/new/{TAG}(key)                               a shadow row, during a schema change
//! @table/NAME/log/{TAG}(key)                               a change marker, which is empty
//! @table/NAME/copy/{NNNN}/row/...                          a shard's copy of a replicated key
//! ```
//!
//! An integer tag is preceded by bytes that make it sort numerically, as in `b{12}`. An enum is the
//! position of its case.
//!
//! An entry of a unique index omits the primary key unless a field is null, so that duplicates
//! collide. Guarantees that entries sort by their fields and then by primary key, and that all keys
//! of a table share one prefix, to which permissions and quotas can refer.

use std::borrow::{Borrow, Cow};
use std::io::Write;
use std::ops::Range;

use chrono::Datelike;

use crate::descriptor::{Descriptor, IndexDescriptor};
use crate::error::TableError;
use crate::error::TableErrorKind::{Corrupt, Invalid, Schema};
use crate::limits::{LIST_ENTRIES_MAX, ROW_KEY_BYTES_MAX};
use crate::row::Row;
use crate::scalar::{Date, Decimal};
use crate::schema::{Field, Index, IndexKind, field};
use crate::tuple;
use crate::types::{Type, list};
use crate::value::Value;

/// The prefix of the keys of all tables.
pub const TABLE_PREFIX: &str = "@table/";

/// The parts of a table's key range.
pub const ROWS: &str = "row/";
pub const INDEXES: &str = "index/";
pub const SEQUENCES: &str = "sequence/";
/// These two are as long as [`ROWS`], so that the longest key of a row has valid siblings.
pub const SHADOWS: &str = "new/";
pub const MARKERS: &str = "log/";
pub const COPIES: &str = "copy/";

/// The parts of a replicated table that every shard has a copy of.
const COPIED: [&str; 4] = [ROWS, INDEXES, SEQUENCES, SHADOWS];

/// The number of bytes that a copy adds to a key, on any shard.
const COPY_BYTES: usize = "copy/{0000}/".len();

/// The first byte of the entries of a global and of a table-wide index.
const GLOBAL: u8 = b'=';
const TABLE_WIDE: u8 = b'>';

/// Precedes the tag in an entry of a table-wide index.
const TAG_SEPARATOR: u8 = b'|';

/// The fields of a table, and the names of those in its primary key.
pub type Shape<'a> = (&'a [Field], &'a [String]);

/// Replaces each byte from `first` to `last` with `first` and a digit, which preserves the order.
#[derive(Clone, Copy)]
struct Escaping {
    first: u8,
    last: u8,
}

/// Keeps the first field of a global index from closing its braces.
const IN_TAG: Escaping = Escaping { first: b'|', last: b'}' };

/// Keeps the fields of a table-wide index from opening a tag, and from looking like the separator.
const BEFORE_TAG: Escaping = Escaping { first: b'z', last: TAG_SEPARATOR };

/// Writes the values of a key in the order of [`ordering`].
#[derive(Clone)]
pub(crate) struct KeyWriter<'a> {
    pub key: Vec<u8>,
    fields: &'a [Field],
    index: Option<&'a Index>,
    is_first: bool,
}

/// Returns the prefix of one part of a table, or of the whole table if `part` is empty.
pub fn prefix(table: &str, part: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(128);
    for text in [TABLE_PREFIX, table, "/", part] {
        key.extend_from_slice(text.as_bytes());
    }
    key
}

/// Splits a key into the name of its table and the rest.
pub fn split(key: &[u8]) -> Option<(&str, &[u8])> {
    let rest = key.strip_prefix(TABLE_PREFIX.as_bytes())?;
    let end = rest.iter().position(|byte| *byte == b'/')?;
    Some((str::from_utf8(&rest[..end]).ok()?, &rest[end + 1..]))
}

/// Returns the prefix of the copy with this tag.
pub(crate) fn copy_prefix(table: &str, tag: &str) -> Vec<u8> {
    let mut key = prefix(table, COPIES);
    ["{", tag, "}/"].iter().for_each(|text| key.extend_from_slice(text.as_bytes()));
    key
}

/// Returns the key of a copy of `key`, or `None` if it cannot have copies.
pub fn copy_key(key: &[u8], tag: &str) -> Option<Vec<u8>> {
    let (table, rest) = split(key).filter(|(_, rest)| is_copied(rest))?;
    let mut copy = copy_prefix(table, tag);
    copy.extend_from_slice(rest);
    checked(copy).ok()
}

/// The inverse of [`copy_key`].
pub fn original_key(copy: &[u8]) -> Option<Vec<u8>> {
    let (table, rest) = split(copy).filter(|_| is_copy(copy))?;
    let rest = rest.get(COPY_BYTES..).filter(|rest| is_copied(rest))?;
    Some([&prefix(table, ""), rest].concat())
}

/// Returns true for a key in any copy of a table.
pub fn is_copy(key: &[u8]) -> bool {
    split(key).is_some_and(|(_, rest)| rest.starts_with(COPIES.as_bytes()))
}

fn is_copied(rest: &[u8]) -> bool {
    COPIED.iter().any(|part| rest.starts_with(part.as_bytes()))
}

/// Rejects a key whose copies would be too long.
pub(crate) fn check_copyable(key: &[u8]) -> Result<(), TableError> {
    let bytes = key.len();
    let limit = ROW_KEY_BYTES_MAX - COPY_BYTES;
    if bytes > limit {
        let message = format!("key is {bytes} bytes; the limit in a replicated table is {limit}");
        return Err(Invalid.error(message));
    }
    Ok(())
}

/// Returns the prefix of the entries of an index.
pub fn index_prefix(table: &str, index: &IndexDescriptor) -> Vec<u8> {
    let mut key = prefix(table, INDEXES);
    key.extend_from_slice(index.index.name.as_bytes());
    key.push(b'/');
    // Hexadecimal digits cannot be mistaken for the start of the tag.
    let digits = (u64::BITS - index.since.leading_zeros()).div_ceil(4);
    let digit = |at: u32| b"0123456789abcdef"[(index.since >> (4 * at)) as usize & 15];
    key.extend((0..digits).rev().map(digit));
    key.push(b'/');
    key
}

/// Returns the key of a row from the values of its primary key, with positions in place of enums.
/// With [`SEQUENCES`] and only a tag, returns the key of that tag's sequence.
///
/// # Errors
/// `Invalid` if the tag is empty or contains `}`, or if the key is too long.
pub fn primary_key(
    table: &str,
    part: &str,
    values: impl IntoIterator<Item: Borrow<Value>>,
) -> Result<Vec<u8>, TableError> {
    let (mut key, mut values) = (prefix(table, part), values.into_iter());
    append_tag(&mut key, values.next().as_ref().map_or(&Value::Null, Borrow::borrow))?;
    values.for_each(|value| append(&mut key, value.borrow(), false));
    checked(key)
}

/// Returns the key of a row.
///
/// # Errors
/// As for [`primary_key`].
pub fn row_key(row: &Row<'_>) -> Result<Vec<u8>, TableError> {
    let table = row.table;
    key_of(&table.name, table.shape(), table.key.iter().map(|name| row.get(name)))
}

/// Returns the key of the row whose primary key has these values, which conform to their types.
pub(crate) fn key_of(
    table: &str,
    (fields, key): Shape<'_>,
    values: impl IntoIterator<Item: Borrow<Value>>,
) -> Result<Vec<u8>, TableError> {
    let mut writer = KeyWriter::new(prefix(table, ROWS), fields, None);
    for (name, value) in key.iter().zip(values) {
        writer.push(name, value.borrow())?;
    }
    checked(writer.key)
}

/// Returns the key of the row with this primary key, or `None` if no row can have it.
///
/// # Errors
/// `Invalid` if the values do not match the fields of the primary key.
pub fn lookup_key(
    table: &str,
    (fields, key): Shape<'_>,
    mut values: Vec<Value>,
) -> Result<Option<Vec<u8>>, TableError> {
    if values.len() != key.len() {
        return Err(Invalid.error(format!("the primary key of {table} is ({})", list(key))));
    }
    let is_possible = conform_all(fields, key.iter(), &mut values)?;
    Ok(is_possible.then(|| key_of(table, (fields, key), &values).ok()).flatten())
}

/// Converts the values of a lookup. Returns false if one is too large or too precise for its field.
pub(crate) fn conform_all<'a>(
    fields: &[Field],
    names: impl Iterator<Item = &'a String>,
    values: &mut [Value],
) -> Result<bool, TableError> {
    for (name, value) in names.zip(values) {
        if let Err(error) = conform(fields, name, value) {
            return field(fields, name)?.ty.element().floor(value).map(|_| false).ok_or(error);
        }
    }
    Ok(true)
}

/// Returns the value of a row's index entries: its key without the table's prefix.
pub fn pointer<'a>(table: &str, row_key: &'a [u8]) -> &'a [u8] {
    &row_key[TABLE_PREFIX.len() + table.len() + 1 + ROWS.len()..]
}

/// Converts between the keys of a row, its shadow and its change marker.
pub fn sibling(table: &str, part: &str, key: &[u8]) -> Vec<u8> {
    let mut sibling = prefix(table, part);
    sibling.extend_from_slice(pointer(table, key));
    sibling
}

/// Returns the key of the row that an index entry points to.
pub fn pointed_key(table: &str, pointer: &[u8]) -> Vec<u8> {
    let mut key = prefix(table, ROWS);
    key.extend_from_slice(pointer);
    key
}

/// Returns the keys of a row's entries or groups in an index, in order. An index on a list has one
/// for each distinct element, and any other index has one. A global index omits rows whose first
/// field is null, which would all share a shard.
///
/// # Errors
/// `Invalid` if a key or the list is too long.
pub fn entry_keys(row: &Row<'_>, entry: &IndexDescriptor) -> Result<Vec<Vec<u8>>, TableError> {
    let Some(list_field) = entry.index.list_field(&row.table.fields) else {
        return Ok(Vec::from_iter(entry_key(row, entry, |name| row.get(name))?));
    };
    let Value::List(elements) = row.get(list_field) else { return Ok(vec![]) };
    check_list_entries(elements.len())?;
    let mut keys = Vec::with_capacity(elements.len());
    for element in &elements {
        let value =
            |name: &String| if name == list_field { element.clone() } else { row.get(name) };
        keys.extend(entry_key(row, entry, value)?);
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

/// Checks the number of entries that a row has in the indexes on its lists.
///
/// # Errors
/// `Invalid` if it exceeds [`LIST_ENTRIES_MAX`].
pub fn check_list_entries(entries: usize) -> Result<(), TableError> {
    if entries > LIST_ENTRIES_MAX {
        return Err(Invalid.error(format!(
            "the row's lists need {entries} index entries; the limit is {LIST_ENTRIES_MAX}, so \
             store longer lists in a table of their own"
        )));
    }
    Ok(())
}

/// Returns the key of the entry whose fields have these values.
fn entry_key(
    row: &Row<'_>,
    entry: &IndexDescriptor,
    value_of: impl Fn(&String) -> Value,
) -> Result<Option<Vec<u8>>, TableError> {
    let table = row.table;
    let index = &entry.index;
    let mut writer = KeyWriter::new(index_prefix(&table.name, entry), &table.fields, Some(index));
    let mut has_null = false;
    for name in ordering(&table.key, Some(index)) {
        let value = value_of(name);
        if value == Value::Null && index.global && writer.is_first {
            return Ok(None);
        }
        has_null |= value == Value::Null;
        writer.push(name, &value)?;
    }
    if index.kind == IndexKind::Index || (index.kind == IndexKind::Unique && has_null) {
        for name in &table.key[usize::from(index.has_tag())..] {
            writer.push_element(name, &row.get(name), false);
        }
    }

    let mut key = writer.key;
    if index.table_wide {
        key.push(TAG_SEPARATOR);
        append_tag(&mut key, &row.get(&table.key[0]))?;
    }
    if index.is_aggregate() {
        key.push(Cell::Calls as u8);
    }
    checked(key).map(Some).map_err(|error| error.within(format_args!("index {}", index.name)))
}

/// Returns the part of a cell's key, given without the index's prefix, that all cells of its group
/// share.
pub fn group_of<'k>(index: &Index, cell: &'k [u8]) -> &'k [u8] {
    if index.table_wide {
        return cell.split(|byte| *byte == TAG_SEPARATOR).next().unwrap_or_default();
    }
    &cell[..cell.len().saturating_sub(1)]
}

/// Decodes the result of [`group_of`] into a value for each field of [`ordering`]. `leading` has
/// the first values, which must include the tag of a local index.
///
/// # Errors
/// `Corrupt` if the key is malformed, and `Schema` if a value does not fit its field's type.
pub fn group_values(
    (fields, key): Shape<'_>,
    index: &Index,
    leading: &[Value],
    group: &[u8],
) -> Result<Vec<Value>, TableError> {
    let corrupt = || Corrupt.error(format!("a group of {} is corrupt", index.name));
    let tag_end = || group.iter().position(|byte| *byte == b'}').ok_or_else(corrupt);
    let mut values = vec![];
    let elements = if index.table_wide {
        BEFORE_TAG.undo(group.get(1..).ok_or_else(corrupt)?)
    } else if index.global {
        let (first, rest) = group.split_at(tag_end()?);
        [&IN_TAG.undo(first.get(2..).ok_or_else(corrupt)?), &rest[1..]].concat()
    } else {
        values.push(leading.first().ok_or_else(corrupt)?.clone());
        group[tag_end()? + 1..].to_vec()
    };

    let mut rest = &elements[..];
    for name in ordering(key, Some(index)).skip(values.len()) {
        let ty = field(fields, name)?.ty.element();
        let element = take(&mut rest, index.descending.contains(name)).ok_or_else(corrupt)?;
        let unknown = || {
            Schema.error(format!("field {name} in a group of {} needs a newer schema", index.name))
        };
        values.push(from_key_value(ty, element).ok_or_else(unknown)?);
    }
    Ok(values)
}

/// One of the two keys whose values add up to a group's count and sum. Clients commit
/// optimistically, so they would starve if they shared a frequently written key with functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Cell {
    Calls = tuple::FALSE,
    Clients = tuple::TRUE,
}

impl Cell {
    pub(crate) fn other(self) -> Cell {
        if self == Cell::Calls { Cell::Clients } else { Cell::Calls }
    }

    /// Turns the key of either cell of a group into the key of this one.
    pub fn key(self, mut key: Vec<u8>) -> Vec<u8> {
        key.pop();
        key.push(self as u8);
        key
    }
}

/// Returns the fields that a selection refers to, for an index or for the primary key.
pub fn ordering<'a>(
    key: &'a [String],
    index: Option<&'a Index>,
) -> impl Iterator<Item = &'a String> + Clone {
    match index {
        Some(index) => key[..usize::from(index.has_tag())].iter().chain(&index.fields[..]),
        None => key.iter().chain(&key[..0]),
    }
}

impl<'a> KeyWriter<'a> {
    /// Starts a key of the rows or an index after `prefix`.
    pub(crate) fn new(mut prefix: Vec<u8>, fields: &'a [Field], index: Option<&'a Index>) -> Self {
        match index {
            // The `=` keeps a permission on the tag of a row from covering the entry.
            Some(index) if index.global => prefix.push(GLOBAL),
            Some(index) if index.table_wide => prefix.push(TABLE_WIDE),
            _ => {}
        }
        Self { key: prefix, fields, index, is_first: true }
    }

    pub(crate) fn is_descending(&self, name: &str) -> bool {
        self.index.is_some_and(|index| index.descending.iter().any(|other| other == name))
    }

    /// Appends the value of the next field.
    ///
    /// # Errors
    /// `Invalid` if it is a row's tag, and is empty or contains `}`.
    pub(crate) fn push(&mut self, name: &str, value: &Value) -> Result<(), TableError> {
        let is_descending = self.is_descending(name);
        let is_first = std::mem::take(&mut self.is_first);
        if is_first && self.index.is_none_or(Index::has_tag) {
            return append_tag(&mut self.key, value);
        }
        if is_first && self.index.is_some_and(|index| index.global) {
            self.key.push(b'{');
            IN_TAG.append(&mut self.key, &key_value(self.fields, name, value), is_descending);
            self.key.push(b'}');
        } else {
            self.push_element(name, value, is_descending);
        }
        Ok(())
    }

    fn push_element(&mut self, name: &str, value: &Value, is_descending: bool) {
        let value = key_value(self.fields, name, value);
        if self.index.is_some_and(|index| index.table_wide) {
            BEFORE_TAG.append(&mut self.key, &value, is_descending);
        } else {
            append(&mut self.key, &value, is_descending);
        }
    }
}

impl Escaping {
    fn append(self, key: &mut Vec<u8>, value: &Value, is_descending: bool) {
        let mut element = Vec::with_capacity(32);
        append(&mut element, value, is_descending);
        for byte in element {
            if (self.first..=self.last).contains(&byte) {
                key.extend([self.first, b'0' + (byte - self.first)]);
            } else {
                key.push(byte);
            }
        }
    }

    fn undo(self, mut escaped: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(escaped.len());
        while let Some(&byte) = escaped.split_off_first() {
            if byte == self.first
                && let Some(digit) = escaped.split_off_first()
            {
                bytes.push(byte.wrapping_add(digit.wrapping_sub(b'0')));
            } else {
                bytes.push(byte);
            }
        }
        bytes
    }
}

impl Descriptor {
    /// Returns the fields and the primary key, which lookups and selections refer to.
    pub fn shape(&self) -> Shape<'_> {
        (&self.fields, &self.key)
    }
}

/// Returns the cursor for a key of the rows or an index: the key without `prefix`, followed by a
/// checksum of the prefix.
pub fn cursor(prefix: &[u8], key: &[u8]) -> Vec<u8> {
    [&key[prefix.len()..], &checksum(prefix).to_be_bytes()].concat()
}

/// Computes the 32-bit FNV-1a hash (Fowler, Noll and Vo).
pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// Narrows a range to the keys that a scan visits after `cursor`.
pub fn resume(range: &mut Range<Vec<u8>>, cursor: &[u8], reverse: bool) {
    let mut cursor = cursor[..cursor.len().min(ROW_KEY_BYTES_MAX)].to_vec();
    if reverse {
        range.end = cursor.min(std::mem::take(&mut range.end));
    } else {
        cursor.push(0);
        range.start = cursor.max(std::mem::take(&mut range.start));
    }
}

pub(crate) fn conform(fields: &[Field], name: &str, value: &mut Value) -> Result<(), TableError> {
    field(fields, name)?.ty.element().conform(value).map_err(|error| error.within(name))
}

/// Returns the value that represents a field's value in a key.
pub(crate) fn key_value<'v>(fields: &[Field], name: &str, value: &'v Value) -> Cow<'v, Value> {
    if let Value::Text(_) = value
        && let Ok(field) = field(fields, name)
    {
        return field.ty.key_value(value);
    }
    Cow::Borrowed(value)
}

/// The inverse of [`key_value`] and [`append`], for an element that has been read from a key.
fn from_key_value(ty: &Type, element: Value) -> Option<Value> {
    let mut value = match (ty.required(), element) {
        (Type::Enum(cases), Value::Integer(position)) => {
            cases.name(position.try_into().ok()?)?.as_str().into()
        }
        (&Type::Decimal(Some((_, scale))), Value::Integer(mantissa)) => {
            Decimal::try_from_i128_with_scale(mantissa, scale.into()).ok()?.into()
        }
        (Type::Date, Value::Integer(days)) => {
            Date::from_num_days_from_ce_opt(days.try_into().ok()?)?.into()
        }
        (_, element) => element,
    };
    ty.conform(&mut value).ok().map(|()| value)
}

/// Takes one element off a key.
fn take(key: &mut &[u8], is_descending: bool) -> Option<Value> {
    Some(match *key.split_off_first()? {
        tuple::NULL => Value::Null,
        tuple::FALSE => false.into(),
        tuple::TRUE => true.into(),
        tuple::BYTES => Value::Bytes(tuple::take_string(key)?),
        tuple::TEXT => String::from_utf8(tuple::take_string(key)?).ok()?.into(),
        tuple::DOUBLE => tuple::take_float(key, is_descending)?.into(),
        tuple::UUID => Value::Bytes(key.split_off(..16)?.into()),
        code => (tuple::take_integer(code, key)? * if is_descending { -1 } else { 1 }).into(),
    })
}

/// Appends a row's tag as text, so that the key `{TAG}` routes a call to the row.
fn append_tag(key: &mut Vec<u8>, tag: &Value) -> Result<(), TableError> {
    // Writing to a vector cannot fail.
    let _ = match tag {
        Value::Text(text) if !text.is_empty() && !text.contains('}') => write!(key, "{{{text}}}"),
        Value::Uuid(id) => write!(key, "{{{id}}}"),
        Value::Integer(number) => {
            // A letter gives the sign and the number of digits. The digits of a negative number
            // sort in reverse, so their complements come first.
            let magnitude = number.unsigned_abs() as u64;
            let exponent = magnitude.checked_ilog10().unwrap_or(0) as u8;
            if *number < 0 {
                key.push(b'Z' - exponent);
                key.extend(magnitude.to_string().bytes().map(|digit| b'9' - digit + b'0'));
                write!(key, "{{-{magnitude}}}")
            } else {
                key.push(b'a' + exponent);
                write!(key, "{{{magnitude}}}")
            }
        }
        other => return Err(other.mismatch("a non-empty tag without }")),
    };
    Ok(())
}

pub(crate) fn append(key: &mut Vec<u8>, value: &Value, is_descending: bool) {
    match value {
        Value::Bool(value) => key.push(if *value { tuple::TRUE } else { tuple::FALSE }),
        Value::Integer(it) => {
            tuple::append_long_integer(key, (*it < 0) != is_descending, it.unsigned_abs());
        }
        // A key's type fixes the scale.
        Value::Decimal(it) => append(key, &it.mantissa().into(), is_descending),
        Value::Date(it) => append(key, &it.num_days_from_ce().into(), is_descending),
        Value::Timestamp(it) => append(key, &it.timestamp_micros().into(), is_descending),
        Value::Uuid(id) => key.extend([tuple::UUID].iter().chain(id.as_bytes())),
        Value::Float(number) => tuple::append_float(key, *number, is_descending),
        Value::Text(text) => tuple::append_string(key, tuple::TEXT, text.as_bytes()),
        Value::Bytes(bytes) => tuple::append_string(key, tuple::BYTES, bytes),
        // A valid schema has no lists or maps in its keys.
        Value::Null | Value::List(_) | Value::Map(_) => key.push(tuple::NULL),
    }
}

fn checked(key: Vec<u8>) -> Result<Vec<u8>, TableError> {
    let bytes = key.len();
    if bytes > ROW_KEY_BYTES_MAX {
        return Err(
            Invalid.error(format!("key is {bytes} bytes; the limit is {ROW_KEY_BYTES_MAX}"))
        );
    }
    Ok(key)
}
