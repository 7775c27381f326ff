//! `aspen cluster doctor` without a directory: runs the `aspen status` checks and a backup check,
//! and prints advice.
//!
//! ```text
//! n2 is up to 52000 entries behind on s0 to s3: its disk or its network is slow
//!
//! advice: every ticket may do everything: see `aspen auth --help`
//! ```
//!
//! Guarantees exit code 1 if there is a current problem. Advice about potential problems does not
//! count as a failure.

use std::collections::BTreeSet;

use aspen_client::tables::{Job, TableErrorKind};
use aspen_client::{Client, Error, ErrorKind, Profiles, TimerFilter, TimerState, Timestamp};
use aspen_core::access::{AccessList, Permission, Principal};
use aspen_protocol::NodeMetrics;
use serde_json::json;

use crate::commands::backup::secret_keys;
use crate::commands::capacity;
use crate::commands::connect::responses;
use crate::commands::doctor::Doctor;
use crate::commands::schema_progress::job_text;
use crate::commands::status::{observe, old_profiles};
use crate::commands::timing;
use crate::commands::values::now;
use crate::commands::zones;
use crate::failure::Failure;
use crate::print::{exact_time, print_json, print_line, time};
use crate::txn_print::print_ms;
use aspen_backup::{BackupError, Files, check, latest};

/// Maximum number of paused timers or consumers to list, chosen to fit on about one line.
const NAMES_MAX: usize = 5;

/// Maximum number of timers to read. A restore pauses all of them, so a sample is enough.
const TIMERS_EXAMINED_MAX: usize = 1000;

/// How long a job or a due timer may make no progress: five minutes, as in the alert rules.
const STALLED_MS: u64 = 300_000;

/// A backup older than this is reported as a problem.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Warn about principals that expire within a week.
const EXPIRY_WARNING_MS: u64 = 7 * DAY_MS;

/// How long nodes that have just started get to connect to each other.
const CONNECT_WAIT: std::time::Duration = std::time::Duration::from_secs(3);

/// Queries every node and prints problems, then advice.
pub async fn run(client: &Client, options: &Doctor) -> Result<(), Failure> {
    let observation = observe(client).await?;
    let diagnosis = observation.diagnosis();
    let info = &observation.info;
    let metrics = responses(client.admin().metrics().await)?;
    let metrics: Vec<&NodeMetrics> =
        metrics.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
    let mut problems = diagnosis.problems();
    if !timing::disconnected(&diagnosis.nodes).is_empty() {
        tokio_real::time::sleep(CONNECT_WAIT).await;
        problems.extend(timing::disconnected(&observe(client).await?.diagnosis().nodes));
    }
    let mut advice: Vec<String> = few_nodes(info.placement.nodes.len()).into_iter().collect();
    if let Some(directory) = &options.backup {
        let files = Files::new(directory, secret_keys(options.key_file.as_deref())?);
        problems.extend(bad_backup(&files, info.cluster, &mut advice));
    }
    // These requests would time out if a shard had no leader.
    if diagnosis.without_leader().is_empty() {
        let (epoch, access) = client.admin().access().await?;
        advice.extend(principals(epoch, &access, now()));
        advice.extend(paused(client).await);
        advice.extend(capacity::advice(client, &diagnosis).await);
        let jobs = client.tables().jobs().await?;
        problems.extend(background_problems(&jobs, &metrics, now()));
        problems.extend(outdated_aliases(client).await?);
        advice.extend(
            jobs.iter().filter(|job| job.is_running() && job.failure.is_none()).map(job_text),
        );
    }
    advice.extend(diagnosis.nodes.iter().copied().filter_map(timing::advice));
    advice.extend(zones::advice(&diagnosis));
    advice.extend(versions(&metrics));
    advice.extend(old_profiles(&Profiles::of(&diagnosis.nodes)));
    if options.json {
        let zones = zones::losses_json(&diagnosis);
        print_json(&json!({ "problems": problems, "advice": advice, "zones": zones }))?;
    } else {
        if problems.is_empty() {
            print_line(&diagnosis.healthy_summary())?;
        }
        problems.iter().try_for_each(|problem| print_line(problem))?;
        timing::summary(&diagnosis.nodes).map_or(Ok(()), |line| print_line(&line))?;
        zones::print_losses(&diagnosis)?;
        advice.iter().try_for_each(|line| print_line(&format!("advice: {line}")))?;
    }
    if problems.is_empty() {
        Ok(())
    } else {
        // The problems have already been printed.
        Err(Failure::other(""))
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
fn background_problems(jobs: &[Job], metrics: &[&NodeMetrics], now: Timestamp) -> Vec<String> {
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

/// Reports a problem unless the backup belongs to this cluster and is restorable and recent. For an
/// encrypted backup without its key, this checks only that the files exist and have the expected
/// sizes, and says so in `advice`.
fn bad_backup(files: &Files, cluster: u128, advice: &mut Vec<String>) -> Option<String> {
    let directory = files.directory().display().to_string();
    let checked = match check(files, drop) {
        Err(BackupError::Encrypted { .. }) => {
            advice.push(format!(
                "{directory} is encrypted, so its contents were not checked: specify its secret \
                 key with --key-file"
            ));
            Ok(())
        }
        checked => checked.map(drop),
    };
    match checked.and_then(|()| latest(files)) {
        Err(BackupError::Incomplete { .. }) => Some(format!("{directory} has no complete backup")),
        Err(error) => Some(format!("the backup cannot be restored: {error}")),
        Ok((of, _)) if of != format!("{cluster:032x}") => {
            Some(format!("{directory} is a backup of a different cluster ({of})"))
        }
        Ok((_, newest)) => old_backup(newest, &directory),
    }
}

fn old_backup(newest: Timestamp, directory: &str) -> Option<String> {
    let age = now().get().saturating_sub(newest.get());
    let line = format!(
        "the latest restore point in {directory} is {}, {} ago: is `aspen backup` still running?",
        exact_time(newest),
        print_ms(age / DAY_MS * DAY_MS)
    );
    (age > DAY_MS).then_some(line)
}

fn few_nodes(nodes: usize) -> Option<String> {
    match nodes {
        1 => Some("a single node has no redundancy: add two more nodes".into()),
        2 => Some("a two-node cluster loses quorum if either node fails: add a third node".into()),
        _ => None,
    }
}

fn versions(nodes: &[&NodeMetrics]) -> Option<String> {
    let versions: BTreeSet<&str> = nodes.iter().map(|node| &*node.version).collect();
    let has = |node: &&NodeMetrics| format!("{} runs {}", node.node, node.version);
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

    #[test]
    fn stale_backup_is_reported() {
        let old = |ago: u64| old_backup(now().before(ago), "b");
        assert_eq!(old(60_000), None);
        assert!(old(2 * DAY_MS).unwrap().contains("2d ago"));
    }
}
