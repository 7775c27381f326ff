//! [`Checkup`]: the input to the checks that only `aspen cluster doctor` runs, and those checks.
//!
//! They need further requests, and some take seconds, so `status` and the metrics omit them. Out of
//! scope: checking a backup (`aspen-backup`).

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_client::tables::{Job, TableErrorKind};
use aspen_client::{Client, Error, ErrorKind, Profiles, TimerFilter, TimerState, Timestamp};
use aspen_core::access::{AccessList, Permission, Principal};
use aspen_protocol::{MemoryUse, NodeMetrics, exact_time};
use tokio::time::sleep;

use super::diagnosis::Diagnosis;
use super::observe::Observation;
use super::{capacity, timing};

/// Maximum number of paused timers or consumers to list, chosen to fit on about one line.
const NAMES_MAX: usize = 5;

/// Maximum number of timers to read. A restore pauses all of them, so a sample is enough.
const TIMERS_EXAMINED_MAX: usize = 1000;

/// How long a job or a due timer may make no progress: five minutes, as in the alert rules.
const STALLED_MS: u64 = 300_000;

/// The percentage of a node's memory budget that replicated state may use. The node's code and
/// connections take up to half of a small budget, and a verification copies the state.
const STATE_MEMORY_PERCENT_MAX: u64 = 50;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Warn about principals that expire within a week.
const EXPIRY_WARNING_MS: u64 = 7 * DAY_MS;

/// How long nodes that have just started get to connect to each other.
const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// A diagnosis, and what further requests have found.
#[derive(Debug)]
pub struct Checkup<'a> {
    pub diagnosis: &'a Diagnosis<'a>,
    /// The schema change jobs. Empty if a shard has no leader.
    pub jobs: Vec<Job>,
    pub(super) metrics: Vec<NodeMetrics>,
    pub(super) disconnected: Vec<String>,
    pub(super) outdated_aliases: Vec<String>,
    pub(super) principals: Vec<String>,
    pub(super) paused: Vec<String>,
    pub(super) capacity: Vec<String>,
}

impl<'a> Checkup<'a> {
    /// Sends the further requests. `metrics` has the metrics of the nodes that responded.
    ///
    /// # Errors
    /// Fails if the access list, the jobs or the tables that aliases declare cannot be read.
    pub async fn of(
        client: &Client,
        diagnosis: &'a Diagnosis<'a>,
        metrics: Vec<NodeMetrics>,
    ) -> Result<Self, Error> {
        let mut checkup = Checkup {
            diagnosis,
            jobs: vec![],
            metrics,
            disconnected: vec![],
            outdated_aliases: vec![],
            principals: vec![],
            paused: vec![],
            capacity: vec![],
        };
        if !timing::disconnected(&diagnosis.nodes).is_empty() {
            sleep(CONNECT_WAIT).await;
            let later = Observation::of(client).await?;
            checkup.disconnected = timing::disconnected(&later.diagnosis().nodes);
        }

        // These requests would time out if a shard had no leader.
        if diagnosis.without_leader().is_empty() {
            let (epoch, access) = client.admin().access().await?;
            checkup.principals = principals(epoch, &access, diagnosis.now);
            checkup.paused = paused(client).await;
            checkup.capacity = capacity::advice(client, diagnosis).await;
            checkup.jobs = client.tables().jobs().await?;
            checkup.outdated_aliases = outdated_aliases(client).await?;
        }
        Ok(checkup)
    }
}

/// Reports the aliases that a migration has left behind.
async fn outdated_aliases(client: &Client) -> Result<Vec<String>, Error> {
    let tables = match client.tables().list().await {
        Ok(tables) if !tables.is_empty() => tables,
        Err(error) if error.kind() != ErrorKind::PermissionDenied => {
            return Ok(vec![format!("cannot list the tables: {error}")]);
        }
        _ => return Ok(vec![]),
    };
    let mut problems = vec![];
    for (alias, schema) in client.tables().declarations().await? {
        let table = tables.iter().find(|it| it.name == schema.name && it.is_live());
        let error = table.and_then(|table| table.admit(&schema).err());
        if let Some(error) = error.filter(|it| it.kind() == TableErrorKind::Schema) {
            problems.push(format!("alias {alias} needs a deployment: {error}"));
        }
    }
    Ok(problems)
}

/// Reports the jobs and timers that fail or make no progress.
pub(super) fn background_problems(checkup: &Checkup<'_>) -> Vec<String> {
    let Checkup { jobs, metrics, .. } = checkup;
    let now = checkup.diagnosis.now;
    let mut problems = vec![];
    for job in jobs.iter().filter(|it| it.is_running() && now.since(it.updated) > STALLED_MS) {
        let cause = job.error.as_deref().unwrap_or("see `aspen table jobs`");
        problems.push(format!("{job} has made no progress since {}: {cause}", time(job.updated)));
    }
    for job @ Job { id, .. } in Job::unresolved(jobs, now) {
        problems.push(format!(
            "{job} has failed: see `aspen table jobs {id}`, then correct it or dismiss it with \
             `aspen table cancel {id}`"
        ));
    }
    let timers = || metrics.iter().map(|node| node.activity.timers);
    if timers().any(|it| it.failed > 0) {
        problems.push("some timers have failed: see `aspen function timer list --failed`".into());
    }
    if let Some(ms) = timers().map(|it| it.overdue_ms).max().filter(|ms| *ms > STALLED_MS) {
        problems.push(format!(
            "timers are up to {} s overdue: they are paused, or exceed a budget or the shard's \
             capacity; see `aspen function timer list`",
            ms / 1000
        ));
    }
    problems
}

/// Returns messages that list paused timers and consumers.
async fn paused(client: &Client) -> Vec<String> {
    let paused =
        client.timers().list(TimerFilter::default(), TIMERS_EXAMINED_MAX).await.map(|all| {
            let paused = all.iter().filter(|timer| timer.state == TimerState::Paused);
            paused.map(|timer| timer.name().to_string()).collect::<Vec<String>>()
        });
    let consumers = client.admin().paused_consumers().await;
    let consumers = consumers.map(|all| all.into_iter().map(|it| it.name).collect::<Vec<String>>());
    paused_line("timers", paused).into_iter().chain(paused_line("consumers", consumers)).collect()
}

fn paused_line(kind: &str, found: Result<Vec<String>, Error>) -> Option<String> {
    let mut paused = match found {
        Ok(paused) if paused.is_empty() => return None,
        Ok(paused) => paused,
        // All other checks need only the `observe` permission.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return None,
        Err(error) => return Some(format!("cannot list paused {kind}: {error}")),
    };
    if paused.len() > NAMES_MAX {
        let more = paused.split_off(NAMES_MAX).len();
        paused.push(format!("{more} more"));
    }
    Some(format!("paused {kind}: {}; resume them with `aspen cluster unpause`", paused.join(", ")))
}

/// Returns advice if the state that a node must keep in memory does not fit its budget.
pub(super) fn large_state(node: &NodeMetrics) -> Option<String> {
    let MemoryUse { budget, state, .. } = node.memory;
    if state <= budget / 100 * STATE_MEMORY_PERCENT_MAX {
        return None;
    }
    Some(format!(
        "{} needs {} MiB of its memory budget of {} MiB for leases, TTLs, sessions and locks, \
         which it cannot evict: raise `--memory`, add nodes, or see `aspen auth holdings`",
        node.node,
        state >> 20,
        budget >> 20
    ))
}

pub(super) fn few_nodes(checkup: &Checkup<'_>) -> Vec<String> {
    match checkup.diagnosis.info.placement.nodes.len() {
        1 => vec!["a single node has no redundancy: add two more nodes".into()],
        2 => vec!["a two-node cluster loses quorum if either node fails: add a third node".into()],
        _ => vec![],
    }
}

pub(super) fn versions(nodes: &[NodeMetrics]) -> Option<String> {
    let versions: BTreeSet<&str> = nodes.iter().map(|node| &*node.version).collect();
    let has = |node: &NodeMetrics| format!("{} runs {}", node.node, node.version);
    let all: Vec<String> = nodes.iter().map(has).collect();
    (versions.len() > 1)
        .then(|| format!("nodes are running different versions: {}", all.join(", ")))
}

/// Returns advice about clients that have unrestricted access or are about to expire.
fn principals(epoch: u64, list: &AccessList, now: Timestamp) -> Vec<String> {
    if epoch == 0 {
        return vec!["access control is disabled: see `aspen auth --help`".into()];
    }
    let expires_soon =
        |until: Timestamp| until > now && until.get() - now.get() < EXPIRY_WARNING_MS;
    // An invitation's expiry does not affect the node that joined with it.
    let is_invitation = |held: &Principal| {
        held.roles
            .iter()
            .filter_map(|role| list.roles.get(role))
            .flatten()
            .all(|it| matches!(it, Permission::Join(_)))
    };
    let ending = list.principals.iter().filter_map(|(name, held)| {
        let until = held.until.filter(|until| expires_soon(*until) && !is_invitation(held))?;
        let remedy = format!("`aspen auth change {name} --expires 30d`");
        Some(format!("{name} expires at {}: extend it with {remedy}", time(until)))
    });
    ending.collect()
}

/// Returns a notice if any shard uses an outdated function profile. Normally all shards use the
/// latest profile.
pub fn old_profiles(profiles: &Profiles) -> Option<String> {
    let Profiles { present, newest, .. } = profiles;
    let newest = newest.filter(|newest| present.iter().any(|profile| profile < newest));
    let present: Vec<String> = present.iter().map(ToString::to_string).collect();
    let present = present.join(" and ");
    Some(format!(
        "the cluster uses {present}, but all nodes support {}: run `aspen cluster upgrade`",
        newest?
    ))
}

/// Formats a timestamp as RFC 3339, in whole seconds.
fn time(time: Timestamp) -> String {
    exact_time(Timestamp::new(time.get() / 1000 * 1000)).replace(".000Z", "Z")
}

#[cfg(test)]
mod tests {
    use aspen_core::access::AccessChange;
    use aspen_core::ids::{Caller, Name};

    use super::*;

    #[test]
    fn principals_expiring_within_a_week_are_reported() {
        let now = Timestamp::new(1_000_000);
        let admin = Caller::new([1; 32]);
        let mut list = AccessList::bootstrap([admin]);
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
        let reported = principals(1, &list, now);
        assert!(reported.len() == 1 && reported[0].starts_with("soon expires at"), "{reported:?}");
        assert!(principals(1, &list, Timestamp::new(now.get() + 9 * DAY_MS)).is_empty());
        assert_eq!(principals(0, &AccessList::default(), now).len(), 1);
    }

    #[test]
    fn state_that_crowds_the_memory_budget_is_reported() {
        let advice = |state_mib: u64| {
            let state = state_mib << 20;
            let memory = MemoryUse { budget: 400 << 20, state, ..MemoryUse::default() };
            large_state(&NodeMetrics { memory, ..NodeMetrics::default() })
        };
        assert_eq!(advice(200), None);
        assert!(advice(201).unwrap().contains("needs 201 MiB of its memory budget of 400 MiB"));
    }

    #[test]
    fn long_list_of_paused_timers_is_truncated() {
        let line =
            |count: u32| paused_line("timers", Ok((0..count).map(|n| n.to_string()).collect()));
        assert_eq!(line(0), None);
        assert!(
            line(7)
                .unwrap()
                .contains(": 0, 1, 2, 3, 4, 2 more; resume them with `aspen cluster unpause`")
        );
    }
}
