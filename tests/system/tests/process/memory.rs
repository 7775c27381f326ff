//! `aspen node --memory`: resident memory follows the budget.

use aspen_client::Client;
use aspen_testbed::wait_for;
use futures::stream::{self, StreamExt};

use crate::process::server::{Server, path};

const KEYS: usize = 4_000;
const IN_FLIGHT: usize = 256;

/// Values of many sizes make every reader thread use many of the allocator's size classes.
#[test]
fn process_resident_memory_returns_below_the_budget_after_concurrent_reads() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let server = Server::start(&["node", "--data", path(&dir), "--init", "--memory", "256MiB"]);
    let ticket = std::fs::read_to_string(dir.join("ticket")).unwrap();
    let size = |key: usize| 1_000 + key * 7_919 % 80_000;
    tokio_real::runtime::Runtime::new().unwrap().block_on(async {
        let client = &Client::connect(&ticket).await.unwrap();
        let put = |key| async move {
            client.put(format!("{key}"), vec![1; size(key)]).await.unwrap();
        };
        stream::iter(0..KEYS).for_each_concurrent(IN_FLIGHT, put).await;
        let get = |key| async move {
            let record = client.get(format!("{key}")).await.unwrap().unwrap();
            assert_eq!(record.value.as_bytes().len(), size(key));
        };
        stream::iter((0..KEYS).cycle().take(2 * KEYS)).for_each_concurrent(IN_FLIGHT, get).await;
    });
    let resident_mib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        kib.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
    };
    let shrunk = wait_for("memory to be released", || Ok(resident_mib() < 256 * 9 / 10));
    assert!(shrunk.is_ok(), "{} MiB are resident", resident_mib());
    server.interrupt();
}
