//! Generates the golden directories with this build.
//!
//! ```text
//! stopped       filled, snapshotted and shut down gracefully: all data is in the state files
//! killed        reopened and written to, then copied while running, as after kill -9
//! interrupted   `stopped` reopened, then stopped during cross-shard transactions
//! ```
//!
//! Inspects each directory's files to check that they are in the state that its name describes, and
//! checks that reading it back gives what the original node reported.

use std::fs;
use std::path::Path;
use std::time::Duration;

use aspen_tests::lone_node::{NO_SNAPSHOTS, Store, until};
use aspen_tests::tamper::connect;
use tokio::task::JoinSet;

use crate::formats::archive::{self, Files};
use crate::formats::content::{self, BASE, BEFORE, MINUTE, PAIRS, SHARDS, pair, tags};
use crate::formats::reading;

/// Identifies one of the three directories in a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Stopped,
    Killed,
    Interrupted,
}

/// The number of entries between snapshots while the store is being filled. Every shard receives
/// more than this, so each takes a snapshot.
const SNAPSHOT_INTERVAL: u64 = 25;

/// Idle time that a node needs to finish its background sweeps.
const QUIET: Duration = Duration::from_secs(4);

/// How long cross-shard transactions run before the node is stopped.
const UNDISTURBED: Duration = Duration::from_millis(20);

/// Maximum number of attempts to stop the node in the middle of a transaction.
const TRIES_MAX: usize = 50;

impl Kind {
    pub const ALL: [Kind; 3] = [Kind::Stopped, Kind::Killed, Kind::Interrupted];

    /// Returns the base name of the files for this kind of directory.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Stopped => "stopped",
            Kind::Killed => "killed",
            Kind::Interrupted => "interrupted",
        }
    }

    /// A one-sentence description for the text file.
    pub fn description(self) -> &'static str {
        match self {
            Kind::Stopped => "A node that was shut down gracefully.",
            Kind::Killed => "A node that was killed: its last writes are in the log alone.",
            Kind::Interrupted => {
                "A node that was stopped in the middle of transactions across shards."
            }
        }
    }

    /// True if the directory has no open cross-shard transaction.
    pub fn is_settled(self) -> bool {
        self != Kind::Interrupted
    }
}

/// Creates archives of the three directories in `set`.
pub async fn make(set: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path();
    aspen_node::open_sharded(path, SHARDS).await.unwrap().close().await;
    let store = Store::open(path, BASE, SNAPSHOT_INTERVAL).await;
    content::fill(set, &store).await;
    // The shards copy the budgets in the background. Otherwise they would do so on each reopening.
    tokio::time::sleep(QUIET).await;
    let said = reading::digests(&store);
    store.close().await;
    let stopped = archive::files(path);
    assert!(
        stopped.keys().any(|name| name.starts_with("shard-0/snapshot-")),
        "{:?}",
        stopped.keys()
    );
    write(set, Kind::Stopped, &stopped, &said).await;

    let store = Store::open(path, BASE + MINUTE, NO_SNAPSHOTS).await;
    content::write_tail(&store).await;
    tokio::time::sleep(QUIET).await;
    content::write_batch(&store).await;
    let said = reading::digests(&store);
    let killed = files_at_rest(path).await;
    store.close().await;
    assert!(killed.contains_key("shard-0/state-1.db-wal"), "it was not stopped");
    assert!(
        killed["log/journal"].windows(8).any(|bytes| bytes == b"together"),
        "it contains the batch"
    );
    let tail = format!("SELECT count(*) FROM kv WHERE key = CAST('{}tail/0' AS BLOB)", tags()[0]);
    assert_eq!(count(&killed, 0, &tail), 0, "the last writes are only in the log");
    write(set, Kind::Killed, &killed, &said).await;

    let interrupted = interrupted(&stopped).await;
    write(set, Kind::Interrupted, &interrupted, "").await;
}

/// Writes a directory and its listing, after checking that its contents match `said`.
async fn write(set: &Path, kind: Kind, files: &Files, said: &str) {
    let packed = archive::pack(files);
    let dir = tempfile::tempdir().unwrap();
    archive::unpack(&packed, dir.path());
    let store = Store::open(dir.path(), BEFORE, NO_SNAPSHOTS).await;
    let text = reading::text(&store, kind).await;
    store.close().await;
    assert!(text.contains(said), "{said}\nis not in\n{text}");
    fs::write(set.join(kind.name()).with_extension("tar.gz"), packed).unwrap();
    fs::write(set.join(kind.name()).with_extension("txt"), text).unwrap();
}

/// The files of a running node, captured while it is idle.
async fn files_at_rest(path: &Path) -> Files {
    let mut before = archive::files(path);
    let mut rests = async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let now = archive::files(path);
        let rests = before == now;
        before = now;
        rests
    };
    until("the node rests", &mut rests).await;
    before
}

/// The directory of a node that was stopped with a prepared cross-shard transaction.
async fn interrupted(stopped: &Files) -> Files {
    for _ in 0..TRIES_MAX {
        let dir = tempfile::tempdir().unwrap();
        archive::unpack(&archive::pack(stopped), dir.path());
        let store = Store::open(dir.path(), BASE + MINUTE, NO_SNAPSHOTS).await;
        let mut clients = JoinSet::new();
        for n in 0..PAIRS {
            let client = store.client.clone();
            clients.spawn(async move {
                for value in 1.. {
                    if client.commit(pair(n, value)).await.is_err() {
                        return;
                    }
                }
            });
        }
        tokio::time::sleep(UNDISTURBED).await;
        store.close().await;
        clients.shutdown().await;
        let files = archive::files(dir.path());
        let prepared = |shard| count(&files, shard, "SELECT count(*) FROM prepared");
        if (0..SHARDS).map(prepared).sum::<i64>() > 0 {
            return files;
        }
    }
    panic!("no transaction across shards is left prepared");
}

/// Queries a number from a shard's state file.
fn count(files: &Files, shard: u16, query: &str) -> i64 {
    let dir = tempfile::tempdir().unwrap();
    archive::unpack(&archive::pack(files), dir.path());
    let is_state = |name: &&String| {
        name.starts_with(&format!("shard-{shard}/state-")) && name.ends_with(".db")
    };
    let state = files.keys().find(is_state).unwrap();
    connect(&dir.path().join(state)).query_row(query, [], |row| row.get(0)).unwrap()
}
