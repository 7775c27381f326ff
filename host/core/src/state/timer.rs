//! [`Timer`]: a call that a shard makes at a later time, once or repeatedly.
//!
//! ```text
//! set --> pending --returned--> deleted, or pending again if it repeats
//!           ^  |
//!     retry |  | a one-time call did not return, or the author was revoked
//!           |  v
//!          failed
//! ```
//!
//! After a transient failure, a timer stays pending and repeats the run with backoff.
//!
//! A timer is an internal record on the shard of its name, so setting or canceling one is a write
//! like any other. Out of scope: finding due timers (`timer_queue.rs`) and firing them
//! (`apply/timers.rs`).

use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode};
use crate::function::{Call, CallEndKind, CallScope, GuestFault};
use crate::ids::{Caller, ComponentRef, Owner, Revision, Timestamp};
use crate::key::{Key, KeyRange, Kind, Pattern, Value, is_internal};
use crate::limits::{
    NAME_BYTES_MAX, TIMER_ARGS_BYTES_MAX, TIMER_DUE_MS_MAX, TIMER_INTERVAL_MS,
    TIMER_NAME_BYTES_MAX, TIMER_RETRY_MS_MAX,
};
use crate::placement::tag_hash;
use crate::refusal::Refusal;
use crate::state::internal::{FAILED, Internal};
use crate::transaction::WriteOp;
use crate::view::HostError;

/// A timer as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    /// The call to make. Its routing key is the timer's name.
    pub call: Call,
    /// The client whose request set the timer; the function sees it as the caller.
    pub caller: Caller,
    pub authority: Authority,
    pub state: TimerState,
    /// The entry time at which the next call is due.
    pub due: Timestamp,
    /// The interval between calls in milliseconds, or `None` for a one-time timer.
    pub every_ms: Option<u64>,
    /// The number of calls so far.
    pub runs: u64,
    /// The last run and its result.
    pub last: Option<LastRun>,
    /// The original due time of a run that is being retried after a transient failure.
    pub retrying_since: Option<Timestamp>,
    /// The [hash](crate::function::FunctionSignature::parameters_hash) of the function's parameter
    /// names when the timer was set, if the function existed.
    pub parameters: Option<u64>,
}

/// The request from which a timer derives its rights. A timer set by another timer inherits it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The function that the client named, and must still be allowed to call.
    pub function: String,
    /// True if the client set a timer directly, which also requires the `deploy` permission.
    pub is_direct: bool,
    /// The key scope of the call that set the timer, if it had one.
    pub keys: Option<KeyLimit>,
}

/// An upper bound on the key scope of a timer's call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLimit {
    pub read: Vec<Pattern>,
    pub write: Vec<Pattern>,
}

/// The state that determines whether a timer will fire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimerState {
    /// The timer fires when it is due.
    Pending,
    /// The timer does not fire until it is retried.
    Failed,
    /// The timer is pending, but a restore has paused its shard. Appears only in listings.
    Paused,
}

/// One run of a timer and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    /// The entry time of the run.
    pub time: Timestamp,
    /// How the call ended, or the refusal if it never started.
    pub ended: Result<CallEndKind, Refusal>,
}

/// The identity of a timer. Each alias has its own names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TimerId {
    pub component: ComponentRef,
    /// At most [`TIMER_NAME_BYTES_MAX`] bytes. Its tag determines the timer's shard.
    pub name: Key,
}

/// A request to create or replace a timer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTimer {
    /// The call to make, without preconditions. Its routing key is the timer's name.
    pub call: Call,
    pub first: FirstRun,
    /// The interval between calls in milliseconds, within [`TIMER_INTERVAL_MS`].
    pub every_ms: Option<u64>,
}

/// The time of a timer's first call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstRun {
    /// At this entry time, or immediately if it has passed.
    At(Timestamp),
    /// This many milliseconds after the entry that sets the timer.
    After(u64),
}

/// The leader's decision on a timer that is due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerRun {
    /// The key of the timer's record.
    pub key: Key,
    /// The record's mod revision. If it has changed, the entry has no effect.
    pub revision: Revision,
    /// The call's scope under the current access list, or `None` if the author was revoked.
    pub scope: Option<CallScope>,
    /// The key and revision of the previous timer in the batch. If that one has not fired, neither
    /// does this one, so preemption does not change their order.
    pub after: Option<(Key, Revision)>,
}

/// The meaning of a write to a timer's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerChange {
    Set(Box<Timer>),
    Cancel(TimerId),
}

impl Timer {
    /// Creates a timer for a request that `caller` made at entry time `now`.
    ///
    /// # Errors
    /// Fails if the request exceeds a limit.
    pub fn new(new: NewTimer, caller: Caller, now: Timestamp) -> Result<Self, Refusal> {
        new.check()?;
        let NewTimer { mut call, first, every_ms } = new;
        let due = match first {
            // The first time of a repeating timer also determines its later times.
            FirstRun::At(time) if every_ms.is_some() => time,
            FirstRun::At(time) => time.max(now),
            FirstRun::After(ms) => now.after(ms),
        };
        if due.get() > TIMER_DUE_MS_MAX {
            return Err(Refusal::TimerTooLate { due_ms: due.get() });
        }
        call.scope.keys = None;
        let authority = Authority { function: call.function.clone(), is_direct: true, keys: None };
        let state = TimerState::Pending;
        Ok(Self {
            call,
            caller,
            authority,
            state,
            due,
            every_ms,
            runs: 0,
            last: None,
            retrying_since: None,
            parameters: None,
        })
    }

    /// Decodes the value of a timer's record.
    pub fn decode(value: &Value) -> Result<Self, HostError> {
        let payload = Internal::of(value)?.payload;
        decode(&payload).map_err(|error| HostError::new("reading a timer", error))
    }

    pub fn name(&self) -> &Key {
        &self.call.key
    }

    pub fn id(&self) -> TimerId {
        TimerId { component: self.call.component.clone(), name: self.name().clone() }
    }

    /// Returns the owner of the principal that set the timer, even if that is an administrator.
    pub fn owner(&self) -> Owner {
        self.call.scope.principal.as_ref().map_or(Owner::ADMIN, |author| Owner::of(&author.name))
    }

    /// Returns the write that stores the timer.
    pub fn to_write(&self) -> WriteOp {
        let key = self.id().key().expect("the name was checked when the timer was created");
        let due = Some(if self.state == TimerState::Failed { FAILED } else { self.due });
        let is_failing = self.state != TimerState::Failed && self.has_failed();
        let record = Internal { owner: self.owner(), due, is_failing, payload: encode(self) };
        WriteOp::set(key, record.to_value())
    }

    /// Returns true if the last run wrote nothing. The timer may still be pending, because it
    /// repeats or is being retried.
    pub fn has_failed(&self) -> bool {
        self.state == TimerState::Failed
            || self.last.as_ref().is_some_and(|last| last.ended != Ok(CallEndKind::Returned))
    }

    /// Returns the timer after `run`, or `None` if it is finished. A repeating timer advances to
    /// its first time after the run, so missed runs are coalesced.
    pub(crate) fn after_run(mut self, run: LastRun) -> Option<Self> {
        self.runs += u64::from(run.ended != Err(Refusal::AuthorRevoked));
        self.due = self.retrying_since.take().unwrap_or(self.due);
        match (&run.ended, self.every_ms) {
            (Err(Refusal::AuthorRevoked | Refusal::ParametersChanged), _) => {
                self.state = TimerState::Failed;
            }
            (_, every_ms) if run.is_transient() => {
                // Waiting as long as the run is overdue doubles the delay.
                let is_repeated = self.last.as_ref().is_some_and(LastRun::is_transient);
                let overdue = if is_repeated { run.time.since(self.due) } else { 0 };
                let longest = every_ms.unwrap_or(u64::MAX).min(TIMER_RETRY_MS_MAX);
                self.retrying_since = Some(self.due);
                self.due = run.time.after(overdue.min(longest).max(*TIMER_INTERVAL_MS.start()));
            }
            (_, Some(every_ms)) => {
                let missed = run.time.since(self.due) / every_ms;
                self.due = self.due.after((missed + 1).saturating_mul(every_ms));
            }
            (Ok(CallEndKind::Returned), None) => return None,
            (_, None) => self.state = TimerState::Failed,
        }
        Some(Self { last: Some(run), ..self })
    }

    /// Returns the call in its current `scope`, without the roles that the author has gained since
    /// it set the timer.
    pub fn call_in(&self, mut scope: CallScope) -> Call {
        if let (Some(now), Some(then)) = (&mut scope.principal, &self.call.scope.principal) {
            now.roles.retain(|role| then.roles.contains(role));
        }
        Call { scope, ..self.call.clone() }
    }
}

impl TimerState {
    /// Returns `pending`, `failed` or `paused`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Failed => "failed",
            Self::Paused => "paused",
        }
    }
}

impl LastRun {
    /// Returns true if the run may succeed once there is capacity or a deployment has finished.
    fn is_transient(&self) -> bool {
        use Refusal::{DiskFull, OverQuota, OverShare, TooManyLeases, TooManyTimers};
        matches!(
            self.ended,
            Ok(CallEndKind::Faulted(GuestFault::SchemaChanging | GuestFault::Table))
                | Err(OverQuota { .. } | OverShare { .. } | TooManyLeases | TooManyTimers)
                | Err(DiskFull { .. } | Refusal::ChangeRate { .. })
        )
    }

    /// Describes why the run wrote nothing, or returns `None` if the function returned.
    pub fn error(&self) -> Option<String> {
        match &self.ended {
            Ok(CallEndKind::Returned) => None,
            Ok(CallEndKind::Aborted) => Some("the function returned an error".into()),
            Ok(CallEndKind::Faulted(fault @ GuestFault::Table)) => Some(format!(
                "{fault}: `aspen function logs` names it; after a migration, deploy this alias too"
            )),
            Ok(CallEndKind::Faulted(fault)) => Some(fault.to_string()),
            Err(refusal) => Some(refusal.to_string()),
        }
    }
}

impl TimerId {
    /// Returns the key of the timer's record: the component, a zero byte and the name.
    ///
    /// # Errors
    /// Fails if the name is too long or is a reserved key.
    pub fn key(&self) -> Result<Key, Refusal> {
        let name = check_name(&self.name)?;
        let body = [self.component.to_string().as_bytes(), &[0], name].concat();
        Key::internal(Kind::Timer, &body, tag_hash(name)).map_err(|_| Refusal::BadTimerName)
    }

    /// Returns the identity in a key, or `None` if it is not the key of a timer's record.
    pub fn of(key: &Key) -> Option<TimerId> {
        let (Kind::Timer, body) = key.internal_parts()? else { return None };
        let mut parts = body.splitn(2, |byte| *byte == 0);
        let component = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
        Some(TimerId { component, name: Key::new(parts.next()?).ok()? })
    }

    /// Returns the range of the records of one component's timers, or of all timers.
    pub fn range(component: Option<&ComponentRef>) -> KeyRange {
        let prefix = component.map(|component| format!("{component}\0")).unwrap_or_default();
        KeyRange::internal(Kind::Timer, prefix.as_bytes())
    }
}

impl NewTimer {
    /// Checks that the timer and its call are within their limits.
    pub fn check(&self) -> Result<(), Refusal> {
        check_name(&self.call.key)?;
        let bytes = self.call.args.len();
        match self.every_ms {
            Some(every_ms) if !TIMER_INTERVAL_MS.contains(&every_ms) => {
                Err(Refusal::IntervalOutOfRange { every_ms })
            }
            _ if bytes > TIMER_ARGS_BYTES_MAX => {
                Err(Refusal::TimerTooLarge { bytes: bytes as u64 })
            }
            _ if !self.call.reads.is_empty() => Err(Refusal::TimerWithReads),
            _ if self.call.function.len() > NAME_BYTES_MAX => Err(Refusal::FunctionUnknown),
            _ => Ok(()),
        }
    }
}

impl TimerChange {
    /// Interprets a write; returns `None` if it does not concern a timer.
    pub fn of(write: &WriteOp) -> Option<TimerChange> {
        let id = TimerId::of(write.key())?;
        match write {
            WriteOp::Set { value, .. } => Some(Self::Set(Box::new(Timer::decode(value).ok()?))),
            WriteOp::Delete { .. } => Some(Self::Cancel(id)),
            WriteOp::Expire { .. } => None,
        }
    }

    pub fn name(&self) -> &Key {
        match self {
            Self::Set(timer) => timer.name(),
            Self::Cancel(id) => &id.name,
        }
    }

    /// Returns the new timer, or `None` for a cancellation.
    pub fn timer(&self) -> Option<&Timer> {
        if let Self::Set(timer) = self { Some(timer) } else { None }
    }
}

fn check_name(name: &Key) -> Result<&[u8], Refusal> {
    let is_valid = |name: &&[u8]| name.len() <= TIMER_NAME_BYTES_MAX && !is_internal(name);
    Some(name.as_bytes()).filter(is_valid).ok_or(Refusal::BadTimerName)
}
