//! Admits connections, and closes them when the peer loses its permissions.
//!
//! A node may connect if it is a member, and a client if its key is in the access list. Guarantees
//! that all other peers are explicitly rejected. Out of scope: per-request permissions
//! (`check.rs`).

use std::pin::pin;
use std::time::Duration;

use aspen_core::access::AuditKind;
use aspen_net::{BoxFuture, Origin, PeerId, Purpose};
use futures::future::select;
use tokio::time::sleep;

use crate::access::audit;
use crate::access::check::check_not_expired;
use crate::access::control::AccessControl;
use crate::limits::ACCESS_AGE_MAX;
use crate::peer::removal_notice;

/// Returns an error message for the peer unless it may open a stream.
pub fn admit_connection(
    access: &AccessControl,
    from: Origin,
    purpose: Purpose,
) -> Result<(), String> {
    let what = if purpose == Purpose::Client { "is not a client" } else { "is not a node" };
    authenticate(access, from.id, purpose)
        .inspect_err(|_| audit::queue_denial(access, AuditKind::Unauthenticated, from, what))?;
    let client = access.grants.find(from.id).filter(|_| purpose == Purpose::Client);
    client.map_or(Ok(()), |client| check_not_expired(&access.node, &client)).map_err(|_| {
        audit::queue_denial(access, AuditKind::Denial, from, "used an expired or revoked key");
        "this client's public key has expired or been revoked; contact an administrator".into()
    })
}

fn authenticate(access: &AccessControl, from: PeerId, purpose: Purpose) -> Result<(), String> {
    let membership = access.node.membership();
    let is_client = || access.grants.find(from).is_some() || membership.is_trusted(from);
    match purpose {
        Purpose::Client if is_client() => Ok(()),
        Purpose::Client => Err(match membership.operated_by(from) {
            Some((node, _)) => removal_notice(node),
            None => format!(
                "public key {from} does not belong to a client of this cluster; request a ticket \
                 from an administrator"
            ),
        }),
        Purpose::Raft | Purpose::Data | Purpose::Snapshot if membership.is_member(from) => Ok(()),
        Purpose::Raft | Purpose::Data | Purpose::Snapshot => {
            membership.refused().notify_one();
            Err(format!("public key {from} does not belong to a node of this cluster"))
        }
    }
}

/// Waits until a peer must disconnect because its permissions changed or expired, or because it is
/// no longer a member. The future does not keep the node alive.
pub fn revoked(access: &AccessControl, from: PeerId, purpose: Purpose) -> BoxFuture<()> {
    let grants = access.grants.clone();
    let membership = access.node.membership().clone();
    let clock = access.node.opener().clock.clone();
    // Do not hold a reference to the permissions for the connection's lifetime, because access list
    // updates wait for all such references to be dropped.
    let client = grants.find(from).filter(|_| purpose == Purpose::Client);
    let (until, counted) = client.map(|it| (it.grant.until, it.account.connect())).unzip();
    Box::pin(async move {
        let _counted = counted;
        let changed = async {
            match purpose {
                Purpose::Client if !membership.is_trusted(from) => grants.changed(from).await,
                Purpose::Client => membership.wait_while(|| membership.is_trusted(from)).await,
                Purpose::Raft | Purpose::Data | Purpose::Snapshot => {
                    membership.wait_while(|| membership.is_member(from)).await
                }
            }
        };
        let expired = async {
            let Some(until) = until.flatten() else { return std::future::pending().await };
            while let left @ 1.. = until.get().saturating_sub(clock.now_ms()) {
                sleep(Duration::from_millis(left).min(ACCESS_AGE_MAX)).await;
            }
        };
        select(pin!(changed), pin!(expired)).await;
    })
}
