//! Tests of a link to distant nodes, in simulated time.

use aspen_core::entry::{Command, UploadPart};
use aspen_core::ids::{ComponentHash, NodeId, ViewId};
use aspen_core::placement::Placement;
use aspen_net::{BoxFuture, NetError, Secret};
use tokio::time::sleep;

use super::*;

const SHARD: ShardId = ShardId::new(0);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Nodes that answer after one round trip. A node's port is its round-trip time in milliseconds.
#[derive(Default)]
struct Network {
    /// The destination of each request so far.
    sent: Mutex<Vec<u16>>,
    /// The nodes that answer with an error.
    failing: Mutex<Vec<u16>>,
    /// The nodes that know only the first layout.
    outdated: Mutex<Vec<u16>>,
    /// True if bytes keep moving, so that no deadline expires.
    is_progressing: AtomicBool,
}

fn port(node: &PeerAddr) -> u16 {
    node.addr.socket().unwrap().port()
}

fn node(port: u16) -> PeerAddr {
    let addr = std::net::SocketAddr::from(([192, 0, 2, 1], port)).into();
    PeerAddr { id: Secret::generate().public(), addr }
}

impl Transport for Network {
    fn local(&self) -> PeerAddr {
        node(0)
    }

    fn request(
        &self,
        to: &PeerAddr,
        purpose: Purpose,
        _: Bytes,
        after: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        self.sent.lock().push(port(to));
        let peer = *to;
        let time = self.round_trip(to, purpose);
        let is_late = time > after && !self.is_progressing.load(Ordering::Relaxed);
        let message = if self.failing.lock().contains(&port(to)) {
            Response::Error(ErrorReply::Unavailable { reason: "too stale".into() })
        } else if self.outdated.lock().contains(&port(to)) {
            Response::Error(ErrorReply::WrongLayout { current: LayoutId::FIRST })
        } else {
            request::CloseView::response(())
        };
        let reply =
            encode(&Timed { time: Timestamp::default(), layout: Default::default(), message });
        Box::pin(async move {
            sleep(if is_late { after } else { time }).await;
            if is_late { Err(NetError::Deadline { peer, after, sent: true }) } else { Ok(reply) }
        })
    }

    fn round_trip(&self, peer: &PeerAddr, _: Purpose) -> Duration {
        let is_connected = self.sent.lock().contains(&port(peer));
        Duration::from_millis(if is_connected { port(peer).into() } else { 0 })
    }
}

fn link(round_trips: &[u16]) -> (Arc<Link>, Arc<Network>) {
    let network = Arc::new(Network::default());
    let nodes = round_trips.iter().copied().map(node);
    (Link::new(network.clone(), nodes.collect(), TIMEOUT, TIMEOUT / 6).into(), network)
}

/// Sends one request, and returns the nodes that were contacted.
async fn contacted((link, network): &(Arc<Link>, Arc<Network>), target: Target) -> Vec<u16> {
    let before = network.sent.lock().len();
    link.request(
        (target, Default::default()),
        TIMEOUT,
        request::CloseView { view: ViewId::new(1) },
    )
    .await
    .unwrap();
    network.sent.lock()[before..].to_vec()
}

#[tokio::test(start_paused = true)]
async fn stale_read_uses_the_nearest_replica_that_can_serve_it() {
    let client = link(&[300, 2, 80]);
    let read = || contacted(&client, Target::Replica(SHARD));
    read().await;
    assert_eq!(read().await, [2]);
    client.1.failing.lock().push(2);
    assert_eq!(read().await, [2, 80]);
    assert_eq!(read().await, [80]);
    client.1.failing.lock().clear();
    tokio::time::advance(TIMEOUT).await;
    assert_eq!(read().await, [2]);
}

#[tokio::test(start_paused = true)]
async fn read_looks_for_a_new_map_when_the_known_replicas_are_gone() {
    for target in [Target::Replica(SHARD), Target::Freshest(SHARD)] {
        let (link, network) = link(&[60_000, 2]);
        let nodes = link.nodes();
        link.table().record_replicas(SHARD, 1, vec![nodes[0]]);
        link.table().record_leadership(&nodes[1], &[SHARD]);
        let request = request::CloseView { view: ViewId::new(1) };
        // This network has no map to return.
        link.request((target, LayoutId::FIRST), TIMEOUT / 6, request).await.unwrap_err();
        assert!(network.sent.lock().contains(&2));
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_has_missed_a_reshard_is_unavailable() {
    for target in [Target::Leader(SHARD), Target::Replica(SHARD), Target::Freshest(SHARD)] {
        let (link, network) = link(&[2, 3, 80]);
        let request = request::CloseView { view: ViewId::new(1) };
        let send = || link.request((target, LayoutId::new(1)), TIMEOUT, request.clone());
        *network.outdated.lock() = vec![2, 3];
        send().await.unwrap();
        network.outdated.lock().push(80);
        assert_eq!(send().await.unwrap_err().kind(), ErrorKind::Unavailable);
    }
}

#[tokio::test(start_paused = true)]
async fn request_leaves_a_removed_shard_that_is_unavailable_unless_it_may_be_applied() {
    let shard = ShardId::new(1);
    let read = Request::Time { shard };
    let write = Request::Write { shard, request: None, command: Command::OpenSession };
    let progress = Request::Resharding { shard, plan: None };
    let refusing = 2;
    let unresponsive = 60_000;
    for (port, request, is_rerouted) in [
        (refusing, &read, true),
        (refusing, &write, true),
        (refusing, &progress, false),
        (unresponsive, &read, true),
        (unresponsive, &write, false),
    ] {
        let (link, network) = link(&[port]);
        network.failing.lock().push(refusing);
        let router = ShardRouter::default().with_layout(LayoutId::new(1));
        link.layouts.write().push(ShardLayout { router, ..ShardLayout::default() });
        let sent = link.send_to_leader((shard, LayoutId::FIRST), Duration::ZERO, request).await;
        assert_eq!(sent.err().unwrap().is_resharded(), is_rerouted, "{port}: {request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_spread_over_near_replicas_and_watch_the_leader_only_if_it_is_near() {
    for (target, leader, expected) in [
        (Target::Replica(SHARD), 1, vec![30, 33]),
        (Target::Freshest(SHARD), 1, vec![33]),
        (Target::Freshest(SHARD), 2, vec![30, 33]),
    ] {
        let mut used = BTreeSet::new();
        for _ in 0..40 {
            let client = link(&[30, 33, 80]);
            let leader = client.0.nodes()[leader];
            client.0.table().record_leadership(&leader, &[SHARD]);
            contacted(&client, target).await;
            used.extend(contacted(&client, target).await);
        }
        assert_eq!(Vec::from_iter(used), expected);
    }
}

#[test]
fn client_leaves_a_node_that_keeps_naming_a_former_leader() {
    let nodes @ [isolated, former, ..] = [1, 2, 3, 4, 5].map(node);
    let mut table = RoutingTable::new(nodes.into());
    let target = Target::Leader(SHARD);
    table.prefer(&isolated);
    for _ in 0..10 {
        let asked = table.node_for(target);
        if asked != isolated && asked != former {
            return;
        }
        table.record_redirect(target, &asked, (asked == isolated).then_some(former));
    }
    panic!("the client never asked a member of the quorum");
}

#[tokio::test(start_paused = true)]
async fn new_client_dials_up_to_five_distant_nodes_at_once() {
    let (link, network) = link(&[80; 7]);
    assert!(tokio::time::timeout(Duration::from_millis(1), link.discover()).await.is_err());
    assert_eq!(network.sent.lock().len(), 5);
}

#[tokio::test(start_paused = true)]
async fn early_read_waits_for_neither_errors_nor_silent_nodes() {
    let ((link, network), started) = (link(&[80, 160, 60_000]), Instant::now());
    network.failing.lock().push(80);
    assert!(link.first_success(link.send_early(&Request::Cluster)).await.is_some());
    assert_eq!(started.elapsed().as_millis(), 160);
}

#[tokio::test(start_paused = true)]
async fn slow_write_is_sent_again_only_if_it_is_small() {
    for (bytes, is_repeated) in [(100, true), (1 << 20, false)] {
        let component = ComponentHash::of(b"a");
        let part =
            UploadPart { component, total: bytes as u64, offset: 0, bytes: vec![0; bytes].into() };
        let command = Command::UploadPart(part);
        let write = Request::Write { shard: SHARD, request: None, command };
        let delivery = link(&[8_000])
            .0
            .send_to_leader((SHARD, Default::default()), Duration::ZERO, &write)
            .await;
        assert_eq!(delivery.unwrap().repeated, is_repeated);
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_ends_a_transfer_that_is_making_progress() {
    let (link, network) = link(&[40_000]);
    network.is_progressing.store(true, Ordering::Relaxed);
    let error = link
        .send_to_leader((SHARD, Default::default()), Duration::ZERO, &Request::Cluster)
        .await
        .err()
        .unwrap();
    assert_eq!(error.in_write().kind(), ErrorKind::OutcomeUnknown);
}

/// A cluster whose only member is this node. Every other node redirects to it.
struct Replaced(PeerAddr);

impl Transport for Replaced {
    fn local(&self) -> PeerAddr {
        node(0)
    }

    fn request(
        &self,
        to: &PeerAddr,
        _: Purpose,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<Result<Bytes, NetError>> {
        let node = NodeId::new(2);
        let address = self.0.to_string();
        let message = if *to == self.0 {
            let placement = Placement::initial([(node, address)], 1, 1).unwrap();
            let leaders = vec![];
            Response::Cluster(ClusterInfo {
                cluster: 1,
                shards: 1,
                node,
                epoch: 2,
                placement,
                leaders,
            })
        } else {
            Response::Error(ErrorReply::NotLeader { leader: Some((node, address)) })
        };
        let reply = Timed { time: Timestamp::default(), layout: Default::default(), message };
        Box::pin(std::future::ready(Ok(encode(&reply))))
    }
}

#[tokio::test(start_paused = true)]
async fn redirect_to_an_unknown_node_updates_the_members() {
    let new = node(2);
    let link = Link::new(Arc::new(Replaced(new)), vec![node(1)], TIMEOUT, TIMEOUT);
    link.send((Target::Leader(SHARD), Default::default()), TIMEOUT, &Request::Status, None)
        .await
        .unwrap();
    assert_eq!(link.nodes(), [new]);
}

#[tokio::test(start_paused = true)]
async fn idle_link_fetches_the_map_until_it_is_dropped() {
    let member = node(2);
    let link = Arc::new(Link::new(Arc::new(Replaced(member)), vec![member], TIMEOUT, TIMEOUT));
    let task = tokio::spawn(Link::sync_members(Arc::downgrade(&link)));
    sleep(TIMEOUT).await;
    assert_eq!(link.known_epoch(), 2);
    drop(link);
    tokio::time::timeout(TIMEOUT, task).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn idle_link_finds_the_last_available_node_within_one_interval() {
    let nodes @ [first, _, member] = [1, 2, 3].map(node);
    let link = Arc::new(Link::new(Arc::new(Replaced(member)), nodes.into(), TIMEOUT, TIMEOUT));
    link.table().prefer(&first);
    tokio::spawn(Link::sync_members(Arc::downgrade(&link)));
    sleep(discovery::SYNC_INTERVAL * 3 / 2).await;
    assert_eq!(link.nodes(), [member]);
}

#[tokio::test(start_paused = true)]
async fn read_is_repeated_after_the_process_was_suspended() {
    let client = link(&[2]);
    client.1.failing.lock().push(2);
    let suspend = async {
        client.1.failing.lock().clear();
        tokio::time::advance(10 * TIMEOUT).await;
    };
    assert_eq!(futures::join!(contacted(&client, Target::AnyNode), suspend).0, [2, 2]);
}
