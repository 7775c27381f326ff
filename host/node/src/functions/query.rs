//! Queries and dry runs, which run functions on current or historical state and bypass the log.
//!
//! Guarantees a point-in-time view with the requested freshness, in which cross-shard transactions
//! are atomic. A query waits if one is in flight on the keys it reads. Followers can serve stale
//! queries. Queries run on dedicated threads, so a slow one delays neither apply nor async tasks.
//! Out of scope: ranges and keys on other shards (`cross_shard_query.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::apply::{self, Context};
use aspen_core::codec::encoded_len;
use aspen_core::entry::{Outcome, QueryReply};
use aspen_core::function::{Call, Functions};
use aspen_core::ids::{Caller, Owner, ProfileId, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_core::state::{Header, TimerId};
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, View};
use aspen_net::PeerId;
use aspen_protocol::request::QueryHistorical;
use aspen_protocol::{Consistency, ErrorReply, Query};
use aspen_store::PinnedView;
use tokio::time::Instant;

use crate::access::Sender;
use crate::cross_shard::Waiter;
use crate::functions::cross_shard_query::{Tracing, query_cross_shard};
use crate::functions::dependencies::{Dependencies, Tracker};
use crate::functions::runner::{FunctionRunner, Reporter, run_admitted, run_in_background};
use crate::functions::scheduler::Scheduler;
use crate::limits::{BATCH_READ_BYTES, BATCHED_CALL_MAX, LOG_WORK};
use crate::reads::{historical, reserve_view};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_leader, local_replica};

/// Handles a query.
pub async fn query(
    runner: &FunctionRunner,
    from: PeerId,
    query: Query,
) -> Result<QueryReply, ErrorReply> {
    let Query { shard, call, consistency, dry_run, cross_shard } = query;
    if !call.reads.is_empty() {
        return Err(ErrorReply::Invalid { reason: "a query cannot have preconditions".into() });
    }
    if cross_shard {
        let caller = Caller::new(*from.as_bytes());
        let ran = query_cross_shard(runner, caller, shard, &call, None, Tracing::of(dry_run));
        return respond(Box::pin(ran).await?.0, dry_run);
    }
    let functions = runner.node.functions().clone();
    respond(run_query(runner, functions, from, shard, call, consistency, dry_run).await?, dry_run)
}

/// Runs linearizable queries in sequence, with one read index and one view. Defers those that are
/// not known to be short, and those that meet a lock.
pub async fn query_batch(
    runner: &FunctionRunner,
    sender: &Sender<'_>,
    shard: ShardId,
    calls: Vec<Call>,
) -> Result<Vec<Result<QueryReply, ErrorReply>>, ErrorReply> {
    let node = &runner.node;
    let owner = sender.owner();
    let arrived = Instant::now();
    let replica = local_replica(node, shard)?;
    let mut replies = Vec::from_iter(calls.iter().map(|_| Err(ErrorReply::Deferred)));
    let short = calls.into_iter().enumerate().filter_map(|(at, call)| {
        let estimate = runner.scheduler.estimate(owner, &call);
        (estimate.cost <= BATCHED_CALL_MAX).then_some(((at, call), estimate))
    });
    let (calls, estimates): (Vec<_>, Vec<_>) = short.unzip();
    if calls.is_empty() {
        return Ok(replies);
    }
    replica.ready(Consistency::Linearizable).await?;
    let time = replica.now();
    let run = |(at, call)| (at, QueryRun::new(node, sender.origin.id, shard, time, call));
    let runs: Vec<_> = calls.into_iter().map(run).collect();
    let reporter = Reporter::new(node.functions().clone(), None);
    let reader = replica.reader.clone();
    let work = move |scheduler: &Scheduler| {
        reader.read_lazily(|view, locks, header| {
            let mut done = Vec::with_capacity(runs.len());
            let mut spent = Duration::ZERO;
            let mut bytes = 0;
            for (at, run) in &runs {
                if spent > LOG_WORK || bytes > BATCH_READ_BYTES {
                    break;
                }
                let query = |functions: &dyn Functions| run.on(functions, view, locks, header);
                let (reply, measured) = reporter.measure(scheduler, owner, &run.call, query);
                spent += measured.took;
                let reply = reply?;
                if reply.locked_by().is_some() {
                    continue;
                }
                let reply = respond(reply, false);
                bytes += encoded_len(&reply);
                done.push((*at, run.call.function.clone(), reply, measured));
            }
            Ok(done)
        })
    };
    let done = run_admitted(runner, owner, &estimates, work).await?.map_err(failed)?;
    let latency = arrived.elapsed();
    for (at, function, reply, measured) in done {
        measured.record_query(&replica, &function, latency);
        replies[at] = reply;
    }
    Ok(replies)
}

/// Runs a query and reports what its result depends on. The reply must pass through [`response`].
pub async fn query_tracked(
    runner: &FunctionRunner,
    from: PeerId,
    Query { shard, call, consistency, cross_shard, .. }: Query,
) -> Result<(QueryReply, Dependencies), ErrorReply> {
    if cross_shard {
        let caller = Caller::new(*from.as_bytes());
        return query_cross_shard(runner, caller, shard, &call, None, Tracing::Ranges).await;
    }
    let tracker = Arc::new(Tracker::new(runner.node.functions().clone()));
    let reply = run_query(runner, tracker.clone(), from, shard, call, consistency, false).await?;
    Ok((reply, tracker.take()))
}

/// Handles a query on historical state. The alias resolves to the component that it points to now.
pub async fn query_historical(
    runner: &FunctionRunner,
    sender: &Sender<'_>,
    QueryHistorical { query, at }: QueryHistorical,
) -> Result<QueryReply, ErrorReply> {
    let node = &runner.node;
    let _slot = reserve_view(node, query.shard, sender.viewer())?;
    let Query { shard, call, dry_run, cross_shard, .. } = query;
    if !call.reads.is_empty() {
        return Err(ErrorReply::Invalid { reason: "a query cannot have preconditions".into() });
    }
    if cross_shard {
        let tracing = Tracing::of(dry_run);
        let ran = query_cross_shard(runner, sender.caller(), shard, &call, Some(at), tracing);
        return respond(Box::pin(ran).await?.0, dry_run);
    }
    let replica = local_leader(node, shard)?;
    let view = historical(node, &replica, KeyRange::all(), at).await?;
    let run = QueryRun::new(node, sender.origin.id, shard, view.header().clock, call);
    let run = QueryRun { dry_run, ..run };
    respond(run.on_view(runner, &replica, view).await?, dry_run)
}

/// Runs a call on a state with the requested freshness.
async fn run_query(
    runner: &FunctionRunner,
    functions: Arc<dyn Functions>,
    from: PeerId,
    shard: ShardId,
    call: Call,
    consistency: Consistency,
    dry_run: bool,
) -> Result<QueryReply, ErrorReply> {
    let node = &runner.node;
    let replica = local_replica(node, shard)?;
    let arrived = Instant::now();
    replica.ready(consistency).await?;
    let run = QueryRun {
        functions,
        dry_run,
        arrived,
        ..QueryRun::new(node, from, shard, replica.now(), call)
    };
    let mut waiter = Waiter::for_read(node, &replica);
    loop {
        let queried = run.on_latest(runner, &replica).await?;
        match queried.locked_by() {
            Some(by) => waiter.wait(by).await?,
            None => return Ok(queried),
        }
    }
}

/// The inputs shared by all attempts. The timestamp, layout and profile come from each view.
#[derive(Clone)]
struct QueryRun {
    functions: Arc<dyn Functions>,
    context: Context,
    call: Call,
    dry_run: bool,
    arrived: Instant,
}

impl QueryRun {
    fn new(node: &LocalNode, from: PeerId, shard: ShardId, time: Timestamp, call: Call) -> Self {
        let router = node.router();
        let seed = rand::random();
        let caller = Caller::new(*from.as_bytes());
        let profile = ProfileId::FIRST;
        let context = Context {
            shard,
            router,
            time,
            seed,
            caller,
            owner: Owner::ADMIN,
            profile,
            quantum: None,
            priority: Timestamp::default(),
        };
        QueryRun {
            functions: node.functions().clone(),
            context,
            call,
            dry_run: false,
            arrived: Instant::now(),
        }
    }

    /// Runs the function on the latest state. A function that reads a locked key waits and runs
    /// again, so it never misses a write acknowledged on another shard.
    async fn on_latest(
        &self,
        runner: &FunctionRunner,
        replica: &Replica,
    ) -> Result<QueryReply, ErrorReply> {
        let reader = replica.reader.clone();
        let here = self.clone();
        let work = move |functions: &dyn Functions| {
            reader.read_lazily(|view, locks, header| here.on(functions, view, locks, header))
        };
        self.run(runner, replica, work).await
    }

    /// Runs the function on a view of `replica`.
    async fn on_view(
        &self,
        runner: &FunctionRunner,
        replica: &Replica,
        view: PinnedView,
    ) -> Result<QueryReply, ErrorReply> {
        let here = self.clone();
        let work = move |functions: &dyn Functions| {
            view.read(|view, header| here.on(functions, view, &Locks::default(), header))
        };
        self.run(runner, replica, work).await
    }

    async fn run<T: Send + 'static>(
        &self,
        runner: &FunctionRunner,
        replica: &Replica,
        work: impl FnOnce(&dyn Functions) -> Result<T, HostError> + Send + 'static,
    ) -> Result<T, ErrorReply> {
        let caller = self.context.caller;
        let (ran, measured) = run_in_background(
            runner,
            Reporter::new(self.functions.clone(), None),
            caller,
            &self.call,
            work,
        )
        .await?;
        measured.record_query(replica, &self.call.function, self.arrived.elapsed());
        ran.map_err(failed)
    }

    fn on(
        &self,
        functions: &dyn Functions,
        view: &dyn View,
        locks: &Locks,
        header: Header,
    ) -> Result<QueryReply, HostError> {
        let time = header.clock.max(self.context.time);
        let context =
            Context { time, profile: header.profile, router: header.router, ..self.context };
        let run = if self.dry_run { apply::dry_run } else { apply::query };
        run(view, locks, &header, functions, &context, &self.call)
    }
}

/// Removes the effects that were not requested. Fails if a query wrote.
pub fn respond(mut queried: QueryReply, dry_run: bool) -> Result<QueryReply, ErrorReply> {
    // The log lines help diagnose a fault.
    let is_reported = dry_run || matches!(queried.outcome, Outcome::Faulted { .. });
    let did = queried.dry_run.take_if(|_| !is_reported);
    if let Some(write) = did.as_ref().and_then(|did| did.writes.first()) {
        let key = TimerId::of(write.key()).map_or_else(|| write.key().clone(), |id| id.name);
        return Err(ErrorReply::QueryWrites { key });
    }
    Ok(queried)
}
