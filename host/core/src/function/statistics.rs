//! [`FunctionStatistics`]: metrics for one function.
//!
//! A function's calls and its queries are counted separately.

use std::cmp::Reverse;
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use crate::function::call_log::{CallEndKind, CallReport};
use crate::function::fault::GuestFault;
use crate::function::histogram::Histogram;
use crate::ids::ComponentHash;
use crate::key::Key;
use crate::limits::FUNCTION_HOT_KEYS_MAX;

/// Metrics for one function of one component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FunctionStatistics {
    pub component: ComponentHash,
    pub function: String,
    /// True for queries and dry runs, which only one replica runs.
    pub is_query: bool,
    /// Number of calls that returned successfully.
    pub returned: u64,
    /// Number of calls in which the function returned an error.
    pub aborted: u64,
    /// Faults by kind, each with an example and a count.
    pub faulted: Vec<(GuestFault, u64)>,
    /// Number of calls that had to instantiate the component, which is slower than reusing an
    /// instance.
    pub new_instances: u64,
    /// Fuel used by calls that did not fault. Calls that fault are excluded because they are always
    /// charged the entire fuel limit.
    pub fuel: Histogram,
    /// The time taken to apply each call on the responding node, in microseconds. For a cross-shard
    /// call, this is the duration of the function's final run, measured on the node that ran it.
    pub micros: Histogram,
    /// The time that each request waited on the node that received it, in microseconds: for the
    /// scheduler and, unless it is a query, for the commit, locks and other calls.
    pub queue_micros: Histogram,
    pub contention: Contention,
}

/// What a function's calls spent on other shards and on locks. Only a leader counts these.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contention {
    /// The number of calls that ran on a coordinator instead of in apply.
    pub escalations: u64,
    /// The number of additional runs of those calls, because something that they read had changed.
    pub retries: u64,
    /// The number of times that a call waited for a lock.
    pub lock_waits: u64,
    /// The keys that caused the most retries and waits on a coordinator, most frequent first. The
    /// counts are lower bounds (Misra and Gries, "Finding repeated elements", 1982).
    pub hot_keys: Vec<(Key, u64)>,
}

impl Contention {
    /// Counts conflicts on a key.
    pub fn count_key(&mut self, key: &Key, times: u64) {
        match self.hot_keys.iter_mut().find(|(known, _)| known == key) {
            Some((_, count)) => *count += times,
            None => self.hot_keys.push((key.clone(), times)),
        }
        self.hot_keys.sort_by_key(|(_, count)| Reverse(*count));
        if let Some(&(_, least)) = self.hot_keys.get(FUNCTION_HOT_KEYS_MAX) {
            self.hot_keys.retain(|(_, count)| *count > least);
            self.hot_keys.iter_mut().for_each(|(_, count)| *count -= least);
        }
    }

    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        self.escalations += other.escalations;
        self.retries += other.retries;
        self.lock_waits += other.lock_waits;
        other.hot_keys.iter().for_each(|(key, times)| self.count_key(key, *times));
    }
}

impl FunctionStatistics {
    /// Creates empty statistics.
    pub fn new(component: ComponentHash, function: String) -> Self {
        let fuel = Histogram::default();
        let micros = Histogram::default();
        Self {
            component,
            function,
            returned: 0,
            aborted: 0,
            faulted: vec![],
            new_instances: 0,
            fuel,
            micros,
            is_query: false,
            queue_micros: Histogram::default(),
            contention: Contention::default(),
        }
    }

    pub(super) fn count(&mut self, called: &CallReport, micros: u64) {
        match &called.ended {
            CallEndKind::Returned => self.returned += 1,
            CallEndKind::Aborted => self.aborted += 1,
            CallEndKind::Faulted(fault) => self.count_fault(fault, 1),
        }
        if !matches!(called.ended, CallEndKind::Faulted(_)) {
            self.fuel.count(called.fuel.get());
        }
        self.new_instances += u64::from(called.is_new_instance);
        self.micros.count(micros);
    }

    fn count_fault(&mut self, fault: &GuestFault, times: u64) {
        let is_same =
            |(known, _): &&mut (GuestFault, u64)| discriminant(known) == discriminant(fault);
        match self.faulted.iter_mut().find(is_same) {
            Some((_, count)) => *count += times,
            None => self.faulted.push((fault.clone(), times)),
        }
    }

    /// Merges in another shard's metrics.
    pub fn add(&mut self, other: &Self) {
        self.returned += other.returned;
        self.aborted += other.aborted;
        self.new_instances += other.new_instances;
        other.faulted.iter().for_each(|(fault, count)| self.count_fault(fault, *count));
        self.fuel.add(&other.fuel);
        self.micros.add(&other.micros);
        self.queue_micros.add(&other.queue_micros);
        self.contention.add(&other.contention);
    }

    /// Returns what identifies these metrics among those of a shard or a node.
    pub fn key(&self) -> (ComponentHash, &str, bool) {
        (self.component, &self.function, self.is_query)
    }

    /// Returns `call` or `query`.
    pub fn kind(&self) -> &'static str {
        if self.is_query { "query" } else { "call" }
    }

    /// Adds up the metrics that have the same [`Self::key`], and sorts them by it.
    pub fn merge(all: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut all = Vec::from_iter(all);
        all.sort_by(|a, b| a.key().cmp(&b.key()));
        all.dedup_by(|next, sum| (next.key() == sum.key()).then(|| sum.add(next)).is_some());
        all
    }

    /// Returns the total number of calls.
    pub fn calls(&self) -> u64 {
        self.returned + self.aborted + self.faulted.iter().map(|(_, count)| count).sum::<u64>()
    }
}
