//! `aspen node`: one node of a cluster in the foreground.

pub mod memory;
mod replace;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::time::Duration;

use aspen_client::ErrorKind;
use aspen_core::ids::{Name, NodeId};
use aspen_core::limits::{REPLICATION_FACTOR_DEFAULT, SHARDS_DEFAULT};
use aspen_net::{Address, CongestionControl, Relay, Ticket};
use aspen_node::NodeOptions;
use aspen_store::APPLY_THREADS_MAX;
use clap::{ArgGroup, Args, value_parser};

use crate::commands::cluster::metrics::{check_metrics_file, maintain_file};
use crate::commands::common::connect::{limits, read_ticket};
use crate::commands::common::deployment::{peer_name, read_cluster_secret, with_default_port};
use crate::commands::common::full_disk::{restart_with_retry, space_reclaimed};
use crate::commands::common::serving::{
    compile_in_subprocess, keep_files_private, ready, stop_signal,
};
use crate::commands::common::values::{duration, name, node_number};
use crate::commands::node::memory::{memory_budget, memory_size, report_resident};
use crate::commands::node::replace::{ensure_member, replace_node};
use crate::commands::status::timing::round_trip;
use crate::failure::Failure;
use aspen_server::declared::DeclaredNode;
use aspen_server::discovery::{Deployment, Layout, replace_former_nodes};
use aspen_server::listen_config::{ListenConfig, RelayChoice, advertised};
use aspen_server::server::Server;
use aspen_server::{join, member};

/// How long a node delays its `ready` line to record a new zone. Without a quorum, it continues in
/// the background.
const ZONE_WAIT: Duration = Duration::from_secs(5);

/// `aspen node`
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("bootstrap").args(["init", "peers"])))]
pub struct Node {
    /// The node's directory. Without --init, --join or --peers, start the existing node in it.
    #[arg(long, env = "ASPEN_DATA")]
    pub data: PathBuf,
    /// Bootstrap a new cluster that contains only this node.
    #[arg(long, conflicts_with = "join")]
    pub init: bool,
    /// Join a cluster using this ticket (a string, a file or a node's directory).
    #[arg(long, value_name = "TICKET", env = "ASPEN_JOIN", hide_env_values = true)]
    pub join: Option<String>,
    /// Form one cluster with these nodes, in any order, or join the cluster that they have formed.
    /// Give every node the same list, and its own name as --advertise. The default port is 4001;
    /// each node also uses the next port, for discovery
    #[arg(long, value_name = "HOST[:PORT],...", value_delimiter = ',', value_parser = peer_name)]
    #[arg(env = "ASPEN_PEERS", requires_all = ["advertise", "secret_file"])]
    #[arg(conflicts_with_all = ["join", "replace", "relay", "relay_ca"])]
    pub peers: Vec<Address>,
    /// With --peers, the file with the secret that all nodes share: at least 32 bytes of random
    /// text. It grants administrator access
    #[arg(long, value_name = "FILE", env = "ASPEN_SECRET_FILE", requires = "peers")]
    pub secret_file: Option<PathBuf>,
    /// IP address and port to listen on. If this changes an existing node's address, the node
    /// notifies its peers [default: the current address; for a new node, 127.0.0.1 and a free port;
    /// with --peers and a host name, all interfaces]
    #[arg(long, value_name = "IP:PORT", env = "ASPEN_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// Host name or IP address, with an optional port, that other nodes and clients use to reach
    /// this node. Names are resolved on each connection, so the IP address may change [default: the
    /// --listen address]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = advertised, env = "ASPEN_ADVERTISE")]
    pub advertise: Option<Address>,
    /// The node's failure domain, such as a data center or availability zone. Each shard's replicas
    /// are spread across zones [default: the current zone; with --replace, that node's zone]
    #[arg(long, value_name = "NAME", value_parser = name, env = "ASPEN_ZONE")]
    pub zone: Option<Name>,
    /// URL of your own iroh-relay server, for nodes behind NAT, or `none`. With a relay, a new node
    /// listens on all interfaces [default: the current relay; for a joining node, the ticket's]
    #[arg(long, value_name = "URL", env = "ASPEN_RELAY")]
    pub relay: Option<String>,
    /// Trust only this PEM certificate for the relay, instead of the public certificate authorities
    #[arg(long, value_name = "FILE", requires = "relay", env = "ASPEN_RELAY_CA")]
    pub relay_ca: Option<PathBuf>,
    /// Write the node's metrics to this file for node_exporter's textfile collector, such as
    /// `/var/lib/prometheus/node-exporter/aspen.prom`. The file is removed when the node stops
    #[arg(long, value_name = "FILE", env = "ASPEN_METRICS_FILE")]
    pub metrics_file: Option<PathBuf>,
    /// Log requests that take at least this long, with a latency breakdown; 0 logs all. Watches are
    /// excluded
    #[arg(long, value_name = "TIME", value_parser = duration, env = "ASPEN_SLOW")]
    pub slow: Option<Duration>,
    /// Memory budget for the whole node, at least 256MiB. Caches and memtables shrink to stay
    /// within it [default: half of the memory of the machine or container]
    #[arg(long, value_name = "SIZE", value_parser = memory_size, env = "ASPEN_MEMORY")]
    pub memory: Option<u64>,
    /// Number of threads that run function calls in parallel (1 to 16). Results do not depend on
    /// it, and nodes may differ [default: one per core, at most 16]
    #[arg(long, value_name = "COUNT", env = "ASPEN_APPLY_THREADS")]
    #[arg(value_parser = value_parser!(u8).range(1..=APPLY_THREADS_MAX as i64))]
    pub apply_threads: Option<u8>,
    /// As a leader, serve reads by a lease instead of asking a quorum. Reads can then be stale if
    /// this machine's clock runs at less than half of another node's speed, or stops during a
    /// suspend
    #[arg(long, env = "ASPEN_LEASE_READS")]
    pub lease_reads: bool,
    /// Derive heartbeat and election timeouts from this round-trip time between nodes, such as
    /// 200ms [default: measured continuously]
    #[arg(long, value_name = "TIME", value_parser = round_trip, env = "ASPEN_ROUND_TRIP")]
    pub round_trip: Option<Duration>,
    /// How the node limits its sending rate: bbr tolerates packet loss on long paths, and cubic
    /// yields more to other traffic
    #[arg(long, value_name = "bbr|cubic", default_value = "bbr", env = "ASPEN_CONGESTION_CONTROL")]
    pub congestion_control: CongestionControl,
    /// With --join, take over the given node's replicas and then remove it, whether or not it is
    /// running. The ticket needs the admin permission
    #[arg(long, value_name = "NODE", requires = "join", value_parser = node_number)]
    pub replace: Option<u64>,
    /// Number of shards in a new cluster (1 to 256); `aspen cluster reshard` changes it later
    /// [default: 1]
    #[arg(long, conflicts_with = "join", env = "ASPEN_SHARDS")]
    pub shards: Option<u16>,
    /// Replicas per shard in a new cluster (1, 3 or 5), limited by the node count [default: 3]
    #[arg(long, requires = "bootstrap", env = "ASPEN_REPLICAS")]
    pub replicas: Option<u8>,
}

/// Runs the node until it is stopped by a signal. `timeout` limits the time spent joining the
/// cluster.
pub async fn run(options: &Node, timeout: Option<Duration>) -> Result<(), Failure> {
    keep_files_private();
    compile_in_subprocess();
    let Node { data, init, join, listen, advertise, shards, replicas, .. } = options;
    if let Some(file) = &options.metrics_file {
        check_metrics_file(file)?;
    }
    let node_options = NodeOptions {
        memory_bytes: Some(memory_budget(options.memory)),
        apply_threads: options.apply_threads.map(usize::from),
        lease_reads: options.lease_reads,
        admin_key: None,
    };
    let listen_config = ListenConfig {
        listen: *listen,
        advertise: *advertise,
        relay: relay(options)?,
        congestion: options.congestion_control,
        options: node_options,
    };
    if let (Some(name), Some(secret_file)) = (advertise, &options.secret_file) {
        let secret = read_cluster_secret(secret_file)?;
        let deployment = Deployment::new(with_default_port(*name), &options.peers, secret);
        let deployment = deployment.map_err(Failure::usage)?;
        return Box::pin(run_declared(options, deployment, listen_config, timeout)).await;
    }

    let mut ticket = join_ticket(join.as_deref(), &listen_config)?;
    let replaced = options.replace.map(NodeId::new);
    if let (Some(node), Some(ticket)) = (replaced, &ticket)
        && !data.join("node.json").exists()
    {
        ensure_member(ticket, node, limits(timeout)).await?;
    }
    let start = async |ticket: Option<&Ticket>| {
        let config = listen_config.clone();
        let started = match (init, ticket) {
            (true, _) => {
                let shards = shards.unwrap_or(SHARDS_DEFAULT);
                let factor = replicas.unwrap_or(REPLICATION_FACTOR_DEFAULT);
                join::init(data, config, shards, factor).await
            }
            (false, Some(ticket)) => {
                join::join(data, config, ticket, limits(timeout), replaced).await
            }
            (false, None) => join::restart(data, config, *shards).await,
        };
        started.map_err(Failure::from)
    };
    let is_new = !data.join("node.json").exists();
    let mut started = if is_new {
        start(ticket.as_ref()).await
    } else {
        restart_with_retry(data, async || start(ticket.as_ref()).await).await
    };
    // A node that starts at another address, as a restored one does, rewrites its ticket.
    if matches!(started, Err(Failure { kind: ErrorKind::Unavailable, .. }))
        && let Ok(current) = join_ticket(join.as_deref(), &listen_config)
        && current != ticket
    {
        ticket = current;
        started = start(ticket.as_ref()).await;
    }
    let server = started?;
    let origin = ticket.as_ref().map_or(Origin::Directory, Origin::Ticket);
    serve_until_stopped(server, options, origin, node_options, pin!(stop_signal())).await
}

/// Reads the ticket that `--join` names, with the relay that this node uses.
fn join_ticket(join: Option<&str>, config: &ListenConfig) -> Result<Option<Ticket>, Failure> {
    let Some(join) = join else { return Ok(None) };
    let ticket = read_ticket(join)?;
    Ok(Some(match config.relay {
        RelayChoice::Unchanged => ticket,
        _ => ticket.with_relay(config.choose_relay(None)),
    }))
}

/// How a node has found its cluster.
#[derive(Clone, Copy)]
enum Origin<'a> {
    /// It has bootstrapped the cluster, or was already a member.
    Directory,
    /// `--join`
    Ticket(&'a Ticket),
    /// `--peers`
    Peers(&'a DeclaredNode),
}

/// Runs a node that has `--peers`.
async fn run_declared(
    options: &Node,
    deployment: Deployment,
    listen_config: ListenConfig,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    // The wait for the peers has no limit, and process 1 of a container ignores a signal that it
    // does not handle.
    let mut stopped = pin!(stop_signal());
    let layout = Layout {
        shards: options.shards.unwrap_or(SHARDS_DEFAULT),
        factor: options.replicas.unwrap_or(REPLICATION_FACTOR_DEFAULT),
    };
    let declared = DeclaredNode::bind(deployment, layout, listen_config).await?;

    let start = async || Ok(declared.start(&options.data, limits(timeout)).await?);
    let started = tokio_real::select! {
        started = restart_with_retry(&options.data, start) => Some(started),
        () = &mut stopped => None,
    };
    let ended = match started {
        Some(Ok(server)) => {
            let origin = Origin::Peers(&declared);
            serve_until_stopped(server, options, origin, declared.options(), stopped).await
        }
        Some(Err(failure)) => Err(failure),
        None => Ok(()),
    };
    declared.close().await;
    ended
}

/// Reads `--relay` and `--relay-ca`.
fn relay(options: &Node) -> Result<RelayChoice, Failure> {
    let relay: Relay = match options.relay.as_deref() {
        None => return Ok(RelayChoice::Unchanged),
        Some("none") => return Ok(RelayChoice::Disabled),
        Some(url) => url.parse().map_err(|error| Failure::usage(format!("--relay: {error}")))?,
    };
    let Some(file) = &options.relay_ca else { return Ok(RelayChoice::Use(relay)) };
    let invalid = |error| Failure::usage(format!("--relay-ca {}: {error}", file.display()));
    let pem = std::fs::read_to_string(file).map_err(|error| invalid(error.to_string()))?;
    relay.with_ca(&pem).map(RelayChoice::Use).map_err(|error| invalid(error.to_string()))
}

async fn serve_until_stopped(
    mut server: Server,
    options: &Node,
    origin: Origin<'_>,
    node_options: NodeOptions,
    mut stopped: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), Failure> {
    let Node { data, metrics_file, slow, replace, .. } = options;
    let hints = match origin {
        Origin::Ticket(ticket) => ticket.nodes(),
        Origin::Directory | Origin::Peers(_) => &[],
    };
    let path = data.join("ticket");
    let id = server.node().id();
    if let Some(zone) = &options.zone
        && server.node().map().placement.zone(id) != Some(zone)
    {
        let announced = Box::pin(server.node().announce_zone(zone));
        let _ = tokio_real::time::timeout(ZONE_WAIT, announced).await;
    }
    ready(&format!("ready {} (node {id} at {})", path.display(), server.address().addr));
    loop {
        server.node().set_round_trip(options.round_trip);
        if let Some(limit) = slow {
            server.node().log_slow_requests(*limit);
        }
        let serving = match origin {
            Origin::Peers(declared) => Some(declared.endpoint().attach(server.node())),
            Origin::Directory | Origin::Ticket(_) => None,
        };
        let take_place = async {
            // The zone determines which of the replaced node's replicas this node can take.
            if let Some(zone) = &options.zone {
                Box::pin(server.node().announce_zone(zone)).await;
            }
            match (origin, replace) {
                (Origin::Ticket(ticket), Some(replaced)) => {
                    replace_node(&server, NodeId::new(*replaced), ticket).await;
                }
                (Origin::Peers(_), _) => {
                    replace_former_nodes(server.node(), server.address()).await
                }
                _ => {}
            }
            std::future::pending::<()>().await;
        };
        // Some futures are boxed because they are too deeply nested for the compiler.
        let ended = tokio_real::select! {
            error = Box::pin(member::follow(&server, hints)) => Some(Err(error.into())),
            () = &mut stopped => Some(Ok(())),
            () = space_reclaimed(std::slice::from_ref(&server)) => None,
            () = maintain_file(server.node(), metrics_file.as_deref()) => None,
            () = report_resident(server.node()) => None,
            () = Box::pin(take_place) => None,
        };
        drop(serving);
        server.stop().await;
        if let Some(ended) = ended {
            return ended;
        }
        let same = ListenConfig {
            congestion: options.congestion_control,
            options: node_options,
            ..Default::default()
        };
        let restart = async || Ok(join::restart(data, same.clone(), None).await?);
        server = tokio_real::select! {
            started = Box::pin(restart_with_retry(data, restart)) => started?,
            () = &mut stopped => return Ok(()),
        };
        tracing::warn!("node {id} has resumed serving requests");
    }
}
