//! Tests a node's disk usage while large values are written and deleted.

use std::time::{Duration, Instant};

use aspen_client::{Client, DiskUse, Retention};
use aspen_node::Timing;
use aspen_tests::cluster::{Cluster, pause};

const MIB: u64 = 1 << 20;

/// Timeout for reclaiming disk space.
const PATIENCE: Duration = Duration::from_secs(60);

/// The log size limit, far below the amount of data that the test writes.
const LOG_BYTES: u64 = 8 * MIB;

/// Number of extra bytes allowed for writes that occur between two log size checks and during a
/// snapshot.
const LATE_BYTES: u64 = 48 * MIB;

/// The pause after every 10 MiB, which equals the interval between two log size checks. The node
/// does not slow a writer down, so [`LATE_BYTES`] holds only up to a given rate.
const WRITE_PAUSE: Duration = Duration::from_millis(250);

async fn look(client: &Client, written: u64) -> DiskUse {
    let (_, disk) = client.admin().disk_usage().await.pop().unwrap();
    let disk = disk.unwrap();
    let DiskUse { log, log_max, log_file, states, state_files, snapshots, .. } = disk;
    let numbers = [written, log, log_max, log_file, states, state_files, snapshots];
    // One line per sample: `--nocapture` prints a table for plotting.
    println!("{}", numbers.map(|bytes| format!("{:>7.1}", bytes as f64 / MIB as f64)).join(" "));
    disk
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_space_is_reclaimed_after_deletes() {
    let vacuum = Duration::from_millis(300);
    let timing = Timing { log_bytes: LOG_BYTES, vacuum, ..Timing::default() };
    let cluster = Cluster::with_shards(1, 2, timing).await;
    let client = cluster.client().await;
    client.admin().set_retention(Retention::NONE).await.unwrap();
    println!("written     log    most    file  states   files  snapshots, in MiB");
    let value = vec![7; MIB as usize];
    for n in 0..200 {
        client.put(format!("k{}", n % 20), value.clone()).await.unwrap();
        if n % 10 == 0 {
            let disk = look(&client, (n + 1) * MIB).await;
            assert!(disk.log <= disk.log_max + LATE_BYTES, "{disk:?}");
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }
    for n in 0..20 {
        client.delete(format!("k{n}")).await.unwrap();
    }
    let end = Instant::now() + PATIENCE;
    loop {
        let disk = look(&client, 200 * MIB).await;
        let DiskUse { log, log_file, states, state_files, snapshots, .. } = disk;
        // Allow 64 MiB of free space in the log segments, and 4 MiB in the state file and its
        // snapshot.
        let is_small = log <= LOG_BYTES && log_file < 96 * MIB;
        if is_small && states < MIB && state_files.max(snapshots) < 12 * MIB {
            break;
        }
        assert!(Instant::now() < end, "disk space was not reclaimed");
        pause().await;
    }
    client.put("k", "still here").await.unwrap();
    client.close().await;
    cluster.stop().await;
}
