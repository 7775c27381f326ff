//! The integration tests of the function runtime. `guest` builds their components.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::unreachable,
    reason = "a test fails by a panic, also in its helper functions"
)]

mod guest;

mod calls;
mod causes;
mod golden;
mod hostile;
mod large;
