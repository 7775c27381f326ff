//! Shares of a bounded resource, and the [`Tenant`] that a share belongs to.
//!
//! ```text
//! | tenant A | tenant B | tenant C | reserve |    a quarter each
//! ```
//!
//! Guarantees that a tenant (a principal without `admin`) holds at most a quarter of a resource,
//! and that the last quarter is reserved for administrators. Out of scope: rate limits, which are
//! enforced by budgets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::table_scope::{KeyAccess, any_covers};
use crate::ids::Owner;
use crate::key::Pattern;
use crate::limits::SHARE_DIVISOR;

/// A principal without `admin`, as recorded in a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    pub owner: Owner,
    /// The keys that the principal may read. Empty unless the command needs them.
    pub read: Vec<Pattern>,
    /// The keys that the principal may write. Empty unless the command needs them.
    pub write: Vec<Pattern>,
}

impl Tenant {
    /// Returns true if `other` may access every key that this tenant may.
    pub(crate) fn is_within(&self, other: &Tenant) -> bool {
        self.read.iter().all(|keys| any_covers(&other.read, keys, KeyAccess::Read))
            && self.write.iter().all(|keys| any_covers(&other.write, keys, KeyAccess::Write))
    }
}

impl From<Owner> for Tenant {
    fn from(owner: Owner) -> Tenant {
        Tenant { owner, read: vec![], write: vec![] }
    }
}

/// Returns one tenant's share of `capacity`, which is also the amount reserved for administrators.
pub const fn share_of(capacity: usize) -> usize {
    capacity / SHARE_DIVISOR
}

/// Returns true if `owner` may hold `own` units while all owners together hold `total`.
pub fn is_within_share(owner: Owner, own: usize, total: usize, capacity: usize) -> bool {
    let share = share_of(capacity);
    if owner.is_admin() { total <= capacity } else { own <= share && total <= capacity - share }
}

/// Tracks how many units of a resource each owner holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// Usage by owner. Owners with no usage have no entry.
    by_owner: BTreeMap<Owner, usize>,
    total: usize,
}

impl Ledger {
    pub fn held(&self, owner: Owner) -> usize {
        self.by_owner.get(&owner).copied().unwrap_or(0)
    }

    pub fn total(&self) -> usize {
        self.total
    }

    /// Returns true if `owner` may acquire `more` additional units. A request for zero units is
    /// always allowed.
    pub fn admits(&self, owner: Owner, more: usize, capacity: usize) -> bool {
        more == 0 || is_within_share(owner, self.held(owner) + more, self.total + more, capacity)
    }

    pub fn add(&mut self, owner: Owner, units: usize) {
        if units > 0 {
            *self.by_owner.entry(owner).or_default() += units;
            self.total += units;
        }
    }

    /// Releases previously added units.
    pub fn remove(&mut self, owner: Owner, units: usize) {
        let Some(held) = self.by_owner.get_mut(&owner) else { return };
        *held -= units;
        self.total -= units;
        if *held == 0 {
            self.by_owner.remove(&owner);
        }
    }

    /// Selects the owner to evict from, for resources that use eviction instead of rejecting
    /// requests. Returns `owner` if it exceeds its share, or the owner with the highest usage if
    /// total usage exceeds `capacity`.
    pub fn excess(&self, owner: Owner, capacity: usize) -> Option<Owner> {
        if !owner.is_admin() && self.held(owner) > share_of(capacity) {
            return Some(owner);
        }
        let largest = || self.iter().max_by_key(|(_, held)| *held).map(|(owner, _)| owner);
        (self.total > capacity).then(largest).flatten()
    }

    /// Returns the owners with nonzero usage, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Owner, usize)> {
        self.by_owner.iter().map(|(owner, held)| (*owner, *held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_get_a_quarter_each_and_leave_the_reserve() {
        let mut ledger = Ledger::default();
        for tenant in [1, 2, 3].map(Owner::new) {
            assert!(ledger.admits(tenant, 4, 16) && !ledger.admits(tenant, 5, 16));
            ledger.add(tenant, 4);
        }
        assert!(!ledger.admits(Owner::new(4), 1, 16) && ledger.admits(Owner::new(4), 0, 16));
        assert!(ledger.admits(Owner::ADMIN, 4, 16) && !ledger.admits(Owner::ADMIN, 5, 16));
        ledger.remove(Owner::new(1), 4);
        assert!(ledger.admits(Owner::new(4), 4, 16));
        assert_eq!((ledger.iter().count(), ledger.total()), (2, 8));
    }
}
