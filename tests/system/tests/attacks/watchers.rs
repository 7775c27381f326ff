//! Tests watchers of a hot key that stall, fall behind the retention window, or are killed together
//! with nodes.

use std::io::{BufRead, BufReader, Read};
use std::ops::RangeInclusive;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use aspen_client::{Client, ErrorKind, KeyRange, Retention, WatchFrom, WatchOptions};
use aspen_testbed::Cluster;
use serde_json::Value as Json;
use tokio::task::{JoinSet, block_in_place};
use tokio_real as tokio;

use crate::attacks::nodes::{ASPEN, NODES, PATIENCE, connect, start};

/// An `aspen watch` process, killed on drop.
struct Watcher(Child, BufReader<ChildStdout>);

impl Watcher {
    fn start(nodes: &Cluster, from: &str) -> Watcher {
        let mut command = Command::new(ASPEN);
        command.args([
            "--connect",
            &nodes.ticket().unwrap().to_string(),
            "watch",
            "--json",
            "--from",
            from,
        ]);
        command.args(["--timeout", &format!("{}s", 3 * PATIENCE.as_secs())]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Watcher(child, output)
    }

    /// Reads one byte per second, which fills the pipe, until the `stop` sender is dropped. Also
    /// returns the bytes read.
    fn reads_slowly(mut self, stop: &Receiver<()>) -> (Watcher, Vec<u8>) {
        let (mut bytes, mut byte) = (vec![], [0]);
        while stop.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
            self.1.get_mut().read_exact(&mut byte).unwrap();
            bytes.extend(byte);
        }
        (self, bytes)
    }

    /// Checks that the watcher delivers these versions of the key; `read` is the output already
    /// consumed. Returns the last token.
    fn delivers(&mut self, read: &[u8], versions: RangeInclusive<u64>) -> String {
        let lines =
            read.chain(&mut self.1).lines().map(|line| line.unwrap().parse::<Json>().unwrap());
        let (mut commits, mut token) =
            (lines.filter(|line| line.get("changes").is_some()), String::new());
        for version in versions {
            let commit = block_in_place(|| commits.next()).expect("the watcher has ended");
            assert_eq!(commit["changes"][0]["after"]["version"], version);
            token = commit["next"].as_str().unwrap().into();
        }
        token
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

/// Writes the key repeatedly until the returned handle is dropped.
fn heat(client: &Client) -> JoinSet<()> {
    let write = |client: Client| async move {
        loop {
            // Ignore errors, because the key's version shows whether the write was applied.
            let _ = client.put("hot", [b'x'; 500]).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    (0..8).map(|_| write(client.clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn process_watchers_that_are_killed_or_slow_miss_nothing_while_nodes_are_killed() {
    let mut nodes = start();
    let client = connect(&nodes).await;
    let _load = heat(&client);
    let reader = Client::connect(&nodes.ticket().unwrap().to_string()).await.unwrap();
    let (slow, (proceed, stop)) = (Watcher::start(&nodes, "start"), channel());
    let slow = std::thread::spawn(move || slow.reads_slowly(&stop));
    let (mut from, mut reported) = ("start".to_string(), 0);
    for node in 0..NODES {
        let mut watcher = Watcher::start(&nodes, &from);
        watcher.delivers(&[], reported + 1..=reported + 100);
        nodes.kill(&[node]).unwrap();
        let present = reader.get("hot").await.unwrap().unwrap().version.get();
        (from, reported) = (watcher.delivers(&[], reported + 101..=present + 100), present + 100);
        nodes.restart(node).unwrap();
        nodes.node(node).unwrap().wait_until_ready().unwrap();
    }
    drop(proceed);
    let (mut slow, bytes) = block_in_place(|| slow.join()).unwrap();
    slow.delivers(&bytes, 1..=reported);
}

#[tokio::test(flavor = "multi_thread")]
async fn process_retention_change_under_load_causes_no_gaps_in_a_watch() {
    let nodes = start();
    let client = Client::connect(&nodes.ticket().unwrap().to_string()).await.unwrap();
    client.put("hot", "").await.unwrap();
    let (load, hour) = (heat(&client), Retention::default());
    for _ in 0..3 {
        let (items, mut watch) = client.scan_and_watch(KeyRange::all()).await.unwrap();
        let mut version = items[0].record.version;
        for count in 0.. {
            match count {
                20 => client
                    .admin()
                    .set_retention(Retention { ms: 2 * hour.ms, ..hour })
                    .await
                    .unwrap(),
                100 => client.admin().set_retention(Retention { ms: 0, ..hour }).await.unwrap(),
                _ => {}
            }
            assert!(count < 20_000, "the watch continued without a change log");
            version = version.next();
            match tokio::time::timeout(PATIENCE, watch.recv()).await.unwrap() {
                Ok(set) => assert_eq!(set.changes[0].after.as_ref().unwrap().version, version),
                Err(error) if error.kind() == ErrorKind::Compacted && count >= 100 => break,
                Err(error) => panic!("{error}"),
            }
        }
        client.put("hot", "in no change log").await.unwrap();
        client.admin().set_retention(hour).await.unwrap();
        let options = WatchOptions::default().from(WatchFrom::Token(watch.token()));
        let again = client.watch(KeyRange::all(), options).await;
        assert!(again.as_ref().is_err_and(|error| error.horizon().is_some()));
    }
    drop(load);
    nodes.wait_for_equal_replicas().unwrap();
}
