//! `aspen function replay`: replays past calls against another component without side effects.

use std::collections::BTreeSet;

use aspen_client::{
    Client, ComponentHash, DryRunReply, GuestFault, KeyRange, Timestamp, WatchFrom, WatchOptions,
    wave,
};
use aspen_core::change::{Cause, ChangeSet};
use clap::Args;
use futures::stream::{StreamExt, TryStreamExt, iter};
use serde_json::{Value as Json, json};

use crate::commands::common::dry_run::{effects_json, has_same_writes, print_effects};
use crate::commands::common::names;
use crate::commands::common::values::past;
use crate::failure::Failure;
use crate::print::{print_json, print_line, progress_bar, vals};
use crate::rows::Rows;

const DRY_RUN_HELP: &str = "\
Calls are read from the change log, which records calls that wrote data and have at most 256
bytes of arguments. Each is replayed with its original state, caller and timestamp, but with
a new random seed and the caller's current roles. Timers and cross-shard calls are skipped.

Examples:
  # Upload the new version under a separate alias
  aspen upload new.wasm --name bank-next
  # Replay the last ten minutes of calls against it
  aspen function replay bank --component bank-next --since 10m
  # Promote it
  aspen function alias bank bank-next";

/// `aspen function replay`
#[derive(Debug, Args)]
#[command(after_help = DRY_RUN_HELP)]
pub struct DryRun {
    /// The alias whose calls are replayed.
    pub name: String,
    /// The component to test: an alias, or sha256: followed by a hash or hash prefix.
    #[arg(long)]
    pub component: String,
    /// Replay calls since this time: 10m (ago) or 2030-01-31T08:00:00Z [default: all retained
    /// calls]
    #[arg(long, value_name = "TIME", value_parser = past)]
    pub since: Option<u64>,
    /// Replay at most this many recent calls.
    #[arg(long, default_value_t = 1_000)]
    pub limit: usize,
    /// Print the replay summary and the first difference as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Number of calls replayed concurrently.
const CONCURRENCY: usize = 8;

/// A call and its results from both components.
type CallComparison = (ChangeSet, DryRunReply, DryRunReply);

/// The differences between the results of the two components.
#[derive(Default)]
struct Differences {
    calls: u64,
    /// Calls that are not compared, because the component cannot write the tables as they were.
    before_migration: u64,
    results: u64,
    writes: u64,
    fuel: u64,
    fuel_was: u64,
    fuel_now: u64,
    first: Option<CallComparison>,
}

/// Counts of calls in the change log that were skipped, by reason.
#[derive(Default)]
struct Skipped {
    without_arguments: u64,
    timers: u64,
    beyond_limit: u64,
}

/// Replays calls and reports the differences.
pub async fn run(client: &Client, options: &DryRun) -> Result<(), Failure> {
    let component = names::hash_of(client, &options.component).await?;
    let (calls, skipped) = calls(client, options).await?;
    let Skipped { without_arguments, timers, beyond_limit } = skipped;
    let replay_call = |set: ChangeSet| async move {
        let replayed = client.functions().replay(set.shard, set.revision, component).await;
        match replayed {
            Ok((was, now)) => Ok(Some((set, was, now))),
            // A shard cannot run a function on its state from before a reshard.
            Err(_) if client.layouts().iter().any(|layout| layout.revision > set.revision) => {
                Ok(None)
            }
            Err(error) => Err(Failure::from(error)),
        }
    };
    let selected = calls.len() as u64;
    let bar = progress_bar("replayed {pos} of {len} calls, {eta} left");
    bar.set_length(selected);
    let ran = iter(calls).map(replay_call).buffered(CONCURRENCY).inspect(|_| bar.inc(1));
    let add = async |differences: Differences, ran: Option<CallComparison>| match ran {
        Some(ran) => Ok(differences.add(ran)),
        None => Ok(differences),
    };
    let found = ran.try_fold(Differences::default(), add).await?;
    bar.finish_and_clear();
    let Differences { calls, before_migration, results, writes, fuel, fuel_was, fuel_now, first } =
        found;
    let before_reshard = selected - calls - before_migration;
    let rows = &mut Rows::default();
    for reply in first.iter().flat_map(|(_, was, now)| [was, now]) {
        rows.prepare_writes(client, &reply.effects).await;
    }
    if options.json {
        let first = first.map(|(set, was, now)| {
            let shard = set.shard.get();
            let revision = set.revision.get();
            let was = reply_json(rows, &was);
            let now = reply_json(rows, &now);
            json!({
                "shard": shard, "revision": revision, "call": call_text(&set),
                "was": was, "now": now,
            })
        });
        return print_json(&json!({
            "calls": calls, "other_results": results, "other_writes": writes, "other_fuel": fuel,
            "fuel_was": fuel_was, "fuel_now": fuel_now, "without_arguments": without_arguments,
            "timers": timers, "beyond_limit": beyond_limit, "before_reshard": before_reshard,
            "before_migration": before_migration, "first": first,
        }));
    }
    let ratio = fuel_now as f64 / fuel_was.max(1) as f64;
    print_line(&format!(
        "{calls} calls: {results} with a different result, {writes} with different writes, \
         {fuel} with different fuel usage; fuel ratio {ratio:.2}"
    ))?;
    for (count, reason) in [
        (without_arguments, "whose arguments were too large to retain"),
        (timers, "made by timers"),
        (beyond_limit, "beyond --limit"),
        (before_reshard, "from before a reshard"),
        (before_migration, "from before a change of the tables that they write"),
    ] {
        if count > 0 {
            print_line(&format!("skipped {count} calls {reason}"))?;
        }
    }
    let Some((set, was, now)) = first else { return Ok(()) };
    print_line(&format!(
        "\nfirst difference: {} at {} on {}",
        call_text(&set),
        set.revision,
        set.shard
    ))?;
    for (component, reply) in [("original", &was), ("replayed", &now)] {
        print_line(&format!("{component}:"))?;
        print_effects(rows, &reply.effects)?;
        print_line(&format!("result  {}", result(reply)))?;
    }
    Ok(())
}

/// Returns an alias's latest replayable calls in time order, and counts of the skipped ones.
async fn calls(client: &Client, options: &DryRun) -> Result<(Vec<ChangeSet>, Skipped), Failure> {
    let alias = client.functions().history(&options.name).await?;
    let components: BTreeSet<ComponentHash> = alias.components().copied().collect();
    let from = options.since.map_or(WatchFrom::Start, |ms| WatchFrom::Time(Timestamp::new(ms)));
    let watch = WatchOptions::default().from(from).keys_only(true);
    let mut watch = client.watch(KeyRange::all(), watch).await?;
    let mark = client.watermark(KeyRange::all()).await?;
    let mut calls = vec![];
    let mut skipped = Skipped::default();
    while let Some(set) = watch.recv_until(&mark).await? {
        match &set.cause {
            Cause::CallWithArguments { component, .. } if components.contains(component) => {
                calls.push(ChangeSet { changes: vec![], ..set });
            }
            Cause::Call { component, .. } if components.contains(component) => {
                skipped.without_arguments += 1;
            }
            Cause::Timer { component, .. } if components.contains(component) => {
                skipped.timers += 1;
            }
            _ => {}
        }
    }
    calls.sort_by_key(|set| set.time);
    let latest = calls.split_off(calls.len().saturating_sub(options.limit));
    skipped.beyond_limit = calls.len() as u64;
    Ok((latest, skipped))
}

impl Differences {
    fn add(mut self, (set, was, now): CallComparison) -> Differences {
        if let Err(error) = &now.reply
            && error.fault() == Some(&GuestFault::SchemaChanging)
        {
            self.before_migration += 1;
            return self;
        }
        let fuel = |reply: &DryRunReply| reply.reply.as_ref().map_or(0, |reply| reply.fuel.get());
        let other_result = result(&was) != result(&now);
        let other_writes = !has_same_writes(&was.effects, &now.effects);
        self.calls += 1;
        self.results += u64::from(other_result);
        self.writes += u64::from(other_writes);
        self.fuel += u64::from(fuel(&was) != fuel(&now));
        self.fuel_was += fuel(&was);
        self.fuel_now += fuel(&now);
        if (other_result || other_writes) && self.first.is_none() {
            self.first = Some((set, was, now));
        }
        self
    }
}

fn result(reply: &DryRunReply) -> String {
    match &reply.reply {
        Ok(reply) => reply.value.as_ref().map_or("nothing".into(), wave::print),
        Err(error) => error.to_string(),
    }
}

fn reply_json(rows: &Rows, reply: &DryRunReply) -> Json {
    let mut did = effects_json(rows, &reply.effects);
    did["result"] = json!(result(reply));
    did
}

fn call_text(set: &ChangeSet) -> String {
    match &set.cause {
        Cause::CallWithArguments { function, args, .. } => format!("{function}({})", vals(args)),
        _ => String::new(),
    }
}
