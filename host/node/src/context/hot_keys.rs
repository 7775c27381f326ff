//! The keys with the most conflicts, in bounded memory.
//!
//! The summary of Misra and Gries ("Finding repeated elements", 1982): a key that finds no place lowers the weight of all
//! others, and a key without weight gives its place up. Weights are capped, so a key that was hot long ago goes soon.

use std::collections::BTreeMap;

use aspen_core::key::Key;

use crate::limits::HOT_KEYS_MAX;

/// The highest weight: a key without new conflicts is gone when so many other keys have found no place.
const WEIGHT_MAX: u32 = 100;

/// Keys, each with its weight and with its conflicts since the key got its place.
#[derive(Default)]
pub struct HotKeys(BTreeMap<Key, (u32, u64)>);

impl HotKeys {
    /// Counts a conflict.
    pub fn note(&mut self, key: Key) {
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

    /// Returns the keys in order, with their conflicts.
    pub fn all(&self) -> Vec<(Key, u64)> {
        self.0.iter().map(|(key, (_, conflicts))| (key.clone(), *conflicts)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hot_key_stays_among_many_cold_ones_until_it_is_cold() {
        let (mut keys, key) =
            (HotKeys::default(), |number: u32| Key::new(number.to_string()).unwrap());
        (0..100_000).for_each(|number| keys.note(key(if number % 20 == 0 { 0 } else { number })));
        assert!(keys.all().len() <= HOT_KEYS_MAX && keys.all().contains(&(key(0), 5_000)));
        (1..10_000).for_each(|number| keys.note(key(number)));
        assert!(keys.all().iter().all(|(_, conflicts)| *conflicts == 1));
    }
}
