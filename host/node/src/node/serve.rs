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
use crate::limits::{CLIENT_AHEAD_MAX, TENANT_AHEAD_MAX};
use crate::monitoring::{
    SlowRequest, Waits, add_elapsed, end_of, function_of, kind_of, record_conflicts, span_of,
};
use crate::node::dispatch::{Features, dispatch};
use crate::placement::with_current_addresses;
use crate::reads::{await_switch, check_layout, check_shard, is_switching, outlives_layout};
use crate::replication::LocalNode;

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
    needs_list: bool,
    /// True if the batch has only one request, so that waiting cannot delay other requests.
    may_wait: bool,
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

/// The result of each admitted request, or an error that applies to all of them.
type Results = Result<Vec<Result<Response, ErrorReply>>, ErrorReply>;

/// Handles a batch of client requests.
pub async fn serve(features: &Features, origin: Origin, body: Bytes) -> Bytes {
    let Timed { time, mut layout, message: mut requests } = match batch::decode_requests(&body) {
        Ok(batch) => batch,
        Err(error) => return Box::pin(malformed(features, origin, body.len(), error)).await,
    };
    if let [(Request::Get { shard, keys, .. }, _)] = &mut requests[..]
        && *shard == UNROUTED
        && let Some(key) = keys.first()
    {
        let router = features.node.router();
        (*shard, layout) = (router.shard(key.as_bytes()), router.layout());
    }
    let first = &requests[0].0;
    let started = Instant::now();
    let needs_list = !access::is_about_node(first);
    // Keep a reference to the client until the response is built; see `access/grants.rs`.
    let client = match identify(features, origin, needs_list).await {
        Ok(client) => client,
        Err(error) => {
            let took = started.elapsed();
            requests.iter().for_each(|(it, _)| features.recorder.record(kind_of(it), None, took));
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
    let payer = match first.payer().filter(|_| client.is_none()) {
        Some(payer) => budgets::admit_step(&features.access, payer, first, body.len()).await,
        None => Ok(None),
    };
    let payer = match payer {
        Ok(payer) => payer,
        Err(error) => return reject(&features.node, error),
    };
    let mut batch = Batch {
        features,
        sender: Sender { origin, grant, client, payer, claim, layout },
        time,
        shard: first.shard(),
        is_mutation: first.is_mutation(),
        has_session: has_session(first),
        outlives_layout: outlives_layout(first),
        needs_list,
        may_wait: requests.len() == 1,
        started,
        waits: Waits { access: started.elapsed(), ..Waits::default() },
    };
    if let Err(error) = batch.await_switch().await {
        return reject(&features.node, error);
    }
    let (slots, admitted) = batch.admit(requests).await;
    batch.await_copy(&admitted).await;
    let span = if batch.may_wait { slots[0].span.clone() } else { Span::none() };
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
        let router = self.check_layout();
        for &mut (ref mut request, bytes) in &mut requests {
            let kind = kind_of(request);
            let is_first = slots.is_empty();
            let admitted = self.admit_one(request, bytes, is_first).await.and_then(|meters| {
                router.clone()?.map_or(Ok(()), |router| check_shard(&router, request))?;
                Ok(meters)
            });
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
        let accepted = requests.into_iter().zip(&slots).filter(|(_, slot)| slot.admitted.is_ok());
        let accepted = accepted.map(|((request, _), _)| request).collect();
        (slots, accepted)
    }

    /// Returns the data shard whose current layout the batch needs, if any.
    fn routed_shard(&self) -> Option<ShardId> {
        self.shard.filter(|shard| *shard != ShardId::SYSTEM && !self.outlives_layout)
    }

    /// Waits while the shard is paused for a reshard.
    async fn await_switch(&self) -> Result<(), ErrorReply> {
        let node = &self.features.node;
        match self.routed_shard().filter(|it| is_switching(node, *it, self.sender.layout)) {
            Some(shard) => Box::pin(await_switch(node, shard, self.sender.layout)).await,
            None => Ok(()),
        }
    }

    /// Delays writes while a reshard or a learner cannot keep up. Lease renewals never wait.
    async fn await_copy(&self, requests: &[Request]) {
        let shard = self.routed_shard().filter(|_| self.has_session);
        let replica = shard.and_then(|shard| self.features.node.replica(shard));
        if let Some(replica) = replica.filter(|it| it.is_throttled())
            && !requests.iter().all(cost::is_upkeep)
        {
            Box::pin(replica.admit(requests.len() as u64)).await;
        }
    }

    /// Checks the batch's layout and returns its router. Returns `None` if the batch needs no
    /// check, or if the check is left to apply.
    fn check_layout(&self) -> Result<Option<ShardRouter>, ErrorReply> {
        let shard = self
            .routed_shard()
            .filter(|_| !is_injected(Bug::ReadWithoutLayout))
            .filter(|_| !self.has_session || is_injected(Bug::RefuseBeforeSession));
        shard.map(|shard| check_layout(&self.features.node, shard, self.sender.layout)).transpose()
    }

    /// Checks a request's permissions and budgets. Returns the prefix meters that it is charged to.
    async fn admit_one(
        &self,
        request: &mut Request,
        bytes: usize,
        is_first: bool,
    ) -> Result<Vec<Arc<Meter>>, ErrorReply> {
        let access = &self.features.access;
        let mut prefixes = vec![];
        access::stamp(access, self.sender.client.and_then(|it| it.principal.get()), request);
        if let Some(KnownClient { grant, account, .. }) = self.sender.client {
            let units = cost::before(request, bytes);
            let meter = if cost::is_upkeep(request) { &account.upkeep } else { &account.meter };
            // Only the first request may wait. This adds no delay, because the rest of the batch
            // needs the same budget.
            meter.admit_or_defer(units, is_first).await?;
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
            // The first request in a batch is not refunded. Deferrals return immediately, so a full
            // refund would let a client send batches at an unlimited rate.
            let refund = |_: &ErrorReply| {
                if self.may_wait || !is_first {
                    meter.refund(units);
                }
            };
            budgets::admit(&prefixes, units, self.may_wait).await.inspect_err(refund)?;
        }
        if self.shard != Some(ShardId::SYSTEM) {
            audit_range::check_reserved(request)?;
        }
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
        follow(node, sender, first, self.time).await;
        let shard = requests.iter().find_map(competing_shard);
        let _active = shard.map(|shard| features.runner.scheduler.track(sender.owner(), shard));
        let results = dispatch(features, sender, requests, self.may_wait, &mut self.waits).await;
        if let Some(change) = &change {
            let result = results.clone().and_then(|mut results| results.swap_remove(0));
            Box::pin(administration::after(access, sender.origin, change, &result)).await;
        }
        results
    }

    /// Rechecks the layout and the permissions, which may have changed during a long request such
    /// as a watch, or while the machine was stalled.
    async fn recheck(&self, mut results: Results) -> Results {
        if !self.is_mutation {
            self.check_layout()?;
        }
        // The client sends the write again with the same id, and it then waits for the switch.
        for result in results.iter_mut().flatten().filter(|_| self.has_session) {
            if let Ok(Response::Outcome(outcome)) = result
                && Outcome::refusal_of(outcome) == Some(Refusal::Sealed)
            {
                *result = Err(ErrorReply::Deferred);
            }
        }
        let Some(client) = self.sender.client else { return results };
        // For a write, any other error would imply that it was not applied.
        let withheld = |error| if self.is_mutation { ErrorReply::OutcomeUnknown } else { error };
        access::check_not_expired(&self.features.node, client).map_err(withheld)?;
        if self.needs_list && results.iter().flatten().any(Result::is_ok) {
            access::ensure_current(&self.features.access).await.map_err(withheld)?;
        }
        results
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
        let mut results = results.map(Vec::into_iter);
        for (at, slot) in slots.iter().enumerate() {
            let result = match (&slot.admitted, &mut results) {
                (Err(error), _) => Err(error.clone()),
                (_, Err(error)) => Err(error.clone()),
                (Ok(_), Ok(results)) => results.next().expect("each request has a result"),
            };
            self.record(slot, &result, took);
            let mut response = result.unwrap_or_else(Response::Error);
            let start = encoded.len();
            slot.redactor.response(&mut response);
            let response = with_current_addresses(node.membership(), response);
            append(&mut encoded, &response);
            if let Some(client) = self.sender.client {
                let units = cost::after(&response, encoded.len() - start);
                client.account.meter.charge(units);
                slot.admitted.iter().flatten().for_each(|meter| meter.charge(units));
                // A deferred read pays the unit for a request when it is sent again.
                if at > 0
                    && !self.is_mutation
                    && matches!(response, Response::Error(ErrorReply::Deferred))
                    && let Ok(prefixes) = &slot.admitted
                {
                    client.account.meter.refund(1);
                    prefixes.iter().for_each(|meter| meter.refund(1));
                }
            }
        }
        let Some(tenant) = self.sender.client.filter(|it| !it.owner.is_admin()) else {
            return encoded.into();
        };
        tenant.account.hold(encoded.into()).unwrap_or_else(|| {
            if self.is_mutation {
                // The session stores a write's outcome, so the client can retry.
                return reject(node, ErrorReply::OutcomeUnknown);
            }
            let reason = "this principal has too many unread responses".into();
            reject(node, ErrorReply::Unavailable { reason })
        })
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

/// Returns true for a write that opens a session or is deduplicated by one.
fn has_session(request: &Request) -> bool {
    use Request::{CrossShard, CrossShardCall, Write};
    matches!(request, Write { .. } | CrossShard { .. } | CrossShardCall { .. })
}

/// Returns true if a request may append entries to its target shard.
fn appends_entries(request: &Request) -> bool {
    use Request::{OpenHistorical, QueryHistorical, Watermark};
    // A historical read may append an entry to advance the shard's time past the read's timestamp.
    has_session(request)
        || matches!(request, OpenHistorical { .. } | QueryHistorical { .. } | Watermark { .. })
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
