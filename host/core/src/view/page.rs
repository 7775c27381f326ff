//! [`Page`]: one page of a scan. [`ChangesPage`]: one page of the change log.

use serde::{Deserialize, Serialize};

use crate::ids::{Revision, Timestamp};
use crate::key::Key;
use crate::view::record::Record;

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The revision that the page was read at.
    pub revision: Revision,
    /// The entries, in the requested order.
    pub items: Vec<Item>,
    /// True if the range continues after the last item.
    pub more: bool,
}

/// A key and its record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub key: Key,
    /// The record; its value is empty in a scan for keys only.
    pub record: Record,
}

/// A point in a shard's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum At {
    /// Just after this revision. Applies to one shard only, because revisions are per shard.
    Revision(Revision),
    /// After all changes up to this commit time. The result is consistent across shards: it
    /// contains only complete transactions and all their dependencies.
    Time(Timestamp),
}
