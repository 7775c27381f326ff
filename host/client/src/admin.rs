//! Cluster administration: access control, nodes, placement, function profiles and verification.

mod access;
mod placement;
mod profile;
mod quotas;
mod retention;
mod verify;

use aspen_net::PeerAddr;
use aspen_protocol::{ClusterInfo, DiskUse, NodeMetrics, NodeStatus, Request, Response};
use futures::future::join_all;

use crate::error::Error;
use crate::handles::Admin;

pub use profile::Profiles;
pub use quotas::QuotaUsage;
pub use verify::{ReplicaVerification, ShardVerification, VerificationError, VerifyProgress};

impl Admin<'_> {
    /// Returns the nodes of the cluster, the placement map and the leaders.
    pub async fn cluster(self) -> Result<ClusterInfo, Error> {
        self.client.link().cluster().await
    }

    /// Returns each node's status, or `Err` if it does not respond.
    pub async fn status(self) -> Vec<(PeerAddr, Result<NodeStatus, Error>)> {
        let status = |response| match response {
            Response::Status(status) => Some(status),
            _ => None,
        };
        self.send_to_all_nodes(&Request::Status, status).await
    }

    /// Returns each node's disk usage, or `Err` if it does not respond.
    pub async fn disk_usage(self) -> Vec<(PeerAddr, Result<DiskUse, Error>)> {
        let disk = |response| match response {
            Response::Disk(disk) => Some(disk),
            _ => None,
        };
        self.send_to_all_nodes(&Request::Disk, disk).await
    }

    /// Returns each node's metrics, or `Err` if it does not respond.
    pub async fn metrics(self) -> Vec<(PeerAddr, Result<NodeMetrics, Error>)> {
        let metrics = |response| match response {
            Response::Metrics(metrics) => Some(*metrics),
            _ => None,
        };
        self.send_to_all_nodes(&Request::Metrics, metrics).await
    }

    async fn send_to_all_nodes<T>(
        self,
        request: &Request,
        answer: impl Fn(Response) -> Option<T>,
    ) -> Vec<(PeerAddr, Result<T, Error>)> {
        let send = async |node: PeerAddr| {
            let answered = self.client.link().send_to_node(&node, request).await;
            let answered =
                answered.and_then(|response| answer(response).ok_or_else(Error::protocol));
            (node, answered)
        };
        join_all(self.client.link().nodes().into_iter().map(send)).await
    }
}
