//! A replica is moved off a node and then moved back with no data, while another member misses both
//! moves.
//!
//! ```text
//! member   lags is cut off   gone moves away   gone returns, sees only lags    leader pauses
//! leader   writes            writes            writes                          -
//! gone     writes            -                 empty                           empty
//! lags     -                 -                 - (voters: leader, gone, lags)  campaigns
//! new                        writes            writes                          writes
//! ```
//!
//! The lagging member believes that it forms a quorum with the empty replica, yet neither has the
//! recent writes. The empty replica must not grant its vote, because its node once acknowledged the
//! missing entries. Guarantees that both moves are complete and the replica is open when the vote
//! is requested.

use std::time::Duration;

use aspen_client::Client;
use aspen_core::ids::{NodeId, ShardId};
use madsim::time::{Instant, sleep, timeout};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::trace::Trace;

/// Timeout for a move or an election.
const STEP_WAIT: Duration = Duration::from_secs(30);

/// How long the lagging member campaigns, both before and during the leader's pause.
const VOTE_WAIT: Duration = Duration::from_secs(4);

/// The machine number for each role in the scenario.
struct Cast {
    shard: ShardId,
    leader: u8,
    gone: u8,
    lags: u8,
    new: u8,
}

/// Runs the scenario once.
pub async fn come_back_empty(cluster: &SimCluster, client: &Client, trace: &Trace) {
    liveness::open_sessions(client, cluster.shards).await;
    let cast = timeout(STEP_WAIT, cast(cluster)).await.expect("a shard has a leader");
    let Cast { shard, leader, gone, lags, new } = cast;
    trace.event(format_args!(
        "{shard}: n{leader} leads, n{gone} leaves, n{lags} lags, n{new} is new"
    ));
    let apart = |number: u8, from: &[u8], is_cut: bool| {
        for other in from.iter().filter(|other| **other != number) {
            cluster.cut(number, *other, is_cut);
            cluster.cut(*other, number, is_cut);
        }
    };
    let all = cluster.seated();
    apart(lags, &all, true);
    liveness::check(client, cluster.shards).await;
    go(cluster, client, shard, gone, new).await;
    let holds = |number: u8| cluster.replicas(number).iter().any(|of| of.shard == shard);
    until("the replica is deleted", || !holds(gone)).await;
    liveness::check(client, cluster.shards).await;
    apart(gone, &[leader, new], true);
    apart(gone, &[lags], false);
    trace.event("the replica comes back");
    begin_move(cluster, client, shard, new, gone).await;
    until("the replica is open", || holds(gone)).await;
    sleep(VOTE_WAIT).await;
    cluster.pause(leader, true);
    sleep(VOTE_WAIT).await;
    cluster.pause(leader, false);
    apart(gone, &all, false);
    apart(lags, &all, false);
}

/// Chooses a shard that has a leader and no replica on the system group's leader, because that node
/// must notify the other nodes of the moves.
async fn cast(cluster: &SimCluster) -> Cast {
    loop {
        let map = cluster.map();
        let system = cluster.nodes().into_iter().find_map(|node| {
            let status = node.shard_status(ShardId::SYSTEM)?;
            (status.leader == Some(node.id())).then_some(node.id())
        });
        for shard in (0..cluster.shards).map(ShardId::new) {
            let (Some(system), Some(replicas)) = (system, map.placement.replicas(shard)) else {
                continue;
            };
            let has = |number: &u8| {
                cluster.node_id(*number).is_some_and(|node| replicas.now.contains(&node))
            };
            let (members, others): (Vec<u8>, Vec<u8>) = cluster.seated().into_iter().partition(has);
            let new = others.into_iter().find(|number| cluster.node_id(*number) != Some(system));
            let leader = cluster.leader(shard).filter(|leader| has(leader));
            let (Some(new), Some(leader), true) = (new, leader, !replicas.now.contains(&system))
            else {
                continue;
            };
            let followers: Vec<u8> = members.into_iter().filter(|one| *one != leader).collect();
            if let [gone, lags] = followers[..] {
                return Cast { shard, leader, gone, lags, new };
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Moves a replica, and waits until the membership change is complete.
async fn go(cluster: &SimCluster, client: &Client, shard: ShardId, from: u8, to: u8) {
    begin_move(cluster, client, shard, from, to).await;
    let is_settled = || cluster.map().placement.replicas(shard).is_some_and(|it| it.is_settled());
    until("the replica has moved", is_settled).await;
}

async fn begin_move(cluster: &SimCluster, client: &Client, shard: ShardId, from: u8, to: u8) {
    let node = |number: u8| -> NodeId { cluster.node_id(number).expect("the machine has a node") };
    let (from, to) = (node(from), node(to));
    let started = Instant::now();
    // The move is rejected while another placement change is in progress.
    while let Err(error) = client.admin().move_replica(shard, Some(from), to).await {
        assert!(started.elapsed() < STEP_WAIT, "the move did not start: {error}");
        sleep(Duration::from_millis(100)).await;
    }
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let waits = async {
        while !is_so() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(STEP_WAIT, waits).await.unwrap_or_else(|_| panic!("in vain: {what}"));
}
