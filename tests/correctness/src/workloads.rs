//! The workloads. Each runs until the faults are over, and then checks the final state.

mod bank;
mod histories;
mod live;
mod tables;
mod timers;

use aspen_client::Client;
use futures::future::LocalBoxFuture;

use crate::check::{Check, Result};
use crate::site::Site;

pub struct Workload {
    pub name: &'static str,
    /// The operations and invariants, for the report.
    pub description: &'static str,
    /// Returns an error as soon as an invariant is violated.
    pub run: for<'a> fn(&'a Site<'a>) -> LocalBoxFuture<'a, Result<Vec<Check>>>,
}

pub const REGISTERS: &str = "registers";

pub const ALL: [Workload; 6] = [
    Workload {
        name: REGISTERS,
        description: "Gets, puts and deletes on every shard. Both checkers must find the history \
            linearizable. The keys change regularly, which bounds porcupine's search, and all are \
            read again at the end.",
        run: |site| Box::pin(histories::registers(site)),
    },
    Workload {
        name: "transactions",
        description: "Optimistic transactions on ten keys of one shard, with range reads, and on \
            ten keys across shards. Each history must be strictly serializable.",
        run: |site| Box::pin(histories::transactions(site)),
    },
    Workload {
        name: "calls",
        description: "Six workers contend for ten accounts, with a function that transfers money \
            across shards. Every snapshot must have the same total, and each final balance must \
            equal the sum of its transfers.",
        run: |site| Box::pin(bank::run(site)),
    },
    Workload {
        name: "tables",
        description: "A function writes and deletes rows of a table with local, global, unique and \
            aggregate indexes. In every snapshot, the indexes must match the rows, and the \
            reader's own rows must match its last writes.",
        run: |site| Box::pin(tables::run(site)),
    },
    Workload {
        name: "timers",
        description: "Functions set, replace and cancel timers. A timer must fire exactly once \
            unless it was replaced or canceled first, and never before it is due in entry time.",
        run: |site| Box::pin(timers::run(site)),
    },
    Workload {
        name: "live-queries",
        description: "A transaction advances counters on several shards. Subscribers must see only \
            whole transactions, in order, including the last. A first result must include every \
            acknowledged write.",
        run: |site| Box::pin(live::run(site)),
    },
];

/// Creates the initial data. The example components must have been uploaded.
pub async fn prepare(client: &Client) -> Result<()> {
    bank::prepare(client).await?;
    tables::prepare(client).await
}
