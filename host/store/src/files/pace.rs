//! The pace of work on large files while nobody waits for that work: flushes, snapshots, and copies that give room back.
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

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::limits::{
    BACKLOG_BYTES, BACKLOG_HURRY, BACKLOG_WINDOW, FILE_REST_FACTOR, FILE_TURN, FILE_TURN_MAX,
};
use crate::sync::lock;

/// The number of [`Hurry`] values in this process.
static HURRIES: AtomicUsize = AtomicUsize::new(0);

/// The end of the latest rest of all threads.
static RESTS_END: Mutex<Option<Instant>> = Mutex::new(None);

/// The end of a hurry that ends by itself.
static HURRY_END: Mutex<Option<Instant>> = Mutex::new(None);

static BACKLOG: Mutex<Backlog> = Mutex::new(Backlog { since: None, bytes: 0 });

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
        HURRIES.fetch_add(1, Ordering::Relaxed);
        Hurry(())
    }
}

impl Drop for Hurry {
    fn drop(&mut self) {
        HURRIES.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Keeps all work on files from resting for this time.
pub fn hurry_for(time: Duration) {
    let mut end = lock(&HURRY_END);
    *end = (*end).max(Some(Instant::now() + time));
}

/// Notes writes that take memory or disk until some work on a file ends. Many of them in a short time hurry that work.
pub fn note_backlog(bytes: usize) {
    if lock(&BACKLOG).add(bytes, Instant::now()) {
        hurry_for(BACKLOG_HURRY);
    }
}

/// Returns true if work on files must not rest now.
pub fn is_hurried() -> bool {
    HURRIES.load(Ordering::Relaxed) > 0 || lock(&HURRY_END).is_some_and(|end| Instant::now() < end)
}

/// Returns a function for one piece of work to call often. The function sleeps when a turn is over.
pub fn pace() -> impl FnMut() + Send + 'static {
    let mut begun = Instant::now();
    move || {
        let now = Instant::now();
        // The simulation has one thread, and its work takes no time.
        if cfg!(madsim) || now - begun < FILE_TURN {
            return;
        }
        if !is_hurried() {
            let end = book_rest(&mut lock(&RESTS_END), begun, now);
            std::thread::sleep(end - now);
        }
        begun = Instant::now();
    }
}

/// Returns the end of the rest after a turn from `begun` to `now`. The rests of several threads follow each other.
fn book_rest(rests_end: &mut Option<Instant>, begun: Instant, now: Instant) -> Instant {
    let from = rests_end.map_or(now, |end| end.max(now));
    *rests_end.insert(from + (now - begun).min(FILE_TURN_MAX) * FILE_REST_FACTOR)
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
        let (begun, mut rests_end) = (Instant::now(), None);
        let (now, rest) = (begun + FILE_TURN, FILE_TURN * FILE_REST_FACTOR);
        assert_eq!(book_rest(&mut rests_end, begun, now), now + rest);
        assert_eq!(book_rest(&mut rests_end, begun, now), now + 2 * rest);
        // A long turn waited for the disk, most of the time.
        let late = begun + 1_000 * rest;
        assert_eq!(book_rest(&mut rests_end, begun, late), late + FILE_TURN_MAX * FILE_REST_FACTOR);
    }
}
