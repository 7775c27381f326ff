//! Checks and auditing for changes to permissions, aliases, schedules, membership and limits.
//!
//! Guarantees that such a request runs only if all nodes support it, it has any signature its alias
//! requires, and it is recorded in the audit log. Out of scope: permission checks (`serve.rs`).

use aspen_core::access::{AuditKind, Grant};
use aspen_core::codec::decode;
use aspen_core::ids::{Caller, ShardId};
use aspen_core::placement::PlacementChange;
use aspen_core::protocol::{ErrorReply, Outcome, Request, Response};
use aspen_core::refusal::Refusal;
use aspen_net::{Origin, PeerId};

use crate::authorization::{audit, check_signature};
use crate::context::{NodeContext, led};
use crate::placement::{check_invitation, check_proof};
use crate::protocol;

/// Returns the client's key if it is not an administrator and therefore relies on an invitation.
pub fn invited(from: PeerId, grant: &Grant) -> Option<Caller> {
    (!grant.is_admin()).then(|| Caller::new(*from.as_bytes()))
}

/// Returns the placement change in a request, if any.
fn placement_change(request: &Request) -> Option<PlacementChange> {
    match request {
        Request::Place(change) => Some(change.clone()),
        Request::Join { address, .. } => {
            Some(PlacementChange::AddNode { address: address.clone() })
        }
        _ => None,
    }
}

/// Fails unless the change is currently allowed. `what` describes the change.
pub async fn before(
    node: &NodeContext,
    from: Origin,
    grant: &Grant,
    request: &Request,
    (kind, what): &(AuditKind, String),
) -> Result<(), ErrorReply> {
    if let Request::Join { address, proof: Some(proof), .. } = request {
        check_proof(node, address, proof)?;
    }
    protocol::check(node, request).await?;
    // A node that only redirects to the leader records nothing.
    match request {
        Request::Write { shard, command, .. } => {
            led(node, *shard)?;
            check_signature(node, command).await?;
        }
        Request::SwitchProfile { shard, .. } => drop(led(node, *shard)?),
        _ if let Some(change) = placement_change(request) => {
            led(node, ShardId::SYSTEM)?;
            if let Some(by) = invited(from.id, grant) {
                check_invitation(node, &change, by).await?;
            }
        }
        _ => {}
    }
    if audit::is_on(node) || matches!(request, Request::ChangeAccess(_)) {
        audit::record_change(node, *kind, from, what).await?;
    }
    Ok(())
}

/// Records a rejected change in the audit log.
pub async fn after(
    node: &NodeContext,
    from: Origin,
    (kind, what): &(AuditKind, String),
    answer: &Result<Response, ErrorReply>,
) {
    use ErrorReply::{BadComponent, Invalid, NotFound, Unsigned};
    let reason = match answer {
        Err(error @ (Invalid { .. } | NotFound { .. } | BadComponent { .. } | Unsigned { .. })) => {
            error.to_string()
        }
        Ok(Response::Outcome(outcome)) => match decode(outcome) {
            // A multipart upload normally starts with this rejection on every shard.
            Ok(Outcome::Refused(Refusal::ComponentUnknown)) => return,
            Ok(Outcome::Refused(refusal)) if !refusal.is_transient() => refusal.to_string(),
            _ => return,
        },
        _ => return,
    };
    if audit::is_on(node) {
        // Respond to the client even if this fails.
        let _ =
            audit::record_change(node, *kind, from, &format!("not done: {what}: {reason}")).await;
    }
}
