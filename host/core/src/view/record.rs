//! [`Record`]: a value with its version and revisions, and the rule that assigns them.
//!
//! [`Page`]: one page of a scan.

use serde::{Deserialize, Serialize};

use crate::ids::{LeaseId, Revision, Timestamp, Version};
use crate::key::{Key, Value};

/// A value with its version, create revision and mod revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub value: Value,
    /// Number of writes since the key was created.
    pub version: Version,
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The revision at which the key was last written.
    pub mod_revision: Revision,
    /// The lease that the key is attached to, if any.
    pub lease: LeaseId,
}

impl Record {
    /// Returns the record that results from writing `value` over `before` at `revision`. The
    /// version is incremented and the create revision is preserved. A new key starts at version 1.
    ///
    /// This is the only place that assigns versions and revisions: `apply` stores this record, and
    /// a function sees it when reading its own writes.
    pub fn written(
        before: Option<&Record>,
        value: Value,
        revision: Revision,
        lease: LeaseId,
    ) -> Record {
        let version = Record::version_of(before).next();
        let create_revision = before.map_or(revision, |record| record.create_revision);
        Record { value, version, create_revision, mod_revision: revision, lease }
    }

    /// Returns the record's version, or [`Version::ABSENT`] if there is no record.
    pub fn version_of(record: Option<&Record>) -> Version {
        record.map_or(Version::ABSENT, |record| record.version)
    }
}

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The revision that the page was read at.
    pub revision: Revision,
    /// The entries, in the requested order.
    pub items: Vec<Item>,
    /// True if the range continues after the last item.
    pub more: bool,
    /// The number of keys that were read. It exceeds that of the items if those are runs of rows.
    pub keys: u32,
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
