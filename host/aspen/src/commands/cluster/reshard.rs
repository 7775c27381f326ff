//! `aspen cluster reshard`: changes the number of shards of a running cluster.
//!
//! The cluster runs the job, and the command only follows it. Ctrl-C therefore stops only the wait.

use std::time::{Duration, Instant};

use aspen_client::{Client, ErrorKind, ReshardPlan, ReshardProgress, ReshardSpace};
use aspen_core::limits::SHARDS_MAX;
use aspen_core::placement::{self, ReshardPhase, ShardRouter};
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::auth::quota::check_key_limit;
use crate::commands::common::serving::interruptible;
use crate::failure::Failure;
use crate::print::{Table, emit, print_json, print_line, progress_bar, size};

const HELP: &str = "\
The cluster copies the keys that move while it serves requests, pauses briefly to switch to the new
number of shards, and then deletes the old copies. Clients reroute by themselves. The job survives
this command and any failure that the cluster tolerates.

Examples:
  # Show what would move, and the disk space needed
  aspen cluster reshard 8 --plan
  # Reshard, and show the progress
  aspen cluster reshard 8
  # Follow the running reshard, or show how the last one ended
  aspen cluster reshard";

const CONTINUES: &str = "\
    the reshard continues in the cluster; follow it with `aspen cluster reshard`, or stop it with \
    `aspen cluster reshard --cancel`";

/// The interval between requests for the job's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between progress lines when there is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// `aspen cluster reshard`
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct Reshard {
    /// The new number of shards (1 to 256) [default: follow the latest reshard]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(SHARDS_MAX)))]
    pub shards: Option<u16>,
    /// Show what would move and the disk space needed, and change nothing. Fails if the reshard
    /// would be refused.
    #[arg(long, requires = "shards", conflicts_with = "no_wait")]
    pub plan: bool,
    /// Cancel the running reshard. This is possible until it switches.
    #[arg(long, conflicts_with_all = ["shards", "plan"])]
    pub cancel: bool,
    /// Print the job's state without waiting for its end.
    #[arg(long)]
    pub no_wait: bool,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Plans, starts, cancels or follows a reshard.
pub async fn run(client: &Client, options: &Reshard) -> Result<(), Failure> {
    let admin = client.admin();
    if let Some(shards) = options.shards {
        warn_of_small_quotas(client, shards).await;
        if options.plan {
            return print_plan(&admin.plan_reshard(shards).await?, options.json);
        }
        let plan = admin.reshard(shards).await?;
        if plan.moving_keys > 0 && !options.json {
            eprintln!("{}", plan_text(&plan));
        }
    } else if options.cancel {
        admin.cancel_reshard().await?;
    }
    let latest = admin.reshard_progress().await?;
    let is_wanted = |it: &ReshardProgress| {
        options.shards.is_none_or(|shards| shards == it.job.change.to.shards())
    };
    let Some(mut progress) = latest.filter(is_wanted) else {
        let shards = admin.cluster().await?.shards;
        let text = format!("the cluster has {}; no reshard is running", shards_text(shards));
        return emit(options.json, &text, &json!({ "shards": shards, "reshard": null }));
    };
    let was_running = progress.job.is_running();
    if !options.no_wait {
        let interrupted = format!("interrupted; {CONTINUES}");
        progress = interruptible(follow(client, progress), &interrupted).await??;
    }
    let job = &progress.job;
    let is_awaited = !options.cancel && (was_running || options.shards.is_some());
    let mut json = job_json(job);
    if job.is_running() {
        json["scanned_keys"] = progress.scanned.into();
        json["total_keys"] = progress.keys.into();
    }
    let shards = if job.has_switched() { job.change.to } else { job.change.from }.shards();
    let json = json!({ "shards": shards, "reshard": json });
    if is_awaited && matches!(job.phase, ReshardPhase::Canceling | ReshardPhase::Canceled) {
        if options.json {
            print_json(&json)?;
        }
        return Err(Failure::new(ErrorKind::FailedPrecondition, job));
    }
    emit(options.json, &progress_text(&progress), &json)
}

/// Names the quotas whose share on some shard would be zero.
async fn warn_of_small_quotas(client: &Client, shards: u16) {
    // The plan reports these errors.
    let (Ok(router), Ok(quotas)) = (ShardRouter::new(shards), client.admin().quotas().await) else {
        return;
    };
    for quota in quotas {
        if let Err(problem) = check_key_limit(&quota.prefix, quota.limit.keys, &router) {
            eprintln!("aspen: warning: quota {problem}");
        }
    }
}

/// Shows the job's progress until it ends.
async fn follow(client: &Client, mut last: ReshardProgress) -> Result<ReshardProgress, Failure> {
    let bar = progress_bar("{spinner} {msg}");
    let mut logged = (None, Instant::now());
    while last.job.is_running() {
        let state = Some((last.job.phase, last.job.problem.clone()));
        if bar.is_hidden() && (state != logged.0 || logged.1.elapsed() > LOG_INTERVAL) {
            logged = (state, Instant::now());
            eprintln!("{}", progress_text(&last));
        }
        bar.set_message(progress_text(&last));
        tokio_real::time::sleep(POLL_INTERVAL).await;
        match client.admin().reshard_progress().await {
            Ok(Some(progress)) if progress.job.change == last.job.change => last = progress,
            // Another job has already begun, and has recorded how this one ended.
            Ok(_) => {
                let has_switched =
                    client.layouts().iter().any(|it| it.router == last.job.change.to);
                last.job.phase =
                    if has_switched { ReshardPhase::Done } else { ReshardPhase::Canceled };
            }
            Err(error) if error.kind() == ErrorKind::Unavailable => {
                bar.suspend(|| eprintln!("aspen: warning: {error}; still waiting"));
            }
            Err(error) => return Err(Failure::new(error.kind(), format!("{error}; {CONTINUES}"))),
        }
    }
    bar.finish_and_clear();
    Ok(last)
}

fn progress_text(ReshardProgress { job, scanned, keys, .. }: &ReshardProgress) -> String {
    match (scanned * 100).checked_div(*keys) {
        Some(percent) if job.problem.is_none() => format!("{job}: {percent}% of about {keys} keys"),
        _ => job.to_string(),
    }
}

/// Returns the JSON of a job.
pub fn job_json(job: &placement::Reshard) -> Json {
    let phase = match job.phase {
        ReshardPhase::Copying => "copying",
        ReshardPhase::Switched => "switched",
        ReshardPhase::Done => "done",
        ReshardPhase::Canceling => "canceling",
        ReshardPhase::Canceled => "canceled",
    };
    json!({
        "from": job.change.from.shards(), "to": job.change.to.shards(), "phase": phase,
        "problem": job.problem,
    })
}

fn print_plan(plan: &ReshardPlan, as_json: bool) -> Result<(), Failure> {
    let ReshardPlan { from, to, keys, moving_keys, moving_bytes, nodes, problems, .. } = plan;
    if as_json {
        let node = |it: &ReshardSpace| {
            json!({
                "node": it.node.get(), "needed_bytes": it.needed, "available_bytes": it.available,
            })
        };
        print_json(&json!({
            "from": from, "to": to, "keys": keys, "moving_keys": moving_keys,
            "moving_bytes": moving_bytes, "nodes": Vec::from_iter(nodes.iter().map(node)),
            "problems": problems,
        }))?;
    } else if nodes.is_empty() {
        print_line(&format!("the cluster has, or is changing to, {}", shards_text(*to)))?;
    } else {
        print_line(&plan_text(plan))?;
        let mut table = Table::new("node, >needs, >available");
        for ReshardSpace { node, needed, available } in nodes {
            table.row(&[node, &size(*needed), &available.map_or("unknown".into(), size)]);
        }
        table.print()?;
    }
    if problems.is_empty() {
        return Ok(());
    }
    let message = format!("cannot reshard: {}", problems.join("; "));
    Err(Failure::new(ErrorKind::FailedPrecondition, message))
}

fn plan_text(plan: &ReshardPlan) -> String {
    let ReshardPlan { from, to, keys, moving_keys, moving_bytes, .. } = *plan;
    let to = shards_text(to);
    let bytes = size(moving_bytes);
    format!(
        "from {from} to {to}: about {moving_keys} of {keys} keys move (up to {bytes} per replica)"
    )
}

fn shards_text(shards: u16) -> String {
    format!("{shards} {}", if shards == 1 { "shard" } else { "shards" })
}
