//! Sets the scope of each call: its key scope, its principal and the tag rule.
//!
//! Guarantees that the scope is derived from this node's access list and settings, regardless of
//! what the client sent. A schedule's scope is recomputed for each run. Out of scope: enforcement,
//! which is part of the state machine (`aspen_core::apply`).

use aspen_core::function::{Call, CallScope};
use aspen_core::ids::CallerPrincipal;
use aspen_core::protocol::{Command, Request};

use crate::context::NodeContext;

/// Sets the scope of the call in a request, if the request has one.
pub fn stamp(node: &NodeContext, principal: Option<&CallerPrincipal>, request: &mut Request) {
    let single_tag = node.checks_tags() && !matches!(request, Request::CrossShardCall { .. });
    let call: &mut Call = match request {
        Request::Write { command: Command::Call(call), .. }
        | Request::CrossShardCall { call, .. } => call,
        Request::Write { command: Command::Schedule(schedule), .. } => &mut schedule.call,
        Request::Query(query) | Request::QueryHistorical { query, .. } => &mut query.call,
        _ => return,
    };
    call.scope = CallScope { single_tag, ..scope_of(node, principal, call) };
}

/// Returns a call's scope under the current access list, preserving its tag rule.
pub fn scope_of(node: &NodeContext, principal: Option<&CallerPrincipal>, call: &Call) -> CallScope {
    let keys = node.access().grants().read(|list| list.key_scope(call.component.name()?));
    CallScope {
        keys,
        principal: principal.cloned().map(Box::new),
        single_tag: call.scope.single_tag,
    }
}
