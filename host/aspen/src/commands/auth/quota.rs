//! `aspen auth quota`: bounds on the keys and bytes that are stored under a prefix.

use std::time::Duration;

use aspen_client::{Client, Pattern, QuotaLimit, QuotaUsage};
use aspen_core::placement::ShardRouter;
use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;

use crate::commands::common::values::{Limit, bytes, limit};
use crate::failure::Failure;
use crate::print::{emit, print_line, size};

const QUOTA_HELP: &str = "\
Writes that would exceed a quota are rejected; writes that free space are always allowed.
A prefix with a tag, such as `{acme}/*`, is stored on one shard. For any other prefix, the
limit is divided equally among all shards.

Examples:
  # Set a quota; existing keys count toward it
  aspen auth quota '{acme}/*' --keys 100000 --size 1GiB
  # List all quotas and their usage
  aspen auth quota
  # Remove a quota
  aspen auth quota '{acme}/*' --remove";

/// Polling interval while existing keys are being counted.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `aspen auth quota`
#[derive(Debug, Args)]
#[command(after_help = QUOTA_HELP)]
pub struct Quota {
    /// A key prefix followed by `*` [default: list all quotas]
    #[arg(value_parser = prefix)]
    pub prefix: Option<Pattern>,
    /// Maximum number of keys, or `any` for no limit [default: unchanged]
    #[arg(long, requires = "prefix", value_name = "NUMBER")]
    #[arg(value_parser = |text: &str| limit(text, "any", str::parse::<u64>))]
    pub keys: Option<Limit<u64>>,
    /// Maximum size of keys and values, such as 64MiB, or `any` for no limit [default: unchanged]
    #[arg(long, requires = "prefix", value_name = "BYTES")]
    #[arg(value_parser = |text: &str| limit(text, "any", bytes))]
    pub size: Option<Limit<u64>>,
    /// Remove the quota.
    #[arg(long, requires = "prefix", conflicts_with_all = ["keys", "size"])]
    pub remove: bool,
    /// Print a line of JSON for each quota.
    #[arg(long)]
    pub json: bool,
}

fn prefix(text: &str) -> Result<Pattern, String> {
    let pattern = text.parse::<Pattern>().map_err(|error| error.to_string())?;
    let is_prefix = pattern == pattern.to_prefix();
    is_prefix.then_some(pattern).ok_or_else(|| format!("a prefix must end with *: use '{text}*'"))
}

/// Runs `aspen auth quota`.
pub async fn run(client: &Client, options: &Quota) -> Result<(), Failure> {
    let Quota { prefix, keys, size, remove, json } = options;
    let Some(prefix) = prefix else {
        let all = client.admin().quotas().await?;
        if all.is_empty() && !json {
            print_line(
                "no quotas are defined; set one with `aspen auth quota 'PREFIX*' --size 1GiB`",
            )?;
        }
        return all.iter().try_for_each(|quota| show(quota, *json));
    };
    let find = async || {
        Ok::<_, Failure>(client.admin().quotas().await?.into_iter().find(|it| it.prefix == *prefix))
    };
    let unknown = || Failure::not_found(format!("quota {prefix} does not exist"));
    let before = find().await?;
    if keys.is_none() && size.is_none() {
        let quota = before.ok_or_else(unknown)?;
        if !remove {
            return show(&quota, *json);
        }
        client.admin().set_quota(prefix, None).await?;
        return emit(*json, &format!("removed quota {prefix}"), &json!({ "prefix": prefix }));
    }
    let before = before.map(|quota| quota.limit).unwrap_or_default();
    let keys = keys.map_or(before.keys, |it| it.0);
    let bytes = size.map_or(before.bytes, |it| it.0);
    check_key_limit(prefix, keys, &client.router()).map_err(Failure::usage)?;
    client.admin().set_quota(prefix, Some(QuotaLimit { keys, bytes })).await?;
    let bar = ProgressBar::new_spinner();
    loop {
        let quota = find().await?.ok_or_else(unknown)?;
        if quota.is_counted {
            bar.finish_and_clear();
            return show(&quota, *json);
        }
        bar.set_message(format!(
            "{} keys counted; counting continues in the background after Ctrl-C",
            quota.used.keys
        ));
        tokio_real::time::sleep(POLL_INTERVAL).await;
    }
}

/// Fails if a nonzero limit would leave one of the prefix's shards without any keys.
pub fn check_key_limit(
    prefix: &Pattern,
    keys: Option<u64>,
    router: &ShardRouter,
) -> Result<(), String> {
    let shards = router.shards();
    let home = router.range_shard(&prefix.prefix_range());
    if home.is_none() && keys.is_some_and(|keys| (1..shards.into()).contains(&keys)) {
        return Err(format!(
            "{prefix} spans {shards} shards: allow at least one key per shard, or use a {{tag}}"
        ));
    }
    Ok(())
}

/// Names the quotas that do not fit the number of shards of a restored cluster.
pub async fn warn_of_unfit_quotas(client: &Client) -> Result<(), Failure> {
    let mut quotas = client.admin().quotas().await?;
    while quotas.iter().any(|quota| !quota.is_counted) {
        tokio_real::time::sleep(POLL_INTERVAL).await;
        quotas = client.admin().quotas().await?;
    }

    let router = client.router();
    for QuotaUsage { prefix, limit, fullest_percent, .. } in quotas {
        let is_divided = router.range_shard(&prefix.prefix_range()).is_none();
        if let Err(problem) = check_key_limit(&prefix, limit.keys, &router) {
            eprintln!("aspen: warning: quota {problem}");
        } else if is_divided && fullest_percent > 100 {
            eprintln!(
                "aspen: warning: all keys were restored, but a shard has {fullest_percent}% of its \
                 share of quota {prefix} and accepts no more data there, while the others can \
                 still fill theirs: delete keys, or raise the quota with `aspen auth quota \
                 '{prefix}'`"
            );
        }
    }
    Ok(())
}

/// Prints a quota and its usage.
pub fn show(quota: &QuotaUsage, as_json: bool) -> Result<(), Failure> {
    let QuotaUsage { prefix, limit, used, fullest_percent, is_counted } = quota;
    let of = |limit: Option<String>| limit.map(|limit| format!(" of {limit}")).unwrap_or_default();
    let keys = format!("{}{} keys", used.keys, of(limit.keys.map(|keys| keys.to_string())));
    let bytes = size(used.bytes) + &of(limit.bytes.map(size));
    let state = if *is_counted {
        format!("fullest shard {fullest_percent}%")
    } else {
        "still counting".into()
    };
    let json = json!({
        "prefix": prefix, "limit": limit, "used": used, "fullest_percent": fullest_percent,
        "counted": is_counted,
    });
    emit(as_json, &format!("{prefix}  {keys}, {bytes}; {state}"), &json)
}
