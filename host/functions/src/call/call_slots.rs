//! [`CallSlots`]: limits the concurrent calls per component class in this process.
//!
//! Guarantees that running calls never exceed the instance pool's capacity. Additional calls wait
//! in no particular order and hold no resources that other calls need.

use std::sync::{Condvar, Mutex, PoisonError};

use crate::profile::class::Class;

/// The slots of one class of components.
pub(crate) struct CallSlots {
    count: usize,
    taken: Mutex<usize>,
    /// Signaled when a slot is released.
    freed: Condvar,
}

/// A slot held by a running call. The slot is released when this guard is dropped.
pub(crate) struct CallSlot<'a>(&'a CallSlots);

impl CallSlots {
    /// Creates the slots for a class, all initially free.
    pub(crate) fn new(class: Class) -> CallSlots {
        let count = class.limits().concurrent_calls;
        CallSlots { count, taken: Mutex::default(), freed: Condvar::new() }
    }

    /// Waits for a free slot and takes it.
    pub(crate) fn take(&self) -> CallSlot<'_> {
        let taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |taken: &mut usize| *taken >= self.count;
        let taken = self.freed.wait_while(taken, is_full);
        *taken.unwrap_or_else(PoisonError::into_inner) += 1;
        CallSlot(self)
    }
}

impl Drop for CallSlot<'_> {
    fn drop(&mut self) {
        *self.0.taken.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.0.freed.notify_one();
    }
}
