//! The handler slot, which is empty before the transport starts serving and after it closes.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use super::lock::lock;
use crate::transport::Handler;

/// The handler of a transport. `close` empties the slot, because a handler often holds the
/// transport.
#[derive(Default)]
pub(super) struct HandlerSlot(Mutex<Option<Arc<dyn Handler>>>);

impl HandlerSlot {
    /// Returns the handler, or `None` if the transport is not serving.
    pub fn get(&self) -> Option<Arc<dyn Handler>> {
        lock(&self.0).clone()
    }

    /// Installs the handler. Installing a second one is a bug.
    pub fn set(&self, handler: Arc<dyn Handler>) {
        let before = lock(&self.0).replace(handler);
        assert!(before.is_none(), "a handler is already installed");
    }

    /// Takes the handler out and drops it.
    pub fn empty(&self) {
        drop(lock(&self.0).take());
    }
}

impl fmt::Debug for HandlerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.get().is_some() { "serving" } else { "not serving" })
    }
}
