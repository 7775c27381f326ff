//! Leases: keys that are removed together when no client keeps the lease alive.
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! let lease = client.grant_lease("workers/7", Duration::from_secs(10)).await?;
//! client.put_expiring("workers/7", "10.0.0.7", lease.into()).await?;
//! client.keep_alive(lease).await?; // within every 10 s, or the key is removed
//! client.put_expiring("code/1234", "ada", aspen_client::after(Duration::from_secs(300))).await?;
//! # Ok(()) }
//! ```

use std::time::Duration;

use aspen_core::ids::{LeaseId, ShardId, Timestamp};
use aspen_core::protocol::{LeaseInfo, Request, Response};
use aspen_core::state::LeaseImage;
use aspen_core::transaction::{Expiry, Operation, OperationResult, Transact};
use snafu::OptionExt;

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::*;

/// A lease on one shard. Only keys on that shard can be attached to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub shard: ShardId,
    /// The lease id, which includes the shard: `7:2`.
    pub id: LeaseId,
}

/// Attaches a key: `client.put_expiring(key, value, lease.into())`.
impl From<Lease> for Expiry {
    fn from(lease: Lease) -> Expiry {
        Expiry::Lease(lease.id)
    }
}

/// Returns an expiry with this TTL, at millisecond resolution.
pub fn after(ttl: Duration) -> Expiry {
    Expiry::After(millis(ttl))
}

fn millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
}

impl Client {
    /// Grants a lease on the shard that owns `near`, which need not exist. The lease expires `ttl`
    /// (1 ms to ten years) after it was granted or last renewed, and its keys are then deleted.
    pub async fn grant_lease(
        &self,
        near: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Lease, WriteError> {
        let shard = self.router().shard(to_key(near)?.as_bytes());
        let grant = Operation::GrantNamed { ttl_ms: millis(ttl) };
        match self.lease_operation(shard, grant).await? {
            OperationResult::Granted { lease } => Ok(Lease { shard, id: lease }),
            _ => Err(RequestError::Protocol.into()),
        }
    }

    /// Renews a lease for its full TTL. Returns the entry time at which it will expire.
    pub async fn keep_alive(&self, lease: Lease) -> Result<Timestamp, WriteError> {
        match self.lease_operation(lease.shard, Operation::KeepAlive(lease.id)).await? {
            OperationResult::KeptAlive { due } => Ok(due),
            _ => Err(RequestError::Protocol.into()),
        }
    }

    /// Revokes a lease and deletes its keys. Returns the number of keys deleted.
    pub async fn revoke_lease(&self, lease: Lease) -> Result<u64, WriteError> {
        match self.lease_operation(lease.shard, Operation::Revoke(lease.id)).await? {
            OperationResult::Revoked { keys } => Ok(keys),
            _ => Err(RequestError::Protocol.into()),
        }
    }

    /// Returns a lease's remaining time and keys, or `None` if it no longer exists.
    pub async fn lease(&self, lease: Lease) -> Result<Option<LeaseInfo>, RequestError> {
        let request = Request::Lease { shard: lease.shard, lease: lease.id };
        match self.ask(lease.shard, &request).await? {
            Response::Lease(info) => Ok(info),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Returns a shard's leases with ids above `after`, including those that back TTLs, and a
    /// timestamp no earlier than any commit that preceded this call.
    pub async fn leases(
        &self,
        shard: ShardId,
        mut after: LeaseId,
    ) -> Result<(Timestamp, Vec<LeaseImage>), RequestError> {
        let mut all = vec![];
        loop {
            let request = Request::Leases { shard, after };
            let Response::Leases(page) = self.ask(shard, &request).await? else {
                return ProtocolSnafu.fail();
            };
            after = page.leases.last().map_or(after, |last| last.lease);
            all.extend(page.leases);
            if !page.more {
                return Ok((page.time, all));
            }
        }
    }

    async fn lease_operation(
        &self,
        shard: ShardId,
        operation: Operation,
    ) -> Result<OperationResult, WriteError> {
        let transact = Transact { then: vec![operation], ..Transact::default() };
        let mut committed = self.write_to(shard, transact).await?;
        Ok(committed.results.pop().context(ProtocolSnafu)?)
    }
}
