//! Helpers for randomized tests: mutated inputs, a counting allocator, and the share of the cases
//! that a run covers.
//!
//! Guarantees that it depends on no other crate of Aspen, so that every crate's unit tests can use
//! it without waiting for the server to build.

mod allocator;
mod inputs;
pub mod share;

use proptest::test_runner::Config;

pub use crate::allocator::{Counting, allocated};
pub use crate::inputs::{Mutation, mutated, mutation};
use crate::share::Share;

/// Returns the settings of a property test that runs `all` cases in `make test-all`, and its
/// [`Share`] of them otherwise. Every run draws new cases.
pub fn cases(all: u32) -> Config {
    Config::with_cases(Share::of_this_run().cases(all))
}
