//! Tracks function costs to classify each function as light or heavy.
//!
//! Guarantees bounded memory: only the [`FUNCTIONS_KNOWN_MAX`] most recently called functions are
//! tracked.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::ids::ComponentRef;

use crate::limits::{FUNCTIONS_KNOWN_MAX, HEAVY_TIME};

/// Recent call durations, keyed by the function name that clients use.
#[derive(Default)]
pub struct Costs {
    pub functions: BTreeMap<ComponentRef, BTreeMap<String, Cost>>,
    count: usize,
    uses: u64,
}

pub struct Cost {
    /// The longest duration of a recent call. This estimate is halved after each fast call.
    took: Duration,
    /// The sequence number of the last call, counted across all functions.
    used: u64,
}

impl Costs {
    /// Returns true if calls to the function are known to be cheap.
    pub fn is_light(&self, component: &ComponentRef, function: &str) -> bool {
        let known = self.functions.get(component).and_then(|of| of.get(function));
        known.is_some_and(|cost| cost.took < HEAVY_TIME)
    }

    /// Records a call. Returns true if the function is reclassified as light as a result.
    pub fn record(&mut self, component: &ComponentRef, function: &str, took: Duration) -> bool {
        self.uses += 1;
        let used = self.uses;
        let known = self.functions.get_mut(component).and_then(|of| of.get_mut(function));
        if let Some(cost) = known {
            let was_light = cost.took < HEAVY_TIME;
            *cost = Cost { took: took.max(cost.took / 2), used };
            return !was_light && cost.took < HEAVY_TIME;
        }
        if self.count >= FUNCTIONS_KNOWN_MAX {
            self.evict_one();
        }
        self.count += 1;
        let of = self.functions.entry(component.clone()).or_default();
        of.insert(function.to_string(), Cost { took, used });
        took < HEAVY_TIME
    }

    /// Evicts the least recently called function.
    fn evict_one(&mut self) {
        let all = self.functions.iter().flat_map(|(component, of)| {
            of.iter().map(move |(function, cost)| (cost.used, component, function))
        });
        let Some((_, component, function)) = all.min() else { return };
        let component = component.clone();
        let function = function.clone();
        if let Some(of) = self.functions.get_mut(&component) {
            of.remove(&function);
            if of.is_empty() {
                self.functions.remove(&component);
            }
        }
        self.count -= 1;
    }
}
