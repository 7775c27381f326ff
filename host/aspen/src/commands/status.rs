//! `aspen status`: prints any problems, then one line per node and one per shard.
//!
//! ```text
//! n2 (127.0.0.1:4002) does not answer: ...
//!
//! node   leads  replicas  applied/s       size
//! n1         3         8        120     1.2 MB
//! n2    does not answer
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

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aspen_client::{ChangeLogStatus, Client, PeerAddr, Profiles};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::protocol::{ClusterInfo, NodeStatus, ReplicaStatus};
use clap::Args;
use serde_json::{Value as Json, json};
use tokio_real::time::{sleep, timeout};

use crate::commands::connect::{answers, one_look};
use crate::commands::disk_use;
use crate::commands::metrics::must_be_free;
use crate::commands::values::interval;
use crate::failure::Failure;
use crate::health::{CHECKS, Check, Diagnosis, Observation};
use crate::metrics::{replace_file, text_of_checks};
use crate::print::{say, size, time};

/// `aspen status`
#[derive(Debug, Args)]
pub struct Status {
    /// List every shard, even if there are more than 16.
    #[arg(long)]
    pub shards: bool,
    /// Print every replica as JSON.
    #[arg(long)]
    pub json: bool,
    /// Refresh every 2 s, or at the given interval, until Ctrl-C.
    #[arg(long, value_name = "TIME", value_parser = interval, num_args = 0..=1, default_missing_value = "2s")]
    pub watch: Option<Duration>,
    /// With --json, print each node's disk usage instead.
    #[arg(long, requires = "json")]
    pub disk: bool,
    /// Also write the result of each check to this file, for node_exporter's textfile collector.
    #[arg(long, value_name = "FILE", conflicts_with = "disk")]
    pub metrics_file: Option<PathBuf>,
}

/// Shards that are shown without `--shards`: as many as fit a screen.
const SHARDS_SHOWN: usize = 16;

/// The time that leaders have to report the extent of their change logs.
const HORIZON_WAIT: Duration = Duration::from_secs(4);

/// Prints the status once or repeatedly.
pub async fn run(client: &Client, options: &Status) -> Result<(), Failure> {
    options.metrics_file.as_deref().map(must_be_free).transpose()?;
    let Some(every) = options.watch else { return look(client, options).await };
    loop {
        if std::io::stdout().is_terminal() {
            // Clears the screen: ECMA-48, CUP and ED.
            print!("\x1b[H\x1b[2J");
        }
        match one_look(look(client, options)).await {
            // The cluster may come back.
            Err(Failure::NotReached { message }) => say(&format!("aspen: {message}"))?,
            // The problems are printed.
            Err(Failure::Refused { message }) if message.is_empty() => {}
            looked => looked?,
        }
        sleep(every).await;
    }
}

/// Queries every node and prints the responses. Prints any problems and then fails.
async fn look(client: &Client, options: &Status) -> Result<(), Failure> {
    if options.disk {
        return disk_use::print_json(client).await;
    }
    let observed = observe(client).await;
    if let Some(file) = &options.metrics_file {
        write_metrics(file, observed.as_ref().ok().map(Observation::diagnosis).as_ref());
    }
    let observation = observed?;
    let (diagnosis, info, asked) =
        (observation.diagnosis(), &observation.info, &observation.answers);
    let logs = change_logs(client, &diagnosis).await;
    match options.json {
        true => {
            let json = |answer| answer_json(info, &logs, answer);
            say(&json!(asked.iter().flat_map(json).collect::<Vec<_>>()).to_string())?;
            diagnosis.problems().iter().for_each(|problem| eprintln!("aspen: {problem}"));
        }
        false => {
            print(&diagnosis, options.shards)?;
            if !logs.is_empty() {
                print_horizon(&logs)?;
            }
            let named = |at: &PeerAddr| asked.iter().find(|(address, _)| address == at);
            disk_use::print(client, |at| Some(named(at)?.1.as_ref().ok()?.node)).await?;
        }
    }
    match diagnosis.problems().is_empty() {
        true => Ok(()),
        // The output says what is wrong.
        false => Err(Failure::Refused { message: String::new() }),
    }
}

/// Observes the cluster. Fails if no node answers.
pub async fn observe(client: &Client) -> Result<Observation, Failure> {
    let mut observation = Observation::of(client).await?;
    observation.answers = answers(observation.answers)?;
    Ok(observation)
}

/// Writes the number of problems of each check. The check `reachable` fails if no node answers.
fn write_metrics(file: &Path, diagnosis: Option<&Diagnosis<'_>>) {
    let count = |check: &Check| Some((check.name, (check.find)(diagnosis?).len()));
    let reachable = ("reachable", usize::from(diagnosis.is_none()));
    let text = text_of_checks([reachable].into_iter().chain(CHECKS.iter().filter_map(count)));
    if let Err(error) = replace_file(file, &text) {
        eprintln!("aspen: warning: cannot write {}: {error}", file.display());
    }
}

/// Prints the problems and the tables.
fn print(diagnosis: &Diagnosis<'_>, all_shards: bool) -> Result<(), Failure> {
    let nodes = &diagnosis.nodes;
    let problems = diagnosis.problems();
    if problems.is_empty() {
        say(&diagnosis.all_is_well())?;
    }
    problems.iter().try_for_each(|problem| say(problem))?;
    say("\nnode   leads  replicas  applied/s       size")?;
    let mut lines: Vec<(NodeId, String)> =
        nodes.iter().map(|node| (node.node, node_line(node))).collect();
    let silent = |node: NodeId| (node, format!("{:<5} does not answer", node.to_string()));
    lines.extend(diagnosis.silent().into_iter().map(silent));
    lines.sort();
    lines.iter().try_for_each(|(_, line)| say(line))?;
    let (shards, idle) = (diagnosis.shards(), diagnosis.without_leader());
    let is_shown =
        |shard: &ShardId| all_shards || shards.len() <= SHARDS_SHOWN || idle.contains(shard);
    let shown: Vec<ShardId> = shards.keys().copied().filter(is_shown).collect();
    if !shown.is_empty() {
        say(
            "\nshard  leader  term    applied  applied/s       size      keys  digest            \
             replicas",
        )?;
    }
    for shard in &shown {
        match shards[shard] {
            Some((_, status)) => say(&shard_line(status, !idle.contains(shard)))?,
            None => say(&format!("{:<6} none    no replica answers", shard.to_string()))?,
        }
    }
    if shown.len() < shards.len() {
        say(&format!("{} shards have a leader; --shards lists them", shards.len() - shown.len()))?;
    }
    old_profiles(&Profiles::of(nodes)).map_or(Ok(()), |line| say(&format!("\n{line}")))
}

/// Queries the leaders for the extent of their change logs. Returns nothing if there is a problem
/// or a leader has since failed, because status does not wait for leaders.
async fn change_logs(
    client: &Client,
    diagnosis: &Diagnosis<'_>,
) -> Vec<(ShardId, ChangeLogStatus)> {
    if !diagnosis.problems().is_empty() {
        return vec![];
    }
    let Ok(Ok(logs)) = timeout(HORIZON_WAIT, client.change_logs()).await else { return vec![] };
    logs
}

/// Prints the earliest time for which all shards retain changes.
fn print_horizon(logs: &[(ShardId, ChangeLogStatus)]) -> Result<(), Failure> {
    let pruned = logs.iter().filter(|(_, log)| log.horizon.get() > 0);
    let since = pruned.map(|(_, log)| log.horizon_time).max().map_or("the beginning".into(), time);
    match logs.iter().all(|(_, log)| log.retention.is_on()) {
        true => say(&format!("\nchanges are kept since {since}")),
        false => say("\nchanges are not kept: see aspen retention"),
    }
}

/// Returns a line about profiles if a shard has an old one: usually all shards have the newest.
pub fn old_profiles(profiles: &Profiles) -> Option<String> {
    let Profiles { present, newest, .. } = profiles;
    let newest = newest.filter(|newest| present.iter().any(|profile| profile < newest));
    let present: Vec<String> = present.iter().map(ToString::to_string).collect();
    let present = present.join(" and ");
    Some(format!(
        "functions run with {present}; all nodes know {}: see aspen cluster upgrade",
        newest?
    ))
}

fn node_line(status: &NodeStatus) -> String {
    let sum = |of: fn(&ReplicaStatus) -> u64| status.shards.iter().map(of).sum::<u64>();
    let leads = status.shards.iter().filter(|shard| shard.leader == Some(status.node)).count();
    let failed = status.shards.iter().filter(|shard| shard.failed.is_some()).count();
    let failed = if failed > 0 { format!("  {failed} FAILED") } else { String::new() };
    format!(
        "{:<5} {leads:>6} {:>9} {:>10} {:>10}{failed}",
        status.node.to_string(),
        status.shards.len(),
        sum(|shard| shard.rate),
        size(sum(|shard| shard.bytes)),
    )
}

fn shard_line(shard: &ReplicaStatus, is_led: bool) -> String {
    let replica = |(node, votes): &(NodeId, bool)| match votes {
        true => node.to_string(),
        false => format!("{node}(learner)"),
    };
    let replicas: Vec<String> = shard.replicas.iter().map(replica).collect();
    format!(
        "{:<6} {:<7} {:<6} {:>8} {:>10} {:>10} {:>9}  {}  {}",
        shard.shard.to_string(),
        shard.leader.filter(|_| is_led).map_or("none".into(), |leader| leader.to_string()),
        shard.term,
        shard.applied.get(),
        shard.rate,
        size(shard.bytes),
        shard.keys,
        shard.digest,
        replicas.join(" "),
    )
}

fn answer_json<E: ToString>(
    info: &ClusterInfo,
    logs: &[(ShardId, ChangeLogStatus)],
    (address, status): &(PeerAddr, Result<NodeStatus, E>),
) -> Vec<Json> {
    let address = address.to_string();
    match status {
        Ok(status) => {
            let replica = |shard| replica_json(&address, status.node, shard, logs);
            status.shards.iter().map(replica).collect()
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
    let role = match shard.leader == Some(node) {
        _ if shard.failed.is_some() => "failed",
        true => "leader",
        false => "follower",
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
        "receiving": shard.receiving.map(|(has, all)| json!({ "bytes": has, "of": all })),
    })
}
