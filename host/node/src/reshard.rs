//! Changes the shard count of a running cluster.
//!
//! The job is a part of the placement map. The system group's leader drives it (`driver.rs`), and
//! each source's leader sends its records directly to the targets (`source.rs`). Out of scope: the
//! protocol's rules, which apply enforces (`aspen_core::apply`). See `docs/design/resharding.md`.

mod step;
mod source;
mod driver;

pub use driver::run;
pub use source::{serve, status};
