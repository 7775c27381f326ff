//! Every replica installs the latest version of the catalog, whether or not a client waits for it.

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_core::ids::{CatalogVersion, NodeId, ShardId};
use madsim::time::{Instant, sleep};

use crate::sim::cluster::SimCluster;
use crate::sim::running_nodes::groups;

/// Timeout for all replicas to install a version. It covers an election and a few lost messages.
const INSTALL_WAIT: Duration = Duration::from_secs(60);

/// Waits until all running replicas have the same version, including those of shards outside the
/// layout.
///
/// # Panics
/// Panics if they still differ after [`INSTALL_WAIT`].
pub async fn await_same_catalog(cluster: &SimCluster) {
    let started = Instant::now();
    loop {
        let installed = installed(cluster);
        let versions: BTreeSet<_> = installed.iter().map(|(_, _, version)| version).collect();
        if versions.len() == 1 {
            return;
        }
        assert!(started.elapsed() < INSTALL_WAIT, "catalog: a shard lags: {installed:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

fn installed(cluster: &SimCluster) -> Vec<(NodeId, ShardId, CatalogVersion)> {
    let mut installed = vec![];
    for node in cluster.nodes() {
        for status in groups(&node).filter_map(|shard| node.shard_status(shard)) {
            installed.push((node.id(), status.shard, status.catalog));
        }
    }
    installed
}
