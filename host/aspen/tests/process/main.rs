//! The `aspen` program as a user meets it: the output and exit codes of its commands, and servers that
//! are killed or have no room on their disk.
//!
//! `server` has the processes; the rest is one file per group of commands.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

mod access;
mod address;
mod backup;
mod building;
mod changes;
mod conformance;
mod documents;
mod fidelity;
mod follow;
mod folder;
mod functions;
mod isolation;
mod javascript;
mod membership;
mod metrics;
mod operate;
mod placement;
mod python;
mod recovery;
mod restore;
mod rights;
mod server;
mod service;
mod session;
mod status;
mod testing;
mod text;
mod top;
mod txn;
mod verify;
