//! Signed components: stores each alias's signatures and checks them before the alias is assigned.
//!
//! Signatures are stored in the system group, so a rollback does not need the signature file.
//! Guarantees that if any role may sign an alias, assigning a component to it (by upload, alias
//! change or canary) requires a signature from a currently authorized principal. Out of scope:
//! components already assigned to the alias, which continue to run.

use aspen_core::access::{Permission, Signature};
use aspen_core::ids::{ComponentHash, Name, Timestamp};
use aspen_core::key::Pattern;
use aspen_core::limits::SIGNATURES_MAX;
use aspen_net::PeerId;
use aspen_protocol::ErrorReply;
use aspen_protocol::request::AddSignature;

use crate::access::control::AccessControl;
use crate::replication::system;

/// Stores a signature if it is from a publisher of the alias. Nothing is stored for an alias that
/// does not require signatures.
pub async fn add_signature(
    access: &AccessControl,
    request: AddSignature,
) -> Result<(), ErrorReply> {
    let name = &request.name;
    let signature = &*request.signature;
    let Signature { component, publisher, bytes } = signature;
    let message = Signature::message(name, *component);
    if !PeerId::from_bytes(*publisher.as_bytes()).has_signed(message.as_bytes(), bytes) {
        let reason = format!("the signature is not valid for this component and alias {name}");
        return Err(ErrorReply::Invalid { reason });
    }
    if requires_signature(access, name) {
        check_publisher(access, name, std::slice::from_ref(signature))?;
        let add = |kept: &mut Vec<Signature>| {
            kept.retain(|other| other != signature);
            kept.push(signature.clone());
            kept.drain(..kept.len().saturating_sub(SIGNATURES_MAX));
            Ok(true)
        };
        system::update(&access.node, &key_of(name), add).await?;
    }
    Ok(())
}

/// Fails if an alias requires a signature that a component lacks.
pub async fn check_signature(
    access: &AccessControl,
    name: &Name,
    component: ComponentHash,
) -> Result<(), ErrorReply> {
    if !requires_signature(access, name) {
        return Ok(());
    }
    let mut kept = system::latest::<Vec<Signature>>(&access.node, &key_of(name)).await?.value;
    kept.retain(|signature| signature.component == component);
    check_publisher(access, name, &kept)
}

fn requires_signature(access: &AccessControl, name: &Name) -> bool {
    access.grants.read(|list| list.requires_signature(name))
}

/// Fails unless one of the signatures is from a principal currently allowed to sign the alias.
fn check_publisher(
    access: &AccessControl,
    name: &Name,
    signatures: &[Signature],
) -> Result<(), ErrorReply> {
    let sign = Permission::Sign(Pattern::of_name(name.as_str()));
    access.grants.read(|list| {
        let publishers = list.holders(&sign, Timestamp::new(access.node.clock().now_ms()));
        if publishers.iter().any(|(_, key)| signatures.iter().any(|it| it.publisher == *key)) {
            return Ok(());
        }
        let mut publishers: Vec<Name> =
            publishers.iter().map(|(name, _)| (*name).clone()).collect();
        publishers.dedup();
        Err(ErrorReply::Unsigned { name: name.clone(), publishers })
    })
}

fn key_of(name: &Name) -> String {
    format!("signatures/{name}")
}
