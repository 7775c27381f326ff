//! Handles that group the operations other than data access.
//!
//! Each feature module adds its own methods to these handles.

use crate::client::Client;

/// The handle for lease operations.
///
/// Created by [`Client::leases`]. See [`crate::Error`] for the errors common to all requests.
#[derive(Clone, Copy, Debug)]
pub struct Leases<'a> {
    pub(crate) client: &'a Client,
}

/// The handle for function management: uploads, aliases, schedules and logs.
///
/// Created by [`Client::functions`]. See [`crate::Error`] for the errors common to all requests.
#[derive(Clone, Copy, Debug)]
pub struct Functions<'a> {
    pub(crate) client: &'a Client,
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
        Functions { client: self }
    }

    /// Returns the handle for cluster administration.
    pub fn admin(&self) -> Admin<'_> {
        Admin { client: self }
    }
}
