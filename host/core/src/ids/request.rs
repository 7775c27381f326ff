//! The ids of requests and of attempts: [`RequestId`] and [`TxnId`].
//!
//! A request id makes retries idempotent; see `state/session.rs`. A transaction id identifies one
//! attempt at a cross-shard transaction, or a reservation that a client holds.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::number::{SessionId, ShardId, Timestamp};

/// Identifies a request within a session, so that the request is applied only once no matter how
/// many times it is received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    /// The session, which must have been opened on the shard that receives the request.
    pub session: SessionId,
    /// The 1-based sequence number within the session. Requests in flight may arrive in any order.
    pub sequence: u64,
    /// The client has received the outcomes of all lower sequence numbers, so the shard may discard
    /// those outcomes.
    pub acknowledged: u64,
}

/// Formats the session and sequence number, such as `c17/4`.
impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.session, self.sequence)
    }
}

/// The id of one attempt at a cross-shard transaction. Ordered by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TxnId {
    /// Entry time of the coordinator's shard when the attempt began.
    pub started: Timestamp,
    /// The shard that decides the transaction's outcome.
    pub coordinator: ShardId,
    /// A random number that distinguishes attempts with the same start time.
    pub nonce: u64,
}

impl TxnId {
    /// Returns the id of a reservation that a client holds. The system group coordinates no
    /// transactions, so this is never the id of an attempt that prepares.
    pub fn of_client(started: Timestamp, nonce: u64) -> TxnId {
        TxnId { started, coordinator: ShardId::SYSTEM, nonce }
    }

    /// True for an id from [`Self::of_client`].
    pub fn is_held_by_client(&self) -> bool {
        self.coordinator == ShardId::SYSTEM
    }

    /// Returns the priority with which the holder of this reservation commits. It is just ahead of
    /// the reservation, so the commit waits only for older ones.
    pub fn holder_priority(&self) -> Timestamp {
        self.started.before(1)
    }
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{:016x}", self.coordinator, self.started, self.nonce)
    }
}
