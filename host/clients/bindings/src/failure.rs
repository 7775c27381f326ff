//! [`Failure`]: an error with a name that is the same in all languages.

use aspen_client::{
    CallError, ConflictError, ConnectError, Refusal, RequestError, TransactionError, WriteError,
    text_of,
};
use aspen_core::protocol::ErrorReply;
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

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        let text = text_of(&error);
        let name = match error {
            RequestError::Unreachable { .. } => "Unreachable",
            RequestError::OutcomeLost => "OutcomeUnknown",
            RequestError::Closed => "Closed",
            denied if denied.is_denied() => "AccessDenied",
            RequestError::Refused { refused: ErrorReply::NotFound { .. } } => "NotFound",
            RequestError::Invalid { .. } => "InvalidRequest",
            RequestError::Compacted { .. } => "Compacted",
            _ => "Refused",
        };
        Failure::new(name, text)
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Failure {
        let text = text_of(&error);
        match error {
            WriteError::Conflict { conflicts, .. } => Failure::conflict(text, &conflicts),
            WriteError::Refusal { .. } => Failure::new("Refused", text),
            WriteError::Request { source } => source.into(),
        }
    }
}

impl From<TransactionError> for Failure {
    fn from(error: TransactionError) -> Failure {
        let text = text_of(&error);
        match error {
            TransactionError::Contended { .. } => Failure::conflict(text, &[]),
            TransactionError::Changed => Failure::new("Changed", text),
            TransactionError::BadTransaction { .. } => Failure::invalid(text),
            TransactionError::TransactionRequest { source } => source.into(),
            _ => Failure::new("Refused", text),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Failure {
        let text = text_of(&error);
        match error {
            CallError::Faulted { log, .. } => {
                Failure { name: "FunctionFault", message: text, detail: Detail::Log(log) }
            }
            CallError::CallConflict { conflicts } => Failure::conflict(text, &conflicts),
            CallError::CallRequest { source } => source.into(),
            CallError::CallRefusal {
                refusal: Refusal::ComponentUnknown | Refusal::FunctionUnknown,
            } => Failure::new("NotFound", text),
            _ => Failure::new("Refused", text),
        }
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Failure {
        let text = text_of(&error);
        match error {
            ConnectError::Request { source } => Failure { message: text, ..source.into() },
            ConnectError::BadTicket { .. } | ConnectError::NoSecret => Failure::invalid(text),
            _ => Failure::new("Unreachable", text),
        }
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Failure {
        let text = text_of(&error);
        match error {
            NodeError::Shards { .. } => Failure::invalid(text),
            _ => Failure::new("OpenError", text),
        }
    }
}
