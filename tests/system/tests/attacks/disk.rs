//! One node's disk fills up during an upload.
//!
//! The node must halt its replica, report why, and exit on request; the others continue without it.
//! Once space is freed, it must catch up after a restart with no acknowledged data lost.

use std::cell::Cell;
use std::time::{Duration, Instant};

use aspen_client::{Client, ErrorKind, UploadProgress};
use aspen_testbed::{Cluster, SmallDisk};
use aspen_tests::guests::{component, padded};
use aspen_tests::load::{Load, must_be_good};
use tokio_real as tokio;

use crate::attacks::nodes::{ASPEN, NODES, PATIENCE, connect, leader_among};

const DISK_MEGABYTES: u32 = 64;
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
    let is_full = Cell::new(false);
    let fill_once = |_: UploadProgress| {
        if !is_full.replace(true) {
            disk.fill();
        }
    };
    let bank = padded(&component("bank"), COMPONENT_BYTES);
    // The space alarm may refuse the upload until the node halts.
    if let Err(error) = client.functions().upload_with("bank", bank.clone(), fill_once).await {
        assert_eq!(error.kind(), ErrorKind::ResourceExhausted, "{error}");
    }
    let reason = write_until_halted(&client, &disk).await;
    println!("the node says: {reason}");
    // The Raft log, the change log or the state database may be the first to fail.
    let log = "writing failed: I/O error: No space left";
    let causes = [log, ".log failed: No space left", "database or disk is full"];
    assert!(causes.iter().any(|cause| reason.contains(cause)), "{reason}");
    let directory = disk.path().to_str().unwrap();
    assert!(reason.contains(directory), "it names the file: {reason}");

    let others: Vec<usize> = (0..NODES).filter(|node| *node != VICTIM).collect();
    leader_among(&client, &others).await;
    let end = Instant::now() + PATIENCE;
    let hash = loop {
        match client.functions().upload("bank", bank.clone()).await {
            Ok(hash) => break hash,
            Err(error) => assert!(Instant::now() < end, "the others have disk space: {error}"),
        }
    };
    load.acknowledged(4 * ACKNOWLEDGED).await;
    // A node started on a full disk may wait or halt, but must not corrupt anything.
    nodes.node(VICTIM).unwrap().stop().unwrap();
    nodes.restart(VICTIM).unwrap();
    load.acknowledged(ACKNOWLEDGED).await;
    nodes.discard(VICTIM);

    disk.remove_filler();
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

/// Writes until the node's replica fails, and returns the reported reason.
async fn write_until_halted(client: &Client, disk: &SmallDisk) -> String {
    let end = Instant::now() + PATIENCE;
    loop {
        disk.fill();
        // Deletes reach the log despite the space alarm, and use up its preallocated space.
        let deletes = (0..50).map(|key| client.delete(format!("{key:01000}")));
        futures::future::try_join_all(deletes).await.expect("the others serve");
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
