//! Tables: typed reads and watches, imports, consistency checks and schema changes.
//!
//! Functions declare and write tables; see `docs/guides/tables.md`. Uploading a component registers
//! its tables. Everything here requires permissions on the keys under `@table/NAME/`.
//!
//! ```no_run
//! # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::Error> {
//! use aspen_client::{ReadAt, tables::Query};
//! let query = Query::index("by_status", ["UA1545".into(), "waiting".into()]);
//! for row in client.tables().scan("booking", &query, ReadAt::Latest).await?.rows {
//!     println!("{}", row.fields);
//! }
//! # Ok(()) }
//! ```

mod replicated;
mod descriptors;
// Nodes copy the rows of a schema change with these two.
#[doc(hidden)]
pub mod batch;
#[doc(hidden)]
pub mod rewrite;
mod import;
mod jobs;
mod check;
mod tag_order;
mod merge;
mod query;
mod read;
mod totals;
mod cursor;

pub use aspen_core::state::{Allow, Job, JobFailure, JobPhase, JobSpec, JobTask};
pub use aspen_tables::descriptor::{Descriptor, FormerVersion, IndexDescriptor, TableState};
pub use aspen_tables::evolve::Change as SchemaChange;
pub use aspen_tables::schema::{Encoding, Field, Index, IndexKind, Previous, Schema};
pub use aspen_tables::select::Selection;
pub use aspen_tables::types::Type;
pub use aspen_tables::value::Value as FieldValue;
pub use aspen_tables::{Constraint, TableError, TableErrorKind};

pub use self::check::{CheckReport, Problem, ProblemKind};
pub use self::cursor::{Projection, RowCursor};
pub use self::import::{ImportMode, ImportRow, VERSION_FIELD, check_row_version};
pub use self::query::{Query, any_of};
pub use self::read::{Row, RowChange, RowPage, RowWatch};
pub use self::totals::{Group, Total};
pub use crate::handles::{SchemaEvent, SchemaObserver, Tables};
