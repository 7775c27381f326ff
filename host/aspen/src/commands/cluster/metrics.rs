//! `aspen cluster metrics`, and the metrics file that a node writes for the textfile collector.

use std::path::Path;
use std::time::Duration;

use aspen_client::Client;
use aspen_node::ShardedRaftNode;
use aspen_store::directory_of;
use clap::Args;

use crate::commands::common::connect::responses;
use crate::failure::Failure;
use crate::print::print_bytes;
use aspen_server::metrics::{Format, replace_file, text_of};

/// How often a node rewrites its metrics file. Monitoring systems scrape at most every 15 seconds.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);

/// `aspen cluster metrics`
#[derive(Debug, Args)]
pub struct Metrics {
    /// Print OpenMetrics 1.0. The default is Prometheus text format 0.0.4, which `promtool` and the
    /// textfile collector read.
    #[arg(long)]
    pub openmetrics: bool,
}

/// Prints metrics from all reachable nodes.
pub async fn run(client: &Client, options: &Metrics) -> Result<(), Failure> {
    let mut nodes = vec![];
    for (node, metrics) in responses(client.admin().metrics().await)? {
        match metrics {
            Ok(metrics) => nodes.push(metrics),
            Err(error) => eprintln!("aspen: warning: {} is unreachable: {error}", node.addr),
        }
    }
    let format = if options.openmetrics { Format::OpenMetrics } else { Format::Text };
    let text = text_of(nodes, format);
    let text = text.map_err(|_| Failure::other("cannot encode the metrics"))?;
    print_bytes(text.as_bytes())
}

/// Fails if the metrics file has unrelated content or its directory is missing, which would
/// otherwise go unnoticed.
pub fn check_metrics_file(file: &Path) -> Result<(), Failure> {
    let refused = |reason: &str| {
        Err(Failure::other(format!("cannot use metrics file {}: {reason}", file.display())))
    };
    match std::fs::read(file) {
        Ok(text) if text.is_empty() || text.starts_with(b"# ") => Ok(()),
        Ok(_) => refused("it contains data other than Aspen metrics"),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => refused(&error.to_string()),
        Err(_) if directory_of(file).is_dir() => Ok(()),
        Err(_) => refused("its directory does not exist"),
    }
}

/// Keeps a node's metrics file, if it has one, up to date until the future is dropped.
pub async fn maintain_file(node: &ShardedRaftNode, path: Option<&Path>) {
    let Some(path) = path else { return std::future::pending().await };
    let _removed = RemoveOnDrop(path);
    loop {
        let text = text_of(vec![node.metrics().await], Format::Text);
        let written =
            text.map_err(std::io::Error::other).and_then(|text| replace_file(path, &text));
        if let Err(error) = written {
            tracing::warn!("cannot write metrics file {}: {error}", path.display());
        }
        tokio_real::time::sleep(WRITE_INTERVAL).await;
    }
}

/// Removes the file on drop, so that the collector stops reporting a stopped node's metrics.
struct RemoveOnDrop<'a>(&'a Path);

impl Drop for RemoveOnDrop<'_> {
    fn drop(&mut self) {
        // The file may not exist yet.
        let _ = std::fs::remove_file(self.0);
    }
}
