//! Monitoring: status, metrics, request tracing and the slow request log.
//!
//! Guarantees that responses use only local state, so they are available without a quorum.

mod hot_keys;
mod memory;
mod metrics;
mod recorder;
mod request_log;
mod status;

pub use memory::charge_memory;
pub use metrics::{end_of, kind_of, metrics, record_conflicts, sample_rates};
pub use recorder::RequestRecorder;
pub use request_log::{SlowRequest, Waits, add_elapsed, function_of, span_of};
pub use status::{cluster, disk_use, status};
