//! A run's clients and their environment.
//!
//! Clients have different timeouts. Some give up before a new leader is elected, which produces
//! unknown outcomes. Clients stop automatically after the planned duration. Out of scope: the
//! workloads (`workloads.rs`).

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, Error, ErrorKind, Options};
use aspen_net::BoxFuture;
use bytes::Bytes;
use madsim::task::JoinHandle;
use madsim::time::{Instant, sleep};

use super::background::{DRIFT_MS_MAX, DRIFT_STEP};
use super::cluster::SimCluster;
use super::fault_kind::FaultKind;
use super::plan::Plan;
use super::trace::Trace;

/// The request timeout for the harness's own client.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// A running workload.
pub struct RunningWorkload {
    /// The client tasks, which exit on their own.
    pub clients: Vec<JoinHandle<()>>,
    /// Checks the results after all clients have exited and all faults are healed.
    pub check: Box<dyn FnOnce(Client) -> BoxFuture<()>>,
}

/// The workload environment: a cluster, its plan, and everything that clients need.
pub struct Site<'a> {
    pub cluster: &'a SimCluster,
    pub plan: &'a Plan,
    /// Components by name.
    pub components: Arc<BTreeMap<String, Bytes>>,
    /// The time at which clients stop.
    pub until: Instant,
    /// Records events.
    pub trace: Trace,
    next_client: Cell<u8>,
}

/// A running client: its number, connection and stop time.
#[derive(Clone)]
pub struct Worker {
    pub number: u8,
    pub client: Client,
    pub trace: Trace,
    /// True if the run causes no shard outages.
    pub is_steady: bool,
    /// True if the shard count changes during the run.
    pub reshards: bool,
    /// How far entry time may be ahead of true time, in milliseconds.
    pub ahead_ms_max: i64,
    until: Instant,
    pause: Duration,
}

impl Worker {
    /// Pauses between operations. Returns false if it is time to stop.
    pub async fn continues(&self) -> bool {
        sleep(self.pause.mul_f64(rand::random_range(0.0..1.0))).await;
        self.has_time()
    }

    /// Returns false if it is time to stop.
    pub fn has_time(&self) -> bool {
        Instant::now() < self.until
    }

    /// Records a client event.
    pub fn log(&self, what: impl std::fmt::Display) {
        self.trace.event(format_args!("c{} {what}", self.number));
    }
}

impl<'a> Site<'a> {
    /// Creates an environment whose clients are numbered from `first`.
    pub fn new(
        cluster: &'a SimCluster,
        plan: &'a Plan,
        components: Arc<BTreeMap<String, Bytes>>,
        trace: &Trace,
        first: u8,
    ) -> Self {
        let (until, trace) = (Instant::now() + plan.work, trace.clone());
        Self { cluster, plan, components, until, trace, next_client: Cell::new(first) }
    }

    /// Starts another client.
    pub fn client<W, F>(&self, work: W) -> JoinHandle<()>
    where
        W: FnOnce(Worker) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let number = self.next_client.get();
        self.next_client.set(number + 1);
        // Every third client times out before a new leader is elected.
        let limit = Duration::from_millis(if number % 3 == 0 { 400 } else { 10_000 });
        let limit = limit + self.plan.round_trip() * if number % 3 == 0 { 6 } else { 30 };
        let attempt = limit.min(self.plan.attempt_timeout(Duration::from_millis(700)));
        let (trace, until, pause) = (self.trace.clone(), self.until, self.plan.pause);
        let Plan { faults, loss, scenario, .. } = self.plan;
        let reshards = self.plan.reshards;
        let is_calm = faults.iter().all(|fault| *fault == FaultKind::ClockJump);
        let is_steady = is_calm && *loss <= 0.01 && scenario.is_none() && !reshards;
        let drift =
            self.plan.work.as_millis() as i64 / DRIFT_STEP.as_millis() as i64 * DRIFT_MS_MAX;
        // Allow for a healthy clock's error, the tolerance for entry timestamps, and half of the
        // round-trip time of a clock probe.
        let ahead_ms_max = self.plan.clock_off_ms(0) + drift + 1_000 + 500;
        let options = Options::default().timeout(limit).attempt_timeout(attempt);
        self.cluster.run_client(number, options, move |client| async move {
            work(Worker { number, client, trace, is_steady, reshards, ahead_ms_max, until, pause })
                .await
        })
    }
}

/// Returns true for the errors that injected faults are allowed to cause.
pub fn is_outage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::OutcomeUnknown)
}

/// Retries an essential request until it succeeds.
pub async fn retry_until_ok<T, E: std::fmt::Display, F: Future<Output = Result<T, E>>>(
    request: impl Fn() -> F,
) -> T {
    for _ in 0..100 {
        match request().await {
            Ok(done) => return done,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
    let error = request().await.err().map(|error| error.to_string());
    panic!("liveness: a setup request keeps failing: {error:?}")
}
