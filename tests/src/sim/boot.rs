//! Starts a production node whenever a simulated machine boots.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aspen_client::{Client, Options};
use aspen_core::ids::NodeId;
use aspen_functions::WasmFunctions;
use aspen_net::{PeerAddr, PeerId, Transport};
use aspen_node::{Clock, Identity, NodeConfig, NodeHandler, NodeOptions, ShardedRaftNode, Timing};
use aspen_server::discovery::{
    Deployment, DiscoveryEndpoint, Found, Layout, former_node, replace_former_nodes, search,
};

use super::addresses::{
    CLIENTS, client_key, cluster_secret, deployment, node_address, node_ip, probe_address,
    socket_of,
};
use super::components::CODE;
use super::disk::SimDisk;
use super::network::Network;
use super::running_nodes::RunningNodes;
use super::trace::Trace;
use super::transport::SimTransport;

pub type InitialMembers = Arc<Mutex<Vec<(NodeId, PeerAddr)>>>;

/// What a machine has if it starts as `aspen node --peers` does.
#[derive(Clone, Copy)]
pub struct Declared {
    /// The key on its disk.
    pub key: PeerId,
    /// The number of peers.
    pub nodes: u8,
    pub layout: Layout,
}

/// Everything that a machine needs to start.
#[derive(Clone)]
pub struct Boot {
    pub number: u8,
    /// The node's identity, or `None` if the machine is waiting to join.
    pub seat: Arc<Mutex<Option<Identity>>>,
    pub declared: Arc<Mutex<Option<Declared>>>,
    /// The nodes that bootstrap the current cluster.
    pub initial_members: InitialMembers,
    pub states: PathBuf,
    pub disk: SimDisk,
    pub clock: Clock,
    pub timing: Timing,
    pub seed: u64,
    pub leaks_clock: Arc<AtomicBool>,
    pub is_newer: Arc<AtomicBool>,
    pub network: Network,
    pub running: RunningNodes,
    pub trace: Trace,
}

impl Boot {
    /// Runs the node until the machine stops.
    pub async fn run(self) {
        let identity = self.seat.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let started = match (self.declared(), identity) {
            (Some(declared), identity) => Box::pin(self.run_declared(declared, identity)).await,
            (None, Some(identity)) => self.start(identity).await,
            (None, None) => Ok(()),
        };
        if let Err(reason) = started {
            self.trace.event(format_args!("  n{} halts: {reason}", self.number));
            self.running.halted(self.number, reason);
        }
        // madsim stops a machine whose first task ends.
        std::future::pending().await
    }

    fn declared(&self) -> Option<Declared> {
        *self.declared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows `aspen_server::declared`, with the seat in place of the directory. Returns only if
    /// the node does not start.
    async fn run_declared(&self, declared: Declared, seat: Option<Identity>) -> Result<(), String> {
        let deployment = deployment(self.number, declared.nodes);
        let endpoint = DiscoveryEndpoint::new(deployment.secret());
        let socket = self.bind(deployment.endpoint()).await;
        socket.serve(endpoint.clone());

        let identity = match seat {
            Some(identity) => identity,
            None => self.become_member(declared, &deployment, &endpoint).await,
        };
        endpoint.set_member(&identity);
        let address = identity.address;
        self.start(identity).await?;

        let node = self.running.lock().nodes[&self.number].clone();
        let _serving = endpoint.attach(&node);
        replace_former_nodes(&node, address).await;
        std::future::pending().await
    }

    async fn become_member(
        &self,
        declared: Declared,
        deployment: &Deployment,
        endpoint: &DiscoveryEndpoint,
    ) -> Identity {
        let own = PeerAddr { id: declared.key, addr: deployment.name() };
        let socket = self.bind(probe_address(node_ip(self.number))).await;
        let mut identity = loop {
            match search(deployment, own.id, declared.layout, endpoint, &*socket).await {
                Found::Bootstrap(record, node) => {
                    break record.identity(node, own, deployment.secret());
                }
                Found::Cluster => match join(socket.clone(), deployment, own).await {
                    Ok(identity) => break identity,
                    Err(reason) => self.trace.event(format_args!("  n{}: {reason}", self.number)),
                },
            }
            madsim::time::sleep(Duration::from_secs(1)).await;
        };

        // The machine may be killed before it has stored what it has learned.
        madsim::time::sleep(Duration::from_millis(rand::random_range(0..300))).await;
        identity.clients = (1..=CLIENTS).map(client_key).collect();
        *self.seat.lock().unwrap_or_else(PoisonError::into_inner) = Some(identity.clone());
        identity
    }

    async fn bind(&self, address: PeerAddr) -> Arc<SimTransport> {
        let bound = SimTransport::bind(address, self.network.clone(), self.trace.clone()).await;
        bound.expect("the address is free")
    }

    async fn start(&self, identity: Identity) -> Result<(), String> {
        let (id, address) = (identity.node, identity.address);
        let joined_at = identity.peers.iter().find(|peer| peer.id == address.id).copied();
        let is_bootstrap_node = !identity.bootstrap_nodes.is_empty();
        let transport = self.bind(address).await;
        let options = aspen_functions::Options {
            cache: Some(aspen_functions::CodeCache::at(self.states.with_file_name(CODE))),
            // Replicas must compute the same digests with and without instance reuse.
            fresh_instances: self.number % 3 == 2,
            ..aspen_functions::Options::default()
        };
        let functions = Arc::new(WasmFunctions::new(options).expect("the engine starts"));
        functions.injected().leak_clock(self.leaks_clock.load(Ordering::Relaxed));
        functions.injected().set_upgraded(self.is_newer.load(Ordering::Relaxed));
        let log = self.disk.open_log(identity.store()).map_err(text)?;
        let (states, clock) = (self.states.clone(), self.clock.clone());
        // Replicas must compute the same digests with a large, small or zero memory budget.
        let memory_bytes = Some([0, 512 << 20, 200 << 10][usize::from(self.number % 3)]);
        // The same holds for serial and parallel apply. The seed varies which node has which.
        let turn = (u64::from(self.number) + self.seed) % 3;
        let apply_threads = Some([1, 2, 16][turn as usize]);
        let lease_reads = self.seed % 2 == 1;
        let admin_key = Some(cluster_secret().admin_key().public());
        let options = NodeOptions { memory_bytes, apply_threads, lease_reads, admin_key };
        let config = NodeConfig { identity, states, timing: self.timing, clock, options };
        let sockets: Arc<dyn Transport> = transport.clone();
        let node =
            ShardedRaftNode::start(config, log.clone(), sockets, functions).await.map_err(text)?;
        let placed = node.map().placement.address(id).and_then(|placed| placed.parse().ok());
        let before = placed.or(joined_at).filter(|before| *before != address);
        if let Some(before) = before
            && aspen_node::is_running(&before, &*self.outsider(&address).await).await
        {
            node.stop().await;
            return Err("its directory is a copy".into());
        }
        transport.serve(Arc::new(NodeHandler(node.clone())));
        // A node started from a copy of another machine's directory is not monitored.
        if address.id == node_address(self.number).id || self.declared().is_some() {
            self.running.started(self.number, node.clone(), log);
        }
        self.trace.event(format_args!("  n{} runs as {id}", self.number));
        let members = self.initial_members.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if members[0].0 == id || is_bootstrap_node {
            // A disk or power failure may interrupt initialization; it is retried on the next boot.
            if let Err(error) = node.initialize(&members).await {
                self.trace.event(format_args!("  n{}: {error}", self.number));
            }
        }
        while before.is_some() && !node.announce_address(&[]).await {
            madsim::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Returns a second socket on the same machine as `own`, with a key that the cluster does not
    /// know.
    async fn outsider(&self, own: &PeerAddr) -> Arc<SimTransport> {
        let addr = SocketAddr::new(socket_of(own).ip(), 1).into();
        self.bind(PeerAddr { id: PeerId::from_bytes([0x80; 32]), addr }).await
    }
}

/// Adds the node `own` to the cluster of its peers. Simulated keys cannot sign a join request.
async fn join(
    socket: Arc<SimTransport>,
    deployment: &Deployment,
    own: PeerAddr,
) -> Result<Identity, String> {
    let endpoints = deployment.ticket().nodes().to_vec();
    let options = Options::default().timeout(Duration::from_secs(10));
    let client = Client::with_transport(socket, endpoints, options).await.map_err(text)?;
    former_node(&client, own).await?;
    let node = client.admin().add_node(&own).await.map_err(text)?;
    let listed = client.admin().wait_for_placement(|info| info.placement.nodes.contains_key(&node));
    let info = listed.await.map_err(text)?;

    let mut identity = Identity::new(info.cluster, node, info.shards, own);
    let members = info.placement.nodes.values();
    identity.peers = members.filter_map(|member| member.address.parse().ok()).collect();
    Ok(identity)
}

/// Formats an error together with its chain of causes.
fn text(error: impl std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
