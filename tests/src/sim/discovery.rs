//! Three nodes form a cluster by discovery, in every order, while they are killed and lose a disk.
//!
//! The seed selects the order. The disk is lost before, during or after the bootstrap, and in some
//! runs its node returns while the others are down or unreachable. Guarantees that a run fails if
//! the disks ever hold two clusters, if a node ID is used with two keys, if an acknowledged write
//! is lost, or if the nodes do not end as one healthy cluster without an operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aspen_client::{Client, Error, Options};
use aspen_core::ids::NodeId;
use aspen_net::PeerId;
use aspen_server::discovery::Layout;
use aspen_server::health::{Observation, unreadiness};
use madsim::runtime::Handle;
use madsim::time::{sleep, timeout};
use rand::{random_bool, random_range};

use super::addresses::{deployment, node_address, probe_address};
use super::boot::Declared;
use super::cluster::{CONVERGE_WAIT, SimCluster};
use super::plan::Plan;
use super::trace::Trace;
use super::transport::SimTransport;

const ORDERS: [[u8; 3]; 6] = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];

/// The number of faults in a run, one of which is the loss of a disk.
const FAULTS: usize = 6;

/// The interval at which the disks are checked.
const TICK: Duration = Duration::from_millis(20);

/// Long enough for an empty node to give up on its peers several times.
const ISOLATION: Duration = Duration::from_secs(8);

/// The machines, and what has been on their disks.
struct Deployed<'a> {
    cluster: &'a SimCluster,
    plan: &'a Plan,
    trace: &'a Trace,
    /// The key with which each node of each cluster was first seen.
    keys: BTreeMap<(u128, NodeId), PeerId>,
}

/// Starts the first three machines with empty disks, and returns once they are a healthy cluster.
pub async fn form_by_discovery(cluster: &mut SimCluster, plan: &Plan, trace: &Trace) {
    let mut deployed = Deployed { cluster, plan, trace, keys: BTreeMap::new() };
    // The lifecycle test has only even seeds here.
    for number in ORDERS[(plan.seed / 2 % 6) as usize] {
        deployed.replace_disk(number, node_address(number).id);
        deployed.cluster.restart(number);
        deployed.run_for(pause()).await;
    }

    let mut written = BTreeSet::new();
    let client = connect(deployed.cluster, trace);
    let mut client = Box::pin(futures::future::maybe_done(client));
    let wiped_at = random_range(0..FAULTS);
    for fault in 0..FAULTS {
        let number = random_range(1..=3);
        if fault == wiped_at {
            deployed.lose_disk(number).await;
        } else {
            deployed.kill(number).await;
        }

        // Write in the pause, if there is a cluster by now.
        let write = async {
            client.as_mut().await;
            let client = client.as_mut().output_mut().expect("it has connected").clone();
            if client.put(format!("{fault}"), "value").await.is_ok() {
                written.insert(fault);
            }
            std::future::pending::<()>().await
        };
        let _ = deployed.during(timeout(pause(), write)).await;
    }

    trace.event("the faults of discovery have ended");
    let observed = deployed.cluster;
    let mut problem = "no node responds".to_string();
    let healed = async {
        client.as_mut().await;
        let client = client.as_mut().take_output().expect("it has connected");
        loop {
            match find_problem(observed, &client, &written).await {
                Ok(None) => break,
                Ok(Some(found)) => problem = found,
                Err(error) => problem = error.to_string(),
            }
            sleep(Duration::from_millis(500)).await;
        }

        // The lifecycle test allows only the keys of its own model.
        for key in 0..FAULTS {
            while client.delete(format!("{key}")).await.is_err() {}
        }
    };
    let healed = deployed.during(timeout(CONVERGE_WAIT, healed)).await;
    assert!(healed.is_ok(), "health: discovery does not end in a healthy cluster: {problem}");
    trace.event(format_args!("the nodes are one healthy cluster, with {} writes", written.len()));

    drop(client);
    let id = cluster.identity(1).expect("the machine has a node").cluster;
    cluster.set_id(id);
}

/// Ends a run by erasing two disks. Those nodes must wait, whether or not the third is running.
pub async fn lose_two_disks(cluster: SimCluster, plan: &Plan, trace: &Trace) {
    let mut deployed = Deployed { cluster: &cluster, plan, trace, keys: BTreeMap::new() };
    let [kept, lost @ ..] = ORDERS[random_range(0..ORDERS.len())];
    for number in 1..=3 {
        cluster.crash(number).await;
    }
    for number in lost {
        deployed.replace_disk(number, PeerId::from_bytes([0x60 + number; 32]));
        cluster.restart(number);
    }
    deployed.run_for(ISOLATION).await;
    cluster.restart(kept);
    deployed.run_for(ISOLATION).await;
    assert_eq!(cluster.seated(), [kept], "discovery: a node has joined without a quorum");

    for number in lost {
        cluster.crash(number).await;
    }
    cluster.stop().await;
}

impl Deployed<'_> {
    fn replace_disk(&self, number: u8, key: PeerId) {
        let layout = Layout { shards: self.plan.shards, factor: self.plan.replicas() };
        self.cluster.declare(number, Declared { key, nodes: 3, layout });
    }

    async fn kill(&mut self, number: u8) {
        self.trace.event(format_args!("  n{number} is killed"));
        if self.cluster.node(number).is_some() && random_bool(0.5) {
            self.cluster.fail_power(number, random_range(0..4)).await;
        } else {
            self.cluster.crash(number).await;
        }
        self.run_for(pause()).await;
        self.cluster.restart(number);
    }

    async fn lose_disk(&mut self, number: u8) {
        let was = self.cluster.node_id(number);
        self.trace.event(format_args!("  n{number} loses its disk, which has {was:?}"));
        self.cluster.crash(number).await;
        self.replace_disk(number, PeerId::from_bytes([0x40 + number; 32]));
        let others: Vec<u8> = (1..=3).filter(|other| *other != number).collect();

        match random_range(0..4) {
            0 => {
                for other in &others {
                    self.cluster.crash(*other).await;
                }
                self.cluster.restart(number);
                self.run_for(ISOLATION).await;
                others.iter().for_each(|other| self.cluster.restart(*other));
            }
            1 => {
                self.cluster.restart(number);
                others.iter().for_each(|other| self.cluster.cut(number, *other, true));
                self.run_for(ISOLATION).await;
                others.iter().for_each(|other| self.cluster.cut(number, *other, false));
            }
            _ => self.cluster.restart(number),
        }
    }

    async fn run_for(&mut self, duration: Duration) {
        self.during(sleep(duration)).await;
    }

    /// Checks the disks until `work` completes.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            self.check_disks();
            if let Ok(done) = timeout(TICK, &mut work).await {
                return done;
            }
        }
    }

    fn check_disks(&mut self) {
        let mut clusters = BTreeSet::new();
        for identity in (1..=3).filter_map(|number| self.cluster.identity(number)) {
            clusters.insert(identity.cluster);
            let node = identity.node;
            let first = *self.keys.entry((identity.cluster, node)).or_insert(identity.address.id);
            assert!(first == identity.address.id, "discovery: {node} has a second disk");
        }
        assert!(clusters.len() <= 1, "discovery: the disks hold {} clusters", clusters.len());
        let halted = self.cluster.halted();
        assert!(halted.is_empty(), "halt: {halted:?}");
    }
}

/// Returns a pause that is usually shorter than a bootstrap or a join.
fn pause() -> Duration {
    let longest_ms = [100, 1_000, 1_000, 5_000][random_range(0..4)];
    Duration::from_millis(random_range(1..longest_ms))
}

/// Connects through the discovery endpoints, once the nodes have a cluster.
async fn connect(cluster: &SimCluster, trace: &Trace) -> Client {
    let ip = [10, 0, 1, 201].into();
    let machine = Handle::current().create_node().ip(ip).build();
    let bound = SimTransport::bind(probe_address(ip), cluster.network.clone(), trace.clone());
    let socket = machine.spawn(bound).await.expect("the task ends").expect("the port is free");

    let endpoints = deployment(1, 3).ticket().nodes().to_vec();
    let options = Options::default().attempt_timeout(Duration::from_secs(1));
    loop {
        match Client::with_transport(socket.clone(), endpoints.clone(), options).await {
            Ok(client) => return client,
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Returns what still keeps the nodes from being one healthy cluster.
async fn find_problem(
    cluster: &SimCluster,
    client: &Client,
    written: &BTreeSet<usize>,
) -> Result<Option<String>, Error> {
    for number in 1..=3 {
        let Some(identity) = cluster.identity(number) else {
            return Ok(Some(format!("n{number} has not joined")));
        };
        if let Some(reason) = unreadiness(client, identity.address).await? {
            return Ok(Some(format!("n{number} is not ready: {reason}")));
        }
    }

    let observation = Observation::of(client).await?;
    let placement = &observation.info.placement;
    if placement.nodes.len() != 3 || !placement.is_settled() {
        return Ok(Some(format!("a former node remains: {placement:?}")));
    }
    for key in written {
        assert!(client.get(format!("{key}")).await?.is_some(), "data: write {key} is lost");
    }

    // The plan may set a clock wrong.
    let checks = observation.diagnosis().by_check().into_iter();
    let checks = checks.filter(|(name, _)| !name.ends_with("_clock"));
    Ok(checks.flat_map(|(_, problems)| problems).next())
}
