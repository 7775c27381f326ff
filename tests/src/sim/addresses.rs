//! The keys and addresses of simulated nodes and clients, derived from their machine numbers.

use std::net::{IpAddr, SocketAddr};

use aspen_net::{PeerAddr, PeerId};
use aspen_server::discovery::{ClusterSecret, Deployment};

/// The number of client keys that the nodes accept.
pub const CLIENTS: u8 = 45;

/// Returns the address of a machine's node.
pub fn node_address(number: u8) -> PeerAddr {
    let addr = SocketAddr::from(([10, 0, 0, number], 4000)).into();
    PeerAddr { id: PeerId::from_bytes([number; 32]), addr }
}

/// Returns the IP address of a node's machine.
pub fn node_ip(number: u8) -> IpAddr {
    socket_of(&node_address(number)).ip()
}

/// Returns the number of a node's machine, or `None` for a client's machine.
pub fn node_number(ip: IpAddr) -> Option<u8> {
    let IpAddr::V4(ip) = ip else { return None };
    let [10, 0, 0, number] = ip.octets() else { return None };
    Some(number)
}

/// Returns the socket address of a simulated machine. The simulation does not use host names.
pub fn socket_of(peer: &PeerAddr) -> SocketAddr {
    peer.addr.socket().expect("machines have IP addresses")
}

/// Returns the key of a client.
pub fn client_key(number: u8) -> PeerId {
    client_address(number).id
}

/// Returns a client's address. Clients numbered above [`CLIENTS`] all use the first key, like
/// processes that share a ticket.
pub fn client_address(number: u8) -> PeerAddr {
    let addr = SocketAddr::from(([10, 0, 1, number], 4000)).into();
    let key = if number > CLIENTS { 1 } else { number };
    PeerAddr { id: PeerId::from_bytes([0xc0 + key; 32]), addr }
}

/// Returns the secret of the nodes that find each other by discovery.
pub fn cluster_secret() -> ClusterSecret {
    ClusterSecret::new(&[b's'; 32]).expect("the secret is long enough")
}

/// Returns what a machine is given if the first `nodes` machines find each other by discovery.
pub fn deployment(number: u8, nodes: u8) -> Deployment {
    let peers: Vec<_> = (1..=nodes).map(|peer| node_address(peer).addr).collect();
    Deployment::new(node_address(number).addr, &peers, cluster_secret()).expect("the names differ")
}

/// Returns the address from which a machine sends probes.
pub fn probe_address(ip: IpAddr) -> PeerAddr {
    PeerAddr { id: cluster_secret().admin_key().public(), addr: SocketAddr::new(ip, 4002).into() }
}
