//! Schedules: one-time or recurring calls that the shard runs automatically.
//!
//! ```text
//! every 10 s from t=10        t=10      t=20      t=30      t=40   t=50
//!                              run       |  no leader     |  run    run
//!                                        missed: run once, late; then in step again
//! ```
//!
//! Only entry time determines when a schedule is due. [`crate::entry::Command::RunSchedule`] runs
//! it as an ordinary call with the current permissions of the principal that created the schedule.
//! A single entry applies the writes and records the run, so each run happens exactly once, even
//! across leader changes. Missed runs are coalesced into one late run. Out of scope: cross-shard
//! calls.
//!
//! Schedules are held in memory; [`Schedules::take_changes`] returns the changes to persist with
//! the batch.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::codec::encode;
use crate::function::{Call, CallEndKind, CallScope};
use crate::ids::{Caller, ComponentHash, Name, Owner, Timestamp};
use crate::limits::{NAME_BYTES_MAX, SCHEDULE_ARGS_BYTES_MAX, SCHEDULE_INTERVAL_MS, SCHEDULES_MAX};
use crate::refusal::Refusal;

/// An offset added to a paused schedule's due time, large enough that the schedule never becomes
/// due.
const PAUSE_MS: u64 = 1 << 62;

/// A client's request to create a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSchedule {
    /// The schedule's name, unique within the shard that owns the call's key. An existing schedule
    /// with this name is replaced.
    pub name: Name,
    /// The call to run. It must have no read preconditions.
    pub call: Call,
    /// The time of the first call.
    pub first: FirstRun,
    /// The interval between calls in milliseconds, within [`SCHEDULE_INTERVAL_MS`], or `None` for a
    /// one-time call.
    pub every_ms: Option<u64>,
}

/// The time of the first call of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstRun {
    /// At this entry time, or immediately if it has passed.
    At(Timestamp),
    /// This many milliseconds after the entry that creates the schedule.
    After(u64),
}

impl NewSchedule {
    /// Checks that the schedule and its call are within their limits.
    pub fn check(&self) -> Result<(), Refusal> {
        self.call.check()?;
        if self.call.args.len() > SCHEDULE_ARGS_BYTES_MAX {
            return Err(Refusal::ArgumentsTooLarge { bytes: self.call.args.len() as u64 });
        }
        match self.every_ms {
            Some(every_ms) if !SCHEDULE_INTERVAL_MS.contains(&every_ms) => {
                Err(Refusal::IntervalOutOfRange { every_ms })
            }
            _ if !self.call.reads.is_empty() => Err(Refusal::ScheduleWithReads),
            _ if self.call.function.len() > NAME_BYTES_MAX => Err(Refusal::FunctionUnknown),
            _ => Ok(()),
        }
    }
}

/// A schedule as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub call: Call,
    /// The client that created the schedule; the function sees it as the caller.
    pub caller: Caller,
    /// The entry time at which the next call is due.
    pub due: Timestamp,
    /// The interval between calls in milliseconds. If `None`, the schedule is removed after one
    /// call.
    pub every_ms: Option<u64>,
    /// The number of calls so far.
    pub runs: u64,
    /// The last run and its result.
    pub last: Option<LastRun>,
}

/// The leader's decision to run or pause a schedule that is due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    pub name: Name,
    /// The SHA-256 of the encoded schedule. The run is skipped if the schedule has changed since
    /// the leader computed this hash.
    pub digest: ComponentHash,
    /// The call's scope under the current access list. If `None`, the schedule is paused instead of
    /// run.
    pub scope: Option<CallScope>,
}

impl ScheduledRun {
    pub fn new(name: &Name, schedule: &Schedule, scope: Option<CallScope>) -> Self {
        Self { name: name.clone(), digest: schedule.digest(), scope }
    }
}

/// One run of a schedule and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    /// The entry time of the run.
    pub time: Timestamp,
    /// How the call ended, or the refusal if it never started.
    pub ended: Result<CallEndKind, Refusal>,
}

impl Schedule {
    /// Returns the schedule's owner, which is derived from the name of the principal that created
    /// it, even if that principal is an administrator.
    pub fn owner(&self) -> Owner {
        self.call.scope.principal.as_ref().map_or(Owner::ADMIN, |author| Owner::of(&author.name))
    }

    pub(crate) fn digest(&self) -> ComponentHash {
        ComponentHash::of(&encode(self))
    }

    /// Returns true if the schedule is paused until [`crate::entry::Command::Unpause`].
    pub fn is_paused(&self) -> bool {
        self.due.get() / PAUSE_MS == 1
    }

    /// Pauses or resumes the schedule, preserving its next run time.
    pub fn with_pause(self, is_paused: bool) -> Self {
        let due = match (self.is_paused(), is_paused) {
            (false, true) => self.due.after(PAUSE_MS),
            (true, false) => Timestamp::new(self.due.get() - PAUSE_MS),
            _ => self.due,
        };
        Self { due, ..self }
    }

    /// Creates a schedule at entry time `now`.
    pub(crate) fn new(new: &NewSchedule, caller: Caller, now: Timestamp) -> Self {
        let due = match new.first {
            FirstRun::At(time) => time,
            FirstRun::After(ms) => now.after(ms),
        };
        let (call, every_ms) = (new.call.clone(), new.every_ms);
        Self { call, caller, due, every_ms, runs: 0, last: None }
    }

    /// Advances the schedule to its first due time after `run`, or returns `None` if there is none.
    pub(crate) fn after_run(mut self, run: LastRun) -> Option<Self> {
        let every_ms = self.every_ms?;
        let missed = run.time.since(self.due) / every_ms;
        self.due = self.due.after((missed + 1).saturating_mul(every_ms));
        self.runs += 1;
        self.last = Some(run);
        Some(self)
    }
}

/// The schedules of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedules {
    by_name: BTreeMap<Name, Schedule>,
    by_due: BTreeSet<(Timestamp, Name)>,
    changed: BTreeSet<Name>,
}

impl Schedules {
    /// True if a schedule with this name can be stored without exceeding the schedule limit.
    pub fn has_capacity_for(&self, name: &Name) -> bool {
        self.by_name.len() < SCHEDULES_MAX || self.by_name.contains_key(name)
    }

    /// Adds or replaces a schedule. The caller must have checked the limit on the number of
    /// schedules.
    pub fn set(&mut self, name: Name, schedule: Schedule) {
        assert!(self.has_capacity_for(&name), "more than {SCHEDULES_MAX} schedules");
        self.remove(&name);
        self.changed.insert(name.clone());
        self.restore(name, schedule);
    }

    /// Removes a schedule. Returns true if it existed.
    pub fn remove(&mut self, name: &Name) -> bool {
        let Some(schedule) = self.by_name.remove(name) else { return false };
        self.by_due.remove(&(schedule.due, name.clone()));
        self.changed.insert(name.clone());
        true
    }

    /// Looks up a schedule by name.
    pub fn get(&self, name: &Name) -> Option<&Schedule> {
        self.by_name.get(name)
    }

    /// Returns the schedules that are due at entry time `now`, ordered by due time and then by
    /// name.
    pub fn due(&self, now: Timestamp) -> impl Iterator<Item = (&Name, &Schedule)> {
        let due = self.by_due.iter().take_while(move |(due, _)| *due <= now);
        due.filter_map(|(_, name)| self.by_name.get_key_value(name))
    }

    /// Returns the time when the next schedule is due.
    pub fn next_due(&self) -> Option<Timestamp> {
        self.by_due.first().map(|(due, _)| *due)
    }

    /// Returns all schedules, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, &Schedule)> {
        self.by_name.iter()
    }

    /// Takes the changes since the last call; `None` marks a removed schedule.
    pub fn take_changes(&mut self) -> Vec<(Name, Option<Schedule>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|name| (name.clone(), self.get(&name).cloned())).collect()
    }

    /// Restores a stored schedule.
    pub fn restore(&mut self, name: Name, schedule: Schedule) {
        self.by_due.insert((schedule.due, name.clone()));
        self.by_name.insert(name, schedule);
    }
}
