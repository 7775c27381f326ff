//! [`CatalogContext`]: what the checks of a change need. [`CheckError`]: how they fail.

use std::sync::Arc;

use aspen_client::{Client, Error};
use aspen_core::access::Permission;
use aspen_core::function::Manifest;
use aspen_core::ids::ComponentHash;
use aspen_core::refusal::Refusal;
use aspen_core::view::HostError;
use aspen_net::BoxFuture;
use aspen_protocol::ErrorReply;
use aspen_tables::{TableError, TableErrorKind};

use crate::access::AccessControl;
use crate::functions::{ManifestCache, manifest};
use crate::replica::{Replica, failed};
use crate::replication::LocalNode;

/// Creates a client with the node's own key. It does not keep the node alive.
pub type Connector = Box<dyn Fn() -> BoxFuture<Result<Client, Error>> + Send + Sync>;

/// The parts of a node that check changes of the catalog, and run its jobs.
pub struct CatalogContext {
    pub node: Arc<LocalNode>,
    pub access: Arc<AccessControl>,
    pub manifests: ManifestCache,
    /// For reading the timers and rows of all shards.
    pub connect: Connector,
}

/// Why a change of the catalog has not passed its checks.
#[derive(Clone, Debug)]
pub enum CheckError {
    /// The state of the cluster does not allow the change. This is the request's outcome.
    Refused(Refusal),
    /// The request is invalid or unauthorized, or the checks could not be completed.
    Failed(ErrorReply),
}

impl CatalogContext {
    /// Returns the functions and tables of a component that `replica` stores.
    pub async fn manifest(
        &self,
        replica: &Replica,
        component: ComponentHash,
    ) -> Result<Manifest, ErrorReply> {
        manifest(&self.node, &self.manifests, replica, component).await
    }
}

impl CheckError {
    pub fn objection(reason: impl Into<String>) -> Self {
        Self::Refused(Refusal::Objection { reason: reason.into() })
    }
}

impl From<Refusal> for CheckError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<ErrorReply> for CheckError {
    fn from(error: ErrorReply) -> Self {
        Self::Failed(error)
    }
}

impl From<HostError> for CheckError {
    fn from(error: HostError) -> Self {
        Self::Failed(failed(error))
    }
}

/// The client lacks this permission.
impl From<Permission> for CheckError {
    fn from(needs: Permission) -> Self {
        Self::Failed(ErrorReply::Denied { needs })
    }
}

impl From<TableError> for CheckError {
    fn from(error: TableError) -> Self {
        let reason = error.to_string();
        match error.kind() {
            TableErrorKind::Invalid => Self::Failed(ErrorReply::Invalid { reason }),
            _ => Self::objection(reason),
        }
    }
}

/// The node's own client has failed to read another shard.
impl From<Error> for CheckError {
    fn from(error: Error) -> Self {
        Self::Failed(ErrorReply::Unavailable {
            reason: format!("cannot check the change: {error}"),
        })
    }
}

impl From<CheckError> for Error {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Refused(refusal) => refusal.into(),
            CheckError::Failed(error) => error.into(),
        }
    }
}
