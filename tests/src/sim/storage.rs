//! A disk runs low on space, or corrupts pages, while its node is running.
//!
//! ```text
//! space    a follower's disk fills up; the leader crashes and restarts; the space returns
//! repair   each node's state file is corrupted in turn, and no node is restarted
//! ```
//!
//! Out of scope: failing writes to the log (`faults.rs`), and the space that deletes reclaim,
//! because the scenario sets the free space that a node measures.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, Refusal};
use aspen_core::ids::ShardId;
use aspen_store::DiskSpace;
use madsim::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::trace::Trace;

/// The only shard in these scenarios.
const SHARD: ShardId = ShardId::new(0);

/// A disk that is below its reserve, but still fits a snapshot.
const LOW: DiskSpace = DiskSpace { total: 1 << 30, free: 128 << 20 };

/// Time allowed for a measurement to reach the log: several rounds of pings.
const ALARM_WAIT: Duration = Duration::from_secs(3);

/// Timeout for detecting corruption, and for repairing it.
const REPAIR_WAIT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Checks that the shard stops growing for as long as one follower is low on space.
pub async fn fill_follower_disk(cluster: &SimCluster, client: &Client, trace: &Trace) {
    for at in 0..60 {
        client.put(format!("old/{at}"), "value").await.expect("space: puts succeed at first");
    }
    let leader = cluster.leader(SHARD).expect("the shard has just committed a write");
    let follower = leader % cluster.initial_members + 1;
    trace.event(format_args!("n{follower} is low on space"));
    LOW.simulate(cluster.states(follower));
    sleep(ALARM_WAIT).await;
    check_alarm(client, 0..5).await;

    trace.event(format_args!("n{leader} crashes"));
    cluster.crash(leader).await;
    // The old leader misses more entries than the log retains.
    check_alarm(client, 5..35).await;
    cluster.restart(leader);
    check_alarm(client, 35..60).await;
    cluster.converge().await;

    trace.event(format_args!("n{follower} has space again"));
    DiskSpace { free: LOW.total, ..LOW }.simulate(cluster.states(follower));
    sleep(ALARM_WAIT).await;
    client.put("new", "value").await.expect("space: the alarm clears by itself");
}

/// Checks that each replica detects corrupt pages and returns to service by itself.
pub async fn corrupt_each_replica(cluster: &SimCluster, client: &Client, trace: &Trace) {
    liveness::check(client, cluster.shards).await;
    for number in cluster.seated() {
        sleep(Duration::from_millis(rand::random_range(1_000..2_000))).await;
        trace.event(format_args!("the state file of n{number} is corrupted"));
        corrupt_state(&cluster.states(number).join("shard-0"));
        for (is_failed, what) in [(true, "detect"), (false, "repair")] {
            let until = Instant::now() + REPAIR_WAIT;
            while !cluster.replicas(number).iter().any(|it| it.failed.is_some() == is_failed) {
                assert!(Instant::now() < until, "corruption: n{number} does not {what} it");
                sleep(POLL_INTERVAL).await;
            }
        }
        liveness::check(client, cluster.shards).await;
    }
}

/// Reads and deletes the keys with these numbers, and fails to write them again.
async fn check_alarm(client: &Client, numbers: Range<u32>) {
    for at in numbers {
        let key = format!("old/{at}");
        assert!(client.get(&key).await.expect("space: reads work").is_some(), "{key} is lost");
        client.delete(&key).await.expect("space: deletes work");
        // Apply refuses a small value. The leader refuses a large one before proposing it.
        for bytes in [8, 4096] {
            let error = client.put(&key, vec![1u8; bytes]).await.err();
            let error = error.unwrap_or_else(|| panic!("space: {key} is written to a full disk"));
            assert!(matches!(error.refusal(), Some(Refusal::DiskFull)), "space: {error}");
        }
        assert!(client.get(&key).await.expect("space: reads work").is_none(), "{key} remains");
        sleep(POLL_INTERVAL).await;
    }
}

/// Flips bits in every page of a replica's database and its write-ahead log.
fn corrupt_state(directory: &Path) {
    for file in fs::read_dir(directory).expect("the replica has a directory") {
        let path = file.expect("the directory can be read").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("state-") && (name.ends_with(".db") || name.ends_with(".db-wal")) {
            let mut bytes = fs::read(&path).expect("the file can be read");
            bytes.iter_mut().skip(1_000).step_by(1_000).for_each(|byte| *byte ^= 1);
            fs::write(&path, bytes).expect("the file can be written");
        }
    }
}
