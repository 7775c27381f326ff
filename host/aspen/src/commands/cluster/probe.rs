//! `aspen cluster alive` and `aspen cluster ready`: the probes of a node that has `--peers`.
//!
//! Both read the node's own environment variables, so an exec probe needs no arguments. Guarantees
//! that liveness depends on neither DNS nor other nodes, because a restart repairs neither. Out of
//! scope: the conditions for readiness (`aspen_server::health`).

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use aspen_client::{Client, Options};
use aspen_net::{Address, PeerAddr};
use aspen_server::declared::{default_listen, probe_socket};
use aspen_server::discovery::{ClusterSecret, NodeState, discovery_port, probe};
use aspen_server::health::unreadiness;
use clap::Args;

use crate::commands::common::connect::disconnect;
use crate::commands::common::deployment::{peer_name, read_cluster_secret};
use crate::failure::Failure;
use crate::print::print_line;

/// The timeout of each request of a readiness probe. A node that is down costs it twice.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The node to probe, which runs on this machine.
#[derive(Debug, Args)]
pub struct Probe {
    /// The node's name.
    #[arg(long, value_name = "HOST[:PORT]", env = "ASPEN_ADVERTISE", value_parser = peer_name)]
    pub advertise: Address,
    /// The node's --listen address, if it has one.
    #[arg(long, value_name = "IP:PORT", env = "ASPEN_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// The file with the nodes' secret.
    #[arg(long, value_name = "FILE", env = "ASPEN_SECRET_FILE")]
    pub secret_file: PathBuf,
}

/// Runs `aspen cluster alive`.
pub async fn alive(options: &Probe) -> Result<(), Failure> {
    let secret = read_cluster_secret(&options.secret_file)?;
    local_state(options, &secret).await?;
    print_line("alive")
}

/// Runs `aspen cluster ready`.
pub async fn ready(options: &Probe) -> Result<(), Failure> {
    let secret = read_cluster_secret(&options.secret_file)?;
    let own = match local_state(options, &secret).await? {
        NodeState::Starting => return Err(not_ready("the node is starting")),
        NodeState::Empty { reason, .. } => return Err(not_ready(&reason)),
        NodeState::Member { key, .. } => PeerAddr { id: key, addr: options.advertise },
    };

    // Connect by name, as the other nodes and the clients do.
    let ticket = secret.ticket(&[own.addr], Some(secret.admin_key())).map_err(Failure::usage)?;
    let limits = Options::default().timeout(REQUEST_TIMEOUT).attempt_timeout(REQUEST_TIMEOUT);
    let client = Client::connect_with(&ticket, limits).await;
    let client = client.map_err(|error| {
        not_ready(&format!(
            "the node is running, but does not serve clients at {}. It may be starting, or may \
             have been removed from the cluster: see its log ({error})",
            own.addr
        ))
    })?;
    let found = unreadiness(&client, own).await;
    disconnect(&client).await;

    match found {
        Ok(None) => print_line("ready"),
        Ok(Some(reason)) => Err(not_ready(&reason)),
        Err(error) => Err(not_ready(&error.to_string())),
    }
}

/// Asks the node for its state, without resolving its name.
async fn local_state(options: &Probe, secret: &ClusterSecret) -> Result<NodeState, Failure> {
    let mut local = options.listen.unwrap_or_else(|| default_listen(options.advertise));
    local.set_port(discovery_port(local.port()).map_err(Failure::usage)?);
    // A wildcard address is bound in both families.
    if local.ip().is_unspecified() {
        local.set_ip(Ipv4Addr::LOCALHOST.into());
    }

    let key = secret.discovery_key(options.advertise).public();
    let socket = probe_socket(secret, local.ip()).await?;
    let state = probe(&*socket, &PeerAddr { id: key, addr: local.into() }).await;
    socket.close_for_exit().await;
    state.map_err(|error| Failure::unavailable(format!("the node does not respond: {error}")))
}

fn not_ready(reason: &str) -> Failure {
    Failure::unavailable(format!("not ready: {reason}"))
}
