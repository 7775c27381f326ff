//! Command failures, each with a message and an exit code.
//!
//! Guarantees an exit code for every client error. Out of scope: printing (`main.rs`).

use aspen_client::{CallError, ConnectError, RequestError, WriteError};
use aspen_core::protocol::ErrorReply;
use aspen_core::refusal::Refusal;

/// A command's failure, by its exit code.
#[derive(Debug)]
pub enum Failure {
    /// Refused, by the cluster or by this program: exit code 1.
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
    /// A key, name, function or other thing does not exist: exit code 4.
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
}

/// The exit codes, for the help of `aspen`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  refused
  2  wrong usage
  3  cluster not reached, or not within --timeout
  4  not found
  5  conflict: an expectation does not hold, nothing was written
  6  the function returned its error, nothing was written
  7  the function failed (panic, out of fuel), nothing was written";

impl Failure {
    /// Returns the exit code.
    pub fn code(&self) -> u8 {
        match self {
            Failure::Refused { .. } => 1,
            Failure::Usage { .. } => 2,
            Failure::NotReached { .. } => 3,
            Failure::NotFound { .. } => 4,
            Failure::Conflict { .. } => 5,
            Failure::Returned { .. } => 6,
            Failure::Faulted { .. } => 7,
        }
    }

    /// Returns the text for the user.
    pub fn message(&self) -> &str {
        let (Failure::Refused { message }
        | Failure::Usage { message }
        | Failure::NotReached { message }
        | Failure::NotFound { message }
        | Failure::Conflict { message }
        | Failure::Returned { message }
        | Failure::Faulted { message }) = self;
        message
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let message = error.to_string();
        match error {
            RequestError::Unreachable { .. } => Failure::NotReached { message },
            RequestError::Refused { refused: ErrorReply::Malformed { .. } } => {
                Failure::Refused { message: format!("{message} (is the node of another version?)") }
            }
            RequestError::Refused { refused: ErrorReply::NotFound { .. } } => {
                Failure::NotFound { message }
            }
            RequestError::Invalid { .. } => Failure::Usage { message },
            _ => Failure::Refused { message },
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Request { source } if source.is_denied() => source.into(),
            ConnectError::Request { source } => {
                let message = format!("cannot reach the cluster: {source}");
                Failure::NotReached { message }
            }
            error => Failure::NotReached { message: error.to_string() },
        }
    }
}

/// Returns the failure for a command that the state machine rejected.
fn refused(refusal: &Refusal, message: String) -> Failure {
    match refusal {
        Refusal::ComponentUnknown | Refusal::FunctionUnknown => Failure::NotFound { message },
        _ => Failure::Refused { message },
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        let message = error.to_string();
        match error {
            WriteError::Request { source } => source.into(),
            WriteError::Conflict { .. } => Failure::Conflict { message },
            WriteError::Refusal { refusal } => refused(&refusal, message),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let message = error.to_string();
        match error {
            CallError::CallRequest { source } => source.into(),
            CallError::CallConflict { .. } => Failure::Conflict { message },
            CallError::CallRefusal { refusal: Refusal::WrongShard { .. } } => {
                let message = format!("{message}: --key must live with the keys it uses");
                Failure::Refused { message }
            }
            CallError::CallRefusal { refusal } => refused(&refusal, message),
            CallError::Aborted { .. } => Failure::Returned { message },
            CallError::Faulted { .. } => Failure::Faulted { message },
        }
    }
}
