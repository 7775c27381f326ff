//! Change log commands: watch, versions, retention.

use std::pin::pin;
use std::time::Duration;

use aspen_client::{
    Cause, Change, ChangeBatch, ChangeLogStatus, ChangeSet, Client, Error, ErrorKind, Image, Key,
    KeyRange, LeaseId, OrderedWatch, ReadAt, Retention, WatchFrom, WatchOptions, WatchToken,
};
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::serving::{exit_on_signal_if_blocked, stop_signal};
use crate::commands::common::values::{at, bytes, duration, key, millis, prefix};
use crate::failure::Failure;
use crate::print::{
    bytes_json, exact_time, output_closed, print_json, print_line, size, time, try_print, vals,
};
use crate::rows::Rows;
use crate::txn_print::print_ms;

const WATCH_HELP: &str = "\
Examples:
  # Stream new changes under a prefix
  aspen watch order/
  # Start ten minutes ago and include previous values
  aspen watch order/ --from 10m --before
  # Stream all changes in time order, with watermarks
  aspen watch --cuts --json";

/// `aspen watch`
#[derive(Debug, Args)]
#[command(after_help = WATCH_HELP)]
pub struct Watch {
    /// Watch only keys with this prefix. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(allow_negative_numbers = true, value_parser = prefix)]
    pub prefix: Option<KeyRange>,
    /// Where to start: `start` (the oldest retained change), 10m (ago), 2030-01-31T08:00:00Z, r42
    /// (after revision 42; single shard only), or a resume token, which includes its prefix
    /// [default: now].
    #[arg(long, value_name = "POSITION", value_parser = start_position)]
    pub from: Option<WatchFrom>,
    /// Also print the previous value of each changed key.
    #[arg(long, visible_alias = "prev")]
    pub before: bool,
    /// Omit the values.
    #[arg(long)]
    pub keys_only: bool,
    /// Exit after this many commits.
    #[arg(long, value_name = "NUMBER")]
    pub commits: Option<u64>,
    /// Print commits from all shards in time order, with a watermark after each batch. A copy of
    /// the data built from these commits is consistent at each watermark. To resume, repeat the
    /// prefix and pass the last watermark's time to --from.
    #[arg(long, conflicts_with = "commits")]
    pub cuts: bool,
    /// Print one JSON object per commit, including what caused it. `next` is a resume token for
    /// --from; it is also printed on exit and after each idle minute. With --cuts, only watermarks
    /// have `next`, which is their time.
    #[arg(long)]
    pub json: bool,
}

const VERSIONS_HELP: &str = "\
Examples:
  aspen data versions order/7";

/// `aspen data versions`
#[derive(Debug, Args)]
#[command(after_help = VERSIONS_HELP)]
pub struct Versions {
    /// The key. Use \x00 for an arbitrary byte and \\ for a backslash.
    #[arg(allow_negative_numbers = true, value_parser = key)]
    pub key: Key,
    /// Print one JSON object per change, including the previous record.
    #[arg(long)]
    pub json: bool,
}

const RETAIN_HELP: &str = "\
Examples:
  # Show the settings and usage for each shard
  aspen cluster retention
  # Retain six hours of changes, up to 1 GiB per shard
  aspen cluster retention --time 6h --size 1GiB";

/// `aspen cluster retention`
#[derive(Debug, Args)]
#[command(after_help = RETAIN_HELP)]
pub struct Retain {
    /// Retain changes for this long: 30m, 2h, 7d; 0 retains none.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub time: Option<Duration>,
    /// Maximum change log size per shard: 64MiB, 1GiB.
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    pub size: Option<u64>,
    /// Print one JSON object per shard.
    #[arg(long)]
    pub json: bool,
}

fn start_position(text: &str) -> Result<WatchFrom, String> {
    if text == "start" {
        return Ok(WatchFrom::Start);
    }
    if text.starts_with("watch") {
        let token = text.parse::<WatchToken>();
        return token.map(WatchFrom::Token).map_err(|error| error.to_string());
    }
    Ok(
        match at(text)
            .map_err(|error| format!("{error}; `start` and resume tokens are also accepted"))?
        {
            ReadAt::Time(time) => WatchFrom::Time(time),
            ReadAt::Revision(revision) => WatchFrom::Revision(revision),
            _ => WatchFrom::Now,
        },
    )
}

/// Idle time after which the JSON output reports the current watch position. The position of the
/// last change may eventually be too old to resume from.
const IDLE: Duration = Duration::from_secs(60);

/// Prints commits until Ctrl-C or `timeout`, then prints the resume token.
pub async fn watch(
    client: &Client,
    options: &Watch,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let Watch { before, keys_only, json, .. } = *options;
    let from = options.from.clone().unwrap_or_default();
    if let (WatchFrom::Token(_), Some(_)) = (&from, &options.prefix) {
        return Err(Failure::usage("a prefix cannot be combined with a resume token"));
    }
    let range = options.prefix.clone().unwrap_or_else(KeyRange::all);
    let wanted = WatchOptions::default().from(from).before(before).keys_only(keys_only);
    exit_on_signal_if_blocked();
    let end = || tokio_real::time::timeout(timeout.unwrap_or(Duration::MAX), stop_signal());
    if options.cuts {
        let cuts = client.watch_ordered(range, wanted).await?;
        return tokio_real::select! {
            printed = watch_cuts(client, cuts, options) => printed,
            _ = end() => Ok(()),
            () = output_closed() => Ok(()),
        };
    }
    let mut watch = client.watch(range, wanted).await?;
    let mut end = pin!(end());
    let mut closed = pin!(output_closed());
    let mut left = options.commits.unwrap_or(u64::MAX);
    let rows = &mut Rows::default();
    while left > 0 {
        let next = tokio_real::select! {
            next = watch.recv() => next,
            () = tokio_real::time::sleep(IDLE), if json => {
                print_json(&json!({ "next": watch.token().to_string() }))?;
                continue;
            }
            _ = &mut end => break,
            () = &mut closed => return Ok(()),
        };
        let Some(set) = unless_unavailable(next)? else { continue };
        rows.prepare_changes(client, std::slice::from_ref(&set)).await;
        let text = if json {
            let mut line = set_json(rows, &set, before);
            line["next"] = json!(watch.token().to_string());
            format!("{line}\n")
        } else {
            set_text(rows, &set, keys_only)
        };
        if !try_print(text.as_bytes())? {
            return Ok(());
        }
        left -= 1;
    }
    let token = watch.token().to_string();
    if json {
        print_json(&json!({ "next": token }))?
    } else {
        eprintln!("(to resume, use --from {token})")
    }
    Ok(())
}

/// Reports an outage and returns `None`, so that the caller retries.
fn unless_unavailable<T>(received: Result<T, Error>) -> Result<Option<T>, Error> {
    match received {
        Err(error) if error.kind() == ErrorKind::Unavailable => {
            eprintln!("aspen: {error}; retrying");
            Ok(None)
        }
        received => received.map(Some),
    }
}

/// Prints commits in time order with watermarks, until the output is closed.
async fn watch_cuts(
    client: &Client,
    mut cuts: OrderedWatch,
    options: &Watch,
) -> Result<(), Failure> {
    let rows = &mut Rows::default();

    loop {
        let Some(ChangeBatch { time, sets }) = unless_unavailable(cuts.recv().await)? else {
            continue;
        };
        rows.prepare_changes(client, &sets).await;
        let text = |set: &ChangeSet| {
            if options.json {
                format!("{}\n", set_json(rows, set, options.before))
            } else {
                set_text(rows, set, options.keys_only)
            }
        };
        let mut text: String = sets.iter().map(text).collect();
        text += &if options.json {
            format!("{}\n", json!({ "up_to": exact_time(time), "next": exact_time(time) }))
        } else {
            format!("{} watermark\n", exact_time(time))
        };
        if !try_print(text.as_bytes())? {
            return Ok(());
        }
    }
}

/// Prints a key's retained changes.
pub async fn versions(client: &Client, options: &Versions) -> Result<(), Failure> {
    let Versions { key, json } = options;
    let mut versions = client.versions(key.as_bytes())?;
    let rows = &mut Rows::default();
    let mut has_printed = false;
    while let Some(sets) = versions.next_page().await? {
        has_printed = true;
        rows.prepare_changes(client, &sets).await;
        let text = |set| {
            if *json {
                format!("{}\n", set_json(rows, set, true))
            } else {
                versions_text(rows, set)
            }
        };
        if !try_print(sets.iter().map(text).collect::<String>().as_bytes())? {
            return Ok(());
        }
    }
    if !has_printed {
        if client.get(key.as_bytes()).await?.is_none() {
            return Err(Failure::not_found(format!("{key}: not found")));
        }
        eprintln!("(the key exists, but its history is no longer retained)");
    }
    Ok(())
}

/// Shows the retention settings and how much history the change logs hold, or updates the settings.
pub async fn retention(client: &Client, options: &Retain) -> Result<(), Failure> {
    let logs = client.admin().change_logs().await?;
    let present = logs.first().map_or_else(Retention::default, |(_, log)| log.retention);
    let logs = match (options.time, options.size) {
        (None, None) => logs,
        (time, size) => {
            let ms = time.map(millis);
            // Setting either limit enables the change log, so if the other limit is 0, reset it to
            // its default.
            let or_default = |present, usual| if present == 0 { usual } else { present };
            let usual = Retention::default();
            let ms = ms.unwrap_or_else(|| or_default(present.ms, usual.ms));
            let bytes = size.unwrap_or_else(|| or_default(present.bytes, usual.bytes));
            client.admin().set_retention(Retention { ms, bytes }).await?;
            client.admin().change_logs().await?
        }
    };
    for (shard, log) in &logs {
        let ChangeLogStatus { retention, horizon, horizon_time, bytes, .. } = *log;
        if options.json {
            print_json(&json!({
                "shard": shard.get(), "retention_ms": retention.ms,
                "retention_bytes": retention.bytes,
                "horizon": horizon.get(), "horizon_ms": horizon_time.get(), "bytes": bytes,
            }))?;
            continue;
        }
        let kept = if retention.is_on() {
            format!(
                "retention {}, limit {}: {} retained since {}",
                print_ms(retention.ms),
                size(retention.bytes),
                size(bytes),
                if horizon.get() == 0 { "cluster creation".into() } else { time(horizon_time) },
            )
        } else {
            "change log disabled".into()
        };
        print_line(&format!("{shard}  {kept}"))?;
    }
    if logs.iter().any(|(_, log)| log.bytes > log.retention.bytes) {
        eprintln!("aspen: note: reshards and tenants with a budget keep changes beyond the limit");
    }
    if logs.iter().any(|(_, log)| log.bytes_max() < log.retention.bytes) {
        eprintln!("aspen: note: the space alarm keeps a change log from growing to its limit");
    }
    Ok(())
}

fn set_text(rows: &Rows, set: &ChangeSet, keys_only: bool) -> String {
    let begin = format!("{} {} {}", exact_time(set.time), set.shard, set.revision);
    let value = |key: &Key, image: Option<&Image>| match image.and_then(|it| it.value.as_ref()) {
        Some(value) if !keys_only => format!("\t{}", rows.value_text(key, value)),
        _ => String::new(),
    };
    let line = |Change { key, before, after, .. }: &Change| {
        let was =
            before.as_ref().map(|it| format!(" (was{})", value(key, Some(it)).replace('\t', " ")));
        let what = match after {
            Some(Image { value: None, .. }) if !keys_only => "renew",
            Some(_) => "put",
            None => "delete",
        };
        format!("{begin} {what} {key}{}{}\n", value(key, after.as_ref()), was.unwrap_or_default())
    };
    set.changes.iter().map(line).collect()
}

fn versions_text(rows: &Rows, set: &ChangeSet) -> String {
    let begin = format!("{} {} {}", exact_time(set.time), set.shard, set.revision);
    let cause = cause_text(&set.cause);
    let line = |change| format!("{begin} {}, by {cause}\n", version_text(rows, change));
    set.changes.iter().map(line).collect()
}

fn version_text(rows: &Rows, change: &Change) -> String {
    match &change.after {
        None => "removed".into(),
        Some(Image { value: Some(value), version, .. }) => {
            format!("version {}: {}", version.get(), rows.value_text(&change.key, value))
        }
        Some(Image { version, lease, .. }) if *lease == LeaseId::NONE => {
            format!("version {}: value unchanged, TTL removed", version.get())
        }
        Some(Image { version, .. }) => {
            format!("version {}: value unchanged, TTL updated", version.get())
        }
    }
}

fn cause_text(cause: &Cause) -> String {
    match cause {
        Cause::Transaction { caller } => format!("client {}", &caller.to_string()[..8]),
        Cause::Call { caller, function, .. }
        | Cause::CallWithArguments { caller, function, .. } => {
            format!("client {}, which called {function}", &caller.to_string()[..8])
        }
        Cause::Timer { name, function, .. } => {
            format!("timer {name}, which calls {function}")
        }
        Cause::Expiry => "TTL expiry".into(),
        Cause::Reshard { .. } => "a reshard".into(),
        Cause::CrossShard { txn, caller, function } => {
            let call = function.as_ref().map(|(_, name)| format!(", which called {name}"));
            let caller = &caller.to_string()[..8];
            format!("cross-shard transaction {txn} of client {caller}{}", call.unwrap_or_default())
        }
    }
}

/// Formats a change set as JSON, including the previous records if requested.
fn set_json(rows: &Rows, set: &ChangeSet, has_before: bool) -> Json {
    let ChangeSet { shard, revision, time, cause, changes } = set;
    let cause = match cause {
        Cause::Transaction { caller } => {
            json!({ "kind": "transaction", "caller": caller.to_string() })
        }
        Cause::Call { caller, component, function } => json!({
            "kind": "call", "caller": caller.to_string(), "component": component.to_string(),
            "function": function,
        }),
        Cause::CallWithArguments { caller, component, function, key, args } => json!({
            "kind": "call", "caller": caller.to_string(), "component": component.to_string(),
            "function": function, "key": bytes_json(key.as_bytes()), "arguments": vals(args),
        }),
        Cause::Timer { name, component, function } => json!({
            "kind": "timer", "name": name.to_string(), "component": component.to_string(),
            "function": function,
        }),
        Cause::Expiry => json!({ "kind": "expiry" }),
        Cause::Reshard { .. } => json!({ "kind": "reshard" }),
        Cause::CrossShard { txn, caller, function } => json!({
            "kind": "cross_shard", "transaction": txn.to_string(), "caller": caller.to_string(),
            "component": function.as_ref().map(|it| it.0.to_string()),
            "function": function.as_ref().map(|it| &it.1),
        }),
    };
    let change = |Change { key, before, after, .. }: &Change| {
        let after = after.as_ref().map(|image| image_json(rows, key, image));
        let mut change = json!({ "key": bytes_json(key.as_bytes()), "after": after });
        if has_before {
            change["before"] = json!(before.as_ref().map(|image| image_json(rows, key, image)));
        }
        change
    };
    json!({
        "shard": shard.get(), "revision": revision.get(), "time_ms": time.get(), "cause": cause,
        "changes": changes.iter().map(change).collect::<Vec<_>>(),
    })
}

fn image_json(rows: &Rows, key: &Key, image: &Image) -> Json {
    let object = json!({
        "value": null, "version": image.version.get(),
        "create_revision": image.create_revision.get(), "mod_revision": image.mod_revision.get(),
        "lease": (image.lease != LeaseId::NONE).then(|| image.lease.to_string()),
    });
    match &image.value {
        Some(value) => rows.with_value(object, key, value),
        None => object,
    }
}
