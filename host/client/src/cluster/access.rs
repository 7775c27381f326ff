//! Access control (RBAC), prefix budgets, signatures and the audit log.
//!
//! Guarantees that an acknowledged change is in effect on every node that serves clients. Out of
//! scope: the rules (`aspen_core::access`).

use std::num::NonZeroU32;
use std::time::Duration;

use aspen_core::access::{AccessChange, AccessList, AuditEvent, AuditKind, Policy, Signature};
use aspen_core::ids::{NodeId, Owner};
use aspen_core::key::Pattern;
use aspen_core::protocol::{BudgetUsage, ClientUsage, Command, Holdings, Request, Response};
use aspen_net::PeerAddr;

use crate::arguments::to_name;
use crate::client::Client;
use crate::error::*;

/// How long a node may take to change the list, since it waits for partitioned nodes.
const CHANGE_TAKES: Duration = Duration::from_secs(20);

impl Client {
    /// Returns the access policy as stored in a backup. Requires the `backup` permission.
    pub async fn policy(&self) -> Result<Policy, RequestError> {
        match self.link().ask_any_at_length(Duration::ZERO, &Request::Policy).await? {
            Response::Policy(policy) => Ok(*policy),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Returns the access list and its epoch. Non-administrators see only their own part. Epoch 0
    /// means that there is no list yet and every ticket has administrator access.
    pub async fn access(&self) -> Result<(u64, AccessList), RequestError> {
        match self.link().ask_any_at_length(Duration::ZERO, &Request::Access).await? {
            Response::Access { epoch, list } => Ok((epoch, *list)),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Returns per-client usage for each node, or `Err` if it does not respond.
    pub async fn usage(&self) -> Vec<(PeerAddr, Result<Vec<ClientUsage>, RequestError>)> {
        let usage = |response| match response {
            Response::Usage(usage) => Some(usage),
            _ => None,
        };
        self.ask_every_node(&Request::Usage, usage).await
    }

    /// Returns the shared resources held by each owner, in shard order. Requires the `admin`
    /// permission.
    pub async fn holdings(&self) -> Result<Vec<Vec<(Owner, Holdings)>>, RequestError> {
        let of_shard = async |shard| match self.ask(shard, &Request::Holdings { shard }).await? {
            Response::Holdings(holdings) => Ok(holdings),
            _ => ProtocolSnafu.fail(),
        };
        self.ask_all_shards(of_shard).await
    }

    /// Releases a principal's sessions, read views, schedules and unfinished uploads, shard by
    /// shard. With `leases`, also revokes its leases and TTLs, which deletes their keys. Requires
    /// the `admin` permission.
    pub async fn release(&self, owner: Owner, leases: bool) -> Result<(), WriteError> {
        let command = Command::Release { owner, leases };
        self.on_each_shard(|shard| self.must_propose(shard, &command)).await.map(drop)
    }

    /// Limits the work units per second that each node spends on a prefix; `None` removes the
    /// limit. One unit is a request, 4 KiB in either direction, or a million fuel.
    pub async fn set_budget(
        &self,
        prefix: &Pattern,
        units: Option<NonZeroU32>,
    ) -> Result<(), RequestError> {
        let request = Request::SetBudget { prefix: prefix.to_prefix(), units };
        self.link().ask_any_at_length(Duration::ZERO, &request).await.map(drop)
    }

    /// Returns prefix budgets and their usage for each node, or `Err` if it does not respond.
    pub async fn budgets(&self) -> Vec<(PeerAddr, Result<Vec<BudgetUsage>, RequestError>)> {
        let budgets = |response| match response {
            Response::Budgets(budgets) => Some(budgets),
            _ => None,
        };
        self.ask_every_node(&Request::Budgets, budgets).await
    }

    /// Returns up to 1,000 audit events of one kind with numbers above `after`. Events are numbered
    /// consecutively from 1, so a gap indicates events that are no longer retained.
    pub async fn audit(
        &self,
        kind: AuditKind,
        after: u64,
    ) -> Result<Vec<(u64, AuditEvent)>, RequestError> {
        match self.link().ask_any_at_length(Duration::ZERO, &Request::Audit { kind, after }).await?
        {
            Response::Audit(events) => Ok(events),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Registers a publisher's signature, so that aliases that require one accept the component.
    pub async fn add_signature(
        &self,
        name: &str,
        signature: Signature,
    ) -> Result<(), RequestError> {
        let request =
            Request::AddSignature { name: to_name(name)?, signature: Box::new(signature) };
        match self.link().ask_any_at_length(Duration::ZERO, &request).await? {
            Response::SignatureAdded => Ok(()),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Changes the access list and waits until no node uses the old list, which takes up to 11 s if
    /// a node is unresponsive. Returns the unresponsive nodes; they do not serve clients until they
    /// have the new list.
    pub async fn change_access(&self, change: AccessChange) -> Result<Vec<NodeId>, RequestError> {
        let request = Request::ChangeAccess(change);
        match self.link().ask_any_at_length(CHANGE_TAKES, &request).await? {
            Response::AccessChanged { silent, .. } => Ok(silent),
            _ => ProtocolSnafu.fail(),
        }
    }
}
