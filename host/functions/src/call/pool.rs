//! [`InstancePool`]: limits concurrent calls and holds idle instances, for one component class.
//!
//! Guarantees that running calls and idle instances together never exceed the capacity of
//! wasmtime's allocator. A call evicts the least recently used instance if necessary, and waits
//! only if every slot is running a call.

#![allow(unsafe_code, reason = "moves idle instances between threads")]

use std::sync::Arc;

use aspen_core::sync::{Condvar, Mutex};
use wasmtime::Store;
use wasmtime::component::Instance;

use crate::compile::compiler::ReadyComponent;
use crate::host::call_data::CallData;
use crate::profile::class::Class;
use crate::reuse::Resetter;

pub(crate) struct InstancePool {
    capacity: usize,
    state: Mutex<PoolState>,
    /// Signaled when a call finishes.
    freed: Condvar,
}

#[derive(Default)]
struct PoolState {
    running: usize,
    waiting: usize,
    /// Idle instances, least recently used first.
    idle: Vec<(Arc<ReadyComponent>, IdleInstance)>,
}

/// An instance that has been reset.
pub(super) struct IdleInstance {
    pub store: Store<CallData>,
    pub kept: KeptInstance,
}

/// An instance that is prepared for reuse, without its store.
pub(super) struct KeptInstance {
    pub instance: Instance,
    /// The fuel that instantiation consumed. Every call is charged this amount.
    pub fuel: u64,
    pub resetter: Resetter,
}

// SAFETY: only two pointers are not `Send`. The resetter's pointer refers to memory that the store
// owns. The pointer to the last call's view is replaced before the instance runs again.
unsafe impl Send for IdleInstance {}

/// The right to have one instance. Dropping the slot returns `idle` to the pool; any other instance
/// must be dropped first.
pub(crate) struct Slot<'a> {
    pool: &'a InstancePool,
    pub(super) component: &'a Arc<ReadyComponent>,
    pub(super) idle: Option<IdleInstance>,
}

impl InstancePool {
    pub(crate) fn new(class: Class) -> Self {
        let capacity = class.limits().concurrent_calls;
        Self { capacity, state: Mutex::default(), freed: Condvar::default() }
    }

    /// Waits for a slot. The slot holds an idle instance of `component` if there is one.
    pub(crate) fn take<'a>(&'a self, component: &'a Arc<ReadyComponent>) -> Slot<'a> {
        let mut state = self.state.lock();
        state.waiting += 1;
        while state.running == self.capacity {
            state = self.freed.wait(state);
        }
        state.waiting -= 1;
        state.running += 1;
        let found = state.idle.iter().rposition(|(of, _)| Arc::ptr_eq(of, component));
        let idle = found.map(|at| state.idle.remove(at).1);
        let is_full = state.running + state.idle.len() > self.capacity;
        let _evicted = is_full.then(|| state.idle.remove(0));
        // Freeing an instance makes system calls, so release the lock first.
        drop(state);
        Slot { pool: self, component, idle }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        state.running -= 1;
        state.idle.extend(self.idle.take().map(|idle| (self.component.clone(), idle)));
        // A notification is a system call even if no thread is waiting.
        if state.waiting > 0 {
            self.pool.freed.notify_one();
        }
    }
}
