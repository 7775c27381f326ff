//! Suspends and resumes nodes with SIGSTOP and SIGCONT, so that they are unaware of the pause.
//!
//! A paused leader resumes with queued requests, believing that it is still the leader. A read
//! served from its local state would miss the new leader's commits. The history check detects this
//! because reads are ordered by time.

use std::time::Duration;

use aspen_core::ids::Name;
use aspen_testbed::{Cluster, Signal};
use aspen_tests::history::Choices;
use aspen_tests::load::{Load, must_be_good};
use tokio_real as tokio;

use crate::attacks::nodes::{ASPEN, NODES, connect, leader_among, start};

const ROUNDS: u64 = 18;
const TRANSFERS: usize = 4;
/// Number of increments that must be acknowledged before the next pause.
const ACKNOWLEDGED: usize = 25;
const CLIENTS: u64 = 6;

/// The nodes that are paused in a round.
enum Victims {
    /// Pauses the leader for a while.
    Leader,
    /// Pauses the leader until clients make progress with a new leader.
    LeaderUntilDeposed,
    /// Pauses one follower for a while. The cluster remains available.
    Follower,
    /// Pauses both followers for a while, so nothing can commit.
    Followers,
    /// Pauses all nodes for a while.
    All,
}

impl Victims {
    fn of(round: u64) -> Victims {
        use Victims::*;
        match round % 6 {
            0 | 3 => LeaderUntilDeposed,
            1 => Leader,
            2 => Follower,
            4 => Followers,
            _ => All,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_paused_nodes_serve_no_stale_reads() {
    pause_under_load(start(), "paused").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_paused_nodes_serve_no_stale_reads_by_lease() {
    pause_under_load(start_with_leases(), "paused-with-leases").await;
}

/// A transfer elects the next leader long before the lease of the previous one would end.
#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_leadership_transfers_end_the_lease() {
    let nodes = start_with_leases();
    let load = Load::start(nodes.ticket().unwrap(), CLIENTS, Duration::ZERO).await;
    let client = connect(&nodes).await;
    for round in 1..=TRANSFERS {
        load.acknowledged(ACKNOWLEDGED).await;
        let next = round % NODES;
        client.admin().set_leader_zones(&[Name::new(zone(next)).unwrap()]).await.unwrap();
        leader_among(&client, &[next]).await;
    }
    load.acknowledged(ACKNOWLEDGED).await;
    client.close().await;
    let history = load.finish().await;
    nodes.wait_for_equal_replicas().unwrap();
    must_be_good(env!("CARGO_TARGET_TMPDIR"), "transferred", &history);
}

/// Starts nodes that read by lease, each in its own zone.
fn start_with_leases() -> Cluster {
    let mut nodes = Cluster::new(ASPEN, NODES).unwrap();
    nodes.configure = Box::new(|node, command| {
        command.args(["--lease-reads", "--zone", &zone(node)]);
    });
    nodes.bootstrap(1).unwrap();
    nodes
}

fn zone(node: usize) -> String {
    format!("zone-{node}")
}

async fn pause_under_load(mut nodes: Cluster, name: &str) {
    let load = Load::start(nodes.ticket().unwrap(), CLIENTS, Duration::from_millis(5)).await;
    let (client, mut choices) = (connect(&nodes).await, Choices::new(18));
    let all: Vec<usize> = (0..NODES).collect();
    for round in 0..ROUNDS {
        load.acknowledged(ACKNOWLEDGED).await;
        let leader = leader_among(&client, &all).await;
        let others: Vec<usize> = all.iter().copied().filter(|node| *node != leader).collect();
        let victims = match Victims::of(round) {
            Victims::Leader | Victims::LeaderUntilDeposed => vec![leader],
            Victims::Follower => vec![others[choices.below(2) as usize]],
            Victims::Followers => others.clone(),
            Victims::All => all.clone(),
        };
        for victim in &victims {
            nodes.node(*victim).unwrap().signal(Signal::STOP).unwrap();
        }
        if let Victims::LeaderUntilDeposed = Victims::of(round) {
            leader_among(&client, &others).await;
            load.acknowledged(ACKNOWLEDGED).await;
        } else {
            tokio::time::sleep(Duration::from_millis(200 + choices.below(3_800))).await;
        }
        for victim in &victims {
            nodes.node(*victim).unwrap().signal(Signal::CONT).unwrap();
        }
    }
    load.acknowledged(ACKNOWLEDGED).await;
    client.close().await;
    let history = load.finish().await;
    nodes.wait_for_equal_replicas().unwrap();
    let report = must_be_good(env!("CARGO_TARGET_TMPDIR"), name, &history);
    assert!(report.committed > ROUNDS as usize * ACKNOWLEDGED, "{report}");
}
