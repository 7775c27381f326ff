//! The native part of the `aspen` package for Node.js. The public classes are in `lib`.
//!
//! Each operation returns a promise. Keys, values, arguments and results are passed as bytes;
//! arguments and results use the `aspen_core::val` encoding. Guarantees that errors are JSON
//! objects, which `lib/errors.js` converts to error classes.

mod run;
mod arguments;
mod records;
mod transaction;
mod streams;
mod tables;
pub mod client;
