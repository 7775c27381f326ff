//! Waits for a failed disk to recover so that the node can restart.
//!
//! Guarantees that the node stays up in the meantime and reports the reason in `aspen status`. Out
//! of scope: node startup (`node.rs`, `dev.rs`).

use std::fs::{File, remove_file};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use aspen_store::is_disk_full;
use tokio_real::task::spawn_blocking;
use tokio_real::time::sleep;

use crate::failure::Failure;
use aspen_server::server::Server;

/// The interval at which a node checks its disk.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Disk space needed for startup plus a few batches of maximum-size entries.
const FREE_BYTES: usize = 8 << 20;

/// Waits until one of these nodes has a disk failure, then until the disk accepts writes again.
pub async fn space_reclaimed(servers: &[Server]) {
    let has_failed = |server: &&Server| server.node().disk_failure().is_some();
    let server = loop {
        match servers.iter().find(has_failed) {
            Some(server) => break server,
            None => sleep(POLL_INTERVAL).await,
        }
    };
    let id = server.node().id();
    tracing::error!(
        "node {id} has stopped serving after a disk failure; it will restart when disk space is \
         available"
    );
    loop {
        let probe = server.directory().path().join("space-probe");
        if spawn_blocking(move || has_capacity(&probe)).await.unwrap_or(false) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Restarts the nodes, retrying while startup runs out of disk space.
pub async fn restart_with_retry<T>(
    start: impl AsyncFn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    loop {
        match start().await {
            Err(failure) if is_disk_full(&failure.message) => sleep(POLL_INTERVAL).await,
            started => return started,
        }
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
