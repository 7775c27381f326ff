//! `aspen function timer`: set, list, cancel and retry timers.

use std::pin::pin;
use std::time::Duration;

use aspen_client::{Client, FirstRun, Key, Timer, TimerFilter, TimerState, Timestamp};
use aspen_core::access::RunMode;
use aspen_core::placement::tag;
use clap::{Args, Subcommand};
use futures::TryStreamExt;
use serde_json::{Value as Json, json};

use crate::commands::calls::parse;
use crate::commands::common::names;
use crate::commands::common::values::{duration, key, millis, timestamp};
use crate::failure::Failure;
use crate::print::{bytes_json, emit, time as print_time, vals};
use crate::txn_print::print_ms;

/// Number of failed timers that are retried or canceled concurrently.
const CONCURRENT_CHANGES: usize = 32;

/// `aspen function timer`
#[derive(Debug, Subcommand)]
pub enum Timers {
    /// Call a function later, once or repeatedly.
    Set(Set),
    /// List timers with their call, due time and last result.
    List(List),
    /// Delete a timer.
    Cancel(Cancel),
    /// Fire failed timers again.
    Retry(Retry),
}

/// `aspen function timer set`
#[derive(Debug, Args)]
pub struct Set {
    /// The component's alias (resolved on each run), or sha256: followed by a hash or hash prefix.
    pub component: String,
    /// The timer's name, which is also the call's routing key. Replaces a timer with this name.
    #[arg(allow_negative_numbers = true, value_parser = key)]
    pub name: Key,
    /// The name of a function that the component exports.
    pub function: String,
    /// The function arguments, as for `aspen call`.
    #[arg(allow_negative_numbers = true)]
    pub args: Vec<String>,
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

/// `aspen function timer list`
#[derive(Debug, Args)]
pub struct List {
    /// List only this alias's timers. Required without the admin or backup permission.
    pub component: Option<String>,
    /// List only the timers whose last run failed, including those that will run again.
    #[arg(long)]
    pub failed: bool,
    /// Maximum number of timers to list; 0 lists all.
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    pub limit: u64,
    /// Print a line of JSON for each timer.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function timer cancel`
#[derive(Debug, Args)]
pub struct Cancel {
    /// The alias that the timer belongs to.
    pub component: String,
    /// The timer's name.
    #[arg(allow_negative_numbers = true, value_parser = key, required_unless_present = "failed")]
    pub name: Option<Key>,
    /// Delete all of the alias's failed timers.
    #[arg(long, conflicts_with = "name")]
    pub failed: bool,
    /// Print a line of JSON for each timer.
    #[arg(long)]
    pub json: bool,
}

/// `aspen function timer retry`
#[derive(Debug, Args)]
pub struct Retry {
    /// The alias that the timers belong to.
    pub component: String,
    /// The timer's name [default: all failed timers]
    #[arg(allow_negative_numbers = true, value_parser = key)]
    pub name: Option<Key>,
    /// Print a line of JSON for each timer.
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy)]
enum Change {
    Cancel,
    Retry,
}

/// Runs a subcommand.
pub async fn run(client: &Client, command: &Timers) -> Result<(), Failure> {
    match command {
        Timers::Set(options) => set(client, options).await,
        Timers::List(options) => list(client, options).await,
        Timers::Cancel(Cancel { component, name, json, .. }) => {
            change(client, Change::Cancel, component, name.as_ref(), *json).await
        }
        Timers::Retry(Retry { component, name, json }) => {
            change(client, Change::Retry, component, name.as_ref(), *json).await
        }
    }
}

async fn set(client: &Client, options: &Set) -> Result<(), Failure> {
    let Set { component, name, function, args, every, after, at, json } = options;
    let first = match (at, after.or(*every)) {
        (Some(at), _) => FirstRun::At(Timestamp::new(*at)),
        (None, Some(after)) => FirstRun::After(millis(after)),
        (None, None) => {
            let message =
                "a start time is required: use --every 10m, --in 30s or --at 2030-01-01T00:00:00Z";
            return Err(Failure::usage(message));
        }
    };
    let (component, args) = parse(client, RunMode::Call, component, function, args).await?;
    // A function without a tag has no route or is routed by its own name, and accepts any timer.
    if let Ok(route) = client.route(&component, function, &args).await
        && !route.key.as_bytes().starts_with(format!("{{{function}/").as_bytes())
        && tag(route.key.as_bytes()) != tag(name.as_bytes())
    {
        let message = format!("the name must have the call's tag, as in {}/timer", route.key);
        return Err(Failure::usage(message));
    }
    let due = client.timers().set(&component, name, function, &args, first, *every).await?;
    let again = every.map(|every| format!(", then every {}", print_ms(millis(every))));
    let at = print_time(due);
    let again = again.unwrap_or_default();
    let text = format!("timer {name} will call {component} {function} at {at}{again}");
    emit(*json, &text, &json!({ "name": bytes_json(name.as_bytes()), "due_ms": due.get() }))
}

async fn list(client: &Client, options: &List) -> Result<(), Failure> {
    let mut filter = TimerFilter { component: None, failed: options.failed };
    if let Some(component) = &options.component {
        filter.component = Some(names::component(client, component).await?);
    }
    let mut timers = pin!(client.timers().scan(filter));
    let mut count = 0;
    while let Some(timer) = timers.try_next().await? {
        if count == options.limit && count > 0 {
            eprintln!("aspen: more timers exist; use --limit 0 to list all");
            break;
        }
        emit(options.json, &row(&timer), &timer_json(&timer))?;
        count += 1;
    }
    Ok(())
}

/// Changes the named timer, or all of the component's failed timers.
async fn change(
    client: &Client,
    change: Change,
    component: &str,
    name: Option<&Key>,
    json: bool,
) -> Result<(), Failure> {
    let component = names::component(client, component).await?;
    let alias = &component.to_string();
    let one = async |name: &Key| {
        let (existed, verb) = match change {
            Change::Cancel => (client.timers().cancel(alias, name).await?, "canceled"),
            Change::Retry => (client.timers().retry(alias, name).await?, "retrying"),
        };
        if existed {
            let object = json!({ "component": alias, "name": bytes_json(name.as_bytes()) });
            emit(json, &format!("{verb} timer {name}"), &object)?;
        }
        Ok::<_, Failure>(existed)
    };
    let Some(name) = name else {
        let failed = client.timers().scan(TimerFilter { component: Some(component), failed: true });
        let failed = failed.try_filter(|timer| {
            let is_selected = timer.state == TimerState::Failed
                || (matches!(change, Change::Retry) && timer.retrying_since.is_some());
            if !is_selected {
                eprintln!("aspen: skipped {}, which will run again by itself", timer.name());
            }
            std::future::ready(is_selected)
        });
        let each = async |timer: Timer| one(timer.name()).await.map(drop);
        return failed.err_into().try_for_each_concurrent(CONCURRENT_CHANGES, &each).await;
    };
    let kind = if matches!(change, Change::Retry) { "failed timer" } else { "timer" };
    let message = format!("{alias} has no {kind} {name}; see `aspen function timer list {alias}`");
    if one(name).await? { Ok(()) } else { Err(Failure::not_found(message)) }
}

fn row(timer: &Timer) -> String {
    let Timer { call, state, due, every_ms, runs, last, .. } = timer;
    let component = &call.component;
    let function = &call.function;
    let name = &call.key;
    let every = every_ms.map_or("once".into(), |every_ms| format!("every {}", print_ms(every_ms)));
    let next = match state {
        TimerState::Pending if timer.retrying_since.is_some() => {
            format!("retry {}", print_time(*due))
        }
        TimerState::Pending => format!("next {}", print_time(*due)),
        TimerState::Failed => "failed".into(),
        TimerState::Paused => "next after `aspen cluster unpause`".into(),
    };
    let last = last.as_ref().map(|last| match last.error() {
        Some(error) => format!(", last {}: {error}", print_time(last.time)),
        None => format!(", last returned {}", print_time(last.time)),
    });
    let args = arguments(&call.args);
    let last = last.unwrap_or_default();
    let author = author(timer).map(|name| format!(" by {name}")).unwrap_or_default();
    format!("{name}: {component} {function}({args}){author}, {every}, {next}, {runs} runs{last}")
}

/// Returns the principal that set the timer, if it was set by one.
fn author(timer: &Timer) -> Option<&str> {
    timer.call.scope.principal.as_ref().map(|principal| principal.name.as_str())
}

/// Formats a call's arguments. The node redacts them if the client is not allowed to see them.
fn arguments(encoded: &bytes::Bytes) -> String {
    if encoded.is_empty() { "<hidden>".into() } else { vals(encoded) }
}

fn timer_json(timer: &Timer) -> Json {
    let Timer { call, caller, state, due, every_ms, runs, last, .. } = timer;
    let last = last.as_ref().map(|it| json!({ "time_ms": it.time.get(), "error": it.error() }));
    json!({
        "name": bytes_json(call.key.as_bytes()), "component": call.component.to_string(),
        "function": call.function, "args": arguments(&call.args), "caller": caller.to_string(),
        "state": state.as_str(), "due_ms": due.get(), "every_ms": every_ms, "runs": runs,
        "last": last, "author": author(timer),
    })
}
