//! Admission control: throttles calls to long-running functions.
//!
//! Guarantees that apply never depends on admission control, which only decides when a call is
//! proposed, using the local clock. Other modules use [`AdmissionControl`]. The rules in `rules.rs`
//! build on gates (`gate.rs`) and function costs (`costs.rs`).

mod control;
mod costs;
mod gate;
mod rules;

pub use control::{AdmissionControl, Pass};
pub use rules::Executor;
