//! Real clusters over iroh, in this process: a module for each thing that they promise.
//!
//! One program, because each that links a node takes a minute of building. Clusters of processes, which can
//! be killed, are in `host/aspen/tests`.

#![cfg(not(madsim))]

mod access;
mod across;
mod admission_control;
mod changes;
mod clients;
mod consumers;
mod divergence;
mod history;
mod key_value_store;
mod logs;
mod members;
mod names;
mod paths;
mod placement;
mod query;
mod ranges;
mod replay;
mod room;
mod scan;
mod schedules;
mod shards;
mod stops;
mod storage;
mod tenants;
mod time;
mod transactions;
mod typed;
mod upload;
mod verify;
mod version_gate;
