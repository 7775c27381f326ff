//! The facts of the access list that go into each call: the reach of its function, and the principal of its caller.
//!
//! Promises that a call says what the access list of this node says, whatever its client has sent. A schedule keeps the facts
//! with which it was made. Leaves out the check, which is a part of the state machine (`aspen_core::apply`).

use aspen_core::function::Call;
use aspen_core::ids::CallerPrincipal;
use aspen_core::protocol::{Command, Request};

use crate::context::NodeContext;
use crate::protocol;

/// Puts the reach of its function, and the principal, into a request with a call.
pub fn stamp(node: &NodeContext, principal: Option<&CallerPrincipal>, request: &mut Request) {
    let call: &mut Call = match request {
        Request::Write { command: Command::Call(call), .. } | Request::CallAcross { call, .. } => {
            call
        }
        Request::Write { command: Command::Schedule(schedule), .. } => &mut schedule.call,
        Request::Query(query) | Request::QueryPast { query, .. } => &mut query.call,
        _ => return,
    };
    let reach = node.access().grants().read(|list| list.reach(call.component.name()?));
    // Before that version no component can ask for the principal.
    let principal = principal.filter(|_| protocol::has(node, protocol::PRINCIPALS)).cloned();
    call.component = call.component.stamped(reach, principal);
}
