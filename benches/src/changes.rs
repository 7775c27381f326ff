//! The change log: what it costs writes, and how soon those who watch are told.

use std::time::{Duration, Instant};

use aspen_client::{Client, KeyRange, Retention, Watch, WatchOptions};
use futures::future::try_join_all;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load::{self, Work};

/// Each way is measured this often, in turns.
const ROUNDS: usize = 5;

const IN_FLIGHT: usize = 256;

/// Writes whose way to a watcher is timed.
const TOLD: usize = 200;

/// Measures both on three nodes with one shard.
pub fn measure(bank: &[u8], time: Duration) -> Result<(), Failure> {
    println!("\nchange log: {}", load::THREE_NODES);
    let folder = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(folder.path(), 3, 1)?;
    let runtime = load::client_runtime()?;
    runtime.block_on(async {
        let client = cluster.client().await?;
        load::open_accounts(&client, bank).await?;
        for (what, work) in [("put", load::put as Work), ("call of a transfer", load::transfer)] {
            compare(&client, what, work, time).await?;
        }
        for watchers in [1, 100, 1_000, 10_000] {
            watch(&cluster, &client, watchers, time).await?;
        }
        client.close().await;
        Ok::<_, Failure>(())
    })?;
    cluster.stop()
}

/// Prints the rate with the change log and without.
async fn compare(client: &Client, what: &str, work: Work, time: Duration) -> Result<(), Failure> {
    let mut rates = [vec![], vec![]];
    for _ in 0..ROUNDS {
        for (rates, ms) in rates.iter_mut().zip([Retention::default().ms, 0]) {
            client.retain(Retention { ms, ..Retention::default() }).await?;
            rates.push(load::run(client, work, IN_FLIGHT, time).await?.rate);
        }
    }
    client.retain(Retention::default()).await?;
    let [with, without] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    });
    let ratio = with / without;
    println!(
        "{what:<20} {with:>8.0}/s with, {without:>8.0}/s without: {ratio:.2} (medians of {ROUNDS})"
    );
    Ok(())
}

/// Prints the rate of puts while this many watch one key, against the rate before and after, and the time from a put
/// of that key to all of them.
async fn watch(
    cluster: &Cluster,
    client: &Client,
    watchers: usize,
    time: Duration,
) -> Result<(), Failure> {
    let rate = async || Ok::<_, Failure>(load::run(client, load::put, IN_FLIGHT, time).await?.rate);
    let before = rate().await?;
    let (clients, watches) = open(cluster, watchers).await?;
    let with = (rate().await? + rate().await?) / 2.0;
    let median = until_told(client, watches).await?;
    for client in clients {
        client.close().await;
    }
    let ratio = with / ((before + rate().await?) / 2.0);
    println!(
        "{watchers:>6} watch a key   {with:>8.0}/s puts of others, {ratio:.2} of the rate without; from a put of the key \
         to all of them {median:.1} ms"
    );
    Ok(())
}

/// Returns the median of the milliseconds from a put of the watched key until all watches are told.
pub async fn until_told(client: &Client, mut watches: Vec<Watch>) -> Result<f64, Failure> {
    let mut took = vec![];
    for _ in 0..(TOLD * 100 / watches.len()).clamp(5, TOLD) {
        let asked = Instant::now();
        client.put("told", "x").await?;
        watches = all_told(watches).await?;
        took.push(asked.elapsed());
    }
    took.sort();
    Ok(took[took.len() / 2].as_secs_f64() * 1e3)
}

/// Opens watches of one key, a thousand on each connection.
pub async fn open(
    cluster: &Cluster,
    watchers: usize,
) -> Result<(Vec<Client>, Vec<Watch>), Failure> {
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

async fn all_told(watches: Vec<Watch>) -> Result<Vec<Watch>, Failure> {
    let mut tasks = JoinSet::new();
    for mut watch in watches {
        tasks.spawn(async move {
            watch.next().await?;
            Ok::<_, Failure>(watch)
        });
    }
    let mut told = vec![];
    while let Some(watch) = tasks.join_next().await {
        told.push(watch??);
    }
    Ok(told)
}
