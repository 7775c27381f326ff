//! A client that dies after a given number of requests.
//!
//! Guarantees that the last request is delivered, and that the client never sees its response or
//! sends another.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use aspen_client::{Client, Options};
use aspen_net::{BoxFuture, NetError, NetworkPath, PeerAddr, PeerId, Purpose, Transport};
use bytes::Bytes;
use futures::future::{Either, select};
use tokio::sync::Notify;

use super::addresses::node_address;
use super::site::Site;
use super::transport::SimTransport;

struct MortalTransport {
    socket: Arc<SimTransport>,
    requests_left: AtomicU32,
    /// Notified when the cluster has handled the last request.
    death: Arc<Notify>,
}

/// Runs `work` with a new client on `socket`. Returns `None` if the client dies first.
pub async fn run_mortal<T>(
    site: &Site<'_>,
    socket: &Arc<SimTransport>,
    requests: u32,
    work: impl AsyncFnOnce(&Client) -> T,
) -> Option<T> {
    let requests_left = AtomicU32::new(u32::MAX);
    let transport =
        Arc::new(MortalTransport { socket: socket.clone(), requests_left, death: Arc::default() });
    let nodes: Vec<_> = (1..=site.cluster.initial_members).map(node_address).collect();
    let client = Client::with_transport(transport.clone(), nodes, Options::default()).await;
    let client = client.expect("all nodes are up");

    transport.requests_left.store(requests, Ordering::Relaxed);
    match select(pin!(work(&client)), pin!(transport.death.notified())).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}

impl Transport for MortalTransport {
    fn local(&self) -> PeerAddr {
        self.socket.local()
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let left = self.requests_left.load(Ordering::Relaxed);
        if left == 0 {
            return Box::pin(pending());
        }
        self.requests_left.store(left - 1, Ordering::Relaxed);
        let response = self.socket.request(to, purpose, body, deadline);
        if left > 1 {
            return response;
        }

        let death = self.death.clone();
        madsim::task::spawn(async move {
            let _ = response.await;
            death.notify_one();
        });
        Box::pin(pending())
    }

    fn connect(&self, to: &PeerAddr, purpose: Purpose) -> BoxFuture<Result<(), NetError>> {
        self.socket.connect(to, purpose)
    }

    fn path(&self, peer: PeerId) -> Option<NetworkPath> {
        self.socket.path(peer)
    }

    fn packets_from(&self, peer: &PeerAddr, purpose: Purpose) -> u64 {
        self.socket.packets_from(peer, purpose)
    }

    fn round_trip(&self, peer: &PeerAddr, purpose: Purpose) -> Duration {
        self.socket.round_trip(peer, purpose)
    }
}
