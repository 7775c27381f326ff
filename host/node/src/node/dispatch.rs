//! Routes each client request to its feature's handler.
//!
//! Guarantees at compile time that every request has a handler and that the handler returns the
//! request's reply type. Out of scope: permissions, budgets and auditing (`serve.rs`).

use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use aspen_net::SharedPool;
use aspen_protocol::{
    ErrorReply, Incoming, NodeMetrics, Query, Request, Response, TypedRequest, request,
};

use crate::access::{AccessControl, Sender, audit, budgets};
use crate::catalog::{self, CatalogContext, Installer};
use crate::cross_shard::Attempts;
use crate::functions::{FunctionRunner, query_batch, query_historical};
use crate::group_commit::{GroupCommit, call_cross_shard, transact_cross_shard};
use crate::if_blocked::IfBlocked;
use crate::live::LiveQueries;
use crate::monitoring::{RequestRecorder, Waits};
use crate::reads::WatchLag;
use crate::replication::{LocalNode, start_verification, synced_leader, verification};
use crate::reservations::{release_keys, reserve_keys};
use crate::{access, functions, jobs, monitoring, placement, reads, reshard, timers, writes};

/// The state of every feature. A handler receives only the parts that it uses.
pub struct Features {
    pub node: Arc<LocalNode>,
    pub access: Arc<AccessControl>,
    pub runner: Arc<FunctionRunner>,
    pub groups: Arc<GroupCommit>,
    pub attempts: Arc<Attempts>,
    pub live: Arc<LiveQueries>,
    pub catalog: Arc<CatalogContext>,
    pub installer: Arc<Installer>,
    pub watch_lag: WatchLag,
    pub recorder: RequestRecorder,
    /// The slots for requests that other nodes forward to this one.
    pub forwarded: SharedPool,
    /// Separate slots for forwarded long polls, so that idle watches cannot starve other requests.
    pub forwarded_polls: SharedPool,
    /// The newest protocol version that this node supports.
    pub protocol: AtomicU32,
}

impl Features {
    /// Collects the metrics of all features.
    pub async fn metrics(&self) -> NodeMetrics {
        let Self { node, recorder, access, watch_lag, live, .. } = self;
        monitoring::metrics(node, recorder, &access.grants, watch_lag, live).await
    }
}

/// Executes a batch of requests and returns the result of each, or an error that applies to all of
/// them. `requests` must not be empty.
pub async fn dispatch(
    features: &Features,
    sender: &Sender<'_>,
    mut requests: Vec<Request>,
    if_blocked: IfBlocked,
    waits: &mut Waits,
) -> Result<Vec<Result<Response, ErrorReply>>, ErrorReply> {
    fn responses<R: TypedRequest>(
        replies: Vec<Result<R::Reply, ErrorReply>>,
    ) -> Vec<Result<Response, ErrorReply>> {
        replies.into_iter().map(|reply| reply.map(R::response)).collect()
    }
    // The decoder has verified that a batch holds requests of one kind.
    Ok(match requests[0] {
        Request::Write { shard, .. } => responses::<request::Write>(
            writes::write(&features.runner, sender, shard, requests, if_blocked, waits).await?,
        ),
        Request::CrossShardCall { shard, .. } => {
            let calls = requests.into_iter().filter_map(|it| match it {
                Request::CrossShardCall { request, call, .. } => Some((request, call)),
                _ => None,
            });
            let called =
                call_cross_shard(&features.groups, sender, shard, calls.collect(), if_blocked);
            responses::<request::Write>(Box::pin(called).await?)
        }
        Request::Get { .. } => {
            let get =
                |it: Request| if let Incoming::Get(it, _) = it.into() { Some(it) } else { None };
            let gets = requests.into_iter().filter_map(get).collect();
            responses::<request::Get>(reads::get_batch(&features.node, gets, if_blocked).await?)
        }
        Request::Query(Query { shard, .. }) if if_blocked == IfBlocked::Defer => {
            let call = |it| if let Request::Query(it) = it { Some(it.call) } else { None };
            let calls = requests.into_iter().filter_map(call).collect();
            responses::<Query>(Box::pin(query_batch(&features.runner, sender, shard, calls)).await?)
        }
        _ => vec![Box::pin(dispatch_one(features, sender, requests.swap_remove(0).into())).await],
    })
}

/// Executes a request on its own. Large futures are boxed to keep this function's future small.
async fn dispatch_one(
    features: &Features,
    sender: &Sender<'_>,
    request: Incoming,
) -> Result<Response, ErrorReply> {
    use Incoming::*;
    let Features { node, access, runner, groups, attempts, watch_lag, .. } = features;
    let manifests = &features.catalog.manifests;
    let from = sender.origin.id;
    Ok(match request {
        #[expect(clippy::unreachable, reason = "`dispatch` handles these")]
        Write(..) | Get(..) | CrossShardCall(..) => unreachable!(),
        // `serve` has unwrapped the valid ones.
        Idempotent(..) => Err(ErrorReply::Invalid { reason: "invalid idempotent request".into() })?,
        CrossShard(it, reply) => reply(Box::pin(transact_cross_shard(groups, sender, it)).await?),
        Scan(it, reply) => reply(reads::scan(node, it).await?),
        OpenView(it, reply) => reply(Box::pin(reads::open_view(node, it, sender.viewer())).await?),
        OpenHistorical(it, reply) => {
            reply(Box::pin(reads::open_historical(node, it, sender.viewer())).await?)
        }
        CloseView(it, reply) => {
            reads::close_view(node, attempts, it.view);
            reply(())
        }
        ReserveKeys(it, reply) => reply(Box::pin(reserve_keys(node, sender, it)).await?),
        ReleaseKeys(it, reply) => reply(Box::pin(release_keys(node, sender, it)).await?),
        Watermark(it, reply) => reply(reads::watermark(node, it).await?),
        Time(it, reply) => reply(synced_leader(node, it.shard).await?.now()),
        Changes(it, reply) => {
            reply(Box::pin(reads::changes(node, watch_lag, sender.layout, it)).await?)
        }
        ChangeLog(it, reply) => reply(reads::change_log(node, it.shard).await?),
        Lease(it, reply) => reply(Box::pin(reads::lease(node, it.shard, it.lease)).await?),
        LeaseOfKey(it, reply) => reply(Box::pin(reads::lease_of_key(node, it)).await?),
        Leases(it, reply) => reply(Box::pin(reads::leases(node, it)).await?),
        Query(it, reply) => reply(Box::pin(functions::query(runner, from, it)).await?),
        QueryHistorical(it, reply) => reply(Box::pin(query_historical(runner, sender, it)).await?),
        Subscribe(it, reply) => reply(Box::pin(features.live.poll(runner, sender, it)).await?),
        ReplayCall(it, reply) => reply(Box::pin(functions::replay_call(runner, sender, it)).await?),
        Components(_, reply) => reply(Box::pin(functions::aliases(node)).await?),
        Component(it, reply) => reply(Box::pin(functions::component_part(node, it)).await?),
        Describe(it, reply) => reply(Box::pin(functions::describe(node, manifests, it)).await?),
        History(it, reply) => reply(Box::pin(functions::history(node, it.name)).await?),
        CallLogs(it, reply) => reply(functions::call_logs(node, it).await?),
        CallLog(it, reply) => reply(functions::call_log(node, it).await?),
        Statistics(it, reply) => reply(functions::statistics(node, it.shard).await?),
        Timers(it, reply) => reply(timers::list(node, it).await?),
        Jobs(it, reply) => reply(jobs::list(node, it.shard).await?),
        Resharding(it, reply) => reply(Box::pin(reshard::status(node, it)).await?),
        ChangeCatalog(it, reply) => {
            reply(Box::pin(catalog::submit(&features.catalog, sender, it)).await?)
        }
        AwaitCatalog(it, reply) => reply(Box::pin(catalog::await_catalog(node, it)).await?),
        Tables(it, reply) => reply(Box::pin(catalog::tables(node, it)).await?),
        StoredComponents(_, reply) => reply(Box::pin(catalog::stored_components(node)).await?),
        // The version gate in `serve` has done all the work.
        RaiseProtocol(_, reply) => reply(()),
        Place(it, reply) => reply(Box::pin(placement::place(node, sender.invited(), it)).await?),
        Join(it, reply) => reply(Box::pin(placement::join(node, sender.invited(), it)).await?),
        Verify(it, reply) => reply(Box::pin(start_verification(node, from, it.shard)).await?),
        Verified(it, reply) => reply(verification(node, it.shard, it.index)?),
        Access(_, reply) => reply(Box::pin(access::list(node, from, sender.grant)).await?),
        Policy(_, reply) => reply(Box::pin(access::policy(node)).await?),
        ChangeAccess(it, reply) => reply(Box::pin(access::change(access, from, &it)).await?),
        AddSignature(it, reply) => reply(Box::pin(access::add_signature(access, it)).await?),
        Audit(it, reply) => reply(Box::pin(audit::page(node, it.kind, it.after)).await?),
        SetBudget(it, reply) => reply(Box::pin(budgets::set(access, it)).await?),
        Budgets(_, reply) => reply(access.budgets.usage()),
        Usage(_, reply) => reply(access.grants.usage()),
        Quotas(it, reply) => reply(access::quotas(node, it.shard).await?),
        Holdings(it, reply) => reply(Box::pin(access::holdings(node, it.shard)).await?),
        Cluster(_, reply) => reply(monitoring::cluster(node)?),
        Status(_, reply) => reply(monitoring::status(node)),
        Disk(_, reply) => reply(monitoring::disk_use(node)),
        Metrics(_, reply) => reply(Box::new(Box::pin(features.metrics()).await)),
    })
}
