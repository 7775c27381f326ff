//! Runs one workload against a new cluster or an existing one.
//!
//! `make bench BASE=REVISION` compiles this directory in the other revision too, so that both
//! builds get the same load. It is therefore self-contained and uses few client methods, except in
//! `bulk.rs`. It allocates nothing per put or get.

mod workload;

#[cfg(feature = "bulk")]
mod bulk;
mod cluster;

use std::fs;
use std::process::{Child, ExitCode};
use std::time::Instant;

use aspen_client::{Client, Val};
use tokio_real::runtime::{Builder, Runtime};
use tokio_real::task::JoinSet;

use crate::cluster::{Cluster, Usage, report};
use crate::workload::{
    Arguments, Failure, Load, OPENING_BALANCE, OPTIONS, Operation, Options, Store, check_value,
    join, key, value,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: aspen-load put|get|transfer|query [OPTION VALUE]...
       aspen-load fill-keys|fill-accounts|audit-keys|audit-accounts --connect FILE [--keys NUMBER]
       aspen-load watch-key --connect FILE
  --connect      use the cluster in this ticket file, and print JSON [default: a new, filled one]
  --nodes        number of nodes in a new cluster [default: 3]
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
    let usage = || format!("{USAGE}{OPTIONS}");
    let mut arguments = Arguments::read().ok_or_else(usage)?;
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).thread_name("client").enable_all().build()?;
    if let Some(path) = arguments.given.remove("--connect") {
        let options = arguments.options().ok_or_else(usage)?;
        let ticket = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
        let task = runtime.spawn(on_existing(ticket, arguments.command, options));
        println!("{}", runtime.block_on(task)??);
        return Ok(());
    }
    let shape = arguments.take("--nodes", 3).zip(arguments.take("--shards", 1));
    let ((nodes, shards), options) = shape.zip(arguments.options()).ok_or_else(usage)?;
    let operation = Operation::parse(&arguments.command)?;
    on_new(&runtime, &Cluster::start(nodes, shards)?, operation, options)
}

async fn on_existing(ticket: String, command: String, options: Options) -> Result<String, Failure> {
    let mut clients = vec![];
    for _ in 0..options.connections {
        clients.push(Client::connect(&ticket).await?);
    }
    let result = match command.as_str() {
        #[cfg(feature = "bulk")]
        "watch-key" => bulk::watch(&clients[0], &Client::connect(&ticket).await?).await?,
        #[cfg(feature = "bulk")]
        name if name.contains('-') => bulk::run(&clients[0], name, options.keys).await?,
        name => Load::new(Operation::parse(name)?, options).run(clients.clone()).await?,
    };
    futures::future::join_all(clients.iter().map(Client::close)).await;
    Ok(result)
}

fn on_new(
    runtime: &Runtime,
    cluster: &Cluster,
    operation: Operation,
    options: Options,
) -> Result<(), Failure> {
    let ticket = fs::read_to_string(cluster.directory.join("ticket"))?;
    if let Operation::Transfer | Operation::Query = operation {
        cluster.upload_bank()?;
    }
    let clients = runtime.block_on(prepare(&ticket, operation, options))?;
    let load = Load::new(operation, options);
    let task = runtime.spawn(load.clone().run(clients));
    let mut processes: Vec<u32> = cluster.processes.iter().map(Child::id).collect();
    processes.push(std::process::id());
    let usage = || processes.iter().map(|id| Usage::read(*id)).collect::<Option<Vec<_>>>();
    std::thread::sleep(load.warm.saturating_duration_since(Instant::now()));
    let before = usage();
    runtime.block_on(task)??;
    let elapsed = load.warm.elapsed();
    let (before, after) = before.zip(usage()).ok_or("a node exited during the measurement")?;
    report(&load.latencies, elapsed, &before, &after);
    Ok(())
}

/// Writes every key, and returns clients that each have a session and a connection.
async fn prepare(
    ticket: &str,
    operation: Operation,
    options: Options,
) -> Result<Vec<Client>, Failure> {
    let (first, mut tasks) = (Client::connect(ticket).await?, JoinSet::new());
    for start in 0..PRELOAD_IN_FLIGHT as u64 {
        let client = first.clone();
        tasks.spawn(async move {
            for number in (start..options.keys).step_by(PRELOAD_IN_FLIGHT) {
                if let Operation::Transfer | Operation::Query = operation {
                    let args = [account(number), Val::U64(OPENING_BALANCE)];
                    client.call("bank", "open", "account", &args).await?;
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

impl Store for Client {
    async fn run(
        &self,
        operation: Operation,
        number: u64,
        to: u64,
        _end: Instant,
    ) -> Result<bool, Failure> {
        match operation {
            Operation::Put => _ = self.put(key(number), value(number)).await?,
            Operation::Get => {
                let record = self.get(key(number)).await?.ok_or("a written key is missing")?;
                check_value(number, record.value.as_bytes())?;
            }
            Operation::Transfer => {
                let args = [account(number), account(to), Val::U64(1)];
                self.call("bank", "transfer", "account", &args).await?;
            }
            Operation::Query => {
                let (args, at) = ([account(number)], Default::default());
                Box::pin(self.query("bank", "balance", "account", &args, at)).await?;
            }
        }
        Ok(true)
    }
}

fn account(number: u64) -> Val {
    Val::String(format!("{number:08}"))
}
