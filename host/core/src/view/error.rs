//! [`HostError`]: a failure local to this machine.
//!
//! Such a failure stops the replica, which would otherwise diverge from its peers.

use snafu::Snafu;

/// A local failure, such as a disk error, a corrupt file or a host bug. Never caused by a guest.
#[derive(Debug, Snafu)]
#[snafu(display("{what} failed"))]
pub struct HostError {
    /// The step that failed.
    pub what: &'static str,
    source: Box<dyn std::error::Error + Send + Sync>,
}

impl HostError {
    /// Creates an error from the step that failed and its underlying cause.
    pub fn new(
        what: &'static str,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self { what, source: source.into() }
    }
}
