//! The operator, who performs the actions of a sequence while the applications keep running.
//!
//! An action starts its request and returns, so that the next one can interrupt the job. The
//! cluster may refuse any request. Out of scope: the requests for the catalog and the access list
//! (`changes.rs`), replacing the cluster (`restore.rs`), and healing it (`runbook.rs`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use aspen_backup::Files;
use aspen_client::{Client, Options};
use aspen_core::ids::{NodeId, ShardId};
use aspen_net::{PeerAddr, PeerId};
use bytes::Bytes;
use madsim::runtime::Handle;
use madsim::task::{JoinHandle, spawn_local};
use madsim::time::{Instant, sleep, timeout};

use super::applications::{Application, Progress};
use super::flood::flood;
use super::machines::Machines;
use super::model::{Cut, Model};
use super::restore::Origin;
use crate::lifecycle::{Action, StateKind};
use crate::sim::addresses::{client_address, node_address, socket_of};
use crate::sim::cluster::SimCluster;
use crate::sim::plan::Plan;
use crate::sim::trace::Trace;
use crate::sim::transport::SimTransport;

/// The most shards that a cluster gets. Each Raft group costs simulation time.
pub const SHARDS_MAX: u16 = 5;

/// How long an action waits until it becomes possible. This outlasts any one outage.
pub const ACTION_WAIT: Duration = Duration::from_secs(10);

/// How long a flood may delay the next step.
const FLOOD_WAIT: Duration = Duration::from_secs(30);

/// The reason why an action is impossible in the current state. It then does not count as covered.
pub struct Declined(pub String);

impl Declined {
    pub fn because<T>(reason: impl Display) -> Result<T, Declined> {
        Err(Declined(reason.to_string()))
    }
}

pub struct Operator {
    pub machines: Machines,
    pub model: Rc<Model>,
    pub components: Arc<BTreeMap<String, Bytes>>,
    /// True if the table has a copy on every shard.
    pub is_replicated: bool,
    pub trace: Trace,
    /// The administrator's client.
    pub client: Client,
    pub progress: Progress,
    /// The current cluster's latest full backup, and which writes it has.
    pub backup: Rc<RefCell<Option<(Files, Cut)>>>,
    /// The full backup that was restored last.
    pub origin: Option<Origin>,
    /// The current cluster's continuous backup.
    pub follower: Option<(Files, JoinHandle<()>)>,
    /// The sockets of the administrator, the applications and the tenant.
    sockets: [Arc<SimTransport>; 3],
    applications: Vec<JoinHandle<()>>,
    requests: Vec<JoinHandle<()>>,
}

/// Returns the address of the tenant, whose key no node knows at first.
pub fn tenant_address() -> PeerAddr {
    let addr = SocketAddr::from(([10, 0, 1, 200], 4000)).into();
    PeerAddr { id: PeerId::from_bytes([0x90; 32]), addr }
}

impl Operator {
    /// Creates every kind of state on a new cluster, and starts the applications.
    pub async fn start(
        cluster: SimCluster,
        plan: &Plan,
        components: Arc<BTreeMap<String, Bytes>>,
        trace: &Trace,
    ) -> Operator {
        let sockets = [
            bind(client_address(1), &cluster, trace).await,
            bind(client_address(2), &cluster, trace).await,
            bind(tenant_address(), &cluster, trace).await,
        ];
        let client = connect(sockets[0].clone(), seeds(&cluster)).await;
        let mut operator = Operator {
            machines: Machines::new(cluster, trace.clone()),
            model: Rc::default(),
            components,
            is_replicated: plan.seed % 4 == 3,
            trace: trace.clone(),
            client,
            progress: Progress::default(),
            backup: Rc::default(),
            origin: None,
            follower: None,
            sockets,
            applications: vec![],
            requests: vec![],
        };
        Box::pin(operator.populate()).await;
        operator.start_applications();
        operator.machines.run_for(Duration::from_secs(1)).await;
        operator
    }

    pub async fn perform(&mut self, action: Action, variant: u8) -> Result<(), Declined> {
        match action {
            Action::Grow => self.reshard(i32::from(1 + variant % 2))?,
            Action::Shrink => self.reshard(-i32::from(1 + variant % 2))?,
            Action::CancelReshard => {
                self.request("cancel", async |client| client.admin().cancel_reshard().await);
            }
            Action::Migrate => self.migrate(variant),
            Action::ChangeIndexes => self.change_indexes(variant),
            Action::CancelJob => self.cancel_job(),
            Action::Deploy => self.deploy(variant),
            Action::SetQuota => self.set_quota(variant),
            Action::SetRetention => self.set_retention(variant),
            Action::ChangeAccess => self.change_access(variant),
            Action::Backup => self.back_up(),
            Action::Follow => self.follow(),
            Action::Restore => self.restore_backup(variant).await?,
            Action::RestoreToTime => self.restore_to_time(variant).await?,
            Action::Recover => self.recover(variant).await,
            Action::AddNode => self.add_node().await?,
            Action::RemoveNode => self.remove_node(self.pick_member(variant)?, variant),
            Action::ReplaceNode => self.replace_node(variant).await?,
            Action::MoveReplica => self.move_replica(variant)?,
            Action::SetReplicas => {
                let factor = [1, 3, 1, 5][usize::from(variant % 4)];
                let set =
                    async move |client: Client| client.admin().force_set_replicas(factor).await;
                self.request(format!("{factor} replicas"), set);
            }
            Action::FillDisk => {
                let number = self.pick_running(variant).await?;
                self.machines.fill_disk(number);
            }
            Action::FreeDisk => self.machines.free_disks(),
            Action::Flood => self.flood(variant).await?,
            Action::Crash => {
                let number = self.pick_running(variant).await?;
                self.machines.crash(number).await;
            }
            Action::PowerCut if variant % 3 == 0 => self.machines.cut_all_power().await,
            Action::PowerCut => {
                let number = self.pick_running(variant / 3).await?;
                self.machines.cut_power(number).await;
            }
            Action::FailSync => {
                let number = self.pick_running(variant / 4).await?;
                self.machines.fail_sync(number, variant);
            }
            Action::FailIo => {
                let number = self.pick_running(variant / 5).await?;
                self.machines.fail_io(number, variant).await;
            }
            Action::Lag => self.lag(variant).await?,
            Action::LoseNode => self.lose_node(variant).await?,
            Action::Heal => {
                self.heal().await;
                self.start_applications();
            }
        }
        Ok(())
    }

    /// Sends a request in the background, and records its result in the trace.
    pub fn request<T, E: Display>(
        &mut self,
        what: impl Display + 'static,
        request: impl AsyncFnOnce(Client) -> Result<T, E> + 'static,
    ) {
        let client = self.client.clone();
        let trace = self.trace.clone();
        self.requests.retain(|request| !request.is_finished());
        self.requests.push(spawn_local(async move {
            match Box::pin(request(client)).await {
                Ok(_) => trace.event(format_args!("  {what}: done")),
                Err(error) => trace.event(format_args!("  {what}: {error}")),
            }
        }));
    }

    pub fn start_applications(&mut self) {
        for kind in StateKind::ALL {
            let socket = self.sockets[if *kind == StateKind::Principals { 2 } else { 1 }].clone();
            let seeds = seeds(&self.machines.cluster);
            let model = self.model.clone();
            let trace = self.trace.clone();
            let progress = self.progress.clone();
            self.applications.push(spawn_local(async move {
                let client = connect(socket, seeds).await;
                Application::new(client, model, trace).run(*kind, progress).await;
            }));
        }
    }

    /// Kills the applications. The outcomes of their current writes remain unknown.
    pub async fn stop_applications(&mut self) {
        abort_all(&mut self.applications).await;
    }

    /// Interrupts the operator's own commands. The cluster finishes the jobs that they have
    /// started.
    pub async fn interrupt_requests(&mut self) {
        abort_all(&mut self.requests).await;
    }

    /// Gives the operator a client of the machines' current cluster.
    pub async fn reconnect(&mut self) {
        let connected = connect(self.sockets[0].clone(), seeds(&self.machines.cluster));
        self.client = self.machines.during(connected).await;
    }

    pub async fn stop(mut self) {
        self.stop_following().await;
        self.client.close().await;
        self.machines.cluster.stop().await;
    }

    /// Adds `change` shards, or removes some if it is negative.
    fn reshard(&mut self, change: i32) -> Result<(), Declined> {
        let placement = &self.machines.map().placement;
        let Some(current) = placement.router().map(|router| router.shards()) else {
            return Declined::because("the cluster has no map yet");
        };
        let shards = (i32::from(current) + change).clamp(1, SHARDS_MAX.into()) as u16;
        if shards == current {
            return Declined::because(format_args!("the cluster has {shards} shards"));
        }
        let reshard = async move |client: Client| client.admin().reshard(shards).await;
        self.request(format!("reshard to {shards}"), reshard);
        Ok(())
    }

    /// Starts a node on a free machine. It receives its replicas in the background.
    pub async fn add_node(&mut self) -> Result<(), Declined> {
        let map = self.machines.map();
        let is_member = |number: &u8| {
            let address = node_address(*number).to_string();
            map.placement.nodes.values().any(|member| member.address == address)
        };
        let mut free = self.machines.cluster.unseated().into_iter();
        let Some(number) = free.find(|number| !is_member(number)) else {
            return Declined::because("no machine is free");
        };

        let client = self.client.clone();
        let admit = async move {
            let node = client.admin().add_node(&node_address(number)).await?;
            let listed =
                client.admin().wait_for_placement(|it| it.placement.nodes.contains_key(&node));
            Ok::<_, aspen_client::Error>((node, listed.await?.placement))
        };
        // After a failure, the map may have a member that never starts.
        let (node, placement) = match self.machines.during(timeout(ACTION_WAIT, admit)).await {
            Ok(Ok(admitted)) => admitted,
            Ok(Err(error)) => return Declined::because(error),
            Err(elapsed) => return Declined::because(elapsed),
        };
        let peers = placement.nodes.values().filter_map(|member| member.address.parse().ok());
        self.trace.event(format_args!("  n{number} joins as {node}"));
        self.machines.cluster.seat(number, node, peers.collect());
        self.machines.cluster.restart(number);
        Ok(())
    }

    fn remove_node(&mut self, node: NodeId, variant: u8) {
        self.request(format!("remove {node}"), async move |client| {
            if variant % 2 == 0 {
                client.admin().remove_node(node).await
            } else {
                client.admin().force_remove_node(node).await
            }
        });
    }

    /// Does what `aspen node --join --replace` does.
    async fn replace_node(&mut self, variant: u8) -> Result<(), Declined> {
        let old = match self.machines.missing_members().first() {
            Some(missing) => *missing,
            None => self.pick_member(variant)?,
        };
        self.add_node().await?;
        self.request(format!("replace {old}"), async move |client| {
            // The new node asks once it has heard from the system group's leader.
            sleep(Duration::from_millis(500)).await;
            client.admin().remove_node(old).await
        });
        Ok(())
    }

    fn move_replica(&mut self, variant: u8) -> Result<(), Declined> {
        if variant % 4 == 0 {
            self.request("rebalance", async |client| client.admin().rebalance().await);
            return Ok(());
        }
        let groups = self.machines.map().placement.shards.len().max(1) as u16;
        let shard = ShardId::new(u16::from(variant / 4) % groups);
        let to = self.pick_member(rand::random())?;
        let start = async move |client: Client| client.admin().move_replica(shard, None, to).await;
        self.request(format!("move {shard} to {to}"), start);
        Ok(())
    }

    async fn flood(&mut self, variant: u8) -> Result<(), Declined> {
        if !self.machines.has_full_disk() {
            let number = self.pick_running(variant / 4).await?;
            self.machines.fill_disk(number);
        }
        if variant / 4 % 2 == 0 {
            self.request("flood", async move |client| flood(&client, variant).await);
            return Ok(());
        }

        // The next steps often free the disk, so half of the floods run to their end first.
        let client = self.client.clone();
        let ended = self.machines.during(timeout(FLOOD_WAIT, flood(&client, variant))).await;
        self.trace.event(format_args!("  flood: {ended:?}"));
        Ok(())
    }

    async fn lag(&mut self, variant: u8) -> Result<(), Declined> {
        let number = self.pick_running(variant / 3).await?;
        let mut others = self.machines.cluster.seated();
        others.retain(|other| *other != number);
        if others.is_empty() {
            return Declined::because("the cluster has one node");
        }
        if variant % 3 == 2 {
            // The last number is that of the shard that the next reshard would add.
            let groups = self.machines.map().placement.shards.len() as u16;
            let all = (0..=groups).map(ShardId::new).chain([ShardId::SYSTEM]);
            let shard = Vec::from_iter(all)[rand::random_range(0..usize::from(groups) + 2)];
            self.trace.event(format_args!("  {shard} stalls on n{number}"));
            self.machines.stall(number, shard);
            return Ok(());
        }

        // Without one link, only the shards that the other node leads fall behind.
        if variant % 3 == 1 {
            others = vec![others[rand::random_range(0..others.len())]];
        }
        self.trace.event(format_args!("  n{number} is cut off from {others:?}"));
        self.machines.cut_off(number, &others);
        Ok(())
    }

    async fn lose_node(&mut self, variant: u8) -> Result<(), Declined> {
        // The system group of a new cluster needs a few seconds to get three voters.
        let until = Instant::now() + ACTION_WAIT / 2;
        while Instant::now() < until {
            let mut candidates = self.machines.cluster.up();
            candidates.retain(|it| self.machines.has_quorums(self.machines.cluster.node_id(*it)));
            if !candidates.is_empty() {
                let number = candidates[usize::from(variant) % candidates.len()];
                self.trace.event(format_args!("  n{number} is lost"));
                self.machines.lose(number).await;
                return Ok(());
            }
            self.machines.run_for(Duration::from_millis(500)).await;
        }
        Declined::because("every node is needed for a quorum")
    }

    fn pick_member(&self, variant: u8) -> Result<NodeId, Declined> {
        let members: Vec<NodeId> = self.machines.map().placement.nodes.keys().copied().collect();
        if members.is_empty() {
            return Declined::because("the cluster has no map yet");
        }
        Ok(members[usize::from(variant / 2) % members.len()])
    }

    /// Selects a machine, and waits if none has power.
    async fn pick_running(&mut self, variant: u8) -> Result<u8, Declined> {
        let until = Instant::now() + ACTION_WAIT;
        while Instant::now() < until {
            match self.machines.pick_running(variant) {
                Some(number) => return Ok(number),
                None => self.machines.run_for(Duration::from_millis(200)).await,
            }
        }
        Declined::because("no machine is running")
    }
}

/// Cancels tasks, and waits until they have been dropped.
pub async fn abort_all(tasks: &mut Vec<JoinHandle<()>>) {
    for task in tasks.drain(..) {
        task.abort();
    }
    sleep(Duration::from_millis(1)).await;
}

/// Binds a client's socket on a machine of its own.
async fn bind(address: PeerAddr, cluster: &SimCluster, trace: &Trace) -> Arc<SimTransport> {
    let handle = Handle::current();
    let machine = handle.create_node().ip(socket_of(&address).ip()).build();
    let bound = SimTransport::bind(address, cluster.network.clone(), trace.clone());
    machine.spawn(bound).await.expect("the task ends").expect("the port is free")
}

/// Returns the addresses that a current ticket lists.
fn seeds(cluster: &SimCluster) -> Vec<PeerAddr> {
    let identities = cluster.seated().into_iter().filter_map(|number| cluster.identity(number));
    identities.map(|identity| identity.address).collect()
}

/// Connects a client. The tenant waits here for as long as it is not a principal.
async fn connect(socket: Arc<SimTransport>, seeds: Vec<PeerAddr>) -> Client {
    let options = Options::default().timeout(ACTION_WAIT).attempt_timeout(Duration::from_secs(1));
    loop {
        match Client::with_transport(socket.clone(), seeds.clone(), options).await {
            Ok(client) => return client,
            Err(_) => sleep(Duration::from_millis(500)).await,
        }
    }
}
