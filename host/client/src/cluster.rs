//! Cluster administration: access control, nodes, placement, function profiles and verification.

mod access;
mod placement;
mod profile;
mod quotas;
mod retention;
mod verify;

use aspen_core::protocol::{ClusterInfo, DiskUse, NodeMetrics, NodeStatus, Request, Response};
use aspen_net::PeerAddr;
use futures::future::join_all;
use snafu::OptionExt;

use crate::client::Client;
use crate::error::*;

pub use profile::Profiles;
pub use quotas::QuotaUsage;
pub use verify::{ReplicaVerification, ShardVerification, VerificationError, VerifyProgress};

impl Client {
    /// Returns the nodes of the cluster, the placement map and the leaders.
    pub async fn cluster(&self) -> Result<ClusterInfo, RequestError> {
        self.link().cluster().await
    }

    /// Returns each node's status, or `Err` if it does not respond.
    pub async fn status(&self) -> Vec<(PeerAddr, Result<NodeStatus, RequestError>)> {
        let status = |response| match response {
            Response::Status(status) => Some(status),
            _ => None,
        };
        self.ask_every_node(&Request::Status, status).await
    }

    /// Returns each node's disk usage, or `Err` if it does not respond.
    pub async fn disk_use(&self) -> Vec<(PeerAddr, Result<DiskUse, RequestError>)> {
        let disk = |response| match response {
            Response::Disk(disk) => Some(disk),
            _ => None,
        };
        self.ask_every_node(&Request::Disk, disk).await
    }

    /// Returns each node's metrics, or `Err` if it does not respond.
    pub async fn metrics(&self) -> Vec<(PeerAddr, Result<NodeMetrics, RequestError>)> {
        let metrics = |response| match response {
            Response::Metrics(metrics) => Some(*metrics),
            _ => None,
        };
        self.ask_every_node(&Request::Metrics, metrics).await
    }

    async fn ask_every_node<T>(
        &self,
        request: &Request,
        answer: impl Fn(Response) -> Option<T>,
    ) -> Vec<(PeerAddr, Result<T, RequestError>)> {
        let ask = async |node: PeerAddr| {
            let answered = self.link().ask_node(&node, request).await;
            let answered = answered.and_then(|response| answer(response).context(ProtocolSnafu));
            (node, answered)
        };
        join_all(self.link().nodes().into_iter().map(ask)).await
    }
}
