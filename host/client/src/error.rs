//! The errors of a [`crate::Client`].
//!
//! Promises one narrow enum for each kind of operation, made from [`RequestError`] where the cause is the
//! same for all kinds, and that the `Debug` of each prints its text (`core/error_text`). Leaves out the errors
//! of typed calls (`typed/error.rs`).

use std::time::Duration;

use aspen_core::function::GuestFault;
use aspen_core::ids::{Fuel, NameError, Revision, ShardId};
use aspen_core::key::Key;
use aspen_core::protocol::{ErrorReply, TokenError};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{BuildError, ConflictError};
use aspen_core::val::{Val, ValError};
use aspen_net::{NetError, TicketError};
use snafu::Snafu;

pub(crate) use aspen_core::error_text::debug_is_text;
pub use aspen_core::error_text::text_of;

debug_is_text!(
    ConnectError,
    RequestError,
    Invalid,
    WriteError,
    CallError,
    TransactionError,
    ConsumerError
);

/// A client could not be made.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum ConnectError {
    /// The text is no ticket.
    #[snafu(display("the ticket cannot be used"))]
    BadTicket { source: TicketError },
    /// The ticket has no secret: nodes would not know this client.
    #[snafu(display("the ticket carries no secret key, so no node would let this client in"))]
    NoSecret,
    /// The socket could not be opened.
    #[snafu(display("cannot open a socket"))]
    Bind { source: NetError },
    /// No node gave a good answer.
    #[snafu(display("cannot reach the cluster"))]
    Request { source: RequestError },
    /// The nodes belong to another cluster than the ticket.
    #[snafu(display("the nodes belong to cluster {found:032x}, the ticket to {expected:032x}"))]
    OtherCluster {
        /// The ticket's.
        expected: u128,
        /// The nodes'.
        found: u128,
    },
}

/// A request got no good answer.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum RequestError {
    /// No node answered within the time limit. A write may still be applied, once.
    #[snafu(display("no answer from the cluster within {waited:?}: {last}"))]
    Unreachable {
        /// The time limit.
        waited: Duration,
        /// The failure of the last attempt.
        last: String,
    },
    /// The nodes do not know this client's key.
    #[snafu(display("access denied: {reason}"))]
    Denied {
        /// The node's own words.
        reason: String,
    },
    /// A node refused the request.
    #[snafu(display("{refused}"))]
    Refused { refused: ErrorReply },
    /// The session ended while a request was under way. The request may have been applied.
    #[snafu(display("the session expired during the request; its outcome is lost"))]
    OutcomeLost,
    /// The request does not fit its limits, and was not sent.
    #[snafu(display("{source}"), context(false))]
    Invalid { source: Invalid },
    /// A consistent scan cannot go on: the node that held its view has stopped, or the program did not
    /// read for a minute. Start the scan again; a token of it continues, at another moment.
    #[snafu(display(
        "the view of {shard} is lost, for its node stopped or it was not read for long: start the scan again"
    ))]
    ViewLost { shard: ShardId },
    /// Changes that were asked for are not kept any more, or the change log is off (`None`). A watch begins anew with
    /// the keys: [`crate::Scan::watch_token`].
    #[snafu(display("{}", ErrorReply::Compacted { horizon: *horizon }))]
    Compacted {
        shard: ShardId,
        /// The changes of later revisions are kept.
        horizon: Option<Revision>,
    },
    /// The program has closed the client. A write that was under way may have been applied.
    #[snafu(display("the client is closed"))]
    Closed,
    /// The answer makes no sense: a bug, or a node of another version.
    #[snafu(display("the node's answer was not understood"))]
    Protocol,
}

impl RequestError {
    /// Returns true if the client lacks a permission, or has none at all.
    pub fn is_denied(&self) -> bool {
        use ErrorReply::{Denied, NoPermission};
        match self {
            Self::Denied { .. } => true,
            Self::Refused { refused } => matches!(refused, Denied { .. } | NoPermission),
            _ => false,
        }
    }

    /// Tells the shard that was asked, if its changes are not kept any more.
    pub(crate) fn about(self, shard: ShardId) -> RequestError {
        match self {
            Self::Refused { refused: ErrorReply::Compacted { horizon } } => {
                Self::Compacted { shard, horizon }
            }
            other => other,
        }
    }
}

/// An argument that breaks a limit.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum Invalid {
    /// A key, a value or a transaction outside its limits.
    #[snafu(display("{source}"), context(false))]
    Limit { source: BuildError },
    /// A text that is no name.
    #[snafu(display("{source}"), context(false))]
    Name { source: NameError },
    /// Arguments outside their limits.
    #[snafu(display("{source}"), context(false))]
    Arguments { source: ValError },
    /// A component that is too large.
    #[snafu(display("component is {bytes} bytes, limit is {limit}"))]
    Component {
        bytes: usize,
        /// [`aspen_core::limits::LARGE_COMPONENT_BYTES_MAX`].
        limit: usize,
    },
    /// Keys of one transaction that live on different shards.
    #[snafu(display("the keys live on different shards; give them one {{tag}}"))]
    ManyShards,
    /// A token of another cluster, or a damaged one.
    #[snafu(display("{source}"), context(false))]
    Token { source: TokenError },
    /// A scan that asks to be both consistent and stale.
    #[snafu(display("a scan of one moment cannot be stale"))]
    StaleView,
    /// A revision as the moment of a range on several shards, each of which has revisions of its own.
    #[snafu(display(
        "the range lies on several shards, each with revisions of its own: give a time"
    ))]
    RevisionOfMany,
    /// A stale read of keys on different shards, which are not of one age.
    #[snafu(display(
        "the keys live on different shards: read them without a bound on their age, or one shard at a time"
    ))]
    StaleShards,
    /// Nothing to do: no keys to read, or a transaction without reads and operations.
    #[snafu(display("the request is empty"))]
    Empty,
}

/// A write did not happen.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum WriteError {
    /// A read of the transaction no longer holds.
    #[snafu(display("conflict on {} keys, the first: {}", conflicts.len(), conflicts[0]))]
    Conflict {
        /// The shard's revision, at which the conflicts are true.
        revision: Revision,
        /// Every read that failed.
        conflicts: Vec<ConflictError>,
    },
    /// The shard refused.
    #[snafu(display("{refusal}"))]
    Refusal { refusal: Refusal },
    /// The cluster gave no good answer.
    #[snafu(display("{source}"), context(false))]
    Request { source: RequestError },
}

/// A call did not return.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum CallError {
    /// The function returned its error case; it wrote nothing.
    #[snafu(display("the function returned an error: {}", show(error)))]
    Aborted {
        /// The error's payload.
        error: Option<Val>,
        /// Fuel used.
        fuel: Fuel,
    },
    /// The function failed; it wrote nothing.
    #[snafu(display("the function failed: {}", fault.explained(log)))]
    Faulted {
        /// The kind of failure.
        fault: GuestFault,
        /// Fuel charged.
        fuel: Fuel,
        /// The log lines of the call, if a node still has them. The last one tells the cause of the failure,
        /// such as the text and the place of a panic.
        log: Vec<String>,
    },
    /// A read that the call depends on no longer holds.
    #[snafu(display("conflict on {} keys, the first: {}", conflicts.len(), conflicts[0]))]
    CallConflict {
        /// Every read that failed.
        conflicts: Vec<ConflictError>,
    },
    /// The call was not started.
    #[snafu(display("{refusal}"))]
    CallRefusal { refusal: Refusal },
    /// The cluster gave no good answer.
    #[snafu(display("{source}"), context(false))]
    CallRequest { source: RequestError },
}

/// A transaction in closure form did not commit. Nothing was written, unless the variant says otherwise.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum TransactionError {
    /// A record that was read has changed. Inside the closure: pass this error on, and the closure runs
    /// again.
    #[snafu(display("what the transaction read has changed"))]
    Changed,
    /// Every attempt conflicted with other transactions.
    #[snafu(display("conflict in each of {attempts} attempts"))]
    Contended {
        /// Attempts made.
        attempts: u32,
    },
    /// The closure gave up.
    #[snafu(display("{reason}"))]
    GaveUp {
        /// The closure's own words.
        reason: String,
    },
    /// A key, value or the whole is outside its limits.
    #[snafu(display("{source}"), context(false))]
    BadTransaction { source: BuildError },
    /// The shard refused.
    #[snafu(display("{refusal}"))]
    TransactionRefusal { refusal: Refusal },
    /// The cluster gave no good answer.
    #[snafu(display("{source}"), context(false))]
    TransactionRequest { source: RequestError },
}

fn show(error: &Option<Val>) -> String {
    match error {
        Some(val) => crate::wave::text(val),
        None => "without a payload".into(),
    }
}

impl From<Invalid> for WriteError {
    fn from(invalid: Invalid) -> Self {
        RequestError::from(invalid).into()
    }
}

impl From<Invalid> for CallError {
    fn from(invalid: Invalid) -> Self {
        RequestError::from(invalid).into()
    }
}

impl From<Invalid> for TransactionError {
    fn from(invalid: Invalid) -> Self {
        RequestError::from(invalid).into()
    }
}

impl From<WriteError> for TransactionError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Conflict { .. } => TransactionError::Changed,
            WriteError::Refusal { refusal } => TransactionError::TransactionRefusal { refusal },
            WriteError::Request { source } => source.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_print_their_text_with_each_cause_once() {
        let check = |error: &dyn std::fmt::Debug, want: &str| {
            assert_eq!(format!("{error:?}"), want);
        };
        let denied = || RequestError::Denied { reason: "unknown key".into() };
        check(&WriteError::from(denied()), "access denied: unknown key");
        let unreached = ConnectError::Request { source: denied() };
        check(&unreached, "cannot reach the cluster: access denied: unknown key");
        let boxed: Box<dyn std::error::Error> = Invalid::Empty.into();
        check(&boxed, "the request is empty");

        // The errors of the types that this crate exports with its own.
        let same = |error: &dyn std::error::Error| check(&error, &error.to_string());
        same(&Key::new("").unwrap_err());
        same(&crate::Value::new(vec![0; aspen_core::limits::VALUE_BYTES_MAX + 1]).unwrap_err());
        same(&BuildError::from(Key::new("").unwrap_err()));
        same(&NameError::Length { bytes: 0 });
        same(&aspen_core::ids::LeaseIdError);
        same(&"x".parse::<crate::ComponentHash>().unwrap_err());
        same(&"x".parse::<crate::Permission>().unwrap_err());
        same(&"x".parse::<crate::PeerId>().unwrap_err());
        same(&TokenError::Damaged);
        same(&TicketError::Prefix);
        same(&ValError::Short);
        same(&crate::VerificationError::Gone);
        same(&crate::typed::Change::NoFunction);
        same(&crate::typed::Mismatch::new("a string", &Val::Bool(true)));
        let source = Box::new(crate::wave::WaveError::Missing { label: "to".into() });
        let inside = crate::wave::WaveError::Inside { place: "order".into(), source };
        check(&inside, "order: field to is missing");
    }
}

/// A worker of a consumer cannot go on.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum ConsumerError {
    /// The worker stood still, or was cut off, and another one took over. Nothing was written. The change sets that
    /// were not committed are told again, to the worker whose turn it is.
    #[snafu(display("another worker has taken over: what was not committed is told again"))]
    TakenOver,
    /// The cluster was restored, and the cursor is a place in the changes of the old cluster.
    #[snafu(display(
        "the consumer is paused since the cluster was restored: `aspen unpause` lets it go on"
    ))]
    Paused,
    /// The consumer has been used with another range.
    #[snafu(display(
        "the cursor {cursor} is of another range: use another name, or delete it to begin anew"
    ))]
    OtherRange { cursor: Key },
    /// The name is no name, or the cursor is not the text of a token.
    #[snafu(display("{source}"), context(false))]
    BadConsumer { source: Invalid },
    /// The changes could not be read.
    #[snafu(display("{source}"), context(false))]
    ConsumerRequest { source: RequestError },
    /// The effects could not be committed, or nobody knows whether they were. The worker whose turn it is finds out.
    #[snafu(display("{source}"), context(false))]
    ConsumerWrite { source: WriteError },
}
