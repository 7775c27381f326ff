//! The library behind the `aspen` binary, also used by tests, the demo and the benchmarks.
//!
//! The entry point is `main.rs`. Out of scope: anything the other crates already provide. Start
//! reading at [`cli`].
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `failure`: command failures and exit codes
//! - `print`: lines, sizes, times and records on standard output
//! - `txn_words`, `txn_print`, `txn_text`: transactions as text
//! - `language`: the languages of functions and clients
//! - `build`, `scaffold`: new functions and their components
//! - `test_engine`: runs a component for the tests of its project
//! - `client_gen`: typed client generation
//! - `listen_config`, `server`, `member`, `dev`, `join`: nodes in this process
//! - `metrics`: node metrics in Prometheus format
//! - `health`: the checks of a running cluster
//! - `backup`: cluster backup and restore
//! - `commands`: the arguments and the handler of each subcommand
//! - `cli`: the command line

// Backups run in the simulator too, whose runtime has the interface of tokio.
#[cfg(madsim)]
extern crate madsim_tokio as tokio;
#[cfg(not(madsim))]
extern crate tokio_real as tokio;

pub mod failure;

pub mod print;

#[cfg(not(madsim))]
pub mod txn_words;
#[cfg(not(madsim))]
pub mod txn_print;
#[cfg(not(madsim))]
pub mod txn_text;

#[cfg(not(madsim))]
pub mod language;

pub mod build;
#[cfg(not(madsim))]
pub mod scaffold;

#[cfg(not(madsim))]
pub mod test_engine;

#[cfg(not(madsim))]
pub mod client_gen;

#[cfg(not(madsim))]
pub mod listen_config;
#[cfg(not(madsim))]
pub mod server;
#[cfg(not(madsim))]
pub mod member;
#[cfg(not(madsim))]
pub mod dev;
#[cfg(not(madsim))]
pub mod join;

#[cfg(not(madsim))]
pub mod metrics;

pub mod health;

pub mod backup;

#[cfg(not(madsim))]
pub mod commands;

#[cfg(not(madsim))]
pub mod cli;
