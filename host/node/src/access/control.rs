//! [`AccessControl`]: a node's access control state.
//!
//! Out of scope: the operations on it, which the other files in this module implement.

use std::sync::Arc;

use crate::access::audit_queue::AuditQueue;
use crate::access::grants::Grants;
use crate::access::usage::Budgets;
use crate::replication::LocalNode;

/// The permissions, budgets and pending audit events of one node.
pub struct AccessControl {
    pub(super) node: Arc<LocalNode>,
    pub grants: Arc<Grants>,
    pub budgets: Budgets,
    pub audit_queue: Arc<AuditQueue>,
}

impl AccessControl {
    /// Creates the state used until an access list is loaded.
    pub fn new(node: Arc<LocalNode>) -> Self {
        let grants = Arc::new(Grants::new(node.opener().identity.clients.iter().copied()));
        let (budgets, audit_queue) = Default::default();
        Self { node, grants, budgets, audit_queue }
    }
}
