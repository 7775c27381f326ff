//! `aspen cluster doctor` without a directory: runs all health checks and a backup check,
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

use aspen_backup::{BackupError, Files, check, latest};
use aspen_client::{Client, Timestamp};
use aspen_protocol::NodeMetrics;
use aspen_server::health::{Checkup, round_trip_summary};
use serde_json::json;

use crate::commands::backup::secret_keys;
use crate::commands::cluster::doctor::Doctor;
use crate::commands::cluster::zones;
use crate::commands::common::connect::responses;
use crate::commands::common::schema_progress::job_text;
use crate::commands::common::values::now;
use crate::commands::status::observe;
use crate::failure::Failure;
use crate::print::{exact_time, print_json, print_line};
use crate::txn_print::print_ms;

/// A backup older than this is reported as a problem.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Queries every node and prints problems, then advice.
pub async fn run(client: &Client, options: &Doctor) -> Result<(), Failure> {
    let observation = observe(client).await?;
    let diagnosis = observation.diagnosis();
    let metrics = responses(client.admin().metrics().await)?;
    let metrics: Vec<NodeMetrics> = metrics.into_iter().filter_map(|(_, it)| it.ok()).collect();
    let checkup = Checkup::of(client, &diagnosis, metrics).await?;
    let mut problems = checkup.problems();
    let mut advice = checkup.advice();

    if let Some(directory) = &options.backup {
        let files = Files::new(directory, secret_keys(options.key_file.as_deref())?);
        problems.extend(bad_backup(&files, observation.info.cluster, &mut advice));
    }
    let running = checkup.jobs.iter().filter(|job| job.is_running() && job.failure.is_none());
    advice.extend(running.map(job_text));

    if options.json {
        let zones = zones::losses_json(&diagnosis);
        print_json(&json!({ "problems": problems, "advice": advice, "zones": zones }))?;
    } else {
        if problems.is_empty() {
            print_line(&diagnosis.healthy_summary())?;
        }
        problems.iter().try_for_each(|problem| print_line(problem))?;
        round_trip_summary(&diagnosis.nodes).map_or(Ok(()), |line| print_line(&line))?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_backup_is_reported() {
        let old = |ago: u64| old_backup(now().before(ago), "b");
        assert_eq!(old(60_000), None);
        assert!(old(2 * DAY_MS).unwrap().contains("2d ago"));
    }
}
