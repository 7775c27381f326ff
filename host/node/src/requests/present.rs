//! Updates the member addresses in client responses.
//!
//! Guarantees that responses use the addresses at which this node reaches the members. The
//! placement map and Raft memberships may still hold a member's old address, which clients could
//! not reach. Out of scope: address announcements (`placement/address.rs`).

use aspen_core::protocol::{ErrorReply, Response};

use crate::context::Access;
use crate::peer::parse_address;

/// Replaces each member address with the current one.
pub fn with_present_addresses(access: &Access, mut response: Response) -> Response {
    let renew = |address: &mut String| {
        if let Some(known) = parse_address(address) {
            *address = access.present(&known).to_string();
        }
    };
    match &mut response {
        Response::Cluster(info) => {
            info.placement.nodes.values_mut().for_each(|node| renew(&mut node.address));
        }
        Response::View(view) => view.parts.iter_mut().for_each(|(_, address)| renew(address)),
        Response::Error(ErrorReply::NotLeader { leader: Some((_, address)) }) => renew(address),
        Response::Error(ErrorReply::NotHere { replicas, .. }) => {
            replicas.iter_mut().for_each(|(_, address)| renew(address));
        }
        _ => {}
    }
    response
}
