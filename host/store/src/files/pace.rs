//! The pace of work on large files while nobody waits for that work: flushes, snapshots, and all that gives room back.
//!
//! ```text
//! flush    w.........w.........w.........wwwwwwwww        w: work   .: rest
//! apply    batch      batch      batch   | writes pile up quickly
//! ```
//!
//! A request passes from thread to thread some forty times, and each pass waits while a flush has the core. So flushes work
//! in short turns, and rest in between. A lower priority could not be taken back when apply needs the flush.
//!
//! Promises that all such work of a process together takes a small share of one core, and that nothing rests while a [`Hurry`]
//! exists or a time of [`hurry_for`] runs: a resting flush holds a thread that the hurried one may need. Writes that pile up
//! quickly begin such times, so the rests come back soon after a burst.
//! Leaves out which writes pile up (`apply/worker.rs`, `snapshot/due.rs`, `log/exchange.rs`).

use std::cell::Cell;
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use crate::limits::{
    BACKLOG_BYTES, BACKLOG_HURRY, BACKLOG_WINDOW, FILE_REST_FACTOR, FILE_TURN, FILE_TURN_MAX,
};
use crate::sync::lock;

static RESTS: Mutex<Rests> = Mutex::new(Rests::EMPTY);

/// Wakes the threads that rest.
static HURRY_BEGINS: Condvar = Condvar::new();

static BACKLOG: Mutex<Backlog> = Mutex::new(Backlog { since: None, bytes: 0 });

thread_local! {
    /// The begin of this thread's turn; `None` without a [`PacedWork`].
    static TURN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The rests and hurries of all threads.
struct Rests {
    /// The end of the latest rest.
    end: Option<Instant>,
    /// The number of [`Hurry`] values.
    hurries: usize,
    /// The end of a hurry that ends by itself.
    hurry_end: Option<Instant>,
}

impl Rests {
    const EMPTY: Rests = Rests { end: None, hurries: 0, hurry_end: None };

    fn is_hurried(&self, now: Instant) -> bool {
        self.hurries > 0 || self.hurry_end.is_some_and(|end| now < end)
    }

    /// Returns the end of the rest after a turn from `begun` to `now`. The rests of several threads follow each other.
    fn book_rest(&mut self, begun: Instant, now: Instant) -> Option<Instant> {
        // The simulation has one thread, and its work takes no time.
        if cfg!(madsim) || self.is_hurried(now) {
            return None;
        }
        let from = self.end.map_or(now, |end| end.max(now));
        self.end = Some(from + (now - begun).min(FILE_TURN_MAX) * FILE_REST_FACTOR);
        self.end
    }

    fn wake(&self) {
        if self.end.is_some_and(|end| Instant::now() < end) {
            HURRY_BEGINS.notify_all();
        }
    }
}

/// The bytes that have piled up lately.
struct Backlog {
    since: Option<Instant>,
    bytes: usize,
}

impl Backlog {
    /// Adds bytes; returns true each time that [`BACKLOG_BYTES`] have come within [`BACKLOG_WINDOW`].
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

/// Keeps all work on files from resting, until it is dropped.
pub struct Hurry(());

impl Hurry {
    pub fn begin() -> Hurry {
        let mut rests = lock(&RESTS);
        rests.hurries += 1;
        rests.wake();
        Hurry(())
    }
}

impl Drop for Hurry {
    fn drop(&mut self) {
        lock(&RESTS).hurries -= 1;
    }
}

/// Keeps all work on files from resting for this time.
pub fn hurry_for(time: Duration) {
    let mut rests = lock(&RESTS);
    rests.hurry_end = rests.hurry_end.max(Some(Instant::now() + time));
    rests.wake();
}

/// Notes writes that take memory or disk until some work on a file ends. Many of them in a short time hurry that work.
pub fn note_backlog(bytes: usize) {
    if lock(&BACKLOG).add(bytes, Instant::now()) {
        hurry_for(BACKLOG_HURRY);
    }
}

/// Returns true if work on files must not rest now.
pub fn is_hurried() -> bool {
    lock(&RESTS).is_hurried(Instant::now())
}

/// Lets the thread that made it rest in [`pace`], until that thread drops it. It must not be held across an `await`.
pub struct PacedWork {
    is_nested: bool,
}

impl PacedWork {
    pub fn begin() -> PacedWork {
        let outer = TURN.get();
        TURN.set(outer.or(Some(Instant::now())));
        PacedWork { is_nested: outer.is_some() }
    }
}

impl Drop for PacedWork {
    fn drop(&mut self) {
        if !self.is_nested {
            TURN.set(None);
        }
    }
}

/// Returns true if this thread does [`PacedWork`] and nobody hurries.
pub fn may_rest() -> bool {
    TURN.get().is_some() && !is_hurried()
}

/// Rests if this thread does [`PacedWork`] and its turn is over. Long work calls this often.
pub fn pace() {
    let Some(begun) = TURN.get().filter(|begun| begun.elapsed() >= FILE_TURN) else { return };
    let (mut rests, now) = (lock(&RESTS), Instant::now());
    if let Some(end) = rests.book_rest(begun, now) {
        let goes_on = |rests: &mut Rests| !rests.is_hurried(Instant::now());
        drop(HURRY_BEGINS.wait_timeout_while(rests, end - now, goes_on));
    }
    TURN.set(Some(Instant::now()));
}

/// Returns the end of the rest after a turn that began at `begun`, for a thread that has other work meanwhile.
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
        // A long turn waited for the disk, most of the time.
        let late = begun + 1_000 * rest;
        assert_eq!(rests.book_rest(begun, late), Some(late + FILE_TURN_MAX * FILE_REST_FACTOR));
        rests.hurry_end = Some(late + rest);
        assert_eq!(rests.book_rest(begun, late), None);
    }

    #[test]
    fn thread_has_turns_only_within_its_outermost_work() {
        let outer = PacedWork::begin();
        drop(PacedWork::begin());
        assert!(TURN.get().is_some());
        drop(outer);
        pace();
        assert_eq!(TURN.get(), None);
    }
}
