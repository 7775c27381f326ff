//! Tests every kind of request from every kind of client: in-process, IPv4 and IPv6, with
//! administrator and restricted permissions.
//!
//! Checks that every client gets the same kind of response or a permission error, and that the node
//! remains available. Out of scope: response contents and per-command permissions
//! (`host/core/tests/access`).

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use aspen_client::{Client, Options, Secret, Ticket};
use aspen_core::access::{AccessChange, AuditKind, Grant, Permission, Signature};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::{CatalogChange, Command};
use aspen_core::function::Call;
use aspen_core::ids::{
    Caller, ComponentHash, LeaseId, LogIndex, Name, NodeId, ProfileId, RequestId, Revision,
    SessionId, ShardId, Timestamp, TxnId, ViewId,
};
use aspen_core::key::{Key, KeyRange, Pattern, Value};
use aspen_core::placement::PlacementChange;
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::view::At;
use aspen_net::{Handler, IrohConfig, IrohTransport, Purpose, Transport};
use aspen_node::{NodeHandler, Timing};
use aspen_protocol::authorize::authorize;
use aspen_protocol::{
    ChangesFrom, ChangesRequest, Consistency, ErrorReply, LeaseFilter, Query, Request, Response,
    ScanRequest,
};
use aspen_server::server::{BoundServer, Server};
use aspen_tests::cluster::{from_node, pause, to_node};

const CLUSTER: u128 = 1;
const SHARD: ShardId = ShardId::new(0);

/// Response timeout, generous even for a slow machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// Maximum number of attempts to send a request to a node that is not ready.
const TRIES_MAX: usize = 200;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn permissions() -> [Permission; 2] {
    ["read:app/*", "write:app/*"].map(|text| text.parse().unwrap())
}

/// Returns requests that access keys or call functions. The session, view and component that they
/// refer to do not exist, so a retry sees the same state.
pub fn about_keys() -> Vec<Request> {
    let (shard, consistency) = (SHARD, Consistency::Linearizable);
    let request = RequestId { session: SessionId::new(1 << 20), sequence: 2, acknowledged: 1 };
    let (key, range) = (Key::try_from("app/k").unwrap(), KeyRange::prefix("app/"));
    let then = vec![WriteOp::set(key.clone(), Value::try_from("v").unwrap()).into()];
    let transact = Transact { then, ..Transact::default() };
    let (component, function) = ("shop".parse().unwrap(), "sell".into());
    let call = Call {
        key: key.clone(),
        component,
        function,
        args: Default::default(),
        reads: vec![],
        scope: Default::default(),
    };
    let query =
        Query { shard, call: call.clone(), consistency, dry_run: false, cross_shard: false };
    let at = At::Revision(Revision::new(1));
    vec![
        Request::Write {
            shard,
            request: Some(request),
            command: Command::Transact(transact.clone()),
        },
        Request::LeaseOfKey { shard, key: key.clone() },
        Request::Get { shard, keys: vec![key], reads: vec![], consistency },
        Request::Scan(ScanRequest {
            shard,
            range: range.clone(),
            reverse: false,
            keys_only: true,
            fields: None,
            limit: 1,
            bytes: 100,
            reads: vec![],
            consistency,
            view: None,
        }),
        Request::Changes(ChangesRequest {
            shard,
            from: ChangesFrom::Now,
            range: range.clone(),
            keys_only: true,
            before: false,
            bytes: 100,
            wait_ms: 0,
            consistency,
        }),
        Request::OpenView { shard, range: range.clone() },
        Request::OpenHistorical { shard, range: range.clone(), at },
        Request::Watermark { shard, range, time: Timestamp::new(1) },
        Request::CloseView { view: ViewId::new(3) },
        Request::CrossShard { shard, request, transact, payer: Default::default() },
        Request::CrossShardCall { shard, request, call },
        Request::Query(query.clone()),
        Request::Subscribe { query: query.clone(), seen: None, wait_ms: 0 },
        Request::QueryHistorical { query, at },
        Request::CallLog { shard, request },
    ]
}

/// All other request kinds. Each returns the same response when repeated.
fn about_the_cluster() -> Vec<Request> {
    let (shard, component) = (SHARD, ComponentHash::new([7; 32]));
    let signature = Signature { component, publisher: Caller::new([7; 32]), bytes: "s".into() };
    let change = CatalogChange::SwitchProfile(ProfileId::FIRST);
    let reservation = TxnId::of_client(Timestamp::new(1), 1);
    vec![
        Request::Cluster,
        Request::Status,
        Request::Disk,
        Request::Usage,
        Request::Time { shard },
        Request::Metrics,
        Request::Budgets,
        Request::SetBudget { prefix: Pattern::all(), units: None },
        Request::Quotas { shard },
        Request::Join { address: "a".into(), version: 3, proof: None, unreached: vec![] },
        Request::Holdings { shard },
        Request::ReserveKeys {
            shard,
            reservation: None,
            reads: vec![],
            ranges: vec![],
            writes: vec![],
        },
        Request::ReleaseKeys { shard, reservation },
        Request::Idempotent {
            shard,
            request: RequestId::default(),
            claim: Box::default(),
            command: Command::Recall.into(),
            cross_shard: false,
        },
        Request::Place(PlacementChange::Rebalance),
        Request::Access,
        Request::ChangeAccess(AccessChange::RemoveRole { role: name("none") }),
        Request::AddSignature { name: name("shop"), signature: Box::new(signature) },
        Request::Audit { kind: AuditKind::Change, after: 0 },
        Request::Components,
        Request::Component { component, offset: 0 },
        Request::Describe { component: "shop".parse().unwrap() },
        Request::History { name: name("shop") },
        Request::CallLogs { shard, after: LogIndex::new(0), of: None },
        Request::Statistics { shard },
        Request::Jobs { shard },
        Request::Resharding { shard, plan: None },
        Request::Timers { shard, filter: Default::default(), after: None },
        Request::StoredComponents,
        Request::ChangeCatalog { shard, request: RequestId::default(), change: change.into() },
        Request::AwaitCatalog { shard, version: Default::default() },
        Request::Tables { shard, name: None },
        Request::Policy,
        Request::RaiseProtocol,
        Request::ReplayCall { shard, revision: Revision::new(1), component },
        Request::Lease { shard, lease: LeaseId::new(1) },
        Request::Leases { shard, after: LeaseId::new(1), filter: LeaseFilter::All },
        Request::ChangeLog { shard },
        Request::Verify { shard },
        Request::Verified { shard, index: LogIndex::new(0) },
    ]
}

/// Returns a request of each kind; fails if a kind is missing.
fn every_kind() -> Vec<Request> {
    let requests: Vec<Request> = about_keys().into_iter().chain(about_the_cluster()).collect();
    let kinds: BTreeSet<u8> = requests.iter().map(|request| encode(request)[1]).collect();
    // Decoding a valid kind without its fields gives a truncation error. Any other number gives the
    // same error as the invalid kind 127.
    let format = encode(&Request::Cluster)[0];
    let error = |kind: u8| format!("{:?}", decode::<Request>(&[format, kind]).err());
    let known: BTreeSet<u8> = (0..127).filter(|kind| error(*kind) != error(127)).collect();
    assert_eq!(kinds, known, "a kind of request is not in the tables");
    requests
}

/// Starts a cluster of one node and one shard that listens at this address.
async fn node_at(dir: &Path, ip: IpAddr, admin: &Secret) -> Server {
    let bound = BoundServer::open(dir, SocketAddr::new(ip, 0).into()).await.unwrap();
    let (id, address) = (NodeId::new(1), bound.address());
    let mut identity = bound.identity(CLUSTER, id, 1);
    identity.peers = vec![address];
    identity.clients.push(admin.public());
    bound.directory().create(&identity).unwrap();
    let server = bound.serve(Timing::default()).await.unwrap();
    server.node().initialize(&[(id, address)]).await.unwrap();
    server.node().wait_until_ready().await;
    server
}

async fn connect(server: &Server, secret: &Secret) -> Client {
    let ticket = Ticket::new(CLUSTER, vec![server.address()], Some(secret.clone())).unwrap();
    Client::connect_with(&ticket, Options::default()).await.unwrap()
}

/// Returns a new client key with restricted permissions.
async fn let_in(admin: &Client) -> Secret {
    let role = AccessChange::SetRole { role: name("app"), permissions: permissions().into() };
    admin.admin().change_access(role).await.unwrap();
    let secret = Secret::generate();
    let (principal, key) = (name("app"), Some(Caller::new(*secret.public().as_bytes())));
    let roles = vec![name("app")];
    let add = AccessChange::SetPrincipal { principal, key, roles, lasts_ms: None, budget: None };
    admin.admin().change_access(add).await.unwrap();
    secret
}

/// Sends a request over a socket, or directly like the in-process client.
async fn ask(server: &Server, socket: Option<&IrohTransport>, request: &Request) -> Response {
    let (node, mut tries) = (server.address(), 0);
    loop {
        let body = to_node(request);
        let response = match socket {
            Some(socket) => socket.request(&node, Purpose::Client, body, PATIENCE).await.unwrap(),
            None => {
                let handler = NodeHandler(server.node().clone());
                handler.handle(node.id.into(), Purpose::Client, body).await
            }
        };
        tries += 1;
        match from_node(&response) {
            Response::Error(ErrorReply::Unavailable { .. } | ErrorReply::NotLeader { .. }) => {
                assert!(tries < TRIES_MAX, "{request:?}: {:?}", from_node(&response));
                pause().await;
            }
            response => return response,
        }
    }
}

fn is_same_kind(one: &Response, other: &Response) -> bool {
    match (one, other) {
        (Response::Error(one), Response::Error(other)) => discriminant(one) == discriminant(other),
        _ => discriminant(one) == discriminant(other),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_serves_every_request_type_for_every_client_type() {
    for ip in [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)] {
        let (dir, admin_key) = (tempfile::tempdir().unwrap(), Secret::generate());
        let server = node_at(&dir.path().join("node"), ip, &admin_key).await;
        let admin = connect(&server, &admin_key).await;
        admin.put("app/k", "first").await.unwrap();
        let app_key = let_in(&admin).await;
        let app = connect(&server, &app_key).await;
        for (secret, grant) in
            [(admin_key, Grant::admin()), (app_key, Grant::new(permissions(), None))]
        {
            let bind = SocketAddr::new(ip, 0);
            let socket = IrohTransport::bind(IrohConfig { secret, bind }).await.unwrap();
            for request in every_kind() {
                let want = match authorize(&grant, &request) {
                    Ok(()) => ask(&server, None, &request).await,
                    Err(needs) => Response::Error(ErrorReply::Denied { needs }),
                };
                let found = ask(&server, Some(&*socket), &request).await;
                let is_read = !matches!(found, Response::Error(ErrorReply::Malformed { .. }));
                assert!(
                    is_read && is_same_kind(&found, &want),
                    "{ip} {request:?}: {found:?}, not {want:?}"
                );
            }
            socket.close().await;
        }
        for client in [admin, app, server.node().client().await.unwrap()] {
            client.put("app/k", "later").await.unwrap();
            assert!(client.get("app/k").await.unwrap().is_some());
            client.close().await;
        }
        server.stop().await;
    }
}
