//! Audit log events: who requested what, when, and from where.
//!
//! Out of scope: which requests are audited (`audited.rs`), and storage (`aspen-node`).

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, Timestamp};
use crate::key::KeyRange;

/// The prefix that exposes the audit log to scans and watches. Keys are `_aspen/audit/KIND/NUMBER`
/// and values are JSON events.
pub const AUDIT_PREFIX: &str = "_aspen/audit/";

/// Returns true if a range is within [`AUDIT_PREFIX`]. Reading a wider range does not return audit
/// events.
pub fn is_audit_range(range: &KeyRange) -> bool {
    range.start.starts_with(AUDIT_PREFIX.as_bytes())
        && range.end.as_ref().is_some_and(|end| range.start <= *end)
        && range.end <= KeyRange::prefix(AUDIT_PREFIX).end
}

/// An event category. Each category has its own numbering and retention, so a flood of events in
/// one category cannot evict events in the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuditKind {
    /// An authorized request to change permissions, membership or limits.
    Change,
    /// A principal lacked a permission.
    Denial,
    /// A client with an unknown public key tried to connect.
    Unauthenticated,
    /// An authorized request to change an alias or a timer.
    Deploy,
}

/// An audit log event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    /// The time according to the node's clock.
    pub time: Timestamp,
    /// The node that received the request.
    pub node: NodeId,
    /// The principal's name at the time of the event, or the client's public key if the client is
    /// not a principal.
    pub by: String,
    /// The connection's initial source IP address; `None` if the connection does not use a socket.
    pub from: Option<String>,
    /// A description of the event, truncated to about [`crate::limits::ACCESS_EVENT_BYTES_MAX`].
    pub what: String,
    /// The number of identical denials that this event represents; always 1 for an event that
    /// records a change.
    pub count: u64,
}

impl AuditKind {
    pub const ALL: [AuditKind; 4] =
        [AuditKind::Change, AuditKind::Deploy, AuditKind::Denial, AuditKind::Unauthenticated];

    /// Returns the kind's name, as used in stored keys.
    pub fn as_str(self) -> &'static str {
        match self {
            AuditKind::Change => "change",
            AuditKind::Deploy => "deploy",
            AuditKind::Denial => "denial",
            AuditKind::Unauthenticated => "unauthenticated",
        }
    }
}

impl AuditEvent {
    /// Returns true if both events have the same client, request and address.
    pub fn is_like(&self, other: &AuditEvent) -> bool {
        (&self.by, &self.from, &self.what) == (&other.by, &other.from, &other.what)
    }
}
