//! Measures moving a replica of a large shard to another node under write load.

use std::time::{Duration, Instant};

use aspen_client::{Client, TransactionBuilder};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::Replicas;
use tokio::task::JoinSet;
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load;
use crate::throttled::ThrottledWrites;

/// Number of keys. With 16-byte keys and 1,000-byte values, the data totals 1 GB.
const KEYS: u64 = 1_000_000;
const VALUE: [u8; 1000] = [b'v'; 1000];

/// Number of keys per write. It is kept small so that loading produces enough log entries to
/// trigger a snapshot. A real shard of this size has a snapshot rather than a complete log.
const KEYS_PER_WRITE: u64 = 9;

/// Time allowed for the three full snapshots to finish after loading.
const SETTLING: Duration = Duration::from_secs(30);

const SHARD: ShardId = ShardId::new(0);

fn key(n: u64) -> String {
    format!("key-{:012}", n % KEYS)
}

async fn fill(client: &Client) -> Result<(), Failure> {
    let mut tasks = JoinSet::new();
    for from in (0..KEYS).step_by(KEYS_PER_WRITE as usize) {
        let client = client.clone();
        tasks.spawn(async move {
            let keys = from..(from + KEYS_PER_WRITE).min(KEYS);
            let write = keys.fold(TransactionBuilder::new(), |txn, n| txn.write(key(n), VALUE));
            client.commit(write.build()?).await?;
            Ok::<(), Failure>(())
        });
        if tasks.len() >= 256 {
            tasks.join_next().await.transpose()?.transpose()?;
        }
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

/// Measures the replica move under a load of `rate` writes per second.
pub fn measure(time: Duration, rate: u64) -> Result<(), Failure> {
    println!(
        "\nmoving a 1 GB replica (a million 1,000-byte values) to a fourth node; all processes \
         local, durable\nload on that shard: {rate} writes/s, 100-byte values, 100,000 keys"
    );
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 4, 1)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    runtime.block_on(fill(&client))?;
    // Wait for pending disk writes from the load so that they do not affect the result.
    std::thread::sleep(SETTLING);
    rustix::fs::sync();
    let before = ThrottledWrites::start(&runtime, &client, rate);
    std::thread::sleep(time);
    before.finish(&runtime)?.print("before");
    let during = ThrottledWrites::start(&runtime, &client, rate);
    std::thread::sleep(Duration::from_secs(1));
    let begun = Instant::now();
    runtime.block_on(async {
        // Move the leader's replica, which is the most expensive case.
        let leader = client.admin().leader(SHARD).await?;
        client.admin().move_replica(SHARD, leader, NodeId::new(4)).await?;
        let is_there = |info: &aspen_protocol::ClusterInfo| {
            info.placement.replicas(SHARD).is_some_and(Replicas::is_settled)
        };
        client.admin().wait_for_placement(is_there).await?;
        Ok::<(), Failure>(())
    })?;
    let moved = begun.elapsed();
    std::thread::sleep(Duration::from_secs(1));
    during.finish(&runtime)?.print("while the leader's replica moves");
    println!("moved in {:.1} s", moved.as_secs_f64());
    runtime.block_on(client.close());
    cluster.stop()
}
