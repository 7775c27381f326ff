//! The entry point for client requests.
//!
//! ```text
//! decode -> principal -> its budget -> permissions -> budgets of prefixes -> audit log -> dispatch
//!        <- encode <- redact <- are the permissions still valid? <-----------------------------+
//! ```
//!
//! Guarantees that a node that is shutting down rejects all requests, that clients can access only
//! the audit log in the system group, that no client exceeds its permissions, and that every
//! response and error passes through [`Redactor`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aspen_core::access::{AuditKind, Grant};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::Command;
use aspen_core::ids::{ShardId, Timestamp};
use aspen_net::Origin;
use aspen_protocol::audited::change_of;
use aspen_protocol::authorize::authorize;
use aspen_protocol::redact::Redactor;
use aspen_protocol::{ErrorReply, Request, RequestKind, Response, ScanRequest, Timed, cost};
use bytes::Bytes;
use tokio::time::{Instant, sleep};
use tracing::Instrument;

use crate::access;
use crate::access::{KnownClient, Meter, Sender, administration, audit, audit_range, budgets};
use crate::limits::{CLIENT_AHEAD_MAX, TENANT_AHEAD_MAX};
use crate::monitoring::{
    SlowRequest, Waits, add_elapsed, end_of, function_of, kind_of, record_conflicts, span_of,
};
use crate::node::dispatch::{Features, dispatch};
use crate::placement::with_current_addresses;
use crate::replication::LocalNode;

/// Information collected while a request is handled.
#[derive(Default)]
struct RequestFacts {
    bytes: usize,
    shard: Option<ShardId>,
    is_mutation: bool,
    /// Held until the response is built; see `access/grants.rs`.
    client: Option<Arc<KnownClient>>,
    /// The prefix meters that the request is charged to.
    prefixes: Vec<Arc<Meter>>,
    waits: Waits,
}

/// Handles one client request.
pub async fn serve(features: &Features, origin: Origin, body: Bytes) -> Bytes {
    let mut facts = RequestFacts { bytes: body.len(), ..RequestFacts::default() };
    let result = match decode::<Timed<Request>>(&body) {
        Ok(request) => measured(features, origin, request, &mut facts).await,
        Err(error) => Box::pin(malformed(features, origin, body.len(), error.to_string())).await,
    };
    if let Some(what) = result.as_ref().err().and_then(denial) {
        audit::queue_denial(&features.access, AuditKind::Denial, origin, &what);
    }
    let message =
        with_current_addresses(features.node.membership(), result.unwrap_or_else(Response::Error));
    // The timestamp must cover everything in the response. The system group's time does not apply.
    let shard = facts.shard.filter(|shard| *shard != ShardId::SYSTEM);
    let replica = shard.and_then(|shard| features.node.replica(shard));
    let time = replica.map_or(Timestamp::default(), |replica| replica.reader.entry_time());
    let encoded = encode(&Timed { time, message: &message });
    let Some(client) = &facts.client else { return encoded };
    let units = cost::after(&message, encoded.len());
    client.account.meter.charge(units);
    facts.prefixes.iter().for_each(|meter| meter.charge(units));
    if client.owner.is_admin() {
        return encoded;
    }
    client.account.hold(encoded).unwrap_or_else(|| {
        // The session stores a write's outcome, so the client can retry.
        let error = if facts.is_mutation {
            ErrorReply::OutcomeUnknown
        } else {
            ErrorReply::Unavailable {
                reason: "this principal has too many unread responses".into(),
            }
        };
        encode(&Timed { time, message: Response::Error(error) })
    })
}

/// Handles a request and records its metrics and trace.
async fn measured(
    features: &Features,
    origin: Origin,
    Timed { time, message: request }: Timed<Request>,
    facts: &mut RequestFacts,
) -> Result<Response, ErrorReply> {
    let (from, begun, shard, kind) =
        (origin.id, Instant::now(), request.shard(), kind_of(&request));
    (facts.shard, facts.is_mutation) = (shard, request.is_mutation());
    let function = features.recorder.logs_slow().then(|| function_of(&request));
    let span = span_of(from, kind, shard, &request);
    let result = authorized(features, origin, time, request, facts).instrument(span.clone()).await;
    let took = begun.elapsed();
    span.in_scope(|| tracing::debug!(target: "aspen::request", ?took, "completed"));
    features.recorder.record(kind, end_of(&result), took);
    if let Some(function) = function
        && kind != RequestKind::Watch
        && features.recorder.is_slow(took)
    {
        SlowRequest { from, kind, shard, function }.log(took, &facts.waits);
    }
    result
}

/// Rejects a malformed request. It still counts against the budget, to limit flooding.
async fn malformed(
    features: &Features,
    origin: Origin,
    bytes: usize,
    reason: String,
) -> Result<Response, ErrorReply> {
    if let Some(client) = features.access.grants.find(origin.id) {
        client.account.meter.admit(1 + bytes as u64 / cost::UNIT_BYTES).await?;
    }
    Err(ErrorReply::Malformed { reason })
}

/// Returns the error message if the error is a permission denial.
fn denial(error: &ErrorReply) -> Option<String> {
    match error {
        ErrorReply::Denied { needs } => Some(format!("missing permission {needs}")),
        ErrorReply::NoPermission => Some("used an expired or revoked key".into()),
        ErrorReply::Unsigned { name, .. } => Some(format!("missing signature for {name}")),
        ErrorReply::JoinUsed => Some("reused an invitation".into()),
        _ => None,
    }
}

/// Handles a request subject to the client's permissions. Nodes have full access.
async fn authorized(
    features: &Features,
    origin: Origin,
    time: Timestamp,
    mut request: Request,
    facts: &mut RequestFacts,
) -> Result<Response, ErrorReply> {
    if features.node.membership().is_trusted(origin.id) {
        access::stamp(&features.access, None, &mut request);
        let sender = Sender { origin, grant: &Grant::admin(), client: None };
        return audited(features, &sender, time, request, &mut facts.waits).await;
    }
    let (needs_list, mut since) = (!access::is_about_node(&request), Instant::now());
    let known = if needs_list {
        access::ensure_current(&features.access).await
    } else {
        access::try_refresh(&features.access).await;
        Ok(())
    };
    add_elapsed(&mut facts.waits.access, &mut since);
    known?;
    let client: &KnownClient = facts.client.insert(access::allowed(&features.access, origin.id)?);
    let KnownClient { grant, account, owner, .. } = client;
    let units = cost::before(&request, facts.bytes);
    let meter = if cost::is_upkeep(&request) { &account.upkeep } else { &account.meter };
    meter.admit(units).await?;
    authorize(grant, &request).map_err(|needs| {
        account.denied.fetch_add(1, Ordering::Relaxed);
        ErrorReply::Denied { needs }
    })?;
    access::stamp(&features.access, client.principal.get(), &mut request);
    let prefixes = budgets::of_request(&features.access, &request);
    budgets::admit(&prefixes, units).await.inspect_err(|_| meter.refund(units))?;
    facts.prefixes = prefixes;
    add_elapsed(&mut facts.waits.turn, &mut since);
    let sender = Sender { origin, grant, client: Some(client) };
    let redactor = Redactor::new(grant, sender.caller(), *owner, &request);
    let mut result = audited(features, &sender, time, request, &mut facts.waits).await;
    match &mut result {
        Ok(response) => redactor.response(response),
        Err(error) => redactor.error(error),
    }
    // Recheck permissions, which may have changed during a long request such as a watch, or while
    // the machine was stalled. A write must fail with `OutcomeUnknown`, because any other error
    // would imply that it was not applied.
    let withheld = |error| if facts.is_mutation { ErrorReply::OutcomeUnknown } else { error };
    access::check_not_expired(&features.node, client).map_err(withheld)?;
    if needs_list && result.is_ok() {
        access::ensure_current(&features.access).await.map_err(withheld)?;
    }
    result
}

/// Handles a request, including the extra steps required for cluster changes.
async fn audited(
    features: &Features,
    sender: &Sender<'_>,
    time: Timestamp,
    request: Request,
    waits: &mut Waits,
) -> Result<Response, ErrorReply> {
    if features.node.is_stopping() {
        return Err(ErrorReply::Unavailable { reason: "the node is shutting down".into() });
    }
    if request.shard() == Some(ShardId::SYSTEM) {
        return Box::pin(audit_range::serve(&features.node, &features.watch_lag, request)).await;
    }
    audit_range::check_reserved(&request)?;
    let change = change_of(&request);
    if let Some(change) = &change {
        let protocol = features.protocol.load(Ordering::Relaxed);
        let before = administration::before(&features.access, sender, protocol, &request, change);
        Box::pin(before).await.map_err(|error| match error {
            // Only the audit event is in doubt; the change itself has not been proposed.
            ErrorReply::OutcomeUnknown => crate::replication::system::silent(),
            error => error,
        })?;
    }
    follow(&features.node, sender, &request, time).await;
    if let Some(shard) = competing_shard(&request) {
        features.runner.admission.record_other_work(shard);
    }
    let result = dispatch(features, sender, request.into(), waits).await;
    record_conflicts(&features.recorder, &result);
    if let Some(change) = &change {
        Box::pin(administration::after(&features.access, sender.origin, change, &result)).await;
    }
    result
}

/// Waits for the target shard's clock to reach the latest timestamp the client has seen.
async fn follow(node: &LocalNode, sender: &Sender<'_>, request: &Request, time: Timestamp) {
    let shard = request.shard().filter(|_| appends_entries(request));
    let allowance = if sender.owner().is_admin() { CLIENT_AHEAD_MAX } else { TENANT_AHEAD_MAX };
    let follow = |allowance| node.replica(shard?)?.follow(time, allowance);
    while let Some(wait) = follow(allowance) {
        // Accept a timestamp that another shard has already reached. Otherwise, a clock fault that
        // left some shards ahead would stall writes until the other shards caught up.
        if node.replicas().any(|other| other.id != ShardId::SYSTEM && other.now() >= time) {
            follow(Duration::MAX);
            return;
        }
        Box::pin(sleep(wait)).await;
    }
}

/// Returns true if a request may append entries to its target shard.
fn appends_entries(request: &Request) -> bool {
    use Request::{CrossShard, CrossShardCall, OpenHistorical, QueryHistorical, Watermark, Write};
    let writes = matches!(request, Write { .. } | CrossShard { .. } | CrossShardCall { .. });
    // A historical read may need an entry to advance the shard past its timestamp.
    writes || matches!(request, OpenHistorical { .. } | QueryHistorical { .. } | Watermark { .. })
}

/// Returns the shard whose apply worker a request is about to need. Returns `None` for function
/// calls, which admission control tracks by cost.
fn competing_shard(request: &Request) -> Option<ShardId> {
    match request {
        Request::Write { command: Command::Call(_), .. } => None,
        Request::Write { shard, .. } | Request::Get { shard, .. } => Some(*shard),
        Request::Scan(ScanRequest { shard, .. }) | Request::CrossShard { shard, .. } => {
            Some(*shard)
        }
        _ => None,
    }
}
