//! The rules of tables: schemas, key layout, index maintenance and schema changes.
//!
//! The function host, the clients and the native test harness all use this crate, so a row has the
//! same keys and bytes whichever of them wrote it. Guarantees that results, including error
//! messages, depend only on the arguments. Out of scope: I/O, which is behind a trait. A
//! WebAssembly build contains only the encodings and the error type.
//!
//! The design is in `docs/design/tables.md`. Start reading at `write.rs`.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `limits`, `error`: bounds and errors
//! - `scalar`: decimals, dates, timestamps and UUIDs
//! - `cbor`, `tuple`: the encodings of values and keys
//! - `cursor`: the cursor before all rows
//! - `value`, `types`, `schema`: dynamic values, their types, and table declarations
//! - `codec`: the stored encoding of typed values, and the messages to functions
//! - `component`: the schemas in a WebAssembly component
//! - `descriptor`: a table's registered schema and the state of its schema change
//! - `row`, `layout`: stored rows, and the keys of rows and index entries
//! - `select`: selections, their key ranges and their cursors
//! - `evolve`: schema changes
//! - `store`, `write`: the storage interface, and writes that maintain indexes
//! - `shadow`: the copies of rows that a schema change builds
//! - `scans`: the state that keeps a function's iterators stable
//! - `merge`: reading several ranges in one order
//! - `replicated`: a function's access to its shard's copy of a replicated table
//! - `guest`: the operations of `aspen:function/tables`

pub mod limits;
mod error;
pub mod scalar;
pub mod cbor;
pub mod tuple;
pub mod cursor;
#[cfg(not(target_arch = "wasm32"))]
pub mod value;
#[cfg(not(target_arch = "wasm32"))]
pub mod types;
#[cfg(not(target_arch = "wasm32"))]
pub mod schema;
#[cfg(not(target_arch = "wasm32"))]
pub mod codec;
#[cfg(not(target_arch = "wasm32"))]
pub mod component;
#[cfg(not(target_arch = "wasm32"))]
pub mod descriptor;
#[cfg(not(target_arch = "wasm32"))]
pub mod row;
#[cfg(not(target_arch = "wasm32"))]
pub mod layout;
#[cfg(not(target_arch = "wasm32"))]
pub mod select;
#[cfg(not(target_arch = "wasm32"))]
pub mod evolve;
#[cfg(not(target_arch = "wasm32"))]
pub mod store;
#[cfg(not(target_arch = "wasm32"))]
pub mod write;
#[cfg(not(target_arch = "wasm32"))]
pub mod shadow;
#[cfg(not(target_arch = "wasm32"))]
pub mod scans;
#[cfg(not(target_arch = "wasm32"))]
mod merge;
#[cfg(not(target_arch = "wasm32"))]
mod replicated;
#[cfg(not(target_arch = "wasm32"))]
pub mod guest;

pub use error::{Constraint, TableError, TableErrorKind};
pub use {chrono, rust_decimal, uuid};
