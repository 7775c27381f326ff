//! The errors of a [`crate::Client`].
//!
//! Each kind of operation has its own enum, which wraps [`RequestError`] for common causes.
//! Guarantees that `Debug` prints the error message (`core/error_text`). Out of scope: errors from
//! typed calls (`typed/error.rs`).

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

/// The client could not connect.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum ConnectError {
    /// The string is not a valid ticket.
    #[snafu(display("the ticket cannot be used"))]
    BadTicket { source: TicketError },
    /// The ticket has no secret, so the client cannot authenticate.
    #[snafu(display("the ticket carries no secret key, so no node would let this client in"))]
    NoSecret,
    /// The socket could not be opened.
    #[snafu(display("cannot open a socket"))]
    Bind { source: NetError },
    /// No node responded successfully.
    #[snafu(display("cannot reach the cluster"))]
    Request { source: RequestError },
    /// The ticket is for a different cluster.
    #[snafu(display("the nodes belong to cluster {found:032x}, the ticket to {expected:032x}"))]
    OtherCluster {
        /// The cluster id in the ticket.
        expected: u128,
        /// The cluster id reported by the nodes.
        found: u128,
    },
}

/// A request did not receive a successful response.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum RequestError {
    /// No node responded before the timeout. A write may have been applied, or may still be
    /// applied, at most once.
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
        /// The node's error message.
        reason: String,
    },
    /// A node refused the request.
    #[snafu(display("{refused}"))]
    Refused { refused: ErrorReply },
    /// The session expired while a request was in flight. The request may have been applied.
    #[snafu(display("the session expired during the request; its outcome is lost"))]
    OutcomeLost,
    /// The request exceeds a limit and was not sent.
    #[snafu(display("{source}"), context(false))]
    Invalid { source: Invalid },
    /// A snapshot scan's read view expired because its node stopped or it was idle for a minute.
    /// Restart the scan, or resume from its token at a new snapshot.
    #[snafu(display(
        "the view of {shard} is lost, for its node stopped or it was not read for long: start the \
         scan again"
    ))]
    ViewLost { shard: ShardId },
    /// The requested changes are no longer retained, or the change log is disabled (`None`).
    /// Restart a watch from a fresh scan; see [`crate::Scan::watch_token`].
    #[snafu(display("{}", ErrorReply::Compacted { horizon: *horizon }))]
    Compacted {
        shard: ShardId,
        /// The changes of later revisions are kept.
        horizon: Option<Revision>,
    },
    /// The application closed the client. An in-flight write may have been applied.
    #[snafu(display("the client is closed"))]
    Closed,
    /// The response is invalid, which indicates a bug or a version mismatch.
    #[snafu(display("the node's answer was not understood"))]
    Protocol,
}

impl RequestError {
    /// Returns true if the client is missing a permission or has no access at all.
    pub fn is_denied(&self) -> bool {
        use ErrorReply::{Denied, NoPermission};
        match self {
            Self::Denied { .. } => true,
            Self::Refused { refused } => matches!(refused, Denied { .. } | NoPermission),
            _ => false,
        }
    }

    /// Adds the shard id to an error about compacted changes.
    pub(crate) fn about(self, shard: ShardId) -> RequestError {
        match self {
            Self::Refused { refused: ErrorReply::Compacted { horizon } } => {
                Self::Compacted { shard, horizon }
            }
            other => other,
        }
    }
}

/// An invalid argument.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum Invalid {
    /// A key, a value or a transaction outside its limits.
    #[snafu(display("{source}"), context(false))]
    Limit { source: BuildError },
    /// A string that is not a valid name.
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
    /// A token that is corrupt or belongs to another cluster.
    #[snafu(display("{source}"), context(false))]
    Token { source: TokenError },
    /// A scan that requests both a snapshot and stale reads.
    #[snafu(display("a snapshot scan cannot be stale"))]
    StaleView,
    /// A revision given for a range that spans shards. Revisions are per shard.
    #[snafu(display(
        "the range lies on several shards, each with revisions of its own: give a time"
    ))]
    RevisionOfMany,
    /// A stale read of keys on different shards, whose staleness may differ.
    #[snafu(display(
        "the keys live on different shards: read them without a bound on their age, or one shard \
         at a time"
    ))]
    StaleShards,
    /// Nothing to do: no keys to read, or a transaction without reads and operations.
    #[snafu(display("the request is empty"))]
    Empty,
}

/// A write failed, or its outcome is unknown. After a conflict or a refusal, nothing was written.
/// After a request error such as `Unreachable`, the write may still have been applied, so retrying
/// it may apply it twice.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum WriteError {
    /// A read of the transaction no longer holds.
    #[snafu(display("conflict on {} keys, the first: {}", conflicts.len(), conflicts[0]))]
    Conflict {
        /// The shard revision at which the conflicts were detected.
        revision: Revision,
        /// Every read that failed.
        conflicts: Vec<ConflictError>,
    },
    /// The shard rejected the transaction.
    #[snafu(display("{refusal}"))]
    Refusal { refusal: Refusal },
    /// The request failed. The transaction may still have committed.
    #[snafu(display("{source}"), context(false))]
    Request { source: RequestError },
}

/// A call failed, or its outcome is unknown. After a request error such as `Unreachable`, its
/// writes may still have been applied, so retrying may run it twice. After any other error, nothing
/// was written.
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
        /// The call's log lines, if a node still has them. The last line gives the cause, such as a
        /// panic message and location.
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
    /// The request failed. The transaction may still have committed.
    #[snafu(display("{source}"), context(false))]
    CallRequest { source: RequestError },
}

/// A transaction closure failed, or its outcome is unknown. After a request error such as
/// `Unreachable`, its writes may still have been applied, so retrying may apply them twice. After
/// any other error, nothing was written.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum TransactionError {
    /// A record that was read has changed. Propagate this error from the closure to trigger a
    /// retry.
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
        /// The reason given by the closure.
        reason: String,
    },
    /// A key, a value or the transaction exceeds its limits.
    #[snafu(display("{source}"), context(false))]
    BadTransaction { source: BuildError },
    /// The shard rejected the transaction.
    #[snafu(display("{refusal}"))]
    TransactionRefusal { refusal: Refusal },
    /// The request failed. The transaction may still have committed.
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

        // Error types that this crate re-exports.
        let same = |error: &dyn std::error::Error| check(&error, &error.to_string());
        same(&Key::new("").unwrap_err());
        same(&crate::Value::new(vec![0; aspen_core::limits::VALUE_BYTES_MAX + 1]).unwrap_err());
        same(&BuildError::from(Key::new("").unwrap_err()));
        same(&NameError::Length { bytes: 0 });
        same(&aspen_core::ids::LeaseIdError);
        same(&"x".parse::<crate::ComponentHash>().unwrap_err());
        same(&"x".parse::<crate::Permission>().unwrap_err());
        same(&"x".parse::<crate::PeerId>().unwrap_err());
        same(&TokenError::Corrupt);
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

/// A consumer worker cannot continue.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum ConsumerError {
    /// The worker stalled or was partitioned, and another took over. Nothing was written.
    /// Uncommitted change sets are redelivered to the active worker.
    #[snafu(display("another worker has taken over: what was not committed is delivered again"))]
    TakenOver,
    /// The cluster was restored, and the cursor points into the old cluster's change log.
    #[snafu(display(
        "the consumer is paused since the cluster was restored: `aspen unpause` resumes it"
    ))]
    Paused,
    /// The consumer has been used with another range.
    #[snafu(display(
        "the cursor {cursor} is of another range: use another name, or delete it to start again"
    ))]
    OtherRange { cursor: Key },
    /// The name is invalid, or the cursor does not hold a valid token.
    #[snafu(display("{source}"), context(false))]
    BadConsumer { source: Invalid },
    /// The changes could not be read.
    #[snafu(display("{source}"), context(false))]
    ConsumerRequest { source: RequestError },
    /// The commit failed or its outcome is unknown. The next active worker determines which.
    #[snafu(display("{source}"), context(false))]
    ConsumerWrite { source: WriteError },
}
