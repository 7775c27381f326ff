//! [`GuestFault`]: the ways in which a guest fails.
//!
//! A guest fault is an outcome and is the same on every replica. A local failure is a
//! [`crate::view::HostError`]. The human-readable cause of a fault goes in the call's log lines,
//! not in the outcome; see [`CAUSE`].

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::{describe_table_keys, table_pattern};
use crate::key::Pattern;
use crate::limits::{
    CALL_COMMIT_BYTES_MAX, CALL_READ_BYTES_MAX, CALL_READ_KEYS_BYTES_MAX, CALL_READS_MAX,
    CALL_SCANNED_KEYS_MAX, CALL_WRITES_MAX, TXN_BYTES_MAX, VAL_NODES_MAX, VALS_BYTES_MAX,
};
use crate::placement::{TABLE_PREFIX, table_name};

/// The prefix of a call's final log line when it gives the cause of a fault. The host adds such a
/// line for faults that it can explain. A guest can also log such a line before trapping, as the
/// SDK does on panic.
pub const CAUSE: &str = "failed: ";

/// The prefix of the cause that the host reports for [`GuestFault::OutOfFuel`].
pub const FUEL_CAUSE: &str = "it spent ";

/// The prefix of the cause that the Rust SDK reports for a panic.
const PANIC_CAUSE: &str = "panicked";

/// A guest failure. It is the same on every replica and does not affect later calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestFault {
    /// The guest used all its fuel.
    OutOfFuel,
    /// The guest executed `unreachable`. In most languages this means a panic; it also occurs when
    /// the call depth limit is exceeded.
    Unreachable,
    /// The guest exceeded its memory or table limit and could not continue.
    OutOfMemory,
    /// An out-of-bounds memory or table access.
    OutOfBounds,
    /// Integer division by zero, overflow, or an invalid float-to-integer conversion.
    Arithmetic,
    /// Indirect call of a null or wrongly typed function.
    BadIndirectCall,
    /// The guest broke the component model's rules, for example with a string that is not UTF-8.
    BadInterface,
    /// The guest exceeded the per-call limit on keys or bytes written.
    TooManyWrites,
    /// The guest used an empty key, or an oversized key or value.
    KeyOrValueLength,
    /// A call that may cross shards exceeded a limit on its reads.
    TooManyReads,
    /// The result exceeds the size limit.
    ResultTooLarge,
    /// Any other WebAssembly trap.
    Trap,
    /// The guest accessed keys outside its alias's key scope.
    OutOfScope { keys: Pattern },
    /// The call may not cross shards, but the guest accessed keys without its routing key's tag.
    OtherTag { keys: Pattern },
    /// The guest asked for the revision of its writes in a cross-shard call.
    RevisionUnknown,
    /// The guest wrote a table's key, or read an entry of a global index, directly.
    TableKey,
    /// A table or index does not exist, differs from the guest's declaration, or is corrupt.
    Table,
    /// A table or index is unavailable until a schema change finishes. The client retries the call.
    SchemaChanging,
    /// A function that is declared read-only made a write.
    ReadOnly,
    /// The guest set a timer or a TTL with invalid arguments.
    Timer,
    /// The guest reported an exception that it did not catch, and then executed `unreachable`.
    Exception,
}

impl GuestFault {
    /// Returns the fault of a guest that has logged these lines and then executed `unreachable`.
    /// An interpreter ends a call in this way after an uncaught exception.
    pub fn of_abort(lines: &[String]) -> Self {
        match Self::Unreachable.cause(lines) {
            Some(cause) if !cause.starts_with(PANIC_CAUSE) => Self::Exception,
            _ => Self::Unreachable,
        }
    }

    /// Describes the fault, including the cause from the call's log lines.
    pub fn explained(&self, lines: &[String]) -> String {
        match (self, self.cause(lines)) {
            (Self::Unreachable | Self::Exception, Some(cause)) => cause.into(),
            (_, Some(cause)) => format!("{self}: {cause}"),
            (_, None) => self.to_string(),
        }
    }

    /// Returns the cause of this fault from the call's log lines, if present.
    pub fn cause<'a>(&self, lines: &'a [String]) -> Option<&'a str> {
        let cause = lines.last()?.strip_prefix(CAUSE);
        cause.filter(|cause| match self {
            // The host can raise these faults at any point, so the guest's last log line may be
            // unrelated.
            Self::OutOfFuel => cause.starts_with(FUEL_CAUSE),
            Self::TooManyWrites
            | Self::TooManyReads
            | Self::ResultTooLarge
            | Self::OutOfScope { .. }
            | Self::OtherTag { .. }
            | Self::TableKey
            | Self::ReadOnly
            | Self::RevisionUnknown => false,
            _ => true,
        })
    }
}

impl fmt::Display for GuestFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfFuel => write!(f, "out of fuel"),
            Self::Unreachable => write!(f, "panicked or overflowed the call stack"),
            Self::Exception => write!(f, "threw an uncaught exception"),
            Self::OutOfMemory => write!(f, "out of memory"),
            Self::OutOfBounds => write!(f, "access out of bounds"),
            Self::Arithmetic => write!(f, "arithmetic trap"),
            Self::BadIndirectCall => write!(f, "bad indirect call"),
            Self::BadInterface => {
                write!(f, "violated the component model ABI, or returned an invalid value")
            }
            Self::TooManyWrites => write!(
                f,
                "wrote more than {CALL_WRITES_MAX} keys or {TXN_BYTES_MAX} bytes, where a row and \
                 each of its index entries is a key: split the work into several calls"
            ),
            Self::KeyOrValueLength => write!(f, "used a key or value with an invalid length"),
            Self::TooManyReads => write!(
                f,
                "exceeded the limits of a cross-shard call: {CALL_READS_MAX} reads, \
                 {CALL_SCANNED_KEYS_MAX} scanned keys, {CALL_READ_KEYS_BYTES_MAX} bytes of keys \
                 ({CALL_COMMIT_BYTES_MAX} together with its writes) and {CALL_READ_BYTES_MAX} of \
                 records; use a cursor instead of an offset, and a declared count"
            ),
            Self::OtherTag { keys } => write!(
                f,
                "accessed {keys}, which has a different tag from the call and may be on another \
                 shard: use the same {{tag}} in all keys, or declare the function cross-shard"
            ),
            Self::RevisionUnknown => write!(
                f,
                "requested the revision in a cross-shard call, where each shard assigns its own at \
                 commit: use a counter key instead"
            ),
            Self::ResultTooLarge => write!(
                f,
                "result exceeds {VALS_BYTES_MAX} bytes or {VAL_NODES_MAX} values: return fewer rows"
            ),
            Self::TableKey => write!(f, "accessed a key under {TABLE_PREFIX}: use the table API"),
            Self::Table => write!(f, "cannot use a table"),
            Self::SchemaChanging => {
                write!(f, "a schema change is in progress (see `aspen table jobs`)")
            }
            Self::ReadOnly => write!(f, "made a write, but is declared read-only"),
            Self::Timer => write!(f, "cannot set a timer or TTL"),
            Self::Trap => write!(f, "trapped"),
            Self::OutOfScope { keys } if let Some(table) = table_name(keys.begin()) => {
                let part = describe_table_keys(table, keys);
                let pattern = table_pattern(table, keys);
                write!(
                    f,
                    "accessed {part}, outside its key scope: to allow that, add {pattern} with \
                     `aspen auth scope`"
                )
            }
            Self::OutOfScope { keys } => {
                write!(f, "accessed {keys}, outside its key scope: see `aspen auth scope --help`")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_is_explained_by_the_last_log_line_of_its_call() {
        let check = |fault: GuestFault, lines: &[&str], text: &str| {
            let lines: Vec<String> = lines.iter().map(|line| line.to_string()).collect();
            assert_eq!(fault.explained(&lines), text);
        };
        let panic = "failed: panicked at src/lib.rs:3:5: no account";
        check(GuestFault::Unreachable, &["a", panic], "panicked at src/lib.rs:3:5: no account");
        check(GuestFault::Unreachable, &[panic, "a"], "panicked or overflowed the call stack");
        check(GuestFault::Unreachable, &[], "panicked or overflowed the call stack");
        check(GuestFault::OutOfBounds, &["failed: x"], "access out of bounds: x");
        check(GuestFault::OutOfFuel, &["failed: x"], "out of fuel");
        check(GuestFault::ResultTooLarge, &["failed: x"], &GuestFault::ResultTooLarge.to_string());
        check(GuestFault::OutOfFuel, &["failed: it spent 9%"], "out of fuel: it spent 9%");
    }

    #[test]
    fn fault_outside_the_key_scope_names_the_table() {
        let keys = "@table/stock/schema/{0}".parse().unwrap();
        let message = GuestFault::OutOfScope { keys }.to_string();
        assert!(message.starts_with("accessed the schema of table stock, "), "{message}");
        assert!(message.contains("add @table/stock/* "), "{message}");
    }
}
