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
use aspen_core::audited::change_of;
use aspen_core::authorize::authorize;
use aspen_core::codec::{decode, encode};
use aspen_core::cost;
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::protocol::{
    Command, ErrorReply, Request, RequestKind, Response, ScanRequest, Timed,
};
use aspen_core::redact::Redactor;
use aspen_net::Origin;
use bytes::Bytes;
use tokio::time::{Instant, sleep};
use tracing::Instrument;

use crate::authorization::{self, audit, budgets};
use crate::context::{KnownClient, Meter, NodeContext};
use crate::limits::{CLIENT_AHEAD_MAX, TENANT_AHEAD_MAX};
use crate::requests::administration;
use crate::requests::audit_range;
use crate::requests::dispatch::answer;
use crate::requests::metrics::{end_of, kind_of, note_conflicts};
use crate::requests::present::with_present_addresses;
use crate::requests::sender::Sender;
use crate::requests::slow::{SlowRequest, Waits, function_of, note};
use crate::requests::span::span_of;

/// Information collected while a request is handled.
#[derive(Default)]
struct RequestFacts {
    bytes: usize,
    shard: Option<ShardId>,
    /// Held until the response is built; see `context/grants.rs`.
    client: Option<Arc<KnownClient>>,
    /// The prefix meters that the request is charged to.
    prefixes: Vec<Arc<Meter>>,
    waits: Waits,
}

/// Handles one client request.
pub async fn serve(node: &Arc<NodeContext>, origin: Origin, body: Bytes) -> Bytes {
    let mut facts = RequestFacts { bytes: body.len(), ..RequestFacts::default() };
    let result = match decode::<Timed<Request>>(&body) {
        Ok(request) => measured(node, origin, request, &mut facts).await,
        Err(error) => Box::pin(malformed(node, origin, body.len(), error.to_string())).await,
    };
    if let Some(what) = result.as_ref().err().and_then(denial) {
        audit::note_refusal(node, AuditKind::Denial, origin, &what);
    }
    let message = with_present_addresses(node.access(), result.unwrap_or_else(Response::Error));
    // The timestamp must cover everything in the response. The system group's time does not apply.
    let shard = facts.shard.filter(|shard| *shard != ShardId::SYSTEM);
    let replica = shard.and_then(|shard| node.replica(shard));
    let time = replica.map_or(Timestamp::default(), |replica| replica.reader.entry_time());
    let answer = encode(&Timed { time, message: &message });
    let Some(client) = &facts.client else { return answer };
    let units = cost::after(&message, answer.len());
    client.account.meter.charge(units);
    facts.prefixes.iter().for_each(|meter| meter.charge(units));
    if client.owner.is_admin() {
        return answer;
    }
    client.account.hold(answer).unwrap_or_else(|| {
        // The session stores a write's outcome, so the client can retry.
        let error = match message {
            Response::Outcome(_) => ErrorReply::OutcomeUnknown,
            _ => ErrorReply::Unavailable {
                reason: "this principal has too many unread responses".into(),
            },
        };
        encode(&Timed { time, message: Response::Error(error) })
    })
}

/// Handles a request and records its metrics and trace.
async fn measured(
    node: &Arc<NodeContext>,
    origin: Origin,
    Timed { time, message: request }: Timed<Request>,
    facts: &mut RequestFacts,
) -> Result<Response, ErrorReply> {
    let (from, begun, shard, kind) =
        (origin.id, Instant::now(), request.shard(), kind_of(&request));
    facts.shard = shard;
    let function = node.recorder().logs_slow().then(|| function_of(&request));
    let span = span_of(from, kind, shard, &request);
    let result = authorized(node, origin, time, request, facts).instrument(span.clone()).await;
    let took = begun.elapsed();
    span.in_scope(|| tracing::debug!(target: "aspen::request", ?took, "answered"));
    node.recorder().note(kind, end_of(&result), took);
    if let Some(function) = function
        && kind != RequestKind::Watch
        && node.recorder().is_slow(took)
    {
        SlowRequest { from, kind, shard, function }.log(took, &facts.waits);
    }
    result
}

/// Rejects a malformed request. It still counts against the budget, to limit flooding.
async fn malformed(
    node: &NodeContext,
    origin: Origin,
    bytes: usize,
    reason: String,
) -> Result<Response, ErrorReply> {
    if let Some(client) = node.access().grants().find(origin.id) {
        client.account.meter.admit(1 + bytes as u64 / cost::UNIT_BYTES).await?;
    }
    Err(ErrorReply::Malformed { reason })
}

/// Returns the error message if the error is a permission denial.
fn denial(error: &ErrorReply) -> Option<String> {
    match error {
        ErrorReply::Denied { needs } => Some(format!("lacks {needs}")),
        ErrorReply::NoPermission => Some("has no permission any more".into()),
        ErrorReply::Unsigned { name, .. } => Some(format!("lacks a signature for {name}")),
        ErrorReply::JoinUsed => Some("has let a node in already".into()),
        _ => None,
    }
}

/// Handles a request subject to the client's permissions. Nodes have full access.
async fn authorized(
    node: &Arc<NodeContext>,
    origin: Origin,
    time: Timestamp,
    mut request: Request,
    facts: &mut RequestFacts,
) -> Result<Response, ErrorReply> {
    if node.access().is_trusted(origin.id) {
        authorization::stamp(node, None, &mut request);
        let sender = Sender { origin, grant: &Grant::admin(), client: None };
        return audited(node, &sender, time, request, &mut facts.waits).await;
    }
    let (needs_list, mut since) = (!authorization::is_about_node(&request), Instant::now());
    let known = if needs_list {
        authorization::is_current(node).await
    } else {
        authorization::try_to_renew(node).await;
        Ok(())
    };
    note(&mut facts.waits.access, &mut since);
    known?;
    let client: &KnownClient = facts.client.insert(authorization::allowed(node, origin.id)?);
    let KnownClient { grant, account, owner, .. } = client;
    let units = cost::before(&request, facts.bytes);
    let meter = if cost::is_upkeep(&request) { &account.upkeep } else { &account.meter };
    meter.admit(units).await?;
    authorize(grant, &request).map_err(|needs| {
        account.denied.fetch_add(1, Ordering::Relaxed);
        ErrorReply::Denied { needs }
    })?;
    authorization::stamp(node, client.principal.get(), &mut request);
    let prefixes = budgets::of_request(node, &request);
    budgets::admit(&prefixes, units).await.inspect_err(|_| meter.refund(units))?;
    facts.prefixes = prefixes;
    note(&mut facts.waits.turn, &mut since);
    let sender = Sender { origin, grant, client: Some(client) };
    let redactor = Redactor::new(grant, sender.caller(), *owner, &request);
    let mut result = audited(node, &sender, time, request, &mut facts.waits).await;
    match &mut result {
        Ok(response) => redactor.response(response),
        Err(error) => redactor.error(error),
    }
    // Check again: the request may have been long, like a watch, or the machine may have stalled.
    authorization::lasts(node, client)?;
    if needs_list && result.is_ok() {
        authorization::is_current(node).await?;
    }
    result
}

/// Handles a request, including the extra steps required for cluster changes.
async fn audited(
    node: &Arc<NodeContext>,
    sender: &Sender<'_>,
    time: Timestamp,
    request: Request,
    waits: &mut Waits,
) -> Result<Response, ErrorReply> {
    if node.is_stopping() {
        return Err(ErrorReply::Unavailable { reason: "the node is stopping".into() });
    }
    if request.shard() == Some(ShardId::SYSTEM) {
        return Box::pin(audit_range::answer(node, request)).await;
    }
    audit_range::check_reserved(&request)?;
    let change = change_of(&request);
    if let Some(change) = &change {
        Box::pin(administration::before(node, sender.origin, sender.grant, &request, change))
            .await?;
    }
    follow(node, sender, &request, time).await;
    if let Some(shard) = kept_waiting_by_functions(&request) {
        node.admission().note_other(shard);
    }
    let answer = answer(node, sender, request, waits).await;
    note_conflicts(node, &answer);
    if let Some(change) = &change {
        Box::pin(administration::after(node, sender.origin, change, &answer)).await;
    }
    answer
}

/// Waits for the target shard's clock to reach the latest timestamp the client has seen.
async fn follow(node: &NodeContext, sender: &Sender<'_>, request: &Request, time: Timestamp) {
    let shard = request.shard().filter(|_| makes_entries(request));
    let allowance = if sender.owner().is_admin() { CLIENT_AHEAD_MAX } else { TENANT_AHEAD_MAX };
    let follow = |allowance| node.replica(shard?)?.follow(time, allowance);
    while let Some(wait) = follow(allowance) {
        // A timestamp that another shard has reached is legitimate. Without this check, writes
        // would stall for as long as some shards are ahead after a clock fault.
        if node.replicas().any(|other| other.id != ShardId::SYSTEM && other.now() >= time) {
            follow(Duration::MAX);
            return;
        }
        Box::pin(sleep(wait)).await;
    }
}

/// Returns true if a request may append entries to its target shard.
fn makes_entries(request: &Request) -> bool {
    use Request::{CrossShard, CrossShardCall, OpenHistorical, Passed, QueryHistorical, Write};
    let writes = matches!(request, Write { .. } | CrossShard { .. } | CrossShardCall { .. });
    // A historical read may need an entry to advance the shard past its timestamp.
    writes || matches!(request, OpenHistorical { .. } | QueryHistorical { .. } | Passed { .. })
}

/// Returns the shard whose apply worker a request is about to need. Returns `None` for function
/// calls, which admission control tracks by cost.
fn kept_waiting_by_functions(request: &Request) -> Option<ShardId> {
    match request {
        Request::Write { command: Command::Call(_), .. } => None,
        Request::Write { shard, .. } | Request::Get { shard, .. } => Some(*shard),
        Request::Scan(ScanRequest { shard, .. }) | Request::CrossShard { shard, .. } => {
            Some(*shard)
        }
        _ => None,
    }
}
