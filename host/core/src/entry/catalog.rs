//! [`CatalogChange`]: what a client submits. [`CheckedChange`]: the entry that a node makes of it.
//!
//! The serialization rules in `command.rs` apply. Out of scope: the checks (`aspen-node`), and
//! applying a change (`apply/catalog.rs`).

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{CatalogVersion, ComponentHash, Fuel, Name, ProfileId};
use crate::key::{Pattern, Value};
use crate::state::{Allow, JobSpec, JobTask, QuotaLimit, Retention, is_identifier};

/// One change of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogChange {
    /// Assigns a component to an alias. Starts a job if the component changes a table.
    Deploy(Deployment),
    /// Routes all calls of an alias to its current component.
    EndCanary { alias: Name, allow: Allow },
    /// Removes an alias, and the components that nothing else refers to.
    RemoveAlias { alias: Name, allow: Allow },
    /// Sets the fuel limit of an alias, up to [`crate::limits::ALIAS_FUEL_MAX`]. `None` restores
    /// the default.
    LimitFuel { alias: Name, limit: Option<Fuel> },
    /// Sets the total limit on the data under a prefix. `None` removes the quota.
    SetQuota { prefix: Pattern, limit: Option<QuotaLimit> },
    /// Sets the retention limits of the change logs.
    SetRetention(Retention),
    /// Sets the profile with which functions run. Every node must support it.
    SwitchProfile(ProfileId),
    /// Starts a job that drops a table.
    DropTable { table: String },
    /// Starts a job that drops an index.
    DropIndex { table: String, index: String },
    /// Registers a table whose keys have been imported. The descriptor is JSON.
    RegisterTable { table: String, descriptor: Value },
    /// Makes every shard replace its copy of a table's descriptor, which a forced write may have
    /// corrupted.
    RepairTable { table: String },
}

/// The assignment of a component to an alias.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    pub alias: Name,
    pub component: ComponentHash,
    pub source: Source,
    /// The percentage of key tags, if the component becomes the canary of an existing alias.
    pub canary: Option<u8>,
    pub allow: Allow,
    /// True if the node only checks the deployment.
    pub is_dry_run: bool,
}

/// Where the component of a [`Deployment`] comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The component itself, at most [`crate::limits::COMPONENT_BYTES_MAX`] bytes.
    Bytes(Bytes),
    /// The catalog has the component, or the caller has uploaded its parts.
    Stored,
    /// This alias refers to the component. If the caller is an administrator, the component keeps
    /// the default key scope that it has there.
    Alias(Name),
    /// The deployed alias has pointed to the component before. Its callers have used these
    /// functions, so their signatures are not checked.
    Rollback,
}

/// A change that the leader of shard 0 has checked, with what the check depended on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedChange {
    pub change: CatalogChange,
    /// The version of the catalog that the leader read. The change is refused if one of its
    /// aliases or tables has changed since.
    pub checked_at: CatalogVersion,
    /// The tables that a deployed component declares.
    pub declared: Vec<String>,
    /// Those of them that the deployment creates or changes, sorted by name.
    pub changed: Vec<String>,
    /// The caller's principal, if it has one.
    pub principal: Option<Name>,
}

impl CatalogChange {
    /// Returns the alias that the change concerns.
    pub fn alias(&self) -> Option<&Name> {
        match self {
            Self::Deploy(Deployment { alias, .. })
            | Self::EndCanary { alias, .. }
            | Self::RemoveAlias { alias, .. }
            | Self::LimitFuel { alias, .. } => Some(alias),
            _ => None,
        }
    }

    /// Returns the table that the change names.
    pub fn table(&self) -> Option<&String> {
        match self {
            Self::DropTable { table }
            | Self::DropIndex { table, .. }
            | Self::RegisterTable { table, .. }
            | Self::RepairTable { table } => Some(table),
            _ => None,
        }
    }

    /// Returns false if the change has an invalid name of a table or an index.
    pub fn has_valid_names(&self) -> bool {
        let is_index_valid = match self {
            Self::DropIndex { index, .. } => is_identifier(index),
            _ => true,
        };
        is_index_valid && self.table().is_none_or(|table| is_identifier(table))
    }
}

impl CheckedChange {
    /// Returns a change whose check has read no component.
    pub fn new(change: CatalogChange, checked_at: CatalogVersion) -> Self {
        Self { change, checked_at, declared: vec![], changed: vec![], principal: None }
    }

    /// Returns the job that makes the change, if it needs one.
    pub fn job(&self) -> Option<JobSpec> {
        let (task, tables) = match self.change.clone() {
            CatalogChange::Deploy(Deployment { alias, component, canary, allow, .. })
                if !self.changed.is_empty() =>
            {
                (JobTask::Deploy { alias, component, canary, allow }, self.changed.clone())
            }
            CatalogChange::DropTable { table } => (JobTask::DropTable, vec![table]),
            CatalogChange::DropIndex { table, index } => (JobTask::DropIndex(index), vec![table]),
            _ => return None,
        };
        Some(JobSpec { task, tables })
    }
}

/// Describes the change for the audit log.
impl fmt::Display for CatalogChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deploy(Deployment { alias, component, canary: None, .. }) => {
                write!(f, "alias {alias} points to sha256:{component}")
            }
            Self::Deploy(Deployment { alias, component, canary: Some(percent), .. }) => {
                write!(f, "alias {alias} sends {percent}% to sha256:{component}")
            }
            Self::EndCanary { alias, .. } => write!(f, "alias {alias} has no canary"),
            Self::RemoveAlias { alias, .. } => write!(f, "alias {alias} removed"),
            Self::LimitFuel { alias, limit: Some(limit) } => {
                write!(f, "alias {alias} has a fuel limit of {}", limit.get())
            }
            Self::LimitFuel { alias, limit: None } => {
                write!(f, "alias {alias} has the default fuel limit")
            }
            Self::SetQuota { prefix, limit: Some(QuotaLimit { keys, bytes }) } => {
                write!(f, "quota {prefix}: {} keys, {} bytes", or_any(*keys), or_any(*bytes))
            }
            Self::SetQuota { prefix, limit: None } => write!(f, "quota {prefix} removed"),
            Self::SetRetention(Retention { ms, bytes }) => {
                write!(f, "retention {ms} ms, {bytes} bytes")
            }
            Self::SwitchProfile(profile) => write!(f, "functions run with {profile}"),
            Self::DropTable { table } => write!(f, "table {table} dropped"),
            Self::DropIndex { table, index } => write!(f, "index {index} of {table} dropped"),
            Self::RegisterTable { table, .. } => write!(f, "table {table} imported"),
            Self::RepairTable { table } => write!(f, "schema of table {table} installed again"),
        }
    }
}

fn or_any(limit: Option<u64>) -> String {
    limit.map_or("any".into(), |limit| limit.to_string())
}
