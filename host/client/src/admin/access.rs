//! Access control (RBAC), prefix budgets, signatures and the audit log.
//!
//! Guarantees that an acknowledged change is in effect on every node that serves clients. Out of
//! scope: the rules (`aspen_core::access`).

use std::num::NonZeroU32;
use std::time::Duration;

use aspen_core::access::{AccessChange, AccessList, AuditEvent, AuditKind, Policy, Signature};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{NodeId, Owner};
use aspen_core::key::Pattern;
use aspen_net::PeerAddr;
use aspen_protocol::{BudgetUsage, ClientUsage, Holdings, request};

use crate::arguments::to_name;
use crate::client::Client;
use crate::error::Error;
use crate::handles::Admin;

/// Timeout for an access list change. It allows time for the node to wait for partitioned peers.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

impl Admin<'_> {
    /// Returns the access policy as stored in a backup. Requires the `backup` permission.
    pub async fn policy(self) -> Result<Policy, Error> {
        let policy = self.client.link().send_to_any(Duration::ZERO, request::Policy).await?;
        Ok(*policy)
    }

    /// Returns the access list and its epoch. Non-administrators see only the entries that apply to
    /// them. Epoch 0 means that there is no list yet and every ticket has administrator access.
    pub async fn access(self) -> Result<(u64, AccessList), Error> {
        let (epoch, list) = self.client.link().send_to_any(Duration::ZERO, request::Access).await?;
        Ok((epoch, *list))
    }

    /// Returns per-client usage for each node, or `Err` for a node that does not respond.
    pub async fn usage(self) -> Vec<(PeerAddr, Result<Vec<ClientUsage>, Error>)> {
        self.send_to_all_nodes(request::Usage).await
    }

    /// Returns the shared resources held by each owner, in shard order. Requires the `admin`
    /// permission.
    pub async fn holdings(self) -> Result<Vec<Vec<(Owner, Holdings)>>, Error> {
        let all = self.client.read_all_shards(|shard| request::Holdings { shard }).await?;
        Ok(all.into_iter().map(|(_, holdings)| holdings).collect())
    }

    /// Releases a principal's sessions, read views, timers and unfinished uploads, shard by
    /// shard. If `leases` is true, also revokes the principal's leases and TTLs, which deletes
    /// their keys. Requires the `admin` permission.
    ///
    /// # Errors
    /// `OutcomeUnknown` if some shards may have been updated; repeat the request to update the
    /// remaining shards.
    pub async fn release(self, owner: Owner, leases: bool) -> Result<(), Error> {
        let command = &Command::Release { owner, leases };
        let release = |client: Client, shard| async move {
            // Each entry deletes a bounded number of timers.
            let unfinished = Outcome::Released { more: true };
            while client.must_propose(shard, command).await? == unfinished {}
            Ok(())
        };
        self.client.update_all_shards(release).await.map(drop)
    }

    /// Limits the work units per second that each node spends on a prefix; `None` removes the
    /// limit. One unit is one request, 4 KiB sent or received, or one million fuel.
    pub async fn set_budget(
        self,
        prefix: &Pattern,
        units: Option<NonZeroU32>,
    ) -> Result<(), Error> {
        let request = request::SetBudget { prefix: prefix.to_prefix(), units };
        self.client
            .link()
            .send_to_any(Duration::ZERO, request)
            .await
            .map_err(Error::in_write)
            .map(drop)
    }

    /// Returns prefix budgets and their usage for each node, or `Err` for a node that does not
    /// respond.
    pub async fn budgets(self) -> Vec<(PeerAddr, Result<Vec<BudgetUsage>, Error>)> {
        self.send_to_all_nodes(request::Budgets).await
    }

    /// Returns up to 1,000 audit events of one kind whose numbers are greater than `after`. Events
    /// are numbered consecutively from 1, so a gap indicates events that are no longer retained.
    pub async fn audit(self, kind: AuditKind, after: u64) -> Result<Vec<(u64, AuditEvent)>, Error> {
        self.client.link().send_to_any(Duration::ZERO, request::Audit { kind, after }).await
    }

    /// Registers a publisher's signature for a component, so that the component can be assigned to
    /// an alias that requires a signature.
    pub async fn add_signature(self, name: &str, signature: Signature) -> Result<(), Error> {
        let request =
            request::AddSignature { name: to_name(name)?, signature: Box::new(signature) };
        self.client.link().send_to_any(Duration::ZERO, request).await.map_err(Error::in_write)
    }

    /// Changes the access list and waits until no node uses the old list, which takes up to 11 s if
    /// a node is unresponsive. Returns the unresponsive nodes; they do not serve clients until they
    /// have the new list.
    ///
    /// # Errors
    /// `NotFound` for an unknown role or principal; `FailedPrecondition` if the change is not
    /// allowed.
    pub async fn change_access(self, change: AccessChange) -> Result<Vec<NodeId>, Error> {
        let (_, unresponsive) = self
            .client
            .link()
            .send_to_any(CHANGE_TIMEOUT, change)
            .await
            .map_err(Error::in_reconfiguration)?;
        Ok(unresponsive)
    }
}
