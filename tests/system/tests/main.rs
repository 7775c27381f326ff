//! The system tests: `attacks` injects faults under load, and `process` runs the commands.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

mod attacks;
mod process;
