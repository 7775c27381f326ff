//! The access list: which clients may do what. Also budgets of prefixes, signatures and the audit log.
//!
//! Promises that a change which was answered is in force on every node that serves clients. Leaves out the rules
//! (`aspen_core::access`).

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

/// The time that a node may take to change the list: it waits for nodes that are cut off.
const CHANGE_TAKES: Duration = Duration::from_secs(20);

impl Client {
    /// Returns the access policy, as a backup holds it. Needs the permission `backup`.
    pub async fn policy(&self) -> Result<Policy, RequestError> {
        match self.link().ask_any_at_length(Duration::ZERO, &Request::Policy).await? {
            Response::Policy(policy) => Ok(*policy),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Returns the access list and its epoch; a client that is no administrator gets its own part. Epoch 0: there is no
    /// list yet, and every ticket of the cluster is an administrator's.
    pub async fn access(&self) -> Result<(u64, AccessList), RequestError> {
        match self.link().ask_any_at_length(Duration::ZERO, &Request::Access).await? {
            Response::Access { epoch, list } => Ok((epoch, *list)),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Returns the use that the clients have made of every node; `Err` for nodes that do not answer.
    pub async fn usage(&self) -> Vec<(PeerAddr, Result<Vec<ClientUsage>, RequestError>)> {
        let usage = |response| match response {
            Response::Usage(usage) => Some(usage),
            _ => None,
        };
        self.ask_every_node(&Request::Usage, usage).await
    }

    /// Returns the shared resources that each owner holds on each shard, in order of shards. Needs
    /// the permission `admin`.
    pub async fn holdings(&self) -> Result<Vec<Vec<(Owner, Holdings)>>, RequestError> {
        let of_shard = async |shard| match self.ask(shard, &Request::Holdings { shard }).await? {
            Response::Holdings(holdings) => Ok(holdings),
            _ => ProtocolSnafu.fail(),
        };
        self.ask_all_shards(of_shard).await
    }

    /// Ends the sessions, read views, schedules and unfinished uploads of a principal, one shard
    /// after the other. With `leases` it also ends the principal's leases and times to live, which
    /// deletes their keys. Needs the permission `admin`.
    pub async fn release(&self, owner: Owner, leases: bool) -> Result<(), WriteError> {
        let command = Command::Release { owner, leases };
        self.on_each_shard(|shard| self.must_propose(shard, &command)).await.map(drop)
    }

    /// Bounds the units of work that each node does in a second for the keys of a prefix; `None` removes the bound. A
    /// request is a unit, and so are 4 KiB in either direction and a million fuel.
    pub async fn set_budget(
        &self,
        prefix: &Pattern,
        units: Option<NonZeroU32>,
    ) -> Result<(), RequestError> {
        let request = Request::SetBudget { prefix: prefix.to_prefix(), units };
        self.link().ask_any_at_length(Duration::ZERO, &request).await.map(drop)
    }

    /// Returns the budgets of prefixes with their use on every node; `Err` for nodes that do not answer.
    pub async fn budgets(&self) -> Vec<(PeerAddr, Result<Vec<BudgetUsage>, RequestError>)> {
        let budgets = |response| match response {
            Response::Budgets(budgets) => Some(budgets),
            _ => None,
        };
        self.ask_every_node(&Request::Budgets, budgets).await
    }

    /// Returns the next events of a kind from the audit log, up to 1,000: those with a higher number than `after`.
    /// Numbers begin at 1 and have no gaps, so a gap shows events that are not kept any more.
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

    /// Gives the cluster a publisher's signature, so that a name which demands one takes the component.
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

    /// Changes the access list. Returns once no node serves a client by the list before; that takes up to 11 s if a node
    /// does not answer. Returns the nodes that did not: they serve no client until they have the new list.
    pub async fn change_access(&self, change: AccessChange) -> Result<Vec<NodeId>, RequestError> {
        let request = Request::ChangeAccess(change);
        match self.link().ask_any_at_length(CHANGE_TAKES, &request).await? {
            Response::AccessChanged { silent, .. } => Ok(silent),
            _ => ProtocolSnafu.fail(),
        }
    }
}
