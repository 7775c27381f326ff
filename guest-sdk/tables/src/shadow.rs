//! Shadow rows: the copies that a schema change builds beside a table, in the target schema.
//!
//! ```text
//!                    row/{a}1   log/{a}1   new/{a}1   the target's indexes
//! copied             v1: $12               v2: 1200   1200 -> {a}1
//! written again      v1: $13    marker     v2: 1200   1200 -> {a}1
//! copied again       v1: $13               v2: 1300   1300 -> {a}1
//! switched           stale                 is read    are read
//! cleaned            v2: 1300                         1300 -> {a}1
//! ```
//!
//! Guarantees that the target's new indexes always match the shadow rows, and that a copied row
//! without a marker has an up-to-date shadow. Rows keep their keys, so watches and permissions are
//! unaffected. The model is gh-ost's ghost table. Out of scope: running the steps (`aspen-node`).

use std::ops::Range;

use crate::descriptor::Descriptor;
use crate::error::TableErrorKind::{Corrupt, Duplicate, Invalid};
use crate::layout::{self, COPIES, INDEXES, MARKERS, ROWS, SEQUENCES, SHADOWS, sibling};
use crate::row::{Row, epoch_of};
use crate::schema::IndexKind;
use crate::store::Store;
use crate::write::{duplicate, write_row};

/// Replaces the shadow of the row at `key`. `after` is the row in the schema `target`, or `None` if
/// it has been deleted.
///
/// # Errors
/// `Duplicate`, naming the other row, if the row violates a unique index. `Invalid` if it is too
/// large or has another primary key.
pub fn copy<S: Store>(
    store: &mut S,
    target: &Descriptor,
    key: &[u8],
    after: Option<&Row<'_>>,
) -> Result<(), S::Error> {
    if let Some(row) = after {
        if layout::row_key(row)? != key {
            return Err(Invalid.error("the primary key cannot change").into());
        }
        claim_unique_values(store, key, row)?;
    }
    let before = read(store, target, key)?;
    let shadow = sibling(&target.name, SHADOWS, key);
    let pointer = layout::pointer(&target.name, key);
    write_row(store, target.new_indexes(), &shadow, pointer, before.as_ref(), after)
}

/// Removes the outdated shadows that have one of a row's unique values. Otherwise, two rows that
/// have swapped their values would look like duplicates.
fn claim_unique_values<S: Store>(store: &mut S, key: &[u8], row: &Row<'_>) -> Result<(), S::Error> {
    let target = row.table;
    for index in target.new_indexes().filter(|it| it.index.kind == IndexKind::Unique) {
        let Some(entry) = layout::entry_keys(row, index)?.pop() else { continue };
        let other = store.get(&entry)?.map(|pointer| layout::pointed_key(&target.name, &pointer));
        let Some(other) = other.filter(|other| other != key) else { continue };
        let marker = sibling(&target.name, MARKERS, &other);
        if store.get(&marker)?.is_some() {
            copy(store, target, &other, None)?;
            store.write(&marker, Some(&[]))?;
        } else if let Some(other) = read(store, target, &other)? {
            let error = duplicate(row, Some(&index.index));
            let other = other.describe(&target.key);
            return Err(Duplicate.error(format!("{error} from {other}")).into());
        }
    }
    Ok(())
}

/// Returns true if a stored row has the previous version, so that its shadow replaces it.
pub fn is_stale(table: &Descriptor, stored: &[u8]) -> bool {
    table.has_stale_rows() && epoch_of(stored).is_some_and(|epoch| epoch < table.since)
}

/// Decodes the row that is stored at `key`, or its shadow if the row is stale.
///
/// # Errors
/// `Corrupt` if the row is invalid.
pub fn load<'a, S: Store>(
    store: &mut S,
    table: &'a Descriptor,
    key: &[u8],
    stored: &[u8],
) -> Result<Row<'a>, S::Error> {
    if !is_stale(table, stored) {
        return Ok(Row::decode(table, stored)?);
    }
    let missing = || Corrupt.error(format!("a row of {} is corrupt: no shadow row", table.name));
    Ok(read(store, table, key)?.ok_or_else(missing)?)
}

/// Deletes the shadow of the row at `key`, after moving it there if the row is stale.
///
/// # Errors
/// Only those of the store.
pub fn settle<S: Store>(store: &mut S, table: &Descriptor, key: &[u8]) -> Result<(), S::Error> {
    let shadow = sibling(&table.name, SHADOWS, key);
    if store.get(key)?.is_some_and(|stored| is_stale(table, &stored))
        && let Some(row) = store.get(&shadow)?
    {
        store.write(key, Some(&row))?;
    }
    store.write(&shadow, None)
}

/// Returns the ranges in which a table has no keys once it is clean, apart from the shadow rows.
pub fn obsolete(table: &Descriptor) -> Vec<Range<Vec<u8>>> {
    // Each prefix ends with a slash, which `0` follows.
    let under = |prefix: Vec<u8>| prefix.clone()..[&prefix[..prefix.len() - 1], b"0"].concat();
    let part = |part| under(layout::prefix(&table.name, part));
    if !table.is_live() {
        return [ROWS, MARKERS, INDEXES, SEQUENCES, COPIES].map(part).into();
    }
    let mut kept: Vec<_> =
        table.indexes.iter().map(|index| layout::index_prefix(&table.name, index)).collect();
    kept.sort();
    let mut ranges = vec![part(MARKERS)];
    let mut rest = part(INDEXES);
    for index in kept.into_iter().map(under) {
        ranges.push(std::mem::replace(&mut rest.start, index.end)..index.start);
    }
    ranges.push(rest);
    ranges
}

fn read<'a, S: Store>(
    store: &mut S,
    table: &'a Descriptor,
    key: &[u8],
) -> Result<Option<Row<'a>>, S::Error> {
    let stored = store.get(&sibling(&table.name, SHADOWS, key))?;
    Ok(stored.map(|stored| Row::decode(table, &stored)).transpose()?)
}
