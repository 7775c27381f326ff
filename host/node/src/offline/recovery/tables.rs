//! Brings the keys of a lagging replica to the latest schema of their table.
//!
//! ```text
//! latest descriptor   key on the replica                       result
//! dropped             any                                      deleted
//! any                 shadow row, marker, obsolete index       deleted
//! a later version     row with an up-to-date shadow            the shadow
//! a later version     row that was not copied, or has changed  lost, and reported
//! ```
//!
//! Guarantees that every remaining row has the latest version, and that no job has anything left to
//! move. Out of scope: rebuilding indexes, which `aspen table check --repair` does, and the copies
//! of replicated tables, which every restore rebuilds.

use std::collections::BTreeMap;

use aspen_core::ids::{CatalogVersion, ShardId};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::placement::{TABLE_PREFIX, descriptor_key, is_descriptor_key, table_name};
use aspen_core::state::{Catalog, CatalogItem};
use aspen_core::view::{HostError, Record, View};
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::layout::{self, INDEXES, MARKERS, ROWS, SHADOWS};
use aspen_tables::row::epoch_of;

/// What becomes of a record.
pub(super) enum Fate {
    Kept,
    /// The row gets this value, from its shadow.
    Migrated(Value),
    /// A schema change has deleted the key, or would have.
    Obsolete,
    /// The row exists only in an earlier version.
    Lost,
}

/// Decides on a record of `table`, whose replica has `installed` its own descriptor.
pub(super) fn fate(
    view: &dyn View,
    table: &Descriptor,
    installed: Option<&Descriptor>,
    key: &Key,
    record: &Record,
) -> Result<Fate, HostError> {
    let Some((_, rest)) = layout::split(key.as_bytes()) else { return Ok(Fate::Kept) };
    if is_descriptor_key(key.as_bytes()) {
        // A restore installs the latest descriptor on every shard.
        let is_latest = record.value.as_bytes() == table.encode();
        return Ok(if is_latest { Fate::Kept } else { Fate::Obsolete });
    }
    if is_settled(table, installed) {
        return Ok(Fate::Kept);
    }

    if !table.is_live() || [SHADOWS, MARKERS].iter().any(|part| rest.starts_with(part.as_bytes())) {
        return Ok(Fate::Obsolete);
    }
    if rest.starts_with(INDEXES.as_bytes()) {
        let mut prefixes = table.indexes.iter().map(|it| layout::index_prefix(&table.name, it));
        let is_used = prefixes.any(|prefix| key.as_bytes().starts_with(&prefix));
        return Ok(if is_used { Fate::Kept } else { Fate::Obsolete });
    }
    let is_stale = epoch_of(record.value.as_bytes()).is_some_and(|epoch| epoch < table.since);
    if !rest.starts_with(ROWS.as_bytes()) || !is_stale {
        return Ok(Fate::Kept);
    }

    if let Some(shadow) = current_shadow(view, table, key, record)? {
        return Ok(Fate::Migrated(shadow));
    }
    // A migration raises the version. Otherwise, the table was dropped and created again.
    let was_dropped = installed.is_some_and(|old| {
        old.since < table.since && (!old.is_live() || old.version >= table.version)
    });
    Ok(if was_dropped { Fate::Obsolete } else { Fate::Lost })
}

/// True if a replica has finished the latest change of a table.
pub(super) fn is_settled(table: &Descriptor, installed: Option<&Descriptor>) -> bool {
    match table.state {
        TableState::Ready => installed == Some(table),
        // Any keys belong to an unfinished import.
        TableState::Dropped => installed.is_none_or(|installed| installed == table),
        _ => false,
    }
}

/// Returns a row's shadow, if it has the table's version and reflects the row's last write.
fn current_shadow(
    view: &dyn View,
    table: &Descriptor,
    key: &Key,
    row: &Record,
) -> Result<Option<Value>, HostError> {
    let Some(shadow) = sibling(view, table, SHADOWS, key)? else { return Ok(None) };
    let epoch = epoch_of(shadow.value.as_bytes());
    if epoch.is_none_or(|epoch| !(table.since..=table.epoch).contains(&epoch)) {
        return Ok(None);
    }
    // The first pass of a job copies a row without removing its marker.
    let is_current =
        shadow.mod_revision > row.mod_revision || sibling(view, table, MARKERS, key)?.is_none();
    Ok(is_current.then_some(shadow.value))
}

fn sibling(
    view: &dyn View,
    table: &Descriptor,
    part: &str,
    row: &Key,
) -> Result<Option<Record>, HostError> {
    let key = Key::new(layout::sibling(&table.name, part, row.as_bytes()));
    view.get(&key.map_err(|error| HostError::new("reading a row", error))?)
}

/// Finds a shard's valid descriptors with a skip scan, which reads two keys for each table. This
/// includes the hidden descriptors of a shard that is joining the layout.
pub(super) fn installed_tables(
    view: &dyn View,
    shard: ShardId,
) -> Result<BTreeMap<String, Descriptor>, HostError> {
    let mut tables = BTreeMap::new();
    let mut rest = KeyRange::prefix(TABLE_PREFIX);
    while !rest.is_empty() {
        let mut first = None;
        view.scan_stored(&rest, false, &mut |key, _| {
            first = Some(key.to_vec());
            false
        })?;
        let Some(first) = first else { break };
        rest.start = [&first[..], &[0]].concat().into();
        let Some(name) = table_name(&first) else { continue };
        // A zero is the byte after a slash.
        rest.start = format!("{TABLE_PREFIX}{name}0").into();

        if let Ok(key) = descriptor_key(name, shard)
            && let Some(record) = view.get(&key)?
            && let Ok(table) = Descriptor::decode(name, record.value.as_bytes())
        {
            tables.insert(name.to_string(), table);
        }
    }

    // Shard 0 has the originals, which no forced write can replace.
    for item in Catalog::items(view, CatalogVersion::EMPTY)? {
        if let CatalogItem::Table(name, stored) = item
            && let Ok(table) = Descriptor::decode(&name, stored.as_bytes())
        {
            tables.insert(name, table);
        }
    }
    Ok(tables)
}
