//! The `aspen` command line: argument parsing and output. Start reading at [`cli`].
//!
//! Out of scope: the operations behind the commands, which are implemented in the client, server,
//! backup and toolchain crates.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `stderr`: messages on standard error
//! - `failure`: command failures and exit codes
//! - `panic_hook`: the exit after a panic
//! - `print`: lines, sizes, times and records on standard output
//! - `rows`: values that may be the rows of tables
//! - `txn_words`, `txn_print`, `txn_text`: transactions as text
//! - `commands`: the arguments and the handler of each subcommand
//! - `cli`: the command line
//! - `logging`: the log on standard error
//! - `process`: the runtime and the exit code

// The simulator has no command line.
#![cfg(not(madsim))]

extern crate tokio_real as tokio;

#[macro_use]
pub mod stderr;
pub mod failure;
pub mod panic_hook;
pub mod print;
pub mod rows;
pub mod txn_words;
pub mod txn_print;
pub mod txn_text;
pub mod commands;
pub mod cli;
pub mod logging;
pub mod process;
