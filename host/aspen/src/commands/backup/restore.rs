//! `aspen backup restore` and `aspen cluster unpause`: create a cluster from a backup, and resume
//! its timers and consumers.

use std::path::PathBuf;

use aspen_client::{Client, PausedConsumer, Timestamp};
use aspen_core::access::{Permission, Policy, PrincipalPolicy};
use aspen_core::limits::REPLICATION_FACTOR_DEFAULT;
use aspen_node::ShardedRaftNode;
use clap::Args;
use serde_json::json;

use crate::commands::auth::quota::warn_of_unfit_quotas;
use crate::commands::backup::{BACKUP_HELP, secret_keys};
use crate::commands::common::backup_bar::Bar;
use crate::commands::common::full_disk::unless_disk_fails;
use crate::commands::common::serving::{compile_in_subprocess, interruptible, keep_files_private};
use crate::commands::common::values::{now, past};
use crate::failure::Failure;
use crate::print::{bytes_json, emit};
use aspen_backup::{Files, Restorable, Restored};
use aspen_server::join::init_filled;

const UNPAUSE_HELP: &str = "\
A restored cluster has an empty change log, so a consumer that was lagging at backup time has
missed changes. This command lists the affected keys and leaves such consumers paused.
Deleted keys cannot be listed.

Examples:
  # Resume all timers, and the consumers that missed no changes
  aspen cluster unpause
  # Resume everything and save the missed keys for manual processing
  aspen cluster unpause --skip --json > missed";

const INTERRUPTED: &str =
    "interrupted: the restore is incomplete; run the same command to start over";

/// `aspen backup restore`
#[derive(Debug, Args)]
#[command(after_help = BACKUP_HELP)]
pub struct Restore {
    /// The backup directory.
    pub directory: PathBuf,
    /// The directory of the new cluster's first node. Other nodes join with `aspen node --join`.
    #[arg(long)]
    pub data: PathBuf,
    /// Restore a continuous backup to this point in time: 5m (ago) or 2030-01-31T08:00:00Z
    /// [default: the latest]
    #[arg(long, value_name = "TIME", value_parser = past)]
    pub to: Option<u64>,
    /// Secret key file for an encrypted backup.
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Number of shards in the new cluster (1 to 256). Changing it gives all keys new revisions
    /// [default: unchanged]
    #[arg(long)]
    pub shards: Option<u16>,
    /// Replicas per shard (1, 3 or 5), limited by the node count.
    #[arg(long, default_value_t = REPLICATION_FACTOR_DEFAULT)]
    pub replicas: u8,
    /// Pause timers until `aspen cluster unpause`; use this when testing a backup. Consumers are
    /// always paused. Timers are also always paused if the original cluster had access control
    /// enabled.
    #[arg(long)]
    pub paused: bool,
    /// Print the backup's timestamp, key count and size as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen cluster unpause`
#[derive(Debug, Args)]
#[command(after_help = UNPAUSE_HELP)]
pub struct Unpause {
    /// Resume consumers even if they missed changes.
    #[arg(long)]
    pub skip: bool,
    /// Print a line of JSON for the timers, and for each consumer and missed key.
    #[arg(long)]
    pub json: bool,
}

/// Creates a new cluster from a backup.
pub async fn run(options: &Restore) -> Result<(), Failure> {
    keep_files_private();
    compile_in_subprocess();
    let Restore { directory, data, to, key_file, shards, replicas, paused, json } = options;
    let files = Files::new(directory, secret_keys(key_file.as_deref())?);
    let restore_point = Restorable::find(&files, to.map(Timestamp::new))?;
    let bar = Bar::new("restored");
    let time = restore_point.time();
    let before = restore_point.shards();
    let spans_reshard = restore_point.spans_reshard();
    let policy = restore_point.policy().clone();
    // The old cluster may have revoked the permissions of a timer's creator, which the new
    // cluster cannot detect.
    let paused = *paused || !policy.roles.is_empty();
    let fill = async |node: &ShardedRaftNode| {
        let components = restore_point.components();
        if components > 0 && !json {
            eprintln!("compiling {components} components; large ones can take a minute each");
        }
        let work = async {
            restore_point.restore(node, paused, |size| bar.add(size)).await.map_err(Failure::from)
        };
        let restored = unless_disk_fails(node, work).await?;
        let client = node.client().await?;
        if shards.is_some() {
            warn_of_unfit_quotas(&client).await?;
        }
        Ok::<_, Failure>((restored, client.tables().jobs().await?))
    };
    let filled = init_filled(data, shards.unwrap_or(before), *replicas, fill);
    let (Restored { hash, differences, .. }, jobs) = interruptible(filled, INTERRUPTED).await??;
    bar.end("restored", *json, bar.done(), Some(hash), &[(time, time)], &differences)?;
    for job in jobs.iter().filter(|job| job.is_running()) {
        if job.is_undecided() && job.principal.as_ref().is_some_and(|name| name.as_str() != "root")
        {
            eprintln!(
                "{job} is undone when the cluster starts, because its principal is not restored"
            );
            continue;
        }
        eprintln!(
            "{job} continues when the cluster starts; to avoid it, restore to a time before {}",
            crate::print::exact_time(job.started)
        );
    }
    if shards.is_some_and(|shards| shards != before) {
        eprintln!(
            "the backup's shard count is {before}; resharding changed the revisions, lease IDs and \
             records hash"
        );
    } else if spans_reshard {
        eprintln!(
            "the cluster was resharded after the full backup, so the revisions, lease IDs and \
             records hash have changed"
        );
    }
    if has_restricted_root(&policy) {
        eprintln!(
            "aspen: warning: `root` was removed or restricted in the old cluster, but is an \
             administrator in the new one; before you unpause, cancel any unwanted timers that \
             have `root` or no principal as their author"
        );
    }
    if !json {
        eprintln!("start the cluster: aspen node --data {}", data.display());
        print_credentials(&policy);
        if paused {
            eprintln!(
                "if the backup has timers or consumers, they are paused: review `aspen function \
                 timer list`, and then run `aspen cluster unpause`"
            );
        } else {
            eprintln!("if the backup has consumers, they wait for `aspen cluster unpause`");
        }
    }
    Ok(())
}

/// Returns true if the policy gives `root` less access than the new cluster's first ticket has.
fn has_restricted_root(policy: &Policy) -> bool {
    let root = policy.principals.iter().find(|(name, _)| name.as_str() == "root");
    let is_unrestricted = root.is_some_and(|(_, PrincipalPolicy { roles, until, budget })| {
        let mut permissions = roles.iter().filter_map(|role| policy.roles.get(role)).flatten();
        until.is_none() && budget.is_none() && permissions.any(|it| *it == Permission::Admin)
    });
    !policy.roles.is_empty() && !is_unrestricted
}

/// Prints the commands that reissue each principal's credentials with its original limits.
fn print_credentials(policy: &Policy) {
    if policy.principals.is_empty() {
        return eprintln!("access control is disabled: the new ticket has full access");
    }
    eprintln!(
        "the access policy was restored; the new ticket belongs to the administrator `root`, \
         and other principals need new credentials"
    );
    let now = now().get() / 1_000;
    for (name, PrincipalPolicy { roles, until, budget }) in &policy.principals {
        let left = until.map(|until| (until.get() / 1_000).saturating_sub(now));
        if left == Some(0) {
            eprintln!("  # {name} has expired");
        } else if name.as_str() != "root" {
            let mut options: Vec<_> = roles.iter().map(|role| format!("--role {role}")).collect();
            options.extend(budget.map(|units| format!("--budget {units}")));
            options.extend(left.map(|seconds| format!("--expires {seconds}s")));
            eprintln!("  aspen auth add {name} {}", options.join(" "));
        }
    }
}

/// Resumes timers and consumers.
pub async fn unpause(client: &Client, options: &Unpause) -> Result<(), Failure> {
    let continues = |kind: &str, name: &str| {
        emit(
            options.json,
            &format!("{kind} {name} resumed"),
            &json!({ kind: name, "paused": false }),
        )
    };
    let had_timers = client.timers().unpause().await?;
    if had_timers {
        emit(options.json, "timers resumed", &json!({ "timers": "all", "paused": false }))?;
    }
    let consumers = client.admin().paused_consumers().await?;
    let mut left = vec![];
    if !had_timers && consumers.is_empty() {
        eprintln!("aspen: nothing is paused: any timers and consumers are running");
    }
    for consumer in consumers {
        if print_missed(client, &consumer, options.json).await? && !options.skip {
            left.push(consumer.name);
            continue;
        }
        consumer.unpause(client).await?;
        continues("consumer", &consumer.name)?;
        eprintln!(
            "aspen: warning: {} will not be notified of keys that were removed between its last \
             commit and the backup",
            consumer.name
        );
    }
    let message = format!(
        "still paused: {}; process the missed keys, then run `aspen cluster unpause --skip`",
        left.join(", ")
    );
    if left.is_empty() { Ok(()) } else { Err(Failure::other(message)) }
}

/// Prints the keys whose changes a consumer missed. Returns true if there are any.
async fn print_missed(
    client: &Client,
    consumer: &PausedConsumer,
    as_json: bool,
) -> Result<bool, Failure> {
    let name = &consumer.name;
    let mut printed = Ok(false);
    let missed = consumer.missed(client, |key| {
        if printed.is_ok() {
            let json = json!({ "consumer": name, "missed": bytes_json(key.as_bytes()) });
            printed =
                emit(as_json, &format!("consumer {name} may have missed a change to {key}"), &json)
                    .map(|()| true);
        }
    });
    missed.await?;
    printed
}
