//! Handles that group the operations other than data access.
//!
//! Each feature module adds its own methods to these handles.

use std::fmt;

use aspen_core::ids::ShardId;
use aspen_core::state::{Allow, Job};
use aspen_tables::evolve::Change;
use aspen_tables::schema::Schema;

use crate::client::Client;

/// The handle for lease operations.
///
/// Created by [`Client::leases`]. See [`crate::Error`] for the errors common to all requests.
#[derive(Clone, Copy, Debug)]
pub struct Leases<'a> {
    pub(crate) client: &'a Client,
}

/// The handle for function management: uploads, aliases and logs.
///
/// Created by [`Client::functions`]. See [`crate::Error`] for the errors common to all requests.
#[derive(Clone, Copy, Debug)]
pub struct Functions<'a> {
    pub(crate) client: &'a Client,
    /// Has the observer of deployments.
    pub(crate) tables: Tables<'a>,
    pub(crate) allow: Allow,
}

/// The handle for timers. Managing a component's timers requires the `deploy` permission.
///
/// Created by [`Client::timers`]. See [`crate::Error`] for the errors common to all requests.
#[derive(Clone, Copy, Debug)]
pub struct Timers<'a> {
    pub(crate) client: &'a Client,
}

/// The handle for tables.
///
/// Created by [`Client::tables`]. See [`crate::Error`] for the errors common to all requests.
#[derive(Clone, Copy)]
pub struct Tables<'a> {
    pub(crate) client: &'a Client,
    pub(crate) observer: Option<&'a SchemaObserver<'a>>,
    pub(crate) declared: Option<&'a Schema>,
}

/// A callback for the progress of schema changes and checks.
pub type SchemaObserver<'a> = dyn Fn(SchemaEvent<'_>) + Sync + 'a;

/// The progress of a schema change or a check.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum SchemaEvent<'a> {
    /// A line of the plan. All lines are reported before anything changes.
    Planned { table: &'a str, change: &'a Change },
    /// The state of a job that the client is waiting for.
    Job(&'a Job),
    /// The change is committed, and the client is waiting for these shards to install it.
    Installing(&'a [ShardId]),
    /// A check has read this many keys.
    Checked { table: &'a str, keys: u64 },
}

impl<'a> Tables<'a> {
    /// Reports progress to `observer`.
    #[must_use]
    pub fn observed(self, observer: &'a SchemaObserver<'a>) -> Self {
        Self { observer: Some(observer), ..self }
    }

    /// Reads rows as code that declares `schema` sees them: other fields are omitted, and fields
    /// that the table lacks have their defaults. A row of another version, or with a field of
    /// another type, is a `FailedPrecondition` error.
    #[must_use]
    pub fn declared(self, schema: &'a Schema) -> Self {
        Self { declared: Some(schema), ..self }
    }

    /// Returns the client that this handle belongs to.
    #[doc(hidden)]
    pub fn client(self) -> &'a Client {
        self.client
    }

    pub(crate) fn notify(self, event: SchemaEvent<'_>) {
        if let Some(observer) = self.observer {
            observer(event);
        }
    }
}

impl fmt::Debug for Tables<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tables").field("client", self.client).finish_non_exhaustive()
    }
}

impl<'a> Functions<'a> {
    /// Reports the schema changes and the progress of deployments to `observer`.
    #[must_use]
    pub fn observed(self, observer: &'a SchemaObserver<'a>) -> Self {
        Self { tables: self.tables.observed(observer), ..self }
    }

    /// Confirms effects that would otherwise prevent a deployment.
    #[must_use]
    pub fn allowing(self, allow: Allow) -> Self {
        Self { allow, ..self }
    }
}

/// The handle for cluster administration: membership, access control, quotas and health.
///
/// Created by [`Client::admin`]. See [`crate::Error`] for the errors common to all requests.
#[derive(Clone, Copy, Debug)]
pub struct Admin<'a> {
    pub(crate) client: &'a Client,
}

impl Client {
    /// Returns the handle for lease operations.
    pub fn leases(&self) -> Leases<'_> {
        Leases { client: self }
    }

    /// Returns the handle for function management.
    pub fn functions(&self) -> Functions<'_> {
        Functions { client: self, tables: self.tables(), allow: Allow::default() }
    }

    /// Returns the handle for timers.
    pub fn timers(&self) -> Timers<'_> {
        Timers { client: self }
    }

    /// Returns the handle for tables.
    pub fn tables(&self) -> Tables<'_> {
        Tables { client: self, observer: None, declared: None }
    }

    /// Returns the handle for cluster administration.
    pub fn admin(&self) -> Admin<'_> {
        Admin { client: self }
    }
}
