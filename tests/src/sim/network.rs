//! Network faults in addition to madsim's message loss and delay.
//!
//! madsim delays each message independently, which reorders messages, and it also cuts links
//! (`faults.rs`). This module adds slow links and duplicate requests.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The current network conditions. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Network(Arc<Mutex<Conditions>>);

#[derive(Debug, Default)]
struct Conditions {
    duplicates: f64,
    slow: BTreeMap<(IpAddr, IpAddr), Duration>,
}

impl Network {
    /// Creates a network that duplicates the given fraction of requests.
    pub fn new(duplicates: f64) -> Network {
        Network(Arc::new(Mutex::new(Conditions { duplicates, slow: BTreeMap::new() })))
    }

    /// Randomly decides whether to duplicate the next request.
    pub fn duplicates(&self) -> bool {
        let share = self.lock().duplicates;
        share > 0.0 && rand::random_bool(share)
    }

    /// Adds latency to messages from one machine to another.
    pub fn slow_down(&self, from: IpAddr, to: IpAddr, delay: Duration) {
        self.lock().slow.insert((from, to), delay);
    }

    /// Removes the added latency from every link.
    pub fn speed_up(&self) {
        self.lock().slow.clear();
    }

    /// Returns a link's additional latency.
    pub fn delay(&self, from: IpAddr, to: IpAddr) -> Duration {
        self.lock().slow.get(&(from, to)).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Conditions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
