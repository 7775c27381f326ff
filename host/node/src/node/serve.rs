//! The entry point for client requests.
//!
//! ```text
//! decode -> principal -> its budget -> permissions -> budgets of prefixes -> audit log -> dispatch
//!        <- encode <- redact <- are the permissions still valid? <-----------------------------+
//! ```
//!
//! Guarantees that a node that is shutting down rejects all requests, that clients can access only
//! the audit log in the system group, that no client exceeds its permissions, and that every
//! response and error passes through [`Redactor`]. The unit of work is a batch
//! ([`aspen_protocol::batch`]); each of its requests is authorized, charged and answered
//! separately.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aspen_core::access::{AuditKind, Grant};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::{append, encode};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_net::Origin;
use aspen_protocol::audited::change_of;
use aspen_protocol::authorize::authorize;
use aspen_protocol::redact::Redactor;
use aspen_protocol::{
    ErrorReply, Request, RequestKind, Response, ScanRequest, Timed, UNROUTED, batch, cost,
};
use bytes::Bytes;
use tokio::time::{Instant, sleep};
use tracing::{Instrument, Span};

use crate::access;
use crate::access::{KnownClient, Meter, Sender, administration, audit, audit_range, budgets};
use crate::idempotency::take_claim;
use crate::if_blocked::IfBlocked;
use crate::limits::{CLIENT_AHEAD_MAX, TENANT_AHEAD_MAX};
use crate::monitoring::{
    SlowRequest, Waits, add_elapsed, end_of, function_of, kind_of, record_conflicts, span_of,
};
use crate::node::dispatch::{Features, dispatch};
use crate::placement::with_current_addresses;
use crate::reads::{await_switch, check_layout, check_shard, is_switching, outlives_layout};
use crate::replication::{LocalNode, check_log_space, name_full_disks};

/// A batch that is being served.
struct Batch<'a> {
    features: &'a Features,
    sender: Sender<'a>,
    /// The latest timestamp that the client has seen.
    time: Timestamp,
    shard: Option<ShardId>,
    is_mutation: bool,
    /// True if apply checks the layout, which it does after looking the request up in its session.
    has_session: bool,
    /// See [`outlives_layout`].
    outlives_layout: bool,
    /// False for a request about the node itself, which is served even with a stale access list.
    needs_list: bool,
    if_blocked: IfBlocked,
    started: Instant,
    waits: Waits,
}

/// One request of a batch.
struct Slot<'a> {
    kind: RequestKind,
    /// The function's name, if slow requests are logged.
    function: Option<String>,
    span: Span,
    redactor: Redactor<'a>,
    /// The prefix meters that the request is charged to, or the reason it is not executed.
    admitted: Result<Vec<Arc<Meter>>, ErrorReply>,
}

/// The result of checking a batch's layout.
enum LayoutCheck {
    /// The batch does not depend on the layout, or apply checks it.
    NotNeeded,
    Passed(ShardRouter),
    Failed(ErrorReply),
}

/// The result of each admitted request, or an error that applies to all of them.
type Results = Result<Vec<Result<Response, ErrorReply>>, ErrorReply>;

/// Handles a batch of client requests.
pub async fn serve(features: &Features, origin: Origin, body: Bytes) -> Bytes {
    let Timed { time, mut layout, message: mut requests } = match batch::decode_requests(&body) {
        Ok(batch) => batch,
        Err(error) => return Box::pin(malformed(features, origin, body.len(), error)).await,
    };
    // A new client sends its first get before it knows the layout, and leaves routing to the node.
    if let [(Request::Get { shard, keys, .. }, _)] = &mut requests[..]
        && *shard == UNROUTED
        && let Some(key) = keys.first()
    {
        let router = features.node.router();
        *shard = router.shard(key.as_bytes());
        layout = router.layout();
    }

    // The requests of a batch have the same kind and shard, so the first stands for all of them.
    let first = &requests[0].0;
    let started = Instant::now();
    let needs_list = !access::is_about_node(first);
    // Keep a reference to the client until the response is built; see `access/grants.rs`.
    let client = match identify(features, origin, needs_list).await {
        Ok(client) => client,
        Err(error) => {
            let took = started.elapsed();
            for (request, _) in &requests {
                features.recorder.record(kind_of(request), None, took);
            }
            record_denial(features, origin, &error);
            return reject(&features.node, error);
        }
    };
    let client = client.as_deref();
    let grant = match client {
        Some(client) => &client.grant,
        None => &Grant::admin(),
    };

    // A request with an idempotency key is never part of a larger batch.
    let claim = take_claim(&features.access, &mut requests[0].0, client);
    let first = &requests[0].0;
    // A node that sends a step of a job names the principal that pays for it.
    let mut payer = None;
    if client.is_none()
        && let Some(named) = first.payer()
    {
        match budgets::admit_step(&features.access, named, first, body.len()).await {
            Ok(admitted) => payer = admitted,
            Err(error) => return reject(&features.node, error),
        }
    }

    let mut batch = Batch {
        features,
        sender: Sender { origin, grant, client, payer, claim, layout },
        time,
        shard: first.shard(),
        is_mutation: first.is_mutation(),
        has_session: has_session(first),
        outlives_layout: outlives_layout(first),
        needs_list,
        if_blocked: IfBlocked::in_batch_of(requests.len()),
        started,
        waits: Waits { access: started.elapsed(), ..Waits::default() },
    };
    if let Err(error) = batch.await_switch().await {
        return reject(&features.node, error);
    }
    let (slots, admitted) = batch.admit(requests).await;
    batch.await_throttle(&admitted).await;

    // The work on a larger batch belongs to no single request's span.
    let span = if let [only] = &slots[..] { only.span.clone() } else { Span::none() };
    let results = batch.execute(admitted).instrument(span).await;
    let results = batch.recheck(results).await;
    batch.respond(slots, results)
}

/// Returns the client that sent a batch, or `None` for a node, which has full access.
async fn identify(
    Features { node, access, .. }: &Features,
    origin: Origin,
    needs_list: bool,
) -> Result<Option<Arc<KnownClient>>, ErrorReply> {
    if node.membership().is_trusted(origin.id) {
        return Ok(None);
    }
    if needs_list {
        access::ensure_current(access).await?;
    } else {
        access::try_refresh(access).await;
    }
    access::allowed(access, origin.id).map(Some)
}

impl<'a> Batch<'a> {
    /// Returns a slot for each request, and the requests that may be executed.
    async fn admit(
        &mut self,
        mut requests: Vec<(Request, usize)>,
    ) -> (Vec<Slot<'a>>, Vec<Request>) {
        let mut slots = Vec::with_capacity(requests.len());
        let sender = &self.sender;
        let mut since = Instant::now();
        let mut deferred_bytes = 0;
        let layout = self.check_layout();
        for &mut (ref mut request, bytes) in &mut requests {
            let kind = kind_of(request);
            let position = slots.len();
            let admitted = match self.admit_one(request, bytes, position).await {
                Ok(meters) => check_route(&layout, request).map(|()| meters),
                Err(error) => Err(error),
            };
            let function = self.features.recorder.logs_slow().then(|| function_of(request));
            let span = span_of(sender.origin.id, kind, self.shard, request);
            let redactor = Redactor::new(sender.grant, sender.caller(), sender.owner(), request);
            if matches!(admitted, Err(ErrorReply::Deferred)) {
                deferred_bytes += bytes as u64;
            }
            slots.push(Slot { kind, function, span, redactor, admitted });
        }

        // Charge for the bytes of deferred requests. Otherwise a client could send a whole batch
        // for one budget unit.
        if let Some(client) = sender.client
            && !matches!(slots[0].admitted, Err(ErrorReply::OverBudget { .. }))
        {
            client.account.meter.charge(deferred_bytes / cost::UNIT_BYTES);
        }
        add_elapsed(&mut self.waits.queue_wait, &mut since);

        let mut accepted = Vec::with_capacity(requests.len());
        for ((request, _), slot) in requests.into_iter().zip(&slots) {
            if slot.admitted.is_ok() {
                accepted.push(request);
            }
        }
        (slots, accepted)
    }

    /// Returns the data shard whose current layout the batch needs, if any.
    fn routed_shard(&self) -> Option<ShardId> {
        self.shard.filter(|shard| *shard != ShardId::SYSTEM && !self.outlives_layout)
    }

    /// Waits while the shard is paused for a reshard.
    async fn await_switch(&self) -> Result<(), ErrorReply> {
        let node = &self.features.node;
        if let Some(shard) = self.routed_shard()
            && is_switching(node, shard, self.sender.layout)
        {
            Box::pin(await_switch(node, shard, self.sender.layout)).await?;
        }
        Ok(())
    }

    /// Delays writes while a reshard or a learner cannot keep up. Lease renewals never wait.
    async fn await_throttle(&self, requests: &[Request]) {
        if self.has_session
            && let Some(shard) = self.routed_shard()
            && let Some(replica) = self.features.node.replica(shard)
            && replica.is_throttled()
            && !requests.iter().all(cost::is_upkeep)
        {
            Box::pin(replica.admit(requests.len() as u64)).await;
        }
    }

    /// Checks that the client routed the batch by the shard's current layout.
    fn check_layout(&self) -> LayoutCheck {
        let Some(shard) = self.routed_shard() else { return LayoutCheck::NotNeeded };
        // A retry of an applied write must get its outcome, so only apply may refuse a write.
        let is_left_to_apply = self.has_session && !is_injected(Bug::RefuseBeforeSession);
        if is_left_to_apply || is_injected(Bug::ReadWithoutLayout) {
            return LayoutCheck::NotNeeded;
        }
        match check_layout(&self.features.node, shard, self.sender.layout) {
            Ok(router) => LayoutCheck::Passed(router),
            Err(error) => LayoutCheck::Failed(error),
        }
    }

    /// Checks a request's permissions and budgets. Returns the prefix meters that it is charged to.
    async fn admit_one(
        &self,
        request: &mut Request,
        bytes: usize,
        position: usize,
    ) -> Result<Vec<Arc<Meter>>, ErrorReply> {
        let access = &self.features.access;
        let mut prefixes = vec![];
        let principal = self.sender.client.and_then(|client| client.principal.get());
        access::stamp(access, principal, request);

        // A node has all permissions and no budget.
        if let Some(KnownClient { grant, account, .. }) = self.sender.client {
            let units = cost::before(request, bytes);
            let meter = if cost::is_upkeep(request) { &account.upkeep } else { &account.meter };
            // Only the first request may wait. This adds no delay, because the rest of the batch
            // needs the same budget.
            let is_first = position == 0;
            let if_blocked = if is_first { IfBlocked::Wait } else { IfBlocked::Defer };
            meter.admit_or_defer(units, if_blocked).await?;

            if let Err(needs) = authorize(grant, request)
                && (is_first || !is_injected(Bug::SharedPermission))
            {
                account.denied.fetch_add(1, Ordering::Relaxed);
                return Err(ErrorReply::Denied { needs });
            }
            if self.sender.claim.is_some() {
                grant.write_or_call_any().map_err(|needs| ErrorReply::Denied { needs })?;
            }

            prefixes = budgets::of_request(access, request).await;
            if let Err(error) = budgets::admit(&prefixes, units, self.if_blocked).await {
                // The first request in a batch is not refunded. Deferrals return immediately, so a
                // full refund would let a client send batches at an unlimited rate.
                if self.if_blocked == IfBlocked::Wait || !is_first {
                    meter.refund(units);
                }
                return Err(error);
            }
        }

        if self.shard != Some(ShardId::SYSTEM) {
            audit_range::check_reserved(request)?;
        }
        check_log_space(&self.features.node, request)?;
        Ok(prefixes)
    }

    /// Executes requests, including the extra steps required for cluster changes. Those changes and
    /// requests to the system group are never batched.
    async fn execute(&mut self, mut requests: Vec<Request>) -> Results {
        let features = self.features;
        let sender = &self.sender;
        let Features { node, access, watch_lag, .. } = features;
        let Some(first) = requests.first() else { return Ok(vec![]) };
        if node.is_stopping() {
            return Err(ErrorReply::Unavailable { reason: "the node is shutting down".into() });
        }
        if self.shard == Some(ShardId::SYSTEM) {
            let request = requests.swap_remove(0);
            return Ok(vec![Box::pin(audit_range::serve(node, watch_lag, request)).await]);
        }

        // A change to the cluster is audited before it is proposed, so none goes unrecorded.
        let change = change_of(first);
        if let Some(change) = &change {
            let protocol = features.protocol.load(Ordering::Relaxed);
            let before = administration::before(access, sender, protocol, first, change);
            Box::pin(before).await.map_err(|error| match error {
                // Only the audit event is in doubt; the change itself has not been proposed.
                ErrorReply::OutcomeUnknown => crate::replication::system::unresponsive(),
                error => error,
            })?;
        }

        await_client_time(node, sender, first, self.time).await;
        // While the guard exists, the scheduler counts this principal as competing for the shard.
        let shard = requests.iter().find_map(competing_shard);
        let _active = shard.map(|shard| features.runner.scheduler.track(sender.owner(), shard));
        let results = dispatch(features, sender, requests, self.if_blocked, &mut self.waits).await;

        if let Some(change) = &change {
            let result = results.clone().and_then(|mut results| results.swap_remove(0));
            Box::pin(administration::after(access, sender.origin, change, &result)).await;
        }
        results
    }

    /// Rechecks the layout and the permissions, which may have changed during a long request such
    /// as a watch, or while the machine was stalled.
    async fn recheck(&self, mut results: Results) -> Results {
        if !self.is_mutation
            && let LayoutCheck::Failed(error) = self.check_layout()
        {
            return Err(error);
        }
        if self.has_session
            && let Ok(results) = &mut results
        {
            defer_sealed(results);
        }

        let Some(client) = self.sender.client else { return results };
        let mut allowed = access::check_not_expired(&self.features.node, client);
        let has_data = results.iter().flatten().any(Result::is_ok);
        if allowed.is_ok() && self.needs_list && has_data {
            allowed = access::ensure_current(&self.features.access).await;
        }
        match allowed {
            Ok(()) => results,
            // For a write, any other error would imply that it was not applied.
            Err(_) if self.is_mutation => Err(ErrorReply::OutcomeUnknown),
            Err(error) => Err(error),
        }
    }

    /// Records, redacts, encodes and charges each response.
    fn respond(&self, slots: Vec<Slot<'_>>, results: Results) -> Bytes {
        let node = &self.features.node;
        let took = self.started.elapsed();
        // The timestamp must be at least as recent as every response in the batch. The system
        // group's time is not reported.
        let shard = self.shard.filter(|shard| *shard != ShardId::SYSTEM);
        let replica = shard.and_then(|shard| node.replica(shard));
        let time = replica.map_or(Timestamp::default(), |replica| replica.reader.entry_time());
        let mut encoded = batch::begin(time, node.router().layout());

        // Only the admitted requests have results.
        let mut results = results.map(Vec::into_iter);
        for (position, slot) in slots.iter().enumerate() {
            let result = match (&slot.admitted, &mut results) {
                (Err(error), _) => Err(error.clone()),
                (_, Err(error)) => Err(error.clone()),
                (Ok(_), Ok(results)) => results.next().expect("each request has a result"),
            };
            self.record(slot, &result, took);

            let mut response = result.unwrap_or_else(Response::Error);
            name_full_disks(&node.space, &mut response);
            slot.redactor.response(&mut response);
            let response = with_current_addresses(node.membership(), response);
            let start = encoded.len();
            append(&mut encoded, &response);
            self.charge(slot, position, &response, encoded.len() - start);
        }
        self.hold(encoded.into())
    }

    /// Charges the client's budget and those of the prefixes for a response of this many bytes.
    fn charge(&self, slot: &Slot<'_>, position: usize, response: &Response, bytes: usize) {
        let Some(client) = self.sender.client else { return };
        let units = cost::after(response, bytes);
        client.account.meter.charge(units);
        let Ok(prefixes) = &slot.admitted else { return };
        for meter in prefixes {
            meter.charge(units);
        }

        // A deferred read pays the unit for a request when it is sent again.
        let is_deferred = matches!(response, Response::Error(ErrorReply::Deferred));
        if is_deferred && position > 0 && !self.is_mutation {
            client.account.meter.refund(1);
            for meter in prefixes {
                meter.refund(1);
            }
        }
    }

    /// Counts a tenant's response against its limit until it has been sent, so that a tenant that
    /// does not read its responses cannot fill the node's memory.
    fn hold(&self, encoded: Bytes) -> Bytes {
        let tenant = match self.sender.client {
            Some(client) if !client.owner.is_admin() => client,
            _ => return encoded,
        };
        if let Some(held) = tenant.account.hold(encoded) {
            return held;
        }
        let error = if self.is_mutation {
            // The session stores a write's outcome, so the client can retry.
            ErrorReply::OutcomeUnknown
        } else {
            ErrorReply::Unavailable {
                reason: "this principal has too many unread responses".into(),
            }
        };
        reject(&self.features.node, error)
    }

    /// Adds a request to the metrics, the logs and, if it was denied, the audit log.
    fn record(&self, slot: &Slot<'_>, result: &Result<Response, ErrorReply>, took: Duration) {
        let recorder = &self.features.recorder;
        let origin = self.sender.origin;
        let kind = slot.kind;
        match result {
            // The request is counted when the client sends it again.
            Err(ErrorReply::Deferred) => return,
            Err(error) => record_denial(self.features, origin, error),
            Ok(_) => record_conflicts(recorder, result),
        }
        slot.span.in_scope(|| tracing::debug!(target: "aspen::request", ?took, "completed"));
        recorder.record(kind, end_of(result), took);
        if let Some(function) = &slot.function
            && kind != RequestKind::Watch
            && recorder.is_slow(took)
        {
            let from = origin.id;
            let shard = self.shard;
            let function = function.clone();
            SlowRequest { from, kind, shard, function }.log(took, &self.waits);
        }
    }
}

/// Encodes an error that applies to a whole batch. It must not contain any stored data.
pub fn reject(node: &LocalNode, error: ErrorReply) -> Bytes {
    let layout = node.router().layout();
    encode(&Timed { time: Timestamp::default(), layout, message: Response::Error(error) })
}

/// Checks that a request's keys belong to its shard, if the batch's layout had to be checked.
fn check_route(layout: &LayoutCheck, request: &Request) -> Result<(), ErrorReply> {
    match layout {
        LayoutCheck::NotNeeded => Ok(()),
        LayoutCheck::Passed(router) => check_shard(router, request),
        LayoutCheck::Failed(error) => Err(error.clone()),
    }
}

/// Defers the writes that a reshard's seal refused. The client sends each again with the same id,
/// and it then waits for the switch.
fn defer_sealed(results: &mut [Result<Response, ErrorReply>]) {
    for result in results {
        if let Ok(Response::Outcome(outcome)) = result
            && Outcome::refusal_of(outcome) == Some(Refusal::Sealed)
        {
            *result = Err(ErrorReply::Deferred);
        }
    }
}

/// Rejects a malformed batch. It still counts against the budget, to limit flooding.
async fn malformed(features: &Features, origin: Origin, bytes: usize, error: ErrorReply) -> Bytes {
    let Some(client) = features.access.grants.find(origin.id) else {
        return reject(&features.node, error);
    };
    let admitted = client.account.meter.admit(1 + bytes as u64 / cost::UNIT_BYTES).await;
    reject(&features.node, admitted.err().unwrap_or(error))
}

/// Adds an audit event if the error is a permission denial.
fn record_denial(features: &Features, origin: Origin, error: &ErrorReply) {
    let what = match error {
        ErrorReply::Denied { needs } => format!("missing permission {needs}"),
        ErrorReply::NoPermission => "used an expired or revoked key".into(),
        ErrorReply::Unsigned { name, .. } => format!("missing signature for {name}"),
        ErrorReply::JoinUsed => "reused an invitation".into(),
        _ => return,
    };
    audit::queue_denial(&features.access, AuditKind::Denial, origin, &what);
}

/// Waits for the target shard's clock to reach the latest timestamp the client has seen.
async fn await_client_time(
    node: &LocalNode,
    sender: &Sender<'_>,
    request: &Request,
    time: Timestamp,
) {
    if !appends_entries(request) {
        return;
    }
    let Some(shard) = request.shard() else { return };
    let allowance = if sender.owner().is_admin() { CLIENT_AHEAD_MAX } else { TENANT_AHEAD_MAX };
    loop {
        let Some(replica) = node.replica(shard) else { return };
        let Some(wait) = replica.follow(time, allowance) else { return };
        // Accept a timestamp that another shard has already reached. Otherwise, a clock fault that
        // left some shards ahead would stall writes until the other shards caught up.
        if node.replicas().any(|other| other.id != ShardId::SYSTEM && other.now() >= time) {
            replica.follow(time, Duration::MAX);
            return;
        }
        // The replica may be closed during the wait.
        drop(replica);
        Box::pin(sleep(wait)).await;
    }
}

/// Returns true for a write that opens a session or is deduplicated by one.
fn has_session(request: &Request) -> bool {
    use Request::{ChangeCatalog, CrossShard, CrossShardCall, Write};
    matches!(
        request,
        Write { .. } | CrossShard { .. } | CrossShardCall { .. } | ChangeCatalog { .. }
    )
}

/// Returns true if a request may append entries to its target shard.
fn appends_entries(request: &Request) -> bool {
    use Request::{OpenHistorical, QueryHistorical, ReserveKeys, Watermark};
    // A historical read may append an entry to advance the shard's time past the read's timestamp.
    has_session(request)
        || matches!(request, OpenHistorical { .. } | QueryHistorical { .. } | Watermark { .. })
        || matches!(request, ReserveKeys { .. })
}

/// Returns the shard whose apply worker a request is about to need. Returns `None` for function
/// calls, which the scheduler tracks by cost.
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
