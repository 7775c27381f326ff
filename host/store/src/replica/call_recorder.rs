//! Records the log lines, faults and metrics of the calls that a replica applied.
//!
//! Guarantees that the applied state never depends on these records or on call durations.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aspen_core::function::{Call, CallLog, CallRecord, CallReport};
use aspen_core::ids::{Caller, ComponentRef, Fuel, LogIndex, Owner, RequestId, ShardId, Timestamp};
use aspen_core::sync::Mutex;

/// A callback for the work that principals cause in apply, which may be a call.
pub type ApplyObserver = Arc<dyn Fn(ShardId, Owner, Option<CallRun<'_>>) + Send + Sync>;

/// One run of a function on this node.
pub struct CallRun<'a> {
    pub call: &'a Call,
    pub quantum: Option<Fuel>,
    pub took: Duration,
    /// By how much parallel apply has recently shortened the shard's calls, or 1 outside apply.
    pub speedup: f32,
    /// `None` if the call was refused or preempted.
    pub report: Option<&'a CallReport>,
}

/// A call's log entry, entry time, caller and request.
pub struct CallOrigin {
    pub index: LogIndex,
    pub time: Timestamp,
    pub caller: Caller,
    pub owner: Owner,
    pub quantum: Option<Fuel>,
    /// See [`CallRun::speedup`].
    pub speedup: f32,
    /// The ID of the client's request, or `None` for a timer.
    pub request: Option<RequestId>,
}

/// Records the calls that one replica has applied since it was opened.
pub struct CallRecorder {
    shard: ShardId,
    pub notes: Mutex<CallLog>,
    pub observer: OnceLock<ApplyObserver>,
}

impl CallRecorder {
    /// Creates an empty recorder.
    pub fn new(shard: ShardId) -> Self {
        Self { shard, notes: Mutex::default(), observer: OnceLock::new() }
    }

    /// Records an applied call and notifies the observer.
    pub fn applied(&self, took: Duration, at: CallOrigin, call: &Call, called: Option<CallReport>) {
        if let Some(observer) = self.observer.get() {
            let CallOrigin { quantum, speedup, .. } = at;
            let run = CallRun { call, quantum, took, speedup, report: called.as_ref() };
            observer(self.shard, at.owner, Some(run));
        }
        self.record(took, at, (&call.component, &call.function), called);
    }

    /// Records a call, unless it was a duplicate or never started. `of` is the component and
    /// function that the caller specified.
    pub fn record(
        &self,
        took: Duration,
        at: CallOrigin,
        of: (&ComponentRef, &str),
        called: Option<CallReport>,
    ) {
        let Some(called) = called else { return };
        let micros = took.as_micros() as u64;
        let shard = self.shard;
        for line in &called.log {
            tracing::info!(target: "aspen::function", %shard, "{line}");
        }
        let CallOrigin { index, time, caller, request, .. } = at;
        let describe = |called: CallReport| CallRecord {
            shard,
            index,
            time,
            caller,
            named: of.0.clone(),
            component: called.component,
            function: of.1.into(),
            ended: called.ended,
            lines: called.log,
        };
        self.notes.lock().record(request, of.1, called, micros, describe);
    }
}
