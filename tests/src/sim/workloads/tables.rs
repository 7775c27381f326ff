//! Functions write a table while its schema changes.
//!
//! One client uploads components with various indexes, sets canaries, drops indexes and migrates
//! the rows, and abandons some of these changes halfway. Some of them violate a unique index, and
//! another client cancels some. In every snapshot, the indexes of every shard's schema must match
//! the rows and have no duplicates. No write may be lost, and every job must finish. In some runs
//! the table is replicated, and every shard's copy must also match.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use aspen_client::{Client, Error, ErrorKind, GuestFault};
use aspen_tables::descriptor::Descriptor;
use aspen_tables::guest::Operation;
use aspen_tables::schema::Schema;
use aspen_tables::value::Value;
use futures::future::join;
use madsim::time::{sleep, timeout};
use rand::{random_bool, random_range};

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};
use crate::tables::{INDEXES, ITEM, audit, component, execute, key, row, scan, schema};

const WRITERS: u32 = 3;
/// Number of rows per writer.
const ROWS: u32 = 8;
/// Minimum number of schema changes. The other clients run until these are done.
const CHANGES: usize = 4;
const COLORS: [&str; 4] = ["red", "green", "blue", "gray"];

#[derive(Default)]
struct Progress {
    /// The table will not be dropped anymore.
    is_permanent: AtomicBool,
    /// The table is permanent and replicated, so calls with any tag can write a row.
    is_replicated: AtomicBool,
    is_done: AtomicBool,
}

impl Progress {
    async fn continues(&self, worker: &Worker) -> bool {
        worker.continues().await || !self.is_done.load(Relaxed)
    }
}

/// The values that a row may have.
#[derive(Clone, Debug, Default)]
struct Expected {
    acknowledged: Option<Vec<Value>>,
    /// The writes that may take effect at any time.
    unknown: Vec<Option<Vec<Value>>>,
}

pub async fn prepare(client: &Client) {
    create(client).await;
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let (progress, (sender, rows)) = (Arc::<Progress>::default(), std::sync::mpsc::channel());
    let (first, second) = (progress.clone(), progress.clone());
    let mut clients = vec![
        site.client(|worker| deploy(worker, first)),
        site.client(|worker| async move {
            join(observe(worker.clone(), &second), interfere(worker, &second)).await;
        }),
    ];
    for first in (0..WRITERS).map(|writer| writer * ROWS) {
        let (progress, sender) = (progress.clone(), sender.clone());
        clients.push(site.client(move |worker| async move {
            let rows = write(worker, &progress, first).await;
            (first..).zip(rows).for_each(|row| sender.send(row).unwrap());
        }));
    }
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            finish_jobs(&client).await;
            let Descriptor { version, replicated, .. } =
                retry_until_ok(|| client.tables().describe(ITEM)).await;
            // The active component must match the table.
            retry_until_ok(|| execute(&client, 0, Operation::Get, key(0))).await;
            upload(&client, Schema { replicated, ..schema(version + 1, without_unique()) }).await;
            let mut stored = retry_until_ok(|| audit(&client)).await;
            for (id, expected) in rows.try_iter() {
                let row = stored.remove(&id);
                let is_expected = row == expected.acknowledged || expected.unknown.contains(&row);
                assert!(is_expected, "tables: row {id} is {row:?}, not {expected:?}");
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

/// Returns the indexes that can be built over any rows.
fn without_unique() -> &'static [&'static str] {
    &INDEXES[..4]
}

fn some_of(indexes: &[&'static str]) -> Vec<&'static str> {
    indexes.iter().copied().filter(|_| random_bool(0.35)).collect()
}

async fn create(client: &Client) {
    let replicated = random_bool(0.25);
    upload(client, Schema { replicated, ..schema(1, &some_of(&INDEXES)) }).await;
}

async fn upload(client: &Client, schema: Schema) {
    let component = component(&schema);
    retry_until_ok(|| client.functions().upload(ITEM, component.clone())).await;
}

async fn finish_jobs(client: &Client) {
    while retry_until_ok(|| client.tables().jobs()).await.iter().any(|job| job.is_running()) {
        sleep(Duration::from_millis(100)).await;
    }
}

async fn deploy(worker: Worker, progress: Arc<Progress>) {
    let (client, functions) = (&worker.client, worker.client.functions());
    sleep(Duration::from_millis(500)).await;
    if random_bool(0.2) {
        attempt(&worker, "drop table", client.tables().drop_table(ITEM)).await;
        retry_until_ok(|| client.tables().drop_table(ITEM)).await;
        let rows = retry_until_ok(|| audit(client)).await;
        assert!(rows.is_empty(), "tables: a dropped table has rows {rows:?}");
        create(client).await;
    }
    progress.is_permanent.store(true, Relaxed);
    let mut step = 0;
    while worker.continues().await || step < CHANGES {
        if random_bool(0.8) {
            finish_jobs(client).await;
        }
        let Descriptor { version, replicated, .. } =
            retry_until_ok(|| client.tables().describe(ITEM)).await;
        progress.is_replicated.store(replicated, Relaxed);
        let indexes = some_of(&INDEXES);
        let next = component(&Schema { replicated, ..schema(version, &indexes) });
        if random_bool(0.4) {
            let next = component(&Schema { replicated, ..schema(version + 1, &indexes) });
            attempt(&worker, "migrate", functions.upload(ITEM, next)).await;
        } else if random_bool(0.25) {
            for index in indexes {
                attempt(&worker, "drop index", client.tables().drop_index(ITEM, index)).await;
            }
        } else if random_bool(0.5) {
            attempt(&worker, "upload", functions.upload(ITEM, next)).await;
        } else {
            let canary = async {
                let previous = functions.describe(ITEM).await?.component;
                functions.upload(ITEM, next).await?;
                functions.canary(ITEM, Some((previous, 50))).await
            };
            attempt(&worker, "canary", canary).await;
        }
        step += 1;
        sleep(Duration::from_millis(random_range(0..600))).await;
    }
    progress.is_done.store(true, Relaxed);
}

/// Runs a schema change, and may abandon it as a crashed client would.
async fn attempt<T>(worker: &Worker, what: &str, change: impl Future<Output = Result<T, Error>>) {
    let limit = Duration::from_secs_f64(0.05 * random_range(0.0..9.0_f64).exp2());
    match timeout(limit, Box::pin(change)).await {
        Ok(result) => report(worker, what, &result),
        Err(_) => worker.log(format_args!("{what}: abandoned")),
    }
}

/// Logs a result. Faults and concurrent schema changes cause errors, but never corruption.
fn report<T>(worker: &Worker, what: &str, result: &Result<T, Error>) {
    use ErrorKind::{Conflict, FailedPrecondition, FunctionError, NotFound};
    let Err(error) = result else { return worker.log(format_args!("{what}: done")) };
    worker.log(format_args!("{what}: {error}"));
    let is_expected = is_outage(error)
        || matches!(error.kind(), Conflict | FailedPrecondition | FunctionError | NotFound)
        || matches!(error.fault(), Some(GuestFault::Table | GuestFault::SchemaChanging));
    let text = format!("{error} {:?}", error.log());
    let is_corrupt = text.contains("corrupt") || text.contains("aspen table check");
    assert!(is_expected && !is_corrupt, "tables: {what}: {text}");
}

async fn observe(worker: Worker, progress: &Progress) {
    while progress.continues(&worker).await {
        report(&worker, "audit", &audit(&worker.client).await);
        sleep(Duration::from_millis(300)).await;
    }
}

async fn interfere(worker: Worker, progress: &Progress) {
    while progress.continues(&worker).await {
        sleep(Duration::from_millis(random_range(0..1_500))).await;
        let tables = worker.client.tables();
        if progress.is_permanent.load(Relaxed)
            && random_bool(0.1)
            && let Some(job) = tables.jobs().await.unwrap_or_default().pop()
        {
            attempt(&worker, "cancel", tables.cancel(job.id)).await;
        }
        let id = random_range(0..WRITERS * ROWS);
        let found = execute(&worker.client, id, Operation::Scan, scan("by_code", vec![id.into()]));
        report(&worker, "lookup", &found.await);
    }
}

async fn write(worker: Worker, progress: &Progress, first: u32) -> Vec<Expected> {
    let mut rows = vec![Expected::default(); ROWS as usize];
    while progress.continues(&worker).await {
        // Some rows rarely change, so that only a backfill can index them.
        let at = random_range(0..ROWS).min(random_range(0..ROWS));
        let (id, color) = (first + at, COLORS[random_range(0..COLORS.len())]);
        let code = random_bool(0.7).then(|| if random_bool(0.08) { 0 } else { id });
        let row = random_bool(0.85).then(|| row(id, color, code, rand::random()));
        let is_permanent = progress.is_permanent.load(Relaxed);
        let home = if progress.is_replicated.load(Relaxed) { random_range(0..ROWS) } else { id };
        let result = match row.clone() {
            Some(row) => execute(&worker.client, home, Operation::Upsert, row).await,
            None => execute(&worker.client, home, Operation::Delete, key(id)).await,
        };
        report(&worker, "write", &result);
        match result.map_err(|error| error.kind()) {
            Ok(_) if is_permanent => rows[at as usize].acknowledged = row,
            Ok(_) | Err(ErrorKind::OutcomeUnknown) => rows[at as usize].unknown.push(row),
            Err(_) => {}
        }
        sleep(Duration::from_millis(40)).await;
    }
    rows
}
