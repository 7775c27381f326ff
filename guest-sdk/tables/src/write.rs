//! [`replace`]: the only function that writes a row, and with it the row's index entries.
//!
//! Guarantees that all constraints are checked before the first write, so a rejected row leaves
//! nothing behind, and that an empty group of a count or sum has no keys.

use crate::descriptor::{IndexDescriptor, TableState};
use crate::error::TableErrorKind::{Corrupt, Invalid, Pending};
use crate::error::{Constraint, TableError};
use crate::layout::{MARKERS, check_copyable, check_list_entries, entry_keys, pointer, sibling};
use crate::row::Row;
use crate::scalar::Decimal;
use crate::schema::{Field, Index, IndexKind, field};
use crate::store::Store;
use crate::value::Value;

/// The number of rows in a group, and the sum of a field over them. Nulls count as 0 in a sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    pub count: i128,
    /// For a decimal field, the sum of the mantissas.
    pub sum: i128,
}

/// A change to one key of an index.
enum Edit<'a> {
    Remove,
    /// Removes an entry of a global unique index, unless it belongs to another row.
    RemoveOwn,
    Add,
    AddUnique(&'a Index, &'a Row<'a>),
    /// An amount to add. Once the key has been read, its new value.
    Adjust(Total),
}

/// Replaces the row at `key`. `before` is the stored row; `after` is `None` for a delete.
///
/// # Errors
/// `Duplicate` if a unique index has another row with the same values, and `Invalid` if the row or
/// an index key is too large. `Pending` while a schema change pauses writes.
pub fn replace<S: Store>(
    store: &mut S,
    key: &[u8],
    before: Option<&Row<'_>>,
    after: Option<&Row<'_>>,
) -> Result<(), S::Error> {
    let Some(table) = after.map(|row| row.table).or(before.map(|row| row.table)) else {
        return Ok(());
    };
    let name = &table.name;
    if matches!(table.state, TableState::Draining | TableState::Switching) {
        return Err(Pending.error(format!("table {name} is switching to a new schema")).into());
    }
    write_row(store, table.indexes.iter(), key, pointer(name, key), before, after)?;
    if table.state == TableState::Copying {
        store.write(&sibling(name, MARKERS, key), Some(&[]))?;
    }
    Ok(())
}

/// Writes a row or a shadow row, and its entries in `indexes`.
pub(crate) fn write_row<'a, S: Store>(
    store: &mut S,
    indexes: impl Iterator<Item = &'a IndexDescriptor>,
    key: &[u8],
    pointer: &[u8],
    before: Option<&Row<'_>>,
    after: Option<&'a Row<'a>>,
) -> Result<(), S::Error> {
    let value = after.map(Row::encode).transpose()?;
    check_list_entries(after.map_or(0, Row::list_entries))?;
    let mut edits = vec![];
    for index in indexes {
        let earlier = edits.len();
        add_edits::<S>(&mut edits, index, before, after)?;
        if index.index.global && edits.len() > earlier {
            store.use_global_index()?;
        }
    }
    if after.is_some_and(|row| row.table.replicated) {
        edits.iter().map(|(key, _)| &key[..]).chain([key]).try_for_each(check_copyable)?;
    }
    let read = edits.iter().filter(|(_, edit)| !matches!(edit, Edit::Add));
    store.prefetch(read.map(|(key, _)| &key[..]))?;
    let mut merged = vec![];
    for (key, edit) in &mut edits {
        match edit {
            Edit::AddUnique(index, row) if store.get(key)?.is_some_and(|it| it != pointer) => {
                return Err(duplicate(row, Some(index)).into());
            }
            Edit::Adjust(total) => {
                let is_removal = total.count < 0;
                *total = total.plus(Total::decode(store.get(key)?.as_deref())?);
                // The row may be counted in the other cell. No cell's count is ever negative, so
                // removing a group's last row either clears this cell or merges the two.
                if is_removal && total.count <= 0 && *total != Total::default() {
                    let other = S::CELL.other().key(key.clone());
                    if let Some(cell) = store.get(&other)? {
                        let both = Total::decode(Some(&cell))?.plus(std::mem::take(total));
                        merged.push((other, Edit::Adjust(both)));
                    }
                }
            }
            _ => {}
        }
    }
    for (key, edit) in edits.iter().chain(&merged) {
        match edit {
            // A forced write can give a row the value of a row that has another tag and owner.
            Edit::RemoveOwn if store.get(key)?.is_some_and(|it| it != pointer) => {}
            Edit::Remove | Edit::RemoveOwn => store.write(key, None)?,
            Edit::Add | Edit::AddUnique(..) => store.write(key, Some(pointer))?,
            Edit::Adjust(total) => store.write(key, total.encode().as_deref())?,
        }
    }
    store.write(key, value.as_deref())
}

/// Adds the edits for one index, at most one per key.
fn add_edits<'a, S: Store>(
    edits: &mut Vec<(Vec<u8>, Edit<'a>)>,
    entry: &'a IndexDescriptor,
    before: Option<&Row<'_>>,
    after: Option<&'a Row<'a>>,
) -> Result<(), TableError> {
    let index = &entry.index;
    if let Some((before, after)) = before.zip(after)
        && index.fields.iter().chain(index.summed()).all(|name| before.agrees_with(after, name))
    {
        return Ok(());
    }
    let old = entries_of(before, entry)?;
    let new = entries_of(after, entry)?;
    let removed = old.iter().filter(|key| new.binary_search(key).is_err());
    if index.is_aggregate() {
        let total = |row: Option<&Row<'_>>| row.map(|it| Total::of(it, index)).unwrap_or_default();
        let decrease = total(before).negated();
        let increase = total(after);
        edits.extend(removed.map(|key| (S::CELL.key(key.clone()), Edit::Adjust(decrease))));
        for key in new {
            let stays = old.binary_search(&key).is_ok();
            let amount = if stays { increase.plus(decrease) } else { increase };
            if amount != Total::default() {
                edits.push((S::CELL.key(key), Edit::Adjust(amount)));
            }
        }
        return Ok(());
    }

    let is_shared = index.global && index.kind == IndexKind::Unique;
    for key in removed {
        edits.push((key.clone(), if is_shared { Edit::RemoveOwn } else { Edit::Remove }));
    }
    let unique = after.filter(|_| index.kind == IndexKind::Unique);
    for key in new.into_iter().filter(|key| old.binary_search(key).is_err()) {
        edits.push((key, unique.map_or(Edit::Add, |row| Edit::AddUnique(index, row))));
    }
    Ok(())
}

/// Like [`entry_keys`], for a row that may be absent.
pub(crate) fn entries_of(
    row: Option<&Row<'_>>,
    index: &IndexDescriptor,
) -> Result<Vec<Vec<u8>>, TableError> {
    row.map_or(Ok(vec![]), |row| entry_keys(row, index))
}

/// Returns the error for a row that repeats a primary key, or the values of a unique index.
pub fn duplicate(row: &Row<'_>, index: Option<&Index>) -> TableError {
    let table = &row.table.name;
    let fields = index.map_or(&row.table.key, |index| &index.fields);
    let values = row.describe(fields);
    let message = match index {
        Some(index) => format!("unique index {} of {table} already has {values}", index.name),
        None => format!("{table} already has a row {values}"),
    };
    Constraint { index: index.map(|it| it.name.clone()), fields: fields.clone() }.error(message)
}

impl Total {
    /// Returns a row's contribution to its group.
    pub fn of(row: &Row<'_>, index: &Index) -> Total {
        match index.summed().map(|name| row.get(name)) {
            Some(Value::Integer(sum)) => Total { count: 1, sum },
            Some(Value::Decimal(number)) => Total { count: 1, sum: number.mantissa() },
            _ => Total { count: 1, sum: 0 },
        }
    }

    /// Returns the sum in the type of the summed field: an integer, a decimal, or null for a count.
    ///
    /// # Errors
    /// `Invalid` if a decimal sum exceeds 96 bits, about 29 digits.
    pub fn typed_sum(self, fields: &[Field], index: &Index) -> Result<Value, TableError> {
        let Some(name) = index.summed() else { return Ok(Value::Null) };
        let Some(scale) = field(fields, name)?.ty.required().scale() else {
            return Ok(self.sum.into());
        };
        let sum = Decimal::try_from_i128_with_scale(self.sum, scale.into());
        sum.map(Value::from).map_err(|_| Invalid.error("the sum is too large for a decimal"))
    }

    /// Decodes a cell. An absent cell is zero.
    ///
    /// # Errors
    /// `Corrupt` if the value is not a record of two integers.
    pub fn decode(cell: Option<&[u8]>) -> Result<Total, TableError> {
        let Some(cell) = cell else { return Ok(Total::default()) };
        let (count, sum) = crate::cbor::from_bytes(cell)
            .map_err(|_| Corrupt.error("a count or sum is corrupt"))?;
        Ok(Total { count, sum })
    }

    /// Returns the value of a cell, or `None` if it is zero.
    pub fn encode(self) -> Option<Vec<u8>> {
        (self != Total::default()).then(|| Value::from(self).to_record())
    }

    /// Adds two totals. An overflow takes corrupt cells, or 17 billion of the largest decimals.
    #[must_use]
    pub fn plus(self, other: Total) -> Total {
        Total { count: self.count.wrapping_add(other.count), sum: self.sum.wrapping_add(other.sum) }
    }

    #[must_use]
    pub fn negated(self) -> Total {
        Total { count: self.count.wrapping_neg(), sum: self.sum.wrapping_neg() }
    }
}

impl From<Total> for Value {
    fn from(total: Total) -> Value {
        Value::List(vec![total.count.into(), total.sum.into()])
    }
}
