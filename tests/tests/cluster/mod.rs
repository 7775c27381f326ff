//! Tests on real in-process clusters over iroh, with one module per guarantee.
//!
//! Tests that kill real processes are in `tests/system/tests`.

mod access;
mod batches;
mod changes;
mod clients;
mod consumers;
mod corruption;
mod divergence;
mod early_reads;
mod forwarding;
mod history;
mod idempotency;
mod key_value_store;
mod live;
mod logs;
mod lost_nodes;
mod members;
mod memory;
mod names;
mod outcomes;
mod paths;
mod query;
mod ranges;
mod replay;
mod reservations;
mod reshard;
mod reuse;
mod routing;
mod space;
mod scan;
mod scheduling;
mod timers;
mod sharding;
mod shutdown;
mod storage;
mod streams;
mod tables;
mod tenants;
mod time;
mod timing;
mod transactions;
mod typed;
mod upload;
mod verify;
mod version_gate;
