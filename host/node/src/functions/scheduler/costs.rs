//! [`Costs`]: how long each principal's calls of each function take on this node.
//!
//! Guarantees bounded memory, and that one principal's arguments do not affect the estimates of
//! another.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::function::{Call, CallEndKind, CallReport, GuestFault};
use aspen_core::ids::{ComponentHash, ComponentRef, Fuel, Owner};

use crate::limits::{LOG_WORK, QUANTUM_FUEL_PER_NANO};

/// The lowest estimate of a call's duration, which bounds the number of calls in a log.
const CALL_COST_MIN: Duration = Duration::from_micros(10);

/// The longest that one unit of fuel is believed to take, in nanoseconds.
const FUEL_NANOS_MAX: u64 = 8;

/// The factor by which a preempted call's estimate grows.
const QUANTUM_GROWTH: u32 = 8;

/// Number of recently called functions whose cost is cached, at about 150 bytes each.
const FUNCTIONS_KNOWN_MAX: usize = 4096;

/// The weight of a new measurement is one in this many, as in TCP's estimator (RFC 6298).
const SMOOTHING: u32 = 8;

/// A quantum is at least this many times a function's usual fuel, however fast it uses fuel.
const QUANTUM_MARGIN: u64 = 4;

/// A principal, and a hash of the alias and the name of a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FunctionId(pub Owner, pub u64);

/// What the scheduler expects of a call.
#[derive(Clone, Copy, Debug)]
pub struct Estimate {
    pub(super) function: FunctionId,
    /// The time that the call takes to run.
    pub cost: Duration,
    /// True if the call has been preempted, so that its function's other calls say little about it.
    pub(super) is_retry: bool,
}

#[derive(Default)]
pub struct Costs {
    functions: BTreeMap<FunctionId, Cost>,
    runs: u64,
}

#[derive(Default)]
struct Cost {
    mean: Duration,
    last: Duration,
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

impl Estimate {
    /// Returns the fuel after which apply preempts the call. A call that fills the log has no
    /// bound.
    pub fn quantum(&self) -> Option<Fuel> {
        let nanos = self.cost.as_nanos() as u64;
        (self.cost < LOG_WORK).then(|| Fuel::new(nanos * QUANTUM_FUEL_PER_NANO))
    }

    /// Returns the estimate for the next attempt of a preempted call.
    pub fn raised(self) -> Estimate {
        Estimate { cost: (self.cost * QUANTUM_GROWTH).min(LOG_WORK), is_retry: true, ..self }
    }
}

impl Costs {
    /// Returns the expected duration of a call. A function that has not run is assumed to be slow.
    pub fn estimate(&self, function: FunctionId) -> Duration {
        self.functions.get(&function).map_or(LOG_WORK, |it| it.mean)
    }

    pub fn is_runaway(&self, function: FunctionId) -> bool {
        self.functions.get(&function).is_some_and(|it| it.is_runaway)
    }

    /// Returns the component and the duration of a function's last call.
    pub fn last(&self, function: FunctionId) -> Option<(ComponentHash, Duration)> {
        self.functions.get(&function).and_then(|it| Some((it.component?, it.last)))
    }

    /// Records a call. Returns true if it ran out of fuel.
    pub fn record(&mut self, id: FunctionId, took: Duration, report: Option<&CallReport>) -> bool {
        let last = took;
        let took = measured(took, report);
        // Most refused calls never run, so they say nothing about the function.
        if report.is_none() && took <= self.estimate(id) {
            return self.is_runaway(id);
        }
        // The fuel of a fault is the limit, not what the call used.
        let exact = report.filter(|it| !matches!(it.ended, CallEndKind::Faulted(_)));
        let least = exact.map_or(0, |it| it.fuel.get() * QUANTUM_MARGIN / QUANTUM_FUEL_PER_NANO);
        let took = took.max(Duration::from_nanos(least)).max(CALL_COST_MIN);
        if self.functions.len() >= FUNCTIONS_KNOWN_MAX && !self.functions.contains_key(&id) {
            let oldest = self.functions.values().map(|it| it.last_run).min();
            self.functions.retain(|_, it| Some(it.last_run) != oldest);
        }
        let cost = self.functions.entry(id).or_insert(Cost { mean: took, ..Cost::default() });
        self.runs += 1;
        cost.last_run = self.runs;
        cost.mean = (cost.mean * (SMOOTHING - 1) + took) / SMOOTHING;
        cost.last = last;
        if let Some(report) = report {
            cost.is_runaway = matches!(report.ended, CallEndKind::Faulted(GuestFault::OutOfFuel));
            cost.component = Some(report.component);
        }
        cost.is_runaway
    }
}

/// Returns the part of a call's duration that the function is responsible for.
pub fn measured(took: Duration, report: Option<&CallReport>) -> Duration {
    match report.map(|it| it.fuel.get()) {
        // Functions take no simulated time.
        Some(fuel) if cfg!(madsim) => Duration::from_nanos(fuel),
        // Any longer, and the thread waited for a core or for the compiler.
        Some(fuel) => took.min(Duration::from_nanos(fuel.saturating_mul(FUEL_NANOS_MAX))),
        None => took,
    }
}
