//! `aspen debug replay`: replays an entry from a stopped node's log.

use std::path::PathBuf;

use aspen_client::{ComponentHash, DryRun, Fuel};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::Call;
use aspen_core::ids::ShardId;
use aspen_node::ReplayReport;
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::dry_run::{effects_json, print_effects};
use crate::commands::common::values::shard_number;
use crate::failure::Failure;
use crate::print::{print_json, print_line, time as print_time, vals};
use crate::rows::Rows;

/// `aspen debug replay`
#[derive(Debug, Args)]
pub struct Replay {
    /// The shard ID as printed by `aspen function logs`, such as s3.
    #[arg(value_parser = shard_number)]
    pub shard: u16,
    /// The log entry's index, as printed by `aspen function logs`. Batched requests share an index,
    /// and all are shown.
    pub index: u64,
    /// A stopped node's directory, or a copy of it. The directory is not modified.
    #[arg(long)]
    pub data: PathBuf,
    /// Print one JSON object per request.
    #[arg(long)]
    pub json: bool,
}

/// Runs the entry and prints its effects.
pub fn run(options: &Replay) -> Result<(), Failure> {
    let shard = ShardId::new(options.shard);
    let index = options.index;
    let data = &options.data;
    if !data.join("node.json").exists() {
        let message = format!(
            "{} is not a node data directory; for `aspen dev`, use a path such as .aspen/node-1",
            data.display()
        );
        return Err(Failure::not_found(message));
    }
    let replayed = aspen_node::replay(data, shard, index).map_err(Failure::other)?;
    replayed.iter().try_for_each(|replayed| {
        if options.json {
            print_json(&replayed_json(replayed, shard, index))
        } else {
            print_replayed(replayed, shard, index)
        }
    })
}

fn print_replayed(replayed: &ReplayReport, shard: ShardId, index: u64) -> Result<(), Failure> {
    let ReplayReport { entry, outcome, call, .. } = replayed;
    print_line(&format!(
        "entry   {shard}/{index} at {} by {}",
        print_time(entry.stamp),
        entry.caller
    ))?;
    match made(replayed) {
        Some(Call { component, function, args, key, .. }) => {
            print_line(&format!("call    {component} {function}({}) at {key}", vals(args)))?;
        }
        None => print_line(&format!("command {}", entry.command))?,
    }
    if let Some((_, caller)) = &replayed.timer {
        print_line(&format!("source  a timer created by {caller}"))?;
    }
    if let Some((component, did, fuel)) = call {
        print_line(&format!("ran     {component}"))?;
        print_effects(&Rows::default(), did)?;
        print_line(&format!("fuel    {}", fuel.get()))?;
    }
    print_line(&match outcome {
        Outcome::Returned { values, .. } => format!("result  {}", vals(values)),
        Outcome::Aborted { error, .. } => format!("error   {}", vals(error)),
        Outcome::Faulted { fault, .. } => format!("fault   {}", fault.explained(log(replayed))),
        Outcome::Refused(refusal) => format!("refused {refusal}"),
        other => format!("outcome {other:?}"),
    })
}

/// Returns the log lines of the entry's function call.
fn log(replayed: &ReplayReport) -> &[String] {
    replayed.call.as_ref().map_or(&[], |(_, did, _)| &did.log)
}

/// Returns the entry's function call, if any.
fn made(replayed: &ReplayReport) -> Option<&Call> {
    match (&replayed.timer, &replayed.entry.command) {
        (Some((call, _)), _) | (None, Command::Call(call)) => Some(call),
        _ => None,
    }
}

fn replayed_json(replayed: &ReplayReport, shard: ShardId, index: u64) -> Json {
    let ReplayReport { entry, outcome, call, timer } = replayed;
    let made = made(replayed).map(|call| (call.function.clone(), vals(&call.args)));
    let (function, args) = made.unzip();
    let (result, error) = match outcome {
        Outcome::Returned { values, .. } => (Some(vals(values)), None),
        Outcome::Aborted { error, .. } => (None, Some(vals(error))),
        Outcome::Faulted { fault, .. } => (None, Some(fault.explained(log(replayed)))),
        Outcome::Refused(refusal) => (None, Some(refusal.to_string())),
        _ => (None, None),
    };
    let ran = call.as_ref().map(|(component, did, fuel): &(ComponentHash, DryRun, Fuel)| {
        let mut ran = effects_json(&Rows::default(), did);
        ran["component"] = json!(component.to_string());
        ran["fuel"] = json!(fuel.get());
        ran
    });
    json!({
        "shard": shard.get(), "index": index, "time_ms": entry.stamp.get(),
        "caller": entry.caller.to_string(), "does": entry.command.to_string(),
        "timer_set_by": timer.as_ref().map(|(_, caller)| caller.to_string()),
        "function": function, "args": args, "ran": ran, "result": result, "error": error,
    })
}
