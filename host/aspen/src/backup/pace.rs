//! The speed of a backup: a fixed rate, or by default a small share of the time while others write.
//!
//! ```text
//! others   . . . . write write write write write write . . . . . .
//! backup   copy copy copy | rest ............ | copy | rest ... | copy copy
//! ```
//!
//! A share of the time fits every machine, and a rate does not. Promises that the rests end long before the views of the
//! backup do. Leaves out clients that only read: no commit shows them.

use std::time::Duration;

use aspen_client::{Client, KeyRange, Timestamp};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// The time of copying between two looks at the others, and the rest after it.
const TURN: Duration = Duration::from_millis(200);
const REST: Duration = Duration::from_secs(3);

/// The time after which a backup rests no more: half of the life of a view.
const YIELDS_FOR: Duration = Duration::from_secs(300);

/// Commits a second above which the others are busy: fewer leave every machine time for a backup.
const BUSY_COMMITS: u64 = 200;

/// A time, and the number of commits up to then.
type Look = (Timestamp, u64);

/// The speed of all shards of a backup together.
pub struct Pace<'a> {
    client: &'a Client,
    /// Bytes a second; `None`: yield to others.
    rate: Option<u64>,
    begun: Instant,
    /// Held during a rest, so that all shards rest.
    progress: Mutex<Progress>,
}

struct Progress {
    bytes: u64,
    turn_begun: Instant,
    look: Option<Look>,
}

impl<'a> Pace<'a> {
    /// Begins the first turn.
    pub fn new(client: &'a Client, rate: Option<u64>) -> Self {
        let begun = Instant::now();
        Pace {
            client,
            rate,
            begun,
            progress: Mutex::new(Progress { bytes: 0, turn_begun: begun, look: None }),
        }
    }

    /// Notes that `bytes` were copied, and waits if that was too fast.
    pub async fn wait(&self, bytes: u64) {
        let mut progress = self.progress.lock().await;
        progress.bytes += bytes;
        if let Some(rate) = self.rate {
            let due = Duration::from_secs_f64(progress.bytes as f64 / rate.max(1) as f64);
            if let Some(early) = due.checked_sub(self.begun.elapsed()) {
                sleep(early).await;
            }
        } else if progress.turn_begun.elapsed() >= TURN && self.begun.elapsed() < YIELDS_FOR {
            let look = self
                .client
                .mark(KeyRange::all())
                .await
                .ok()
                .map(|mark| (mark.time, mark.commits()));
            if progress.look.zip(look).is_some_and(|(before, now)| is_busy(before, now)) {
                sleep(REST).await;
            }
            (progress.look, progress.turn_begun) = (look, Instant::now());
        }
    }
}

fn is_busy((then, before): Look, (now, commits): Look) -> bool {
    commits.saturating_sub(before) * 1_000 > BUSY_COMMITS * now.since(then)
}
