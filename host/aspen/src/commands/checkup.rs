//! `aspen doctor` without a folder: the check of a cluster that runs.
//!
//! ```text
//! n2 is up to 52000 entries behind on s0 to s3: its disk or its network is slow
//!
//! advice: every ticket may do everything: see `aspen access --help`
//! ```
//!
//! Promises exit code 1 if something is wrong now. Advice is about what can go wrong later, and no failure.

use std::collections::{BTreeMap, BTreeSet};

use aspen_client::{Client, Profiles, RequestError, Timestamp};
use aspen_core::access::{AccessList, Permission, Principal};
use aspen_core::ids::{NodeId, ShardId};
use aspen_core::protocol::NodeMetrics;
use serde_json::json;

use crate::backup::{BackupError, Files, ranges};
use crate::commands::backup::secret_keys;
use crate::commands::connect::answers;
use crate::commands::diagnosis::{Diagnosis, names};
use crate::commands::doctor::Doctor;
use crate::commands::status::{old_profiles, settled};
use crate::commands::values::now;
use crate::failure::Failure;
use crate::print::{exact_time, say, time};
use crate::txn_print::print_ms;

/// Entries that a replica may lack in a busy cluster: a second's work.
const LAG_MAX: u64 = 20_000;

/// Entries that a replica of the system group may lack: that group commits one change after the other, and few.
const SYSTEM_LAG_MAX: u64 = 200;

/// Paused schedules or consumers that are named: a line's worth.
const NAMES_MAX: usize = 5;

/// A backup that is older is a problem.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A principal whose time is up within this time is worth advice: a week.
const ENDS_SOON_MS: u64 = 7 * DAY_MS;

/// Asks every node, and prints what is wrong, then advice.
pub async fn run(client: &Client, options: &Doctor) -> Result<(), Failure> {
    let (info, asked) = settled(client).await?;
    let nodes = asked.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
    let diagnosis = Diagnosis { info: &info, nodes };
    let metrics = answers(client.metrics().await)?;
    let metrics: Vec<&NodeMetrics> =
        metrics.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
    let mut problems = diagnosis.problems();
    for node in &metrics {
        let clock = wrong_clock(node.node, node.clock_ahead_ms, &problems);
        problems.extend(clock);
    }
    problems.extend(lags(&diagnosis));
    let applied: Vec<_> = metrics.iter().filter_map(|node| system_applied(node)).collect();
    problems.extend(system_lags(&applied));
    problems.extend(metrics.iter().filter_map(|node| full_log(node)));
    if let Some(folder) = &options.backup {
        let files = Files::new(folder, secret_keys(options.key_file.as_deref())?);
        problems.extend(old_backup(ranges(&files), folder.display().to_string()));
    }
    let (epoch, access) = client.access().await?;
    let mut advice: Vec<String> = few_nodes(info.placement.nodes.len()).into_iter().collect();
    // A shard without a leader would let the command wait in vain.
    if diagnosis.without_leader().is_empty() {
        advice.extend(paused(client).await);
    }
    advice.extend(versions(&metrics));
    advice.extend(old_profiles(&Profiles::of(&diagnosis.nodes)));
    advice.extend(principals(epoch, &access, now()));
    if options.json {
        say(&json!({ "problems": problems, "advice": advice }).to_string())?;
    } else {
        if problems.is_empty() {
            say(&format!("all is well: nodes {}, shards {}", diagnosis.nodes.len(), info.shards))?;
        }
        problems.iter().try_for_each(|problem| say(problem))?;
        advice.iter().try_for_each(|line| say(&format!("advice: {line}")))?;
    }
    match problems.is_empty() {
        true => Ok(()),
        // The output says what is wrong.
        false => Err(Failure::Refused { message: String::new() }),
    }
}

/// Returns a line for each node whose replicas are far behind their leaders.
fn lags(diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let leaders = diagnosis.shards();
    let mut behind: BTreeMap<NodeId, (u64, Vec<ShardId>)> = BTreeMap::new();
    for (node, replica) in
        diagnosis.nodes.iter().flat_map(|it| it.shards.iter().map(move |s| (it.node, s)))
    {
        let leader = leaders.get(&replica.shard).copied().flatten();
        let applied = leader.map_or(0, |(_, leader)| leader.applied.get());
        let lag = applied.saturating_sub(replica.applied.get());
        if lag > LAG_MAX && replica.failed.is_none() {
            let (most, shards) = behind.entry(node).or_default();
            *most = lag.max(*most);
            shards.push(replica.shard);
        }
    }
    let line = |(node, (most, shards)): (NodeId, (u64, Vec<ShardId>))| {
        let shards = names(&shards);
        format!(
            "{node} is up to {most} entries behind on {shards}: its disk or its network is slow"
        )
    };
    behind.into_iter().map(line).collect()
}

/// Returns a node and the last entry that its replica of the system group has applied.
fn system_applied(node: &NodeMetrics) -> Option<(NodeId, u64)> {
    let system = node.replicas.iter().find(|replica| replica.shard == ShardId::SYSTEM)?;
    Some((node.node, system.applied.get()))
}

/// Returns a line for each node whose replica of the system group is far behind another one.
fn system_lags(applied: &[(NodeId, u64)]) -> Vec<String> {
    let most = applied.iter().map(|(_, applied)| *applied).max().unwrap_or(0);
    let lags = applied.iter().map(|(node, applied)| (*node, most - *applied));
    let line = |(node, lag): (NodeId, u64)| {
        format!(
            "{node} is {lag} entries behind on the system group, which has the placement map and the access list: \
             check its disk and its network"
        )
    };
    lags.filter(|(_, lag)| *lag > SYSTEM_LAG_MAX).map(line).collect()
}

/// Returns a line if a node's clock is wrong, unless a shard that the node leads has `told` so.
fn wrong_clock(node: NodeId, ahead_ms: i64, told: &[String]) -> Option<String> {
    let clock = format!("the clock of {node} is ");
    let (seconds, side) =
        (ahead_ms.unsigned_abs() / 1000, if ahead_ms > 0 { "ahead of" } else { "behind" });
    let is_new = ahead_ms != 0 && !told.iter().any(|line| line.contains(&clock));
    is_new.then(|| format!("{clock}{seconds} s {side} most nodes: set it, for instance by NTP"))
}

/// Returns lines about schedules and consumers that wait since a restore.
async fn paused(client: &Client) -> Vec<String> {
    let schedules = client.schedules().await.map(|all| {
        let paused = all.iter().filter(|(_, schedule)| schedule.is_paused());
        paused.map(|(name, _)| name.to_string()).collect::<Vec<String>>()
    });
    let consumers = client.paused_consumers().await;
    let consumers = consumers.map(|all| all.into_iter().map(|it| it.name).collect::<Vec<String>>());
    paused_line("schedules", schedules)
        .into_iter()
        .chain(paused_line("consumers", consumers))
        .collect()
}

fn paused_line(kind: &str, found: Result<Vec<String>, RequestError>) -> Option<String> {
    let mut paused = match found {
        Ok(paused) if paused.is_empty() => return None,
        Ok(paused) => paused,
        // The permission to observe is enough for all other checks.
        Err(error) if error.is_denied() => return None,
        Err(error) => return Some(format!("paused {kind} cannot be listed: {error}")),
    };
    if paused.len() > NAMES_MAX {
        let more = paused.split_off(NAMES_MAX).len();
        paused.push(format!("{more} more"));
    }
    Some(format!(
        "{kind} paused since a restore: {}: `aspen unpause` lets them go on",
        paused.join(", ")
    ))
}

/// Returns a line if a node's logs have no room left within their bound.
fn full_log(node: &NodeMetrics) -> Option<String> {
    let is_full = node.disk.log > node.disk.log_max;
    let line =
        "its logs are longer than their bound: snapshots do not keep up, or a replica differs";
    is_full.then(|| format!("{}: {line}", node.node))
}

fn old_backup(
    ranges: Result<Vec<(Timestamp, Timestamp)>, BackupError>,
    folder: String,
) -> Option<String> {
    let newest = match ranges {
        Ok(ranges) => ranges.last().map(|(_, last)| *last),
        Err(error) => return Some(format!("the backup cannot be read: {error}")),
    };
    let Some(newest) = newest else { return Some(format!("{folder} has no complete backup")) };
    let age = now().get().saturating_sub(newest.get());
    let line = format!(
        "the newest moment in {folder} is {}, {} ago: is `aspen backup` still running?",
        exact_time(newest),
        print_ms(age / DAY_MS * DAY_MS)
    );
    (age > DAY_MS).then_some(line)
}

fn few_nodes(nodes: usize) -> Option<String> {
    match nodes {
        1 => Some("one node: its loss is the loss of everything: let two more join".into()),
        2 => {
            Some("two nodes: nothing is written while one of them is away: let another join".into())
        }
        _ => None,
    }
}

fn versions(nodes: &[&NodeMetrics]) -> Option<String> {
    let versions: BTreeSet<&str> = nodes.iter().map(|node| &*node.version).collect();
    let has = |node: &&NodeMetrics| format!("{} has {}", node.node, node.version);
    let all: Vec<String> = nodes.iter().map(has).collect();
    (versions.len() > 1).then(|| format!("the upgrade is not finished: {}", all.join(", ")))
}

/// Returns lines about clients that may do everything, and about those that soon may do nothing.
fn principals(epoch: u64, list: &AccessList, now: Timestamp) -> Vec<String> {
    if epoch == 0 {
        return vec!["every ticket may do everything: see `aspen access --help`".into()];
    }
    let ends_soon = |until: Timestamp| until > now && until.get() - now.get() < ENDS_SOON_MS;
    // Its end does not touch the node that has joined.
    let is_invitation = |held: &Principal| {
        held.roles
            .iter()
            .filter_map(|role| list.roles.get(role))
            .flatten()
            .all(|it| matches!(it, Permission::Join(_)))
    };
    let ending = list.principals.iter().filter_map(|(name, held)| {
        let until = held.until.filter(|until| ends_soon(*until) && !is_invitation(held))?;
        let remedy = format!("`aspen access change {name} --expires 30d`");
        Some(format!("{name} may do nothing from {} on: {remedy}", time(until)))
    });
    ending.collect()
}

#[cfg(test)]
mod tests {
    use aspen_core::access::AccessChange;
    use aspen_core::ids::{Caller, Name};

    use super::*;

    #[test]
    fn principals_that_end_within_a_week_are_named() {
        let now = Timestamp::new(1_000_000);
        let admin = Caller::new([1; 32]);
        let mut list = AccessList::founded([admin]);
        list.roles.insert(Name::new("join").unwrap(), vec!["join".parse().unwrap()]);
        for (number, name, role, days) in
            [(2, "soon", "admin", 6), (3, "later", "admin", 8), (4, "n4", "join", 1)]
        {
            let change = AccessChange::SetPrincipal {
                principal: Name::new(name).unwrap(),
                key: Some(Caller::new([number; 32])),
                roles: vec![Name::new(role).unwrap()],
                lasts_ms: Some(Some(days * DAY_MS)),
                budget: None,
            };
            list.change(&change, admin, now).unwrap();
        }
        let told = principals(1, &list, now);
        assert!(told.len() == 1 && told[0].starts_with("soon may do nothing"), "{told:?}");
        assert!(principals(1, &list, Timestamp::new(now.get() + 9 * DAY_MS)).is_empty());
        assert_eq!(principals(0, &AccessList::default(), now).len(), 1);
    }

    #[test]
    fn wrong_clock_is_named_once() {
        let node = NodeId::new(2);
        assert_eq!(wrong_clock(node, 0, &[]), None);
        let told = wrong_clock(node, -5_500, &[]).unwrap();
        assert!(told.starts_with("the clock of n2 is 5 s behind most nodes"), "{told}");
        let by_leader = [format!("s0 on n2: {told}")];
        assert_eq!(wrong_clock(node, -5_500, &by_leader), None);
        assert!(wrong_clock(NodeId::new(3), 2_000, &by_leader).unwrap().contains("2 s ahead of"));
    }

    #[test]
    fn replica_of_the_system_group_far_behind_is_named() {
        let applied = [(1, 1_000), (2, 1_000 - SYSTEM_LAG_MAX), (3, 100)];
        let told = system_lags(&applied.map(|(node, applied)| (NodeId::new(node), applied)));
        assert!(told.len() == 1 && told[0].starts_with("n3 is 900 entries behind"), "{told:?}");
    }

    #[test]
    fn few_of_many_paused_schedules_are_named() {
        let line =
            |count: u32| paused_line("schedules", Ok((0..count).map(|n| n.to_string()).collect()));
        assert_eq!(line(0), None);
        assert!(line(7).unwrap().contains(": 0, 1, 2, 3, 4, 2 more: `aspen unpause`"));
    }

    #[test]
    fn backup_of_yesterday_is_old() {
        let moment = |ago: u64| Ok(vec![(Timestamp::new(1), Timestamp::new(now().get() - ago))]);
        assert_eq!(old_backup(moment(60_000), "b".into()), None);
        let old = old_backup(moment(2 * DAY_MS), "b".into()).unwrap();
        assert!(old.contains("2d ago"), "{old}");
        assert_eq!(old_backup(Ok(vec![]), "b".into()).unwrap(), "b has no complete backup");
    }
}
