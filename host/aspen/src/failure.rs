//! Command failures, each with a message and an exit code.
//!
//! Guarantees an exit code for every client error. Out of scope: printing (`main.rs`).

use aspen_client::{Error, ErrorKind};
use aspen_core::refusal::Refusal;
use aspen_protocol::ErrorReply;
use aspen_toolchain::client_gen::error::ClientGenError;
use aspen_toolchain::scaffold::ScaffoldError;

/// A command failure, classified by exit code.
#[derive(Debug)]
pub enum Failure {
    /// The request was rejected by the cluster or the CLI: exit code 1.
    Refused {
        /// The message for the user; empty if the output already explains the failure.
        message: String,
    },
    /// Wrong usage: exit code 2.
    Usage {
        /// The message for the user.
        message: String,
    },
    /// The cluster was not reached: exit code 3.
    NotReached {
        /// The message for the user.
        message: String,
    },
    /// A key, alias, function or other object does not exist: exit code 4.
    NotFound {
        /// The message for the user.
        message: String,
    },
    /// An expectation does not hold, and nothing was written: exit code 5.
    Conflict {
        /// The message for the user.
        message: String,
    },
    /// The function returned its error case: exit code 6.
    Returned {
        /// The message for the user.
        message: String,
    },
    /// The function failed: exit code 7.
    Faulted {
        /// The message for the user.
        message: String,
    },
    /// Any other kind of error.
    Other { kind: ErrorKind, message: String },
}

/// The exit codes, for the help of `aspen`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success               4  not found        8  write outcome unknown
  1  other failure         5  conflict         9  permission denied
  2  invalid argument      6  function error  10  resource exhausted
  3  cluster unavailable   7  function fault  11  history compacted";

/// Returns the exit code for a kind of error.
pub fn exit_code(kind: ErrorKind) -> u8 {
    match kind {
        ErrorKind::InvalidArgument => 2,
        ErrorKind::Unavailable => 3,
        ErrorKind::NotFound => 4,
        ErrorKind::Conflict => 5,
        ErrorKind::FunctionError => 6,
        ErrorKind::FunctionFault => 7,
        ErrorKind::OutcomeUnknown => 8,
        ErrorKind::PermissionDenied => 9,
        ErrorKind::ResourceExhausted => 10,
        ErrorKind::Compacted => 11,
        _ => 1,
    }
}

impl Failure {
    /// Creates a failure of the given kind.
    pub fn new(kind: ErrorKind, message: String) -> Self {
        match kind {
            ErrorKind::FailedPrecondition => Failure::Refused { message },
            ErrorKind::InvalidArgument => Failure::Usage { message },
            ErrorKind::Unavailable => Failure::NotReached { message },
            ErrorKind::NotFound => Failure::NotFound { message },
            ErrorKind::Conflict => Failure::Conflict { message },
            ErrorKind::FunctionError => Failure::Returned { message },
            ErrorKind::FunctionFault => Failure::Faulted { message },
            kind => Failure::Other { kind, message },
        }
    }

    /// Returns the exit code.
    pub fn code(&self) -> u8 {
        exit_code(match self {
            Failure::Refused { .. } => ErrorKind::FailedPrecondition,
            Failure::Usage { .. } => ErrorKind::InvalidArgument,
            Failure::NotReached { .. } => ErrorKind::Unavailable,
            Failure::NotFound { .. } => ErrorKind::NotFound,
            Failure::Conflict { .. } => ErrorKind::Conflict,
            Failure::Returned { .. } => ErrorKind::FunctionError,
            Failure::Faulted { .. } => ErrorKind::FunctionFault,
            Failure::Other { kind, .. } => *kind,
        })
    }

    /// Returns the text for the user.
    pub fn message(&self) -> &str {
        let (Failure::Refused { message }
        | Failure::Usage { message }
        | Failure::NotReached { message }
        | Failure::NotFound { message }
        | Failure::Conflict { message }
        | Failure::Returned { message }
        | Failure::Faulted { message }
        | Failure::Other { message, .. }) = self;
        message
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let hint = match (error.reply(), error.refusal()) {
            (Some(ErrorReply::Malformed { .. }), _) => " (is the node running another version?)",
            (_, Some(Refusal::WrongShard { .. })) => "; all keys must be on the same shard",
            _ => "",
        };
        Failure::new(error.kind(), format!("{error}{hint}"))
    }
}

impl From<ClientGenError> for Failure {
    fn from(error: ClientGenError) -> Self {
        Failure::Usage { message: error.to_string() }
    }
}

impl From<ScaffoldError> for Failure {
    fn from(error: ScaffoldError) -> Self {
        let message = error.to_string();
        match error {
            ScaffoldError::InvalidName { .. } => Failure::Usage { message },
            _ => Failure::Refused { message },
        }
    }
}
