//! The disk usage section of `aspen status`.
//!
//! ```text
//! disk         log   of at most     file     states     files  snapshots
//! n1         12 MB      1073 MB    34 MB     410 kB     520 kB     300 kB
//! ```
//!
//! The columns to the left of `file` and `files` show the space used by entries and rows; the rest
//! of each file is free for reuse.

use aspen_client::{Client, NodeId, PeerAddr};
use aspen_core::protocol::DiskUse;
use serde_json::json;

use crate::commands::connect::answers;
use crate::failure::Failure;
use crate::print::{say, size};

/// Prints a line for each reachable node; `name` identifies the nodes.
pub async fn print(
    client: &Client,
    name: impl Fn(&PeerAddr) -> Option<NodeId>,
) -> Result<(), Failure> {
    say("\ndisk          log  of at most       file     states      files  snapshots")?;
    for (node, disk) in client.disk_use().await {
        // The status output already lists unreachable nodes.
        let (Some(node), Ok(disk)) = (name(&node), disk) else { continue };
        let DiskUse { log, log_max, log_file, states, state_files, snapshots } = disk;
        say(&format!(
            "{:<6} {:>10}  {:>10} {:>10} {:>10} {:>10} {:>10}",
            node.to_string(),
            size(log),
            size(log_max),
            size(log_file),
            size(states),
            size(state_files),
            size(snapshots),
        ))?;
    }
    Ok(())
}

/// Prints the same as JSON.
pub async fn print_json(client: &Client) -> Result<(), Failure> {
    let asked = answers(client.disk_use().await)?;
    let nodes = asked.iter().map(|(address, disk)| match disk {
        Ok(disk) => json!({
            "address": address.to_string(),
            "log": disk.log, "log_max": disk.log_max, "log_file": disk.log_file,
            "states": disk.states, "state_files": disk.state_files, "snapshots": disk.snapshots,
        }),
        Err(error) => json!({ "address": address.to_string(), "error": error.to_string() }),
    });
    say(&json!(nodes.collect::<Vec<_>>()).to_string())
}
