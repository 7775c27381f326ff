//! The subcommands. A top-level command has a file, and its parts are in the directory of that
//! name. Each file defines both arguments and handlers.
//!
//! Most handlers send a request and print the response. Out of scope: dispatch (`cli.rs`).

pub mod common;

pub mod auth;
pub mod backup;
pub mod build;
pub mod calls;
pub mod changes;
pub mod cluster;
pub mod data;
pub mod debug;
pub mod dev;
pub mod function;
pub mod gateway;
pub mod keys;
pub mod leases;
pub mod node;
pub mod sql;
pub mod status;
pub mod table;
pub mod test;
pub mod top;
pub mod txn;
