//! Bugs that tests inject into instance reuse, one for each kind of instance state.
//!
//! Guarantees that they exist only in this crate's unit tests and in the simulator.

use aspen_core::bug::{self, Bug};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResetBug {
    KeepMemory,
    /// Only the first buffer of dirty regions is restored.
    StopScanEarly,
    KeepGlobals,
    KeepGrownInstance,
    KeepFaultedInstance,
    /// A call inherits the previous call's record of a denied allocation.
    KeepDeniedGrowth,
    /// A call on a reused instance is not charged for instantiation.
    SkipInstanceFuel,
    /// Components that modify tables, segments or handles, or have a start function, are reused.
    IgnoreEligibility,
}

#[cfg(test)]
thread_local! {
    pub(crate) static INJECTED: std::cell::Cell<Option<ResetBug>> =
        const { std::cell::Cell::new(None) };
}

pub(crate) fn is_injected(bug: ResetBug) -> bool {
    #[cfg(test)]
    if INJECTED.get() == Some(bug) {
        return true;
    }
    bug == ResetBug::KeepMemory && bug::is_injected(Bug::ReuseInstance)
}
