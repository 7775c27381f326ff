//! The integration tests of the transports. `peers` is their helper.

#![cfg(not(madsim))]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

mod peers;

mod faults;
mod requests;
mod shares;
