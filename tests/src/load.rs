//! Generates client load while a test injects faults, and checks the resulting history.
//!
//! Each client has its own connection and sessions, uses the shared keys of a [`Workload`], and
//! increments a private counter. Some clients time out quickly and some are canceled mid-operation,
//! which produces unknown outcomes for both applied and unapplied writes.
//!
//! Guarantees that [`Load::finish`] fails if an acknowledged increment was lost or applied twice,
//! and that [`must_be_good`] fails if the history is not strictly serializable. Out of scope:
//! injecting the faults.

use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, Options, Ticket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::history::{History, Outcome, Recorder, Report, Workload, check};

/// How long clients may make no progress before the test fails. Far longer than any election.
const PATIENCE: Duration = Duration::from_secs(90);

/// How a client waits for outcomes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Temper {
    /// Waits for an outcome however long that takes.
    Patient,
    /// Times out before a new leader is elected.
    Impatient,
    /// The operation is canceled after the other clients complete a few more steps.
    Stopped,
}

impl Temper {
    fn of(client: u64) -> Temper {
        [Temper::Patient, Temper::Impatient, Temper::Stopped][client as usize % 3]
    }

    fn options(self) -> Options {
        let limit = if self == Temper::Impatient { Duration::from_millis(250) } else { PATIENCE };
        Options::default().timeout(limit).attempt_timeout(limit.min(Duration::from_secs(1)))
    }
}

/// Totals for all clients.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Number of completed steps, regardless of outcome.
    steps: usize,
    /// Number of acknowledged increments.
    acknowledged: usize,
    /// Number of steps whose transaction committed.
    committed: usize,
}

/// A set of running clients.
pub struct Load {
    ticket: Ticket,
    recorder: Recorder,
    clients: JoinSet<Count>,
    progress: watch::Sender<Progress>,
    stop: watch::Sender<bool>,
}

impl Load {
    /// Starts the clients. Each one pauses for `rest` after every step.
    pub async fn start(ticket: Ticket, clients: u64, rest: Duration) -> Load {
        let (recorder, progress) = (Recorder::new(1), watch::Sender::default());
        let stop = watch::Sender::new(false);
        let mut load = Load { ticket, recorder, clients: JoinSet::new(), progress, stop };
        for process in 0..clients {
            let temper = Temper::of(process);
            let client = load.connect(temper).await;
            let workload = Workload::new(client.clone(), load.recorder.clone(), process, 1);
            let count = Count::new(process);
            let recorder = load.recorder.clone();
            let worker = Worker { process, client, workload, recorder, count, temper, rest };
            load.clients.spawn(worker.work(load.progress.clone(), load.stop.subscribe()));
        }
        load
    }

    /// Connects with a long timeout. Later requests use the timeouts for `temper`.
    async fn connect(&self, temper: Temper) -> Client {
        let end = tokio::time::Instant::now() + PATIENCE;
        loop {
            match Client::connect_with(&self.ticket, temper.options()).await {
                Ok(client) => return client,
                Err(error) => assert!(tokio::time::Instant::now() < end, "no client: {error}"),
            }
        }
    }

    /// Waits for `count` more steps, regardless of their outcome.
    pub async fn steps(&self, count: usize) {
        let wanted = self.progress.borrow().steps + count;
        self.wait_for(|progress| progress.steps >= wanted).await;
    }

    /// Waits for `count` more acknowledged increments and as many committed transactions, which
    /// shows that the cluster is available.
    pub async fn acknowledged(&self, count: usize) {
        let before = *self.progress.borrow();
        let is_done = |now: &Progress| {
            now.acknowledged >= before.acknowledged + count
                && now.committed >= before.committed + count
        };
        self.wait_for(is_done).await;
    }

    async fn wait_for(&self, is_done: impl Fn(&Progress) -> bool) {
        let mut progress = self.progress.subscribe();
        let done = tokio::time::timeout(PATIENCE, progress.wait_for(is_done)).await;
        assert!(done.is_ok(), "no progress: {:?}", *self.progress.borrow());
    }

    /// Stops the clients, checks their counters and returns the history. The cluster must be
    /// available.
    pub async fn finish(mut self) -> History {
        self.stop.send_replace(true);
        let client = self.connect(Temper::Patient).await;
        let (mut clients, mut acknowledged) = (0, 0);
        while let Some(count) = self.clients.join_next().await {
            let count = count.unwrap();
            count.check(&client).await;
            (clients, acknowledged) = (clients + 1, acknowledged + count.acknowledged);
        }
        println!("{clients} clients, {acknowledged} increments acknowledged");
        // A final scan reveals which writes with unknown outcomes were applied.
        Workload::new(client.clone(), self.recorder.clone(), clients, 1).scan().await;
        client.close().await;
        self.recorder.history()
    }
}

/// The state of one load-generating client.
struct Worker {
    process: u64,
    client: Client,
    workload: Workload,
    recorder: Recorder,
    count: Count,
    temper: Temper,
    rest: Duration,
}

impl Worker {
    async fn work(
        mut self,
        progress: watch::Sender<Progress>,
        stop: watch::Receiver<bool>,
    ) -> Count {
        for step in 0.. {
            if *stop.borrow() {
                break;
            }
            let mut others = progress.subscribe();
            let wanted = others.borrow().steps + 2 + step % 8;
            let is_late = others.wait_for(|others| others.steps >= wanted);
            let work = async {
                self.workload.step().await;
                self.count.up(&self.client).await
            };
            let acknowledged = tokio::select! {
                acknowledged = work => usize::from(acknowledged),
                _ = is_late, if self.temper == Temper::Stopped => 0,
            };
            let outcome = self.recorder.last(self.process).map(|last| last.outcome);
            progress.send_modify(|progress| {
                progress.steps += 1;
                progress.committed +=
                    usize::from(matches!(outcome, Some(Outcome::Committed { .. })));
                progress.acknowledged += acknowledged;
            });
            tokio::time::sleep(self.rest).await;
        }
        self.client.close().await;
        self.count
    }
}

/// A key with a single writer. Its version is the number of applied writes.
struct Count {
    key: String,
    acknowledged: u64,
    unknown: u64,
}

impl Count {
    fn new(process: u64) -> Count {
        Count { key: format!("count/{process}"), acknowledged: 0, unknown: 0 }
    }

    /// Writes the key and returns true if the write was acknowledged.
    async fn up(&mut self, client: &Client) -> bool {
        // Count the write as unknown until the response arrives, because this future may be
        // dropped.
        self.unknown += 1;
        let written = client.put(&self.key, (self.acknowledged + self.unknown).to_string()).await;
        let Ok(written) = written else { return false };
        self.unknown -= 1;
        self.acknowledged += 1;
        self.must_be_possible(written.version.get());
        true
    }

    /// Checks the key at the end of the run.
    async fn check(&self, client: &Client) {
        let found = client.get(&self.key).await.expect("the cluster is available");
        self.must_be_possible(found.map_or(0, |record| record.version.get()));
    }

    fn must_be_possible(&self, version: u64) {
        let Count { key, acknowledged, unknown } = self;
        let possible = *acknowledged..=acknowledged + unknown;
        assert!(possible.contains(&version), "{key} has version {version}, possible: {possible:?}");
    }
}

/// Checks a history. On failure, saves it in `directory` as JSON lines, which can be loaded with
/// `text.parse::<History>()`.
///
/// # Panics
/// If it is not strictly serializable.
pub fn must_be_good(directory: &str, name: &str, history: &History) -> Report {
    let report = check(history);
    if !report.is_good() {
        let path = Path::new(directory).join(format!("{name}.jsonl"));
        std::fs::write(&path, history.to_json_lines()).unwrap();
        panic!("history saved to {}: {report}", path.display());
    }
    println!("{report}");
    report
}
