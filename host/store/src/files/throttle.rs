//! Throttles background work on large files: flushes, snapshots and space reclamation.
//!
//! ```text
//! flush    w.........w.........w.........wwwwwwwww        w: work   .: pause
//! apply    batch      batch      batch   | a write backlog builds up
//! ```
//!
//! A request is handed between threads about forty times, and each handoff waits if a flush is
//! using the core. Flushes therefore run in short time slices separated by pauses. Thread priority
//! is not used because it could not be raised again when apply needs the flush.
//!
//! Guarantees that all throttled work in a process uses a small share of one core, and that nothing
//! pauses while a [`Boost`] or [`boost_for`] is active, since a paused flush holds a thread that an
//! urgent one may need. A fast-growing backlog triggers timed boosts, so throttling resumes soon
//! after a burst. Out of scope: what counts as backlog (`apply/worker.rs`, `snapshot/due.rs`,
//! `log/compaction.rs`).

use std::cell::Cell;
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use crate::limits::{
    BACKLOG_BOOST, BACKLOG_BYTES, BACKLOG_WINDOW, FILE_REST_FACTOR, FILE_TURN, FILE_TURN_MAX,
};
use crate::sync::lock;

static RESTS: Mutex<Rests> = Mutex::new(Rests::EMPTY);

/// Wakes paused threads.
static BOOST_BEGINS: Condvar = Condvar::new();

static BACKLOG: Mutex<Backlog> = Mutex::new(Backlog { since: None, bytes: 0 });

thread_local! {
    /// Start of this thread's time slice, or `None` outside [`ThrottledWork`].
    static TURN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Pause and boost state shared by all threads.
struct Rests {
    /// The end of the latest pause.
    end: Option<Instant>,
    /// The number of [`Boost`] values.
    hurries: usize,
    /// The expiry of a timed boost.
    boost_end: Option<Instant>,
}

impl Rests {
    const EMPTY: Rests = Rests { end: None, hurries: 0, boost_end: None };

    fn is_boosted(&self, now: Instant) -> bool {
        self.hurries > 0 || self.boost_end.is_some_and(|end| now < end)
    }

    /// Reserves the pause for a time slice from `begun` to `now`, and returns its end. Pauses for
    /// different threads are scheduled back to back.
    fn book_rest(&mut self, begun: Instant, now: Instant) -> Option<Instant> {
        // The simulation has one thread, and its work takes no time.
        if cfg!(madsim) || self.is_boosted(now) {
            return None;
        }
        let from = self.end.map_or(now, |end| end.max(now));
        self.end = Some(from + (now - begun).min(FILE_TURN_MAX) * FILE_REST_FACTOR);
        self.end
    }

    fn wake(&self) {
        if self.end.is_some_and(|end| Instant::now() < end) {
            BOOST_BEGINS.notify_all();
        }
    }
}

/// Recently accumulated backlog, in bytes.
struct Backlog {
    since: Option<Instant>,
    bytes: usize,
}

impl Backlog {
    /// Adds bytes. Returns true whenever [`BACKLOG_BYTES`] accumulate within [`BACKLOG_WINDOW`].
    fn add(&mut self, bytes: usize, now: Instant) -> bool {
        if self.since.is_none_or(|since| now > since + BACKLOG_WINDOW) {
            *self = Backlog { since: Some(now), bytes: 0 };
        }
        self.bytes += bytes;
        let is_quick = self.bytes >= BACKLOG_BYTES;
        if is_quick {
            self.since = None;
        }
        is_quick
    }
}

/// Disables file throttling until dropped.
pub struct Boost(());

impl Boost {
    pub fn begin() -> Boost {
        let mut rests = lock(&RESTS);
        rests.hurries += 1;
        rests.wake();
        Boost(())
    }
}

impl Drop for Boost {
    fn drop(&mut self) {
        lock(&RESTS).hurries -= 1;
    }
}

/// Disables file throttling for the given duration.
pub fn boost_for(time: Duration) {
    let mut rests = lock(&RESTS);
    rests.boost_end = rests.boost_end.max(Some(Instant::now() + time));
    rests.wake();
}

/// Records writes that use memory or disk space until background work completes. A burst of them
/// boosts that work.
pub fn note_backlog(bytes: usize) {
    if lock(&BACKLOG).add(bytes, Instant::now()) {
        boost_for(BACKLOG_BOOST);
    }
}

/// Returns true if throttling is currently disabled.
pub fn is_boosted() -> bool {
    lock(&RESTS).is_boosted(Instant::now())
}

/// Enables [`throttle`] on the current thread until dropped. Must not be held across an `await`.
pub struct ThrottledWork {
    is_nested: bool,
}

impl ThrottledWork {
    pub fn begin() -> ThrottledWork {
        let outer = TURN.get();
        TURN.set(outer.or(Some(Instant::now())));
        ThrottledWork { is_nested: outer.is_some() }
    }
}

impl Drop for ThrottledWork {
    fn drop(&mut self) {
        if !self.is_nested {
            TURN.set(None);
        }
    }
}

/// Returns true if this thread is doing [`ThrottledWork`] and no boost is active.
pub fn may_rest() -> bool {
    TURN.get().is_some() && !is_boosted()
}

/// Pauses if this thread is doing [`ThrottledWork`] and has used its time slice. Long-running work
/// should call this often.
pub fn throttle() {
    let Some(begun) = TURN.get().filter(|begun| begun.elapsed() >= FILE_TURN) else { return };
    let (mut rests, now) = (lock(&RESTS), Instant::now());
    if let Some(end) = rests.book_rest(begun, now) {
        let continues = |rests: &mut Rests| !rests.is_boosted(Instant::now());
        drop(BOOST_BEGINS.wait_timeout_while(rests, end - now, continues));
    }
    TURN.set(Some(Instant::now()));
}

/// Reserves the pause for a time slice that started at `begun` and returns its end, for threads
/// that do other work instead of sleeping.
pub fn book_rest(begun: Instant) -> Option<Instant> {
    lock(&RESTS).book_rest(begun, Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_hurries_only_while_it_grows_quickly() {
        let (begun, mut backlog) = (Instant::now(), Backlog { since: None, bytes: 0 });
        let mut add =
            |windows: u32| backlog.add(BACKLOG_BYTES / 2, begun + windows * BACKLOG_WINDOW);
        assert_eq!([0, 0, 0, 1].map(&mut add), [false, true, false, true]);
        assert_eq!([1, 3, 5, 7].map(&mut add), [false; 4]);
    }

    #[test]
    fn rests_of_threads_follow_each_other_and_are_bounded() {
        let (begun, mut rests) = (Instant::now(), Rests::EMPTY);
        let (now, rest) = (begun + FILE_TURN, FILE_TURN * FILE_REST_FACTOR);
        assert_eq!(rests.book_rest(begun, now), Some(now + rest));
        assert_eq!(rests.book_rest(begun, now), Some(now + 2 * rest));
        // A long time slice is mostly disk wait.
        let late = begun + 1_000 * rest;
        assert_eq!(rests.book_rest(begun, late), Some(late + FILE_TURN_MAX * FILE_REST_FACTOR));
        rests.boost_end = Some(late + rest);
        assert_eq!(rests.book_rest(begun, late), None);
    }

    #[test]
    fn thread_has_turns_only_within_its_outermost_work() {
        let outer = ThrottledWork::begin();
        drop(ThrottledWork::begin());
        assert!(TURN.get().is_some());
        drop(outer);
        throttle();
        assert_eq!(TURN.get(), None);
    }
}
