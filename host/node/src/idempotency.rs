//! Ties each idempotency key to its principal.
//!
//! Guarantees that a stored outcome is returned only to its principal, and only for a request that
//! needs the permissions that cover its contents. Out of scope: the protocol (`aspen_core::apply`),
//! and deleting expired keys (`expiry.rs`).

use std::sync::Arc;

use aspen_core::ids::Owner;
use aspen_core::transaction::{Claim, Fingerprint, Operation};
use aspen_protocol::Request;

use crate::access::{AccessControl, KnownClient};

/// Removes the idempotency key from a request, and sets the fields that a client must not choose.
pub fn take_claim(
    access: &AccessControl,
    request: &mut Request,
    client: Option<&KnownClient>,
) -> Option<Arc<Claim>> {
    let claim = request.take_claim()?;
    let principal = client.and_then(|client| client.principal.get());
    let function = request.call().map(|call| (&call.component, &call.function));
    let operations = request.transact().into_iter().flat_map(|it| it.operations());
    let gets: Vec<_> = operations.filter(|it| matches!(it, Operation::Get(_))).collect();
    let unnamed = if access.grants.epoch() == 0 { Claim::ANYONE } else { Claim::OPERATOR };
    Some(Arc::new(Claim {
        arguments: Fingerprint::of(&(claim.arguments, function, gets)),
        principal: principal.map_or(unnamed, |principal| Owner::of(&principal.name)),
        owner: client.map_or(Owner::ADMIN, |client| client.owner),
        ..*claim
    }))
}
