//! Appends to a list are totally ordered and applied once.
//!
//! Every list that was read is a prefix of every longer one, acknowledged elements are present, and
//! no element appears twice. The workload is from Kingsbury and Alvaro, "Elle", 2020.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Tracks the longest observed value of a list and its acknowledged appends. Clones share the same
/// state.
#[derive(Clone, Debug, Default)]
pub struct ListTally(Arc<Mutex<ListReads>>);

/// See [`ListTally`].
#[derive(Debug, Default)]
struct ListReads {
    longest: Vec<String>,
    acknowledged: BTreeSet<String>,
}

impl ListTally {
    /// Records that an append was acknowledged.
    pub fn acknowledged(&self, element: &str) {
        self.lock().acknowledged.insert(element.to_string());
    }

    /// Checks a read of the list against all earlier observations.
    ///
    /// # Panics
    /// Panics if the read contradicts them.
    pub fn check(&self, list: &[String]) {
        let mut known = self.lock();
        let common = list.len().min(known.longest.len());
        let (a, b) = (&list[..common], &known.longest[..common]);
        assert_eq!(a, b, "lists: two reads disagree on the order");
        let once: BTreeSet<&String> = list.iter().collect();
        assert_eq!(once.len(), list.len(), "lists: duplicate element: {list:?}");
        if list.len() > known.longest.len() {
            known.longest = list.to_vec();
        }
    }

    /// Like [`Self::check`], but also requires every acknowledged append. Nothing may be in flight.
    pub fn check_end(&self, list: &[String]) {
        self.check(list);
        let found: BTreeSet<String> = list.iter().cloned().collect();
        let known = self.lock();
        let lost: Vec<_> = known.acknowledged.difference(&found).collect();
        assert!(lost.is_empty(), "lists: acknowledged appends are lost: {lost:?}");
    }

    fn lock(&self) -> MutexGuard<'_, ListReads> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
