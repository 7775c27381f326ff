//! Shared infrastructure for the tests that span several crates.
//!
//! The tests themselves are in `tests/tests`, one file or directory for each area.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `guests`, `tables`, `tamper`, `typed`: standalone inputs and tools
//! - `timer_model`: checking the changes and runs of a timer
//! - `history`: recording the reads and writes of clients, and checking them for strict
//!   serializability
//! - `hostile`: arbitrary well-formed requests from an authenticated client
//! - `lifecycle`: sequences of operator actions, and what they cover
//! - `cluster`, `lone_node`, `load`: real in-process clusters and load generation
//! - `sweep`: running many seeds of the simulator
//! - `sim`: whole clusters in the deterministic simulator

// The simulator's runtime is a drop-in replacement for tokio.
#[cfg(madsim)]
extern crate madsim_tokio as tokio;

pub mod guests;
pub mod tables;
#[cfg(not(madsim))]
pub mod tamper;
#[cfg(not(madsim))]
pub mod typed;

pub mod timer_model;

pub mod history;

pub mod hostile;

pub mod lifecycle;

#[cfg(not(madsim))]
pub mod cluster;
#[cfg(not(madsim))]
pub mod lone_node;
#[cfg(not(madsim))]
pub mod load;

#[cfg(madsim)]
pub mod sweep;

#[cfg(madsim)]
pub mod sim;
