//! [`CallLog`]: call logs, faults and per-function metrics.
//!
//! Guarantees that each call is recorded once, under its log index. Indexes are the same on every
//! replica, so a reader can resume on a different replica. The call log is not replicated: it is in
//! memory, bounded, and reset on restart. A cross-shard call is recorded under the entry that holds
//! its commit decision, which describes what the call did. Queries have metrics, but no log.
//!
//! [`CallReport`]: diagnostic information about a call.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::function::call::Call;
use crate::function::fault::GuestFault;
use crate::function::functions::CallEnd;
use crate::function::statistics::{Contention, FunctionStatistics};
use crate::ids::{
    Caller, ComponentHash, ComponentRef, Fuel, LogIndex, RequestId, ShardId, Timestamp,
};
use crate::limits::{CALL_LOG_BYTES_MAX, FUNCTIONS_COUNTED_MAX};

/// Approximate memory of one function's metrics, most of which is in three histograms.
const STATISTICS_BYTES: usize = 2 << 10;

/// A record of a call that logged something or faulted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallRecord {
    /// The shard that ran or decided the call.
    pub shard: ShardId,
    /// The index of the call's entry in that shard's log.
    pub index: LogIndex,
    /// The entry time of the call.
    pub time: Timestamp,
    /// The client that sent the request.
    pub caller: Caller,
    /// The alias or hash that the caller specified.
    pub named: ComponentRef,
    /// The component that ran.
    pub component: ComponentHash,
    pub function: String,
    pub ended: CallEndKind,
    /// The log lines.
    pub lines: Vec<String>,
}

impl CallRecord {
    /// Returns the approximate size in memory.
    fn size(&self) -> usize {
        let lines = self.lines.iter().map(|line| line.len() + size_of::<String>());
        size_of::<Self>() + self.function.len() + lines.sum::<usize>()
    }

    /// True if the call used this alias or ran this component.
    pub fn is_of(&self, component: &ComponentRef) -> bool {
        match component {
            ComponentRef::Hash(hash) => self.component == *hash,
            by_name => self.named.name() == by_name.name(),
        }
    }
}

/// Logs and metrics for the calls that a replica has applied since it opened. Log lines and faults
/// are kept in a ring buffer of [`CALL_LOG_BYTES_MAX`] per shard. Counts and histograms are kept
/// per function. Times come from the node's clock. A reader can resume at a new leader without gaps
/// or duplicates, provided that the new leader has been running long enough to have recorded those
/// calls.
#[derive(Debug, Default)]
pub struct CallLog {
    /// Each record is paired with its request id. Timers have no request id.
    notes: VecDeque<(Option<RequestId>, CallRecord)>,
    bytes: usize,
    bytes_by_caller: BTreeMap<Caller, usize>,
    /// Sorted by component and function.
    functions: Vec<FunctionStatistics>,
}

impl CallLog {
    /// Counts a call. If it logged something or faulted, also stores the result of `describe`.
    pub fn record(
        &mut self,
        request: Option<RequestId>,
        function: &str,
        called: CallReport,
        micros: u64,
        describe: impl FnOnce(CallReport) -> CallRecord,
    ) {
        if let Some(statistics) = self.statistics_of(called.component, function, false) {
            statistics.count(&called, micros);
        }
        if called.log.is_empty() && !matches!(called.ended, CallEndKind::Faulted(_)) {
            return;
        }
        let note = describe(called);
        self.bytes += note.size();
        *self.bytes_by_caller.entry(note.caller).or_default() += note.size();
        self.notes.push_back((request, note));
        while self.bytes > CALL_LOG_BYTES_MAX && self.evict().is_some() {}
    }

    /// Counts a query, with its queue time and duration in microseconds.
    pub fn record_query(&mut self, function: &str, report: &CallReport, queued: u64, micros: u64) {
        if let Some(statistics) = self.statistics_of(report.component, function, true) {
            statistics.count(report, micros);
            statistics.queue_micros.count(queued);
        }
    }

    /// Records the queue time of a batch's calls, and their total contention.
    pub fn record_queue_time(
        &mut self,
        component: ComponentHash,
        function: &str,
        micros: u64,
        calls: usize,
        contention: &Contention,
    ) {
        if let Some(statistics) = self.statistics_of(component, function, false) {
            (0..calls).for_each(|_| statistics.queue_micros.count(micros));
            statistics.contention.add(contention);
        }
    }

    fn statistics_of(
        &mut self,
        component: ComponentHash,
        function: &str,
        is_query: bool,
    ) -> Option<&mut FunctionStatistics> {
        match self.functions.binary_search_by(|it| it.key().cmp(&(component, function, is_query))) {
            Ok(at) => Some(&mut self.functions[at]),
            Err(at) if self.functions.len() < FUNCTIONS_COUNTED_MAX => {
                let empty = FunctionStatistics::new(component, function.into());
                Some(self.functions.insert_mut(at, FunctionStatistics { is_query, ..empty }))
            }
            Err(_) => None,
        }
    }

    /// Evicts the oldest record of the caller that uses the most space, so that a caller who floods
    /// the log loses only its own records.
    fn evict(&mut self) -> Option<()> {
        let (&caller, held) = self.bytes_by_caller.iter_mut().max_by_key(|(_, held)| **held)?;
        let oldest = self.notes.iter().position(|(_, note)| note.caller == caller)?;
        let size = self.notes.remove(oldest)?.1.size();
        (self.bytes, *held) = (self.bytes - size, *held - size);
        self.bytes_by_caller.retain(|_, held| *held > 0);
        Some(())
    }

    /// Returns the records after `index`, oldest first. `of` filters by alias or component.
    pub fn after(&self, index: LogIndex, of: Option<&ComponentRef>) -> Vec<CallRecord> {
        let begin = self.notes.partition_point(|(_, note)| note.index <= index);
        let all = self.notes.range(begin..).map(|(_, note)| note);
        all.filter(|note| of.is_none_or(|of| note.is_of(of))).cloned().collect()
    }

    /// Returns the call record for a request.
    pub fn of_request(&self, wanted: &RequestId) -> Option<CallRecord> {
        let is_wanted = |request: &RequestId| {
            (request.session, request.sequence) == (wanted.session, wanted.sequence)
        };
        let mut latest = self.notes.iter().rev();
        latest
            .find(|(request, _)| request.as_ref().is_some_and(is_wanted))
            .map(|(_, note)| note.clone())
    }

    /// Estimates the memory of the records and the metrics, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.functions.len() * STATISTICS_BYTES
    }

    /// Returns per-function metrics, sorted by component and function.
    pub fn statistics(&self) -> Vec<FunctionStatistics> {
        self.functions.clone()
    }
}

/// Details of a call that are not part of its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallReport {
    /// The component that the alias pointed to.
    pub component: ComponentHash,
    pub ended: CallEndKind,
    pub fuel: Fuel,
    pub is_new_instance: bool,
    /// Log lines, limited in size.
    pub log: Vec<String>,
    /// The call and the owner of the timer, if a timer made the call.
    pub timer: Option<Box<(Call, Caller)>>,
}

/// How a call ended, without its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallEndKind {
    Returned,
    /// The function returned `Err`.
    Aborted,
    Faulted(GuestFault),
}

impl CallEndKind {
    /// Classifies `end`; `None` if the call was not started.
    pub fn of(end: &CallEnd) -> Option<CallEndKind> {
        match end {
            CallEnd::Returned(_) => Some(CallEndKind::Returned),
            CallEnd::Aborted(_) => Some(CallEndKind::Aborted),
            CallEnd::Faulted(fault) => Some(CallEndKind::Faulted(fault.clone())),
            CallEnd::Refused(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::function::fault::GuestFault;
    use crate::ids::{Fuel, SessionId};

    fn call(notes: &mut CallLog, index: u64, function: &str, ended: CallEndKind, lines: &[&str]) {
        let component = ComponentHash::of(b"one");
        let log: Vec<String> = lines.iter().map(|line| line.to_string()).collect();
        let called = CallReport {
            component,
            ended,
            fuel: Fuel::new(10),
            is_new_instance: false,
            log,
            timer: None,
        };
        let note = CallRecord {
            shard: ShardId::new(0),
            index: LogIndex::new(index),
            time: Timestamp::new(index),
            caller: Caller::LOCAL,
            named: "bank".parse().unwrap(),
            component,
            function: function.into(),
            ended: called.ended.clone(),
            lines: called.log.clone(),
        };
        let session = SessionId::new(1);
        let request = RequestId { session, sequence: index, acknowledged: 0 };
        notes.record(Some(request), function, called, 3, |_| note);
    }

    #[test]
    fn call_log_is_bounded_and_skips_calls_without_output() {
        let mut notes = CallLog::default();
        call(&mut notes, 1, "f", CallEndKind::Returned, &[]);
        call(&mut notes, 2, "f", CallEndKind::Faulted(GuestFault::OutOfFuel), &[]);
        call(&mut notes, 3, "g", CallEndKind::Aborted, &["hello"]);
        let indexes = |notes: &CallLog, after, of: Option<&str>| {
            let of = of.map(|of| of.parse().unwrap());
            let found = notes.after(LogIndex::new(after), of.as_ref());
            found.iter().map(|note| note.index.get()).collect::<Vec<_>>()
        };
        assert_eq!(indexes(&notes, 0, None), [2, 3]);
        assert_eq!(indexes(&notes, 2, Some("bank")), [3]);
        assert_eq!(indexes(&notes, 3, None), []);
        assert_eq!(indexes(&notes, 0, Some("other")), []);
        let of_request = |sequence| {
            let request = RequestId { session: SessionId::new(1), sequence, acknowledged: 9 };
            notes.of_request(&request).map(|note| note.index.get())
        };
        assert_eq!([1, 2, 4].map(of_request), [None, Some(2), None]);
        let line = "x".repeat(1_000);
        (4..2_000).for_each(|index| call(&mut notes, index, "f", CallEndKind::Returned, &[&line]));
        assert!(notes.bytes <= CALL_LOG_BYTES_MAX && notes.notes.len() > 100);
        assert_eq!(notes.notes.back().unwrap().1.index.get(), 1_999);
        let [f, g] = &notes.statistics()[..] else { panic!() };
        assert_eq!(
            (f.calls(), f.returned, &f.faulted[..]),
            (1_998, 1_997, &[(GuestFault::OutOfFuel, 1)][..])
        );
        assert_eq!((g.calls(), g.aborted, g.fuel.mean(), g.micros.mean()), (1, 1, 10, 3));
        assert_eq!(
            (f.fuel.total(), f.micros.total()),
            (1_997, 1_998),
            "a fault has no fuel of its own"
        );
        (0..2 * FUNCTIONS_COUNTED_MAX).for_each(|n| {
            call(&mut notes, 2_000, &n.to_string(), CallEndKind::Returned, &[]);
        });
        assert_eq!(notes.statistics().len(), FUNCTIONS_COUNTED_MAX);
    }
}
