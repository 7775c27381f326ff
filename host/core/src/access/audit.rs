//! The events of the audit log: who asked for what, when, and from where.
//!
//! Leaves out which requests are events (`audited.rs`), and their storage (`aspen-node`).

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, Timestamp};
use crate::key::KeyRange;

/// The prefix under which scans and watches show the audit log: `_aspen/audit/KIND/NUMBER`, with an event as JSON.
pub const AUDIT_PREFIX: &str = "_aspen/audit/";

/// Returns true if a range lies inside of [`AUDIT_PREFIX`]. A wider range has no events.
pub fn is_audit_range(range: &KeyRange) -> bool {
    range.start.starts_with(AUDIT_PREFIX.as_bytes())
        && range.end.as_ref().is_some_and(|end| range.start <= *end)
        && range.end <= KeyRange::prefix(AUDIT_PREFIX).end
}

/// A kind of events. Each kind has its own numbers and retention, so a flood of one kind displaces no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuditKind {
    /// A client asked for a change of rights, members or limits, and had the permission.
    Change,
    /// A principal lacked a permission.
    Denial,
    /// An unknown key tried to connect.
    Stranger,
    /// A client asked for a change of a name or a schedule, and had the permission.
    Deploy,
}

/// An event of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEvent {
    /// By the clock of the node.
    pub time: Timestamp,
    /// The node that was asked.
    pub node: NodeId,
    /// The principal, by its name at that time; or the key, if no principal has the key.
    pub by: String,
    /// The IP address from which the connection began; `None` without a socket.
    pub from: Option<String>,
    /// The change or the refusal in words, cut near [`crate::limits::ACCESS_EVENT_BYTES_MAX`].
    pub what: String,
    /// The number of equal refusals that the event stands for; 1 for a change.
    pub count: u64,
}

impl AuditKind {
    pub const ALL: [AuditKind; 4] =
        [AuditKind::Change, AuditKind::Deploy, AuditKind::Denial, AuditKind::Stranger];

    /// Returns the kind as a word. Stored keys have the word.
    pub fn as_str(self) -> &'static str {
        match self {
            AuditKind::Change => "change",
            AuditKind::Deploy => "deploy",
            AuditKind::Denial => "denial",
            AuditKind::Stranger => "stranger",
        }
    }
}

impl AuditEvent {
    /// Returns true if the same client asked for the same from the same address.
    pub fn is_like(&self, other: &AuditEvent) -> bool {
        (&self.by, &self.from, &self.what) == (&other.by, &other.from, &other.what)
    }
}
