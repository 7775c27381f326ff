//! `aspen status`: prints any problems, then one line per node and one per shard.
//!
//! ```text
//! n2 (127.0.0.1:4002) is unreachable: ...
//!
//! node  state        leaders  replicas  applied/s     size  in memory  address
//! n1    up                 3         8        120  1.2 MiB     14 KiB  127.0.0.1:4001
//! n2    unreachable                                                    127.0.0.1:4002
//!
//! shard  leader  term    applied  applied/s       size      keys  digest            replicas
//! s0     n1      1            41          0      65 kB        12  0f3a...           n1 n2 n3
//! ```
//!
//! The change log horizon and disk usage (`disk_use.rs`) follow.
//!
//! Guarantees exit code 1 if a check in `health/checks.rs` fails. A shard that is in an election is
//! polled again. A shard's line comes from its leader or, if there is none, from its most
//! up-to-date replica. With more than `SHARDS_SHOWN` shards, only leaderless ones are shown unless
//! `--shards` is given. `--json` prints every replica's own status, plus the horizon reported by
//! the shard's leader.

mod disk_use;
mod paths;
pub mod timing;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aspen_client::{ChangeLogStatus, Client, Error, ErrorKind, PeerAddr, Profiles};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::placement::ShardLayout;
use aspen_protocol::{ClusterInfo, NodeStatus, ReplicaStatus};
use clap::Args;
use serde_json::{Value as Json, json};
use tokio_real::time::{sleep, timeout};

use crate::commands::cluster::metrics::check_metrics_file;
use crate::commands::cluster::zones;
use crate::commands::common::connect::{poll_once, responses};
use crate::commands::common::values::interval;
use crate::failure::Failure;
use crate::print::{Table, print_json, print_line, size, time};
use aspen_server::health::{Diagnosis, Observation, old_profiles, prefetch, round_trip_summary};
use aspen_server::metrics::{replace_file, text_of_checks};

/// `aspen status`
#[derive(Debug, Args)]
pub struct Status {
    /// List every shard, even if there are more than 16.
    #[arg(long)]
    pub shards: bool,
    /// Print the status of every replica as JSON.
    #[arg(long)]
    pub json: bool,
    /// Refresh every 2 s, or at the given interval, until Ctrl-C.
    #[arg(long, value_name = "TIME", value_parser = interval, num_args = 0..=1)]
    #[arg(default_missing_value = "2s")]
    pub watch: Option<Duration>,
    /// With --json, print each node's disk usage instead.
    #[arg(long, requires = "json")]
    pub disk: bool,
    /// Also write the result of each health check to this file, for node_exporter's textfile
    /// collector.
    #[arg(long, value_name = "FILE", conflicts_with = "disk")]
    pub metrics_file: Option<PathBuf>,
}

/// Maximum number of shards listed without `--shards`, chosen to fit on one screen.
const SHARDS_SHOWN: usize = 16;

/// Timeout for querying leaders about the history retained in their change logs.
const HORIZON_WAIT: Duration = Duration::from_secs(4);

/// Prints the status once or repeatedly.
pub async fn run(client: &Client, options: &Status) -> Result<(), Failure> {
    options.metrics_file.as_deref().map(check_metrics_file).transpose()?;
    let Some(every) = options.watch else { return sample(client, options).await };
    loop {
        if std::io::stdout().is_terminal() {
            // Clear the screen with the ECMA-48 sequences CUP (move cursor) and ED (erase display).
            crate::print::print_bytes(b"\x1b[H\x1b[2J")?;
        }
        match poll_once(sample(client, options)).await {
            // Keep polling, because the cluster may recover.
            Err(Failure { kind: ErrorKind::Unavailable, message }) => {
                print_line(&format!("aspen: {message}"))?
            }
            // The problems have already been printed.
            Err(failure) if failure.message.is_empty() => {}
            sampled => sampled?,
        }
        tokio_real::select! {
            () = sleep(every) => {}
            () = crate::print::output_closed() => return Ok(()),
        }
    }
}

/// Queries every node and prints the responses. If there are problems, prints them and returns an
/// error.
async fn sample(client: &Client, options: &Status) -> Result<(), Failure> {
    if options.disk {
        return disk_use::print_as_json(client).await;
    }
    let observed = prefetch(observe(client), client.admin().change_logs());
    let ((observed, logs), disks) = prefetch(observed, client.admin().disk_usage()).await;
    if let Some(file) = &options.metrics_file {
        write_metrics(file, observed.as_ref().ok().map(Observation::diagnosis).as_ref());
    }
    let observation = observed?;
    let diagnosis = observation.diagnosis();
    let info = &observation.info;
    let responses = &observation.responses;
    let logs = change_logs(logs, &diagnosis).await;
    if options.json {
        let json = |response| response_json(info, &logs, response);
        let mut rows: Vec<Json> = responses.iter().flat_map(json).collect();
        for row in &mut rows {
            let node = row["node"].as_u64().map(NodeId::new);
            row["zone"] = json!(node.and_then(|node| info.placement.zone(node)));
            paths::add_to_json(client, &observation, row);
        }
        print_json(&json!(rows))?;
        diagnosis.problems().iter().for_each(|problem| eprintln!("aspen: {problem}"));
    } else {
        print(&diagnosis, options.shards)?;
        paths::print(client, &observation)?;
        if !logs.is_empty() {
            print_horizon(&logs, &info.placement.layouts)?;
        }
        let named = |at: &PeerAddr| responses.iter().find(|(address, _)| address == at);
        disk_use::print(disks.await, |at| Some(named(at)?.1.as_ref().ok()?.node))?;
    }
    if diagnosis.problems().is_empty() {
        Ok(())
    } else {
        // The problems have already been printed.
        Err(Failure::other(""))
    }
}

/// Collects the status of every node. Fails if no node answers.
pub async fn observe(client: &Client) -> Result<Observation, Failure> {
    let mut observation = Observation::of(client).await?;
    observation.responses = responses(observation.responses)?;
    Ok(observation)
}

/// Writes the number of problems found by each check. The `reachable` check fails if no node
/// responds.
fn write_metrics(file: &Path, diagnosis: Option<&Diagnosis<'_>>) {
    let counts = diagnosis.into_iter().flat_map(Diagnosis::by_check);
    let counts = counts.map(|(name, problems)| (name, problems.len()));
    let reachable = ("reachable", usize::from(diagnosis.is_none()));
    let text = text_of_checks([reachable].into_iter().chain(counts));
    if let Err(error) = replace_file(file, &text) {
        eprintln!("aspen: warning: cannot write {}: {error}", file.display());
    }
}

/// Prints the problems and the tables.
fn print(diagnosis: &Diagnosis<'_>, all_shards: bool) -> Result<(), Failure> {
    let nodes = &diagnosis.nodes;
    let problems = diagnosis.problems();
    if problems.is_empty() {
        print_line(&diagnosis.healthy_summary())?;
    }
    problems.iter().try_for_each(|problem| print_line(problem))?;
    let mut table =
        Table::new("node, state, >leaders, >replicas, >applied/s, >size, >in memory, address");
    let mut rows: Vec<_> = nodes.iter().map(|node| (node.node, Some(node))).collect();
    rows.extend(diagnosis.unresponsive().into_iter().map(|node| (node, None)));
    rows.sort_by_key(|(node, _)| *node);
    for (node, status) in rows {
        let address = host_and_port(diagnosis.info, node);
        match status {
            Some(status) => add_node(&mut table, status, address),
            None => table.row(&[&node, &"unreachable", &"", &"", &"", &"", &"", &address]),
        }
    }
    print_line(&format!("\n{table}"))?;
    zones::print_table(diagnosis)?;
    let shards = diagnosis.shards();
    let idle = diagnosis.without_leader();
    let is_shown =
        |shard: &ShardId| all_shards || shards.len() <= SHARDS_SHOWN || idle.contains(shard);
    let shown: Vec<ShardId> = shards.keys().copied().filter(is_shown).collect();
    let mut table =
        Table::new("shard, leader, term, >applied, >applied/s, >size, >keys, digest, replicas");
    for shard in &shown {
        match shards[shard] {
            Some((_, status)) => add_shard(&mut table, diagnosis, status, !idle.contains(shard)),
            None => table.row(&[shard, &"none"]),
        }
    }
    if !shown.is_empty() {
        print_line(&format!("\n{table}"))?;
    }
    if shown.len() < shards.len() {
        print_line(&format!(
            "{} shards with a leader are not shown; use --shards to list them",
            shards.len() - shown.len()
        ))?;
    }
    round_trip_summary(nodes).map_or(Ok(()), |line| print_line(&format!("\n{line}")))?;
    old_profiles(&Profiles::of(nodes)).map_or(Ok(()), |line| print_line(&format!("\n{line}")))
}

/// Asks the leaders how much history their change logs retain. Returns an empty list if the cluster
/// is unhealthy or a leader has just failed, because `aspen status` does not wait for an election.
async fn change_logs(
    logs: impl Future<Output = Result<Vec<(ShardId, ChangeLogStatus)>, Error>>,
    diagnosis: &Diagnosis<'_>,
) -> Vec<(ShardId, ChangeLogStatus)> {
    if !diagnosis.problems().is_empty() {
        return vec![];
    }
    let Ok(Ok(logs)) = timeout(HORIZON_WAIT, logs).await else {
        return vec![];
    };
    logs
}

/// Prints the earliest time at which all shards can be read.
fn print_horizon(
    logs: &[(ShardId, ChangeLogStatus)],
    layouts: &[ShardLayout],
) -> Result<(), Failure> {
    let pruned = logs.iter().filter(|(_, log)| log.horizon.get() > 0);
    let reshards = layouts.iter().skip(1).map(|layout| layout.time);
    let since = pruned
        .map(|(_, log)| log.horizon_time)
        .chain(reshards)
        .max()
        .map_or("cluster creation".into(), time);
    if logs.iter().all(|(_, log)| log.retention.is_on()) {
        print_line(&format!("\nhistory is available since {since}"))
    } else {
        print_line("\nthe change log is disabled: see `aspen cluster retention`")
    }
}

/// Returns a node's address without its public key, or nothing if the node has been removed.
fn host_and_port(info: &ClusterInfo, node: NodeId) -> &str {
    let Some(placed) = info.placement.nodes.get(&node) else { return "" };
    placed.address.split_once('@').map_or(&placed.address, |(_, address)| address)
}

fn add_node(table: &mut Table, status: &NodeStatus, address: &str) {
    let sum = |of: fn(&ReplicaStatus) -> u64| status.shards.iter().map(of).sum::<u64>();
    let leads = status.shards.iter().filter(|shard| shard.leader == Some(status.node)).count();
    let replicas = status.shards.iter().chain(status.system.as_deref());
    let failed = replicas.filter(|shard| shard.failed.is_some()).count();
    let state = if failed > 0 { format!("{failed} FAILED") } else { "up".into() };
    let rate = sum(|shard| shard.rate);
    let bytes = sum(|shard| shard.bytes);
    let resident = size(sum(|shard| shard.resident_bytes));
    table.row(&[
        &status.node,
        &state,
        &leads,
        &status.shards.len(),
        &rate,
        &size(bytes),
        &resident,
        &address,
    ]);
}

/// Lists a shard's replicas, and marks those that have failed or do not vote.
fn members(diagnosis: &Diagnosis<'_>, shard: &ReplicaStatus) -> String {
    let role = |(node, votes): &(NodeId, bool)| (*node, if *votes { "" } else { "(learner)" });
    let mut marks: BTreeMap<NodeId, &str> = shard.replicas.iter().map(role).collect();
    let failed =
        diagnosis.replicas().filter(|(_, it)| it.shard == shard.shard && it.failed.is_some());
    marks.extend(failed.map(|(node, _)| (node, "(FAILED)")));
    marks.iter().map(|(node, mark)| format!("{node}{mark}")).collect::<Vec<_>>().join(" ")
}

fn add_shard(table: &mut Table, diagnosis: &Diagnosis<'_>, shard: &ReplicaStatus, is_led: bool) {
    let replicas = members(diagnosis, shard);
    let leader = shard.leader.filter(|_| is_led).map_or("none".into(), |it| it.to_string());
    let ReplicaStatus { shard, term, applied, rate, bytes, keys, digest, .. } = shard;
    let applied = applied.get();
    table.row(&[shard, &leader, term, &applied, rate, &size(*bytes), keys, digest, &replicas]);
}

fn response_json<E: ToString>(
    info: &ClusterInfo,
    logs: &[(ShardId, ChangeLogStatus)],
    (address, status): &(PeerAddr, Result<NodeStatus, E>),
) -> Vec<Json> {
    let address = address.to_string();
    match status {
        Ok(status) => {
            let replica = |shard| replica_json(&address, status.node, shard, logs);
            let with_timing = |mut replica: Json| {
                replica["timing"] = timing::to_json(&status.timing);
                replica["system_term"] = json!(status.system.as_ref().map(|system| system.term));
                replica
            };
            status.shards.iter().map(replica).map(with_timing).collect()
        }
        Err(error) => {
            let mut nodes = info.placement.nodes.iter();
            let node = nodes.find(|(_, node)| node.address == address).map(|(id, _)| id.get());
            vec![json!({ "node": node, "address": address, "error": error.to_string() })]
        }
    }
}

fn replica_json(
    address: &str,
    node: NodeId,
    shard: &ReplicaStatus,
    logs: &[(ShardId, ChangeLogStatus)],
) -> Json {
    let log = logs.iter().find(|(id, log)| *id == shard.shard && log.retention.is_on());
    let role = if shard.failed.is_some() {
        "failed"
    } else if shard.leader == Some(node) {
        "leader"
    } else {
        "follower"
    };
    let replica = |(node, votes): &(NodeId, bool)| json!({ "node": node.get(), "voter": votes });
    json!({
        "node": node.get(), "address": address, "shard": shard.shard.get(), "role": role,
        "term": shard.term, "leader": shard.leader.map(|leader| leader.get()),
        "first": shard.first.get(), "last": shard.last.get(), "applied": shard.applied.get(),
        "snapshot": shard.snapshot.get(), "revision": shard.revision.get(),
        "horizon": log.map(|(_, log)| log.horizon.get()),
        "horizon_ms": log.map(|(_, log)| log.horizon_time.get()),
        "keys": shard.keys, "digest": shard.digest.to_string(),
        "failed": shard.failed, "warning": shard.warning,
        "replicas": shard.replicas.iter().map(replica).collect::<Vec<_>>(),
        "bytes": shard.bytes, "rate": shard.rate, "profile": shard.profile.get(),
        "resident_bytes": shard.resident_bytes,
        "receiving": shard.receiving.map(|(has, all)| json!({ "bytes": has, "of": all })),
    })
}

#[cfg(test)]
mod tests {
    use aspen_core::placement::Placement;

    use super::*;

    fn replica(shard: ShardId, has_failed: bool) -> ReplicaStatus {
        let replicas = (1..=3).map(|id| (NodeId::new(id), id < 3)).collect();
        let failed = has_failed.then(|| "corrupt".into());
        ReplicaStatus { shard, replicas, failed, ..ReplicaStatus::default() }
    }

    #[test]
    fn failed_replica_is_marked_in_the_row_of_its_shard() {
        let node = NodeId::new(2);
        let address = format!("{}@127.0.0.1:4002", "ab".repeat(32));
        let placement = Placement::initial([(node, address)], 2, 3).unwrap();
        let info =
            ClusterInfo { cluster: 7, shards: 2, node, epoch: 1, placement, leaders: vec![] };
        let shards = vec![replica(ShardId::new(0), true), replica(ShardId::new(1), false)];
        let status = NodeStatus { node, shards, ..NodeStatus::default() };
        let diagnosis = Diagnosis::new(&info, vec![&status]);
        let row = |shard| members(&diagnosis, &replica(ShardId::new(shard), false));
        assert_eq!(row(0), "n1 n2(FAILED) n3(learner)");
        assert_eq!(row(1), "n1 n2 n3(learner)");
    }

    #[test]
    fn failed_system_replica_is_counted_in_the_row_of_its_node() {
        let system = Some(Box::new(replica(ShardId::SYSTEM, true)));
        let mut table = Table::new("node, state");
        add_node(&mut table, &NodeStatus { system, ..NodeStatus::default() }, "");
        assert!(table.to_string().contains("1 FAILED"), "{table}");
    }
}
