//! Measurements of individual features. Each scenario sets up its own cluster.
//!
//! Nodes and clients share this machine, so compare only the results of one run.

mod attack_guests;
mod attacks;
mod backup;
mod call;
mod failover;
mod migration;
mod results;
mod shards;
mod tenants;
mod transactions;
mod wan;

use crate::workload::{Failure, Options};

type Scenario = fn(Options) -> Result<(), Failure>;

const ALL: [(&str, Scenario, &str); 10] = [
    ("attacks", |_| attacks::measure(), "CPU time per unit of fuel for hostile functions"),
    ("backup", backup::measure, "backup and restore of 1 GB, and their effect on clients"),
    ("call", |_| call::measure(), "the cost of applying one call"),
    ("declaration", shards::declaration, "a cross-shard function that stays on one shard"),
    ("failover", |_| failover::measure(), "downtime after a leader is killed"),
    ("migration", |_| migration::measure(), "pauses while a million rows migrate under load"),
    ("shards", shards::measure, "the cost of sharding and of cross-shard transactions"),
    ("tenants", tenants::measure, "a tenant's throughput beside a hostile tenant"),
    ("transactions", transactions::measure, "optimistic transactions against functions"),
    ("wan", |_| wan::measure(), "distance, loss and NAT on an emulated network; needs root"),
];

pub fn find(name: &str) -> Option<Scenario> {
    ALL.iter().find(|(known, ..)| *known == name).map(|(_, scenario, _)| *scenario)
}

pub fn help() -> String {
    ALL.map(|(name, _, summary)| format!("\n  {name:<14} {summary}")).concat()
}
