//! Restores the order of pipelined messages, whose handlers run concurrently.
//!
//! Guarantees that a handler waits at most [`REORDER_WAIT`]. Safety does not depend on the order,
//! because a message that leaves a gap is rejected. Tokio's `watch` channel is not used, because it
//! wakes receivers in a random order, which the simulator cannot replay.

use std::time::Duration;

use aspen_core::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

/// How long an append or snapshot chunk waits for an earlier one that it has overtaken. It is then
/// rejected, and the leader sends it again. This allows for a full window at 26 kB/s. A stalled
/// transfer is detected much sooner, by the leader.
const REORDER_WAIT: Duration = Duration::from_secs(120);

/// The position up to which a sequence of messages has been handled.
#[derive(Default)]
pub struct Position<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T: Copy> Position<T> {
    /// Returns the current position.
    pub fn get(&self) -> T {
        *self.value.lock()
    }

    /// Changes the position and wakes the waiting handlers.
    pub fn update(&self, change: impl FnOnce(T) -> T) {
        let mut value = self.value.lock();
        *value = change(*value);
        drop(value);
        self.changed.notify_waiters();
    }

    /// Waits until `is_reached` accepts the position. Returns false on timeout.
    pub async fn wait(&self, is_reached: impl Fn(T) -> bool) -> bool {
        let reached = async {
            loop {
                // Subscribe first, so that no change is missed.
                let changed = self.changed.notified();
                if is_reached(self.get()) {
                    return;
                }
                changed.await;
            }
        };
        timeout(REORDER_WAIT, reached).await.is_ok()
    }
}
