//! The slot for a shard's replica on this node, which may be empty.
//!
//! Guarantees that a running replica has no wait reason set. Out of scope: when replicas are added
//! or removed (`placement/host.rs`).

use std::sync::{Arc, RwLock};

use tokio::sync::Mutex;

use crate::replica::Replica;

/// The slot for one shard's replica.
#[derive(Default)]
pub struct ReplicaSlot {
    /// Set while the replica is running on this node.
    replica: RwLock<Option<Arc<Replica>>>,
    /// The reason the replica is not running yet.
    waiting: std::sync::Mutex<Option<String>>,
    /// Held while the replica is opened or deleted.
    pub changing: Mutex<()>,
}

impl ReplicaSlot {
    /// Returns the replica, if it runs here.
    pub fn replica(&self) -> Option<Arc<Replica>> {
        self.replica.read().expect("no panic under the lock").clone()
    }

    /// Returns why the replica is not running yet.
    pub fn waiting(&self) -> Option<String> {
        self.waiting.lock().expect("no panic under the lock").clone()
    }

    /// Records why the replica is not running yet.
    pub fn set_waiting(&self, why: Option<String>) {
        *self.waiting.lock().expect("no panic under the lock") = why;
    }

    /// Stores a running replica in the slot.
    pub fn put(&self, replica: Replica) {
        *self.replica.write().expect("no panic under the lock") = Some(Arc::new(replica));
        self.set_waiting(None);
    }

    /// Removes and returns the replica.
    pub fn take(&self) -> Option<Arc<Replica>> {
        self.replica.write().expect("no panic under the lock").take()
    }
}
