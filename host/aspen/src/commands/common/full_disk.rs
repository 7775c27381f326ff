//! Waits for a failed disk to recover so that the node can restart, or reports it to a command.
//!
//! Each node keeps a ballast file, as in CockroachDB, and deletes it when its disk is full. That
//! usually frees enough space to restart and serve deletes under the space alarm.
//!
//! Guarantees that the node stays up in the meantime and reports the reason in `aspen status`. Out
//! of scope: node startup (`node.rs`, `dev.rs`).

use std::fs::{File, remove_file};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use aspen_client::ErrorKind;
use aspen_node::ShardedRaftNode;
use aspen_store::is_disk_full;
use rustix::fs::{FallocateFlags, fallocate};
use tokio_real::task::spawn_blocking;
use tokio_real::time::sleep;

use crate::failure::Failure;
use aspen_server::server::Server;

/// The interval at which a node checks its disk.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The interval at which a command that fills a new node checks its disk.
const FILL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Disk space needed for startup plus a few batches of maximum-size entries.
const FREE_BYTES: usize = 8 << 20;

/// The name of the ballast file in a data directory.
const BALLAST: &str = "ballast";

/// The size of the ballast file.
const BALLAST_BYTES: u64 = 32 << 20;

/// On a small disk, the ballast file is reduced to the disk's size divided by this.
const BALLAST_DIVISOR: u64 = 16;

/// Waits until one of these nodes has a disk failure, then until the disk accepts writes again.
pub async fn space_reclaimed(servers: &[Server]) {
    let has_failed = |server: &&Server| server.node().disk_failure().is_some();
    let server = loop {
        match servers.iter().find(has_failed) {
            Some(server) => break server,
            None => sleep(POLL_INTERVAL).await,
        }
        servers.iter().for_each(keep_ballast);
    };
    let id = server.node().id();
    tracing::error!(
        "node {id} has stopped serving after a disk failure; it will restart when the disk \
         accepts writes"
    );
    release_ballast(server.directory().path());
    loop {
        let probe = server.directory().path().join("space-probe");
        if spawn_blocking(move || has_capacity(&probe)).await.unwrap_or(false) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Starts the node or the development cluster in `dir`, retrying while the disk is full or failing.
pub async fn restart_with_retry<T>(
    dir: &Path,
    start: impl AsyncFn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut is_reported = false;
    loop {
        let failure = match start().await {
            Err(failure) if may_clear(&failure.message) => failure,
            started => return started,
        };
        if !std::mem::replace(&mut is_reported, true) {
            let awaited = if is_disk_full(&failure.message) { "disk space" } else { "the disk" };
            tracing::error!("{}; waiting for {awaited}", failure.message);
        }
        release_ballast(dir);
        // A development cluster has a subdirectory for each node.
        dir.read_dir().into_iter().flatten().flatten().for_each(|it| release_ballast(&it.path()));
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns true if a start has failed because of the disk. Other errors of the operating system,
/// such as a port that is in use, need the operator.
fn may_clear(reason: &str) -> bool {
    let signs = ["Input/output error", "disk I/O error"];
    is_disk_full(reason) || signs.iter().any(|words| reason.contains(words))
}

/// Runs `work`, which fills a new node, and reports a full or failed disk as such. The error of
/// `work` would blame a lost quorum, or its client would keep waiting for another node.
pub async fn unless_disk_fails<T>(
    node: &ShardedRaftNode,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let failure = tokio_real::select! {
        biased;
        done = work => match done {
            Ok(value) => return Ok(value),
            Err(failure) => failure,
        },
        failure = wait_for_disk_failure(node) => return Err(failure),
    };
    if let Some(failure) = disk_failure(node) {
        return Err(failure);
    }
    // The space alarm's remedies apply only to a running cluster.
    if failure.message.contains("so writes that add data are refused") {
        return Err(out_of_space("the disk is nearly full"));
    }
    Err(failure)
}

async fn wait_for_disk_failure(node: &ShardedRaftNode) -> Failure {
    loop {
        if let Some(failure) = disk_failure(node) {
            return failure;
        }
        sleep(FILL_POLL_INTERVAL).await;
    }
}

fn disk_failure(node: &ShardedRaftNode) -> Option<Failure> {
    let reason = node.disk_failure()?;
    if is_disk_full(&reason) {
        return Some(out_of_space(&format!("the disk is full: {reason}")));
    }
    Some(Failure::other(format!("{reason}\ncheck the disk, and run the command again")))
}

fn out_of_space(reason: &str) -> Failure {
    let message = format!("{reason}\nfree disk space, and run the command again");
    Failure::new(ErrorKind::ResourceExhausted, message)
}

/// Creates the ballast file if it is missing, unless that could raise the space alarm. Deletes it
/// if the node has too little space left to reclaim any.
fn keep_ballast(server: &Server) {
    let path = server.directory().path().join(BALLAST);
    let space = server.node().space();
    let bytes = BALLAST_BYTES.min(space.total / BALLAST_DIVISOR);
    if space.is_alarmed && space.free < FREE_BYTES as u64 {
        release_ballast(server.directory().path());
    } else if space.free > space.reserve + 2 * bytes
        && let Ok(file) = File::create_new(&path)
        && fallocate(&file, FallocateFlags::empty(), 0, bytes).is_err()
    {
        // The node also works without ballast.
        let _ = remove_file(path);
    }
}

fn release_ballast(dir: &Path) {
    if remove_file(dir.join(BALLAST)).is_ok() {
        tracing::warn!("deleted the ballast file in {} to free disk space", dir.display());
    }
}

/// Returns true if a temporary file of [`FREE_BYTES`] can be written at `probe`.
fn has_capacity(probe: &Path) -> bool {
    let write = || {
        let mut file = File::create(probe)?;
        file.write_all(&vec![0; FREE_BYTES])?;
        file.sync_all()
    };
    let written: std::io::Result<()> = write();
    written.is_ok() & remove_file(probe).is_ok()
}
