//! The clients that wait for changes of a shard, and the one task that reads the change log for all of them.
//!
//! ```text
//! applied r42: b, c     one task reads r42     a..b waits on
//!                                              b..d is woken, and reads r42 itself
//! ```
//!
//! Promises that apply wakes one task and that change sets are read once, however many clients wait; that changes which nobody
//! waits for cost one search each; and that nobody is left asleep: a range is compared with every change set after the revision
//! that its client has seen. Leaves out the pages that clients get (`requests/changes.rs`).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};

use aspen_core::change::ChangeSet;
use aspen_core::ids::Revision;
use aspen_core::key::{Key, KeyRange};
use aspen_store::StateReader;
use futures::future::{Either, select};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::range_union::RangeUnion;
use crate::limits::{CHANGES_PAUSE, CHANGES_PAUSE_EACH, CHANGES_READ_BYTES};

/// All who wait for changes of one shard.
#[derive(Default)]
pub struct Watchers {
    waiting: Mutex<Waiting>,
    /// Held by the one who reads for all.
    reading: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Waiting {
    /// All ranges were compared with the change sets up to this revision.
    through: Revision,
    ranges: BTreeMap<u64, (KeyRange, oneshot::Sender<Revision>)>,
    /// Has the keys of all `ranges`, and of some that have left.
    watched: RangeUnion,
    /// The number of the next one who waits.
    next: u64,
    /// The time before which the change log is not read again: what comes until then is read at once.
    pause: Option<Instant>,
}

/// The end of a wait.
pub struct WaitEnd {
    /// No key of the range changed up to this revision.
    pub unchanged: Revision,
    /// Keys of the range may have changed after it.
    pub is_woken: bool,
}

/// One who waits. Dropping it ends the wait.
struct Watcher<'a> {
    watchers: &'a Watchers,
    number: u64,
    /// Receives the revision up to which no key of the range changed.
    woken: oneshot::Receiver<Revision>,
}

impl Watchers {
    /// Waits until keys of `range` change after revision `after`, or until `until`. The replica has this revision.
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

    /// Adds one who waits. Returns `None` if the others are beyond `after`: change sets between would be missed.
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
        waiting.watched.add(range);
        if waiting.watched.parts() > 2 * waiting.ranges.len() {
            waiting.forget_left();
        }
        Some(Watcher { watchers: self, number, woken })
    }

    /// Reads the change log for all who wait, when it is this one's turn. Does not end.
    async fn read_for_all(&self, reader: &StateReader) {
        let _turn = self.reading.lock().await;
        loop {
            let (through, pause) = {
                let waiting = self.waiting();
                (waiting.through, waiting.pause)
            };
            if let Some(pause) = pause {
                sleep(pause.saturating_duration_since(Instant::now())).await;
            }
            reader.beyond(through).await;
            self.read(reader, through);
        }
    }

    /// Reads the change sets after `after`, and wakes those whose keys they change.
    fn read(&self, reader: &StateReader, after: Revision) {
        let (mut keys, mut bytes): (Vec<Key>, usize) = Default::default();
        let found = reader.changes(after, &mut |set: &ChangeSet| {
            let has_room = bytes <= CHANGES_READ_BYTES;
            if has_room {
                bytes += set.bytes();
                keys.extend(set.changes.iter().map(|change| change.key.clone()));
            }
            has_room
        });
        // A client that cannot be served any more finds the reason when it reads for itself.
        let through = found.ok().and_then(Result::ok).map(|found| found.through);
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
        self.waiting.lock().expect("no panic under the lock")
    }
}

impl Waiting {
    /// Wakes those whose ranges have changed after revision `after`.
    fn wake(&mut self, after: Revision, is_changed: impl Fn(&KeyRange) -> bool) {
        let count = self.ranges.len();
        for (_, (_, wake)) in self.ranges.extract_if(.., |_, (range, _)| is_changed(range)) {
            // One that has just gone hears nothing.
            let _ = wake.send(after);
        }
        if self.ranges.len() == count {
            self.forget_left();
        }
    }

    /// Takes the ranges that have left out of the watched keys.
    fn forget_left(&mut self) {
        self.watched = RangeUnion::default();
        self.ranges.values().for_each(|(range, _)| self.watched.add(range));
    }
}

impl Watcher<'_> {
    /// Ends the wait. Its time is over, but it may have been woken at the same moment.
    fn leave(mut self) -> WaitEnd {
        let mut waiting = self.watchers.waiting();
        let is_unchanged = waiting.ranges.remove(&self.number).is_some();
        let through = waiting.through;
        drop(waiting);
        match self.woken.try_recv() {
            Ok(unchanged) => WaitEnd { unchanged, is_woken: true },
            Err(_) => WaitEnd { unchanged: through, is_woken: !is_unchanged },
        }
    }
}

impl Drop for Watcher<'_> {
    fn drop(&mut self) {
        self.watchers.waiting().ranges.remove(&self.number);
    }
}
