//! [`GuestFault`]: the ways in which a guest fails.
//!
//! A fault of a guest is an outcome: the same on every replica. A failure of this machine is a
//! [`crate::view::HostError`]. The cause of a fault is a text for people, in the log lines of the call and
//! in no outcome: see [`CAUSE`].

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::ShardId;
use crate::key::{Key, Pattern};
use crate::limits::{TXN_BYTES_MAX, TXN_OPS_MAX, VALS_BYTES_MAX};

/// The beginning of a log line that tells the cause of a fault. The line is the last of its call. The host adds
/// one for a fault that it can explain. A guest logs one before it gives up: the SDK does so for a panic.
pub const CAUSE: &str = "failed: ";

/// The beginning of the cause that the host gives for [`GuestFault::OutOfFuel`].
pub const FUEL_CAUSE: &str = "in function ";

/// The remedy for keys of other shards.
const ONE_TAG: &str = "give all keys of the call one {tag}, or call with --across";

/// The ways in which a guest fails. An outcome: the same on every replica, and the next call works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestFault {
    /// The guest used all its fuel.
    OutOfFuel,
    /// The guest ran into `unreachable`: a panic in most languages, or the call depth limit.
    Unreachable,
    /// The guest needed more memory or table than the limit and could not go on.
    OutOfMemory,
    /// An access to memory or a table out of bounds.
    OutOfBounds,
    /// Integer division by zero, overflow, or a float that fits no integer.
    Arithmetic,
    /// Indirect call of a null or wrongly typed function.
    BadIndirectCall,
    /// The guest broke the component model's rules, for example with a string that is not UTF-8.
    BadInterface,
    /// The guest wrote more keys or bytes than a call may.
    TooManyWrites,
    /// The guest used an empty or too long key, or a too long value.
    KeyOrValueLength,
    /// The guest touched a key of another shard.
    WrongShard {
        key: Key,
        /// The shard of that key.
        shard: ShardId,
    },
    /// The result is larger than a result may be.
    ResultTooLarge,
    /// Any other trap of WebAssembly.
    Trap,
    /// The guest touched keys that the functions of its name may not touch.
    OutOfReach { keys: Pattern },
    /// The guest scanned a range that may have keys on several shards, and the call runs on one.
    RangeSpansShards { keys: Pattern },
    /// The guest touched keys without the tag of the call's key, where the tag rule is enforced.
    OtherTag { keys: Pattern },
    /// The guest asked for the revision of its writes in a cross-shard call.
    RevisionUnknown,
}

impl GuestFault {
    /// Returns the fault in words, with the cause that the log lines of its call tell.
    pub fn explained(&self, lines: &[String]) -> String {
        match (self, self.cause(lines)) {
            (Self::Unreachable, Some(cause)) => cause.into(),
            (_, Some(cause)) => format!("{self}: {cause}"),
            (_, None) => self.to_string(),
        }
    }

    /// Returns the cause of this fault, if the log lines of its call tell one.
    pub fn cause<'a>(&self, lines: &'a [String]) -> Option<&'a str> {
        let cause = lines.last()?.strip_prefix(CAUSE);
        cause.filter(|cause| match self {
            // The host raises these after any line of the guest.
            Self::OutOfFuel => cause.starts_with(FUEL_CAUSE),
            Self::TooManyWrites
            | Self::WrongShard { .. }
            | Self::ResultTooLarge
            | Self::OutOfReach { .. }
            | Self::RangeSpansShards { .. }
            | Self::OtherTag { .. }
            | Self::RevisionUnknown => false,
            _ => true,
        })
    }
}

impl fmt::Display for GuestFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfFuel => write!(f, "out of fuel"),
            Self::Unreachable => write!(f, "panicked, or called too deep"),
            Self::OutOfMemory => write!(f, "out of memory"),
            Self::OutOfBounds => write!(f, "access out of bounds"),
            Self::Arithmetic => write!(f, "arithmetic trap"),
            Self::BadIndirectCall => write!(f, "bad indirect call"),
            Self::BadInterface => write!(f, "broke the component model's rules"),
            Self::TooManyWrites => {
                write!(f, "wrote more than {TXN_OPS_MAX} keys or {TXN_BYTES_MAX} bytes")
            }
            Self::KeyOrValueLength => write!(f, "used a key or value of a length not allowed"),
            Self::WrongShard { key, shard } => {
                write!(f, "touched key {key} of shard {shard}: {ONE_TAG}")
            }
            Self::RangeSpansShards { keys } => {
                write!(f, "scanned {keys}, which may have keys on other shards: {ONE_TAG}")
            }
            Self::OtherTag { keys } => write!(
                f,
                "touched {keys}, which has another tag than the call's key and may live on \
                 another shard: {ONE_TAG}"
            ),
            Self::RevisionUnknown => write!(
                f,
                "asked for the revision in a cross-shard call, where each shard assigns its own \
                 at commit: number events with a counter key instead"
            ),
            Self::ResultTooLarge => write!(f, "result is above {VALS_BYTES_MAX} bytes"),
            Self::Trap => write!(f, "trapped"),
            Self::OutOfReach { keys } => {
                write!(f, "touched {keys}, outside its key scope: see `aspen access reach --help`")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_is_explained_by_the_last_line_of_its_call() {
        let check = |fault: GuestFault, lines: &[&str], text: &str| {
            let lines: Vec<String> = lines.iter().map(|line| line.to_string()).collect();
            assert_eq!(fault.explained(&lines), text);
        };
        let panic = "failed: panicked at src/lib.rs:3:5: no account";
        check(GuestFault::Unreachable, &["a", panic], "panicked at src/lib.rs:3:5: no account");
        check(GuestFault::Unreachable, &[panic, "a"], "panicked, or called too deep");
        check(GuestFault::Unreachable, &[], "panicked, or called too deep");
        check(GuestFault::OutOfBounds, &["failed: x"], "access out of bounds: x");
        check(GuestFault::OutOfFuel, &["failed: x"], "out of fuel");
        check(GuestFault::ResultTooLarge, &["failed: x"], &GuestFault::ResultTooLarge.to_string());
        check(GuestFault::OutOfFuel, &["failed: in function f"], "out of fuel: in function f");
    }
}
