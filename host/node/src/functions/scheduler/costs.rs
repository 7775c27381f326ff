//! [`Costs`]: how long each principal's calls of each function take on this node.
//!
//! Guarantees bounded memory, and that one principal's arguments do not affect the estimates of
//! another.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::function::{Call, CallEndKind, CallReport, GuestFault};
use aspen_core::ids::{ComponentHash, ComponentRef, Owner};

use crate::limits::{CALL_COST_MIN, FUEL_NANOS_MAX, FUNCTIONS_KNOWN_MAX, LOG_WORK};

/// The weight of a new measurement is one in this many, as in TCP's estimator (RFC 6298).
const SMOOTHING: u32 = 8;

/// An estimate stays within this factor of its recent peak. Otherwise a client could alternate
/// between lowering it with cheap arguments and filling the log with expensive ones.
const PEAK_RATIO: u32 = 32;

/// A peak loses one part in this many per sweep.
const PEAK_DECAY: u32 = 32;

/// A principal, and a hash of the alias and the name of a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FunctionId(pub Owner, pub u64);

#[derive(Default)]
pub struct Costs {
    functions: BTreeMap<FunctionId, Cost>,
    runs: u64,
}

#[derive(Default)]
struct Cost {
    mean: Duration,
    peak: Duration,
    /// True if the last call ran out of fuel.
    is_runaway: bool,
    component: Option<ComponentHash>,
    last_run: u64,
}

impl FunctionId {
    pub fn new(owner: Owner, call: &Call) -> Self {
        let component = match &call.component {
            ComponentRef::Name(name) => seahash::hash(name.as_str().as_bytes()),
            ComponentRef::Hash(hash) => seahash::hash(hash.as_bytes()),
        };
        Self(owner, component.rotate_left(1) ^ seahash::hash(call.function.as_bytes()))
    }
}

impl Costs {
    /// Returns the expected duration of a call. A function that has not run is assumed to be slow.
    pub fn estimate(&self, function: FunctionId) -> Duration {
        self.functions.get(&function).map_or(LOG_WORK, |it| it.mean.max(it.peak / PEAK_RATIO))
    }

    pub fn is_runaway(&self, function: FunctionId) -> bool {
        self.functions.get(&function).is_some_and(|it| it.is_runaway)
    }

    pub fn component(&self, function: FunctionId) -> Option<ComponentHash> {
        self.functions.get(&function)?.component
    }

    /// Records a call. Returns true if it ran out of fuel.
    pub fn record(&mut self, id: FunctionId, took: Duration, report: Option<&CallReport>) -> bool {
        let took = match report.map(|it| it.fuel.get()) {
            // Functions take no simulated time.
            Some(fuel) if cfg!(madsim) => Duration::from_nanos(fuel),
            // Any longer, and the thread was preempted or waited for the compiler.
            Some(fuel) => took.min(Duration::from_nanos(fuel.saturating_mul(FUEL_NANOS_MAX))),
            // Most refused calls never run, so they say nothing about the function.
            None if took <= self.estimate(id) => return self.is_runaway(id),
            None => took,
        };
        let took = took.max(CALL_COST_MIN);
        if self.functions.len() >= FUNCTIONS_KNOWN_MAX && !self.functions.contains_key(&id) {
            let oldest = self.functions.values().map(|it| it.last_run).min();
            self.functions.retain(|_, it| Some(it.last_run) != oldest);
        }
        let cost = self.functions.entry(id).or_insert(Cost { mean: took, ..Cost::default() });
        self.runs += 1;
        cost.last_run = self.runs;
        cost.mean = (cost.mean * (SMOOTHING - 1) + took) / SMOOTHING;
        cost.peak = cost.peak.max(cost.mean);
        if let Some(report) = report {
            cost.is_runaway = matches!(report.ended, CallEndKind::Faulted(GuestFault::OutOfFuel));
            cost.component = Some(report.component);
        }
        cost.is_runaway
    }

    /// Lets the peaks decay.
    pub fn age(&mut self) {
        self.functions.values_mut().for_each(|it| it.peak -= it.peak / PEAK_DECAY);
    }
}
