//! The counterpart of `aspen-load` for etcd, Valkey and PostgreSQL. It runs the same workloads, on
//! one thread.
//!
//! Out of scope: starting and configuring the servers (`benches/suite`).

mod workload;

mod tpcc;
mod peer;

mod etcd;
mod postgres;
mod postgres_tpcc;
mod valkey;

use std::process::ExitCode;

use crate::peer::{Peer, Result};
use crate::tpcc::{TPCC_OPTIONS, Terminal};
use crate::workload::{Arguments, Audit, Load, OPENING_BALANCE, OPTIONS, Operation};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: peer-load put|get|transfer|fill|audit-accounts --connect URL [OPTION VALUE]...
       peer-load tpcc --connect postgresql://USER@HOST:PORT [OPTION VALUE]...
  --connect      the leader: etcd://HOST:PORT, valkey://HOST:PORT or postgresql://USER@HOST:PORT";

fn main() -> ExitCode {
    let runtime = tokio_real::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(select())) {
        Ok(json) => {
            println!("{json}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            let cause = error.source().map(|it| format!(": {it}")).unwrap_or_default();
            eprintln!("peer-load: {error}{cause}");
            ExitCode::FAILURE
        }
    }
}

fn usage() -> String {
    format!("{USAGE}{OPTIONS}{TPCC_OPTIONS}")
}

async fn select() -> Result<String> {
    let mut arguments = Arguments::read().ok_or_else(usage)?;
    let url = arguments.given.remove("--connect").ok_or_else(usage)?;
    match url.split_once("://") {
        Some(("etcd", address)) => run::<etcd::Etcd>(address, arguments).await,
        Some(("valkey", address)) => run::<valkey::Valkey>(address, arguments).await,
        Some(("postgresql", _)) if arguments.command == "tpcc" => {
            let terminal = Terminal::new(&mut arguments).ok_or_else(usage)?;
            postgres_tpcc::run(&url, terminal, arguments.options().ok_or_else(usage)?).await
        }
        Some(("postgresql", _)) => run::<postgres::Postgres>(&url, arguments).await,
        _ => Err(usage().into()),
    }
}

async fn run<P: Peer>(address: &str, mut arguments: Arguments) -> Result<String> {
    let (options, mut connections) = (arguments.options().ok_or_else(usage)?, vec![]);
    for _ in 0..options.connections {
        connections.push(P::connect(address).await?);
    }
    match arguments.command.as_str() {
        "fill" => connections[0].fill(options.keys).await.map(|()| "{}".into()),
        "audit-accounts" => {
            let mut audit = Audit::default();
            for balance in connections[0].balances(options.keys).await? {
                audit.add(OPENING_BALANCE, balance);
            }
            Ok(audit.json())
        }
        name => Load::new(Operation::parse(name)?, options).run(connections).await,
    }
}
