//! Requests that only a shard's leader can serve.
//!
//! Out of scope: leader discovery (`replication/routing.rs`) and the handlers (`node/peers.rs`).

use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::entry::Command;
use aspen_core::ids::{NodeId, Owner, Revision, Timestamp, TxnId, ViewId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::two_phase::{Decision, Reserve};
use aspen_protocol::ErrorReply;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request from a node to a shard's leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LeaderRequest {
    /// Proposes a step of a transaction.
    Propose(Command),
    /// Requests the decision for an attempt that the shard coordinates. The leader aborts the
    /// attempt if it is undecided and abandoned.
    Settle(TxnId),
    /// Reads the applied state for a cross-shard call, regardless of locks.
    Fetch(Fetch),
    /// Reserves keys, waits for them, and reads them.
    Reserve(Reserve),
    /// Requests the shard's membership, confirmed by a quorum.
    Members,
    /// Performs one step of opening a multi-shard view.
    View(ViewStep),
    /// Performs one step of a cross-shard query.
    Snapshot(SnapshotStep),
    /// Requests the keys that changed after a revision, optionally waiting briefly for a commit.
    ChangedKeys { after: Revision, wait: bool },
}

/// A response from a shard's leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LeaderReply {
    /// The command's encoded outcome and the shard's entry time at that point.
    Outcome(Bytes, Timestamp),
    /// The decision, or `None` if the attempt is still in flight and the caller should retry.
    Settled(Option<Decision>),
    /// The records.
    Fetched(Fetched),
    /// The records, and whether the reservation had to wait.
    Reserved(Fetched, bool),
    /// The members.
    Members(Vec<NodeId>),
    /// The result of the step, and the address of the node that ran it.
    View { response: ViewReply, by: String },
    /// This node is not the leader. Carries the likely leader's address, if known.
    NotLeader(Option<String>),
    /// No quorum is available, or the result is unknown.
    Unavailable,
    /// The result of a step of a cross-shard query.
    Snapshot(Result<SnapshotReply, ErrorReply>),
    /// The changed keys, or `None` if the change log cannot supply them.
    ChangedKeys(Option<ChangedKeys>),
}

/// The keys that consecutive revisions changed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangedKeys {
    pub keys: Vec<(Revision, Key)>,
    /// The last revision covered.
    pub through: Revision,
}

/// A step in reading a snapshot (`reads/snapshot.rs`).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SnapshotStep {
    /// Return the latest commit time and the revision.
    Begin,
    /// Serve a get or a scan as of `time`. A client has chosen a historical one.
    Read { time: Timestamp, is_historical: bool, fetch: Fetch },
}

/// The result of a [`SnapshotStep`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SnapshotReply {
    Started(Timestamp, Revision),
    Read(Fetched),
}

/// A step in opening a view, sent to a shard's leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ViewStep {
    /// Stop starting cross-shard transactions and finish those in flight.
    Hold(ViewId),
    /// Pin a view of this range and pause apply.
    Pin(ViewId, KeyRange, Viewer),
    /// Resume applying entries, because all shards have pinned their views.
    Confirm(ViewId),
    /// The view will not be opened, or is not needed any more.
    Close(ViewId),
    /// Wait for a transaction to finish.
    Unlock(TxnId),
    /// Like `Close`, but keep the hold, because another attempt follows.
    Unpin(ViewId),
}

/// The client that requested a view.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Viewer {
    pub owner: Owner,
    /// True if the client has the `backup` permission, which allows it to use the reserved view
    /// slots.
    pub backs_up: bool,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewReply {
    /// The step is done.
    Done,
    /// This transaction holds locks in the range.
    Locked(TxnId),
    /// Too many views are open.
    Full,
    /// Leadership was lost, or apply resumed because its pause timed out.
    Lost,
}
