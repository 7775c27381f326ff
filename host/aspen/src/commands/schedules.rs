//! `aspen function schedule`, `schedules` and `unschedule`: scheduled function calls.

use std::time::Duration;

use aspen_client::{CallEndKind, Client, FirstRun, Key, LastRun, Name, ScheduledCall, Timestamp};
use aspen_core::access::RunMode;
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::calls::parse;
use crate::commands::names::suggestion;
use crate::commands::values::{duration, key, millis, timestamp};
use crate::failure::Failure;
use crate::print::{bytes_json, emit, print_json, print_line, time as print_time, vals};
use crate::txn_print::print_ms;

/// `aspen function schedule`
#[derive(Debug, Args)]
pub struct Schedule {
    /// The schedule's name. Replaces any schedule with this name on the key's shard.
    pub name: String,
    /// The component's alias (resolved on each run), or sha256: followed by a hash or hash prefix.
    pub component: String,
    /// The name of a function that the component exports.
    pub function: String,
    /// The function arguments, as for `aspen call`.
    #[arg(allow_negative_numbers = true)]
    pub args: Vec<String>,
    /// Routing key. The function runs on this key's shard and can access only that shard.
    #[arg(long, allow_negative_numbers = true, value_parser = key)]
    pub key: Key,
    /// Repeat at this interval (at least 1s): 30s, 5m, 2h, 1d. By default, the call runs once.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub every: Option<Duration>,
    /// Delay before the first call [default: the --every interval]
    #[arg(long = "in", value_name = "TIME", value_parser = duration, conflicts_with = "at")]
    pub after: Option<Duration>,
    /// Time of the first call, such as 2030-01-31T08:00:00Z; runs immediately if in the past.
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    pub at: Option<u64>,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function schedules`
#[derive(Debug, Args)]
pub struct Schedules {
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function unschedule`
#[derive(Debug, Args)]
pub struct Unschedule {
    /// The schedule's name.
    pub name: String,
    /// A key on the schedule's shard; required only if the name exists on several shards.
    #[arg(long, allow_negative_numbers = true, value_parser = key)]
    pub key: Option<Key>,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Creates a schedule.
pub async fn schedule(client: &Client, options: &Schedule) -> Result<(), Failure> {
    let Schedule { name, component, function, args, key, every, after, at, json } = options;
    let (component, args) = parse(client, RunMode::Call, component, function, args).await?;
    let call = ScheduledCall::new(&component, function, key.as_bytes(), &args);
    let call = call.map_err(Failure::usage)?;
    let first = match (at, after, every) {
        (Some(at), _, _) => FirstRun::At(Timestamp::new(*at)),
        (None, Some(after), _) | (None, None, Some(after)) => FirstRun::After(millis(*after)),
        (None, None, None) => {
            let message =
                "a start time is required: use --every 10m, --in 30s or --at 2030-01-01T00:00:00Z";
            return Err(Failure::usage(message));
        }
    };
    let due = client.functions().schedule(name, call, first, *every).await?;
    let again = every.map(|every| format!(", then every {}", print_ms(millis(every))));
    let (at, again) = (print_time(due), again.unwrap_or_default());
    let text = format!("schedule {name} will call {component} {function} at {at}{again}");
    emit(*json, &text, &json!({ "name": name, "due_ms": due.get() }))
}

/// Lists the schedules.
pub async fn list(client: &Client, options: &Schedules) -> Result<(), Failure> {
    let schedules = client.functions().schedules().await?;
    if options.json {
        let mut lines = schedules.iter().map(|(name, schedule)| schedule_json(name, schedule));
        return lines.try_for_each(|line| print_json(&line));
    }
    schedules.iter().try_for_each(|(name, schedule)| print_line(&row(name, schedule)))
}

fn row(name: &Name, schedule: &aspen_client::Schedule) -> String {
    let aspen_client::Schedule { call, due, every_ms, runs, last, .. } = schedule;
    let (component, function, key) = (&call.component, &call.function, &call.key);
    let every = every_ms.map_or("once".into(), |every_ms| format!("every {}", print_ms(every_ms)));
    let last = last.as_ref().map(|last| {
        let (ended, why) = ended(last);
        let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
        format!(", last {ended}{why} {}", print_time(last.time))
    });
    let args = arguments(&call.args);
    let due = if schedule.is_paused() {
        "after `aspen cluster unpause`".into()
    } else {
        print_time(*due)
    };
    let last = last.unwrap_or_default();
    format!(
        "{name}: {component} {function}({args}) at {key}, {every}, next {due}, {runs} runs{last}"
    )
}

/// Formats a call's arguments. The node redacts them if the client is not allowed to see them.
fn arguments(encoded: &bytes::Bytes) -> String {
    if encoded.is_empty() { "<hidden>".into() } else { vals(encoded) }
}

/// Returns a run's outcome as one word, and the reason if it failed.
fn ended(last: &LastRun) -> (&'static str, Option<String>) {
    match &last.ended {
        Ok(CallEndKind::Returned) => ("returned", None),
        Ok(CallEndKind::Aborted) => ("aborted", None),
        Ok(CallEndKind::Faulted(fault)) => ("faulted", Some(fault.to_string())),
        Err(refusal) => ("refused", Some(refusal.to_string())),
    }
}

fn schedule_json(name: &Name, schedule: &aspen_client::Schedule) -> Json {
    let aspen_client::Schedule { call, caller, due, every_ms, runs, last } =
        schedule.clone().with_pause(false);
    let last = last.as_ref().map(|last| {
        let (ended, why) = ended(last);
        json!({ "time_ms": last.time.get(), "ended": ended, "why": why })
    });
    json!({
        "name": name.as_str(), "component": call.component.to_string(),
        "function": call.function, "args": arguments(&call.args),
        "key": bytes_json(call.key.as_bytes()), "caller": caller.to_string(),
        "due_ms": due.get(), "every_ms": every_ms, "runs": runs, "last": last,
        "paused": schedule.is_paused(),
    })
}

/// Removes a schedule.
pub async fn unschedule(client: &Client, options: &Unschedule) -> Result<(), Failure> {
    let Unschedule { name, key, json } = options;
    let not_found = |suggestion: &str| {
        Failure::not_found(format!("schedule {name} does not exist{suggestion}"))
    };
    let key = match key {
        Some(key) => key.as_bytes().to_vec(),
        None => {
            let all = client.functions().schedules().await?;
            let mut found = all.iter().filter(|(known, _)| known.as_str() == name.as_str());
            let known = all.iter().map(|(known, _)| known.as_str());
            let (_, one) = found.next().ok_or_else(|| not_found(&suggestion(name, known)))?;
            if found.next().is_some() {
                let message =
                    format!("schedule {name} exists on several shards: select one with --key");
                return Err(Failure::usage(message));
            }
            one.call.key.as_bytes().to_vec()
        }
    };
    if !client.functions().unschedule(name, key).await? {
        return Err(not_found(" on the shard selected by --key"));
    }
    emit(*json, &format!("removed schedule {name}"), &json!({ "name": name }))
}
