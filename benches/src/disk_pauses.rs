//! Pauses of a disk that has little to do.
//!
//! A virtual machine's disk can stand still for 50 ms, several times in a row, while its host takes freed memory back, such as the cache of a deleted
//! file. A pause that ends with many bytes moved is not counted: a program has caused it.
//! Source of the numbers: "Block layer statistics in /sys/block/DEV/stat" of Linux's manual.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{major, minor};

const LOOK_EVERY: Duration = Duration::from_millis(5);

const PAUSE_MIN: Duration = Duration::from_millis(30);

/// The time before and after a pause in which a write that is due still feels it.
const FELT: Duration = Duration::from_millis(100);

/// Bytes that a disk reads, writes or frees in much less than [`PAUSE_MIN`].
const FEW_BYTES: u64 = 8 << 20;

/// The counters of a disk.
#[derive(Clone, Copy)]
struct Counters {
    /// Read, written and freed.
    bytes: u64,
    /// Requests that are not answered yet.
    waiting: u64,
}

/// Returns the seconds from `begun` on in which the disk of the working folder paused, until `stop`.
pub fn seconds(begun: Instant, stop: &AtomicBool) -> BTreeSet<u64> {
    let mut seconds = BTreeSet::new();
    let Some(mut last) = counters() else { return seconds };
    let mut since = begun.elapsed();
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(LOOK_EVERY);
        let has_moved = |now: &Counters| now.bytes > last.bytes || now.waiting == 0;
        let Some(now) = counters().filter(has_moved) else { continue };
        let end = begun.elapsed();
        if end - since >= PAUSE_MIN && now.bytes - last.bytes <= FEW_BYTES {
            seconds.extend(since.saturating_sub(FELT).as_secs()..=(end + FELT).as_secs());
        }
        (last, since) = (now, end);
    }
    seconds
}

fn counters() -> Option<Counters> {
    let device = std::fs::metadata(".").ok()?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let text = std::fs::read_to_string(path).ok()?;
    let field = |number: usize| text.split_whitespace().nth(number - 1)?.parse::<u64>().ok();
    Some(Counters { bytes: (field(3)? + field(7)? + field(14)?) * 512, waiting: field(9)? })
}
