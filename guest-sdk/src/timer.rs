//! Timers, which call an export of the same alias later.
//!
//! Guarantees that a change to a timer commits with the call's writes, and that a timer fires
//! exactly once and never early. A name is at most 512 bytes. Its `{tag}` determines the shard on
//! which the export runs, and follows the same rules as the tag of a key.
//!
//! ```
//! use aspen_guest::{context, testing::Harness, timer};
//!
//! let mut shard = Harness::new();
//! let release = timer::call("release", ("tea", 7));
//! shard.run(|| timer::set("{tea}/hold/7", context::time_ms() + 60_000, release));
//! assert_eq!(shard.timer_due("{tea}/hold/7"), Some(60_000));
//! ```

use serde::Serialize;

use crate::{imports, value};

/// An export and its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    function: String,
    args: Vec<u8>,
}

/// Describes a call by the export's Rust or WIT name and a tuple of arguments, such as `()`,
/// `(id,)` or `(&item, id)`. The encoded arguments may take up to 4 KiB.
///
/// # Panics
/// If the arguments cannot be stored as a record; see [`crate::store::put_as`].
#[track_caller]
pub fn call(function: &str, args: impl Serialize) -> Call {
    Call { function: function.into(), args: value::to_arguments(function, &args) }
}

/// Creates or replaces a timer that makes `call` at `at_ms`, in Unix milliseconds. The current call
/// faults if the export does not exist, is cross-shard, or would not accept the arguments.
pub fn set(name: impl AsRef<[u8]>, at_ms: u64, call: Call) {
    imports::set_timer(name.as_ref(), at_ms, None, &call.function, &call.args);
}

/// Like [`set`], but the timer repeats at intervals of `every_ms` (at least 1,000). Runs that are
/// missed during an outage are coalesced into one.
pub fn repeat(name: impl AsRef<[u8]>, first_ms: u64, every_ms: u64, call: Call) {
    imports::set_timer(name.as_ref(), first_ms, Some(every_ms), &call.function, &call.args);
}

/// Deletes a timer if it exists.
pub fn cancel(name: impl AsRef<[u8]>) {
    imports::cancel_timer(name.as_ref());
}
