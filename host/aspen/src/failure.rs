//! Command failures, each with a message and an exit code.
//!
//! Guarantees an exit code for every client error. Out of scope: printing (`process.rs`).

use std::fmt::Display;
use std::path::Path;

use aspen_backup::BackupError;
use aspen_client::{Error, ErrorKind, spell_options};
use aspen_core::refusal::Refusal;
use aspen_node::DirectoryError;
use aspen_protocol::ErrorReply;
use aspen_server::server::ServerError;
use aspen_tables::TableError;
use aspen_toolchain::client_gen::error::ClientGenError;
use aspen_toolchain::scaffold::ScaffoldError;

/// A command's failure.
#[derive(Debug)]
pub struct Failure {
    /// The kind of error, which determines the exit code.
    pub kind: ErrorKind,
    /// The message for the user; empty if the output already explains the failure.
    pub message: String,
}

/// The list of exit codes shown in the help text.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success               4  not found        8  write outcome unknown
  1  other failure         5  conflict         9  permission denied
  2  invalid argument      6  function error  10  resource exhausted
  3  cluster unavailable   7  function fault  11  history compacted
                                              12  idempotency key mismatch
                                             101  internal error (panic)";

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
        ErrorKind::IdempotencyMismatch => 12,
        _ => 1,
    }
}

impl Failure {
    pub fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string() }
    }

    /// Reports an invalid argument or invalid input.
    pub fn usage(message: impl Display) -> Self {
        Self::new(ErrorKind::InvalidArgument, message)
    }

    pub fn not_found(message: impl Display) -> Self {
        Self::new(ErrorKind::NotFound, message)
    }

    pub fn unavailable(message: impl Display) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    /// Reports a failure that has no specific exit code, such as a local I/O error.
    pub fn other(message: impl Display) -> Self {
        Self::new(ErrorKind::FailedPrecondition, message)
    }

    /// Reports a problem with a file or a directory.
    pub fn at(path: &Path, reason: impl Display) -> Self {
        Self::other(format!("{}: {reason}", path.display()))
    }

    /// Returns the exit code.
    pub fn code(&self) -> u8 {
        exit_code(self.kind)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let hint = match (error.reply(), error.refusal()) {
            (Some(ErrorReply::Malformed { .. }), _) => {
                " (is the node running a different version of Aspen?)"
            }
            (_, Some(Refusal::WrongShard { .. })) => "; all keys must be on the same shard",
            _ if error.to_string().ends_with("force the write") => " with --force",
            _ if error.to_string().ends_with("pass a routing key") => " with --key",
            _ if error.to_string().ends_with("a get or scan") => ", with --stale any",
            _ => "",
        };
        Failure::new(error.kind(), spell_options(&error, |name| format!("--{name}")) + hint)
    }
}

impl From<TableError> for Failure {
    fn from(error: TableError) -> Self {
        Error::from(error).into()
    }
}

impl From<ClientGenError> for Failure {
    fn from(error: ClientGenError) -> Self {
        Failure::usage(error)
    }
}

impl From<ScaffoldError> for Failure {
    fn from(error: ScaffoldError) -> Self {
        match error {
            ScaffoldError::InvalidName { .. } => Failure::usage(error),
            _ => Failure::other(error),
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Request { source } => source.into(),
            error if error.is_disk_full() => Failure::new(ErrorKind::ResourceExhausted, error),
            error => Failure::other(error),
        }
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        let message = aspen_core::error_text::text_of(&error);
        match error {
            ServerError::Join { source } => Failure::new(source.kind(), message),
            ServerError::Layout { .. } | ServerError::Deployment { .. } => Failure::usage(message),
            ServerError::Directory { source: DirectoryError::InUse { .. } } => {
                Failure::other(format!("{message}; another node needs a directory of its own"))
            }
            _ => Failure::other(message),
        }
    }
}
