//! Checks and auditing for changes to permissions, aliases, timers, membership and limits.
//!
//! Guarantees that such a request runs only if all nodes support it, any signature required by the
//! alias is present, and the request has been recorded in the audit log. Out of scope: permission
//! checks (`node/serve.rs`).

use aspen_core::access::AuditKind;
use aspen_core::codec::decode;
use aspen_core::entry::{CatalogChange, Deployment, Outcome};
use aspen_core::ids::ShardId;
use aspen_core::placement::PlacementChange;
use aspen_core::refusal::Refusal;
use aspen_net::Origin;
use aspen_protocol::{ErrorReply, Request, Response};

use crate::access::audit;
use crate::access::control::AccessControl;
use crate::access::signatures::check_signature;
use crate::access::tenants::Sender;
use crate::placement::{check_invitation, check_proof, check_version};
use crate::replication::local_leader;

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
    access: &AccessControl,
    sender: &Sender<'_>,
    protocol: u32,
    request: &Request,
    (kind, what): &(AuditKind, String),
) -> Result<(), ErrorReply> {
    let node = &access.node;
    if let Request::Join { address, proof: Some(proof), .. } = request {
        check_proof(node, address, proof)?;
    }
    check_version(node, protocol, request).await?;
    // Check leadership first, so that a node that redirects the request does not audit it.
    match request {
        Request::Write { shard, .. } => drop(local_leader(node, *shard)?),
        Request::ChangeCatalog { shard, change, .. } => {
            local_leader(node, *shard)?;
            if let CatalogChange::Deploy(Deployment { alias, component, .. }) = &**change {
                check_signature(access, alias, *component).await?;
            }
        }
        _ if let Some(change) = placement_change(request) => {
            local_leader(node, ShardId::SYSTEM)?;
            if let Some(by) = sender.invited() {
                check_invitation(node, &change, by).await?;
            }
        }
        _ => {}
    }
    if audit::is_on(access) || matches!(request, Request::ChangeAccess(_)) {
        audit::record_change(access, *kind, sender.origin, what).await?;
    }
    Ok(())
}

/// Records a rejected change in the audit log.
pub async fn after(
    access: &AccessControl,
    from: Origin,
    (kind, what): &(AuditKind, String),
    result: &Result<Response, ErrorReply>,
) {
    use ErrorReply::{BadComponent, Invalid, NotFound, Unsigned};
    let reason = match result {
        Err(error @ (Invalid { .. } | NotFound { .. } | BadComponent { .. } | Unsigned { .. })) => {
            error.to_string()
        }
        Ok(Response::Outcome(outcome)) => match decode(outcome) {
            // This refusal is not audited: it is how a client learns that it must upload the parts
            // of a large component.
            Ok(Outcome::Refused(Refusal::ComponentUnknown)) => return,
            Ok(Outcome::Refused(refusal)) if !refusal.is_transient() => refusal.to_string(),
            _ => return,
        },
        _ => return,
    };
    if audit::is_on(access) {
        // Respond to the client even if the audit event cannot be written.
        let _ =
            audit::record_change(access, *kind, from, &format!("rejected: {what}: {reason}")).await;
    }
}
