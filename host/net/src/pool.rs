//! [`SharedPool`]: a bounded number of slots on one node, with a share for each tenant.
//!
//! Guarantees that checking for and acquiring a slot is atomic, and that dropping a slot releases
//! it. Shares are defined by [`aspen_core::access::is_within_share`].

use std::sync::Arc;

use aspen_core::access::{Ledger, share_of};
use aspen_core::ids::Owner;
use aspen_core::sync::Mutex;

/// A pool of slots. Clones share the same pool.
#[derive(Clone, Debug)]
pub struct SharedPool {
    capacity: usize,
    held: Arc<Mutex<Ledger>>,
}

/// A slot of a pool, held until it is dropped.
#[derive(Debug)]
pub struct PoolSlot {
    pool: SharedPool,
    owner: Owner,
    units: usize,
}

impl SharedPool {
    pub fn new(capacity: usize) -> SharedPool {
        SharedPool { capacity, held: Arc::default() }
    }

    /// Acquires a slot, unless `owner` has used up its share or only reserved slots are left.
    pub fn take(&self, owner: Owner) -> Option<PoolSlot> {
        self.take_many(owner, 1)
    }

    /// Like [`Self::take`], for work that counts as `units` slots.
    pub fn take_many(&self, owner: Owner, units: usize) -> Option<PoolSlot> {
        self.take_if(owner, units, |held| held.admits(owner, units, self.capacity))
    }

    /// Like [`Self::take`], but a tenant that is within its share may also use reserved slots.
    pub fn take_reserved(&self, owner: Owner) -> Option<PoolSlot> {
        self.take_if(owner, 1, |held| {
            held.total() < self.capacity
                && (owner.is_admin() || held.held(owner) < share_of(self.capacity))
        })
    }

    /// Returns the number of slots that each owner holds.
    pub fn held(&self) -> Ledger {
        self.held.lock().clone()
    }

    fn take_if(
        &self,
        owner: Owner,
        units: usize,
        admits: impl FnOnce(&Ledger) -> bool,
    ) -> Option<PoolSlot> {
        let mut held = self.held.lock();
        admits(&held).then(|| {
            held.add(owner, units);
            PoolSlot { pool: self.clone(), owner, units }
        })
    }
}

impl PoolSlot {
    pub fn owner(&self) -> Owner {
        self.owner
    }
}

impl Drop for PoolSlot {
    fn drop(&mut self) {
        self.pool.held.lock().remove(self.owner, self.units);
    }
}
