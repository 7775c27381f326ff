//! Measures the downtime after a leader is killed, as observed by 64 clients.

use std::time::{Duration, Instant};

use aspen_client::Client;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::scenarios::results::{median, report};
use crate::site::Site;
use crate::workload::Failure;

/// Number of leaders killed in sequence.
const KILLS: usize = 7;

const CLIENTS: usize = 64;

/// Length of the pause before and after a leader is killed. This is longer than an election takes.
const PAUSE: Duration = Duration::from_secs(5);

/// One client's response timestamps and failed request count.
type Responses = (Vec<Instant>, u64);

/// Measures failover with one shard and with many shards. With many shards, the killed node leads a
/// proportional share of the shards.
pub fn measure() -> Result<(), Failure> {
    println!("kill -9 of the leader with {CLIENTS} clients writing; medians of {KILLS} kills");
    for shards in [1, 256] {
        let mut site = Site::start(3, shards)?;
        let mut outages = vec![];
        let mut waits = vec![];
        let mut failed = 0;
        for _ in 0..KILLS {
            let writes = site.runtime.spawn(write(site.client.clone(), Instant::now() + 2 * PAUSE));
            std::thread::sleep(PAUSE);
            let leader = site.cluster.leader()?;
            let killed = Instant::now();
            site.cluster.kill(&[leader])?;
            let responses = site.runtime.block_on(writes)?;
            failed += responses.iter().map(|(_, failed)| failed).sum::<u64>();
            let all = responses.iter().flat_map(|(times, _)| times.clone()).collect();
            outages.push(longest_gap(all, killed).as_secs_f64());
            let each = responses.into_iter().map(|(times, _)| longest_gap(times, killed));
            waits.push(each.max().unwrap_or_default().as_secs_f64());
            site.cluster.restart(leader)?;
            site.cluster.node(leader)?.wait_until_ready()?;
        }
        report(&format!("{shards} shards, total outage"), median(outages), "s");
        report(&format!("{shards} shards, longest client wait"), median(waits), "s");
        report(&format!("{shards} shards"), failed as f64, "failed requests");
    }
    Ok(())
}

/// Returns the longest gap between consecutive responses, considering only gaps that end after
/// `killed`.
fn longest_gap(mut responses: Vec<Instant>, killed: Instant) -> Duration {
    responses.sort();
    let gaps = responses.windows(2).filter(|pair| pair[1] > killed);
    gaps.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Runs clients that each write their own key repeatedly until `end`.
async fn write(client: Client, end: Instant) -> Vec<Responses> {
    let mut tasks = JoinSet::new();
    for number in 0..CLIENTS {
        let client = client.clone();
        tasks.spawn(async move {
            let key = format!("key-{number}");
            let mut times = vec![];
            let mut failed = 0;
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
