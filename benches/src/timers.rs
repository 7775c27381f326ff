//! Measures the memory usage of a million timers on one shard, the rate at which they fire when all
//! are due at once, and the latency of other writes in the meantime.

use std::time::{Duration, Instant};

use aspen_client::{Client, Val};
use aspen_toolchain::build::build;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::dev::megabytes;
use crate::failure::Failure;

const TIMERS: u32 = 1_000_000;
const TIMERS_PER_CALL: u32 = 500;
const PUTS_PER_ROUND: usize = 200;
const PUT_INTERVAL: Duration = Duration::from_millis(10);

/// Time from the first call until all timers are due. This is longer than it takes to set them.
const DUE_AFTER: Duration = Duration::from_secs(180);

pub fn measure() -> Result<(), Failure> {
    println!("\n{TIMERS} timers that each update a key, on one node with one shard");
    let probe = build("examples/probe".as_ref(), &Default::default())?.component;
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 1, 1)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = cluster.client().await?;
        client.functions().upload("probe", probe).await?;
        let process = cluster.process(cluster.leader(&client).await?)?;
        let due = Instant::now() + DUE_AFTER;
        fill(&client, process, due).await?;
        report("while they wait", puts(&client).await?);
        let left = due.checked_duration_since(Instant::now());
        tokio::time::sleep(left.ok_or("this machine is too slow: timers fired too early")?).await;
        let mut latencies = vec![];
        while !client.timers().list(Default::default(), 1).await?.is_empty() {
            latencies.extend(puts(&client).await?);
        }
        report("while they fire", latencies);
        println!(
            "  {:.0} timers fired per second",
            f64::from(TIMERS) / due.elapsed().as_secs_f64()
        );
        client.close().await;
        Ok::<_, Failure>(())
    })?;
    cluster.stop()
}

/// Sets all timers, and prints the node's memory usage after each quarter.
async fn fill(client: &Client, process: u32, due: Instant) -> Result<(), Failure> {
    for end in (1..=TIMERS / TIMERS_PER_CALL).map(|call| call * TIMERS_PER_CALL) {
        let names = (end - TIMERS_PER_CALL..end).map(|it| Val::String(format!("hold/{it:07}")));
        let delay_ms = due.saturating_duration_since(Instant::now()).as_millis() as u64;
        let args = [Val::List(names.collect()), 0u32.into(), delay_ms.into(), false.into()];
        client.call("probe", "arm", "hold", &args).await?;
        if end.is_multiple_of(TIMERS / 4) {
            let memory = megabytes(process, "RssAnon").ok_or("no RssAnon")?;
            println!("  {end:>7} timers: {memory:.0} MB");
        }
    }
    Ok(())
}

async fn puts(client: &Client) -> Result<Vec<Duration>, Failure> {
    let mut latencies = vec![];
    for _ in 0..PUTS_PER_ROUND {
        let begun = Instant::now();
        client.put("other", "value").await?;
        latencies.push(begun.elapsed());
        tokio::time::sleep(PUT_INTERVAL).await;
    }
    Ok(latencies)
}

fn report(when: &str, mut latencies: Vec<Duration>) {
    latencies.sort();
    let at = |percent| latencies.get(latencies.len() * percent / 100).copied().unwrap_or_default();
    println!("  put latency {when}: p50 {:.1?}, p99 {:.1?}", at(50usize), at(99));
}
