//! [`Page`]: one page of a scan. [`ChangesPage`]: one page of the change log.

use serde::{Deserialize, Serialize};

use crate::change::ChangeSet;
use crate::ids::Revision;
use crate::key::Key;
use crate::view::Record;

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

/// One page of the change log of a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesPage {
    /// The change sets that affect the requested range, oldest first.
    pub sets: Vec<ChangeSet>,
    /// The revision after which the page begins.
    pub after: Revision,
    /// The page is complete through this revision; the next page starts after it.
    pub through: Revision,
    /// True if the shard had later revisions already.
    pub more: bool,
}
