//! The latency of a cross-shard query, idle and while the keys that it reads are written.

use std::time::{Duration, Instant};

use aspen_client::{Client, ReadAt, TransactionBuilder};
use aspen_toolchain::build::build;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::compare::median;
use crate::failure::Failure;
use crate::load::spread;

const KEYS: u32 = 32;
const QUERIES: usize = 20;
const ROUNDS: usize = 7;
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

pub fn measure() -> Result<(), Failure> {
    println!("\nA cross-shard query that gets {KEYS} keys, on 3 nodes with 8 shards");
    let probe = build("examples/probe".as_ref(), &Default::default())?.component;
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 8)?;
    let rounds = tokio::runtime::Runtime::new()?.block_on(async {
        let (client, mut rounds) = (cluster.client().await?, vec![]);
        client.functions().upload("probe", probe).await?;
        write(&client, 0, KEYS).await?;
        for _ in 0..ROUNDS {
            rounds.push([run(&client, 0).await?, run(&client, 1).await?, run(&client, 2).await?]);
        }
        client.close().await;
        Ok::<_, Failure>(rounds)
    })?;
    let result = |load: usize, at: usize| median(rounds.iter().map(|it| it[load][at]).collect());
    println!("  {:<24} {:>6.1} ms", "idle", result(0, 0));
    for (load, name) in [(1, "puts"), (2, "two-key transactions")] {
        let (latency, rate) = (result(load, 0), result(load, 1));
        let ratio = latency / result(0, 0);
        println!("  {name:<24} {latency:>6.1} ms, {ratio:.2}x, beside {rate:.0} per second");
    }
    cluster.stop()
}

/// Returns the median latency in milliseconds, and the rate of commits that write `width` keys.
async fn run(client: &Client, width: u32) -> Result<[f64; 2], Failure> {
    let (begun, mut commits, mut times) = (Instant::now(), 0, vec![]);
    let writer = async {
        let mut ticks = tokio::time::interval(WRITE_INTERVAL);
        loop {
            ticks.tick().await;
            if let Err(error) = write(client, spread(commits) as u32 % KEYS, width).await {
                return error;
            }
            commits += 1;
        }
    };
    let reader = async {
        let args = ["n/".into(), KEYS.into(), false.into()];
        for _ in 0..QUERIES {
            let begun = Instant::now();
            client.query_cross_shard("probe", "counters", "n", &args, ReadAt::Latest).await?;
            times.push(begun.elapsed().as_secs_f64() * 1e3);
        }
        Ok::<_, Failure>(())
    };
    tokio::select! {
        error = writer, if width > 0 => return Err(error),
        result = reader => result?,
    }
    Ok([median(times), commits as f64 / begun.elapsed().as_secs_f64()])
}

async fn write(client: &Client, first: u32, width: u32) -> Result<(), Failure> {
    let put = |all: TransactionBuilder, at| all.write(format!("n/{}", at % KEYS), [1; 8]);
    let transaction = (first..first + width).fold(TransactionBuilder::new(), put).build();
    client.commit(transaction.map_err(aspen_client::Error::from)?).await?;
    Ok(())
}
