//! [`Selection`]: the rows or groups that a read asks for, and the key ranges that hold them.
//!
//! A selection with `any_of` has one [`Span`] for each combination of values. Their entries are
//! merged by the part of the key that follows the values:
//!
//! ```text
//! author in (ann, bob)    ann: 09:00 11:00      merged: 09:00 10:00 11:00
//!                         bob: 10:00
//! ```
//!
//! Guarantees that the order depends only on the rows, and not on the shards or on the order of the
//! given values. Out of scope: reading the ranges (`merge.rs`, `aspen-client`).

use std::ops::{Bound, Range};

use crate::cursor::START_CURSOR;
use crate::error::TableError;
use crate::error::TableErrorKind::Invalid;
use crate::layout::{self, KeyWriter, Shape, checksum, conform_all, ordering};
use crate::limits::{ANY_OF_VALUES_MAX, ROW_KEY_BYTES_MAX};
use crate::schema::{Index, field};
use crate::tuple::ESCAPE;
use crate::types::{Type, list};
use crate::value::Value;

/// The name of the only entry of the map that stands for several values.
const ANY_OF: &str = "in";

/// A selection of rows or groups: values for the leading fields, and bounds on the next field.
/// Nulls are outside any bounds.
#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    /// The values, each of which may be a [`Selection::any_of`]. They start with the tag, except in
    /// a global or table-wide index, for which they may also be empty.
    pub equal: Vec<Value>,
    pub lower: Bound<Value>,
    pub upper: Bound<Value>,
}

/// The keys of a selection that have one value in each of its leading fields.
#[derive(Clone, Debug)]
pub struct Span {
    /// The values of the leading fields.
    pub values: Vec<Value>,
    /// The keys that remain, without the prefix of the rows or the index. It may be empty.
    pub range: Range<Vec<u8>>,
    /// The bytes with which all of these keys start.
    base: Vec<u8>,
    /// Orders the entries of different spans that are otherwise equal. Spans that differ only in an
    /// element of a list have the same rank, so that the entries of one row are equal.
    rank: Vec<u8>,
}

impl Span {
    /// Returns the place of a key, given without its prefix, in the merged order. Keys with the
    /// same place belong to the same row.
    pub fn place<'a>(&'a self, key: &'a [u8]) -> (&'a [u8], &'a [u8]) {
        (key.get(self.base.len()..).unwrap_or_default(), &self.rank)
    }

    /// Returns the remaining keys with the prefix of the rows or the index.
    pub fn keys(&self, prefix: &[u8]) -> Range<Vec<u8>> {
        [prefix, &self.range.start].concat()..[prefix, &self.range.end].concat()
    }
}

impl Selection {
    /// Selects by the values of the leading fields.
    pub fn new(equal: impl IntoIterator<Item = Value>) -> Self {
        let equal = equal.into_iter().collect();
        Self { equal, lower: Bound::Unbounded, upper: Bound::Unbounded }
    }

    /// Returns an element of [`Self::equal`] that matches any of several values, like SQL's `IN`.
    pub fn any_of(values: impl IntoIterator<Item = Value>) -> Value {
        Value::Map(vec![(ANY_OF.into(), Value::List(values.into_iter().collect()))])
    }

    /// Returns true if the selection has an [`Self::any_of`], even one with a single value.
    pub fn is_merged(&self) -> bool {
        self.equal.iter().any(|value| choices(value).is_some())
    }

    /// Checks that each row can be selected only once, and counted only once in a total.
    ///
    /// # Errors
    /// `Invalid` if the index has a list for which the selection gives no element. A total needs
    /// exactly one.
    pub fn check_list(&self, (fields, key): Shape<'_>, index: &Index) -> Result<(), TableError> {
        let Some(name) = index.list_field(fields) else { return Ok(()) };
        let mut values = ordering(key, Some(index)).zip(&self.equal);
        let reason = match values.find(|(other, _)| *other == name) {
            None => "select a value for it",
            Some((_, value)) if index.is_aggregate() && choices(value).is_some() => {
                "select one value for it, or read the groups"
            }
            Some(_) => return Ok(()),
        };
        let index = &index.name;
        Err(Invalid.error(format!("{index} has a row once for each element of {name}; {reason}")))
    }

    /// Returns true if a row can be in several of the spans.
    pub fn may_repeat(&self, (fields, key): Shape<'_>, index: Option<&Index>) -> bool {
        let Some(name) = index.and_then(|index| index.list_field(fields)) else { return false };
        let mut values = ordering(key, index).zip(&self.equal);
        values.any(|(other, value)| other == name && choices(value).is_some())
    }

    /// Returns the spans in which rows can match, in the order of their keys.
    ///
    /// # Errors
    /// `Invalid` if there are too few or too many values, if one has the wrong type, or if the
    /// bounds are reversed.
    pub fn spans(&self, shape: Shape<'_>, index: Option<&Index>) -> Result<Vec<Span>, TableError> {
        let (fields, key) = shape;
        let names = ordering(key, index);
        let needs_first = index.is_none_or(Index::has_tag);
        let lacks_first = match self.equal.first() {
            None => needs_first,
            Some(Value::Null) => index.is_none_or(|index| !index.table_wide),
            Some(_) => false,
        };
        if self.equal.len() + usize::from(self.is_bounded()) > names.clone().count() || lacks_first
        {
            let rule =
                if lacks_first { "; the first field needs a value that is not null" } else { "" };
            return Err(Invalid.error(format!("select by a prefix of ({}){rule}", list(names))));
        }

        let mut bounds = [self.lower.clone(), self.upper.clone()];
        let bounded = names.clone().nth(self.equal.len()).filter(|_| self.is_bounded());
        if let Some(name) = bounded {
            let checked = check_bounds(&mut bounds, field(fields, name)?.ty.element());
            checked.map_err(|error| error.within(name))?;
        }

        let list_field = index.and_then(|index| index.list_field(fields));
        let mut spans = vec![];
        for mut values in self.combinations()? {
            if !conform_all(fields, names.clone(), &mut values)? {
                continue;
            }
            let mut writer = KeyWriter::new(vec![], fields, index);
            let mut named = names.clone().zip(&values);
            let is_valid = named.all(|(name, value)| writer.push(name, value).is_ok());
            if !is_valid || writer.key.len() > ROW_KEY_BYTES_MAX {
                continue;
            }
            let range = match bounded {
                Some(name) => bounded_range(&writer, name, &bounds),
                None => writer.key.clone()..[&writer.key[..], &[ESCAPE]].concat(),
            };
            let mut rank = vec![];
            if self.is_merged() {
                for (name, value) in names.clone().zip(&values) {
                    if Some(name) != list_field {
                        layout::append(&mut rank, &layout::key_value(fields, name, value), false);
                    }
                }
            }
            if !range.is_empty() {
                spans.push(Span { values, range, base: writer.key, rank });
            }
        }
        spans.sort_unstable_by(|a, b| a.base.cmp(&b.base));
        spans.dedup_by(|a, b| a.base == b.base);
        Ok(spans)
    }

    /// Returns the selected keys without the prefix of the rows or the index, or `None` if no row
    /// can match.
    ///
    /// # Errors
    /// As for [`Self::spans`], and `Invalid` if the selection has an [`Self::any_of`].
    pub fn range(
        &self,
        shape: Shape<'_>,
        index: Option<&Index>,
    ) -> Result<Option<Range<Vec<u8>>>, TableError> {
        if self.is_merged() {
            return Err(Invalid.error("this operation takes one value for each field"));
        }
        Ok(self.spans(shape, index)?.pop().map(|span| span.range))
    }

    /// Appends the cursor for a key of `span`, given without its `prefix`.
    ///
    /// A cursor is that key, followed by a checksum of the prefix. In a merged selection it is
    /// instead the key's place, the length of the rank (u16, big-endian) and a checksum, so it
    /// stays valid if the given values change.
    pub fn write_cursor(&self, span: &Span, prefix: &[u8], key: &[u8], out: &mut Vec<u8>) {
        if self.is_merged() {
            let (rest, rank) = span.place(key);
            out.extend_from_slice(rest);
            out.extend_from_slice(rank);
            out.extend((rank.len() as u16).to_be_bytes());
        } else {
            out.extend_from_slice(key);
        }
        out.extend(self.cursor_checksum(prefix));
    }

    /// Narrows the spans to the keys that a scan visits after a cursor.
    ///
    /// # Errors
    /// `Invalid` unless the cursor belongs to the keys under `prefix`, and to such a selection.
    pub fn resume(
        &self,
        spans: &mut [Span],
        prefix: &[u8],
        cursor: &[u8],
        reverse: bool,
    ) -> Result<(), TableError> {
        if cursor == START_CURSOR {
            return Ok(());
        }
        let position = self.position(prefix, cursor)?;
        if !self.is_merged() {
            for span in spans {
                if !position.starts_with(&span.base) {
                    return Err(foreign_cursor());
                }
                layout::resume(&mut span.range, position, reverse);
            }
            return Ok(());
        }

        let (place, length) = position.split_last_chunk().ok_or_else(foreign_cursor)?;
        let rest_bytes = place.len().checked_sub(u16::from_be_bytes(*length).into());
        let (rest, rank) = place.split_at(rest_bytes.ok_or_else(foreign_cursor)?);
        for span in spans {
            let mut key = [&span.base, &rest[..rest.len().min(ROW_KEY_BYTES_MAX)]].concat();
            // In a span of a later rank, this very key is still to be visited.
            let is_visited = if reverse { *span.rank >= *rank } else { *span.rank <= *rank };
            if is_visited != reverse {
                key.push(0);
            }
            if reverse {
                span.range.end = key.min(std::mem::take(&mut span.range.end));
            } else {
                span.range.start = key.max(std::mem::take(&mut span.range.start));
            }
        }
        Ok(())
    }

    /// Returns a cursor without its checksum.
    ///
    /// # Errors
    /// `Invalid` unless the cursor belongs to the keys under `prefix`.
    pub fn position<'c>(&self, prefix: &[u8], cursor: &'c [u8]) -> Result<&'c [u8], TableError> {
        cursor.strip_suffix(&self.cursor_checksum(prefix)).ok_or_else(foreign_cursor)
    }

    pub(crate) fn cursor_checksum(&self, prefix: &[u8]) -> [u8; 4] {
        // The meaning of a place depends on the number of fields that precede it.
        let fields = if self.is_merged() { self.equal.len() as u32 } else { 0 };
        checksum(prefix).wrapping_add(fields).to_be_bytes()
    }

    /// Returns the number of combinations of the given values.
    pub(crate) fn combination_count(&self) -> usize {
        let counts = self.equal.iter().filter_map(choices).map(<[Value]>::len);
        counts.fold(1, usize::saturating_mul)
    }

    fn is_bounded(&self) -> bool {
        self.lower != Bound::Unbounded || self.upper != Bound::Unbounded
    }

    /// Returns each combination of the values of the leading fields.
    fn combinations(&self) -> Result<Vec<Vec<Value>>, TableError> {
        let mut all = vec![Vec::with_capacity(self.equal.len())];
        for value in &self.equal {
            let Some(choices) = choices(value) else {
                all.iter_mut().for_each(|values| values.push(shortened(value)));
                continue;
            };
            if choices.contains(&Value::Null) {
                return Err(Invalid.error("null cannot be one of several values; select it alone"));
            }
            let count = all.len().saturating_mul(choices.len());
            if count > ANY_OF_VALUES_MAX {
                return Err(Invalid.error(format!(
                    "the selection has {count} combinations of values; the limit is \
                     {ANY_OF_VALUES_MAX}"
                )));
            }
            let mut longer = Vec::with_capacity(count);
            for values in &all {
                for choice in choices {
                    let mut values = values.clone();
                    values.push(shortened(choice));
                    longer.push(values);
                }
            }
            all = longer;
        }
        Ok(all)
    }
}

/// Returns the numbers of the spans of a count or sum in the order of their groups. It differs from
/// the order of their keys if the tags are strings, which are not stored in their order.
pub fn group_order(spans: &[Span], index: &Index) -> Vec<usize> {
    let mut numbers = Vec::from_iter(0..spans.len());
    if index.has_tag() {
        numbers.sort_by_key(|number| match spans[*number].values.first() {
            Some(Value::Text(tag)) => Some(tag),
            _ => None,
        });
    }
    numbers
}

/// Copies a value, but no more of it than shows that no key has it. A value may be copied into many
/// combinations.
fn shortened(value: &Value) -> Value {
    const BYTES: usize = ROW_KEY_BYTES_MAX + size_of::<char>();
    match value {
        Value::Text(text) => text[..text.floor_char_boundary(BYTES)].into(),
        Value::Bytes(bytes) => Value::Bytes(bytes[..bytes.len().min(BYTES)].into()),
        // No field of a key has these types.
        Value::List(items) => Value::List(vec![Value::Null; items.len().min(1)]),
        Value::Map(_) => Value::Map(vec![]),
        scalar => scalar.clone(),
    }
}

/// Returns the values of a [`Selection::any_of`].
fn choices(value: &Value) -> Option<&[Value]> {
    let Value::Map(entries) = value else { return None };
    match &entries[..] {
        [(name, Value::List(values))] if name == ANY_OF => Some(values),
        _ => None,
    }
}

/// Converts the bounds to the field's type, and checks their order.
fn check_bounds(bounds: &mut [Bound<Value>; 2], ty: &Type) -> Result<(), TableError> {
    let ty = ty.required();
    let mut keys = vec![];
    for (bound, at_floor) in bounds.iter_mut().zip([Bound::Excluded, Bound::Included]) {
        if let Bound::Included(value) | Bound::Excluded(value) = bound
            && let Err(error) = ty.conform(value)
        {
            *bound = at_floor(ty.floor(value).ok_or(error)?);
        }
        if let Bound::Included(value) | Bound::Excluded(value) = bound {
            let mut key = vec![];
            layout::append(&mut key, &ty.key_value(value), false);
            keys.push(key);
            *value = shortened(value);
        }
    }
    if !keys.is_sorted() {
        return Err(Invalid.error("the lower bound is greater than the upper bound"));
    }
    Ok(())
}

/// Returns the keys that continue `base` with a value of the field `name` between two bounds.
fn bounded_range(base: &KeyWriter<'_>, name: &str, bounds: &[Bound<Value>; 2]) -> Range<Vec<u8>> {
    let [lower, upper] = bounds;
    let (start, end) = if base.is_descending(name) { (upper, lower) } else { (lower, upper) };
    edge(base, name, start, false)..edge(base, name, end, true)
}

fn edge(base: &KeyWriter<'_>, name: &str, bound: &Bound<Value>, is_end: bool) -> Vec<u8> {
    let mut writer = base.clone();
    let (Bound::Included(value) | Bound::Excluded(value)) = bound else {
        writer.key.push(if is_end { ESCAPE } else { crate::tuple::NULL + 1 });
        return writer.key;
    };
    writer.push(name, value).expect("only a row's tag can be invalid, and it has no bounds");
    if matches!(bound, Bound::Included(_)) == is_end {
        writer.key.push(ESCAPE);
    }
    // No stored key is long enough for further bytes to affect a comparison.
    writer.key.truncate(ROW_KEY_BYTES_MAX);
    writer.key
}

fn foreign_cursor() -> TableError {
    Invalid.error(
        "the cursor belongs to another selection, or its index has been rebuilt; start again \
         without it",
    )
}
