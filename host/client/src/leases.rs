//! Leases, whose attached keys are deleted together when no client renews the lease.

use std::time::Duration;

use aspen_core::ids::{LeaseId, Revision, ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::placement::tag_hash;
use aspen_core::state::LeaseImage;
use aspen_core::transaction::{Expiry, Operation, OperationResult, Transact};
use aspen_protocol::{LeaseFilter, LeaseInfo, request};

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::Error;
use crate::handles::Leases;

/// Maximum number of moved leases whose shards a client remembers.
const MOVED_LEASES_MAX: usize = 65_536;

/// A lease on one shard. Only keys on that shard can be attached to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The shard that granted the lease. A reshard may move it.
    pub shard: ShardId,
    /// The lease id, which includes the shard, for example `7:2`.
    pub id: LeaseId,
}

/// Converts a lease to an expiry, so that a key can be attached to the lease:
/// `client.put_expiring(key, value, lease.into())`.
impl From<Lease> for Expiry {
    fn from(lease: Lease) -> Expiry {
        Expiry::Lease(lease.id)
    }
}

/// Returns an expiry with this TTL, at millisecond resolution.
pub fn ttl(ttl: Duration) -> Expiry {
    Expiry::After(millis(ttl))
}

fn millis(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)
}

fn grant_near(key: &Key, ttl: Duration) -> Operation {
    Operation::Grant { ttl_ms: millis(ttl), anchor: Some(tag_hash(key.as_bytes())) }
}

fn granted(result: OperationResult) -> Result<Lease, Error> {
    match result {
        OperationResult::Granted { lease } => {
            Ok(Lease { shard: lease.shard().unwrap_or_default(), id: lease })
        }
        _ => Err(Error::bad_outcome()),
    }
}

impl Leases<'_> {
    /// Grants a lease on the shard that owns the key `near`. That key need not exist. The lease
    /// expires `ttl` (1 ms to ten years) after it was granted or last renewed, and its keys are
    /// then deleted.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// let lease = client.leases().grant("workers/7", Duration::from_secs(10)).await?;
    /// client.put_expiring("workers/7", "10.0.0.7", lease.into()).await?;
    /// client.leases().keep_alive(lease).await?; // Renew within 10 s, or the key is deleted.
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `InvalidArgument` if the TTL is out of range.
    pub async fn grant(self, near: impl AsRef<[u8]>, ttl: Duration) -> Result<Lease, Error> {
        let grant = grant_near(&to_key(near)?, ttl);
        granted(self.lease_operation(grant).await?)
    }

    /// Like [`Self::grant`], for the `owner` key of a consumer. The transaction names that key, so
    /// that the space alarm does not refuse it.
    pub(crate) async fn grant_to_consumer(
        self,
        owner: &Key,
        ttl: Duration,
    ) -> Result<Lease, Error> {
        let then = vec![Operation::Get(owner.clone()), grant_near(owner, ttl)];
        let mut commit = self.client.commit(Transact { then, ..Transact::default() }).await?;
        granted(commit.results.pop().ok_or_else(Error::bad_outcome)?)
    }

    /// Renews a lease for its full TTL. Returns the entry time at which it will expire.
    ///
    /// # Errors
    /// `NotFound` if the lease has expired or was revoked.
    pub async fn keep_alive(self, lease: Lease) -> Result<Timestamp, Error> {
        match self.lease_operation(Operation::KeepAlive(lease.id)).await? {
            OperationResult::KeptAlive { due } => Ok(due),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Revokes a lease and deletes its keys. Returns the number of keys deleted.
    ///
    /// # Errors
    /// `NotFound` if the lease has expired or was revoked.
    pub async fn revoke(self, lease: Lease) -> Result<u64, Error> {
        match self.lease_operation(Operation::Revoke(lease.id)).await? {
            OperationResult::Revoked { keys } => Ok(keys),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Returns a lease's remaining time and keys, or `None` if it no longer exists.
    pub async fn get(self, lease: Lease) -> Result<Option<LeaseInfo>, Error> {
        let lease = lease.id;
        self.client
            .rerouting(|client| async move {
                let get = || {
                    let shard = client.lease_shard(lease).unwrap_or_default();
                    client.send(shard, request::Lease { shard, lease })
                };
                match get().await? {
                    None if client.find_lease(lease).await? => get().await,
                    info => Ok(info),
                }
            })
            .await
    }

    /// Returns the lease or TTL of a key, with its remaining time. Returns `None` if the key does
    /// not exist or does not expire.
    pub async fn of_key(self, key: impl AsRef<[u8]>) -> Result<Option<LeaseInfo>, Error> {
        let key = &to_key(key)?;
        self.client
            .rerouting(|client| async move {
                let shard = client.router().shard(key.as_bytes());
                client.send(shard, request::LeaseOfKey { shard, key: key.clone() }).await
            })
            .await
    }

    /// Returns a shard's leases with ids above `after`, including those that implement TTLs, and a
    /// timestamp no earlier than any commit that preceded this call.
    pub async fn list(
        self,
        shard: ShardId,
        after: LeaseId,
    ) -> Result<(Timestamp, Vec<LeaseImage>), Error> {
        self.list_filtered(shard, after, LeaseFilter::All).await
    }

    /// Returns a shard's leases that have no keys, for a backup.
    #[doc(hidden)]
    pub async fn without_keys(self, shard: ShardId) -> Result<Vec<LeaseImage>, Error> {
        Ok(self.list_filtered(shard, LeaseId::NONE, LeaseFilter::WithoutKeys).await?.1)
    }

    async fn list_filtered(
        self,
        shard: ShardId,
        mut after: LeaseId,
        filter: LeaseFilter,
    ) -> Result<(Timestamp, Vec<LeaseImage>), Error> {
        let mut all = vec![];
        loop {
            let request = request::Leases { shard, after, filter };
            let page = self.client.send(shard, request).await?;
            after = page.leases.last().map_or(after, |last| last.lease);
            all.extend(page.leases);
            if !page.more {
                return Ok((page.time, all));
            }
        }
    }

    /// Returns the highest revision and the highest lease number of all shards, for a backup.
    #[doc(hidden)]
    pub async fn last_issued(self) -> Result<(Revision, LeaseId), Error> {
        // No lease follows this ID, so the pages are empty.
        let after = LeaseId::new(u64::MAX);
        let pages = self
            .client
            .read_all_shards(|shard| request::Leases { shard, after, filter: LeaseFilter::All })
            .await?;
        let revision = pages.iter().map(|(_, page)| page.revision).max();
        let lease = pages.iter().map(|(_, page)| page.last_lease).max();
        Ok((revision.unwrap_or_default(), lease.unwrap_or_default()))
    }

    async fn lease_operation(self, operation: Operation) -> Result<OperationResult, Error> {
        let transact = Transact { then: vec![operation], ..Transact::default() };
        self.client.commit(transact).await?.results.pop().ok_or_else(Error::bad_outcome)
    }
}

impl Client {
    /// Returns the shard that probably has a lease.
    pub(crate) fn lease_shard(&self, lease: LeaseId) -> Option<ShardId> {
        let shard = self.moved_leases().get(&lease).copied().or(lease.shard())?;
        Some(if self.router().has(shard) { shard } else { ShardId::new(0) })
    }

    /// Looks for a lease that is not on its probable shard. Returns true if that shard has changed.
    pub(crate) async fn find_lease(&self, lease: LeaseId) -> Result<bool, Error> {
        if self.router().only().is_some() {
            return Ok(false);
        }
        let all = self.read_all_shards(|shard| request::Lease { shard, lease }).await?;
        let found = all.into_iter().find_map(|(shard, info)| info.map(|_| shard));
        let mut moved = self.moved_leases();
        if moved.len() >= MOVED_LEASES_MAX {
            moved.pop_first();
        }
        let was_cached = moved.remove(&lease).is_some();
        moved.extend(found.map(|shard| (lease, shard)));
        Ok(found.is_some() || was_cached)
    }
}
