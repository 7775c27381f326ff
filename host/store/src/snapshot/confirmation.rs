//! Holds back a new snapshot until other replicas confirm its state.
//!
//! ```text
//! copied, on disk --> a quorum has the same digest at its last entry, or later --> current
//! ```
//!
//! Until then, the previous snapshot remains current and the log retains all later entries. A
//! lagging replica therefore applies those entries itself, and never receives a state that only the
//! leader computed. Out of scope: comparing digests (`aspen-node`).

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// The entry up to which the state of one replica is confirmed.
#[derive(Debug)]
pub struct Confirmation {
    upto: AtomicU64,
    /// Wakes the snapshot that is waiting for confirmation. At most one snapshot waits at a time.
    reported: Notify,
}

impl Default for Confirmation {
    /// Treats every entry as confirmed, which is appropriate when there are no other replicas.
    fn default() -> Self {
        Self { upto: AtomicU64::new(u64::MAX), reported: Notify::new() }
    }
}

impl Confirmation {
    /// Treats the state as unconfirmed until [`Self::confirm`] is called.
    pub fn begin(&self) {
        self.upto.store(0, Ordering::Relaxed);
    }

    /// Records that the state as of entry `index` is confirmed.
    pub fn confirm(&self, index: u64) {
        if self.upto.fetch_max(index, Ordering::Relaxed) < index {
            self.reported.notify_one();
        }
    }

    /// Waits until the state after entry `index` is confirmed.
    pub async fn of(&self, index: u64) {
        while self.upto.load(Ordering::Relaxed) < index {
            self.reported.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn pending_snapshot_wakes_on_the_first_confirmation_of_its_entry() {
        let confirmation = Confirmation::default();
        confirmation.begin();
        let mut waiting = Box::pin(confirmation.of(5));
        assert!(waiting.as_mut().now_or_never().is_none());
        confirmation.confirm(4);
        assert!(waiting.as_mut().now_or_never().is_none());
        confirmation.confirm(5);
        assert!(waiting.now_or_never().is_some());
    }
}
