//! Starts a production node whenever a simulated machine boots.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aspen_core::ids::NodeId;
use aspen_functions::WasmFunctions;
use aspen_net::{PeerAddr, PeerId, Transport};
use aspen_node::{Clock, Identity, NodeConfig, NodeHandler, NodeOptions, ShardedRaftNode, Timing};

use super::addresses::{node_address, socket_of};
use super::components::CODE;
use super::disk::SimDisk;
use super::network::Network;
use super::running_nodes::RunningNodes;
use super::trace::Trace;
use super::transport::SimTransport;

pub type InitialMembers = Arc<Mutex<Vec<(NodeId, PeerAddr)>>>;

/// Everything that a machine needs to start.
#[derive(Clone)]
pub struct Boot {
    pub number: u8,
    /// The node's identity, or `None` if the machine is waiting to join.
    pub seat: Arc<Mutex<Option<Identity>>>,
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
        if let Some(identity) = identity
            && let Err(reason) = self.start(identity).await
        {
            self.trace.event(format_args!("  n{} halts: {reason}", self.number));
            self.running.halted(self.number, reason);
        }
        // madsim stops a machine whose first task ends.
        std::future::pending().await
    }

    async fn start(&self, identity: Identity) -> Result<(), String> {
        let (id, address) = (identity.node, identity.address);
        let joined_at = identity.peers.iter().find(|peer| peer.id == address.id).copied();
        let (network, trace) = (self.network.clone(), self.trace.clone());
        let transport = SimTransport::bind(address, network, trace).await;
        let transport = transport.expect("the address is free");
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
        let options = NodeOptions { memory_bytes, apply_threads, lease_reads: self.seed % 2 == 1 };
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
        if address.id == node_address(self.number).id {
            self.running.started(self.number, node.clone(), log);
        }
        self.trace.event(format_args!("  n{} runs as {id}", self.number));
        let members = self.initial_members.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if members[0].0 == id {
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
        let address = PeerAddr { id: PeerId::from_bytes([0x80; 32]), addr };
        let bound = SimTransport::bind(address, self.network.clone(), self.trace.clone()).await;
        bound.expect("the address is free")
    }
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
