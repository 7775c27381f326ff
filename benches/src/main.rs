//! The load generator: runs one workload or one scenario.
//!
//! It allocates nothing per put or get. Out of scope: repetitions, and comparisons with other
//! stores or revisions (`benches/suite`).

mod workload;

mod tpcc;
mod tpcc_calls;
mod bulk;
mod usage;

mod site;

mod scenarios;

use std::fs;
use std::process::ExitCode;
use std::time::Instant;

use aspen_client::{Client, Val};
use tokio_real::task::JoinSet;

use crate::site::{Site, account, client_runtime};
use crate::tpcc::{TPCC_OPTIONS, Terminal};
use crate::usage::report;
use crate::workload::{
    Arguments, Failure, Load, OPENING_BALANCE, OPTIONS, Operation, Options, join, key, value,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: aspen-load put|get|transfer|query [OPTION VALUE]...
       aspen-load fill-keys|fill-accounts|audit-keys|audit-accounts --connect FILE [--keys NUMBER]
       aspen-load tpcc --connect FILE
       aspen-load SCENARIO [--seconds NUMBER]
  --connect      use the cluster in this ticket file, and print JSON [default: a new, filled one]
  --nodes        number of nodes in a new cluster: 1, 3 or 5 [default: 3]
  --shards       number of shards in a new cluster [default: 1]";

/// Number of concurrent puts while the keys are preloaded.
const PRELOAD_IN_FLIGHT: usize = 256;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("aspen-load: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Failure> {
    let usage = || format!("{USAGE}{OPTIONS}{TPCC_OPTIONS}\nscenarios:{}", scenarios::help());
    let mut arguments = Arguments::read().ok_or_else(usage)?;
    if let Some(scenario) = scenarios::find(&arguments.command) {
        return scenario(arguments.options().ok_or_else(usage)?);
    }
    if let Some(path) = arguments.given.remove("--connect") {
        let terminal = Terminal::new(&mut arguments).ok_or_else(usage)?;
        let options = arguments.options().ok_or_else(usage)?;
        let ticket = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
        let runtime = client_runtime()?;
        let task = runtime.spawn(on_existing(ticket, arguments.command, options, terminal));
        println!("{}", runtime.block_on(task)??);
        return Ok(());
    }
    let shape = arguments.take("--nodes", 3).zip(arguments.take("--shards", 1));
    let ((nodes, shards), options) = shape.zip(arguments.options()).ok_or_else(usage)?;
    let operation = Operation::parse(&arguments.command)?;
    on_new(&Site::start(nodes, shards)?, operation, options)
}

async fn on_existing(
    ticket: String,
    command: String,
    options: Options,
    terminal: Terminal,
) -> Result<String, Failure> {
    let mut clients = vec![];
    for _ in 0..options.connections {
        clients.push(Client::connect(&ticket).await?);
    }
    let result = match command.as_str() {
        "tpcc" => terminal.run(options, clients.clone()).await?,
        name if name.contains('-') => bulk::run(&clients[0], name, options.keys).await?,
        name => Load::new(Operation::parse(name)?, options).run(clients.clone()).await?,
    };
    futures::future::join_all(clients.iter().map(Client::close)).await;
    Ok(result)
}

fn on_new(site: &Site, operation: Operation, options: Options) -> Result<(), Failure> {
    let runtime = &site.runtime;
    let ticket = site.cluster.ticket()?.to_string();
    if let Operation::Transfer | Operation::Query = operation {
        site.upload_bank()?;
    }
    let clients = runtime.block_on(prepare(&ticket, operation, options))?;
    let load = Load::new(operation, options);
    let task = runtime.spawn(load.clone().run(clients));
    std::thread::sleep(load.warm.saturating_duration_since(Instant::now()));
    let before = site.usage()?;
    runtime.block_on(task)??;
    let elapsed = load.warm.elapsed();
    report(&load.latencies, elapsed, &before, &site.usage()?);
    Ok(())
}

/// Writes every key, and returns clients that each have a session and a connection.
async fn prepare(
    ticket: &str,
    operation: Operation,
    options: Options,
) -> Result<Vec<Client>, Failure> {
    let first = Client::connect(ticket).await?;
    let mut tasks = JoinSet::new();
    for start in 0..PRELOAD_IN_FLIGHT as u64 {
        let client = first.clone();
        tasks.spawn(async move {
            for number in (start..options.keys).step_by(PRELOAD_IN_FLIGHT) {
                if let Operation::Transfer | Operation::Query = operation {
                    let args = [account(number), Val::U64(OPENING_BALANCE)];
                    client.call("bank", "open", workload::account_key(number), &args).await?;
                } else {
                    client.put(key(number), value(number)).await?;
                }
            }
            Ok(())
        });
    }
    join(tasks).await?;
    let mut clients = vec![first];
    for _ in 1..options.connections {
        let client = Client::connect(ticket).await?;
        client.put(key(0), value(0)).await?;
        clients.push(client);
    }
    Ok(clients)
}
