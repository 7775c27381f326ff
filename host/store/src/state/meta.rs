//! State metadata, stored in the `meta` table.

use aspen_core::codec::CodecError;
use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::state::Header;
use rusqlite::Connection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::StateFileError;
use super::records::write_row;
use super::row::first_row;
use crate::error::Identity;
use crate::types::LogId;

/// The row that stores the [`Owner`].
pub const OWNER: &str = "owner";
/// The row that stores the [`Progress`].
pub const PROGRESS: &str = "progress";
/// The row that stores the Raft membership as of the last applied entry.
pub const MEMBERSHIP: &str = "membership";
/// The row that stores the revision up to which deletions may have no tombstone.
pub const HORIZON: &str = "horizon";
/// The row that stores the range of changes that the change log retains.
pub const CHANGE_LOG: &str = "change_log";

/// The node and the shard that a state file belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub identity: Identity,
    pub shard: ShardId,
}

/// The state's counters as of its last entry. They change with every batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub header: Header,
    pub applied: Option<LogId>,
}

impl Progress {
    /// Gives an empty state the first header of its Raft group, if that has replaced another. The
    /// first flush stores it.
    pub fn begin_generation(&mut self, generation: LayoutId) {
        if self.applied.is_none() && generation != LayoutId::FIRST {
            self.header = Header::of_replacement(generation);
        }
    }
}

/// Reads a row.
pub fn get<T: DeserializeOwned>(db: &Connection, name: &'static str) -> Result<T, StateFileError> {
    let value = first_row(db, "SELECT value FROM meta WHERE name = ?1", [name], |row| {
        Ok(row.get::<_, Vec<u8>>(0)?)
    })?;
    let value = value.ok_or(StateFileError::Content { what: name })?;
    aspen_core::codec::decode(&value).map_err(|source| match source {
        // The page checksum matches, so the row is not corrupt.
        CodecError::Format { .. } => StateFileError::RowFormat { source },
        _ => StateFileError::Content { what: name },
    })
}

/// Writes a row.
pub fn put<T: Serialize>(db: &Connection, name: &str, value: &T) -> Result<(), StateFileError> {
    write_row(db, "meta", "name", name, Some(aspen_core::codec::encode(value)))
}
