//! Fuzz tests: every decoder of untrusted input returns a value or a typed error.

#![cfg(not(madsim))]

use aspen_tests::fuzz::Counting;

mod access;
mod codec;
mod components;
mod frames;
mod batches;
mod texts;

#[global_allocator]
static ALLOCATOR: Counting = Counting;
