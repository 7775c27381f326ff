//! A network that drops, duplicates, delays and reorders datagrams, and can be partitioned.
//!
//! ```text
//! client or node ──> front of node 2 ──> flow ──> socket of node 2
//!   its own socket     the address that     one socket for each sender, so that
//!                      everybody knows      answers find their way back
//! ```
//!
//! Each node advertises the address of a relay socket (its "front") and listens on a socket that
//! only the relay can reach. Every datagram therefore passes through the relay, which identifies
//! the node pair from the sender. Partitions are one-way or two-way, and do not affect clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use aspen_tests::history::Choices;
use tokio_real as tokio;
use tokio_real::net::UdpSocket;
use tokio_real::task::JoinSet;

/// The receive buffer size, which is larger than any QUIC datagram.
const DATAGRAM_BYTES_MAX: usize = 2_048;

/// Network fault rates, as percentages of datagrams.
#[derive(Clone, Copy, Debug, Default)]
pub struct Weather {
    /// Percentage of datagrams that are dropped.
    pub lost: u64,
    /// Percentage of datagrams that are duplicated.
    pub doubled: u64,
    /// Percentage of datagrams that are delayed by up to `delay_ms`, and therefore reordered.
    pub delayed: u64,
    /// The maximum delay, in milliseconds.
    pub delay_ms: u64,
}

/// The network. Shuts down on drop.
pub struct Relay {
    net: Arc<Mutex<Net>>,
    _fronts: JoinSet<()>,
}

/// The state shared by all of the relay's sockets.
struct Net {
    /// The address of each node's own socket, once the node is started.
    nodes: Vec<Option<SocketAddr>>,
    /// Blocked links, as (source, destination) pairs of nodes.
    cuts: BTreeSet<(usize, usize)>,
    weather: Weather,
    choices: Choices,
    stopped: usize,
}

impl Relay {
    /// Binds the nodes' advertised addresses, which must be free.
    pub async fn start(fronts: &[SocketAddr], seed: u64) -> Relay {
        let net = Net {
            nodes: vec![None; fronts.len()],
            cuts: BTreeSet::new(),
            weather: Weather::default(),
            choices: Choices::new(seed),
            stopped: 0,
        };
        let net = Arc::new(Mutex::new(net));
        let mut tasks = JoinSet::new();
        for (node, address) in fronts.iter().enumerate() {
            let socket = UdpSocket::bind(address).await.unwrap();
            let front = Front { node, socket: Arc::new(socket), net: net.clone() };
            tasks.spawn(front.run());
        }
        Relay { net, _fronts: tasks }
    }

    /// Registers a node's actual socket address.
    pub fn set_node(&self, node: usize, socket: SocketAddr) {
        lock(&self.net).nodes[node] = Some(socket);
    }

    /// Sets the fault rates on all links.
    pub fn set_weather(&self, weather: Weather) {
        lock(&self.net).weather = weather;
    }

    /// Blocks traffic from one node to another.
    pub fn cut(&self, from: usize, to: usize) {
        lock(&self.net).cuts.insert((from, to));
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        lock(&self.net).cuts.clear();
    }

    /// Returns the number of datagrams dropped or blocked so far.
    pub fn stopped(&self) -> usize {
        lock(&self.net).stopped
    }
}

/// The relay socket that receives datagrams addressed to one node.
struct Front {
    node: usize,
    socket: Arc<UdpSocket>,
    net: Arc<Mutex<Net>>,
}

impl Front {
    async fn run(self) {
        let mut flows: BTreeMap<SocketAddr, Arc<UdpSocket>> = BTreeMap::new();
        let mut answers = JoinSet::new();
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let Ok((bytes, sender)) = self.socket.recv_from(&mut buffer).await else { continue };
            let flow = match flows.get(&sender) {
                Some(flow) => flow.clone(),
                None => {
                    let own = SocketAddr::new(self.socket.local_addr().unwrap().ip(), 0);
                    let flow = Arc::new(UdpSocket::bind(own).await.unwrap());
                    flows.insert(sender, flow.clone());
                    answers.spawn(self.answers(flow.clone(), sender));
                    flow
                }
            };
            let from = lock(&self.net).node_at(sender);
            let Some(to) = lock(&self.net).nodes[self.node] else { continue };
            pass(&self.net, (from, Some(self.node)), &flow, to, &buffer[..bytes]).await;
        }
    }

    /// Forwards the node's replies back to one sender.
    fn answers(
        &self,
        flow: Arc<UdpSocket>,
        sender: SocketAddr,
    ) -> impl Future<Output = ()> + use<> {
        let (net, front, node) = (self.net.clone(), self.socket.clone(), self.node);
        async move {
            let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
            loop {
                // An error means that the node is down; it may come back.
                let Ok((bytes, _)) = flow.recv_from(&mut buffer).await else { continue };
                let to = lock(&net).node_at(sender);
                pass(&net, (Some(node), to), &front, sender, &buffer[..bytes]).await;
            }
        }
    }
}

/// Forwards a datagram, subject to the injected faults.
async fn pass(
    net: &Mutex<Net>,
    pair: (Option<usize>, Option<usize>),
    socket: &Arc<UdpSocket>,
    to: SocketAddr,
    datagram: &[u8],
) {
    let fate = lock(net).fate(pair);
    for delay_ms in fate {
        if delay_ms == 0 {
            // Treat a send failure as ordinary packet loss.
            let _ = socket.send_to(datagram, to).await;
            continue;
        }
        let (socket, datagram) = (socket.clone(), datagram.to_vec());
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            let _ = socket.send_to(&datagram, to).await;
        });
    }
}

impl Net {
    fn node_at(&self, socket: SocketAddr) -> Option<usize> {
        self.nodes.iter().position(|node| *node == Some(socket))
    }

    /// Returns a delay for each copy of a datagram to deliver. The result is empty if the datagram
    /// is dropped.
    fn fate(&mut self, pair: (Option<usize>, Option<usize>)) -> Vec<u64> {
        let is_cut = matches!(pair, (Some(from), Some(to)) if self.cuts.contains(&(from, to)));
        let Weather { lost, doubled, delayed, delay_ms } = self.weather;
        if is_cut || self.choices.below(100) < lost {
            self.stopped += 1;
            return vec![];
        }
        let copies = if self.choices.below(100) < doubled { 2 } else { 1 };
        let mut delay =
            || if self.choices.below(100) < delayed { 1 + self.choices.below(delay_ms) } else { 0 };
        (0..copies).map(|_| delay()).collect()
    }
}

fn lock(net: &Mutex<Net>) -> MutexGuard<'_, Net> {
    net.lock().expect("no panic under the lock")
}
