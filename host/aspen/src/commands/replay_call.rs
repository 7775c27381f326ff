//! `aspen dry-run`: replays past calls against another component without side effects.

use std::collections::BTreeSet;

use aspen_client::{
    Client, ComponentHash, DryRunReply, KeyRange, Timestamp, WatchFrom, WatchOptions, wave,
};
use aspen_core::change::{Cause, ChangeSet};
use clap::Args;
use futures::stream::{StreamExt, TryStreamExt, iter};
use serde_json::{Value as Json, json};

use crate::commands::dry_run::{did_json, say_did};
use crate::commands::names;
use crate::commands::values::past;
use crate::failure::Failure;
use crate::print::{say, vals};

const DRY_RUN_HELP: &str = "\
Examples:
  aspen upload new.wasm --name bank-next                   beside the component that serves
  aspen dry-run bank --component bank-next --since 10m     what would it have done in the last ten \
    minutes?
  aspen alias bank bank-next                               only then let it serve

The change log has calls that wrote something, with arguments of up to 256 bytes: `aspen \
    retention` shows for how long. Each
runs on the keys as they were before it, by its caller and at its time, with another seed and the \
    roles of now. Runs of
schedules and calls across shards are left out.";

/// `aspen dry-run`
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
    /// Print the counts and the first difference as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Number of calls replayed concurrently.
const CALLS_AT_ONCE: usize = 8;

/// A call and its results from both components.
type CallComparison = (ChangeSet, DryRunReply, DryRunReply);

/// The differences between two components.
#[derive(Default)]
struct Differences {
    calls: u64,
    results: u64,
    writes: u64,
    fuel: u64,
    fuel_was: u64,
    fuel_now: u64,
    first: Option<CallComparison>,
}

/// Counts of calls in the change log that were skipped, by reason.
#[derive(Default)]
struct LeftOut {
    without_arguments: u64,
    scheduled: u64,
    beyond_limit: u64,
}

/// Replays calls and reports the differences.
pub async fn run(client: &Client, options: &DryRun) -> Result<(), Failure> {
    let component = names::hash_of(client, &options.component).await?;
    let (calls, left_out) = calls(client, options).await?;
    let LeftOut { without_arguments, scheduled, beyond_limit } = left_out;
    let replay_call = |set: ChangeSet| async move {
        let (was, now) = client.replay_call(set.shard, set.revision, component).await?;
        Ok::<_, Failure>((set, was, now))
    };
    let ran = iter(calls).map(replay_call).buffered(CALLS_AT_ONCE);
    let add = async |differences: Differences, ran| Ok(differences.add(ran));
    let found = ran.try_fold(Differences::default(), add).await?;
    let Differences { calls, results, writes, fuel, fuel_was, fuel_now, first } = found;
    if options.json {
        let first = first.map(|(set, was, now)| {
            let (shard, revision) = (set.shard.get(), set.revision.get());
            let (was, now) = (reply_json(&was), reply_json(&now));
            json!({ "shard": shard, "revision": revision, "call": call_text(&set), "was": was, "now": now })
        });
        return say(&json!({
            "calls": calls, "other_results": results, "other_writes": writes, "other_fuel": fuel,
            "fuel_was": fuel_was, "fuel_now": fuel_now, "without_arguments": without_arguments,
            "scheduled": scheduled, "beyond_limit": beyond_limit, "first": first,
        })
        .to_string());
    }
    let ratio = fuel_now as f64 / fuel_was.max(1) as f64;
    say(&format!(
        "{calls} calls: {results} with another result, {writes} with other writes, {fuel} with \
         other fuel; {ratio:.2} of the fuel"
    ))?;
    for (count, reason) in [
        (without_arguments, "have larger arguments, which are not kept"),
        (scheduled, "are runs of schedules, whose arguments are not kept"),
        (beyond_limit, "are beyond --limit"),
    ] {
        if count > 0 {
            say(&format!("{count} more calls {reason}"))?;
        }
    }
    let Some((set, was, now)) = first else { return Ok(()) };
    say(&format!("\nfirst: {} at {} of {}", call_text(&set), set.revision, set.shard))?;
    for (component, reply) in [("then", &was), ("now", &now)] {
        say(&format!("{component}:"))?;
        say_did(&reply.did)?;
        say(&format!("result  {}", result(reply)))?;
    }
    Ok(())
}

/// Returns an alias's latest replayable calls in time order, and counts of the skipped ones.
async fn calls(client: &Client, options: &DryRun) -> Result<(Vec<ChangeSet>, LeftOut), Failure> {
    let alias = client.history(&options.name).await?;
    let components: BTreeSet<ComponentHash> = alias.components().copied().collect();
    let from = options.since.map_or(WatchFrom::Start, |ms| WatchFrom::Time(Timestamp::new(ms)));
    let watch = WatchOptions { from, keys_only: true, before: false };
    let mut watch = client.watch(KeyRange::all(), watch).await?;
    let mark = client.mark(KeyRange::all()).await?;
    let (mut calls, mut left_out) = (vec![], LeftOut::default());
    while let Some(set) = watch.next_until(&mark).await? {
        match &set.cause {
            Cause::CallWithArguments { component, .. } if components.contains(component) => {
                calls.push(ChangeSet { changes: vec![], ..set });
            }
            Cause::Call { component, .. } if components.contains(component) => {
                left_out.without_arguments += 1;
            }
            Cause::Schedule { component, .. } if components.contains(component) => {
                left_out.scheduled += 1;
            }
            _ => {}
        }
    }
    calls.sort_by_key(|set| set.time);
    let latest = calls.split_off(calls.len().saturating_sub(options.limit));
    left_out.beyond_limit = calls.len() as u64;
    Ok((latest, left_out))
}

impl Differences {
    fn add(mut self, (set, was, now): CallComparison) -> Differences {
        let fuel = |reply: &DryRunReply| reply.reply.as_ref().map_or(0, |reply| reply.fuel.get());
        let (other_result, other_writes) =
            (result(&was) != result(&now), was.did.writes != now.did.writes);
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

fn reply_json(reply: &DryRunReply) -> Json {
    let mut did = did_json(&reply.did);
    did["result"] = json!(result(reply));
    did
}

fn call_text(set: &ChangeSet) -> String {
    match &set.cause {
        Cause::CallWithArguments { function, args, .. } => format!("{function}({})", vals(args)),
        _ => String::new(),
    }
}
