//! Request forwarding for clients that can reach only one node.

use std::sync::Arc;
use std::time::Duration;

use aspen_client::{
    AccessChange, AuditKind, Caller, Client, ErrorKind, KeyRange, Name, Options, ScanOptions,
    Secret, Ticket, WatchOptions,
};
use aspen_net::{BoxFuture, IrohTransport, NetError, PeerAddr, PeerId, Purpose, Transport};
use aspen_node::Timing;
use aspen_protocol::forward::{Forwarded, Hop, decode_reply, encode_request};
use aspen_protocol::{ErrorReply, Request, Response};
use aspen_tests::cluster::{Cluster, from_node, to_node};
use aspen_tests::guests;
use bytes::Bytes;

use crate::cluster::tenants::{socket, tenant, until};

/// A transport whose packets reach only one node.
struct Firewall(Arc<IrohTransport>, PeerAddr);

impl Transport for Firewall {
    fn local(&self) -> PeerAddr {
        self.0.local()
    }

    fn connect(&self, to: &PeerAddr, purpose: Purpose) -> BoxFuture<Result<(), NetError>> {
        let error = NetError::Unreachable { peer: *to, source: Arc::new(NetError::Closed) };
        if *to == self.1 { self.0.connect(to, purpose) } else { Box::pin(async { Err(error) }) }
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        assert_eq!(*to, self.1);
        self.0.request(to, purpose, body, deadline)
    }
}

async fn behind_firewall(secret: &Secret, open: PeerAddr) -> Client {
    let transport = Arc::new(Firewall(socket(secret).await, open));
    Client::with_transport(transport, vec![open], Options::default()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_serves_a_client_through_one_node_under_its_own_identity() {
    // The reachable node has no replica of the only shard.
    let cluster = Cluster::with_replicas(2, 1, 1, Timing::default()).await;
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    let leader = cluster.leader().await;
    let (hidden, open) = (ticket.nodes()[leader], ticket.nodes()[1 - leader]);
    let admin = behind_firewall(ticket.secret().unwrap(), open).await;
    admin.functions().upload("bank", guests::component("bank")).await.unwrap();
    assert_eq!(admin.forwarder(&hidden), Some(open));

    let ada = tenant(&cluster, &admin, "ada", &["read", "write:k"]).await;
    let ada = behind_firewall(&ada.secret, open).await;
    let mut watch = ada.watch(KeyRange::prefix("k"), WatchOptions::default()).await.unwrap();
    ada.put("k", vec![7; 1 << 20]).await.unwrap();
    watch.recv().await.unwrap();
    assert_eq!(ada.scan_all(KeyRange::prefix("k"), ScanOptions::default()).await.unwrap().len(), 1);
    assert_eq!(ada.put("other", "v").await.unwrap_err().kind(), ErrorKind::PermissionDenied);
    until("the denial is audited", async || {
        let events = admin.admin().audit(AuditKind::Denial, 0).await.unwrap();
        events.iter().any(|(_, event)| event.by == "ada" && event.from.is_some())
    })
    .await;

    let remove = AccessChange::RemovePrincipal { principal: Name::new("ada").unwrap() };
    let (watched, removed) = tokio::join!(watch.recv(), admin.admin().change_access(remove));
    assert_eq!(watched.unwrap_err().kind(), ErrorKind::PermissionDenied);
    removed.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_forwards_only_once_to_members_and_rejects_impersonation() {
    let cluster = Cluster::with_shards(2, 1, Timing::default()).await;
    let eve = tenant(&cluster, &cluster.client().await, "eve", &["read:eve"]).await;
    let ticket: Ticket = cluster.ticket().parse().unwrap();
    let key = |id: PeerId| Caller::new(*id.as_bytes());
    let to = |id| Hop::To { node: key(id), deadline_ms: 60_000 };
    let as_admin = Hop::From { client: key(ticket.secret().unwrap().public()), ip: None };
    let send = async |hops: &[Hop]| {
        let wrap = |body: Bytes, hop: &Hop| encode_request(*hop, &body);
        decode_reply(&eve.send(hops.iter().rfold(to_node(&Request::Metrics), wrap)).await.unwrap())
    };
    assert_eq!(send(&[as_admin]).await.0, Forwarded::NotDelivered);
    assert_eq!(send(&[to(eve.secret.public())]).await.0, Forwarded::NotDelivered);
    for node in ticket.nodes() {
        let own = from_node(&send(&[to(node.id)]).await.1);
        assert!(matches!(own, Response::Error(ErrorReply::Denied { .. })), "{own:?}");
        for inner in [as_admin, to(ticket.nodes()[0].id)] {
            let nested = from_node(&send(&[to(node.id), inner]).await.1);
            assert!(matches!(nested, Response::Error(ErrorReply::Malformed { .. })), "{nested:?}");
        }
    }
    cluster.stop().await;
}
