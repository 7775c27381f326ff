//! Bugs that the simulator injects into an engine, and a profile that mimics a newer binary.
//!
//! Tests verify that the simulator finds each bug. Compiled only for simulation. The bugs alter a
//! call's fuel usage, which is part of its result along with its value and writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use aspen_core::function::CallResult;
use aspen_core::ids::{Fuel, ProfileId};

/// Same as the current profile, except that each call costs one more unit of fuel.
pub const NEXT_PROFILE: ProfileId = ProfileId::new(u32::MAX);

/// The bugs injected in one engine.
#[derive(Default)]
pub struct InjectedBugs {
    leaks_clock: AtomicBool,
    is_newer: AtomicBool,
}

impl InjectedBugs {
    /// Sets whether results depend on the local clock.
    pub fn leak_clock(&self, leaks: bool) {
        self.leaks_clock.store(leaks, Ordering::Relaxed);
    }

    /// Sets whether the engine acts as a newer binary that supports [`NEXT_PROFILE`].
    pub fn set_upgraded(&self, is_newer: bool) {
        self.is_newer.store(is_newer, Ordering::Relaxed);
    }

    pub(crate) fn is_newer(&self) -> bool {
        self.is_newer.load(Ordering::Relaxed)
    }

    /// Applies the effects of the profile and the injected bugs to a result.
    pub(crate) fn apply_to(&self, mut result: CallResult, profile: ProfileId) -> CallResult {
        let mut fuel = result.fuel.get() + u64::from(profile == NEXT_PROFILE);
        if self.leaks_clock.load(Ordering::Relaxed) {
            let since = SystemTime::now().duration_since(UNIX_EPOCH);
            fuel += since.map_or(0, |since| since.as_micros() as u64) % 1000 + 1;
        }
        result.fuel = Fuel::new(fuel);
        result
    }
}
