//! `aspen cluster`: the nodes, and the placement of replicas.
//!
//! A change is acknowledged as soon as it is in the placement map. The command then waits for the
//! replicas to move, printing progress to standard error every second. Ctrl-C stops only the wait:
//! the move continues, and rerunning the command resumes waiting.

pub mod checkup;
pub mod doctor;
pub mod metrics;
pub mod probe;
pub mod reshard;
pub mod verify;
pub mod zones;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use aspen_client::{Client, ErrorKind, ProfileId, Profiles};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::limits::REPLICATION_FACTORS;
use aspen_core::placement::{PlacedNode, Placement, PlacementError, Replicas};
use aspen_net::PeerAddr;
use aspen_protocol::{ClusterInfo, ReplicaStatus};
use clap::Subcommand;
use serde_json::{Value as Json, json};

use crate::commands::backup::restore;
use crate::commands::changes;
use crate::commands::common::values::{node_number, shard_number};
use crate::failure::Failure;
use crate::print::{Table, emit, print_json, print_line, size, spaced};

const BOOTSTRAP_TICKET: &str = "\
    the bootstrap node's directory contains the cluster's first ticket, which remains valid; \
     if that disk may be compromised, revoke the ticket with `aspen auth rotate root`";

const NODE_TIMERS: &str = "\
    timers created with this node's ticket will fail: check `aspen function timer list` \
     and set them again";

/// `aspen cluster`
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// List the nodes and how many replicas each has.
    Members {
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Show the placement map: each shard's replicas and any moves in progress.
    Status {
        /// List every shard, even if there are more than 16.
        #[arg(long)]
        shards: bool,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Diagnose the cluster or a stopped node's directory, and suggest fixes.
    Doctor(doctor::Doctor),
    /// Compare the full state of all replicas.
    ///
    /// Exits with 1 if a replica differs or is corrupt, or with 3 if one is unreachable.
    Verify(verify::Verify),
    /// Liveness probe: check that a node started with --peers responds on this machine.
    ///
    /// Succeeds even if the node is waiting for its peers or has no quorum. Exits with 3 otherwise.
    Alive(probe::Probe),
    /// Readiness probe: check that a node started with --peers has caught up, and that the cluster
    /// keeps every quorum if any one node stops.
    ///
    /// Exits with 3 otherwise, and prints the reason.
    Ready(probe::Probe),
    /// Print the metrics of all nodes in Prometheus format.
    Metrics(metrics::Metrics),
    /// Show or set how long changes are retained for watches and historical reads.
    Retention(changes::Retain),
    /// Resume a restored cluster's timers and consumers.
    Unpause(restore::Unpause),
    /// Add a node before it starts; `aspen node --join` does this automatically.
    AddNode {
        /// The node's public key and address, `hex@host:port`.
        address: String,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Move a node's replicas elsewhere and remove it; fails if too few nodes would remain.
    RemoveNode {
        /// The node ID, as shown by `aspen cluster members`.
        #[arg(value_parser = node_number)]
        node: u64,
        /// Remove a healthy node even if another node is down or its replicas cannot be moved
        /// elsewhere, or if a shard would no longer tolerate the loss of a zone. When removing a
        /// healthy node's failed replacement, do not cancel the removal of the healthy node.
        #[arg(long)]
        force: bool,
        /// Do not wait until the node is removed.
        #[arg(long)]
        no_wait: bool,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Finalize a rolling upgrade once all nodes run the new version of Aspen. This enables the
    /// latest protocol version and function profile (runtime settings such as fuel costs). Nodes
    /// cannot be downgraded afterward.
    Upgrade {
        /// Enable this version of the function runtime settings instead of the latest.
        #[arg(long)]
        profile: Option<u32>,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Show or change the number of replicas per shard while the cluster stays online.
    Replicas {
        /// Replicas per shard (1, 3 or 5), at most one per node [default: show the current number]
        count: Option<u8>,
        /// Allow a reduction to one replica, which tolerates no failure.
        #[arg(long, requires = "count")]
        force: bool,
        /// Do not wait until all replicas are added or dropped.
        #[arg(long, requires = "count")]
        no_wait: bool,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Change the number of shards while the cluster stays online.
    Reshard(reshard::Reshard),
    /// Show or set the zones that should lead the shards.
    LeaderZones(zones::LeaderZones),
    /// Balance replicas evenly across nodes.
    Rebalance {
        /// Do not wait until all moves are complete.
        #[arg(long)]
        no_wait: bool,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Move a replica to another node while the shard stays online.
    Move {
        /// The shard's number.
        #[arg(value_parser = shard_number)]
        shard: u16,
        /// The destination node.
        #[arg(long, value_parser = node_number)]
        to: u64,
        /// The source node [default: of the nodes hosting this shard, the one with the most
        /// replicas that the zones allow]
        #[arg(long, value_parser = node_number)]
        from: Option<u64>,
        /// Do not wait until the move is complete.
        #[arg(long)]
        no_wait: bool,
        /// Print as JSON.
        #[arg(long)]
        json: bool,
    },
}

/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of shards listed without `--shards`, chosen to fit on one screen.
const SHARDS_SHOWN: usize = 16;

/// Runs one of the commands.
pub async fn run(client: &Client, command: &Cluster) -> Result<(), Failure> {
    match command {
        Cluster::Alive(_) | Cluster::Ready(_) => Err(Failure::usage("a probe uses no ticket")),
        Cluster::Doctor(options) => checkup::run(client, options).await,
        Cluster::Verify(options) => verify::run(client, options).await,
        Cluster::Metrics(options) => metrics::run(client, options).await,
        Cluster::Retention(options) => changes::retention(client, options).await,
        Cluster::Unpause(options) => restore::unpause(client, options).await,
        Cluster::Members { json } => members(client, *json).await,
        Cluster::Status { shards, json } => status(client, *shards, *json).await,
        Cluster::AddNode { address, json } => add(client, address, *json).await,
        Cluster::RemoveNode { node, force, no_wait, json } => {
            remove_node(client, NodeId::new(*node), *force, *no_wait, *json).await
        }
        Cluster::Upgrade { profile, json } => {
            upgrade(client, profile.map(ProfileId::new), *json).await
        }
        Cluster::Replicas { count, force, no_wait, json } => {
            replicas(client, *count, *force, *no_wait, *json).await
        }
        Cluster::Reshard(options) => reshard::run(client, options).await,
        Cluster::LeaderZones(options) => zones::leader_zones(client, options).await,
        Cluster::Rebalance { no_wait, json } => {
            let is_done = |info: &ClusterInfo| info.placement.is_settled();
            client.admin().rebalance().await?;
            wait(client, *no_wait, is_done).await?;
            warn_of_unreachable(client).await?;
            // The first request skipped replicas that were already moving.
            client.admin().rebalance().await?;
            wait(client, *no_wait, is_done).await?;
            members(client, *json).await
        }
        Cluster::Move { shard, to, from, no_wait, json } => {
            let shard = ShardId::new(*shard);
            let to = NodeId::new(*to);
            client.admin().move_replica(shard, from.map(NodeId::new), to).await?;
            let is_done = |info: &ClusterInfo| {
                info.placement.replicas(shard).is_none_or(Replicas::is_settled)
            };
            wait(client, *no_wait, is_done).await?;
            let info = client.admin().wait_for_placement(|_| true).await?;
            let Some(replicas) = info.placement.replicas(shard) else { return Ok(()) };
            emit(*json, &shard_line(shard, replicas), &shard_json(shard, replicas))
        }
    }
}

async fn remove_node(
    client: &Client,
    node: NodeId,
    force: bool,
    no_wait: bool,
    as_json: bool,
) -> Result<(), Failure> {
    let before = client.admin().cluster().await?.placement;
    if force {
        client.admin().force_remove_node(node).await?;
    } else {
        client.admin().remove_node(node).await?;
    }

    match wait(client, no_wait, |info| !info.placement.is_leaving(node)).await {
        Ok(Some(info)) if info.placement.nodes.contains_key(&node) => {
            return Err(Failure::new(ErrorKind::FailedPrecondition, removal_canceled(node)));
        }
        Ok(Some(info)) => warn_of_side_effects(&before, &info.placement),
        Ok(None) => {}
        // The command connected with the removed node's ticket, which is no longer valid.
        Err(failure) if failure.message.contains(&aspen_node::removal_notice(node)) => {}
        Err(failure) => return Err(failure),
    }

    if node == NodeId::new(1) {
        eprintln!("aspen: warning: {BOOTSTRAP_TICKET}");
    } else {
        eprintln!("{NODE_TIMERS}");
    }
    let text = if no_wait {
        format!("node {node} is being removed")
    } else {
        format!("node {node} is no longer a member; its process can be stopped")
    };
    emit(as_json, &text, &json!({ "node": node.get(), "removed": !no_wait }))
}

/// Returns the message for a node that was leaving, and stays.
pub fn removal_canceled(node: NodeId) -> String {
    format!("the removal of {node} was canceled, because a lost node made its replicas necessary")
}

/// Names what the removal of a lost node has canceled or discarded.
fn warn_of_side_effects(before: &Placement, after: &Placement) {
    for node in after.staying().filter(|node| before.is_leaving(*node)) {
        eprintln!("aspen: warning: {}", removal_canceled(node));
    }
    for shard in after.groups() {
        if after.generation(shard) > before.generation(shard) {
            eprintln!(
                "aspen: warning: {shard} held no keys and had no quorum; its change log is \
                 discarded, and a reshard that was copying to it is canceled"
            );
        }
    }
}

/// Names the nodes that a rebalance skips.
async fn warn_of_unreachable(client: &Client) -> Result<(), Failure> {
    let placement = client.admin().cluster().await?.placement;
    let responses = client.admin().status().await.into_iter();
    let up: Vec<NodeId> = responses.filter_map(|(_, status)| Some(status.ok()?.node)).collect();
    for (id, _) in placement.nodes.iter().filter(|(id, node)| !node.leaves && !up.contains(id)) {
        eprintln!("aspen: warning: skipping {id}, which is unreachable: start it and rebalance");
    }
    Ok(())
}

async fn replicas(
    client: &Client,
    count: Option<u8>,
    force: bool,
    no_wait: bool,
    as_json: bool,
) -> Result<(), Failure> {
    if let Some(count) = count {
        if !REPLICATION_FACTORS.contains(&count) {
            return Err(Failure::usage(PlacementError::Factor { factor: count }));
        }
        if force {
            client.admin().force_set_replicas(count).await?;
        } else {
            client.admin().set_replicas(count).await?;
        }
        wait(client, no_wait, |info| info.placement.is_settled()).await?;
    }
    let placement = client.admin().wait_for_placement(|_| true).await?.placement;
    let factor = placement.factor;
    let nodes = placement.staying().count();
    let settled = placement.is_settled();
    let mut text = format!("replicas per shard: {factor}");
    if nodes < usize::from(factor) {
        text += &format!(", limited to {nodes} until more nodes join");
    }
    if !settled {
        text += "; moves are in progress";
    }
    emit(as_json, &text, &json!({ "factor": factor, "nodes": nodes, "settled": settled }))
}

async fn upgrade(client: &Client, wanted: Option<ProfileId>, as_json: bool) -> Result<(), Failure> {
    let Profiles { present, newest, .. } = client.admin().profiles().await?;
    let Some(profile) = wanted.or(newest) else {
        let message =
            "the reachable nodes have no function profile (runtime settings version) in common";
        return Err(Failure::other(message));
    };
    client.admin().switch_profile(profile).await?;
    let is_new = present[..] != [profile];
    let when = if is_new { "now" } else { "already" };
    let text = format!("the cluster {when} uses {profile}; nodes cannot be downgraded");
    emit(as_json, &text, &json!({ "profile": profile.get(), "new": is_new }))
}

async fn add(client: &Client, address: &str, as_json: bool) -> Result<(), Failure> {
    let parsed = address.parse::<PeerAddr>();
    let address = parsed.map_err(|error| {
        Failure::usage(format!("{address:?} is not a node address (hex@host:port): {error}"))
    })?;
    let node = client.admin().add_node(&address).await?;
    let text = format!("added {address} as node {node}; start it with `aspen node --join`");
    emit(as_json, &text, &json!({ "node": node.get(), "address": address.to_string() }))
}

async fn members(client: &Client, as_json: bool) -> Result<(), Failure> {
    let info = client.admin().cluster().await?;
    let placement = &info.placement;
    let has =
        |node: &NodeId| placement.shards.iter().filter(|shard| shard.now.contains(node)).count();
    let state = |id: &NodeId, node: &PlacedNode| {
        if node.leaves {
            "leaving"
        } else if placement.has_arrived(*id) {
            "active"
        } else {
            "joining"
        }
    };
    if as_json {
        let member = |(id, node): (&NodeId, &PlacedNode)| {
            json!({
                "node": id.get(), "address": node.address, "replicas": has(id),
                "state": state(id, node), "zone": node.zone,
            })
        };
        let members: Vec<Json> = placement.nodes.iter().map(member).collect();
        let cluster = format!("{:032x}", info.cluster);
        return print_json(
            &json!({ "cluster": cluster, "shards": info.shards, "members": members }),
        );
    }
    let mut table = Table::new("node, >replicas, state, address");
    for (id, node) in &placement.nodes {
        table.row(&[id, &has(id), &state(id, node), &node.address]);
    }
    table.print()
}

async fn status(client: &Client, all: bool, as_json: bool) -> Result<(), Failure> {
    let info = client.admin().cluster().await?;
    let placement = &info.placement;
    let shards: Vec<(ShardId, &Replicas)> =
        (0..).map(ShardId::new).zip(&placement.shards).collect();
    let job = placement.reshard.as_ref().filter(|job| job.is_running());
    // A reshard to fewer shards leaves empty Raft groups behind.
    let used = job.map_or(info.shards, |job| job.change.shards().count() as u16);
    let (shards, unused) = shards.split_at(shards.len().min(used.into()));
    if as_json {
        let shards = shards.iter().map(|(shard, replicas)| shard_json(*shard, replicas));
        return print_json(&json!({
            "epoch": info.epoch, "factor": placement.factor, "settled": placement.is_settled(),
            "shards": shards.collect::<Vec<_>>(), "unused_shards": unused.len(),
            "reshard": job.map(reshard::job_json),
        }));
    }
    let moving = shards.iter().filter(|(_, replicas)| !replicas.is_settled()).count();
    print_line(&format!(
        "placement epoch {}: {} nodes, {} shards with {} replicas each, {moving} moving",
        info.epoch,
        placement.nodes.len(),
        info.shards,
        placement.factor
    ))?;
    job.iter().try_for_each(|job| print_line(&job.to_string()))?;
    let is_shown = |(_, replicas): &&(ShardId, &Replicas)| {
        all || shards.len() <= SHARDS_SHOWN || !replicas.is_settled()
    };
    let shown: Vec<_> = shards.iter().filter(is_shown).collect();
    for (shard, replicas) in &shown {
        print_line(&shard_line(*shard, replicas))?;
    }
    for line in progress(client, &info).await {
        print_line(&line)?;
    }
    match shards.len() - shown.len() {
        0 => Ok(()),
        hidden => print_line(&format!(
            "{hidden} shards whose replicas are not moving are not shown; use --shards to list them"
        )),
    }
}

fn shard_line(shard: ShardId, replicas: &Replicas) -> String {
    let target = if replicas.is_settled() {
        String::new()
    } else {
        format!("  ->  {}", spaced(&replicas.target))
    };
    format!("{:<5} {}{target}", shard.to_string(), spaced(&replicas.now))
}

fn shard_json(shard: ShardId, replicas: &Replicas) -> Json {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|id| id.get()).collect::<Vec<_>>();
    json!({
        "shard": shard.get(), "replicas": ids(&replicas.now), "target": ids(&replicas.target),
    })
}

/// Waits until the placement map satisfies `is_done`, and prints progress while waiting. Returns
/// that map, or `None` with `no_wait`.
async fn wait(
    client: &Client,
    no_wait: bool,
    is_done: impl Fn(&ClusterInfo) -> bool,
) -> Result<Option<ClusterInfo>, Failure> {
    if no_wait {
        return Ok(None);
    }
    let started = Instant::now();
    let emit = async {
        let mut last = vec![];
        loop {
            tokio_real::time::sleep(REPORT_INTERVAL).await;
            let Ok(info) = client.admin().cluster().await else { continue };
            let lines = progress(client, &info).await;
            for line in lines.iter().filter(|line| !last.contains(*line)) {
                eprintln!("{:>4} s  {line}", started.elapsed().as_secs());
            }
            last = lines;
        }
    };
    tokio_real::select! {
        settled = client.admin().wait_for_placement(is_done) => {
            settled.map(Some).map_err(Failure::from)
        }
        () = emit => Ok(None),
    }
}

/// Returns a line for each shard with a move in progress, listing its replicas and the progress of
/// the new ones.
async fn progress(client: &Client, info: &ClusterInfo) -> Vec<String> {
    let placed = (0..).map(ShardId::new).zip(&info.placement.shards);
    let moving: BTreeMap<ShardId, &Replicas> =
        placed.filter(|(_, replicas)| !replicas.is_settled()).collect();
    if moving.is_empty() {
        return vec![];
    }
    let nodes = client.admin().status().await;
    let nodes: Vec<_> = nodes.into_iter().filter_map(|(_, status)| status.ok()).collect();
    let of = |shard: ShardId, node: NodeId| -> Option<&ReplicaStatus> {
        let status = nodes.iter().find(|status| status.node == node)?;
        status.shards.iter().find(|status| status.shard == shard)
    };
    let line = |(shard, replicas): (&ShardId, &&Replicas)| {
        let last = replicas.now.iter().filter_map(|node| of(*shard, *node));
        let last = last.map(|status| status.last.get()).max().unwrap_or(0);
        let come = replicas.target.iter().filter(|node| !replicas.now.contains(node));
        let far = come.map(|node| match of(*shard, *node) {
            Some(ReplicaStatus { receiving: Some((has, all)), .. }) => {
                format!("{node} is receiving a snapshot ({} of {})", size(*has), size(*all))
            }
            Some(status) => {
                format!("{node} has applied {} of {last} entries", status.applied.get())
            }
            None => format!("{node} has not started replicating"),
        });
        let far = far.collect::<Vec<_>>().join(", ");
        let far = if far.is_empty() { "dropping replicas" } else { &far };
        format!("{}: {far}", shard_line(*shard, replicas))
    };
    moving.iter().map(line).collect()
}
