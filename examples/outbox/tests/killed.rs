//! Kills the worker process at random and checks that every order is delivered and counted once.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use aspen_client::{Val, wave};
use aspen_tests::cluster::Cluster;
use aspen_tests::guests::component;

const ROUNDS: u64 = 12;
const ORDERS: u64 = 10 * ROUNDS;

/// A worker's maximum lifetime after each round of orders. Some workers outlive the one-second
/// takeover timeout.
const LIFE_MS_MAX: u64 = 1_500;

fn life(seed: u128, round: u64) -> Duration {
    let mut hasher = DefaultHasher::new();
    (seed, round).hash(&mut hasher);
    Duration::from_millis(hasher.finish() % LIFE_MS_MAX)
}

fn worker(directory: &Path) -> Child {
    let lines = std::fs::File::options().append(true).create(true).open(directory.join("lines"));
    let mut worker = Command::new(env!("CARGO_BIN_EXE_outbox-worker"));
    worker.arg("shop").arg(directory.join("ticket")).stdout(lines.unwrap()).stderr(Stdio::null());
    worker.spawn().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn outbox_delivers_every_order_though_workers_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(3).await;
    std::fs::write(directory.path().join("ticket"), cluster.ticket()).unwrap();
    let client = cluster.client().await;
    client.functions().upload("outbox", component("outbox")).await.unwrap();
    let call = async |function: &str, arguments: &[Val]| {
        client.call("outbox", function, "{shop}", arguments).await.unwrap().value.unwrap()
    };
    let seed = UNIX_EPOCH.elapsed().unwrap().as_nanos();
    println!("seed {seed}");
    for round in 0..ROUNDS {
        let mut worker = worker(directory.path());
        for _ in 0..ORDERS / ROUNDS {
            call("order", &["shop".into(), "tea".into()]).await;
        }
        tokio::time::sleep(life(seed, round)).await;
        worker.kill().unwrap();
        worker.wait().unwrap();
    }
    let mut last = worker(directory.path());
    let report = |delivered: u64| format!("{{ordered: {ORDERS}, delivered: {delivered}}}");
    let mut reported = String::new();
    while reported != report(ORDERS) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        reported = wave::text(&call("report", &["shop".into()]).await);
        assert!((0..=ORDERS).any(|delivered| reported == report(delivered)), "{reported}");
    }
    last.kill().unwrap();
    last.wait().unwrap();
    let lines = std::fs::read_to_string(directory.path().join("lines")).unwrap();
    let delivered: BTreeSet<&str> = lines.lines().collect();
    assert_eq!(delivered.len() as u64, ORDERS, "{lines}");
    client.close().await;
    cluster.stop().await;
}
