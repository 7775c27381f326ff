//! Changes the shard count of a running cluster.
//!
//! The job is a part of the placement map. The system group's leader drives it (`driver.rs`), and
//! each source's leader sends its records directly to the targets (`source.rs`). A shard that has
//! missed the end of the job catches up by itself (`missed.rs`). Out of scope: the protocol's
//! rules, which apply enforces (`aspen_core::apply`). See `docs/design/resharding.md`.

mod step;
mod source;
mod driver;
mod missed;

pub use driver::run;
pub use missed::finish_missed;
pub use source::{serve, status};
