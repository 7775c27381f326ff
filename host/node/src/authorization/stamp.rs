//! Sets the scope of each call: its key scope, its principal and the tag rule.
//!
//! Guarantees that the scope is what this node's access list and settings say, whatever the client
//! sent. A schedule gets its scope again for each run. Out of scope: enforcement, which is
//! part of the state machine (`aspen_core::apply`).

use aspen_core::function::{Call, CallScope};
use aspen_core::ids::CallerPrincipal;
use aspen_core::protocol::{Command, Request};

use crate::context::NodeContext;

/// Sets the scope of the call in a request, if the request has one.
pub fn stamp(node: &NodeContext, principal: Option<&CallerPrincipal>, request: &mut Request) {
    let single_tag = node.checks_tags() && !matches!(request, Request::CallAcross { .. });
    let call: &mut Call = match request {
        Request::Write { command: Command::Call(call), .. } | Request::CallAcross { call, .. } => {
            call
        }
        Request::Write { command: Command::Schedule(schedule), .. } => &mut schedule.call,
        Request::Query(query) | Request::QueryPast { query, .. } => &mut query.call,
        _ => return,
    };
    call.scope = CallScope { single_tag, ..scope_of(node, principal, call) };
}

/// Returns the scope of a call by the present access list, with the tag rule that the call has.
pub fn scope_of(node: &NodeContext, principal: Option<&CallerPrincipal>, call: &Call) -> CallScope {
    let keys = node.access().grants().read(|list| list.reach(call.component.name()?));
    CallScope {
        keys,
        principal: principal.cloned().map(Box::new),
        single_tag: call.scope.single_tag,
    }
}
