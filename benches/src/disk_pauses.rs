//! Detects stalls on a mostly idle disk.
//!
//! A virtual machine's disk can stall for 50 ms, several times in a row, while the host reclaims
//! freed memory such as a deleted file's cache. Stalls that end with a large transfer are ignored
//! because an application caused them. Source: "Block layer statistics in /sys/block/DEV/stat" in
//! the Linux documentation.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{major, minor};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

const PAUSE_MIN: Duration = Duration::from_millis(30);

/// Writes scheduled within this time of a disk stall are considered to be affected by the stall.
const FELT: Duration = Duration::from_millis(100);

/// An amount of I/O small enough to complete well within [`PAUSE_MIN`].
const FEW_BYTES: u64 = 8 << 20;

/// A disk's I/O counters.
#[derive(Clone, Copy)]
struct Counters {
    /// Total bytes read, written and discarded.
    bytes: u64,
    /// Number of outstanding I/O requests.
    waiting: u64,
}

/// Monitors the working directory's disk until `stop` is set. Returns the one-second intervals,
/// counted from `begun`, in which the disk stalled.
pub fn seconds(begun: Instant, stop: &AtomicBool) -> BTreeSet<u64> {
    let mut seconds = BTreeSet::new();
    let Some(mut last) = counters() else { return seconds };
    let mut since = begun.elapsed();
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(SAMPLE_INTERVAL);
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
