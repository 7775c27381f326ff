//! [`ErrorKind`], and the classification of every error that a node can return.
//!
//! The matches are exhaustive, so a new refusal or error reply must be assigned a kind.

use std::fmt;

use aspen_core::refusal::Refusal;
use aspen_protocol::ErrorReply;

macro_rules! kinds {
    ($($kind:ident: $description:literal,)+) => {
        /// The category of an error. Every kind except [`OutcomeUnknown`](Self::OutcomeUnknown)
        /// guarantees that the operation was not applied and never will be.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum ErrorKind {
            $(#[doc = $description] $kind,)+
        }

        impl ErrorKind {
            /// All kinds.
            pub const ALL: &[ErrorKind] = &[$(Self::$kind),+];

            /// Returns the name of this kind, which is also the name of the exception class in
            /// Python and JavaScript.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => stringify!($kind),)+
                }
            }

            /// Returns a one-line description.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$kind => $description,)+
                }
            }
        }
    };
}

kinds! {
    InvalidArgument: "The request is malformed or exceeds a size limit.",
    Unavailable: "The cluster did not process the request in time. It is safe to retry.",
    NotFound: "The alias, component, function, lease or other object does not exist.",
    Conflict: "Data that the request depends on has changed. Read it again and retry.",
    FunctionError: "The function returned an error. Its writes were discarded.",
    FunctionFault: "The function trapped or exceeded a limit. Its writes were discarded.",
    OutcomeUnknown: "The write may have been applied. Repeat it only with its idempotency key.",
    PermissionDenied: "The client is not authenticated or does not have the required permission.",
    ResourceExhausted: "A quota, budget or capacity limit has been reached.",
    Compacted: "The requested history is no longer retained.",
    IdempotencyMismatch: "The idempotency key was already used with different arguments.",
    FailedPrecondition: "The operation is not allowed in the current state.",
    Closed: "The client, stream or transaction has already been closed or committed.",
    Internal: "An unexpected error occurred, caused by a bug or a version mismatch.",
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl ErrorKind {
    pub(super) fn of_reply(reply: &ErrorReply) -> Self {
        use ErrorReply::*;
        match reply {
            NotLeader { .. } | NotHere { .. } | Unavailable { .. } | Failed { .. } | Deferred => {
                Self::Unavailable
            }
            OutcomeUnknown => Self::OutcomeUnknown,
            Malformed { .. } | WrongShard { .. } => Self::Internal,
            Invalid { .. } | BadComponent { .. } | QueryWrites { .. } => Self::InvalidArgument,
            NotFound { .. } => Self::NotFound,
            ViewLost | WrongLayout { .. } => Self::FailedPrecondition,
            Compacted { .. } | ValueNotKept { .. } | Resharded { .. } => Self::Compacted,
            Denied { .. } | NoPermission | Unsigned { .. } | JoinUsed => Self::PermissionDenied,
            OverBudget { .. } | TooManyLiveQueries => Self::ResourceExhausted,
        }
    }

    pub(super) fn of_refusal(refusal: &Refusal) -> Self {
        use Refusal::*;
        match refusal {
            SessionUnknown | SequenceExpired => Self::OutcomeUnknown,
            WrongShard { .. }
            | TransactionTooLarge { .. }
            | ReadsTooLarge { .. }
            | ResultsTooLarge { .. }
            | RangeInverted
            | RangeTooLarge
            | RevisionInFuture { .. }
            | TtlOutOfRange { .. }
            | BadArguments
            | Misrouted { .. }
            | ArgumentsTooLarge { .. }
            | ComponentTooLarge { .. }
            | IntervalOutOfRange { .. }
            | TimerWithReads
            | TimerTooLate { .. }
            | ExcessDigits { .. }
            | BadJob
            | BadTimerName
            | TimerTooLarge { .. }
            | WrongPath { .. }
            | LeaseAcrossShards
            | RangeAcrossShards
            | GetAfterWrite { .. }
            | TooManyReadsAndWrites { .. }
            | LeaseElsewhere { .. }
            | RevokesTooMany => Self::InvalidArgument,
            IdempotencyMismatch => Self::IdempotencyMismatch,
            IdempotencyExpired => Self::Unavailable,
            RevisionTooOld { .. } => Self::Compacted,
            LeaseUnknown { .. } | ComponentUnknown | FunctionUnknown => Self::NotFound,
            LeaseFull { .. }
            | TooManyLeases
            | TooManyLeasedKeys
            | TooManyComponents
            | TooManyUploads
            | TooManyNames
            | TooManyTimers
            | TooManyPrepared
            | OverQuota { .. }
            | DiskFull { .. }
            | TooManyQuotas
            | CatalogFull
            | TooManyJobs
            | TooManyIdempotencyKeys
            | ChangeRate { .. }
            | OverShare { .. } => Self::ResourceExhausted,
            JobRunning { .. } | JobCommitted { .. } | ParametersChanged => Self::FailedPrecondition,
            Objection { .. } | UploadIncomplete | WrongLayout { .. } | Resharding | ReshardOver => {
                Self::FailedPrecondition
            }
            Locked { .. } | AttemptOver | ComponentChanged | Preempted | Sealed | CatalogStale => {
                Self::Unavailable
            }
            LeaseNotOwned { .. } | LeaseKeyDenied { .. } | AuthorRevoked => Self::PermissionDenied,
        }
    }
}
