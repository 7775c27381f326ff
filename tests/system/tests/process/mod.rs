//! End-to-end tests of the `aspen` binary: command output, exit codes, and servers that are killed
//! or run out of disk space.
//!
//! `server` manages the processes; every other file covers one group of commands.

mod access;
mod address;
mod backup;
mod building;
mod changes;
mod compile_bombs;
mod conformance;
mod deployments;
mod discovery;
mod documents;
mod dumps;
mod examples;
mod fidelity;
mod follow;
mod directory;
mod forms;
mod full_disk;
mod functions;
mod gateway;
mod imports;
mod isolation;
mod javascript;
mod membership;
mod memory;
mod metrics;
mod operations;
mod orchestrators;
mod placement;
mod project;
mod python;
mod recovery;
mod python_sdk;
mod results;
mod reload;
mod restore;
mod policies;
mod server;
mod service;
mod session;
mod sql;
mod status;
mod tables;
mod migrations;
mod testing;
mod text;
mod top;
mod txn;
mod typescript;
mod verify;
