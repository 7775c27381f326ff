//! `aspen call` and `aspen query`: running functions.

use std::pin::pin;
use std::time::Duration;

use aspen_client::{CallReply, Client, ErrorKind, Invocation, Key, QueryReply, ReadAt, Val, wave};
use aspen_core::access::RunMode;
use clap::Args;
use serde_json::{Value as Json, json};

use crate::commands::common::dry_run::{effects_json, print_effects};
use crate::commands::common::idempotency::Idempotency;
use crate::commands::common::names;
use crate::commands::common::serving::{exit_on_signal_if_blocked, stop_signal};
use crate::commands::common::values::{at, duration, key};
use crate::failure::Failure;
use crate::print::{output_closed, print_json, print_line, try_print};
use crate::rows::Rows;

const ARGUMENTS_HELP: &str = r#"Arguments and results:
  Strings are passed verbatim, without quotes or escapes.
  Other types use WAVE (WebAssembly Value Encoding), where nested strings are quoted:
    7  -7  1.5  true  'x'  [1, 2]  (1, "two")  {name: "Ada", age: 36}  some(7)  none  ok("x")  err
    enum and variant: red  low(3)      flags: {read, write}      list<u8>: "text" or [1, 2]
  A nested case whose name is not in kebab case is quoted: "in_progress", or ("giftCard", 7).
  `aspen function describe NAME` shows the types."#;

/// `aspen call`
#[derive(Debug, Args)]
#[command(after_help = ARGUMENTS_HELP)]
pub struct Call {
    /// The component's alias, or sha256: followed by a hash or hash prefix.
    pub name: String,
    /// The name of a function that the component exports.
    pub function: String,
    /// The function arguments, in the syntax described below.
    #[arg(allow_negative_numbers = true)]
    pub args: Vec<String>,
    /// Routing key, for a function that does not declare its routing. The function runs on this
    /// key's shard and can access only its tag, unless it is cross-shard.
    #[arg(long, allow_negative_numbers = true, value_parser = key)]
    pub key: Option<Key>,
    /// Allow access to keys with any tag, as if the function were declared cross-shard.
    #[arg(long)]
    pub cross_shard: bool,
    /// Run the call without committing. Print its result, the keys and versions it read, its writes
    /// and its log lines.
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub idempotency: Idempotency,
    /// Print the function's result, the fuel used and the revision as JSON.
    #[arg(long)]
    pub json: bool,
}

const QUERY_HELP: &str = "\
Examples:
  # Query the current balance
  aspen query bank balance ada --key account/ada
  # Query the balance as of ten minutes ago
  aspen query bank balance ada --key account/ada --at 10m
  # Print the balance whenever it changes
  aspen query bank balance ada --key account/ada --follow";

/// `aspen query`
#[derive(Debug, Args)]
#[command(after_help = format!("{QUERY_HELP}\n\n{ARGUMENTS_HELP}"))]
pub struct Query {
    /// The component's alias, or sha256: followed by a hash or hash prefix.
    pub name: String,
    /// The name of a function that the component exports.
    pub function: String,
    /// The function arguments, in the syntax described below.
    #[arg(allow_negative_numbers = true)]
    pub args: Vec<String>,
    /// Routing key, for a function that does not declare its routing. The function runs on this
    /// key's shard and can read only its tag, unless it is cross-shard.
    #[arg(long, allow_negative_numbers = true, value_parser = key)]
    pub key: Option<Key>,
    /// Allow reads on any shard. The function sees one snapshot of all shards.
    #[arg(long, conflicts_with = "stale")]
    pub cross_shard: bool,
    /// Accept data that is stale by at most this duration (such as 5s), so that any replica can
    /// respond.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub stale: Option<Duration>,
    /// Query as of a past time: 10m (ago), 2030-01-31T08:00:00Z, or r42 (shard revision 42).
    #[arg(long, value_name = "TIME", conflicts_with = "stale", value_parser = at)]
    pub at: Option<ReadAt>,
    /// Print each new result until Ctrl-C or --timeout. Errors of the function go to standard error
    /// and do not end the command.
    #[arg(long, conflicts_with_all = ["stale", "at"])]
    pub follow: bool,
    /// Print the function's result, the fuel used and the revision as JSON.
    #[arg(long)]
    pub json: bool,
}

/// Calls a function. With `--dry-run`, nothing is committed.
pub async fn call(client: &Client, options: &Call) -> Result<(), Failure> {
    let Call { name, function, args, key, cross_shard, json, dry_run: is_dry, idempotency } =
        options;
    let mode = if *is_dry { RunMode::DryRun } else { RunMode::Call };
    let call = invocation(parse(client, mode, name, function, args).await?, function, key);
    let call = Invocation { cross_shard: *cross_shard, ..call };
    if *is_dry {
        return dry_run(client, &call, *json).await;
    }
    let reply = call.call(&idempotency.client(client)?, vec![]).await?;
    if *json {
        return print_json(&reply_json(&reply));
    }
    reply.value.as_ref().map_or(Ok(()), |value| print_line(&wave::text(value)))
}

async fn dry_run(client: &Client, call: &Invocation, json: bool) -> Result<(), Failure> {
    let ran = call.dry_run(client).await?;
    let rows = &mut Rows::default();
    rows.prepare_writes(client, &ran.effects).await;
    if json {
        let (reply, error) = match &ran.reply {
            Ok(reply) => (reply_json(reply), Json::Null),
            Err(error) => (Json::Null, json!(error.to_string())),
        };
        let mut did = effects_json(rows, &ran.effects);
        did["reply"] = reply;
        did["error"] = error;
        print_json(&did)?;
        return ran.reply.map(|_| ()).map_err(Failure::from);
    }
    print_effects(rows, &ran.effects)?;
    let reply = ran.reply?;
    print_line(&format!("fuel    {}", reply.fuel.get()))?;
    reply
        .value
        .as_ref()
        .map_or(Ok(()), |value| print_line(&format!("result  {}", wave::print(value))))
}

/// Runs a read-only function.
pub async fn query(client: &Client, options: &Query) -> Result<(), Failure> {
    let Query { name, function, args, key, cross_shard, stale: max_age, at, json, .. } = options;
    let mode = if at.is_some() { RunMode::DryRun } else { RunMode::Query };
    let call = invocation(parse(client, mode, name, function, args).await?, function, key);
    let call = Invocation { cross_shard: *cross_shard, ..call };
    let at = at.or(max_age.map(ReadAt::Stale)).unwrap_or(ReadAt::Latest);
    let reply = call.query(client, at).await?;
    query_text(&reply, *json).map_or(Ok(()), |text| print_line(&text))
}

/// Prints the results of a live query.
pub async fn follow(
    client: &Client,
    options: &Query,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    use ErrorKind::{FunctionError, FunctionFault, ResourceExhausted, Unavailable};
    let Query { name, function, args, key, cross_shard, json, .. } = options;
    let call =
        invocation(parse(client, RunMode::Query, name, function, args).await?, function, key);
    let mut results = Invocation { cross_shard: *cross_shard, ..call }.subscribe(client);
    exit_on_signal_if_blocked();
    let mut end = pin!(tokio_real::time::timeout(timeout.unwrap_or(Duration::MAX), stop_signal()));
    let mut closed = pin!(output_closed());
    let mut has_result = false;
    loop {
        let result = tokio_real::select! {
            biased;
            ended = &mut end => {
                let is_empty = ended.is_err() && !has_result;
                let failure = Failure::other("the query returned no result within --timeout");
                return if is_empty { Err(failure) } else { Ok(()) };
            }
            () = &mut closed => return Ok(()),
            result = results.recv() => result,
        };
        match result {
            // A later deployment may restore the function.
            Err(error) if has_result && error.refusal().is_some() => eprintln!("error: {error}"),
            Err(error)
                if matches!(
                    error.kind(),
                    FunctionError | FunctionFault | ResourceExhausted | Unavailable
                ) =>
            {
                eprintln!("error: {error}");
            }
            result => {
                has_result = true;
                let line = query_text(&result?, *json).unwrap_or_default() + "\n";
                if !try_print(line.as_bytes())? {
                    return Ok(());
                }
            }
        }
    }
}

fn query_text(reply: &QueryReply, json: bool) -> Option<String> {
    let value = reply.value.as_ref().map(wave::text);
    if !json {
        return value;
    }
    let revision = reply.revision.get();
    let fuel = reply.fuel.get();
    Some(json!({ "value": value, "revision": revision, "fuel": fuel }).to_string())
}

/// Resolves the component and parses the arguments according to the function's types.
pub async fn parse(
    client: &Client,
    mode: RunMode,
    name: &str,
    function: &str,
    args: &[String],
) -> Result<(String, Vec<Val>), Failure> {
    let component = names::component(client, name).await?.to_string();
    let manifest = names::describe_to_call(client, mode, &component, function).await?;
    let found = manifest.functions.iter().find(|candidate| candidate.name == *function);
    let Some(signature) = found else {
        let suggestion =
            names::suggestion(function, manifest.functions.iter().map(|f| f.name.as_str()));
        return Err(Failure::not_found(format!("{name} has no function {function}{suggestion}")));
    };
    let args = wave::parse_args(signature, args).map_err(Failure::usage)?;
    Ok((component, args))
}

fn invocation((name, args): (String, Vec<Val>), function: &str, key: &Option<Key>) -> Invocation {
    let key = key.as_ref().map(|key| key.as_bytes().to_vec());
    Invocation { key, ..Invocation::new(&name, function, args) }
}

fn reply_json(reply: &CallReply) -> Json {
    json!({
        "value": reply.value.as_ref().map(wave::text), "revision": reply.revision.get(),
        "fuel": reply.fuel.get(), "writes": reply.writes,
    })
}
