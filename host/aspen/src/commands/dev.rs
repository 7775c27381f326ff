//! `aspen dev`: a development cluster in the foreground.

pub mod reload;

use std::path::PathBuf;

use aspen_node::Timing;
use clap::Args;

use crate::commands::common::full_disk::{restart_with_retry, space_reclaimed};
use crate::commands::common::serving::{
    compile_in_subprocess, keep_files_private, ready, stop_signal,
};
use crate::commands::dev::reload::{Project, Reload};
use crate::failure::Failure;
use aspen_server::dev::DevCluster;

/// `aspen dev`
#[derive(Debug, Args)]
pub struct Dev {
    /// The cluster's directory; created if it does not exist.
    #[arg(default_value = ".aspen")]
    pub dir: PathBuf,
    /// Number of nodes in a new cluster (1 to 7) [default: 1]
    #[arg(long)]
    pub nodes: Option<u16>,
    /// Number of shards in a new cluster (1 to 256) [default: 1]
    #[arg(long)]
    pub shards: Option<u16>,
    /// Replicas per shard in a new cluster (1, 3 or 5), limited by the node count [default: 3]
    #[arg(long)]
    pub replicas: Option<u8>,
    #[command(flatten)]
    pub reload: Reload,
}

/// Runs the cluster until a signal stops it.
pub async fn run(options: &Dev) -> Result<(), Failure> {
    let umask = keep_files_private();
    let project = Project::new(&options.reload, &options.dir, umask)?;
    compile_in_subprocess();
    let mut cluster = restart_with_retry(&options.dir, || start(options, options.replicas)).await?;
    let first = cluster.servers().first();
    let shards = first.map_or(0, |server| server.node().router().shards());
    let mut stopped = std::pin::pin!(stop_signal());
    ready(&format!(
        "ready {} ({} nodes, {shards} shards)",
        cluster.ticket().display(),
        cluster.servers().len()
    ));
    loop {
        let mut client = None;
        let reload = async {
            let Some(project) = &project else { return std::future::pending().await };
            Box::pin(project.watch(cluster.ticket(), &mut client)).await
        };
        let ended = tokio_real::select! {
            biased;
            () = &mut stopped => Some(Ok(())),
            () = space_reclaimed(cluster.servers()) => None,
            failed = reload => Some(failed),
        };
        // Dropping the client would close its socket under open connections, which log an error.
        if let Some(client) = client {
            client.close().await;
        }
        cluster.stop().await;
        if let Some(ended) = ended {
            return ended;
        }
        cluster = tokio_real::select! {
            started = restart_with_retry(&options.dir, || start(options, None)) => started?,
            () = &mut stopped => return Ok(()),
        };
        tracing::warn!("the cluster has resumed serving requests");
    }
}

async fn start(options: &Dev, replicas: Option<u8>) -> Result<DevCluster, Failure> {
    let Dev { dir, nodes, shards, .. } = options;
    let cluster = DevCluster::start(dir, *nodes, *shards, replicas, Timing::default());
    let cluster = cluster.await?;
    Ok(cluster)
}
