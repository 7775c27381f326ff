//! [`Failure`]: an error with a name that is the same in all languages.

use aspen_client::{ConflictError, Error, ErrorKind};

use aspen_node::NodeError;

/// An error that applications can identify by name.
#[derive(Debug)]
pub struct Failure {
    /// The name of the error class in each language.
    pub name: &'static str,
    /// A description of the error, with the remedy if there is one.
    pub message: String,
    pub detail: Detail,
}

/// Additional data that some errors carry.
#[derive(Debug, Default)]
pub enum Detail {
    #[default]
    None,
    /// The keys of a `Conflict`.
    Keys(Vec<Vec<u8>>),
    /// The log lines of a `FunctionFault`.
    Log(Vec<String>),
}

impl Failure {
    /// Creates an error without details.
    pub fn new(name: &'static str, message: impl Into<String>) -> Failure {
        Failure { name, message: message.into(), detail: Detail::None }
    }

    /// Creates an invalid-argument error. No request was sent.
    pub fn invalid(message: impl Into<String>) -> Failure {
        Failure::new("InvalidRequest", message)
    }

    fn conflict(message: String, conflicts: &[ConflictError]) -> Failure {
        let keys = conflicts.iter().map(|it| it.key.as_bytes().to_vec()).collect();
        Failure { name: "Conflict", message, detail: Detail::Keys(keys) }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let failure = Failure::new(error.kind().name(), error.to_string());
        match error.kind() {
            ErrorKind::Conflict => Failure::conflict(failure.message, error.conflicts()),
            ErrorKind::FunctionFault => {
                Failure { detail: Detail::Log(error.log().to_vec()), ..failure }
            }
            _ => failure,
        }
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Failure {
        let text = format!("{error:?}");
        match error {
            NodeError::Shards { .. } => Failure::invalid(text),
            _ => Failure::new("OpenError", text),
        }
    }
}
