//! One match over the requests of clients.
//!
//! Promises that a node which stops answers nothing but that it stops, that a client reaches
//! nothing of the system group but its audit log, and that no client does more than its permissions allow.

use std::sync::Arc;

use aspen_core::access::{AuditKind, Grant};
use aspen_core::audited::change_of;
use aspen_core::authorize::{authorize, shown};
use aspen_core::codec::{decode, encode};
use aspen_core::ids::{Caller, Fuel, ShardId, Timestamp};
use aspen_core::placement::PlacementChange;
use aspen_core::protocol::{
    ChangesRequest, Command, ErrorReply, Outcome, Query, Request, RequestKind, Response,
    ScanRequest, Timed,
};
use aspen_core::state::Resident;
use aspen_net::{Origin, PeerId};
use bytes::Bytes;
use tokio::time::Instant;
use tracing::Instrument;

use crate::across;
use crate::authorization::{self, audit, budgets};
use crate::context::{KnownClient, Meter, NodeContext, led_and_ready};
use crate::functions;
use crate::placement;
use crate::protocol::of_joining_node;
use crate::replica::{Replica, failed};
use crate::requests::administration;
use crate::requests::audit_range;
use crate::requests::changes::changes;
use crate::requests::lease::leases;
use crate::requests::metrics::{end_of, kind_of, metrics, note_conflicts};
use crate::requests::present::with_present_addresses;
use crate::requests::query::{query, query_past};
use crate::requests::read::read;
use crate::requests::rehearse::rehearse;
use crate::requests::slow::{SlowRequest, Waits, function_of, note};
use crate::requests::span::span_of;
use crate::requests::status::{cluster, disk_use, status};
use crate::requests::verify;
use crate::requests::write::write;
use crate::views;

/// The facts that become known of a request while it is answered.
#[derive(Default)]
struct RequestFacts {
    /// Held until the answer is made: see `context/grants.rs`.
    client: Option<Arc<KnownClient>>,
    /// The meters of the prefixes that the request counts for.
    prefixes: Vec<Arc<Meter>>,
    waits: Waits,
}

/// Answers one request of a client.
pub async fn serve(node: &Arc<NodeContext>, origin: Origin, body: Bytes) -> Bytes {
    let (from, begun) = (origin.id, Instant::now());
    let (shard, result, RequestFacts { client, prefixes, .. }) =
        match decode::<Timed<Request>>(&body) {
            Ok(Timed { time, message: request }) => {
                let (shard, kind, mut served) =
                    (shard_of(&request), kind_of(&request), RequestFacts::default());
                let function = node.figures().logs_slow().then(|| function_of(&request));
                let span = span_of(from, kind, shard, &request);
                let result = authorized(node, origin, time, request, &mut served);
                let result = result.instrument(span.clone()).await;
                let took = begun.elapsed();
                span.in_scope(|| tracing::debug!(target: "aspen::request", ?took, "answered"));
                node.figures().note(kind, end_of(&result), took);
                note_conflicts(node, &result);
                if let Some(function) = function
                    && kind != RequestKind::Watch
                    && node.figures().is_slow(took)
                {
                    SlowRequest { from, kind, shard, function }.log(took, &served.waits);
                }
                (shard, result, served)
            }
            Err(error) => (
                None,
                Err(ErrorReply::Malformed { reason: error.to_string() }),
                RequestFacts::default(),
            ),
        };
    if let Some(what) = result.as_ref().err().and_then(denial) {
        audit::note_refusal(node, AuditKind::Denial, origin, &what);
    }
    let fuel = client.as_ref().and_then(|_| fuel_of(&result)).unwrap_or_default();
    let message = with_present_addresses(node.access(), result.unwrap_or_else(Response::Error));
    // Not before the time of anything that the answer tells. The system group's time is no shard's.
    let replica =
        shard.filter(|shard| *shard != ShardId::SYSTEM).and_then(|shard| node.replica(shard));
    let time = replica.map_or(Timestamp::default(), |replica| replica.reader.entry_time());
    let answer = encode(&Timed { time, message });
    for meter in client.iter().map(|client| &client.meter).chain(prefixes.iter().map(Arc::as_ref)) {
        meter.note_request(body.len() + answer.len(), fuel.get());
    }
    answer
}

/// Returns an error in words, if the error is for a lack of rights.
fn denial(error: &ErrorReply) -> Option<String> {
    match error {
        ErrorReply::Denied { needs } => Some(format!("lacks {needs}")),
        ErrorReply::NoPermission => Some("has no permission any more".into()),
        ErrorReply::Unsigned { name, .. } => Some(format!("lacks a signature for {name}")),
        ErrorReply::JoinUsed => Some("has let a node in already".into()),
        _ => None,
    }
}

/// Returns the fuel that an answer names, if a function ran.
fn fuel_of(result: &Result<Response, ErrorReply>) -> Option<Fuel> {
    match result {
        Ok(Response::Query(reply)) => reply.outcome.fuel(),
        Ok(Response::Outcome(outcome)) => decode::<Outcome>(outcome).ok()?.fuel(),
        _ => None,
    }
}

/// Answers a request as far as its client has the permissions. Nodes may do everything.
async fn authorized(
    node: &Arc<NodeContext>,
    origin: Origin,
    time: Timestamp,
    mut request: Request,
    served: &mut RequestFacts,
) -> Result<Response, ErrorReply> {
    let from = origin.id;
    if node.access().is_trusted(from) {
        authorization::stamp(node, None, &mut request);
        return audited(node, origin, time, &Grant::admin(), request, &mut served.waits).await;
    }
    let (needs_list, mut since) = (!authorization::is_about_node(&request), Instant::now());
    let known = if needs_list {
        authorization::is_current(node).await
    } else {
        authorization::try_to_renew(node).await;
        Ok(())
    };
    note(&mut served.waits.access, &mut since);
    known?;
    let client = served.client.insert(authorization::allowed(node, from)?);
    let grant = &client.grant;
    budgets::check_client(client, &request)?;
    authorization::stamp(node, client.principal.get(), &mut request);
    authorize(grant, &request).map_err(|needs| {
        client.meter.note_denied();
        ErrorReply::Denied { needs }
    })?;
    if let Some(shard) = shard_of(&request).filter(|_| !grant.is_admin()) {
        Box::pin(authorization::check_leases(node, grant, shard, &request)).await?;
    }
    served.prefixes = budgets::check_prefixes(node, &request)?;
    let response = audited(node, origin, time, grant, request, &mut served.waits).await?;
    // The answer may have taken long, such as that of a watch, or the machine stood still.
    authorization::lasts(node, client)?;
    if needs_list {
        authorization::is_current(node).await?;
    }
    Ok(shown(grant, Caller::new(*from.as_bytes()), response))
}

/// Answers a request, with the further steps that a change of the cluster takes.
async fn audited(
    node: &Arc<NodeContext>,
    from: Origin,
    time: Timestamp,
    grant: &Grant,
    request: Request,
    waits: &mut Waits,
) -> Result<Response, ErrorReply> {
    if node.is_stopping() {
        return Err(ErrorReply::Unavailable { reason: "the node is stopping".into() });
    }
    if shard_of(&request) == Some(ShardId::SYSTEM) {
        return Box::pin(audit_range::answer(node, request)).await;
    }
    audit_range::check_reserved(&request)?;
    let change = change_of(&request);
    if let Some(change) = &change {
        Box::pin(administration::before(node, from, grant, &request, change)).await?;
    }
    follow(node, &request, time);
    if let Some(shard) = kept_waiting_by_functions(&request) {
        node.admission().note_other(shard);
    }
    let answer = answer(node, from.id, grant, request, waits).await;
    if let Some(change) = &change {
        Box::pin(administration::after(node, from, change, &answer)).await;
    }
    answer
}

async fn answer(
    node: &Arc<NodeContext>,
    from: PeerId,
    grant: &Grant,
    request: Request,
    waits: &mut Waits,
) -> Result<Response, ErrorReply> {
    let (invited, knows) = (administration::invited(from, grant), of_joining_node(&request));
    let place = |change| Box::pin(placement::change(node, change, invited, knows));
    // A large future that is rarely needed is boxed: it would be in that of every request.
    match request {
        Request::Cluster | Request::Status | Request::Disk => about_node(node, &request),
        Request::Usage | Request::Metrics => about_node(node, &request),
        Request::Write { shard, request, command } => {
            write(node, from, shard, request, command, waits).await
        }
        Request::Get { .. } | Request::Scan(_) => read(node, request).await,
        Request::Lease { .. } | Request::Leases { .. } => Box::pin(leases(node, request)).await,
        Request::Components
        | Request::Component { .. }
        | Request::Describe { .. }
        | Request::History { .. } => Box::pin(functions::answer(node, request)).await,
        Request::Notes { shard, .. }
        | Request::Note { shard, .. }
        | Request::Statistics { shard } => {
            about_calls(&*led_and_ready(node, shard).await?, request)
        }
        Request::Schedules { shard } => schedules(node, shard).await,
        Request::SwitchProfile { shard, profile } => {
            functions::switch_profile(node, shard, profile).await
        }
        Request::Place(change) => place(change).await,
        Request::Join { address, .. } => place(PlacementChange::AddNode { address }).await,
        Request::SetBudget { prefix, units } => Box::pin(budgets::set(node, &prefix, units)).await,
        Request::Budgets => Ok(Response::Budgets(node.budgets().usage())),
        Request::Across { shard, request, transact } => {
            Box::pin(across::transact(node, from, shard, request, &transact)).await
        }
        Request::CallAcross { shard, request, call } => {
            Box::pin(across::call(node, from, shard, request, call)).await
        }
        Request::OpenView { shard, range } => Box::pin(views::open(node, shard, range)).await,
        Request::OpenPast { shard, range, at } => {
            Box::pin(views::open_past(node, shard, range, at)).await
        }
        Request::CloseView { view } => {
            views::close_all(node, view);
            Ok(Response::ViewClosed)
        }
        Request::Passed { shard, range, time } => views::pass(node, shard, range, time).await,
        Request::Query(request) => Box::pin(query(node, from, request)).await,
        Request::QueryPast { query, at } => Box::pin(query_past(node, from, query, at)).await,
        Request::Rehearse { shard, revision, component } => {
            Box::pin(rehearse(node, from, shard, revision, component)).await
        }
        Request::Changes(request) => Box::pin(changes(node, request)).await,
        Request::ChangeLog { shard } => change_log(node, shard).await,
        Request::CatalogLog { shard, after } => catalog_log(node, shard, after).await,
        Request::Access
        | Request::Policy
        | Request::ChangeAccess(_)
        | Request::AddSignature { .. }
        | Request::Audit { .. } => Box::pin(about_access(node, from, grant, request)).await,
        Request::Time { shard } => Ok(Response::Time(led_and_ready(node, shard).await?.now())),
        Request::Quotas { shard } => quotas(node, shard).await,
        Request::Verify { shard } => Box::pin(verify::begin(node, from, shard)).await,
        Request::Verified { shard, index } => verify::found(node, shard, index),
    }
}

/// Lets the shard that a request writes to be no earlier than the client knows it to be.
fn follow(node: &NodeContext, request: &Request, time: Timestamp) {
    if makes_entries(request)
        && let Some(replica) = shard_of(request).and_then(|shard| node.replica(shard))
    {
        replica.follow(time);
    }
}

/// Answers a question about the calls that a replica has run.
fn about_calls(replica: &Replica, request: Request) -> Result<Response, ErrorReply> {
    let reader = &replica.reader;
    Ok(match request {
        Request::Notes { after, of, .. } => Response::Notes(reader.notes(after, of.as_ref())),
        Request::Note { request, .. } => {
            Response::Notes(reader.note_of(&request).into_iter().collect())
        }
        _ => Response::Statistics(reader.statistics()),
    })
}

/// Answers a request about the access list, signatures or the audit log.
async fn about_access(
    node: &NodeContext,
    from: PeerId,
    grant: &Grant,
    request: Request,
) -> Result<Response, ErrorReply> {
    match request {
        Request::Policy => authorization::policy(node).await,
        Request::ChangeAccess(change) => authorization::change(node, from, &change).await,
        Request::AddSignature { name, signature } => {
            authorization::add_signature(node, &name, &signature).await
        }
        Request::Audit { kind, after } => audit::page(node, kind, after).await,
        _ => authorization::list(node, from, grant).await,
    }
}

/// Answers a question about this node or its cluster.
fn about_node(node: &NodeContext, request: &Request) -> Result<Response, ErrorReply> {
    match request {
        Request::Status => Ok(Response::Status(status(node))),
        Request::Disk => Ok(Response::Disk(disk_use(node))),
        Request::Usage => Ok(Response::Usage(node.access().grants().usage())),
        Request::Metrics => Ok(Response::Metrics(Box::new(metrics(node)))),
        _ => cluster(node).map(Response::Cluster),
    }
}

/// Returns the shard that a request names, if it names one.
fn shard_of(request: &Request) -> Option<ShardId> {
    match request {
        Request::Write { shard, .. } | Request::Get { shard, .. } => Some(*shard),
        Request::Scan(ScanRequest { shard, .. }) => Some(*shard),
        Request::Lease { shard, .. } | Request::Leases { shard, .. } => Some(*shard),
        Request::Across { shard, .. } | Request::CallAcross { shard, .. } => Some(*shard),
        Request::OpenView { shard, .. } | Request::OpenPast { shard, .. } => Some(*shard),
        Request::Passed { shard, .. } | Request::Rehearse { shard, .. } => Some(*shard),
        Request::Query(Query { shard, .. }) => Some(*shard),
        Request::QueryPast { query, .. } => Some(query.shard),
        Request::Changes(ChangesRequest { shard, .. }) => Some(*shard),
        Request::Notes { shard, .. } | Request::Note { shard, .. } => Some(*shard),
        Request::Statistics { shard } | Request::ChangeLog { shard } => Some(*shard),
        Request::Schedules { shard } | Request::SwitchProfile { shard, .. } => Some(*shard),
        Request::Verify { shard } | Request::Verified { shard, .. } => Some(*shard),
        Request::Quotas { shard } | Request::Time { shard } => Some(*shard),
        Request::CatalogLog { shard, .. } => Some(*shard),
        Request::CloseView { .. } | Request::AddSignature { .. } | Request::Audit { .. } => None,
        Request::Cluster | Request::Status | Request::Disk | Request::Place(_) => None,
        Request::Join { .. } | Request::SetBudget { .. } | Request::Budgets => None,
        Request::Components | Request::Describe { .. } | Request::History { .. } => None,
        Request::Component { .. }
        | Request::Access
        | Request::Policy
        | Request::ChangeAccess(_)
        | Request::Usage
        | Request::Metrics => None,
    }
}

/// Returns true if a request may lead to entries of the shard that it names.
fn makes_entries(request: &Request) -> bool {
    use Request::{Across, CallAcross, OpenPast, Passed, QueryPast, Write};
    let writes = matches!(request, Write { .. } | Across { .. } | CallAcross { .. });
    // An entry may have to show that the time is past.
    writes || matches!(request, OpenPast { .. } | QueryPast { .. } | Passed { .. })
}

/// Returns the shard whose apply a request needs soon; `None` for a request that runs a function,
/// since admission control knows functions by their cost.
fn kept_waiting_by_functions(request: &Request) -> Option<ShardId> {
    match request {
        Request::Write { command: Command::Call(_), .. } => None,
        Request::Write { shard, .. } | Request::Get { shard, .. } => Some(*shard),
        Request::Scan(ScanRequest { shard, .. }) | Request::Across { shard, .. } => Some(*shard),
        _ => None,
    }
}

/// Returns the schedules of a shard.
async fn schedules(node: &NodeContext, shard: ShardId) -> Result<Response, ErrorReply> {
    let replica = led_and_ready(node, shard).await?;
    let all = |resident: &Resident| {
        let all = resident.schedules.iter();
        all.map(|(name, schedule)| (name.clone(), schedule.clone())).collect()
    };
    let found = replica.reader.inspect(move |_, resident, _| Ok(all(resident))).await;
    found.map(Response::Schedules).map_err(failed)
}

/// Returns the quotas of a shard.
async fn quotas(node: &NodeContext, shard: ShardId) -> Result<Response, ErrorReply> {
    let replica = led_and_ready(node, shard).await?;
    let all =
        replica.reader.inspect(|_, resident, _| Ok(resident.quotas.iter().cloned().collect()));
    all.await.map(Response::Quotas).map_err(failed)
}

/// Returns the extent of a shard's change log.
async fn change_log(node: &NodeContext, shard: ShardId) -> Result<Response, ErrorReply> {
    Ok(Response::ChangeLog(led_and_ready(node, shard).await?.reader.status().change_log))
}

/// Returns the changes of a shard's catalog that are later than `after`.
async fn catalog_log(
    node: &NodeContext,
    shard: ShardId,
    after: Timestamp,
) -> Result<Response, ErrorReply> {
    let replica = led_and_ready(node, shard).await?;
    let found = replica.reader.inspect(move |_, resident, _| Ok(resident.catalog_log.after(after)));
    found.await.map(Response::CatalogLog).map_err(failed)
}
