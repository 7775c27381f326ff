//! [`Sender`]: the client that sent a request, with its permissions.

use aspen_core::access::{Grant, Permission, Tenant};
use aspen_core::ids::{Caller, Owner, RequestId};
use aspen_core::protocol::Command;
use aspen_net::Origin;
use tokio::sync::MutexGuard;

use crate::context::KnownClient;
use crate::cross_shard::Requester;
use crate::peer::Viewer;

/// The client that sent a request.
#[derive(Clone, Copy)]
pub struct Sender<'a> {
    pub origin: Origin,
    pub grant: &'a Grant,
    /// `None` for a node or its operator.
    pub client: Option<&'a KnownClient>,
}

impl<'a> Sender<'a> {
    pub fn caller(&self) -> Caller {
        Caller::new(*self.origin.id.as_bytes())
    }

    pub fn owner(&self) -> Owner {
        self.client.map_or(Owner::ADMIN, |client| client.owner)
    }

    /// Returns the tenant to record in the entry for `command`.
    pub fn tenant(&self, command: &Command) -> Option<Tenant> {
        let owner = Some(self.owner()).filter(|owner| !owner.is_admin())?;
        Some(if command.deploys() { self.grant.deployer(owner) } else { owner.into() })
    }

    pub fn requester(&self, request: RequestId) -> Requester {
        Requester { caller: self.caller(), owner: self.owner(), request }
    }

    pub fn viewer(&self) -> Viewer {
        Viewer { owner: self.owner(), backs_up: self.grant.allows(&Permission::Backup) }
    }

    /// Waits until a tenant has no other upload compiling on this node.
    pub async fn upload_turn(&self) -> Option<MutexGuard<'a, ()>> {
        let tenant = self.client.filter(|client| !client.owner.is_admin())?;
        Some(tenant.account.uploading.lock().await)
    }
}
