//! [`Descriptor`]: a table's registered schema, with the state of any change in progress.
//!
//! Every shard stores a copy, and a row is governed by the copy on its own shard. Each change
//! increments the epoch, and each row records the epoch at which it was written, so the row alone
//! determines which indexes contain it and which version of the row type it has.
//!
//! Guarantees that a decoded descriptor is consistent, although any client that may write the
//! table's keys can store one. Out of scope: the transitions (`evolve.rs`).

use serde::{Deserialize, Serialize};

use crate::error::TableError;
use crate::error::TableErrorKind::{self, Corrupt, Invalid, Pending};
use crate::limits::INDEXES_MAX;
use crate::schema::{Field, Index, Previous, check_fields, check_key, check_name, check_size};

/// A registered table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Descriptor {
    pub name: String,
    /// The number of changes to the descriptor. It keeps increasing if the table is recreated.
    pub epoch: u64,
    pub state: TableState,
    pub version: u32,
    /// The epoch that created the table or started this version.
    pub since: u64,
    /// The fields that any component has declared for this version.
    pub fields: Vec<Field>,
    /// The fields of the primary key, starting with the tag.
    pub key: Vec<String>,
    pub indexes: Vec<IndexDescriptor>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Migration>,
}

/// The state of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TableState {
    Live,
    /// The table's keys are being deleted.
    Dropping,
    /// Only the descriptor remains, to preserve the epoch.
    Dropped,
}

/// A registered index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexDescriptor {
    pub index: Index,
    /// The epoch that added the index. It contains exactly the rows written since.
    pub since: u64,
    pub state: IndexState,
}

/// The state of an index. All shards enter a state before any enters the next (Rae et al., "Online,
/// Asynchronous Schema Change in F1", 2013).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IndexState {
    /// Write-only, while older rows are added.
    Building,
    Readable,
    /// Write-only, until no shard reads it.
    Retiring,
    /// No longer maintained, while its entries are deleted.
    Deleting,
}

/// A row migration in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Migration {
    /// The epoch that started the previous version.
    pub previous_since: u64,
    /// The fields of the previous version.
    pub fields: Vec<Field>,
    /// The alias whose component has the migration function.
    pub alias: String,
    pub function: Previous,
    /// The fields that the function returns, in order.
    pub output: Vec<String>,
}

impl Descriptor {
    /// Decodes the stored descriptor of the table `name`.
    ///
    /// # Errors
    /// `Corrupt` if the bytes are not a valid descriptor of that table.
    pub fn decode(name: &str, bytes: &[u8]) -> Result<Descriptor, TableError> {
        let parsed = check_size(bytes.len()).ok().and_then(|()| serde_json::from_slice(bytes).ok());
        let valid = parsed.filter(|it: &Descriptor| it.name == name && it.validate().is_ok());
        valid.ok_or_else(|| Corrupt.error(format!("the stored schema of table {name} is corrupt")))
    }

    /// Returns the stored representation, which is JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all map keys are strings")
    }

    pub(crate) fn validate(&self) -> Result<(), TableError> {
        check_name(&self.name)?;
        check_fields(&self.fields)?;
        check_key(&self.fields, &self.key)?;
        // A migration may replace every index, so as many again may await deletion.
        if self.maintained().count() > INDEXES_MAX || self.indexes.len() > 2 * INDEXES_MAX {
            return Err(Invalid.error(format!("the limit is {INDEXES_MAX} indexes; drop one")));
        }
        if self.epoch > i64::MAX as u64 || self.backfill_epoch() > Some(self.epoch) {
            return Err(Invalid.error("the epoch is out of range"));
        }
        self.indexes.iter().try_for_each(|it| check_name(&it.index.name))?;
        self.maintained().try_for_each(|it| it.index.validate(&self.fields))?;
        let Some(migration) = &self.migration else { return Ok(()) };
        check_fields(&migration.fields)?;
        check_key(&migration.fields, &self.key)?;
        let mut retained = self.maintained().filter(|it| it.since < self.since);
        retained.try_for_each(|it| it.index.validate(&migration.fields))
    }

    /// Returns the indexes that writes must update.
    pub fn maintained(&self) -> impl Iterator<Item = &IndexDescriptor> {
        self.indexes.iter().filter(|it| it.state != IndexState::Deleting)
    }

    /// Returns the index with this name, unless it is being dropped.
    pub fn index(&self, name: &str) -> Option<&IndexDescriptor> {
        self.maintained().find(|it| it.index.name == name && it.state != IndexState::Retiring)
    }

    /// Returns a complete index.
    ///
    /// # Errors
    /// `Pending` if the index is being built, and `Schema` if it does not exist.
    pub fn readable(&self, name: &str) -> Result<&IndexDescriptor, TableError> {
        let table = &self.name;
        match self.index(name) {
            Some(index) if index.state == IndexState::Readable => Ok(index),
            Some(_) => Err(Pending.error(format!("index {name} of {table} is being built"))),
            None => Err(TableErrorKind::Schema.error(format!("{table} has no index {name}"))),
        }
    }

    /// Returns the epoch that every row must reach before the pending index builds and migration
    /// are complete, or `None` if there are none.
    pub fn backfill_epoch(&self) -> Option<u64> {
        let building = self.indexes.iter().filter(|it| it.state == IndexState::Building);
        building.map(|it| it.since).chain(self.migration.iter().map(|_| self.since)).max()
    }

    /// Returns the migration that a row written at `epoch` still needs.
    pub fn migration_for(&self, epoch: u64) -> Option<&Migration> {
        self.migration.as_ref().filter(|_| epoch < self.since)
    }
}

/// Returns the error for a table that is not registered.
pub fn unregistered(name: &str) -> TableError {
    TableErrorKind::Schema
        .error(format!("table {name} does not exist; upload a component that declares it"))
}
