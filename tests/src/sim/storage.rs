//! A disk runs low on space, corrupts pages or slows down apply, while its node is running.
//!
//! ```text
//! space    a follower's disk fills up; the leader crashes and restarts; the space returns
//! repair   each node's state file is corrupted in turn, and no node is restarted
//! lag      a follower misses large values on every shard, and applies them slowly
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
use aspen_core::placement::ShardRouter;
use aspen_store::{DiskSpace, sim_cost};
use madsim::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::trace::Trace;

/// The only shard in the first two scenarios.
const SHARD: ShardId = ShardId::new(0);

/// A disk that is below its reserve, but still fits a snapshot.
const LOW: DiskSpace = DiskSpace { total: 1 << 30, free: 128 << 20 };

/// Time allowed for a measurement to reach the log: several rounds of pings.
const ALARM_WAIT: Duration = Duration::from_secs(3);

/// Timeout for detecting corruption, and for repairing it.
const REPAIR_WAIT: Duration = Duration::from_secs(30);

/// The number of values that the follower misses on each shard, and their size.
const MISSED_VALUES: u64 = 28;
const MISSED_VALUE_BYTES: usize = 512 << 10;

/// The number of those values that fit in the limit on apply lag plus the leader's window.
const UNAPPLIED_VALUES_MAX: u64 = 14;

/// The time to apply one entry during the catch-up.
const SLOW_APPLY: Duration = Duration::from_secs(1);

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

/// Checks that a follower's log stays close to its apply, and that it leads a shard only once it
/// has applied what it missed.
pub async fn catch_up_slowly(cluster: &SimCluster, client: &Client, trace: &Trace) {
    liveness::check(client, cluster.shards).await;
    let follower = rand::random_range(1..=cluster.initial_members);
    trace.event(format_args!("n{follower} crashes"));
    cluster.crash(follower).await;
    let router = ShardRouter::new(cluster.shards).expect("a number of shards");
    for shard in (0..cluster.shards).map(ShardId::new) {
        let mut keys = (0..).map(|number| format!("lag/{number}"));
        let key = keys.find(|key| router.shard(key.as_bytes()) == shard).expect("keys never end");
        for _ in 0..MISSED_VALUES {
            client.put(&key, vec![1u8; MISSED_VALUE_BYTES]).await.expect("lag: puts succeed");
        }
    }
    sleep(ALARM_WAIT).await;
    let missed = cluster.replicas(cluster.up()[0]);
    cluster.restart(follower);
    sim_cost::set(SLOW_APPLY);
    let until = Instant::now() + 4 * MISSED_VALUES as u32 * SLOW_APPLY;
    loop {
        sleep(POLL_INTERVAL).await;
        let mut leads = false;
        for status in cluster.replicas(follower) {
            let shard = status.shard;
            let Some(missed) = missed.iter().find(|it| it.shard == shard) else { continue };
            let unapplied = status.last.get().saturating_sub(status.applied.get());
            assert!(unapplied <= UNAPPLIED_VALUES_MAX, "lag: {shard} has {unapplied} to apply");
            if shard != ShardId::SYSTEM && cluster.leader(shard) == Some(follower) {
                assert!(status.applied >= missed.applied, "lag: {shard} is led before its apply");
                leads = true;
            }
        }
        if leads {
            break;
        }
        assert!(Instant::now() < until, "lag: n{follower} does not catch up and lead a shard");
    }
    sim_cost::set(Duration::ZERO);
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
            assert!(matches!(error.refusal(), Some(Refusal::DiskFull { .. })), "space: {error}");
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
