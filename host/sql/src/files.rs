//! `aspen table export` and `aspen table import` for Parquet and Arrow's IPC formats.
//!
//! Guarantees that an import reads an exported table back unchanged. Out of scope: the types of the
//! columns (`aspen-arrow`), and everything that the text formats also need (the `aspen` crate).

mod write;
mod cells;
mod read;

pub use read::import;
pub use write::export;
