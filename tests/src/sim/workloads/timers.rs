//! Functions set, replace and cancel timers, on one shard and across shards; one timer repeats.
//!
//! Each of these calls, and each run, appends a line to a key with the timer's name. The lines are
//! replayed on a model of one timer: a run must belong to the last `set`, must not be early, and
//! must happen exactly once. Some runs fault until the final check repairs and retries them.
//! Some calls and runs take long enough to be preempted.

use std::time::Duration;

use aspen_client::{Client, Error, FirstRun, Item, KeyRange, Timer, TimerFilter, TimerState, Val};
use madsim::time::{Instant, sleep};

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};
use crate::sim::workloads::stamps;
use crate::timer_model;

const PREFIX: &str = "timer/";
const REPEATING: &str = "repeating-timer";
/// Timeout for the last run, allowing for clock jumps.
const RUN_WAIT: Duration = Duration::from_secs(60);

pub async fn prepare(client: &Client, site: &Site<'_>) {
    stamps::prepare(client, site).await;
    let args = [REPEATING.into(), 0u32.into(), false.into()];
    retry_until_ok(async || {
        // Replacing the timer of an attempt whose response was lost would reset its run count.
        if timers(client).await?.is_empty() {
            let (first, every) = (FirstRun::After(0), Some(Duration::from_secs(1)));
            client.timers().set("probe", REPEATING, "ring", &args, first, every).await?;
        }
        Ok::<_, Error>(())
    })
    .await;
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let clients = vec![site.client(work), site.client(work)];
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            retry_until_ok(|| check_repeating(&client)).await;
            retry_until_ok(|| client.timers().cancel("probe", REPEATING)).await;
            let started = Instant::now();
            while retry_until_ok(|| repair(&client)).await > 0 {
                assert!(started.elapsed() < RUN_WAIT, "timers: a due timer did not fire");
                sleep(Duration::from_millis(200)).await;
            }
            let scan = || client.scan_all(KeyRange::prefix(PREFIX), Default::default());
            retry_until_ok(scan).await.iter().for_each(replay);
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn timers(client: &Client) -> Result<Vec<Timer>, Error> {
    let filter = TimerFilter { component: "probe".parse().ok(), failed: false };
    client.timers().list(filter, usize::MAX).await
}

/// Retries the failed timers, and returns the number of timers that remain.
async fn repair(client: &Client) -> Result<usize, Error> {
    let all = timers(client).await?;
    for timer in all.iter().filter(|timer| timer.state == TimerState::Failed) {
        let ended = timer.last.as_ref().map(|last| &last.ended);
        assert!(matches!(ended, Some(Ok(_))), "timers: a run was refused: {ended:?}");
        client.put(format!("{}/oil", timer.name()), "").await?;
        client.timers().retry("probe", timer.name()).await?;
    }
    Ok(all.len())
}

/// Checks the history of one name against the model.
fn replay(Item { key, record }: &Item) {
    let history = String::from_utf8_lossy(record.value.as_bytes());
    if let Err(violation) = timer_model::replay(&history) {
        panic!("timers: {key} {violation}: {history:?}");
    }
}

/// Checks that the repeating timer has counted exactly the runs that took effect.
async fn check_repeating(client: &Client) -> Result<(), Error> {
    let before = runs(client).await?;
    let lines = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == b'\n').count() as u64;
    let ran = client.get(REPEATING).await?.map_or(0, |record| lines(record.value.as_bytes()));
    let counted = before..=runs(client).await?;
    assert!(counted.contains(&ran), "timers: {ran} calls ran, but the count was in {counted:?}");
    Ok(())
}

async fn runs(client: &Client) -> Result<u64, Error> {
    let timer = timers(client).await?.into_iter().find(|timer| timer.every_ms.is_some());
    let timer = timer.expect("timers: a repeating timer disappeared");
    if let Some(last) = &timer.last {
        assert_eq!(last.error(), None, "timers: a run failed");
        assert!(last.time < timer.due, "timers: the next run is not after the last one");
    }
    Ok(timer.runs)
}

async fn work(worker: Worker) {
    let mut turn = 0;
    while worker.continues().await {
        turn += 1;
        if turn % 8 == 0 {
            // A failed read is not a violation.
            let _ = check_repeating(&worker.client).await;
        }
        // Both clients use the same names. Changes in quick succession race with the runs.
        let name = format!("{PREFIX}{{{turn}}}");
        for _ in 0..rand::random_range(1..5) {
            match change(&worker.client, &name).await {
                Ok(()) => worker.log(format_args!("{name} changed")),
                Err(error) if is_outage(&error) => break,
                Err(error) => panic!("timers: a request had an unexpected result: {error}"),
            }
        }
    }
}

async fn change(client: &Client, name: &str) -> Result<(), Error> {
    let delay_ms: u64 = if rand::random() { 0 } else { rand::random_range(0..2_000) };
    let (names, id) = (Val::List(vec![name.into()]), rand::random::<u32>());
    let (function, args) = match rand::random_range(0..8) {
        0 => ("disarm", vec![name.into()]),
        kind => ("arm", vec![names, id.into(), delay_ms.into(), (kind == 1).into()]),
    };
    if rand::random_range(0..4) == 0 {
        client.call_cross_shard("probe", function, id.to_string(), &args).await.map(drop)
    } else {
        client.call("probe", function, name, &args).await.map(drop)
    }
}
