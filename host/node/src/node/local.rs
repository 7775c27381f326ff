//! A client inside the node's own process.
//!
//! Guarantees that requests this node can serve are direct function calls. Requests to other nodes
//! use the node's transport, since members are also accepted as clients. A standalone node uses
//! [`NoNetwork`].

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_client::{
    CallReply, Client, Commit, Error, KeyRange, KeyValueStore, Options, Record, ScanOptions,
    Transact, Val, WriteReply,
};
use aspen_core::view::Item;
use aspen_net::{BoxFuture, NetError, NoReplyCause, PeerAddr, Purpose, Transport};
use aspen_store::Supervisor;
use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};

use crate::catalog::Connector;
use crate::node::dispatch::Features;
use crate::node::lifecycle::{ShardedRaftNode, handle};
use crate::replication::LocalNode;

impl ShardedRaftNode {
    /// Returns an in-process client for this node's cluster, creating it on first use. This node or
    /// another running node must have the placement map.
    pub async fn client(&self) -> Result<Client, Error> {
        self.own_client.get_or_try_init(&self.features.catalog.connect).await.cloned()
    }

    /// Serves an encoded client request with the node's own key.
    ///
    /// # Errors
    /// In an embedded store, `Unanswered` if this request panics, and `Panicked` after any panic.
    pub async fn serve_locally(&self, body: Bytes) -> Result<Bytes, NetError> {
        serve_locally(self.features.clone(), self.supervisor.clone(), Purpose::Client, body).await
    }
}

/// Returns a function that creates in-process clients of the node that has these features.
pub(super) fn connector(
    node: &LocalNode,
    features: Weak<Features>,
    supervisor: Option<Supervisor>,
) -> Connector {
    let own = node.opener().identity.address;
    let transport = node.opener().transport.clone();
    Box::new(move || {
        let local = LocalTransport {
            own,
            node: features.clone(),
            supervisor: supervisor.clone(),
            transport: transport.clone(),
            looks: AtomicU64::new(0),
        };
        // The client discovers peers from this node, and prefers it for requests that any node can
        // serve.
        Box::pin(Client::with_transport(Arc::new(local), vec![own], Options::default()))
    })
}

async fn serve_locally(
    features: Arc<Features>,
    supervisor: Option<Supervisor>,
    purpose: Purpose,
    body: Bytes,
) -> Result<Bytes, NetError> {
    let peer = features.node.opener().identity.address;
    let handled = async { handle(features, peer.id.into(), purpose, body).await };
    match supervisor {
        None => Ok(handled.await),
        Some(supervisor) if supervisor.has_panicked() => Err(NetError::Panicked),
        // The handler runs in the application's task, which must not unwind.
        Some(supervisor) => {
            let failed = |_| NetError::Unanswered { peer, cause: NoReplyCause::HandlerFailed };
            AssertUnwindSafe(supervisor.scope(handled)).catch_unwind().map_err(failed).await
        }
    }
}

/// Calls the local node directly and reaches other nodes through its transport.
struct LocalTransport {
    own: PeerAddr,
    node: Weak<Features>,
    supervisor: Option<Supervisor>,
    transport: Arc<dyn Transport>,
    /// Number of liveness checks on the local node.
    looks: AtomicU64,
}

impl Transport for LocalTransport {
    fn local(&self) -> PeerAddr {
        self.own
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let peer = *to;
        if peer.id != self.own.id {
            return self.transport.request(to, purpose, body, deadline);
        }
        let Some(node) = self.node.upgrade() else {
            return Box::pin(async { Err(NetError::Closed) });
        };
        let handled = serve_locally(node, self.supervisor.clone(), purpose, body);
        Box::pin(async move {
            let reply = tokio::time::timeout(deadline, handled).await;
            reply.map_err(|_| NetError::Deadline { peer, after: deadline, sent: true })?
        })
    }

    fn left(&self) -> Vec<PeerAddr> {
        self.transport.left()
    }

    fn round_trip(&self, peer: &PeerAddr, purpose: Purpose) -> Duration {
        self.transport.round_trip(peer, purpose)
    }

    fn packets_from(&self, peer: &PeerAddr, purpose: Purpose) -> u64 {
        if peer.id == self.own.id {
            // The local node is always reachable, so report a new packet on every check.
            return self.looks.fetch_add(1, Ordering::Relaxed);
        }
        self.transport.packets_from(peer, purpose)
    }
}

/// The transport for a standalone node.
pub struct NoNetwork(pub PeerAddr);

impl Transport for NoNetwork {
    fn local(&self) -> PeerAddr {
        self.0
    }

    fn request(
        &self,
        _: &PeerAddr,
        _: Purpose,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        Box::pin(async { Err(NetError::Closed) })
    }
}

impl KeyValueStore for ShardedRaftNode {
    async fn get(&self, key: &[u8]) -> Result<Option<Record>, Error> {
        self.client().await?.get(key).await
    }

    async fn scan(&self, range: KeyRange, options: ScanOptions) -> Result<Vec<Item>, Error> {
        self.client().await?.scan_all(range, options).await
    }

    async fn put(&self, key: &[u8], value: &[u8]) -> Result<WriteReply, Error> {
        self.client().await?.put(key, value).await
    }

    async fn delete(&self, key: &[u8]) -> Result<WriteReply, Error> {
        self.client().await?.delete(key).await
    }

    async fn write(&self, transact: Transact) -> Result<Commit, Error> {
        self.client().await?.commit(transact).await
    }

    async fn call(
        &self,
        component: &str,
        function: &str,
        key: &[u8],
        args: &[Val],
    ) -> Result<CallReply, Error> {
        self.client().await?.call(component, function, key, args).await
    }
}
