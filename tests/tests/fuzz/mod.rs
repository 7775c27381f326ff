//! Fuzz tests: every decoder of untrusted input returns a value or a typed error.

use aspen_fuzz::Counting;

mod access;
mod catalog;
mod codec;
mod components;
mod frames;
mod batches;
mod texts;

#[global_allocator]
static ALLOCATOR: Counting = Counting;
