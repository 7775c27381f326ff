//! The keys and addresses of simulated nodes and clients, derived from their machine numbers.

use std::net::SocketAddr;

use aspen_net::{PeerAddr, PeerId};

/// The number of client keys that the nodes accept.
pub const CLIENTS: u8 = 45;

/// Returns the address of a machine's node.
pub fn node_address(number: u8) -> PeerAddr {
    let addr = SocketAddr::from(([10, 0, 0, number], 4000)).into();
    PeerAddr { id: PeerId::from_bytes([number; 32]), addr }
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
