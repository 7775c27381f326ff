//! The subcommands, with one file per topic. Each file defines both arguments and handlers.
//!
//! Most handlers send a request and print the response. Out of scope: dispatch (`cli.rs`).

pub mod connect;
pub mod values;
pub mod idempotency;

pub mod checkup;
mod compatibility;
mod disk_use;
mod dry_run;
pub mod fuel_limit;
mod full_disk;
mod names;
mod replace;
mod schema_progress;
mod serving;
mod timing;

pub mod auth;
pub mod audit;
pub mod quota;
pub mod sign;
pub mod backup;
mod backup_bar;
pub mod build;
pub mod calls;
pub mod changes;
pub mod client_gen;
pub mod cluster;
pub mod components;
pub mod dev;
pub mod doctor;
pub mod from_node;
pub mod import;
pub mod keys;
pub mod export;
pub mod leases;
pub mod logs;
pub mod memory;
pub mod metrics;
pub mod node;
mod paths;
pub mod reload;
pub mod replay_call;
pub mod replay;
pub mod reshard;
pub mod restore;
pub mod timers;
pub mod status;
pub mod table;
pub mod sql;
pub mod test;
pub mod top;
pub mod txn;
pub mod verify;
pub mod zones;
