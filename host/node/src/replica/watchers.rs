//! A shard's watchers, and the single task that reads the change log for all of them.
//!
//! ```text
//! applied r42: b, c     one task reads r42     a..b keeps waiting
//!                                              b..d is woken, and reads r42 itself
//! ```
//!
//! Guarantees that apply wakes one task and that change sets are scanned once, regardless of the
//! number of watchers. A change to a key that no client is watching costs one lookup. No wakeup is
//! lost, because a range is checked against every change set after its client's revision. Out of
//! scope: response pages (`reads/changes.rs`).

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use aspen_core::change::ChangeSet;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_core::range_set::RangeSet;
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_store::StateReader;
use futures::future::{Either, select};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{CHANGES_PAUSE, CHANGES_READ_BYTES};

/// How long a shard lets changes accumulate before checking its watches again, if the previous
/// batch matched a watch. This value is multiplied by the number of waiting clients.
const CHANGES_PAUSE_EACH: Duration = Duration::from_micros(1);

/// All watchers of one shard.
#[derive(Default)]
pub struct Watchers {
    waiting: Mutex<Waiting>,
    /// Held by the watcher that is reading the change log on behalf of all watchers.
    reading: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Waiting {
    /// All ranges have been checked against the change sets up to this revision.
    through: Revision,
    ranges: BTreeMap<u64, (KeyRange, oneshot::Sender<Revision>)>,
    /// The union of all `ranges`. It may also include ranges that have since been removed.
    watched: RangeSet,
    /// The next watcher's id.
    next: u64,
    /// The earliest time for the next change log read. Changes that arrive before then are read in
    /// one batch.
    pause: Option<Instant>,
}

/// The result of a wait.
pub struct WaitEnd {
    /// No key in the range changed up to this revision.
    pub unchanged: Revision,
    /// True if keys in the range may have changed after the revision `unchanged`.
    pub is_woken: bool,
}

/// A registered watcher. Dropping it cancels the wait.
struct Watcher<'a> {
    watchers: &'a Watchers,
    number: u64,
    /// Receives the revision up to which the range is unchanged.
    woken: oneshot::Receiver<Revision>,
}

impl Watchers {
    /// Waits for a change to `range` after revision `after`, with `until` as the deadline. The
    /// replica must have applied that revision.
    pub async fn wait(
        &self,
        reader: &StateReader,
        range: &KeyRange,
        after: Revision,
        until: Instant,
    ) -> WaitEnd {
        let Some(mut watcher) = self.enter(range, after) else {
            return WaitEnd { unchanged: after, is_woken: true };
        };
        let left = until.saturating_duration_since(Instant::now());
        let read = pin!(self.read_for_all(reader));
        let waited = match timeout(left, select(&mut watcher.woken, read)).await {
            Ok(Either::Left((Ok(unchanged), _))) => WaitEnd { unchanged, is_woken: true },
            _ => watcher.leave(),
        };
        WaitEnd { unchanged: waited.unchanged.max(after), ..waited }
    }

    /// Registers a watcher. Returns `None` if the shared reader is already past `after`, since
    /// change sets would be missed.
    fn enter(&self, range: &KeyRange, after: Revision) -> Option<Watcher<'_>> {
        let mut waiting = self.waiting();
        if waiting.ranges.is_empty() {
            waiting.through = after;
        }
        if after < waiting.through {
            return None;
        }
        let (wake, woken) = oneshot::channel();
        let number = waiting.next;
        waiting.next += 1;
        waiting.ranges.insert(number, (range.clone(), wake));
        waiting.watched.insert(range);
        if waiting.watched.parts() > 2 * waiting.ranges.len() {
            waiting.rebuild_union();
        }
        Some(Watcher { watchers: self, number, woken })
    }

    /// Waits to become the shared reader, then reads the change log for all watchers. Never
    /// returns.
    async fn read_for_all(&self, reader: &StateReader) {
        let _guard = self.reading.lock().await;
        loop {
            let (through, pause) = {
                let waiting = self.waiting();
                (waiting.through, waiting.pause)
            };
            // Even a sleep of zero length lasts until the timer's next millisecond.
            if let Some(pause) = pause.filter(|pause| *pause > Instant::now()) {
                sleep(pause.saturating_duration_since(Instant::now())).await;
            }
            reader.beyond(through).await;
            self.read(reader, through).await;
        }
    }

    /// Reads the change sets after `after` and wakes the affected watchers.
    /// Cancellation changes nothing, so the next shared reader repeats the read.
    async fn read(&self, reader: &StateReader, after: Revision) {
        let mut bytes = 0;
        let take = move |(keys, has_switched): &mut (Vec<Key>, bool), set: &ChangeSet| {
            *has_switched |= set.layout().is_some();
            let has_capacity = bytes <= CHANGES_READ_BYTES;
            if has_capacity {
                bytes += set.bytes();
                keys.extend(set.changes.iter().map(|change| change.key.clone()));
            }
            has_capacity
        };
        // The error can be dropped here, because each affected client encounters it again when it
        // reads its own page. The same holds for a reshard.
        let (mut keys, through) = match reader.fold_changes(after, (vec![], false), take).await {
            Ok(Ok(((keys, false), found))) => (keys, Some(found.through)),
            _ => (vec![], None),
        };
        let mut waiting = self.waiting();
        let count = waiting.ranges.len();
        keys.retain(|key| waiting.watched.contains(key.as_bytes()));
        keys.sort_unstable();
        let is_changed = |range: &KeyRange| {
            let at = keys.partition_point(|key| key.as_bytes() < &range.start[..]);
            keys.get(at).is_some_and(|key| range.contains(key.as_bytes()))
        };
        if through.is_none() || !keys.is_empty() {
            waiting.wake(after, |range| through.is_none() || is_changed(range));
        }
        waiting.through = through.unwrap_or(after);
        let is_quiet = waiting.ranges.len() == count;
        let pause = if is_quiet { CHANGES_PAUSE } else { CHANGES_PAUSE_EACH * count as u32 };
        waiting.pause = Some(Instant::now() + pause);
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

impl Waiting {
    /// Wakes the watchers whose ranges changed after revision `after`.
    fn wake(&mut self, after: Revision, is_changed: impl Fn(&KeyRange) -> bool) {
        let count = self.ranges.len();
        for (_, (_, wake)) in self.ranges.extract_if(.., |_, (range, _)| is_changed(range)) {
            // The watcher may have just been dropped.
            let _ = wake.send(after);
        }
        if self.ranges.len() == count {
            self.rebuild_union();
        }
    }

    /// Removes ranges that are no longer watched from the union.
    fn rebuild_union(&mut self) {
        self.watched = RangeSet::default();
        self.ranges.values().for_each(|(range, _)| self.watched.insert(range));
    }
}

impl Watcher<'_> {
    /// Ends a wait that timed out, handling the case in which the watcher was woken at the same
    /// time.
    fn leave(mut self) -> WaitEnd {
        let mut waiting = self.watchers.waiting();
        waiting.ranges.remove(&self.number);
        let woken = self.woken.try_recv().ok();
        WaitEnd { unchanged: woken.unwrap_or(waiting.through), is_woken: woken.is_some() }
    }
}

impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        self.watchers.waiting().ranges.remove(&self.number);
    }
}
