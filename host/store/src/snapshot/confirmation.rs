//! The wait of a new snapshot until other replicas have computed the same.
//!
//! ```text
//! copied, on disk --> a majority has the same digest at its last entry, or later --> current
//! ```
//!
//! Until then the snapshot before it stays the current one, and the log keeps all entries since. So a
//! replica that lags applies them itself, and no replica receives a state that only its leader computed.
//! Leaves out the comparison of digests (`aspen-node`).

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// The entry up to which the state of one replica is confirmed.
#[derive(Debug)]
pub struct Confirmation {
    upto: AtomicU64,
    /// One snapshot at a time waits.
    told: Notify,
}

impl Default for Confirmation {
    /// Everything counts as confirmed: there are no other replicas to ask.
    fn default() -> Self {
        Self { upto: AtomicU64::new(u64::MAX), told: Notify::new() }
    }
}

impl Confirmation {
    /// Counts nothing as confirmed, until [`Self::confirm`] says so.
    pub fn begin(&self) {
        self.upto.store(0, Ordering::Relaxed);
    }

    /// Notes that the state was right after entry `index`.
    pub fn confirm(&self, index: u64) {
        if self.upto.fetch_max(index, Ordering::Relaxed) < index {
            self.told.notify_one();
        }
    }

    /// Waits until the state after entry `index` is confirmed.
    pub async fn of(&self, index: u64) {
        while self.upto.load(Ordering::Relaxed) < index {
            self.told.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn snapshot_that_waits_is_woken_by_the_first_confirmation_of_its_entry() {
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
