//! A replica moves while clients keep its shard at the maximum throughput.
//!
//! The learner applies entries no faster than the leader, so the leader must slow the clients.

use std::cell::Cell;
use std::time::Duration;

use aspen_client::Client;
use aspen_core::ids::ShardId;
use aspen_store::sim_cost;
use futures::future::join_all;
use madsim::time::{Instant, sleep};

use super::invariants::liveness;
use super::site::Site;
use super::wide_area::default_client;

const SHARD: ShardId = ShardId::new(0);

/// The time to apply one write.
const APPLY_TIME: Duration = Duration::from_millis(15);

/// The entries that the learner misses: the lag of a voter, plus more than it accepts unapplied.
const MISSED_ENTRIES: u64 = 3_500;

/// The time allowed for catching up, as a multiple of the time in which it fell behind.
const CATCH_UP_FACTOR: u32 = 4;

/// The longest that a write may take while the learner catches up.
const WRITE_TIME_MAX: Duration = Duration::from_secs(1);

/// Runs the scenario on four nodes with one shard.
pub async fn outpace_the_learner(site: &Site<'_>, client: &Client) {
    let cluster = site.cluster;
    liveness::check(client, cluster.shards).await;
    let leader = cluster.leader(SHARD).expect("the shard has just committed a write");
    let status = |number| cluster.replicas(number).into_iter().find(|it| it.shard == SHARD);
    let at_leader = || status(leader).expect("the leader has a replica");
    let others = cluster.seated().into_iter().filter(|number| *number != leader);
    let (followers, new): (Vec<u8>, Vec<u8>) = others.partition(|it| status(*it).is_some());
    let id = |number| cluster.node_id(number).expect("the machine has a node");
    let (from, to) = (id(followers[0]), id(new[0]));

    // The learner must receive no entry before it is far behind.
    let start = async { client.admin().move_replica(SHARD, Some(from), to).await.unwrap() };
    let interrupt = async {
        while !at_leader().replicas.contains(&(to, false)) {
            sleep(Duration::from_millis(1)).await;
        }
        cluster.cut(leader, new[0], true);
    };
    futures::join!(start, interrupt);

    sim_cost::set(APPLY_TIME);
    let is_done = Cell::new(false);
    let slowest = Cell::new(Duration::ZERO);
    let write = async |number: u8| {
        let client = default_client(site, number).await;
        while !is_done.get() {
            let started = Instant::now();
            client.put(format!("learner/{number}"), "").await.expect("learner: puts succeed");
            slowest.set(slowest.get().max(started.elapsed()));
        }
    };
    let observe = async {
        let started = Instant::now();
        while at_leader().last.get() < MISSED_ENTRIES {
            sleep(Duration::from_millis(100)).await;
        }
        assert!(at_leader().replicas.contains(&(to, false)), "learner: it votes although behind");
        let until = Instant::now() + CATCH_UP_FACTOR * started.elapsed();
        cluster.cut(leader, new[0], false);
        slowest.set(Duration::ZERO);
        while !at_leader().replicas.contains(&(to, true)) {
            assert!(Instant::now() < until, "learner: the clients outpace it");
            assert!(slowest.get() < WRITE_TIME_MAX, "learner: a write took {:?}", slowest.get());
            sleep(Duration::from_millis(100)).await;
        }
        is_done.set(true);
    };
    futures::join!(join_all([1, 2, 3].map(write)), observe);
    sim_cost::set(Duration::ZERO);
}
