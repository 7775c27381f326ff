//! The table of client requests and their replies, sent over `aspen/client/1`.
//!
//! Each row generates a request type that implements [`TypedRequest`], and its variants of
//! [`Request`], [`Response`] and [`Incoming`]. The row order defines the wire format, so append new
//! rows at the end. A row starts with `write` if the request modifies data or configuration, and
//! with `read` otherwise. The rest of the row is one of the following:
//!
//! ```text
//! Name { fields } -> Variant(Type);    the reply is Type
//! Name -> Variant { a: A, b: B };      the reply is (A, B); without fields, it is ()
//! Name -> Variant(Type) | Outcome;     the reply is Validated<Type>
//! Name as Other;                       the same reply as the request Other
//! Name(it: Type) [it.shard] -> ...;    an existing type is the request
//! ```
//!
//! A request targets the shard in its `shard` field, or the one given in square brackets.

use std::num::NonZeroU32;

use aspen_core::access::{AccessChange, AccessList, AuditEvent, AuditKind, Signature};
use aspen_core::entry::{CatalogChange, Command, QueryReply};
use aspen_core::function::{Call, CallRecord, FunctionStatistics, Manifest};
use aspen_core::ids::{
    Caller, CatalogVersion, ComponentHash, ComponentRef, LeaseId, LogIndex, Name, NodeId, Owner,
    RequestId, Revision, ShardId, Timestamp, TxnId, ViewId,
};
use aspen_core::key::{Key, KeyRange, Pattern, Value};
use aspen_core::limits::IDEMPOTENCY_RESULT_BYTES_MAX;
use aspen_core::placement::{LayoutChange, PlacementChange};
use aspen_core::state::{
    ChangeLogStatus, Job, NewTimer, Payer, Quota, TimerFilter, TimerPage, Verification,
};
use aspen_core::transaction::{Claim, Read, Transact};
use aspen_core::view::{Alias, At, Page, Record};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::ErrorReply;
use crate::info;
use crate::macros::{is_write, reply_type, request_type, requests, target_shard};
use crate::metrics::NodeMetrics;
use crate::parameters::{self, ChangesRequest, Consistency, JoinProof, ScanRequest};

/// A request with a statically known reply type.
pub trait TypedRequest: Into<Request> {
    /// The reply to a successful request.
    type Reply;

    /// Converts a reply to its wire representation.
    fn response(reply: Self::Reply) -> Response;

    /// Extracts the reply. Returns `None` for an error or a response to another kind of request.
    fn reply(response: Response) -> Option<Self::Reply>;
}

/// The result of a read that also validates the transaction's read set. If validation fails, the
/// error is the encoded [`aspen_core::entry::Outcome`] that a commit would have returned.
pub type Validated<T> = Result<T, Bytes>;

requests! {
    /// Get the cluster's nodes and shard leaders.
    read Cluster -> Cluster(info::ClusterInfo);

    /// Get the current state of this node and its replicas.
    read Status -> Status(info::NodeStatus);

    /// Change the placement map. Must be sent to the leader of the system group. Returns the map's
    /// epoch and the id of any added node. Replicas move in the background.
    write Place(change: PlacementChange) -> Placed { epoch: u64, node: Option<NodeId> };

    /// Propose a command. Must be sent to the leader. Returns the encoded
    /// [`aspen_core::entry::Outcome`].
    write Write {
        shard: ShardId,
        /// The id used to deduplicate retries; `None` only for [`Command::OpenSession`].
        request: Option<RequestId>,
        command: Command,
    } -> Outcome(Bytes);

    /// Read keys at one revision. All keys must belong to `shard`.
    /// Returns one record per key, in order.
    read Get {
        shard: ShardId,
        /// The keys, at most [`aspen_core::limits::TXN_OPS_MAX`].
        keys: Vec<Key>,
        /// Earlier reads to validate at the revision at which the keys are read. If validation
        /// fails, the response is the outcome that a transaction with these reads would have.
        reads: Vec<Read>,
        /// The staleness bound.
        consistency: Consistency,
    } -> Records { revision: Revision, records: Vec<Option<Record>> } | Outcome;

    /// Read one page of a range.
    read Scan(scan: ScanRequest) [scan.shard] -> Page(Page) | Outcome;

    /// Open a consistent view of all shards that the range may span. Must be sent to the leader of
    /// `shard`. The view lasts until a client closes it, it times out while idle, or its node
    /// stops.
    read OpenView {
        /// The shard that holds the entire range, or shard 0 if the range spans several shards.
        shard: ShardId,
        /// The range to be read.
        range: KeyRange,
    } -> View(info::ViewInfo);

    /// Close this node's part of a view.
    read CloseView { view: ViewId } -> ViewClosed;

    /// Run a cross-shard transaction. Must be sent to the leader of `shard`.
    write CrossShard {
        /// The coordinator's shard: one of the shards that the transaction touches.
        shard: ShardId,
        /// The id used to deduplicate retries. It must belong to a session on `shard`.
        request: RequestId,
        transact: Transact,
        /// Set for a step of a job. Ignored unless a node sends it.
        payer: Payer,
    } as Write;

    /// Run a call on a coordinator instead of in apply. Must be sent to the leader of `shard`.
    write CrossShardCall {
        /// The coordinator's shard, which holds the call's key.
        shard: ShardId,
        /// The id used to deduplicate retries. It must belong to a session on `shard`.
        request: RequestId,
        call: Call,
    } as Write;

    /// Run a function without side effects.
    read Query(query: parameters::Query) [query.shard] -> Query(QueryReply);

    /// List the aliases and their components. Must be sent to the leader.
    read Components -> Components(Vec<info::ComponentInfo>);

    /// List the functions of a component. Must be sent to the leader.
    read Describe { component: ComponentRef } -> Manifest(Manifest);

    /// List an alias's current and previous components. Must be sent to the leader.
    read History {
        /// The name of the alias.
        name: Name,
    } -> History(Alias);

    /// List the logs of calls that logged output or faulted. Must be sent to the leader of `shard`.
    read CallLogs {
        shard: ShardId,
        /// Only include entries after this index.
        after: LogIndex,
        /// Only include calls to this alias or component.
        of: Option<ComponentRef>,
    } -> CallLogs(Vec<CallRecord>);

    /// List per-function statistics. Must be sent to the leader of `shard`.
    read Statistics { shard: ShardId } -> Statistics(Vec<FunctionStatistics>);

    /// Raise the cluster's protocol version to this node's. All nodes must support it.
    write RaiseProtocol -> ProtocolRaised;

    /// Get the current state of a lease. Must be sent to the leader.
    read Lease { shard: ShardId, lease: LeaseId } -> Lease(Option<info::LeaseInfo>);

    /// Get the current state of a key's lease or TTL. Must be sent to the leader.
    read LeaseOfKey { shard: ShardId, key: Key } as Lease;

    /// List the timers of a shard. Must be sent to the leader of `shard`.
    read Timers { shard: ShardId, filter: TimerFilter, after: Option<Key> } -> Timers(TimerPage);

    /// Have every replica hash its state as of the same entry. Must be sent to the leader of
    /// `shard`.
    read Verify { shard: ShardId } -> Verifying { index: LogIndex };

    /// Get the state hash of this node's replica, or its progress if hashing has not finished.
    read Verified {
        shard: ShardId,
        /// The log index returned by `Verify`.
        index: LogIndex,
    } -> Verified(Verification);

    /// Get the log output of one of the caller's own calls. Returns nothing if the call logged
    /// nothing or its output has been evicted. Must be sent to the leader of `shard`.
    read CallLog { shard: ShardId, request: RequestId } as CallLogs;

    /// Get this node's disk usage.
    read Disk -> Disk(info::DiskUse);

    /// Read the change log of a shard, and wait for changes if there are none.
    read Changes(changes: ChangesRequest) [changes.shard] -> Changes(info::ChangesPage);

    /// Get the extent of a shard's change log. Must be sent to the leader of `shard`.
    read ChangeLog { shard: ShardId } -> ChangeLog(ChangeLogStatus);

    /// Open a historical view of `range` on a shard. Must be sent to the leader of `shard`. The
    /// view has the same lifetime as one from [`Request::OpenView`].
    read OpenHistorical { shard: ShardId, range: KeyRange, at: At } as OpenView;

    /// Run a function against a historical state of its shard, without side effects. Must be sent
    /// to the leader.
    read QueryHistorical { query: parameters::Query, at: At } [query.shard] as Query;

    /// Wait until a shard has applied every change to `range` committed at or before `time`. Must
    /// be sent to the leader of `shard`. No revision after the returned one has a change at or
    /// before that time.
    read Watermark { shard: ShardId, range: KeyRange, time: Timestamp }
        -> Watermark { revision: Revision };

    /// List a shard's leases with ids greater than `after`. Must be sent to the leader of `shard`,
    /// or to the node that holds the view.
    read Leases { shard: ShardId, after: LeaseId, filter: parameters::LeaseFilter }
        -> Leases(info::LeasePage);

    /// Get part of a component, starting at byte `offset`. Must be sent to the leader of shard 0.
    read Component { component: ComponentHash, offset: u64 } -> ComponentPart(info::ComponentPart);

    /// Replay the call that produced `revision` twice, once with its original component and once
    /// with `component`, without side effects. Must be sent to the leader of `shard`.
    read ReplayCall { shard: ShardId, revision: Revision, component: ComponentHash }
        -> ReplayedCall(Box<info::ReplayedCall>);

    /// Get the access list; non-administrators see only the part that concerns them. Epoch 0 means
    /// that there is no list and every ticket has admin access.
    read Access -> Access { epoch: u64, list: Box<AccessList> };

    /// Change the access list. May be sent to any node. In the reply, `unresponsive` lists the
    /// nodes that have not acknowledged the new list; they serve no clients until they do.
    write ChangeAccess(change: AccessChange)
        -> AccessChanged { epoch: u64, unresponsive: Vec<NodeId> };

    /// Get per-client usage on this node.
    read Usage -> Usage(Vec<info::ClientUsage>);

    /// Get this node's metrics.
    read Metrics -> Metrics(Box<NodeMetrics>);

    /// List a shard's quotas and their usage. Must be sent to the leader of `shard`.
    read Quotas { shard: ShardId } -> Quotas(Vec<Quota>);

    /// Store a publisher's signature for a component. May be sent to any node.
    write AddSignature { name: Name, signature: Box<Signature> } -> SignatureAdded;

    /// Read a page of the audit log: events with a higher number than `after`. May be sent to any
    /// node.
    read Audit { kind: AuditKind, after: u64 } -> Audit(Vec<(u64, AuditEvent)>);

    /// Get an upper bound on the timestamps of a shard's commits so far. Must be sent to the leader
    /// of `shard`.
    read Time { shard: ShardId } -> Time(Timestamp);

    /// Add a node that supports protocol versions up to `version`. Only an administrator may omit
    /// the proof. The keys in `clients` have administrator access until the cluster has an access
    /// list. `unreached` lists the members that the node cannot dial; those that are running must
    /// be able to dial the node.
    write Join { address: String, version: u32, proof: Option<JoinProof>, unreached: Vec<NodeId> }
        -> Joined { epoch: u64, node: NodeId, clients: Vec<Caller> };

    /// Limit the work units per second that each node spends on a key prefix; `None` removes the
    /// limit. May be sent to any node.
    write SetBudget { prefix: Pattern, units: Option<NonZeroU32> }
        -> Budgets(Vec<info::BudgetUsage>);

    /// Get the prefix budgets and their usage on this node.
    read Budgets as SetBudget;

    /// List the components that aliases and jobs refer to. Must be sent to the leader of shard 0.
    read StoredComponents -> StoredComponents(Vec<ComponentHash>);

    /// Get the access policy. May be sent to any node.
    read Policy -> Policy(Box<aspen_core::access::Policy>);

    /// List the resources that each owner holds on a shard. Must be sent to the leader of `shard`.
    read Holdings { shard: ShardId } -> Holdings(Vec<(Owner, info::Holdings)>);

    /// Poll a live query. Must be sent to the leader. The query's staleness bound is ignored, and
    /// it must not be a dry run.
    read Subscribe {
        query: parameters::Query,
        /// The last result received; `None` requests the current result.
        seen: Option<Box<parameters::LiveCursor>>,
        /// How long to wait for another result, in milliseconds; at most
        /// [`aspen_core::limits::CHANGES_WAIT_MS_MAX`].
        wait_ms: u32,
    } [query.shard] -> Live(Box<parameters::LiveUpdate>);

    /// Like `Write`, with an idempotency key. Must be sent to the leader of `shard`.
    write Idempotent {
        shard: ShardId,
        request: RequestId,
        claim: Box<Claim>,
        /// A call, a transaction, [`Command::Bind`] or [`Command::Recall`].
        command: Box<Command>,
        /// If true, `shard` coordinates the call or transaction across shards.
        cross_shard: bool,
    } as Write;

    /// List the schema change jobs. Must be sent to the leader of `shard`, which is shard 0.
    read Jobs { shard: ShardId } -> Jobs(Vec<Job>);

    /// Get a shard's size and its progress in a reshard. Must be sent to the leader of `shard`.
    read Resharding {
        shard: ShardId,
        /// A change of layout to check the shard's leases against.
        plan: Option<LayoutChange>,
    } -> Resharding(info::ReshardStatus);

    /// Check a change of the catalog, and commit it. Must be sent to the leader of `shard`, which
    /// is shard 0.
    write ChangeCatalog {
        shard: ShardId,
        /// The id used to deduplicate retries. It must belong to a session on `shard`.
        request: RequestId,
        change: Box<CatalogChange>,
    } as Write;

    /// Wait briefly for all shards to install a version of the catalog, and list those that have
    /// not. Must be sent to the leader of `shard`, which is shard 0.
    read AwaitCatalog { shard: ShardId, version: CatalogVersion }
        -> LaggingShards(Vec<info::LaggingShard>);

    /// List the catalog's tables, or one of them, with their descriptors as JSON. Must be sent to
    /// the leader of `shard`, which is shard 0.
    read Tables { shard: ShardId, name: Option<String> } -> Tables(Vec<(String, Value)>);

    /// Reserve keys for a short time, so that younger writes to them wait. Must be sent to the
    /// leader of `shard`. Ignores the keys and ranges that the client may not write. Returns the
    /// reservation's id, or `None` if it was not granted.
    read ReserveKeys {
        shard: ShardId,
        /// The reservation whose keys on this shard are replaced; `None` starts a new one.
        reservation: Option<TxnId>,
        reads: Vec<Key>,
        ranges: Vec<KeyRange>,
        writes: Vec<Key>,
    } -> KeysReserved(Option<TxnId>);

    /// Release a shard's part of a reservation. Must be sent to the leader of `shard`.
    read ReleaseKeys { shard: ShardId, reservation: TxnId } -> KeysReleased { has_expired: bool };
}

impl Request {
    /// Replaces the request id of a write.
    pub fn set_id(&mut self, id: RequestId) {
        match self {
            Request::Write { request, .. } => *request = Some(id),
            Request::CrossShard { request, .. }
            | Request::CrossShardCall { request, .. }
            | Request::ChangeCatalog { request, .. }
            | Request::Idempotent { request, .. } => {
                *request = id;
            }
            _ => {}
        }
    }

    /// Replaces a valid [`Request::Idempotent`] with the equivalent request without a key, so that
    /// both pass the same checks, and returns the key. Leaves any other request unchanged.
    pub fn take_claim(&mut self) -> Option<Box<Claim>> {
        let Request::Idempotent { shard, request, ref claim, ref command, cross_shard } = *self
        else {
            return None;
        };
        let claim = (claim.result.len() <= IDEMPOTENCY_RESULT_BYTES_MAX).then(|| claim.clone())?;
        *self = match Command::clone(command) {
            Command::Call(call) if cross_shard => Request::CrossShardCall { shard, request, call },
            Command::Transact(transact) if cross_shard => {
                Request::CrossShard { shard, request, transact, payer: Default::default() }
            }
            command @ (Command::Call(_)
            | Command::Transact(_)
            | Command::Bind { .. }
            | Command::Recall) => Request::Write { shard, request: Some(request), command },
            _ => return None,
        };
        Some(claim)
    }

    /// Returns the call that the request makes or sets a timer for.
    pub fn call(&self) -> Option<&Call> {
        match self {
            Request::Write { command: Command::Call(call), .. }
            | Request::Write { command: Command::SetTimer(NewTimer { call, .. }), .. }
            | Request::CrossShardCall { call, .. } => Some(call),
            Request::Query(query)
            | Request::QueryHistorical { query, .. }
            | Request::Subscribe { query, .. } => Some(&query.call),
            _ => None,
        }
    }

    /// Returns the tenant that pays for this step of a job, if any.
    pub fn payer(&self) -> Option<Payer> {
        let payer = match self {
            Request::Write { command: Command::WriteForJob(write), .. } => write.payer,
            Request::CrossShard { payer, .. } => *payer,
            _ => return None,
        };
        Some(payer).filter(|payer| !payer.owner.is_admin())
    }

    /// Turns a call for apply into a call for a coordinator, or the reverse.
    pub fn switch_path(&mut self) {
        match *self {
            Request::Write { shard, request, command: Command::Call(ref call) } => {
                let request = request.unwrap_or_default();
                *self = Request::CrossShardCall { shard, request, call: call.clone() };
            }
            Request::CrossShardCall { shard, request, ref call } => {
                let command = Command::Call(call.clone());
                *self = Request::Write { shard, request: Some(request), command };
            }
            Request::Idempotent { ref mut cross_shard, .. } => *cross_shard = !*cross_shard,
            _ => {}
        }
    }

    /// Returns the transaction of the request.
    pub fn transact(&self) -> Option<&Transact> {
        match self {
            Request::Write { command: Command::Transact(transact), .. }
            | Request::CrossShard { transact, .. } => Some(transact),
            _ => None,
        }
    }
}
