//! [`CatalogLog`]: an undo log of a shard's aliases, quotas and retention.
//!
//! The change log has the history of keys. This log has the history of everything else that a
//! backup holds, so that a restore can rewind all of it to one point in time.
//!
//! Guarantees that each change records its time and the previous state, and that readers can detect
//! dropped changes. Out of scope: the contents of removed components.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::codec::encode;
use crate::ids::{Name, Timestamp};
use crate::key::Pattern;
use crate::limits::{CATALOG_LOG_BYTES_MAX, CHANGE_LOG_MS_DEFAULT};
use crate::state::change_log::Retention;
use crate::state::quota::QuotaLimit;
use crate::view::Alias;

/// The row that holds [`CatalogItem::Dropped`]. Changes are stored in higher-numbered rows, in
/// chronological order.
const HORIZON_ROW: u64 = 0;

/// The recent changes to a shard's catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogLog {
    rows: BTreeMap<u64, CatalogChange>,
    /// The encoded size of the changes.
    bytes: usize,
    changed: BTreeSet<u64>,
}

/// A change to the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogChange {
    /// The entry time of the change.
    pub time: Timestamp,
    /// The item before the change.
    pub before: CatalogItem,
}

/// A catalog item. A value of `None` means that the item does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogItem {
    Alias(Name, Option<Alias>),
    Quota(Pattern, Option<QuotaLimit>),
    Retention(Retention),
    /// A placeholder for dropped changes, with the timestamp of the latest one.
    Dropped,
}

impl CatalogLog {
    /// Appends a change, and drops the oldest changes if the log exceeds [`CATALOG_LOG_BYTES_MAX`].
    pub fn append(&mut self, change: CatalogChange) {
        let row = self.rows.last_key_value().map_or(HORIZON_ROW, |(row, _)| *row) + 1;
        self.restore(row, change);
        self.changed.insert(row);
        while self.bytes > CATALOG_LOG_BYTES_MAX && self.drop_oldest(|_| true) {}
    }

    /// Drops changes older than the retention period or one hour, whichever is longer.
    pub fn expire(&mut self, retention: Retention, now: Timestamp) {
        let kept_ms = retention.ms.max(CHANGE_LOG_MS_DEFAULT);
        while self.drop_oldest(|time| now.since(time) > kept_ms) {}
    }

    /// Returns the changes later than `after`, oldest first.
    pub fn after(&self, after: Timestamp) -> Vec<CatalogChange> {
        self.rows.values().filter(|change| change.time > after).cloned().collect()
    }

    /// Returns all rows in order.
    pub fn rows(&self) -> impl Iterator<Item = (&u64, &CatalogChange)> {
        self.rows.iter()
    }

    /// Takes the rows that have changed since the last call and need to be persisted. A value of
    /// `None` means that the row must be deleted.
    pub fn take_changes(&mut self) -> Vec<(u64, Option<CatalogChange>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|row| (row, self.rows.get(&row).cloned())).collect()
    }

    /// Restores a row that was loaded from storage.
    pub fn restore(&mut self, row: u64, change: CatalogChange) {
        if row != HORIZON_ROW {
            self.bytes += encode(&change).len();
        }
        self.rows.insert(row, change);
    }

    fn drop_oldest(&mut self, is_due: impl Fn(Timestamp) -> bool) -> bool {
        let oldest = self.rows.range(HORIZON_ROW + 1..).next();
        let Some((&row, change)) = oldest.filter(|(_, change)| is_due(change.time)) else {
            return false;
        };
        self.bytes -= encode(change).len();
        let dropped = CatalogChange { time: change.time, before: CatalogItem::Dropped };
        self.rows.remove(&row);
        self.rows.insert(HORIZON_ROW, dropped);
        self.changed.extend([HORIZON_ROW, row]);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(time: u64) -> CatalogChange {
        let before = CatalogItem::Alias(Name::new("n".repeat(60)).unwrap(), None);
        CatalogChange { time: Timestamp::new(time), before }
    }

    #[test]
    fn reader_learns_of_dropped_changes_only_if_it_needs_them() {
        let mut log = CatalogLog::default();
        [10, 20, 30].into_iter().for_each(|time| log.append(change(time)));
        log.expire(Retention::NONE, Timestamp::new(21 + CHANGE_LOG_MS_DEFAULT));
        assert_eq!(log.after(Timestamp::new(20)), [change(30)]);
        let dropped = CatalogChange { before: CatalogItem::Dropped, ..change(20) };
        assert_eq!(log.after(Timestamp::new(19)), [dropped, change(30)]);
    }

    #[test]
    fn log_is_bounded_and_equals_its_stored_rows() {
        let mut log = CatalogLog::default();
        let mut stored = BTreeMap::new();
        for time in 1..20_000 {
            log.append(change(time));
            for (row, change) in log.take_changes() {
                match change {
                    Some(change) => stored.insert(row, change),
                    None => stored.remove(&row),
                };
            }
        }
        assert!(log.bytes <= CATALOG_LOG_BYTES_MAX && stored[&0].before == CatalogItem::Dropped);
        let mut loaded = CatalogLog::default();
        stored.into_iter().for_each(|(row, change)| loaded.restore(row, change));
        assert_eq!(loaded, log);
    }
}
