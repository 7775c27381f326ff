//! The sender of a request, and the quotas and resources of each tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use aspen_core::access::{Grant, Ledger, Permission, Tenant};
use aspen_core::entry::Command;
use aspen_core::ids::{Caller, LayoutId, Name, Owner, RequestId, ShardId};
use aspen_core::key::Kind;
use aspen_core::state::{Internal, Job, Ownership, Quota, Resident, TimerQueue};
use aspen_core::transaction::Claim;
use aspen_core::two_phase::Requester;
use aspen_core::view::View;
use aspen_net::Origin;
use aspen_protocol::{ErrorReply, Holdings};
use bytes::Bytes;
use tokio::sync::MutexGuard;

use crate::access::usage::KnownClient;
use crate::peer::Viewer;
use crate::replica::failed;
use crate::replication::{LocalNode, synced_leader};

/// Returns the resources held by each owner.
pub async fn holdings(
    node: &LocalNode,
    shard: ShardId,
) -> Result<Vec<(Owner, Holdings)>, ErrorReply> {
    let replica = synced_leader(node, shard).await?;
    let views = replica.views.held();
    let inspect = move |view: &dyn View, resident: &Resident, _| {
        let mut all: BTreeMap<Owner, Holdings> = BTreeMap::new();
        let mut add = |ledger: &Ledger, field: fn(&mut Holdings) -> &mut u64| {
            ledger
                .iter()
                .for_each(|(owner, held)| *field(all.entry(owner).or_default()) = held as u64);
        };
        let (sessions, session_bytes) = resident.sessions.held();
        add(sessions, |it| &mut it.sessions);
        add(session_bytes, |it| &mut it.session_bytes);
        add(resident.leases.held(), |it| &mut it.leases);
        add(&resident.uploads.held(), |it| &mut it.uploads);
        add(resident.locks.prepares(), |it| &mut it.prepares);
        add(&views, |it| &mut it.views);
        for owner in TimerQueue::owners(view)? {
            let used = Internal::usage(view, Kind::Timer, Some(owner))?;
            all.entry(owner).or_default().timers = used.keys;
        }
        for (_, alias) in view.components().aliases()? {
            all.entry(alias.current().owner()).or_default().names += 1;
        }
        for job in Job::all(view)?.iter().filter(|job| job.is_running()) {
            all.entry(job.owner).or_default().jobs += 1;
        }
        Ok(all.into_iter().collect())
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}

/// The client that sent a request.
#[derive(Clone)]
pub struct Sender<'a> {
    pub origin: Origin,
    pub grant: &'a Grant,
    /// The client's permissions and account, or `None` if the sender is a node or its operator.
    pub client: Option<&'a KnownClient>,
    /// The tenant with a budget whose job the request belongs to.
    pub payer: Option<Owner>,
    /// The idempotency key of the request.
    pub claim: Option<Arc<Claim>>,
    /// The layout by which the client routed the request.
    pub layout: LayoutId,
}

impl<'a> Sender<'a> {
    pub fn caller(&self) -> Caller {
        Caller::new(*self.origin.id.as_bytes())
    }

    pub fn owner(&self) -> Owner {
        self.client.map(|client| client.owner).or(self.payer).unwrap_or(Owner::ADMIN)
    }

    /// Returns the tenant to record in the entry for `command`.
    pub fn tenant(&self, command: &Command) -> Option<Tenant> {
        let owner = Some(self.owner()).filter(|owner| !owner.is_admin())?;
        Some(if command.needs_key_permissions() { self.grant.tenant(owner) } else { owner.into() })
    }

    /// Returns the name of the client's principal, if it has one.
    pub fn principal(&self) -> Option<Name> {
        Some(self.client?.principal.get()?.name.clone())
    }

    pub fn requester(&self, request: RequestId) -> Requester {
        let claim = self.claim.as_deref().cloned().map(Box::new);
        Requester { caller: self.caller(), request: Some(request), claim }
    }

    /// Returns the client's key if it is not an administrator and therefore needs an invitation to
    /// add a node.
    pub fn invited(&self) -> Option<Caller> {
        (!self.grant.is_admin()).then(|| self.caller())
    }

    pub fn viewer(&self) -> Viewer {
        Viewer { owner: self.owner(), backs_up: self.grant.allows(&Permission::Backup) }
    }

    /// Waits until a tenant has no other upload compiling on this node.
    pub async fn lock_uploads(&self) -> Option<MutexGuard<'a, ()>> {
        let tenant = self.client.filter(|client| !client.owner.is_admin())?;
        Some(tenant.account.uploading.lock().await)
    }
}

/// Returns the quotas of a shard.
pub async fn quotas(node: &LocalNode, shard: ShardId) -> Result<Vec<Quota>, ErrorReply> {
    let replica = synced_leader(node, shard).await?;
    let all = replica.reader.inspect(move |_, resident, header| {
        // Every shard has all quotas, including those on the tags of other shards.
        let own = Ownership { router: header.router, shard };
        let mut quotas = vec![];
        for quota in resident.quotas.iter().filter(|it| own.overlaps(&it.prefix.prefix_range())) {
            // A cursor is a key, which the client may not be allowed to see.
            let cursor = quota.cursor.as_ref().map(|_| Bytes::new());
            quotas.push(Quota { cursor, next: None, ..quota.clone() });
        }
        Ok(quotas)
    });
    all.await.map_err(failed)
}
