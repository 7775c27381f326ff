//! Cluster administration: access control, nodes, placement, function profiles and verification.

mod access;
mod placement;
mod profile;
mod quotas;
mod reshard;
mod retention;
mod verify;

use aspen_net::PeerAddr;
use aspen_protocol::{ClusterInfo, DiskUse, NodeMetrics, NodeStatus, TypedRequest, request};
use futures::future::join_all;

use crate::error::Error;
use crate::handles::Admin;

pub use profile::Profiles;
pub use quotas::QuotaUsage;
pub use reshard::{ReshardPlan, ReshardProgress, ReshardSpace};
pub use verify::{ReplicaVerification, ShardVerification, VerificationError, VerifyProgress};

impl Admin<'_> {
    /// Returns the nodes of the cluster, the placement map and the leaders.
    pub async fn cluster(self) -> Result<ClusterInfo, Error> {
        self.client.link().cluster().await
    }

    /// Returns each node's status, or `Err` for a node that does not respond.
    pub async fn status(self) -> Vec<(PeerAddr, Result<NodeStatus, Error>)> {
        self.send_to_all_nodes(request::Status).await
    }

    /// Returns each node's disk usage, or `Err` for a node that does not respond.
    pub async fn disk_usage(self) -> Vec<(PeerAddr, Result<DiskUse, Error>)> {
        self.send_to_all_nodes(request::Disk).await
    }

    /// Returns each node's metrics, or `Err` for a node that does not respond.
    pub async fn metrics(self) -> Vec<(PeerAddr, Result<NodeMetrics, Error>)> {
        let all = self.send_to_all_nodes(request::Metrics).await.into_iter();
        all.map(|(node, metrics)| (node, metrics.map(|metrics| *metrics))).collect()
    }

    async fn send_to_all_nodes<R: TypedRequest + Clone>(
        self,
        request: R,
    ) -> Vec<(PeerAddr, Result<R::Reply, Error>)> {
        let send = async |node: PeerAddr| {
            (node, self.client.link().send_to_node(&node, request.clone()).await)
        };
        join_all(self.client.link().nodes().into_iter().map(send)).await
    }
}
