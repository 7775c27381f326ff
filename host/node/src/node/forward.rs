//! Forwards a client's requests to a member that the client cannot reach.
//!
//! Guarantees that the destination treats a forwarded batch as if the client had connected to it:
//! admission, permissions, budgets, revocation and the audit log all apply to the client's key.
//! Only a member can assert another identity, and only a member can be a destination. A batch is
//! forwarded at most once, because the destination never opens a nested envelope. Out of scope: the
//! wire format ([`aspen_protocol::forward`]).

use std::pin::pin;
use std::time::Duration;

use aspen_core::access::AuditKind;
use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::Caller;
use aspen_net::{Origin, PeerId, Purpose, Transport};
use aspen_protocol::batch::decode_requests;
use aspen_protocol::forward::{Forwarded, Hop, decode_reply, encode_reply, encode_request};
use aspen_protocol::{ErrorReply, RequestKind, cost};
use bytes::Bytes;
use futures::future::{Either, select};

use crate::access::{admit_connection, audit, revoked};
use crate::monitoring::kind_of;
use crate::node::dispatch::Features;
use crate::node::serve::{reject, serve};

/// A forwarded long poll above this size counts as an ordinary request.
const FORWARDED_POLL_BYTES_MAX: usize = 4 << 10;

/// A forwarded request counts as one more request for each multiple of this size.
const FORWARDED_UNIT_BYTES: usize = 16 << 10;

/// Handles either hop of a forwarded batch.
pub async fn serve_hop(features: &Features, from: Origin, hop: Hop, batch: Bytes) -> Bytes {
    let units = 1 + batch.len() as u64 / cost::UNIT_BYTES;
    let (mut result, mut body) = match hop {
        Hop::From { client, ip } if features.node.membership().is_member(from.id) => {
            let client = Origin { id: PeerId::from_bytes(*client.as_bytes()), ip };
            let client = if is_injected(Bug::ForwardAsNode) { from } else { client };
            let (result, body) = execute(features, client, batch).await;
            return reply(features, client, result, body);
        }
        Hop::From { .. } => {
            let what = "tried to act as another client";
            audit::queue_denial(&features.access, AuditKind::Denial, from, what);
            (Forwarded::NotDelivered, Bytes::new())
        }
        Hop::To { node, deadline_ms } => {
            let to = PeerId::from_bytes(*node.as_bytes());
            forward(features, from, to, batch, Duration::from_millis(deadline_ms.into())).await
        }
    };
    // The destination charges for the requests that it serves. Charge for the others here, to limit
    // flooding. The result stands even if the budget is exhausted.
    let account = features.access.grants.find(from.id).map(|client| client.account.clone());
    if let Some(account) = account.filter(|_| result != Forwarded::Responded) {
        let _ = account.meter.admit(units).await;
    }
    if result == Forwarded::Busy {
        let reason = "too many forwarded requests are in flight".into();
        body = reject(&features.node, ErrorReply::Unavailable { reason });
        result = Forwarded::Responded;
    }
    reply(features, from, result, body)
}

/// Sends a client's batch to the member `to`.
async fn forward(
    features: &Features,
    client: Origin,
    to: PeerId,
    batch: Bytes,
    deadline: Duration,
) -> (Forwarded, Bytes) {
    let opener = features.node.opener();
    // A client that uses a tunnel reaches this node, but not at its advertised address.
    if to == opener.identity.address.id {
        return execute(features, client, batch).await;
    }
    let members = features.node.membership().addresses();
    let Some(member) = members.iter().find(|member| member.id == to) else {
        return (Forwarded::NotDelivered, Bytes::new());
    };
    let hop = Hop::From { client: Caller::new(*client.id.as_bytes()), ip: client.ip };
    let body = encode_request(hop, &batch);
    drop(batch);
    match opener.transport.request(member, Purpose::Client, body, deadline).await {
        Ok(reply) => decode_reply(&reply),
        Err(error) if error.is_ambiguous() && !is_injected(Bug::ForwardHidesLoss) => {
            (Forwarded::Lost, Bytes::new())
        }
        Err(_) => (Forwarded::NotDelivered, Bytes::new()),
    }
}

/// Serves a batch under the rules that the transport applies to a client's own connection.
async fn execute(features: &Features, client: Origin, batch: Bytes) -> (Forwarded, Bytes) {
    let access = &features.access;
    if let Err(reason) = admit_connection(access, client, Purpose::Client) {
        return (Forwarded::Refused, reason.into());
    }
    let is_poll = batch.len() <= FORWARDED_POLL_BYTES_MAX
        && decode_requests(&batch).is_ok_and(|it| kind_of(&it.message[0].0) == RequestKind::Watch);
    let pool = if is_poll { &features.forwarded_polls } else { &features.forwarded };
    // Waiting for a slot would block the connection that all of the forwarder's clients share.
    let units = 1 + batch.len() / FORWARDED_UNIT_BYTES;
    let Some(_slot) = pool.take_many(access.grants.owner(client.id), units) else {
        return (Forwarded::Busy, Bytes::new());
    };
    let revoked = revoked(access, client.id, Purpose::Client);
    match select(revoked, pin!(serve(features, client, batch))).await {
        Either::Left(_) => (Forwarded::Lost, Bytes::new()),
        Either::Right((reply, _)) => (Forwarded::Responded, reply),
    }
}

/// Encodes a reply, which counts against a tenant's limit on unread responses.
fn reply(features: &Features, client: Origin, result: Forwarded, body: Bytes) -> Bytes {
    let reply = encode_reply(result, &body);
    // The body may count against the same limit.
    drop(body);
    match features.access.grants.find(client.id).filter(|it| !it.owner.is_admin()) {
        Some(it) => it.account.hold(reply).unwrap_or_else(|| encode_reply(Forwarded::Lost, &[])),
        None => reply,
    }
}
