//! The environment of one workload: clients, a rate limit, and a record of its requests.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use aspen_client::{Client, Error, ErrorKind, GuestFault, Refusal};
use aspen_tests::history::Choices;
use tokio::time::sleep;

use crate::check::Result;
use crate::hosts::PATIENCE;

/// The state that all workloads share.
pub struct Shared {
    pub majority: Client,
    pub minority: Client,
    /// On the minority's host. It sends no writes, whose failures would reveal a deposed leader.
    pub reader: Client,
    /// With the majority, and with the default timeouts. Snapshots open one at a time, so a client
    /// that times out early only lengthens the queue.
    pub auditor: Client,
    pub directory: PathBuf,
    pub porcupine: PathBuf,
    pub seed: u64,
    pub interval: Duration,
    pub start: Instant,
    pub is_over: AtomicBool,
    pub last_id: AtomicU64,
}

pub struct Site<'a> {
    pub shared: &'a Shared,
    pub name: &'static str,
    seed: u64,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    samples: Vec<Sample>,
    /// When each worker began its last successful request.
    progress: Vec<Option<Duration>>,
}

#[derive(Clone, Copy)]
pub struct Sample {
    pub started: Duration,
    pub latency: Duration,
    pub status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Ok,
    /// The request had no effect, because of a conflict or an outage.
    Failed,
    Unknown,
}

/// A sequential process with at most one request in flight.
pub struct Worker<'a> {
    pub client: &'a Client,
    pub number: u64,
    pub choices: Choices,
    pub site: &'a Site<'a>,
    last_error: Cell<String>,
}

impl<'a> Site<'a> {
    pub fn new(shared: &'a Shared, name: &'static str) -> Self {
        let seed = Choices::new(shared.seed ^ shared.last_id.fetch_add(1, Relaxed)).below(u64::MAX);
        Site { shared, name, seed, log: Mutex::default() }
    }

    pub fn worker(&'a self, client: &'a Client) -> Worker<'a> {
        let mut log = self.log();
        let number = log.progress.len() as u64;
        log.progress.push(None);
        let choices = Choices::new(self.seed ^ number);
        Worker { client, number, choices, site: self, last_error: Cell::default() }
    }

    /// Returns one worker for each side of a partition.
    pub fn pair(&'a self) -> [Worker<'a>; 2] {
        [self.worker(&self.shared.majority), self.worker(&self.shared.minority)]
    }

    /// True if every worker has succeeded in a request that it began after `time`.
    pub fn has_progressed(&self, time: Duration) -> bool {
        self.log().progress.iter().min().is_some_and(|slowest| *slowest >= Some(time))
    }

    pub fn workers(&self) -> usize {
        self.log().progress.len()
    }

    pub fn samples(&self) -> Vec<Sample> {
        self.log().samples.clone()
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Worker<'_> {
    /// Waits for the next turn. A workload's workers take their turns within a few milliseconds of
    /// each other, so that requests overlap even at a low rate.
    pub async fn continues(&mut self) -> bool {
        let Shared { start, interval, is_over, .. } = self.site.shared;
        let phase =
            (start.elapsed().as_micros() + u128::from(self.site.seed)) % interval.as_micros();
        let jitter = Duration::from_millis(self.choices.below(15));
        sleep(*interval - Duration::from_micros(phase as u64) + jitter).await;
        !is_over.load(Relaxed)
    }

    pub fn record(&self, started: Instant, status: Status) {
        let (latency, started) = (started.elapsed(), started - self.site.shared.start);
        let mut log = self.site.log();
        log.samples.push(Sample { started, latency, status });
        if status == Status::Ok {
            log.progress[self.number as usize] = Some(started);
        }
    }

    /// Records a request. Returns `None` after an outage or a conflict, and fails on other errors.
    pub async fn attempt<T>(
        &self,
        request: impl Future<Output = std::result::Result<T, Error>>,
    ) -> Result<Option<T>> {
        use ErrorKind::{Conflict, OutcomeUnknown, Unavailable};
        let started = Instant::now();
        let result = request.await;
        let status = match &result {
            Ok(_) => Status::Ok,
            Err(error) if error.kind() == OutcomeUnknown => Status::Unknown,
            Err(error) if matches!(error.kind(), Conflict | Unavailable) => Status::Failed,
            Err(error) if matches!(error.refusal(), Some(Refusal::DiskFull { .. })) => {
                Status::Failed
            }
            Err(error) if error.fault() == Some(&GuestFault::SchemaChanging) => Status::Failed,
            // A snapshot scan cannot continue after its leader has changed.
            Err(error) if matches!(error.reply(), Some(aspen_client::ErrorReply::ViewLost)) => {
                Status::Failed
            }
            Err(error) => return Err(format!("unexpected {}: {error}", error.kind()).into()),
        };
        self.record(started, status);
        Ok(result.map_err(|error| self.last_error.set(error.to_string())).ok())
    }

    /// Repeats a request with one idempotency key until it succeeds. A write must then have been
    /// applied exactly once, so that a model need not allow for unknown outcomes.
    pub async fn complete<T>(
        &self,
        request: impl AsyncFn(&Client) -> std::result::Result<T, Error>,
    ) -> Result<T> {
        let key = self.site.shared.last_id.fetch_add(1, Relaxed).to_string();
        let (client, started) = (self.client.with_idempotency_key(key)?, Instant::now());
        while started.elapsed() < PATIENCE {
            match self.attempt(request(&client)).await? {
                Some(reply) => return Ok(reply),
                None => sleep(self.site.shared.interval).await,
            }
        }
        Err(format!("a request failed for {PATIENCE:?}: {}", self.last_error.take()).into())
    }
}
