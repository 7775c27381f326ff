//! Sends SIGKILL hundreds of times under load, to one, two or all nodes simultaneously, and also
//! during a multipart upload.
//!
//! The pauses between kills are too short for full recovery, so nodes are killed while serving,
//! electing, catching up and starting. The test periodically waits for clients to make progress.

use std::cell::RefCell;
use std::time::Duration;

use aspen_client::{Client, Options, UploadProgress};
use aspen_tests::guests::{component, padded};
use aspen_tests::history::Choices;
use aspen_tests::load::{Load, must_be_good};
use tokio_real as tokio;

use crate::attacks::nodes::{NODES, PATIENCE, start};

/// Minimum number of processes to kill.
const KILLS: usize = 200;
/// Number of attacks between availability checks.
const ATTACKS_PER_ROUND: u64 = 8;
/// Number of increments that must be acknowledged before the attack continues.
const ACKNOWLEDGED: usize = 25;
const CLIENTS: u64 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_killed_200_times_loses_and_duplicates_nothing() {
    let mut nodes = start();
    let load = Load::start(nodes.ticket().unwrap(), CLIENTS, Duration::from_millis(10)).await;
    load.acknowledged(ACKNOWLEDGED).await;
    let mut choices = Choices::new(200);
    let (mut kills, mut rounds) = (0, 0);
    while kills < KILLS {
        for _ in 0..1 + choices.below(ATTACKS_PER_ROUND) {
            let victims = victims(&mut choices);
            nodes.kill(&victims).unwrap();
            kills += victims.len();
            // The pause is usually, but not always, too short for an election to complete.
            rest(&mut choices, 300).await;
            for victim in victims {
                nodes.restart(victim).unwrap();
            }
            rest(&mut choices, 700).await;
        }
        load.acknowledged(ACKNOWLEDGED).await;
        rounds += 1;
    }
    let history = load.finish().await;
    nodes.wait_for_equal_replicas().unwrap();
    println!("{kills} processes killed in {rounds} rounds");
    let report = must_be_good(env!("CARGO_TARGET_TMPDIR"), "killed", &history);
    assert!(report.committed > rounds * ACKNOWLEDGED, "{report}");
}

/// Number of bytes uploaded between kills, which equals three upload parts.
const KILL_EVERY_BYTES: u64 = 3 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn process_multipart_upload_resumes_after_every_node_is_killed() {
    let nodes = start();
    let options = Options::default().timeout(PATIENCE);
    let client = Client::connect_with(&nodes.ticket().unwrap(), options).await.unwrap();
    let state = RefCell::new((nodes, 0));
    let kill = |progress: UploadProgress| {
        if progress.sent.is_multiple_of(KILL_EVERY_BYTES) {
            let (nodes, kills) = &mut *state.borrow_mut();
            let victim = *kills % NODES;
            nodes.kill(&[victim]).unwrap();
            nodes.restart(victim).unwrap();
            *kills += 1;
        }
    };
    // The final kill occurs after the last part is sent but before the upload completes.
    let size = 4 * KILL_EVERY_BYTES as usize;
    let bank = component("bank");
    let padding = size - bank.len() - 8;
    let hash = client.functions().upload_with("bank", padded(&bank, padding), kill).await.unwrap();
    let (nodes, kills) = state.into_inner();
    assert!(kills >= NODES, "{kills} kills");
    let described = client.functions().describe("bank").await.unwrap();
    assert_eq!((described.component, described.bytes), (hash, size as u64));
    client.call("bank", "touch", "a", &[]).await.unwrap();
    nodes.wait_for_equal_replicas().unwrap();
    client.close().await;
}

/// Picks one node 60% of the time, two nodes 30%, and all nodes 10%.
fn victims(choices: &mut Choices) -> Vec<usize> {
    let first = choices.below(NODES as u64) as usize;
    let count = [1, 1, 1, 1, 1, 1, 2, 2, 2, 3][choices.below(10) as usize];
    (first..first + count).map(|node| node % NODES).collect()
}

async fn rest(choices: &mut Choices, most_ms: u64) {
    tokio::time::sleep(Duration::from_millis(choices.below(most_ms))).await;
}
