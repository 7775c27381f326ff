//! The pace of work on a state's file while nobody waits for that work.
//!
//! ```text
//! flush    w.........w.........w.........wwwwwwwww        w: work   .: rest
//! apply    batch      batch      batch   | the next memtable is half full
//! ```
//!
//! A request passes from thread to thread some forty times, and each pass waits while a flush has the core. So flushes work
//! in short turns, and rest in between. A lower priority could not be taken back when apply needs the flush.
//!
//! Promises that all such work of a process together takes a small share of one core, and that nothing rests while a [`Hurry`]
//! exists: a resting flush holds a thread that the hurried one may need. Leaves out when work is hurried (`apply/worker.rs`,
//! `apply/snapshot_builder.rs`).

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use crate::limits::{FILE_REST_FACTOR, FILE_TURN, FILE_TURN_MAX};
use crate::sync::lock;

/// The number of [`Hurry`] values in this process.
static HURRIES: AtomicUsize = AtomicUsize::new(0);

/// The end of the latest rest of all threads.
static RESTS_END: Mutex<Option<Instant>> = Mutex::new(None);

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

/// Returns true while a [`Hurry`] exists.
pub fn is_hurried() -> bool {
    HURRIES.load(Ordering::Relaxed) > 0
}

/// Returns a function for one piece of work to call often. The function sleeps when a turn is over.
pub fn pace() -> impl FnMut() + Send + 'static {
    let mut begun = Instant::now();
    move || {
        let now = Instant::now();
        // The simulation has one thread, and its work takes no time.
        if cfg!(madsim) || now - begun < FILE_TURN || is_hurried() {
            return;
        }
        let end = book_rest(&mut lock(&RESTS_END), begun, now);
        std::thread::sleep(end - now);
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
