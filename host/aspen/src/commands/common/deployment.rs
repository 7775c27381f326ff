//! Reads `--peers` and `--secret-file`, which several commands share with `aspen node`.

use std::path::Path;

use aspen_net::Address;
use aspen_server::discovery::ClusterSecret;
use aspen_server::listen_config::advertised;

use crate::failure::Failure;

/// The port of a name that has none.
const PORT_DEFAULT: u16 = 4001;

/// Parses a node's name: a host name or an IP address, with an optional port.
pub fn peer_name(text: &str) -> Result<Address, String> {
    advertised(text.trim()).map(with_default_port)
}

/// Gives a name the default port, unless it has a port.
pub fn with_default_port(name: Address) -> Address {
    match name {
        Address::Ip(socket) if socket.port() == 0 => {
            Address::Ip((socket.ip(), PORT_DEFAULT).into())
        }
        Address::Name(host, 0) => Address::Name(host, PORT_DEFAULT),
        name => name,
    }
}

/// Reads the secret that the nodes of a deployment share.
pub fn read_cluster_secret(file: &Path) -> Result<ClusterSecret, Failure> {
    let contents = std::fs::read(file).map_err(|error| Failure::at(file, error))?;
    ClusterSecret::new(&contents)
        .map_err(|error| Failure::usage(format!("{}: {error}", file.display())))
}
