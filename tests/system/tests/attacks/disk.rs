//! One node's disk fills up during an upload.
//!
//! The node must halt its replica, report why, and exit on request; the others continue without it.
//! Once space is freed, it must catch up after a restart with no acknowledged data lost.

use std::cell::Cell;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use aspen_client::{Client, UploadProgress};
use aspen_testbed::{Cluster, SmallDisk};
use aspen_tests::guests::{component, padded};
use aspen_tests::load::{Load, must_be_good};
use tokio_real as tokio;

use crate::nodes::{ASPEN, NODES, PATIENCE, connect, leader_among};

const DISK_MEGABYTES: u32 = 64;
/// Size of the values written to use up preallocated file space. It is small so that the other
/// nodes' logs do not grow large.
const VALUE_BYTES: usize = 50_000;
/// Size of the component, uploaded in 1 MiB parts. The first part fits on the disk.
const COMPONENT_BYTES: usize = 4 << 20;
const CLIENTS: u64 = 3;
const ACKNOWLEDGED: usize = 25;
/// The node whose disk fills up.
const VICTIM: usize = NODES - 1;

#[tokio::test(flavor = "multi_thread")]
async fn process_cluster_node_halts_on_a_full_disk_and_catches_up_once_space_is_freed() {
    let mut nodes = Cluster::new(ASPEN, NODES).unwrap();
    std::fs::create_dir(nodes.disk(VICTIM)).unwrap();
    let disk = SmallDisk::mount(&nodes.disk(VICTIM), DISK_MEGABYTES).unwrap();
    nodes.bootstrap(1).unwrap();
    let load = Load::start(nodes.ticket().unwrap(), CLIENTS, Duration::from_millis(5)).await;
    load.acknowledged(ACKNOWLEDGED).await;
    let client = connect(&nodes).await;
    let filler = disk.path().join("filler");
    let is_full = Cell::new(false);
    let fill_once = |_: UploadProgress| {
        if !is_full.replace(true) {
            fill(&filler);
        }
    };
    let bank = padded(&component("bank"), COMPONENT_BYTES);
    let hash = client
        .functions()
        .upload_with("bank", bank, fill_once)
        .await
        .expect("the other nodes have disk space");
    let reason = write_until_halted(&client).await;
    println!("the node says: {reason}");
    // The Raft log, the change log or the state database may be the first to fail.
    let log = "writing failed: I/O error: No space left";
    let causes = [log, ".log failed: No space left", "database or disk is full"];
    assert!(causes.iter().any(|cause| reason.contains(cause)), "{reason}");
    let directory = disk.path().to_str().unwrap();
    assert!(reason.contains(directory), "it names the file: {reason}");

    let others: Vec<usize> = (0..NODES).filter(|node| *node != VICTIM).collect();
    leader_among(&client, &others).await;
    load.acknowledged(4 * ACKNOWLEDGED).await;
    // A node started on a full disk may exit or halt, but must not corrupt anything.
    nodes.node(VICTIM).unwrap().stop().unwrap();
    nodes.restart(VICTIM).unwrap();
    load.acknowledged(ACKNOWLEDGED).await;
    nodes.discard(VICTIM);

    std::fs::remove_file(&filler).unwrap();
    nodes.restart(VICTIM).unwrap();
    nodes.node(VICTIM).unwrap().wait_until_ready().unwrap();
    load.acknowledged(ACKNOWLEDGED).await;
    assert_eq!(client.functions().describe("bank").await.unwrap().component, hash);
    client.call("bank", "touch", "a", &[]).await.unwrap();
    client.close().await;
    let history = load.finish().await;
    nodes.wait_for_equal_replicas().unwrap();
    must_be_good(env!("CARGO_TARGET_TMPDIR"), "full_disk", &history);
    // Stop the processes before removing their disk.
    drop(nodes);
    drop(disk);
}

/// Fills the disk that holds this file.
fn fill(path: &Path) {
    let mut file = std::fs::File::create(path).unwrap();
    let mut bytes = 1 << 20;
    while bytes > 0 {
        if file.write_all(&vec![0; bytes]).is_err() {
            bytes /= 2;
        }
    }
}

/// Writes until the node's replica fails, and returns the reported reason.
async fn write_until_halted(client: &Client) -> String {
    let (value, end) = ("v".repeat(VALUE_BYTES), Instant::now() + PATIENCE);
    loop {
        client.put("big", &value).await.expect("the others serve");
        for (_, status) in client.admin().status().await {
            let Ok(status) = status else { continue };
            if let Some(reason) = status.shards[0].failed.clone() {
                assert_eq!(status.node.get() as usize - 1, VICTIM, "{reason}");
                return reason;
            }
        }
        assert!(Instant::now() < end, "the node kept running without a disk");
    }
}
