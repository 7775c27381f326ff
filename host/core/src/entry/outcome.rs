//! [`Outcome`]: the result of applying a command. An outcome is replicated data and part of the
//! digest, never an `Error`.
//!
//! Outcomes exclude library-generated text (backtraces, compiler messages), which varies between
//! versions and would make replicas diverge. The serialization rules in `command.rs` apply.

use bytes::Bytes;
use byteview::ByteView;
use serde::{Deserialize, Serialize};

use crate::codec::{decode, encode_inline, take};
use crate::function::{CallEnd, GuestFault};
use crate::ids::{CatalogVersion, Fuel, Revision, SessionId, Timestamp, TxnId, Version};
use crate::key::{Key, is_internal};
use crate::refusal::Refusal;
use crate::state::TimerChange;
use crate::transaction::{ConflictError, OperationResult, WriteOp};
use crate::two_phase::{Decision, Vote};

/// The result of one entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was rejected; nothing was written.
    Refused(Refusal),
    /// A session is open.
    SessionOpened { session: SessionId },
    /// The transaction committed.
    Committed {
        /// The shard's revision after the commit. A transaction that changed nothing leaves the
        /// revision as it was.
        revision: Revision,
        /// Entry time of the commit.
        time: Timestamp,
        /// True if all reads were valid and `then` ran; false if `otherwise` ran.
        succeeded: bool,
        /// The result of each operation, in order.
        results: Vec<OperationResult>,
    },
    /// A read failed validation; nothing was written.
    Conflict {
        /// The revision of the shard at which the conflicts were found.
        revision: Revision,
        /// Every read that failed validation, in read set order. For a range read, each changed key
        /// is listed separately. The list has at most [`crate::limits::CONFLICTS_MAX`] elements.
        conflicts: Vec<ConflictError>,
    },
    /// The function returned; its writes are committed.
    Returned {
        /// The shard's revision after the call.
        revision: Revision,
        /// The result (zero or one value), to be decoded with [`crate::val::decode_vals`].
        values: Bytes,
        /// The amount of fuel that the call used.
        fuel: Fuel,
        /// The number of keys and timers written.
        writes: u32,
    },
    /// The function returned an error; it wrote nothing.
    Aborted {
        /// The error's payload (zero or one value), to be decoded with [`crate::val::decode_vals`].
        error: Bytes,
        /// The amount of fuel that the call used.
        fuel: Fuel,
    },
    /// The function failed; it wrote nothing.
    Faulted {
        /// The kind of failure.
        fault: GuestFault,
        /// The amount of fuel charged, which for a fault is the call's entire fuel limit.
        fuel: Fuel,
    },
    /// The catalog has the change. Shards other than shard 0 may not have installed it yet.
    CatalogChanged {
        version: CatalogVersion,
        /// The job that completes the change, if it needs one.
        job: Option<u64>,
    },
    /// The part was stored, or ignored as out of order.
    PartStored {
        /// The number of bytes stored so far, which is also the offset of the next part.
        bytes: u64,
    },
    /// The timer was set.
    TimerSet {
        /// The entry time at which the first call is due.
        due: Timestamp,
    },
    /// The result of canceling, retrying or resuming timers.
    TimerChanged {
        /// False if there was nothing to change.
        existed: bool,
    },
    /// The shard locked the keys in its part of a cross-shard transaction and cast this vote.
    Prepared(Vote),
    /// The decision on a group, and the encoded outcomes that this entry gave to its members.
    Decided(Decision, Vec<(u16, Bytes)>),
    /// The decision was applied by this entry or an earlier one.
    Finished,
    /// The entry was applied, and has no result.
    Ticked,
    /// The backup part was restored.
    Restored,
    /// The owner's resources were released.
    Released {
        /// True if timers remain, so that the command must be repeated.
        more: bool,
    },
    /// The idempotency key is bound. The fields are those of [`crate::transaction::Claim`].
    Bound { anchor: u64, expires: Timestamp },
    /// An earlier request used the idempotency key; nothing was written.
    Repeated {
        /// The encoded outcome of that request.
        outcome: Bytes,
        /// The result of its transaction closure.
        result: Bytes,
    },
    /// The job with this number was canceled.
    JobCanceled { id: u64 },
    /// A step of a reshard was applied.
    Resharded {
        /// False if work of the step's kind remains.
        is_done: bool,
        /// The version of the catalog that the shard has installed.
        catalog: CatalogVersion,
    },
}

impl Outcome {
    /// Builds the outcome of a finished call that wrote `writes` keys at `revision`.
    pub fn of_call(end: CallEnd, revision: Revision, fuel: Fuel, writes: u32) -> Outcome {
        match end {
            CallEnd::Returned(values) => Outcome::Returned { revision, values, fuel, writes },
            CallEnd::Aborted(error) => Outcome::Aborted { error, fuel },
            CallEnd::Faulted(fault) => Outcome::Faulted { fault, fuel },
            CallEnd::Refused(refusal) => Outcome::Refused(refusal),
        }
    }

    /// Encodes [`Outcome::Committed`] from borrowed results.
    pub(crate) fn encode_committed(
        revision: Revision,
        time: Timestamp,
        succeeded: bool,
        results: &[OperationResult],
    ) -> ByteView {
        // A variant is encoded as its index followed by its fields.
        encode_inline(&(2u32, revision, time, succeeded, results))
    }

    /// Returns the results of an encoded [`Outcome::Committed`] without collecting them, or `None`
    /// for any other outcome.
    pub fn committed_results(encoded: &[u8]) -> Option<impl Iterator<Item = OperationResult>> {
        let [_, 2, fields @ ..] = encoded else { return None };
        let (_, mut rest) = take::<(Revision, Timestamp, bool, usize)>(fields).ok()?;
        Some(std::iter::from_fn(move || {
            let (result, after) = take(rest).ok()?;
            rest = after;
            Some(result)
        }))
    }

    /// True if `bytes` is an encoded refusal. Only the variant index is examined.
    pub fn is_refusal(bytes: &[u8]) -> bool {
        // The index of `Refused` follows the format version; a golden vector pins both.
        bytes.get(1) == Some(&0)
    }

    /// Returns the refusal in an encoded outcome, if it is one.
    pub fn refusal_of(encoded: &[u8]) -> Option<Refusal> {
        match Self::is_refusal(encoded).then(|| decode(encoded)) {
            Some(Ok(Outcome::Refused(refusal))) => Some(refusal),
            _ => None,
        }
    }

    /// True if an encoded outcome is a commit or a function's own result. Such outcomes contain no
    /// keys added by the host. Decodes only the header.
    pub fn is_result(encoded: &[u8]) -> bool {
        // These are the indexes of `Committed`, `Returned` and `Aborted`; golden vectors pin them.
        matches!(encoded.get(1), Some(2 | 4 | 5))
    }

    /// Returns the kind of an encoded outcome without decoding the rest.
    pub fn kind_of(encoded: &[u8]) -> OutcomeKind {
        // The encoding starts with the format version, followed by the variant index.
        match encoded.get(1) {
            Some(0) => OutcomeKind::Refused,
            Some(3) => OutcomeKind::Conflict,
            _ => OutcomeKind::Done,
        }
    }

    /// Returns the fuel charged, if a function ran.
    pub fn fuel(&self) -> Option<Fuel> {
        match self {
            Self::Returned { fuel, .. }
            | Self::Aborted { fuel, .. }
            | Self::Refused(Refusal::WrongPath { fuel })
            | Self::Faulted { fuel, .. } => Some(*fuel),
            _ => None,
        }
    }
}

/// An outcome category for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutcomeKind {
    Done,
    Conflict,
    Refused,
}

/// The result of a query or dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryReply {
    /// The outcome that the call would have if it were applied as a log entry. If the call wrote
    /// nothing, the outcome carries the shard's current revision; otherwise it carries the revision
    /// that the writes would be assigned.
    pub outcome: Outcome,
    /// The call's reads, writes and log output; set only for dry runs and faulted queries.
    pub dry_run: Option<DryRun>,
}

/// The reads, writes and log output of a function.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DryRun {
    /// The keys that the function read and their versions, ordered by key; at most
    /// [`crate::limits::QUERY_READS_MAX`].
    pub reads: Vec<(Key, Version)>,
    /// The number of reads omitted from `reads` because of its limit.
    pub more_reads: u64,
    /// The writes that the call would have made, one per key, in key order. Includes the records
    /// of timers; see [`Self::key_writes`] and [`Self::timers`].
    pub writes: Vec<WriteOp>,
    /// The log output.
    pub log: Vec<String>,
}

impl DryRun {
    /// Returns the writes to the application's keys.
    pub fn key_writes(&self) -> impl Iterator<Item = &WriteOp> {
        self.writes.iter().filter(|write| !is_internal(write.key().as_bytes()))
    }

    /// Returns the timers that the call would have set or canceled.
    pub fn timers(&self) -> impl Iterator<Item = TimerChange> {
        self.writes.iter().filter_map(TimerChange::of)
    }
}

impl QueryReply {
    /// Returns the cross-shard transaction locking a key that the function read or would write.
    pub fn locked_by(&self) -> Option<TxnId> {
        match self.outcome {
            Outcome::Refused(Refusal::Locked { by }) => Some(by),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;

    #[test]
    fn outcome_kind_is_identified_by_its_first_bytes() {
        let check = |outcome: Outcome, kind| assert_eq!(Outcome::kind_of(&encode(&outcome)), kind);
        check(Outcome::Refused(Refusal::TooManyLeases), OutcomeKind::Refused);
        check(
            Outcome::Conflict { revision: Revision::new(1), conflicts: vec![] },
            OutcomeKind::Conflict,
        );
        check(Outcome::SessionOpened { session: SessionId::new(1) }, OutcomeKind::Done);
        check(Outcome::Ticked, OutcomeKind::Done);
    }
}
