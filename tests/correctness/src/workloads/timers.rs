//! Timers of `tests/guests/probe`, which appends each change and each run to a key with the timer's
//! name. These lines are replayed on a model of one timer.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use aspen_client::{Client, KeyRange, TimerFilter, Val};
use aspen_tests::timer_model;
use futures::future::try_join_all;

use crate::check::{Check, Result};
use crate::hosts::PATIENCE;
use crate::site::{Site, Worker};

pub async fn run(site: &Site<'_>) -> Result<Vec<Check>> {
    let mut workers = site.pair();
    let changes = try_join_all(workers.each_mut().map(change)).await?.concat();
    let filter = || TimerFilter { component: None, failed: false };
    let (worker, started) = (&workers[0], Instant::now());
    while let [timer] = &worker.complete(async |it| it.timers().list(filter(), 1).await).await?[..]
    {
        if started.elapsed() > PATIENCE {
            return Err(format!("a timer did not fire: {timer:?}").into());
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let scan =
        async |it: &Client| it.scan_all(KeyRange::prefix("timer/"), Default::default()).await;
    let items = worker.complete(scan).await?;
    let stored: BTreeMap<_, _> =
        items.iter().map(|it| (it.key.as_bytes(), it.record.value.as_bytes())).collect();
    let mut runs = 0;
    for (name, count) in &changes {
        let lines = str::from_utf8(stored.get(name.as_bytes()).copied().unwrap_or_default())?;
        runs += replay(lines, *count).map_err(|error| format!("{name}: {error}: {lines:?}"))?;
    }
    Ok(vec![Check::new("model", Ok(format!("{} timers; {runs} runs", changes.len())))])
}

/// Returns the name of each timer, and the number of changes to it.
async fn change(worker: &mut Worker<'_>) -> Result<Vec<(String, u32)>> {
    let mut timers = vec![];
    while worker.continues().await {
        let name = format!("timer/{{{}.{}}}", worker.number, timers.len());
        let count = 1 + worker.choices.below(3) as u32;
        for id in 0..count {
            if id > 0 {
                worker.continues().await;
            }
            // Short delays race with the next change. Long ones end during the next fault.
            let delay_ms = worker.choices.below(12_000) >> worker.choices.below(8);
            let names = Val::List(vec![name.as_str().into()]);
            let (function, args) = if id > 0 && worker.choices.below(3) == 0 {
                ("disarm", vec![name.as_str().into()])
            } else {
                ("arm", vec![names, id.into(), delay_ms.into(), false.into()])
            };
            worker.complete(async |it| it.call("probe", function, &name, &args).await).await?;
        }
        timers.push((name, count));
    }
    Ok(timers)
}

/// Returns the number of runs. Each acknowledged change must have exactly one line.
fn replay(lines: &str, acknowledged: u32) -> Result<u32> {
    let runs = timer_model::replay(lines).map_err(|violation| format!("the timer {violation}"))?;
    if lines.lines().count() as u32 != acknowledged + runs {
        return Err(format!("{acknowledged} changes were acknowledged").into());
    }
    Ok(runs)
}

#[test]
fn early_repeated_stale_and_lost_timers_are_rejected() {
    assert_eq!(replay("set 0 5\nring 0 5\nset 1 9\ncancel\n", 3).unwrap(), 1);
    for (lines, changes) in [
        ("set 0 5\nring 0 4", 1),
        ("set 0 5\nring 0 5\nring 0 6", 1),
        ("set 0 5\nset 1 5\nring 0 6", 2),
        ("set 0 5\ncancel\nring 0 6", 2),
        ("set 0 5\nset 0 6\nring 0 6", 1),
        ("set 0 5", 1),
        ("", 1),
    ] {
        assert!(replay(lines, changes).is_err(), "{lines}");
    }
}
