//! A lost node that hosts only shards without keys blocks neither its removal nor a reshard's end.
//!
//! Out of scope: the rules for planning a removal (`host/core/tests/placement.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, ErrorKind, KeyRange, Options, ScanOptions, WatchFrom, WatchOptions};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::{Placement, PlacementChange, ReshardPhase};
use aspen_net::{Handler, Purpose};
use aspen_node::{NodeHandler, ShardedRaftNode, Timing};
use aspen_protocol::Request;
use aspen_tests::cluster::{Cluster, to_node};
use futures::future::try_join_all;

use crate::cluster::tenants::until;

/// Enough keys for each shard to get some.
const KEYS: usize = 30;

const S1: ShardId = ShardId::new(1);

/// Starts a cluster with one shard, whose first replica is on n1.
async fn start(nodes: u16, replicas: u8) -> (Cluster, Client) {
    let cluster = Cluster::with_replicas(nodes, 1, replicas, Timing::default()).await;
    let client = cluster.client().await;
    fill(&client, "first").await;
    (cluster, client)
}

fn node(cluster: &Cluster, number: usize) -> Arc<ShardedRaftNode> {
    cluster.servers[number - 1].as_ref().unwrap().node().clone()
}

/// Returns the map of n1, which no test stops.
fn map(cluster: &Cluster) -> Placement {
    node(cluster, 1).map().placement.clone()
}

fn phase(cluster: &Cluster) -> Option<ReshardPhase> {
    map(cluster).reshard.map(|job| job.phase)
}

async fn fill(client: &Client, value: &'static str) {
    try_join_all((0..KEYS).map(|number| client.put(format!("k{number}"), value))).await.unwrap();
}

async fn assert_filled(client: &Client, value: &str) {
    let items = client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap();
    assert_eq!(items.len(), KEYS);
    assert!(items.iter().all(|item| item.record.value.as_bytes() == value.as_bytes()));
}

async fn reshard(cluster: &Cluster, client: &Client, shards: u16) {
    // The request is refused until a restarted node responds.
    until("the reshard starts", async || client.admin().reshard(shards).await.is_ok()).await;
    until("the reshard ends", async || {
        let job = map(cluster).reshard;
        job.is_some_and(|job| job.change.to.shards() == shards && job.phase == ReshardPhase::Done)
    })
    .await;
}

async fn remove(cluster: &Cluster, client: &Client, number: u64) {
    let lost = NodeId::new(number);
    client.admin().remove_node(lost).await.unwrap();
    until("the node is removed", async || map(cluster).has_removed(lost)).await;
}

/// Starts a growth to two shards that copies its keys to n2, and then cannot switch.
async fn start_blocked_growth(cluster: &Cluster, client: &Client) {
    let lease = client.leases().grant("k", Duration::from_secs(3600)).await.unwrap();
    for number in 0..KEYS {
        client.put_expiring(format!("k{number}"), "first", lease.into()).await.unwrap();
    }
    // The client would refuse the plan, because the keys of the lease go to both shards.
    let start = to_node(&Request::Place(PlacementChange::Reshard { shards: 2 }));
    until("the reshard starts", async || {
        for server in cluster.servers.iter().flatten() {
            let handler = NodeHandler(server.node().clone());
            handler.handle(server.address().id.into(), Purpose::Client, start.clone()).await;
        }
        phase(cluster).is_some()
    })
    .await;
    until("the target has copies", async || copies(cluster).is_some_and(|keys| keys > 0)).await;
}

/// Returns the number of keys that n2 stores for s1.
fn copies(cluster: &Cluster) -> Option<u64> {
    node(cluster, 2).shard_status(S1).map(|status| status.keys)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_replica_of_an_emptied_shard_is_removed_and_its_history_expires() {
    let (mut cluster, client) = start(3, 1).await;
    reshard(&cluster, &client, 2).await;
    assert_eq!(map(&cluster).shards[1].now, [NodeId::new(2)]);
    let token = client.watch(KeyRange::all(), WatchOptions::default()).await.unwrap().token();
    fill(&client, "second").await;
    reshard(&cluster, &client, 1).await;

    cluster.stop_node(1).await;
    remove(&cluster, &client, 2).await;
    let lagging = WatchOptions::default().from(WatchFrom::Token(token));
    let error = client.watch(KeyRange::all(), lagging.clone()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Compacted, "{error}");

    // The new group has later changes, which must not hide the gap.
    reshard(&cluster, &client, 2).await;
    assert_filled(&client, "second").await;
    let error = client.watch(KeyRange::all(), lagging).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Compacted, "{error}");

    // The first client still has a session of the old group, and both clients have the same key.
    fill(&cluster.client().await, "third").await;
    fill(&client, "fourth").await;
    assert_filled(&client, "fourth").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_of_a_replaced_group_is_discarded_when_its_node_returns() {
    let (mut cluster, client) = start(5, 3).await;
    reshard(&cluster, &client, 2).await;
    assert_eq!(map(&cluster).shards[1].now, [1, 4, 5].map(NodeId::new));
    reshard(&cluster, &client, 1).await;

    cluster.stop_node(3).await;
    cluster.stop_node(4).await;
    remove(&cluster, &client, 4).await;
    cluster.start_node(4).await;
    // The old replica on n5 has a longer log than the group that it joins.
    let move_to_n5 = async || client.admin().move_replica(S1, None, NodeId::new(5)).await.is_ok();
    until("the move starts", move_to_n5).await;
    until("the move ends", async || map(&cluster).shards[1].now.contains(&NodeId::new(5))).await;

    reshard(&cluster, &client, 2).await;
    assert_filled(&client, "first").await;
    until("all replicas are equal", async || {
        let verified = client.admin().verify().await;
        verified.is_ok_and(|shards| shards.iter().all(|shard| shard.is_equal()))
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn growth_is_canceled_without_its_target_which_deletes_its_copies_later() {
    let (mut cluster, client) = start(3, 1).await;
    start_blocked_growth(&cluster, &client).await;
    cluster.stop_node(1).await;
    client.admin().cancel_reshard().await.unwrap();
    client.admin().reshard_progress().await.unwrap();
    until("the job is undone", async || phase(&cluster) == Some(ReshardPhase::Canceled)).await;

    cluster.start_node(1).await;
    until("the copies are deleted", async || copies(&cluster) == Some(0)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_the_lost_node_of_a_target_cancels_the_growth() {
    let (mut cluster, client) = start(3, 1).await;
    start_blocked_growth(&cluster, &client).await;
    cluster.stop_node(1).await;
    remove(&cluster, &client, 2).await;
    until("the job is undone", async || phase(&cluster) == Some(ReshardPhase::Canceled)).await;
    assert_filled(&client, "first").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_that_waits_for_a_lost_node_is_not_sent_again() {
    let (mut cluster, client) = start(3, 1).await;
    reshard(&cluster, &client, 2).await;
    assert_eq!(map(&cluster).shards[1].now, [NodeId::new(2)]);
    cluster.stop_node(1).await;
    let options = Options::default().attempt_timeout(Duration::from_millis(200));
    let impatient = cluster.client_with(options).await;

    // After a second attempt, the refusal would be reported as an unknown outcome.
    let refused = impatient.admin().remove_node(NodeId::new(2)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::FailedPrecondition, "{refused}");
    cluster.stop().await;
}

/// Regression test: only one member created each new group, so the job waited for that node.
#[tokio::test(flavor = "multi_thread")]
async fn growth_ends_although_one_node_starts_none_of_the_new_replicas() {
    let (cluster, client) = start(3, 3).await;
    let states = cluster.directory(2);
    assert!(states.join("shard-0").is_dir());
    for shard in 1..4 {
        std::fs::write(states.join(format!("shard-{shard}")), "not a directory").unwrap();
    }
    reshard(&cluster, &client, 4).await;
    assert!(node(&cluster, 3).shard_status(S1).is_none_or(|status| status.keys == 0));
    assert_filled(&client, "first").await;
    cluster.stop().await;
}
