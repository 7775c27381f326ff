//! Measures the write overhead of the change log and the latency of watch notifications.

use std::time::{Duration, Instant};

use aspen_client::{Client, KeyRange, Watch, WatchOptions};
use futures::future::{join_all, try_join_all};
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::compare::median;
use crate::dev::megabytes;
use crate::disk;
use crate::failure::Failure;
use crate::load::{self, Work};

/// Number of runs per cluster. Each run lasts 1/8 of the workload duration, and together the runs
/// span several flushes and snapshots.
const TURNS: usize = 40;

/// Number of runs with watches. Each lasts 1/4 of the workload duration and falls between two
/// baseline runs.
const WATCH_ROUNDS: usize = 9;

const IN_FLIGHT: usize = 256;

/// Number of writes sampled for delivery latency.
const DELIVERED: usize = 200;

/// Measures write overhead and notification latency on three nodes with one shard.
pub fn measure(bank: &[u8], time: Duration) -> Result<(), Failure> {
    println!("\nchange log: {}", load::THREE_NODES);
    let directory = tempfile::tempdir_in("target")?;
    let start = |name| Cluster::start(&directory.path().join(name), 3, 1);
    let (cluster, without) = (start("with")?, start("without")?);
    without.run(&["cluster", "retention", "--time", "0"])?;
    let runtime = load::client_runtime()?;
    runtime.block_on(compare([&cluster, &without], bank, time))?;
    without.stop()?;
    runtime.block_on(async {
        let client = cluster.client().await?;
        for watchers in [1, 100, 10_000] {
            watch(&cluster, &client, watchers, time).await?;
        }
        client.close().await;
        Ok::<_, Failure>(())
    })?;
    cluster.stop()
}

/// Prints the costs with and without the change log. A flush in one cluster may overlap the other
/// cluster's run and skew the rates; CPU time is always attributed to the right cluster.
async fn compare(clusters: [&Cluster; 2], bank: &[u8], time: Duration) -> Result<(), Failure> {
    let clients = try_join_all(clusters.map(Cluster::client)).await?;
    try_join_all(clients.iter().map(|client| load::open_accounts(client, bank))).await?;
    let cpu = |side: usize| -> f64 {
        clusters[side]
            .cpu()
            .iter()
            .filter(|(part, _)| part.starts_with("node"))
            .map(|(_, seconds)| seconds)
            .sum()
    };
    let print = |what: &str, [with, without]: [f64; 2]| {
        println!("{what:<34} {with:>8.0} with, {without:>8.0} without: {:.2}", with / without);
    };
    for (what, work) in [("put", load::put as Work), ("call", load::transfer)] {
        let (before, mut counts, mut rates) = ([0, 1].map(cpu), [0.0; 2], [0.0; 2]);
        for side in [0, 1].repeat(TURNS) {
            let turn = load::run(&clients[side], work, IN_FLIGHT, time / 8).await?;
            counts[side] += turn.count as f64;
            rates[side] += turn.rate / TURNS as f64;
        }
        print(&format!("{what}s per second"), rates);
        print(
            &format!("cluster CPU time per {what}, us"),
            [0, 1].map(|side| (cpu(side) - before[side]) * 1e6 / counts[side]),
        );
    }
    let memory = |cluster: &Cluster| megabytes(cluster.process(1).ok()?, "VmHWM");
    print("peak memory per node, MB", clusters.map(|it| memory(it).unwrap_or(f64::NAN)));
    print(
        "disk usage per node, MB",
        clusters.map(|it| disk::bytes(&it.directory().join("node-1")) as f64 / 1e6),
    );
    join_all(clients.iter().map(Client::close)).await;
    Ok(())
}

/// Prints the put rate with many watches on one key, relative to the rates before the watches are
/// opened and after they are closed. Also prints the time to deliver a put of that key to all
/// watches.
async fn watch(
    cluster: &Cluster,
    client: &Client,
    watchers: usize,
    time: Duration,
) -> Result<(), Failure> {
    // Use the median of short runs, since a flush affects only a few of them.
    let rate = async || {
        let mut rates = vec![];
        for _ in 0..5 {
            rates.push(load::run(client, load::put, IN_FLIGHT, time / 20).await?.rate);
        }
        Ok::<_, Failure>(median(rates))
    };
    let (mut before, mut ratios, mut reported) = (rate().await?, vec![], 0.0);
    for turn in 1..=WATCH_ROUNDS {
        let (clients, watches) = open(cluster, watchers).await?;
        let with = rate().await?;
        if turn == WATCH_ROUNDS {
            reported = until_reported(client, watches).await?;
        }
        join_all(clients.iter().map(Client::close)).await;
        let after = rate().await?;
        ratios.push(2.0 * with / (before + after));
        before = after;
    }
    ratios.sort_by(f64::total_cmp);
    println!(
        "{watchers:>6} watchers on one key: put throughput on other keys {:.2}x baseline \
         {ratios:.2?}; delivery to all watchers in {reported:.1} ms",
        median(ratios.clone())
    );
    Ok(())
}

/// Returns the median time in milliseconds from a put until all watches are notified.
async fn until_reported(client: &Client, mut watches: Vec<Watch>) -> Result<f64, Failure> {
    let mut took = vec![];
    for _ in 0..(DELIVERED * 100 / watches.len()).clamp(5, DELIVERED) {
        let asked = Instant::now();
        client.put("told", "x").await?;
        watches = all_delivered(watches).await?;
        took.push(asked.elapsed());
    }
    took.sort();
    Ok(took[took.len() / 2].as_secs_f64() * 1e3)
}

/// Opens watches on one key, 1,000 per connection.
async fn open(cluster: &Cluster, watchers: usize) -> Result<(Vec<Client>, Vec<Watch>), Failure> {
    let (mut clients, mut watches) = (vec![], vec![]);
    while watches.len() < watchers {
        let client = cluster.client().await?;
        let count = 1_000.min(watchers - watches.len());
        let opened =
            (0..count).map(|_| client.watch(KeyRange::prefix("told"), WatchOptions::default()));
        watches.extend(try_join_all(opened).await?);
        clients.push(client);
    }
    Ok((clients, watches))
}

async fn all_delivered(watches: Vec<Watch>) -> Result<Vec<Watch>, Failure> {
    let mut tasks = JoinSet::new();
    for mut watch in watches {
        tasks.spawn(async move {
            watch.recv().await?;
            Ok::<_, Failure>(watch)
        });
    }
    let mut reported = vec![];
    while let Some(watch) = tasks.join_next().await {
        reported.push(watch??);
    }
    Ok(reported)
}
