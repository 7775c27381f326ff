//! [`Error`]: the only error type that client operations return.
//!
//! Guarantees that a failed write is reported as `OutcomeUnknown` if any attempt may have been
//! applied. The link flags every error that follows such an attempt, whatever its immediate cause,
//! and write paths convert flagged errors with `Error::in_write`. Reads ignore the flag.

mod kind;

use std::fmt::{self, Display};
use std::time::Duration;

use aspen_core::error_text::text_of;
use aspen_core::function::GuestFault;
use aspen_core::ids::{Fuel, LayoutId, NameError, Revision, ShardId};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{BuildError, ConflictError};
use aspen_core::val::{Val, ValError};
use aspen_net::TicketError;
use aspen_protocol::{ErrorReply, TokenError};
use aspen_tables::{TableError, TableErrorKind};

pub use kind::ErrorKind;

/// An operation failed, or its outcome is unknown.
///
/// Any request can fail with `Unavailable`, `PermissionDenied`, `ResourceExhausted`, `Closed` or
/// `Internal`. Any write can also fail with `OutcomeUnknown`, the only kind after which it may have
/// been applied. The `# Errors` section of a method lists the cases specific to it.
///
/// ```no_run
/// # async fn example(client: aspen_client::Client) {
/// use aspen_client::ErrorKind;
/// match client.put("greeting", "hello").await {
///     Ok(_) => println!("applied"),
///     Err(error) if error.kind() == ErrorKind::OutcomeUnknown => println!("possibly applied"),
///     Err(error) => println!("not applied: {error}"),
/// }
/// # }
/// ```
#[derive(Clone)]
pub struct Error(Box<Inner>);

#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    message: String,
    detail: Detail,
    shard: Option<ShardId>,
    /// True if a node may have executed the request.
    is_ambiguous: bool,
    /// True if a reshard interrupted an operation that had already had an effect.
    is_partial: bool,
}

#[derive(Clone)]
enum Detail {
    None,
    Reply(ErrorReply),
    Refusal(Refusal),
    Conflict(Revision, Vec<ConflictError>),
    Returned(Fuel, Option<Val>),
    Fault(Fuel, GuestFault, Vec<String>),
}

impl Error {
    /// Creates an error without details.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self::detailed(kind, message.into(), Detail::None)
    }

    /// Returns the kind, which determines whether the operation may have been applied.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Returns the failed expectations of a `Conflict`.
    pub fn conflicts(&self) -> &[ConflictError] {
        match &self.0.detail {
            Detail::Conflict(_, conflicts) => conflicts,
            _ => &[],
        }
    }

    /// Returns the shard revision at which a `Conflict` was detected.
    pub fn revision(&self) -> Option<Revision> {
        match &self.0.detail {
            Detail::Conflict(revision, _) => Some(*revision),
            _ => None,
        }
    }

    /// Returns the last discarded revision for `Compacted`; `None` if the change log is disabled.
    pub fn horizon(&self) -> Option<Revision> {
        match &self.0.detail {
            Detail::Reply(ErrorReply::Compacted { horizon, .. }) => horizon.map(|it| it.0),
            _ => None,
        }
    }

    /// Returns the error value of a `FunctionError`, if it has one.
    pub fn payload(&self) -> Option<&Val> {
        match &self.0.detail {
            Detail::Returned(_, payload) => payload.as_ref(),
            _ => None,
        }
    }

    /// Returns the cause of a `FunctionFault`.
    pub fn fault(&self) -> Option<&GuestFault> {
        match &self.0.detail {
            Detail::Fault(_, fault, _) => Some(fault),
            _ => None,
        }
    }

    /// Returns the log lines of a `FunctionFault`, if a node still had them.
    pub fn log(&self) -> &[String] {
        match &self.0.detail {
            Detail::Fault(.., log) => log,
            _ => &[],
        }
    }

    /// Returns the fuel charged for a `FunctionError` or `FunctionFault`.
    pub fn fuel(&self) -> Option<Fuel> {
        match &self.0.detail {
            Detail::Returned(fuel, _) | Detail::Fault(fuel, ..) => Some(*fuel),
            _ => None,
        }
    }

    /// Returns the exact reason if a shard's state machine rejected the command.
    pub fn refusal(&self) -> Option<&Refusal> {
        match &self.0.detail {
            Detail::Refusal(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Returns the exact reason if a node rejected the request.
    pub fn reply(&self) -> Option<&ErrorReply> {
        match &self.0.detail {
            Detail::Reply(reply) => Some(reply),
            _ => None,
        }
    }

    /// Returns the shard on which a watch, snapshot scan or historical read failed.
    pub fn shard(&self) -> Option<ShardId> {
        self.0.shard
    }

    /// Returns true if the request was routed by an outdated shard layout, and had no effect. Only
    /// a [pinned](crate::Client::pinned) client returns such errors; others reroute.
    pub fn is_resharded(&self) -> bool {
        self.current_layout().is_some()
    }

    pub(crate) fn current_layout(&self) -> Option<LayoutId> {
        match self.0.detail {
            Detail::Reply(ErrorReply::WrongLayout { current })
            | Detail::Refusal(Refusal::WrongLayout { current }) => Some(current),
            _ => None,
        }
    }

    pub(crate) fn is_partial(&self) -> bool {
        self.0.is_partial
    }

    fn detailed(kind: ErrorKind, message: String, detail: Detail) -> Self {
        Self(Box::new(Inner {
            kind,
            message,
            detail,
            shard: None,
            is_ambiguous: false,
            is_partial: false,
        }))
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidArgument, message)
    }

    pub(crate) fn precondition(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::FailedPrecondition, message)
    }

    pub(crate) fn denied(reason: &str) -> Self {
        Self::new(ErrorKind::PermissionDenied, format!("access denied: {reason}"))
    }

    pub(crate) fn timed_out(timeout: Duration, reason: &str) -> Self {
        Self::new(ErrorKind::Unavailable, format!("request timed out after {timeout:?}: {reason}"))
    }

    pub(crate) fn unknown(cause: impl Display) -> Self {
        Self::new(ErrorKind::OutcomeUnknown, format!("{UNKNOWN}{cause}"))
    }

    pub(crate) fn revision_spans_shards() -> Self {
        Self::invalid(
            "a revision applies to only one shard; to read several shards, specify a timestamp",
        )
    }

    /// Creates the error for a response that cannot be decoded or has the wrong type.
    pub(crate) fn protocol() -> Self {
        Self::new(ErrorKind::Internal, "invalid response from the node").after_ambiguous_attempt()
    }

    /// Like [`Self::protocol`], for the response to a write.
    pub(crate) fn bad_outcome() -> Self {
        Self::protocol().in_write()
    }

    pub(crate) fn conflict(revision: Revision, conflicts: Vec<ConflictError>) -> Self {
        let message = match &conflicts[..] {
            [] => "conflict".into(),
            [only] => format!("conflict: {only}"),
            [first, rest @ ..] => format!("conflict: {first} (and {} more)", rest.len()),
        };
        Self::detailed(ErrorKind::Conflict, message, Detail::Conflict(revision, conflicts))
    }

    pub(crate) fn function_error(payload: Option<Val>, fuel: Fuel) -> Self {
        let text = payload.as_ref().map(|value| format!(": {}", crate::wave::text(value)));
        let message = format!("the function returned an error{}", text.unwrap_or_default());
        Self::detailed(ErrorKind::FunctionError, message, Detail::Returned(fuel, payload))
    }

    pub(crate) fn function_fault(fault: GuestFault, fuel: Fuel, log: Vec<String>) -> Self {
        let mut message = format!("the function failed: {}", fault.explained(&log));
        if fault == GuestFault::OutOfFuel {
            message += "; do less work per call, or raise the limit with `aspen function limit`";
        }
        Self::detailed(ErrorKind::FunctionFault, message, Detail::Fault(fuel, fault, log))
    }

    /// Returns true if the same request may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.kind(), ErrorKind::Unavailable | ErrorKind::ResourceExhausted)
    }

    pub(crate) fn about(mut self, shard: ShardId) -> Self {
        self.0.shard = Some(shard);
        self
    }

    pub(crate) fn context(mut self, context: &str) -> Self {
        self.0.message = format!("{context}: {self}");
        self
    }

    /// Appends a hint to the message.
    pub(crate) fn with_suffix(mut self, suffix: &str) -> Self {
        self.0.message = format!("{self}{suffix}");
        self
    }

    /// Records that a node may have executed the request.
    pub(crate) fn after_ambiguous_attempt(mut self) -> Self {
        self.0.is_ambiguous = true;
        self
    }

    /// Converts the error of a write to `OutcomeUnknown` if a node may have executed the request.
    pub(crate) fn in_write(self) -> Self {
        if self.0.is_ambiguous { Self::unknown(self) } else { self }
    }

    /// Like [`Self::in_write`], but also converts `InvalidArgument` to `FailedPrecondition`. Used
    /// for requests whose validity depends on the state of the cluster.
    pub(crate) fn in_reconfiguration(mut self) -> Self {
        if self.kind() == ErrorKind::InvalidArgument {
            self.0.kind = ErrorKind::FailedPrecondition;
        }
        self.in_write()
    }

    /// Classifies the error of an internal write that is part of a read, and so is safe to retry.
    pub(crate) fn in_read(self) -> Self {
        if self.kind() != ErrorKind::OutcomeUnknown {
            return self;
        }
        Self::new(ErrorKind::Unavailable, self.0.message.trim_start_matches(UNKNOWN))
    }

    /// Classifies the error of one step in an operation whose earlier steps may have been applied.
    pub(crate) fn partial_if(mut self, is_partial: bool) -> Self {
        if !is_partial {
            return self;
        }
        // The operation starts again, and is classified when it ends.
        if self.is_resharded() {
            (self.0.kind, self.0.is_partial) = (ErrorKind::OutcomeUnknown, true);
            return self;
        }
        Self::new(ErrorKind::OutcomeUnknown, format!("operation was partially applied: {self}"))
    }
}

/// Rewrites the options that a message suggests in the syntax of another interface. `spell`
/// receives a name such as `allow-data-loss`.
pub fn spell_options(message: impl Display, spell: impl Fn(&str) -> String) -> String {
    let replace = |text: String, name| text.replace(&format!("the {name} option"), &spell(name));
    let names = ["allow-breaking", "allow-data-loss", "allow-failing-timers"];
    names.into_iter().fold(message.to_string(), replace)
}

const UNKNOWN: &str = "write outcome is unknown: ";

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {self}", self.kind())
    }
}

impl std::error::Error for Error {}

impl From<ErrorReply> for Error {
    fn from(reply: ErrorReply) -> Self {
        Self::detailed(ErrorKind::of_reply(&reply), reply.to_string(), Detail::Reply(reply))
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let kind = ErrorKind::of_refusal(&refusal);
        Self::detailed(kind, refusal.to_string(), Detail::Refusal(refusal))
    }
}

impl From<TableError> for Error {
    fn from(error: TableError) -> Self {
        match error.kind() {
            TableErrorKind::Invalid => Self::invalid(error),
            _ => Self::precondition(error),
        }
    }
}

macro_rules! invalid_arguments {
    ($($source:ty),+) => { $(
        impl From<$source> for Error {
            fn from(source: $source) -> Self {
                Self::invalid(text_of(&source))
            }
        }
    )+ };
}

invalid_arguments!(BuildError, NameError, TicketError, TokenError, ValError);

/// Returns an error suffix that lists the names that exist.
pub(crate) fn available<'a>(names: impl Iterator<Item = &'a str>) -> String {
    match names.collect::<Vec<_>>().as_slice() {
        [] => "; none are defined".into(),
        names => format!("; available: {}", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_shows_the_kind_and_the_message() {
        assert_eq!(
            format!("{:?}", Error::denied("unknown key")),
            "PermissionDenied: access denied: unknown key"
        );
    }

    #[test]
    fn any_write_error_after_an_ambiguous_attempt_is_outcome_unknown() {
        for &kind in ErrorKind::ALL {
            let error = || Error::new(kind, "failed");
            assert_eq!(error().in_write().kind(), kind);
            assert_eq!(error().after_ambiguous_attempt().kind(), kind);
            let write = error().after_ambiguous_attempt().in_write();
            assert_eq!(write.kind(), ErrorKind::OutcomeUnknown);
            assert_eq!(error().partial_if(true).kind(), ErrorKind::OutcomeUnknown);
            assert_ne!(error().in_read().kind(), ErrorKind::OutcomeUnknown);
        }
    }

    #[test]
    fn argument_errors_print_their_message_in_debug_output() {
        let same =
            |error: &dyn std::error::Error| assert_eq!(format!("{error:?}"), error.to_string());
        same(&crate::Key::new("").unwrap_err());
        same(&crate::Value::new(vec![0; aspen_core::limits::VALUE_BYTES_MAX + 1]).unwrap_err());
        same(&BuildError::from(crate::Key::new("").unwrap_err()));
        same(&NameError::Length { bytes: 0 });
        same(&aspen_core::ids::LeaseIdError);
        same(&"x".parse::<crate::ComponentHash>().unwrap_err());
        same(&"x".parse::<crate::Permission>().unwrap_err());
        same(&"x".parse::<crate::PeerId>().unwrap_err());
        same(&TokenError::Corrupt);
        same(&TicketError::Prefix);
        same(&ValError::Short);
        same(&crate::typed::Mismatch::new("a string", &Val::Bool(true)));
    }
}
