//! [`Descriptor`]: a table's registered schema, with the state of any change in progress.
//!
//! Every shard stores a copy, and a row is governed by the copy on its own shard. Guarantees that a
//! decoded descriptor is consistent, although any client that may write the table's keys can store
//! one. Out of scope: deriving the next schema (`evolve.rs`).

use serde::{Deserialize, Serialize};

use crate::error::TableError;
use crate::error::TableErrorKind::{self, Corrupt, Invalid};
use crate::limits::{FORMER_VERSIONS_MAX, INDEXES_MAX, SCHEMA_BYTES_MAX};
use crate::schema::{Field, Index, check_fields, check_key, check_name};

/// A registered table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Descriptor {
    pub name: String,
    /// The number of changes to the descriptor. It keeps increasing if the table is recreated.
    pub revision: u64,
    /// The revision that introduced this schema. Each row records the epoch of its last write.
    pub epoch: u64,
    pub state: TableState,
    pub version: u32,
    /// The epoch that created the table or introduced this version.
    pub since: u64,
    /// The fields that any component has declared for this version, in the order of the stored
    /// values.
    pub fields: Vec<Field>,
    /// The most recent of the earlier versions, whose rows may still be in the change log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<FormerVersion>,
    /// The fields of the primary key, starting with the tag.
    pub key: Vec<String>,
    /// True if every shard has a copy of the rows and indexes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicated: bool,
    /// The indexes, all of which are complete.
    pub indexes: Vec<IndexDescriptor>,
    /// The schema to which rows are being copied, until the switch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Box<Descriptor>>,
}

/// The state of a table. The states of a schema change are named after the phases of its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TableState {
    Ready,
    /// Each write also leaves a change marker, so that its row is copied again.
    Copying,
    /// Writes are paused, and the table still has its old schema.
    Draining,
    /// Writes are paused until every shard has the new schema and component.
    Switching,
    /// Shadow rows are moved or deleted, and obsolete index entries are deleted.
    Cleaning,
    /// The table's keys are being deleted.
    Dropping,
    /// Only the descriptor remains, to preserve the revision.
    Dropped,
}

/// The fields that a table had before a migration, or before it was dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FormerVersion {
    pub version: u32,
    /// The first epoch of the version.
    pub since: u64,
    pub fields: Vec<Field>,
}

/// A registered index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexDescriptor {
    pub index: Index,
    /// The epoch for which the index was built. It is part of the keys of the entries.
    pub since: u64,
}

impl Descriptor {
    /// Decodes the stored descriptor of the table `name`.
    ///
    /// # Errors
    /// `Corrupt` if the bytes are not a valid descriptor of that table.
    pub fn decode(name: &str, bytes: &[u8]) -> Result<Descriptor, TableError> {
        let bytes = Some(bytes).filter(|bytes| bytes.len() <= 4 * SCHEMA_BYTES_MAX);
        let parsed = bytes.and_then(|bytes| serde_json::from_slice(bytes).ok());
        let valid = parsed.filter(|it: &Descriptor| it.name == name && it.validate().is_ok());
        valid.ok_or_else(|| {
            Corrupt.error(format!(
                "the stored schema of table {name} is corrupt: run `aspen table check {name} \
                 --repair`"
            ))
        })
    }

    /// Returns the stored representation, which is JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all map keys are strings")
    }

    pub(crate) fn validate(&self) -> Result<(), TableError> {
        check_name(&self.name)?;
        check_fields(&self.fields)?;
        check_key(&self.fields, &self.key)?;
        if self.indexes.len() > INDEXES_MAX {
            return Err(Invalid.error(format!("the limit is {INDEXES_MAX} indexes; drop one")));
        }
        let is_ordered = [self.since, self.epoch, self.revision, i64::MAX as u64].is_sorted();
        let is_foreign = |it: &Descriptor| it.name != self.name || it.target.is_some();
        if !is_ordered
            || self.former.len() > FORMER_VERSIONS_MAX
            || self.target.as_deref().is_some_and(is_foreign)
        {
            return Err(Invalid.error("the descriptor is inconsistent"));
        }
        self.indexes.iter().try_for_each(|it| it.index.validate(&self.fields))?;
        self.former.iter().try_for_each(|it| check_fields(&it.fields))?;
        self.target.iter().try_for_each(|target| target.validate())
    }

    /// Returns the version and the fields of the rows written in an epoch, if they are known.
    pub fn version_at(&self, epoch: u64) -> Option<(u32, &[Field])> {
        if epoch >= self.since {
            return (epoch <= self.epoch).then_some((self.version, &self.fields));
        }
        self.former.iter().rfind(|it| it.since <= epoch).map(|it| (it.version, &it.fields[..]))
    }

    /// Returns false if the table has been dropped.
    pub fn is_live(&self) -> bool {
        !matches!(self.state, TableState::Dropping | TableState::Dropped)
    }

    /// Returns true if some rows may have the previous version, so that their shadows replace them.
    pub fn has_stale_rows(&self) -> bool {
        matches!(self.state, TableState::Switching | TableState::Cleaning)
            && self.since == self.epoch
            && self.version > 1
    }

    /// Returns the index with this name.
    ///
    /// # Errors
    /// `Schema` if it does not exist.
    pub fn index(&self, name: &str) -> Result<&IndexDescriptor, TableError> {
        let missing = || TableErrorKind::Schema.error(format!("{} has no index {name}", self.name));
        self.indexes.iter().find(|it| it.index.name == name).ok_or_else(missing)
    }

    /// Returns the indexes that this epoch added.
    pub fn new_indexes(&self) -> impl Iterator<Item = &IndexDescriptor> {
        self.indexes.iter().filter(|it| it.since == self.epoch)
    }

    /// Returns true if rows must be copied before the table can have the schema `target`.
    pub fn needs_copy(&self, target: &Descriptor) -> bool {
        self.is_live() && (target.version != self.version || target.new_indexes().count() > 0)
    }

    /// Returns the next revision, which starts copying rows to `target`.
    #[must_use]
    pub fn copying_to(&self, target: Descriptor) -> Descriptor {
        Descriptor { target: Some(target.into()), ..self.entering(TableState::Copying) }
    }

    /// Returns the next revision, in another state. `Switching` adopts the target; the states that
    /// follow it abandon the target.
    #[must_use]
    pub fn entering(&self, state: TableState) -> Descriptor {
        let next = match (state, &self.target) {
            (TableState::Copying | TableState::Draining, _) => self.clone(),
            (TableState::Switching, Some(target)) => Descriptor::clone(target),
            _ => Descriptor { target: None, ..self.clone() },
        };
        Descriptor { revision: self.revision + 1, state, ..next }
    }

    /// Returns the next revision, which lacks an index. Writes pause until no shard reads it.
    #[must_use]
    pub fn without_index(&self, name: &str) -> Descriptor {
        let mut next = self.entering(TableState::Switching);
        next.epoch = next.revision;
        next.indexes.retain(|it| it.index.name != name);
        next
    }
}

/// Returns the error for a table that is not registered.
pub fn unregistered(name: &str) -> TableError {
    TableErrorKind::Schema
        .error(format!("table {name} does not exist; upload a component that declares it"))
}
