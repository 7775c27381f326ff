//! Helpers for randomized tests: mutated inputs, a counting allocator, and the share of the cases
//! that a run covers.
//!
//! Guarantees that it depends on no other crate of Aspen, so that every crate's unit tests can use
//! it without waiting for the server to build.

mod allocator;
mod inputs;
pub mod share;

pub use allocator::{Counting, allocated};
pub use inputs::{Mutation, mutated, mutation};
