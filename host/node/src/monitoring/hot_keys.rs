//! The keys with the most conflicts, in bounded memory.
//!
//! Uses the Misra-Gries summary ("Finding repeated elements", 1982): if there is no free slot for a
//! new key, the weights of all tracked keys are decremented, and keys with zero weight are evicted.
//! Weights are capped so that formerly hot keys age out quickly.

use std::collections::BTreeMap;

use aspen_core::key::Key;

use crate::limits::HOT_KEYS_MAX;

/// The maximum weight. A key without new conflicts is evicted after this many other keys fail to
/// find a slot.
const WEIGHT_MAX: u32 = 100;

/// The tracked keys, each with its weight and its conflict count since insertion.
#[derive(Default)]
pub struct HotKeys(BTreeMap<Key, (u32, u64)>);

impl HotKeys {
    /// Counts a conflict.
    pub fn record(&mut self, key: Key) {
        if self.0.len() < HOT_KEYS_MAX || self.0.contains_key(&key) {
            let (weight, conflicts) = self.0.entry(key).or_default();
            (*weight, *conflicts) = (WEIGHT_MAX.min(*weight + 1), *conflicts + 1);
            return;
        }
        self.0.retain(|_, (weight, _)| {
            *weight -= 1;
            *weight > 0
        });
    }

    /// Returns the keys in order, with their conflict counts.
    pub fn all(&self) -> Vec<(Key, u64)> {
        self.0.iter().map(|(key, (_, conflicts))| (key.clone(), *conflicts)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_key_is_tracked_among_many_cold_ones_until_it_cools() {
        let mut keys = HotKeys::default();
        let key = |number: u32| Key::new(number.to_string()).unwrap();
        (0..100_000).for_each(|number| keys.record(key(if number % 20 == 0 { 0 } else { number })));
        assert!(keys.all().len() <= HOT_KEYS_MAX && keys.all().contains(&(key(0), 5_000)));
        (1..10_000).for_each(|number| keys.record(key(number)));
        assert!(keys.all().iter().all(|(_, conflicts)| *conflicts == 1));
    }
}
