//! Measures the downtime after a leader is killed, as observed by 64 clients.

use std::time::{Duration, Instant};

use aspen_client::Client;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load;

/// Number of leaders killed in sequence.
const KILLS: usize = 7;

const CLIENTS: usize = 64;

/// Length of the pause before and after a leader is killed. This is longer than an election takes.
const REST: Duration = Duration::from_secs(5);

/// One client's response timestamps and failed request count.
type Responses = (Vec<Instant>, u64);

/// Measures failover with one shard and with many shards. With many shards, the killed node leads a
/// proportional share of the shards.
pub fn measure() -> Result<(), Failure> {
    println!("\nkill -9 of the leader with {CLIENTS} clients writing, {}", load::THREE_NODES);
    for shards in [1, 256] {
        let directory = tempfile::tempdir_in("target")?;
        let mut cluster = Cluster::start(directory.path(), 3, shards)?;
        let runtime = load::client_runtime()?;
        let client = runtime.block_on(cluster.client())?;
        let (mut silent, mut waited, mut failed) = (vec![], vec![], 0);
        for _ in 0..KILLS {
            let end = Instant::now() + 2 * REST;
            let writes = runtime.spawn(write(client.clone(), end));
            std::thread::sleep(REST);
            let leader = runtime.block_on(cluster.leader(&client))?;
            let killed = Instant::now();
            cluster.kill(leader)?;
            let answers = runtime.block_on(writes)?;
            failed += answers.iter().map(|(_, failed)| failed).sum::<u64>();
            let all = answers.iter().flat_map(|(times, _)| times.clone()).collect();
            silent.push(longest_gap(all, killed));
            let each = answers.into_iter().map(|(times, _)| longest_gap(times, killed));
            waited.push(each.max().unwrap_or_default());
            cluster.restart(leader)?;
        }
        silent.sort();
        waited.sort();
        let [silent, waited] = [silent, waited].map(|gaps| {
            let seconds = |gap: Duration| gap.as_secs_f64();
            format!("{:.2} s (at most {:.2})", seconds(gaps[KILLS / 2]), seconds(gaps[KILLS - 1]))
        });
        println!(
            "{shards:>3} shards, median of {KILLS} kills: total outage {silent}, longest client \
             wait {waited}; {failed} requests failed"
        );
        runtime.block_on(client.close());
        cluster.stop()?;
    }
    Ok(())
}

/// Returns the longest gap between consecutive responses, considering only gaps that end after
/// `killed`.
fn longest_gap(mut answers: Vec<Instant>, killed: Instant) -> Duration {
    answers.sort();
    let gaps = answers.windows(2).filter(|pair| pair[1] > killed);
    gaps.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Runs clients that each write their own key repeatedly until `end`.
async fn write(client: Client, end: Instant) -> Vec<Responses> {
    let mut tasks = JoinSet::new();
    for number in 0..CLIENTS {
        let client = client.clone();
        tasks.spawn(async move {
            let (key, mut times, mut failed) = (format!("key-{number}"), vec![], 0);
            while Instant::now() < end {
                match client.put(&key, [b'v'; 100]).await {
                    Ok(_) => times.push(Instant::now()),
                    Err(_) => failed += 1,
                }
            }
            (times, failed)
        });
    }
    tasks.join_all().await
}
