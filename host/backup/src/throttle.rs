//! Backup throttling: a fixed rate or, by default, a low duty cycle while other clients are
//! writing.
//!
//! ```text
//! others   . . . . write write write write write write . . . . . .
//! backup   copy copy copy | pause ........... | copy | pause .. | copy copy
//! ```
//!
//! Unlike a fixed rate, a duty cycle suits any machine. Guarantees that the backup stops pausing
//! well before its views expire. Out of scope: yielding to read-only clients, because load is
//! detected by counting commits.

use std::time::Duration;

use aspen_client::{Client, KeyRange, Timestamp};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// How long to copy between load checks, and how long to pause afterward.
const TURN: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_secs(3);

/// The time after which a backup stops pausing: half a view's lifetime.
const THROTTLE_TIME_MAX: Duration = Duration::from_secs(300);

/// Number of commits per second above which the cluster is considered busy. Below this rate, any
/// machine has spare capacity for a backup.
const BUSY_COMMITS: u64 = 200;

/// A timestamp and the number of commits up to that time.
type Sample = (Timestamp, u64);

/// A throttle shared by all shards in a backup.
pub struct Throttle<'a> {
    client: &'a Client,
    /// The rate limit in bytes per second, or `None` to slow down only while other clients are
    /// writing.
    rate: Option<u64>,
    started: Instant,
    /// This lock is held during a pause, so that copying pauses on all shards.
    progress: Mutex<Progress>,
}

struct Progress {
    bytes: u64,
    slice_started: Instant,
    sample: Option<Sample>,
}

impl<'a> Throttle<'a> {
    /// Starts the first time slice.
    pub fn new(client: &'a Client, rate: Option<u64>) -> Self {
        let started = Instant::now();
        Throttle {
            client,
            rate,
            started,
            progress: Mutex::new(Progress { bytes: 0, slice_started: started, sample: None }),
        }
    }

    /// Records that `bytes` were copied and waits if throttling is needed.
    pub async fn wait(&self, bytes: u64) {
        let mut progress = self.progress.lock().await;
        progress.bytes += bytes;
        if let Some(rate) = self.rate {
            let due = Duration::from_secs_f64(progress.bytes as f64 / rate.max(1) as f64);
            if let Some(early) = due.checked_sub(self.started.elapsed()) {
                sleep(early).await;
            }
        } else if progress.slice_started.elapsed() >= TURN
            && self.started.elapsed() < THROTTLE_TIME_MAX
        {
            let sample = self
                .client
                .watermark(KeyRange::all())
                .await
                .ok()
                .map(|mark| (mark.time, mark.commits()));
            if progress.sample.zip(sample).is_some_and(|(before, now)| is_busy(before, now)) {
                sleep(PAUSE).await;
            }
            (progress.sample, progress.slice_started) = (sample, Instant::now());
        }
    }
}

fn is_busy((then, before): Sample, (now, commits): Sample) -> bool {
    commits.saturating_sub(before) * 1_000 > BUSY_COMMITS * now.since(then)
}
