//! Dispatches client requests.
//!
//! Out of scope: permissions, budgets and the audit log, which `serve.rs` has dealt with.

use std::sync::Arc;

use aspen_core::access::Grant;
use aspen_core::ids::{Caller, ShardId, Timestamp};
use aspen_core::placement::PlacementChange;
use aspen_core::protocol::{ErrorReply, Request, Response};
use aspen_core::state::Resident;
use aspen_net::PeerId;

use crate::authorization::{self, audit, budgets};
use crate::context::{NodeContext, led, led_and_ready};
use crate::cross_shard;
use crate::functions;
use crate::placement::{self, Joining};
use crate::protocol::of_joining_node;
use crate::replica::{Replica, failed};
use crate::requests::administration;
use crate::requests::changes::changes;
use crate::requests::holdings::holdings;
use crate::requests::lease::leases;
use crate::requests::metrics::metrics;
use crate::requests::query::{query, query_historical};
use crate::requests::read::read;
use crate::requests::replay_call::replay_call;
use crate::requests::sender::Sender;
use crate::requests::slow::Waits;
use crate::requests::status::{cluster, disk_use, status};
use crate::requests::verify;
use crate::requests::write::write;
use crate::views;

/// Executes a request.
pub async fn answer(
    node: &Arc<NodeContext>,
    sender: &Sender<'_>,
    request: Request,
    waits: &mut Waits,
) -> Result<Response, ErrorReply> {
    let (from, grant) = (sender.origin.id, sender.grant);
    // Box large, rarely used futures so that they do not enlarge every request's future.
    match request {
        Request::Cluster | Request::Status | Request::Disk => about_node(node, &request),
        Request::Usage | Request::Metrics => about_node(node, &request),
        Request::Write { shard, request, command } => {
            write(node, sender, shard, request, command, waits).await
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
        Request::Place(_) | Request::Join { .. } => Box::pin(place(node, sender, request)).await,
        Request::SetBudget { prefix, units } => Box::pin(budgets::set(node, &prefix, units)).await,
        Request::Budgets => Ok(Response::Budgets(node.budgets().usage())),
        Request::CrossShard { shard, request, transact } => {
            Box::pin(cross_shard::transact(node, sender.requester(request), shard, &transact)).await
        }
        Request::CrossShardCall { shard, request, call } => {
            Box::pin(cross_shard::call(node, sender.requester(request), shard, call)).await
        }
        Request::OpenView { shard, range } => {
            Box::pin(views::open(node, shard, range, sender.viewer())).await
        }
        Request::OpenHistorical { shard, range, at } => {
            Box::pin(views::open_historical(node, shard, range, at, sender.viewer())).await
        }
        Request::CloseView { view } => {
            views::close_all(node, view);
            Ok(Response::ViewClosed)
        }
        Request::Passed { shard, range, time } => views::pass(node, shard, range, time).await,
        Request::Query(request) => Box::pin(query(node, from, request)).await,
        Request::QueryHistorical { .. } | Request::ReplayCall { .. } => {
            Box::pin(run_historical(node, sender, request)).await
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
        Request::Holdings { shard } => Box::pin(holdings(node, shard)).await,
        Request::Verify { shard } => Box::pin(verify::begin(node, from, shard)).await,
        Request::Verified { shard, index } => verify::found(node, shard, index),
    }
}

/// Changes the placement map.
async fn place(
    node: &NodeContext,
    sender: &Sender<'_>,
    request: Request,
) -> Result<Response, ErrorReply> {
    let invited = administration::invited(sender.origin.id, sender.grant);
    let joining = Joining { invited, knows: of_joining_node(&request), operator: None };
    let unexpected = || ErrorReply::Invalid { reason: "it does not change the map".into() };
    match request {
        Request::Place(change) => {
            let (epoch, node) = placement::change(node, change, joining).await?;
            Ok(Response::Placed { epoch, node })
        }
        Request::Join { address, proof, .. } => {
            let joining = Joining { operator: proof.map(|proof| proof.operator), ..joining };
            let change = PlacementChange::AddNode { address };
            let (epoch, added) = placement::change(node, change, joining).await?;
            let clients = node.opener().identity.clients.iter();
            let clients = clients.map(|key| Caller::new(*key.as_bytes())).collect();
            Ok(Response::Joined { epoch, node: added.ok_or_else(unexpected)?, clients })
        }
        _ => Err(unexpected()),
    }
}

/// Runs a function on a historical state, which counts against the tenant's share of views.
async fn run_historical(
    node: &NodeContext,
    sender: &Sender<'_>,
    request: Request,
) -> Result<Response, ErrorReply> {
    let _slot = match request.shard().filter(|_| !sender.owner().is_admin()) {
        Some(shard) => {
            Some(led(node, shard)?.views.reserve(sender.viewer()).ok_or_else(views::too_many)?)
        }
        None => None,
    };
    match request {
        Request::QueryHistorical { query, at } => {
            query_historical(node, sender.origin.id, query, at).await
        }
        Request::ReplayCall { shard, revision, component } => {
            replay_call(node, sender.origin.id, shard, revision, component).await
        }
        _ => Err(ErrorReply::Invalid { reason: "it is not a historical call".into() }),
    }
}

/// Handles a request about the calls that a replica has run.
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

/// Handles an access list, signature or audit log request.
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

/// Handles a request for node or cluster information.
fn about_node(node: &NodeContext, request: &Request) -> Result<Response, ErrorReply> {
    match request {
        Request::Status => Ok(Response::Status(status(node))),
        Request::Disk => Ok(Response::Disk(disk_use(node))),
        Request::Usage => Ok(Response::Usage(node.access().grants().usage())),
        Request::Metrics => Ok(Response::Metrics(Box::new(metrics(node)))),
        _ => cluster(node).map(Response::Cluster),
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

/// Returns a shard's catalog changes since `after`.
async fn catalog_log(
    node: &NodeContext,
    shard: ShardId,
    after: Timestamp,
) -> Result<Response, ErrorReply> {
    let replica = led_and_ready(node, shard).await?;
    let found = replica.reader.inspect(move |_, resident, _| Ok(resident.catalog_log.after(after)));
    found.await.map(Response::CatalogLog).map_err(failed)
}
