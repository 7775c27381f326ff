//! Open-loop workload: transfers arrive at a fixed rate, whether or not earlier ones have
//! completed.
//!
//! Latency is measured from each transfer's scheduled time, which avoids coordinated omission
//! (Tene, "How NOT to Measure Latency", 2013). Balances are audited after each run.

use std::time::{Duration, Instant};

use aspen_client::Client;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load;
use crate::transactions::{self, Zipf};

/// Offered load in transfers per second.
const RATES: [u32; 5] = [2_500, 5_000, 10_000, 20_000, 40_000];

/// Maximum number of transfers in flight. Excess load is shed, as in a real service.
const IN_FLIGHT_MAX: usize = 4_096;

/// Measures each rate at two levels of key skew.
pub fn measure(bank: &[u8], time: Duration) -> Result<(), Failure> {
    println!("\nopen-loop transfer calls: {}", load::THREE_NODES);
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    runtime.block_on(client.functions().upload("bank", bank.to_vec()))?;
    runtime.block_on(transactions::fill(&client))?;
    println!(
        "Zipf offered/s    done/s      shed   refused    p50 ms       p95       p99     p99.9"
    );
    for (exponent, rate) in
        [1.0, 2.0].into_iter().flat_map(|exponent| RATES.map(|rate| (exponent, rate)))
    {
        let run = offer(client.clone(), Zipf::new(exponent), rate, time);
        let results = runtime.block_on(runtime.spawn(run))??;
        runtime.block_on(transactions::audit(&client))?;
        println!("{exponent:>4.1}{rate:>10}{}", results.map(|it| format!("{it:>10.0}")).concat());
    }
    runtime.block_on(client.close());
    cluster.stop()
}

/// Issues transfers at the given rate and returns one row of the results table.
async fn offer(client: Client, zipf: Zipf, rate: u32, time: Duration) -> Result<[f64; 7], Failure> {
    let (begun, offered) = (Instant::now(), rate * time.as_secs() as u32);
    let (mut calls, mut ended) = (JoinSet::new(), vec![]);
    for n in 0..offered {
        let due = begun + Duration::from_secs(n.into()) / rate;
        if due > Instant::now() {
            tokio::time::sleep_until(due.into()).await;
        }
        while let Some(call) = calls.try_join_next() {
            ended.push(call?);
        }
        if calls.len() < IN_FLIGHT_MAX {
            let call = transactions::function(client.clone(), zipf.pair(n.into()));
            calls.spawn(async move { call.await.ok().map(|()| due.elapsed()) });
        }
    }
    ended.extend(calls.join_all().await);
    let mut took: Vec<Duration> = ended.iter().flatten().copied().collect();
    let (sent, done) = (ended.len() as f64, took.len() as f64);
    let rate = done / begun.elapsed().as_secs_f64();
    took.sort();
    let ms = |permille: usize| {
        took.get(took.len() * permille / 1000).map_or(f64::NAN, |it| it.as_secs_f64() * 1e3)
    };
    Ok([rate, f64::from(offered) - sent, sent - done, ms(500), ms(950), ms(990), ms(999)])
}
