//! [`TimerQueue`]: one owner's timers in the order of their due times. [`TimerPage`]: a listing.
//!
//! Guarantees that the work of each read is bounded, however many timers the shard has. Out of
//! scope: maintaining the index (`internal.rs`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{ComponentRef, Owner, Revision, Timestamp};
use crate::key::{INTERNAL_PREFIX, Key, KeyRange, Kind};
use crate::limits::{SCAN_ENTRIES_MAX, TIMER_PAGE_BYTES};
use crate::state::internal::{FAILED, index_prefix, usage_key};
use crate::state::timer::{Timer, TimerId, TimerRun};
use crate::view::{HostError, Record, View};

/// A position in one owner's timers. Resuming from it avoids rereading the tombstones that fired
/// timers leave in the memtables.
#[derive(Clone, Debug)]
pub struct TimerQueue {
    prefix: Bytes,
    start: Bytes,
}

/// An entry of a [`TimerQueue`].
#[derive(Clone, Debug)]
pub struct QueuedTimer {
    pub due: Timestamp,
    /// The key of the timer's record.
    pub key: Key,
}

/// Selects the timers of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerFilter {
    /// Selects only the timers of this alias.
    pub component: Option<ComponentRef>,
    /// Selects only the timers whose last run failed.
    pub failed: bool,
}

/// One page of a shard's timers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerPage {
    /// The timers. A page may be empty although more follow.
    pub timers: Vec<Timer>,
    /// The position after which the next page starts, or `None` at the end.
    pub next: Option<Key>,
}

/// The timers of a shard that fail or do not run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimerHealth {
    /// The number of timers whose last run failed, up to 1,000.
    pub failed: u64,
    /// The milliseconds since the earliest pending timer became due.
    pub overdue_ms: u64,
}

impl TimerHealth {
    /// Reads the state of a shard's timers at entry time `now`.
    pub fn read(view: &dyn View, now: Timestamp) -> Result<TimerHealth, HostError> {
        let mut health = TimerHealth::default();
        if TimerQueue::last_change(view)?.is_some() {
            health.failed = few_failed(view)?.map_or(SCAN_ENTRIES_MAX, |keys| keys.len()) as u64;
            for owner in TimerQueue::owners(view)? {
                for first in TimerQueue::new(owner).peek(view, Some(now), 1)? {
                    health.overdue_ms = health.overdue_ms.max(now.since(first.due));
                }
            }
        }
        Ok(health)
    }
}

impl TimerQueue {
    /// Returns the position before all of the timers of `owner`.
    pub fn new(owner: Owner) -> Self {
        let prefix = Bytes::from(index_prefix(Kind::Timer, owner));
        Self { start: prefix.clone(), prefix }
    }

    /// Returns a revision that changes with every timer, or `None` if the shard has no timers.
    pub fn last_change(view: &dyn View) -> Result<Option<Revision>, HostError> {
        Ok(view.get(&usage_key(Kind::Timer, None))?.map(|record| record.mod_revision))
    }

    /// Returns the owners that have timers.
    pub fn owners(view: &dyn View) -> Result<Vec<Owner>, HostError> {
        let total = usage_key(Kind::Timer, None);
        let mut owners = vec![];
        view.scan(&KeyRange::prefix(total.clone()).after(&total), false, &mut |key, _| {
            owners.extend(key.last_chunk().map(|owner| Owner::new(u64::from_be_bytes(*owner))));
            true
        })?;
        Ok(owners)
    }

    /// Returns the next 1 to `max` timers that are due by `until`, if any. Without `until`, failed
    /// timers come last, and those that are still pending appear twice.
    pub fn peek(
        &self,
        view: &dyn View,
        until: Option<Timestamp>,
        max: usize,
    ) -> Result<Vec<QueuedTimer>, HostError> {
        let end = KeyRange::prefix(self.position(until.unwrap_or(FAILED))).end;
        let range = KeyRange { start: self.start.clone(), end };
        let mut found = vec![];
        if range.is_empty() {
            return Ok(found);
        }
        view.scan(&range, false, &mut |entry, _| {
            let parts = entry[self.prefix.len()..].split_first_chunk();
            let (due, rest) = parts.expect("an index entry has a due time");
            let key = Key::new([INTERNAL_PREFIX, &[Kind::Timer as u8], rest].concat());
            let key = key.expect("a key is shorter than its index entry");
            found.push(QueuedTimer { due: Timestamp::new(u64::from_be_bytes(*due)), key });
            found.len() < max
        })?;
        Ok(found)
    }

    /// Returns a run of the first due timer with its stored scope, for a shard without a leader
    /// that authorizes runs, such as the model.
    pub fn first_run(view: &dyn View, now: Timestamp) -> Result<Option<TimerRun>, HostError> {
        for owner in Self::owners(view)? {
            if let Some(first) = Self::new(owner).peek(view, Some(now), 1)?.pop() {
                return first.load(view).map(|(_, run)| Some(run));
            }
        }
        Ok(None)
    }

    /// Moves the position to just after `timer`.
    pub fn skip(&mut self, timer: &QueuedTimer) {
        let rest = &timer.key.as_bytes()[INTERNAL_PREFIX.len() + 1..];
        self.start = [&self.position(timer.due)[..], rest, &[0]].concat().into();
    }

    fn position(&self, due: Timestamp) -> Bytes {
        [&self.prefix[..], &due.get().to_be_bytes()].concat().into()
    }
}

impl QueuedTimer {
    /// Reads the timer from the view that listed it. The run has the timer's stored scope.
    pub fn load(&self, view: &dyn View) -> Result<(Timer, TimerRun), HostError> {
        let record = indexed(view, &self.key)?;
        let timer = Timer::decode(&record.value)?;
        let key = self.key.clone();
        let scope = Some(timer.call.scope.clone());
        Ok((timer, TimerRun { key, revision: record.mod_revision, scope, after: None }))
    }
}

impl TimerPage {
    /// Reads the page that starts after the position `after`.
    pub fn read(
        view: &dyn View,
        filter: &TimerFilter,
        after: Option<&Key>,
    ) -> Result<TimerPage, HostError> {
        let mut range = TimerId::range(filter.component.as_ref());
        if let Some(after) = after {
            range.start = range.after(after).start.max(range.start);
        }
        let mut values = vec![];
        let mut bytes = 0;
        let mut next = None;
        let mut visit = |key: &[u8], record: Record| {
            bytes += record.value.as_bytes().len();
            values.push(record.value);
            if values.len() >= SCAN_ENTRIES_MAX || bytes >= TIMER_PAGE_BYTES {
                next = Key::new(key).ok();
            }
            next.is_none()
        };
        if let Some(keys) = filter.failed.then(|| few_failed(view)).transpose()?.flatten() {
            for key in keys.iter().filter(|key| range.contains(key.as_bytes())) {
                if !visit(key.as_bytes(), indexed(view, key)?) {
                    break;
                }
            }
        } else if !range.is_empty() {
            view.scan(&range, false, &mut visit)?;
        }
        let mut timers = values.iter().map(Timer::decode).collect::<Result<Vec<_>, _>>()?;
        timers.retain(|timer| !filter.failed || timer.has_failed());
        Ok(TimerPage { timers, next })
    }
}

/// Returns the sorted keys of all failed timers, or `None` if there are more than fit on a page.
fn few_failed(view: &dyn View) -> Result<Option<Vec<Key>>, HostError> {
    let mut keys = vec![];
    for mut queue in TimerQueue::owners(view)?.into_iter().map(TimerQueue::new) {
        queue.start = queue.position(FAILED);
        keys.extend(queue.peek(view, None, SCAN_ENTRIES_MAX)?.into_iter().map(|it| it.key));
        if keys.len() >= SCAN_ENTRIES_MAX {
            return Ok(None);
        }
    }
    keys.sort();
    Ok(Some(keys))
}

fn indexed(view: &dyn View, key: &Key) -> Result<Record, HostError> {
    view.get(key)?.ok_or_else(|| HostError::new("reading a timer", "its index entry is dangling"))
}
