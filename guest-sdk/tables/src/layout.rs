//! The keys of a table. Parentheses mark the tuple encoding (`tuple.rs`).
//!
//! ```text
//! @table/NAME/row/{TAG}(key)                               the row
//! @table/NAME/index/INDEX/SINCE/{TAG}(fields, key)         {TAG}(key), in a local index
//! @table/NAME/index/INDEX/SINCE/={(first)}(rest, tag, key) {TAG}(key), in a global index
//! @table/NAME/index/INDEX/SINCE/{...}(fields, cell)        [count, sum]
//! @table/NAME/sequence/{TAG}                               the last id
//! @table/NAME/schema/{N}                                   the descriptor, once per shard
//! @table/NAME/new/{TAG}(key)                               a shadow row, during a schema change
//! @table/NAME/log/{TAG}(key)                               a change marker, which is empty
//! @table/NAME/copy/{NNNN}/row/...                          a shard's copy of a replicated key
//! ```
//!
//! An integer tag is preceded by bytes that make it sort numerically, as in `b{12}`.
//!
//! An entry of a unique index omits the primary key unless a field is null, so that duplicates
//! collide. Guarantees that entries sort by their fields and then by primary key, and that all keys
//! of a table share one prefix, to which permissions and quotas can refer.

use std::borrow::Borrow;
use std::io::Write;
use std::ops::{Bound, Range};

use crate::descriptor::{Descriptor, IndexDescriptor};
use crate::error::TableError;
use crate::error::TableErrorKind::Invalid;
use crate::limits::ROW_KEY_BYTES_MAX;
use crate::row::Row;
use crate::schema::{Field, Index, IndexKind, field};
use crate::tuple::{self, ESCAPE};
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

/// A selection of rows or groups: values for the leading fields, and bounds on the next field.
/// Nulls are outside any bounds.
#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    /// The values, starting with the tag, or with the first field of a global index.
    pub equal: Vec<Value>,
    pub lower: Bound<Value>,
    pub upper: Bound<Value>,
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

/// Returns the key of a row from the values of its primary key. With [`SEQUENCES`] and only a tag,
/// returns the key of that tag's sequence.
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
    primary_key(&row.table.name, ROWS, row.table.key.iter().map(|name| row.get(name)))
}

/// Returns the key of the row with this primary key, or `None` if no row can have it.
///
/// # Errors
/// `Invalid` if the values do not match the fields of the primary key.
pub fn lookup_key(
    table: &str,
    (fields, key): (&[Field], &[String]),
    mut values: Vec<Value>,
) -> Result<Option<Vec<u8>>, TableError> {
    if values.len() != key.len() {
        return Err(Invalid.error(format!("the primary key of {table} is ({})", list(key))));
    }
    let is_possible = conform_all(fields, key.iter(), &mut values)?;
    Ok(is_possible.then(|| primary_key(table, ROWS, &values).ok()).flatten())
}

/// Converts the values of a lookup. Returns false if one is too large or too precise for its field.
fn conform_all<'a>(
    fields: &[Field],
    names: impl Iterator<Item = &'a String>,
    values: &mut [Value],
) -> Result<bool, TableError> {
    for (name, value) in names.zip(values) {
        if let Err(error) = conform(fields, name, value) {
            return field(fields, name)?.ty.floor(value).map(|_| false).ok_or(error);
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

/// Returns the key of a row's entry or group in an index, or `None` if the index does not contain
/// the row. A global index omits rows whose first field is null, which would all share a shard.
///
/// # Errors
/// `Invalid` if the key is too long.
pub fn entry_key(row: &Row<'_>, entry: &IndexDescriptor) -> Result<Option<Vec<u8>>, TableError> {
    let (table, index) = (row.table, &entry.index);
    let is_null = |name: &String| row.get(name) == Value::Null;
    if index.global && is_null(&index.fields[0]) {
        return Ok(None);
    }
    let mut key = index_prefix(&table.name, entry);
    let names = ordering(&table.key, Some(index));
    append_all(&mut key, Some(index), names.map(|name| (name, row.get(name))))?;
    if index.is_aggregate() {
        key.push(Cell::Calls as u8);
    } else if index.kind == IndexKind::Index || index.fields.iter().any(is_null) {
        let names = &table.key[usize::from(!index.global)..];
        names.iter().for_each(|name| append(&mut key, &row.get(name), false));
    }
    checked(key).map(Some).map_err(|error| error.within(format_args!("index {}", index.name)))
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

/// Returns the fields that a [`Selection`] refers to, for an index or for the primary key.
pub fn ordering<'a>(
    key: &'a [String],
    index: Option<&'a Index>,
) -> impl Iterator<Item = &'a String> + Clone {
    match index {
        Some(index) => key[..usize::from(!index.global)].iter().chain(&index.fields[..]),
        None => key.iter().chain(&key[..0]),
    }
}

impl Selection {
    /// Selects by the values of the leading fields.
    pub fn new(equal: impl IntoIterator<Item = Value>) -> Self {
        let equal = equal.into_iter().collect();
        Self { equal, lower: Bound::Unbounded, upper: Bound::Unbounded }
    }

    /// Returns the selected keys without the prefix of the rows or the index, or `None` if no row
    /// can match. The range is within one tag.
    ///
    /// # Errors
    /// `Invalid` if there are too few or too many values, if one has the wrong type, or if the
    /// bounds are reversed or on an enum.
    pub fn range(
        mut self,
        (fields, key): (&[Field], &[String]),
        index: Option<&Index>,
    ) -> Result<Option<Range<Vec<u8>>>, TableError> {
        let mut names = ordering(key, index);
        let is_bounded = self.lower != Bound::Unbounded || self.upper != Bound::Unbounded;
        let used = self.equal.len() + usize::from(is_bounded);
        if used > names.clone().count() || self.equal.first().is_none_or(|it| *it == Value::Null) {
            return Err(Invalid.error(format!(
                "select by a prefix of ({}); the first field needs one value that is not null",
                list(names)
            )));
        }
        let mut base = vec![];
        let is_valid = conform_all(fields, names.clone(), &mut self.equal)?
            && append_all(&mut base, index, names.clone().zip(&self.equal)).is_ok();
        if !is_valid || base.len() > ROW_KEY_BYTES_MAX {
            return Ok(None);
        }
        let Some(name) = names.nth(self.equal.len()).filter(|_| is_bounded) else {
            return Ok(Some(base.clone()..[&base[..], &[ESCAPE]].concat()));
        };
        let bounds = [&mut self.lower, &mut self.upper];
        Self::check_bounds(bounds, field(fields, name)?.ty.required())
            .map_err(|it| it.within(name))?;
        let is_descending = index.is_some_and(|index| index.descending.contains(name));
        let edge = |bound: Bound<Value>, is_end: bool| {
            let mut key = base.clone();
            let is_after = matches!(bound, Bound::Included(_)) == is_end;
            let (Bound::Included(value) | Bound::Excluded(value)) = bound else {
                key.push(if is_end { ESCAPE } else { tuple::NULL + 1 });
                return key;
            };
            append(&mut key, &value, is_descending);
            key.extend(is_after.then_some(ESCAPE));
            // No stored key is long enough for further bytes to affect a comparison.
            key.truncate(ROW_KEY_BYTES_MAX);
            key
        };
        let (start, end) =
            if is_descending { (self.upper, self.lower) } else { (self.lower, self.upper) };
        Ok(Some(edge(start, false)..edge(end, true)).filter(|range| !range.is_empty()))
    }

    fn check_bounds(bounds: [&mut Bound<Value>; 2], ty: &Type) -> Result<(), TableError> {
        if matches!(ty, Type::Enum(_)) {
            return Err(
                Invalid.error("an enum has no ranges; select each variant, or use a number")
            );
        }
        let mut keys = vec![];
        for (bound, at_floor) in bounds.into_iter().zip([Bound::Excluded, Bound::Included]) {
            if let Bound::Included(value) | Bound::Excluded(value) = bound
                && let Err(error) = ty.conform(value)
            {
                *bound = at_floor(ty.floor(value).ok_or(error)?);
            }
            if let Bound::Included(value) | Bound::Excluded(value) = bound {
                let mut key = vec![];
                append(&mut key, value, false);
                keys.push(key);
            }
        }
        if !keys.is_sorted() {
            return Err(Invalid.error("the lower bound is greater than the upper bound"));
        }
        Ok(())
    }

    /// Returns the position in a [`cursor`], for [`resume`].
    ///
    /// # Errors
    /// `Invalid` unless the cursor belongs to the keys under `prefix`, and to a row with this
    /// selection's leading values.
    pub fn position<'c>(
        &self,
        shape: (&[Field], &[String]),
        index: Option<&Index>,
        prefix: &[u8],
        cursor: &'c [u8],
    ) -> Result<&'c [u8], TableError> {
        let mut position = cursor.strip_suffix(&checksum(prefix).to_be_bytes());
        if !self.equal.is_empty() {
            let range = Selection::new(self.equal.clone()).range(shape, index)?.unwrap_or_default();
            position = position.filter(|it| (&range.start[..]..&range.end[..]).contains(it));
        }
        position.ok_or_else(|| {
            Invalid.error(
                "the cursor belongs to another selection, or its index has been rebuilt; start \
                 again without it",
            )
        })
    }
}

impl Descriptor {
    /// Returns the fields and the primary key, which lookups and selections refer to.
    pub fn shape(&self) -> (&[Field], &[String]) {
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
    field(fields, name)?.ty.conform(value).map_err(|error| error.within(name))
}

/// Appends values in the order of [`ordering`]. The first becomes the tag.
fn append_all<'a>(
    key: &mut Vec<u8>,
    index: Option<&Index>,
    mut values: impl Iterator<Item = (&'a String, impl Borrow<Value>)>,
) -> Result<(), TableError> {
    let is_descending = |name| index.is_some_and(|index| index.descending.contains(name));
    match values.next() {
        Some((name, value)) if index.is_some_and(|it| it.global) => {
            append_global_tag(key, value.borrow(), is_descending(name))
        }
        Some((_, value)) => append_tag(key, value.borrow())?,
        None => {}
    }
    values.for_each(|(name, value)| append(key, value.borrow(), is_descending(name)));
    Ok(())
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

/// Appends any value as a tag. An escape that preserves the order keeps it from closing the braces.
/// The `=` keeps a permission on the tag of a row from covering the entry.
fn append_global_tag(key: &mut Vec<u8>, value: &Value, is_descending: bool) {
    let mut element = vec![];
    append(&mut element, value, is_descending);
    key.extend(b"={");
    for byte in element {
        match byte {
            b'|' => key.extend(b"|0"),
            b'}' => key.extend(b"|1"),
            _ => key.push(byte),
        }
    }
    key.push(b'}');
}

fn append(key: &mut Vec<u8>, value: &Value, is_descending: bool) {
    match value {
        Value::Bool(value) => key.push(if *value { tuple::TRUE } else { tuple::FALSE }),
        Value::Integer(it) => {
            tuple::append_integer(key, (*it < 0) != is_descending, it.unsigned_abs() as u64);
        }
        // A key's type fixes the scale.
        Value::Decimal(it) => append(key, &it.mantissa().into(), is_descending),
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
