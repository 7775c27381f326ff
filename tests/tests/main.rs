//! The tests that span several crates, with one module for each area.
//!
//! They share one binary, because every binary that contains a node is compiled and linked again
//! after each edit. Out of scope: `simulation.rs`, which needs the simulator's build.

#![cfg(not(madsim))]

mod client_gen;
mod cluster;
mod formats;
mod functions;
mod fuzz;
mod history;
mod lint;
mod numbers;
mod script;
mod scripts;
mod table_model;
mod typed_values;
