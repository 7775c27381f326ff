//! The parameter types of requests.

use aspen_core::entry::QueryReply;
use aspen_core::function::Call;
use aspen_core::ids::{Caller, Revision, ShardId, Timestamp, ViewId};
use aspen_core::key::KeyRange;
use aspen_core::transaction::Read;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The shard in a `Get` from a client that does not know the shard layout yet. The node substitutes
/// the shard of the first key. Such a request cannot be part of a larger batch.
pub const UNROUTED: ShardId = ShardId::new(u16::MAX - 1);

/// The newest protocol version that this binary supports.
pub const PROTOCOL_VERSION: u32 = 1;

/// Proof that a join request comes from the holder of the node's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinProof {
    /// The key of the ticket in the node's directory. This key has administrator access for as long
    /// as the node is a member.
    pub operator: Caller,
    /// The node's Ed25519 signature (RFC 8032) of [`JoinProof::message`].
    pub signature: Bytes,
}

impl JoinProof {
    /// Returns the text that the node signs.
    pub fn message(cluster: u128, address: &str, operator: Caller) -> String {
        format!("aspen join 1 {cluster:032x} {address} {operator}")
    }
}

/// A request for a shard's change sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesRequest {
    pub shard: ShardId,
    pub from: ChangesFrom,
    /// Only include changes to these keys.
    pub range: KeyRange,
    /// Omit the new values.
    pub keys_only: bool,
    /// Include the previous records.
    pub before: bool,
    /// The page size in bytes, capped at [`aspen_core::limits::CHANGES_PAGE_BYTES`]. The first
    /// change set is returned even if it exceeds this size.
    pub bytes: u32,
    /// How long to wait for a change if none is available, in milliseconds; at most
    /// [`aspen_core::limits::CHANGES_WAIT_MS_MAX`].
    pub wait_ms: u32,
    /// The staleness bound.
    pub consistency: Consistency,
}

/// A starting position in a shard's change log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangesFrom {
    /// After the current revision.
    Now,
    /// At the oldest retained change set.
    Start,
    /// After this revision.
    After(Revision),
    /// After the last change set committed at or before this time.
    Time(Timestamp),
}

/// A call without side effects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The shard of the call's key.
    pub shard: ShardId,
    /// The call to run. It must have no read preconditions.
    pub call: Call,
    /// The staleness bound.
    pub consistency: Consistency,
    /// If true, writes are allowed but discarded, and the response reports everything that the
    /// function did. If false, a function that writes is rejected.
    pub dry_run: bool,
    /// If true, the function reads a snapshot of all shards. Only the leader can serve the request.
    pub cross_shard: bool,
}

/// Identifies the result of a live query that a client has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveCursor {
    /// The random id of the sequence of evaluations, on one node, that produced the result.
    pub series: u64,
    /// The SHA-256 hash of the result.
    pub digest: [u8; 32],
}

/// The reply to one poll of a live query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveUpdate {
    pub cursor: LiveCursor,
    /// The result, or `None` if the client already has it.
    pub reply: Option<QueryReply>,
    /// The budget units of the evaluations that this poll ran.
    pub units: u64,
}

/// The staleness bound of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The read sees every write acknowledged before it started. Only the leader can serve it.
    #[default]
    Linearizable,
    /// The read sees every write acknowledged at least `max_age_ms` earlier. Any replica can serve
    /// it, often without contacting another node.
    Stale {
        /// The maximum staleness in milliseconds, measured on the serving node's clock.
        max_age_ms: u64,
    },
}

/// The fields that a scan needs from the rows of a table.
///
/// The value of an item is then a run of rows, each reduced by `aspen_tables::row::select_fields`.
/// Its key and the rest of its record are those of the last row. Any other value is an item of its
/// own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowFields {
    /// Bit `n` stands for the field at position `n`.
    pub selected: u64,
    /// The first epoch of the table's version. The client needs the keys of older rows.
    pub since: u64,
}

/// A request for one page of a range on one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    pub shard: ShardId,
    pub range: KeyRange,
    /// Scan in descending key order.
    pub reverse: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only some fields of the rows of a table, several rows to an item.
    pub fields: Option<RowFields>,
    /// The maximum number of items, capped at [`aspen_core::limits::SCAN_ENTRIES_MAX`].
    pub limit: u32,
    /// The maximum total size of the page's keys and values in bytes, capped at
    /// [`aspen_core::limits::SCAN_PAGE_BYTES`]. The first entry is returned even if it exceeds this
    /// size.
    pub bytes: u32,
    /// Earlier reads to validate, as in [`crate::Request::Get`].
    pub reads: Vec<Read>,
    /// The staleness bound.
    pub consistency: Consistency,
    /// A view on this node to read from. If set, `reads` must be empty and `consistency` is
    /// ignored.
    pub view: Option<ViewId>,
}

/// The leases that a listing includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseFilter {
    /// The current leases, including those that implement TTLs.
    All,
    /// The current leases that have no keys.
    WithoutKeys,
    /// The leases in a view of [`KeyRange::backed_up`] from [`crate::Request::OpenView`].
    View(ViewId),
}
