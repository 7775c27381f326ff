//! The integration tests of the SDK and its test harness.

#![cfg(not(target_arch = "wasm32"))]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

mod faults;
mod keys;
mod records;
mod selections;
mod state_machine;
mod store;
mod tables;
