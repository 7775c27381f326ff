//! The permissions of clients by key: this node's copy of the access list.
//!
//! ```text
//! epoch 0   the directory's keys, all administrators   until the list is first changed
//! epoch 1   the principals in the list                 the directory's keys no longer apply
//! ```
//!
//! Guarantees that the epoch only increases, that a client is disconnected when its permissions
//! change, and that the node knows when the last request using the old permissions finishes. Out of
//! scope: freshness requirements (`check.rs`).

use std::collections::BTreeMap;
use std::future::pending;
use std::num::NonZeroU32;
use std::sync::{Arc, Weak};

use aspen_core::access::{AccessList, Principal};
use aspen_core::ids::{Caller, CallerPrincipal, Name, Owner};
use aspen_core::sync::Mutex;
use aspen_net::PeerId;
use aspen_protocol::ClientUsage;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::access::usage::{Account, KnownClient};
use crate::limits::ACCESS_AGE_MAX;

/// The permissions of clients.
pub struct Grants {
    held: watch::Sender<HeldGrants>,
    /// Permissions that have been replaced but may still be in use by in-flight requests.
    replaced: Mutex<Vec<Weak<KnownClient>>>,
    /// The last time this copy was known to be current.
    as_of: Mutex<Option<Instant>>,
    /// Held while refreshing the copy. Contains the time of the last failed refresh.
    pub renewing: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Default)]
struct HeldGrants {
    epoch: u64,
    by_key: BTreeMap<PeerId, Arc<KnownClient>>,
    list: AccessList,
}

impl Grants {
    /// Creates the grants used before a list exists: `clients` have full access.
    pub fn new(clients: impl IntoIterator<Item = PeerId>) -> Grants {
        let by_key = clients.into_iter();
        let by_key = by_key.map(|key| (key, Arc::new(KnownClient::initial_admin()))).collect();
        let held = watch::Sender::new(HeldGrants { epoch: 0, by_key, list: AccessList::default() });
        Grants {
            held,
            replaced: Mutex::default(),
            as_of: Mutex::default(),
            renewing: Default::default(),
        }
    }

    /// Returns the epoch of the list.
    pub fn epoch(&self) -> u64 {
        self.held.borrow().epoch
    }

    /// Returns the permissions of a key, if the list has the key.
    pub fn find(&self, key: PeerId) -> Option<Arc<KnownClient>> {
        self.held.borrow().by_key.get(&key).cloned()
    }

    /// Returns the owner that is charged for the resources used by an admitted key.
    pub fn owner(&self, key: PeerId) -> Owner {
        self.held.borrow().by_key.get(&key).map_or(Owner::ADMIN, |client| client.owner)
    }

    /// Returns a principal's current key and permissions.
    pub fn find_named(&self, name: &Name) -> Option<Arc<KnownClient>> {
        let held = self.held.borrow();
        held.by_key.get(&peer(held.list.principals.get(name)?.key)).cloned()
    }

    /// Returns each client's resource usage on this node.
    pub fn usage(&self) -> Vec<ClientUsage> {
        if self.epoch() > 0 {
            return self.named_usage().into_iter().map(|(_, usage)| usage).collect();
        }
        let held = self.held.borrow();
        held.by_key
            .iter()
            .map(|(key, it)| it.account.counts(Caller::new(*key.as_bytes())))
            .collect()
    }

    /// Returns each principal's resource usage on this node.
    pub fn named_usage(&self) -> Vec<(Name, ClientUsage)> {
        let held = self.held.borrow();
        let counts = |(name, principal): (&Name, &Principal)| {
            let client = held.by_key.get(&peer(principal.key))?;
            Some((name.clone(), client.account.counts(principal.key)))
        };
        held.list.principals.iter().filter_map(counts).collect()
    }

    /// Returns a tenant's account, if it has a budget.
    pub fn budgeted(&self, owner: Owner) -> Option<Arc<Account>> {
        let held = self.held.borrow();
        let account = &held.by_key.values().find(|client| client.owner == owner)?.account;
        account.meter.budget.map(|_| account.clone())
    }

    /// Returns the budgets of the tenants that have one.
    pub fn tenant_budgets(&self) -> BTreeMap<Owner, NonZeroU32> {
        let held = self.held.borrow();
        let tenants = held.by_key.values().filter(|client| !client.owner.is_admin());
        tenants.filter_map(|client| Some((client.owner, client.account.meter.budget?))).collect()
    }

    /// Reads the list.
    pub fn read<T>(&self, read: impl FnOnce(&AccessList) -> T) -> T {
        read(&self.held.borrow().list)
    }

    /// Installs a newer list.
    pub fn set(&self, epoch: u64, list: &AccessList) {
        let mut replaced = self.replaced.lock();
        self.held.send_if_modified(|held| {
            if epoch <= held.epoch {
                return false;
            }
            let mut by_key = BTreeMap::new();
            let mut before = std::mem::take(&mut held.by_key);
            for (name, principal) in &list.principals {
                let named = CallerPrincipal { name: name.clone(), roles: principal.roles.clone() };
                let account = account_of(principal, &before);
                for (key, until) in principal.keys() {
                    let mut grant = list.grant(principal);
                    grant.until = until;
                    // The first access list assigns names to the initial clients without
                    // disconnecting them.
                    let is_same = |client: &KnownClient| {
                        client.grant == grant
                            && client.principal.get().is_none_or(|it| *it == named)
                    };
                    let client = match before.remove(&peer(key)) {
                        Some(same) if is_same(&same) => same,
                        other => {
                            replaced.extend(other.as_ref().map(Arc::downgrade));
                            let owner =
                                if grant.is_admin() { Owner::ADMIN } else { Owner::of(name) };
                            let principal = Default::default();
                            let account = account.clone();
                            Arc::new(KnownClient { grant, owner, principal, account })
                        }
                    };
                    client.principal.get_or_init(|| named.clone());
                    by_key.insert(peer(key), client);
                }
            }
            replaced.extend(before.values().map(Arc::downgrade));
            *held = HeldGrants { epoch, by_key, list: list.clone() };
            true
        });
        replaced.retain(|grant| grant.strong_count() > 0);
    }

    /// Waits until a key's permissions are changed or revoked.
    pub async fn changed(&self, key: PeerId) {
        let mut changes = self.held.subscribe();
        let Some(before) = self.find(key).map(|grant| Arc::downgrade(&grant)) else { return };
        while changes.changed().await.is_ok() {
            let now = self.find(key).map(|grant| Arc::downgrade(&grant));
            if !now.is_some_and(|now| now.ptr_eq(&before)) {
                return;
            }
        }
        pending().await
    }

    /// Returns true if this copy is at `epoch` or later and no request still uses older
    /// permissions.
    pub fn are_settled(&self, epoch: u64) -> bool {
        let mut replaced = self.replaced.lock();
        replaced.retain(|grant| grant.strong_count() > 0);
        self.epoch() >= epoch && replaced.is_empty()
    }

    /// Returns true if this copy can be trusted, meaning that it was confirmed current within
    /// [`ACCESS_AGE_MAX`]. A confirmation that the cluster has no list does not expire.
    pub fn are_known(&self) -> bool {
        let as_of = *self.as_of.lock();
        as_of.is_some_and(|as_of| self.epoch() == 0 || as_of.elapsed() < ACCESS_AGE_MAX)
    }

    /// Records that the copy was current at `as_of`.
    pub fn mark_current(&self, as_of: Instant) {
        *self.as_of.lock() = Some(as_of);
    }
}

/// Returns a principal's existing account, or a new one if its budget has changed.
fn account_of(principal: &Principal, before: &BTreeMap<PeerId, Arc<KnownClient>>) -> Arc<Account> {
    let budget = principal.budget.and_then(NonZeroU32::new);
    let known = principal.keys().find_map(|(key, _)| before.get(&peer(key)));
    let kept = known.map(|client| client.account.clone()).filter(|it| it.meter.budget == budget);
    kept.unwrap_or_else(|| Arc::new(Account::new(budget)))
}

pub fn peer(key: Caller) -> PeerId {
    PeerId::from_bytes(*key.as_bytes())
}
