//! The disk usage section of `aspen status`.
//!
//! ```text
//! node       log  log limit  log file    state  state files  snapshots     free    reserve
//! n1    12.0 MiB    1.0 GiB  34.0 MiB  4.1 MiB      5.2 MiB    3.0 MiB  9.1 GiB  258.0 MiB
//! ```
//!
//! `log` and `state` are the bytes in use; the remaining space in their files is free for reuse.

use aspen_client::{Client, NodeId, PeerAddr};
use aspen_protocol::DiskUse;
use serde_json::json;

use crate::commands::common::connect::{Responses, responses};
use crate::failure::Failure;
use crate::print::{Table, print_json, print_line, size};

/// Prints a line for each reachable node; `name` identifies the nodes.
pub fn print(
    disks: Responses<DiskUse>,
    name: impl Fn(&PeerAddr) -> Option<NodeId>,
) -> Result<(), Failure> {
    let mut table = Table::new(
        "node, >log, >log limit, >log file, >state, >state files, >snapshots, >free, >reserve",
    );
    for (node, disk) in disks {
        // The status output already lists unreachable nodes.
        let (Some(node), Ok(disk)) = (name(&node), disk) else { continue };
        let DiskUse { log, log_max, log_file, states, state_files, snapshots, space } = disk;
        table.row(&[
            &node,
            &size(log),
            &size(log_max),
            &size(log_file),
            &size(states),
            &size(state_files),
            &size(snapshots),
            &size(space.free),
            &size(space.reserve),
        ]);
    }
    print_line(&format!("\ndisk usage\n{table}"))
}

/// Prints disk usage as JSON.
pub async fn print_as_json(client: &Client) -> Result<(), Failure> {
    let responses = responses(client.admin().disk_usage().await)?;
    let nodes = responses.iter().map(|(address, disk)| match disk {
        Ok(disk) => json!({
            "address": address.to_string(),
            "log": disk.log, "log_max": disk.log_max, "log_file": disk.log_file,
            "states": disk.states, "state_files": disk.state_files, "snapshots": disk.snapshots,
            "total": disk.space.total, "free": disk.space.free, "reserve": disk.space.reserve,
            "needed": disk.space.needed, "alarm": disk.space.is_alarmed,
        }),
        Err(error) => json!({ "address": address.to_string(), "error": error.to_string() }),
    });
    print_json(&json!(nodes.collect::<Vec<_>>()))
}
