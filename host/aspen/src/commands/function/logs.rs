//! `aspen function logs` and `aspen function stats`: call logs and per-function statistics.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_client::{
    CallEndKind, CallRecord, Client, ComponentHash, FunctionStatistics, Histogram, LogPosition,
    Name,
};
use aspen_core::function::Contention;
use aspen_core::function::GuestFault;
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::names;
use crate::failure::Failure;
use crate::print::{
    Table, key_name, output_closed, print_json, print_line, time as print_time, try_print,
};

/// The number of contended keys shown for each function, except in JSON.
const HOT_KEYS_SHOWN: usize = 3;

/// `aspen function logs`
#[derive(Debug, Args)]
pub struct Logs {
    /// Show only calls to this component: an alias, or sha256: followed by a hash or hash prefix.
    pub name: Option<String>,
    /// Keep printing new calls until Ctrl-C.
    #[arg(short, long)]
    pub follow: bool,
    /// Show at most this many recent calls.
    #[arg(long, default_value_t = 100)]
    pub calls: usize,
    /// Print one JSON object per call.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function stats`
#[derive(Debug, Args)]
pub struct Stats {
    /// Show only this component: an alias, or sha256: followed by a hash or hash prefix.
    pub name: Option<String>,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Polling interval for `--follow`. It is short enough to feel responsive, but puts negligible load
/// on the nodes.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Prints log lines.
pub async fn logs(client: &Client, options: &Logs) -> Result<(), Failure> {
    let Logs { name, follow, calls, json } = options;
    let mut position = LogPosition::default();
    let mut most = *calls;
    let named = match name {
        Some(name) => Some(names::component(client, name).await?.to_string()),
        None => None,
    };
    loop {
        let notes = client.functions().logs(named.as_deref(), &mut position).await?;
        // A removed alias may still have log records, so look up the alias only if no records were
        // found.
        if let (Some(name), true, true) = (name, notes.is_empty(), most == *calls) {
            names::hash_of(client, name).await?;
        }
        for record in &notes[notes.len().saturating_sub(most)..] {
            let text = if *json { format!("{}\n", call_json(record)) } else { call_text(record) };
            if !try_print(text.as_bytes())? {
                return Ok(());
            }
        }
        if !follow {
            return Ok(());
        }
        most = usize::MAX;
        tokio_real::select! {
            () = tokio_real::time::sleep(POLL_INTERVAL) => {}
            () = output_closed() => return Ok(()),
        }
    }
}

/// Formats a call's log messages and its fault, if any, one per line.
pub fn call_text(record: &CallRecord) -> String {
    let CallRecord { shard, index, time, named, function, ended, lines, .. } = record;
    let before = format!("{} {shard}/{} {named} {function}", print_time(*time), index.get());
    let print_line =
        |lines: &[String]| lines.iter().map(|line| format!("{before}: {line}\n")).collect();
    let CallEndKind::Faulted(fault) = ended else { return print_line(lines) };
    // The log line that gives the cause is printed as part of the fault message.
    let said = lines.len() - usize::from(fault.cause(lines).is_some());
    let text: String = print_line(&lines[..said]);
    format!("{text}{before} faulted: {}\n", fault.explained(lines))
}

fn call_json(record: &CallRecord) -> Json {
    let (ended, fault) = match &record.ended {
        CallEndKind::Returned => ("returned", None),
        CallEndKind::Aborted => ("aborted", None),
        CallEndKind::Faulted(fault) => ("faulted", Some(fault.explained(&record.lines))),
    };
    json!({
        "shard": record.shard.get(), "index": record.index.get(), "time_ms": record.time.get(),
        "caller": record.caller.to_string(), "named": record.named.to_string(),
        "component": record.component.to_string(), "function": record.function,
        "ended": ended, "fault": fault, "lines": record.lines,
    })
}

/// Prints statistics for each function.
pub async fn statistics(client: &Client, options: &Stats) -> Result<(), Failure> {
    let all = client.functions().statistics().await?;
    let of = match &options.name {
        Some(component) => Some(names::hash_of(client, component).await?),
        None => None,
    };
    let mut names: BTreeMap<ComponentHash, Vec<Name>> = BTreeMap::new();
    for known in client.functions().list().await? {
        let canary = known.canary.map(|(canary, _)| canary);
        for component in canary.into_iter().chain([known.component]) {
            names.entry(component).or_default().push(known.name.clone());
        }
    }
    let names_of =
        |one: &FunctionStatistics| names.get(&one.component).map_or(&[][..], Vec::as_slice);
    let wanted = all.iter().filter(|one| of.is_none_or(|of| one.component == of));
    if options.json {
        let mut lines = wanted.map(|one| statistics_json(one, names_of(one)));
        return lines.try_for_each(|line| print_json(&line));
    }
    let mut table = Table::new(
        "alias, sha256, function, kind, >calls, >aborted, >faulted, >new instances, \
         >fuel p50, >p99, >run us p50, >p99, >queue us p50, >p99",
    );
    let faults: Vec<_> = wanted.flat_map(|one| add_row(&mut table, one, names_of(one))).collect();
    print_line(&table.to_string())?;
    faults.iter().try_for_each(|line| print_line(line))
}

/// Adds a function's row, which covers all of its aliases. Returns a line for each kind of fault.
fn add_row(table: &mut Table, of: &FunctionStatistics, names: &[Name]) -> Vec<String> {
    let names: Vec<&str> = names.iter().map(Name::as_str).collect();
    let name = if names.is_empty() { "-".into() } else { names.join(", ") };
    let hash = &of.component.to_string()[..8];
    let faulted: u64 = of.faulted.iter().map(|(_, count)| count).sum();
    let fuel = &of.fuel;
    let micros = &of.micros;
    table.row(&[
        &name,
        &hash,
        &of.function,
        &of.kind(),
        &of.calls(),
        &of.aborted,
        &faulted,
        &of.new_instances,
        &fuel.quantile(500),
        &fuel.quantile(990),
        &micros.quantile(500),
        &micros.quantile(990),
        &of.queue_micros.quantile(500),
        &of.queue_micros.quantile(990),
    ]);
    let mut faults = vec![];
    for (fault, count) in &of.faulted {
        // Faults are counted by kind, and only the first fault of each kind is kept.
        let has_key = matches!(fault, GuestFault::OutOfScope { .. } | GuestFault::OtherTag { .. });
        let example = if has_key && *count > 1 { "first occurrence: " } else { "" };
        faults.push(format!("{name} {}: {count} faults: {example}{fault}", of.function));
    }
    let Contention { escalations, retries, lock_waits, hot_keys } = &of.contention;
    if of.contention != Contention::default() {
        let counts =
            format!("{escalations} escalations, {retries} retries, {lock_waits} lock waits");
        faults.push(format!("{name} {}: {counts}", of.function));
    }
    for (key, count) in hot_keys.iter().take(HOT_KEYS_SHOWN) {
        let key = key_name(key);
        faults.push(format!("{name} {}: at least {count} conflicts on {key}", of.function));
    }
    faults
}

fn statistics_json(of: &FunctionStatistics, names: &[Name]) -> Json {
    let names: Vec<&str> = names.iter().map(Name::as_str).collect();
    let faulted = of
        .faulted
        .iter()
        .map(|(fault, count)| json!({ "example": fault.to_string(), "calls": count }));
    json!({
        "names": names, "component": of.component.to_string(),
        "function": of.function, "calls": of.calls(), "returned": of.returned,
        "aborted": of.aborted, "faulted": faulted.collect::<Vec<_>>(),
        "new_instances": of.new_instances,
        "fuel": histogram_json(&of.fuel), "micros": histogram_json(&of.micros),
        "kind": of.kind(), "queue_micros": histogram_json(&of.queue_micros),
        "escalations": of.contention.escalations, "retries": of.contention.retries,
        "lock_waits": of.contention.lock_waits,
        "hot_keys": Vec::from_iter(of.contention.hot_keys.iter().map(|(key, count)| {
            json!({ "key": key.to_string(), "conflicts": count })
        })),
    })
}

fn histogram_json(of: &Histogram) -> Json {
    json!({
        "mean": of.mean(), "p50": of.quantile(500), "p90": of.quantile(900),
        "p99": of.quantile(990), "max": of.quantile(1000),
    })
}
