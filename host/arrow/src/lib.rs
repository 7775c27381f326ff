//! Converts the stored rows of a table to Apache Arrow record batches.
//!
//! Guarantees that no value is rounded, and that only types are used that pyarrow, Polars and
//! DuckDB all read correctly; see `docs/guides/data-frames.md`. Out of scope: reading rows, and the
//! IPC and C interfaces.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `column`: the Arrow array for the values of one type
//! - `survey`: the scale of decimals that declare none
//! - `batch`: the schema and the batches of a table

mod column;
mod survey;
mod batch;

pub use batch::Batcher;
pub use survey::Survey;
