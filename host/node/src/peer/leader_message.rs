//! Requests that only a shard's leader can serve.
//!
//! Out of scope: leader discovery (`replication/routing.rs`) and the handlers (`node/peers.rs`).

use aspen_core::cross_shard::{Fetch, Fetched};
use aspen_core::entry::Command;
use aspen_core::ids::{
    CatalogVersion, ComponentHash, NodeId, Owner, Revision, Timestamp, TxnId, ViewId,
};
use aspen_core::key::{Key, KeyRange, Pattern};
use aspen_core::placement::LayoutChange;
use aspen_core::refusal::QuotaUnit;
use aspen_core::state::CatalogUpdate;
use aspen_core::two_phase::{Decision, Reserve};
use aspen_core::view::At;
use aspen_protocol::{ComponentPart, ErrorReply};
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
    /// Does a shard's part of the work of a reshard.
    Reshard(LayoutChange, ReshardRequest),
    /// Takes part in distributing the catalog.
    Catalog(CatalogRequest),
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
    View {
        response: ViewReply,
        by: String,
    },
    /// This node is not the leader. Carries the likely leader's address, if known.
    NotLeader(Option<String>),
    /// No quorum is available, or the result is unknown.
    Unavailable,
    /// The result of a step of a cross-shard query.
    Snapshot(Result<SnapshotReply, ErrorReply>),
    /// The changed keys, or `None` if the change log cannot supply them.
    ChangedKeys(Option<ChangedKeys>),
    /// The result of the work.
    Reshard(Result<ReshardReply, ReshardError>),
    Catalog(CatalogReply),
}

/// A request about the catalog (`catalog/installer.rs`).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum CatalogRequest {
    /// Report the installed version, after waiting briefly for it to reach this one. Shard 0 always
    /// has the latest version.
    Installed { at_least: CatalogVersion },
    /// Return what a shard with this version lacks. Only for shard 0.
    Update { installed: CatalogVersion },
    /// Return the part of a component that starts at this byte. Only for shard 0.
    Part { component: ComponentHash, offset: u64 },
}

/// The result of a [`CatalogRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CatalogReply {
    /// The version, and the shard's entry time.
    Installed(CatalogVersion, Timestamp),
    /// `None` while a restore is loading the catalog.
    Update(Option<Box<CatalogUpdate>>),
    /// `None` if the component has been removed.
    Part(Option<ComponentPart>),
}

impl LeaderRequest {
    /// True for a read that is served only under the layout that it names. The reads of a call are
    /// exempt, because its prepares validate them.
    pub fn needs_layout(&self) -> bool {
        matches!(self, Self::Snapshot(_) | Self::ChangedKeys { .. } | Self::View(ViewStep::Pin(..)))
    }
}

/// The work that a reshard's driver requests from a shard (`reshard/source.rs`).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ReshardRequest {
    /// Send the next changes to the targets and, if `scans` is true, the next page of keys.
    Copy { scans: bool },
    /// Install this version of the catalog, so that little remains to do during the pause.
    Prepare { catalog: CatalogVersion },
    /// Install the final version of the catalog, and send everything that the targets lack, while
    /// sealed by this attempt.
    Vote { attempt: u32, catalog: CatalogVersion },
    /// Send the lease counter to the shards that join the layout. Sent to shard 0.
    SendLeaseCounter,
    /// Check that the shard's keys in the next layout fit its share of each quota.
    CheckQuotas,
}

/// The result of a [`ReshardRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReshardReply {
    Copied {
        /// True if every page has been sent.
        is_scanned: bool,
        /// True if more changes remain than one request sends.
        is_behind: bool,
        /// True if clients have written since the last request, and are not being slowed.
        is_busy: bool,
    },
    Prepared,
    /// The shard can switch after its final revision and entry time.
    Voted {
        revision: Revision,
        time: Timestamp,
    },
    /// In the next layout, the shard would exceed its share of a quota.
    OverQuota {
        prefix: Pattern,
        unit: QuotaUnit,
        used: u64,
        share: u64,
    },
}

/// Why a step of a reshard has failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReshardError {
    /// The state has changed in the meantime, so another attempt may succeed.
    Outdated,
    /// The job must wait until this problem is solved.
    Blocked(String),
    /// The job must be canceled for this reason.
    Impossible(String),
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
    /// Describe the latest state.
    Begin,
    /// Make sure that later changes are after this time, and return the index of the applied entry.
    Pass { time: Timestamp, is_historical: bool },
    /// Serve a get or a scan as of `at`. A client has chosen a historical one.
    Read { at: At, is_historical: bool, fetch: Fetch },
}

/// The result of a [`SnapshotStep`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SnapshotReply {
    Started {
        /// The latest commit time.
        time: Timestamp,
        revision: Revision,
        /// The index of the last applied entry.
        applied: u64,
        /// True if no cross-shard transaction or switch of layouts is in progress.
        is_settled: bool,
    },
    Passed(u64),
    Read {
        fetched: Fetched,
        /// The size of the changes that the leader has read in order to undo them.
        change_bytes: u64,
    },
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
    /// Wait until a transaction has released its locks. This changes nothing, and a cross-shard
    /// call that is blocked by an overdue transaction also uses it.
    #[serde(rename = "Unlock")]
    AwaitTransaction(TxnId),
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
