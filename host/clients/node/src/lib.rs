//! The native part of the `aspen` package for Node.js. The public classes are in `lib`.
//!
//! Each operation returns a promise. Keys, values, arguments and results are passed as bytes; the
//! last two use the `aspen_core::val` encoding. Guarantees that errors are JSON objects, which
//! `lib/errors.js` converts to error classes.

mod run;
mod records;
mod streams;
mod transaction;
pub mod client;
