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

use aspen_client::{Client, Profiles, Timestamp};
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
    problems.extend(lags(&diagnosis));
    problems.extend(metrics.iter().filter_map(|node| full_log(node)));
    if let Some(folder) = &options.backup {
        let files = Files::new(folder, secret_keys(options.key_file.as_deref())?);
        problems.extend(old_backup(ranges(&files), folder.display().to_string()));
    }
    let (epoch, access) = client.access().await?;
    let mut advice: Vec<String> = few_nodes(info.placement.nodes.len()).into_iter().collect();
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
    fn backup_of_yesterday_is_old() {
        let moment = |ago: u64| Ok(vec![(Timestamp::new(1), Timestamp::new(now().get() - ago))]);
        assert_eq!(old_backup(moment(60_000), "b".into()), None);
        let old = old_backup(moment(2 * DAY_MS), "b".into()).unwrap();
        assert!(old.contains("2d ago"), "{old}");
        assert_eq!(old_backup(Ok(vec![]), "b".into()).unwrap(), "b has no complete backup");
    }
}
