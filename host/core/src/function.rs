//! Functions: types, calls, the runtime trait, and call metrics.
//!
//! Out of scope: running functions (`aspen-functions`) and applying calls (`apply/call.rs`).

mod signature;
mod case_name;
mod digits;
mod directives;
mod compatibility;
mod call;
mod fault;
mod functions;
mod histogram;
mod statistics;
mod call_log;

pub use call::{Call, CallScope};
pub use call_log::{CallEndKind, CallLog, CallRecord, CallReport};
pub use case_name::{display_case, escape_case, is_label, unescape_case};
pub use directives::{ROUTING_SECTION, is_directive};
pub use fault::{CAUSE, FUEL_CAUSE, GuestFault};
pub use functions::{CallEnd, CallInput, CallResult, Functions, NoFunctions, Observed};
pub use histogram::Histogram;
pub use signature::{Field, FunctionSignature, Manifest, Type};
pub use statistics::{Contention, FunctionStatistics};
