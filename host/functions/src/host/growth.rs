//! [`Growth`]: enforces the limits on a guest's memory and tables.
//!
//! Guarantees that every machine denies the same growth requests, namely those that exceed the
//! class limits or the guest's declared maximum. Failing to grow within those bounds is a host
//! failure.

use aspen_core::limits::GUEST_TABLE_ELEMENTS_MAX;
use aspen_core::view::HostError;
use wasmtime::{Error, ResourceLimiter};

use super::call_stop::CallStop;
use crate::profile::class::Limits;
use crate::profile::limits::MEMORIES_MAX;

/// Denies growth beyond the limits or the guest's declared maximum, based only on the requested
/// size. Wasmtime consults this limiter before its own check of the declared maximum, so a request
/// that the limiter allows but wasmtime then rejects would look like a host failure.
pub(crate) struct Growth {
    /// The limits of the component's class.
    limits: &'static Limits,
    /// True if the guest was denied memory or table growth. Any later abort is attributed to that
    /// denial.
    pub is_refused: bool,
    /// The current size of the guest's memory.
    pub memory_bytes: usize,
}

impl Growth {
    /// Creates a limiter with no growth recorded yet.
    pub(super) fn new(limits: &'static Limits) -> Self {
        Self { limits, is_refused: false, memory_bytes: 0 }
    }

    fn allow(
        &mut self,
        desired: usize,
        maximum: Option<usize>,
        limit: usize,
    ) -> wasmtime::Result<bool> {
        let is_within = desired <= maximum.map_or(limit, |maximum| maximum.min(limit));
        self.is_refused |= !is_within;
        Ok(is_within)
    }
}

impl ResourceLimiter for Growth {
    fn memory_growing(
        &mut self,
        _current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let is_allowed = self.allow(desired, maximum, self.limits.memory_bytes)?;
        if is_allowed {
            self.memory_bytes = desired;
        }
        Ok(is_allowed)
    }

    /// A request within the limits failed, so this machine is out of memory. Other replicas may not
    /// be, so this is a host failure.
    fn memory_grow_failed(&mut self, error: Error) -> wasmtime::Result<()> {
        Err(machine("growing a guest's memory", error))
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.allow(desired, maximum, GUEST_TABLE_ELEMENTS_MAX)
    }

    fn table_grow_failed(&mut self, error: Error) -> wasmtime::Result<()> {
        Err(machine("growing a guest's table", error))
    }

    fn instances(&self) -> usize {
        // Wasmtime counts the component's own instance too.
        self.limits.core_instances + 1
    }

    fn tables(&self) -> usize {
        self.limits.tables
    }

    fn memories(&self) -> usize {
        MEMORIES_MAX
    }
}

fn machine(what: &'static str, error: Error) -> Error {
    CallStop::Machine(HostError::new(what, error.into_boxed_dyn_error())).into()
}
