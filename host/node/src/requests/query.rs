//! Queries and dry runs: functions on the state as it is, or was, without the log.
//!
//! Promises a view of one moment, as fresh as asked, that shows each transaction across shards
//! whole or not at all: if one is under way on the keys that the function reads, the query waits. A
//! replica that is no leader answers queries that may be stale. Queries run on threads of their own, so
//! that a slow query delays neither apply nor async tasks. Leaves out ranges and keys of other
//! shards.

use std::sync::Arc;

use aspen_core::apply::Context;
use aspen_core::function::Call;
use aspen_core::ids::{Caller, Fuel, Owner, ProfileId, ShardId, Timestamp};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{At, Consistency, ErrorReply, Outcome, Query, QueryReply, Response};
use aspen_core::state::{Header, Resident};
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, View};
use aspen_functions::WasmFunctions;
use aspen_net::PeerId;
use aspen_store::PinnedView;
use tokio::time::Instant;

use crate::across::wait_for;
use crate::context::{NodeContext, find, led};
use crate::functions::run_in_background;
use crate::limits::LOCKED_WAIT;
use crate::replica::{Replica, failed};
use crate::views::past;

/// Answers a query.
pub async fn query(node: &NodeContext, from: PeerId, query: Query) -> Result<Response, ErrorReply> {
    let Query { shard, call, consistency, dry_run } = query;
    if !call.reads.is_empty() {
        return Err(ErrorReply::Invalid { reason: "a query depends on no reads".into() });
    }
    answer(run_query(node, from, shard, call, consistency).await?, dry_run)
}

/// Answers a query on the state as it was at a moment. The name of the component means what it means now.
pub async fn query_past(
    node: &NodeContext,
    from: PeerId,
    query: Query,
    at: At,
) -> Result<Response, ErrorReply> {
    let Query { shard, call, dry_run, .. } = query;
    if !call.reads.is_empty() {
        return Err(ErrorReply::Invalid { reason: "a query depends on no reads".into() });
    }
    let home = led(node, shard)?;
    let view = past(node, &home, KeyRange::all(), at).await?;
    let run = QueryRun::new(node, from, shard, view.header().clock, call);
    answer(run.on_view(node, &home, view, Locks::default()).await?, dry_run)
}

/// Runs a call on a state of the wanted age.
async fn run_query(
    node: &NodeContext,
    from: PeerId,
    shard: ShardId,
    call: Call,
    consistency: Consistency,
) -> Result<QueryReply, ErrorReply> {
    let home = find(node, shard)?;
    home.ready(consistency).await?;
    let run = QueryRun::new(node, from, shard, home.now(), call);
    let until = Instant::now() + LOCKED_WAIT;
    loop {
        let queried = match run.without_locks(node, &home).await? {
            Some(queried) => Some(queried),
            None => run.with_locks(node, &home).await?,
        };
        let Some(queried) = queried else { continue };
        match queried.locked_by() {
            Some(by) => wait_for(node, &home, by, until).await?,
            None => return Ok(queried),
        }
    }
}

/// The parts that are the same in every attempt: all but time and profile, which are those of the
/// view.
#[derive(Clone)]
struct QueryRun {
    functions: Arc<WasmFunctions>,
    context: Context,
    call: Call,
}

impl QueryRun {
    fn new(node: &NodeContext, from: PeerId, shard: ShardId, time: Timestamp, call: Call) -> Self {
        let (router, seed) = (node.router(), rand::random());
        let (caller, profile) = (Caller::new(*from.as_bytes()), ProfileId::FIRST);
        let context = Context { shard, router, time, seed, caller, owner: Owner::ADMIN, profile };
        QueryRun { functions: node.functions().clone(), context, call }
    }

    /// Runs the function on the latest state; `None` if a transaction across shards is under way
    /// there.
    async fn without_locks(
        &self,
        node: &NodeContext,
        home: &Replica,
    ) -> Result<Option<QueryReply>, ErrorReply> {
        let (reader, here, none) = (home.reader.clone(), self.clone(), Locks::default());
        let work = move || {
            let queried = reader.read(|view, header| match header.prepared {
                0 => here.on(view, &none, header).map(Some),
                _ => Ok(None),
            });
            let fuel = queried.as_ref().ok().and_then(|queried| queried.as_ref()?.outcome.fuel());
            (queried, fuel)
        };
        self.run(node, home.id, work).await
    }

    /// Runs the function on a pinned view. The locks are in memory and not in the view, so they are
    /// taken at one moment with the view, between two batches. A function that reads a locked key
    /// then waits and runs again, so a write that was acknowledged on another shard is never
    /// missing. `None` if there was no such moment.
    async fn with_locks(
        &self,
        node: &NodeContext,
        home: &Replica,
    ) -> Result<Option<QueryReply>, ErrorReply> {
        let (sender, locks) = std::sync::mpsc::channel();
        let look = move |resident: &Resident| {
            // It is received below.
            let _ = sender.send(resident.locks.clone());
            None::<()>
        };
        let Ok((view, gate)) = home.reader.pin(look).await.map_err(failed)? else {
            return Ok(None);
        };
        drop(gate);
        let locks = locks.try_recv().unwrap_or_default();
        self.on_view(node, home, view, locks).await.map(Some)
    }

    /// Runs the function on a view of `home`.
    async fn on_view(
        &self,
        node: &NodeContext,
        home: &Replica,
        view: PinnedView,
        locks: Locks,
    ) -> Result<QueryReply, ErrorReply> {
        let here = self.clone();
        let work = move || {
            let queried = view.read(|view, header| here.on(view, &locks, header));
            let fuel = queried.as_ref().ok().and_then(|queried| queried.outcome.fuel());
            (queried, fuel)
        };
        self.run(node, home.id, work).await
    }

    async fn run<T: Send + 'static>(
        &self,
        node: &NodeContext,
        shard: ShardId,
        work: impl FnOnce() -> (Result<T, HostError>, Option<Fuel>) + Send + 'static,
    ) -> Result<T, ErrorReply> {
        let caller = self.context.caller;
        let ran = run_in_background(node, caller, shard, &self.call, work).await?;
        ran.map_err(failed)
    }

    fn on(&self, view: &dyn View, locks: &Locks, header: Header) -> Result<QueryReply, HostError> {
        let time = header.clock.max(self.context.time);
        let context = Context { time, profile: header.profile, ..self.context };
        aspen_core::apply::query(view, locks, &header, &*self.functions, &context, &self.call)
    }
}

fn answer(mut queried: QueryReply, dry_run: bool) -> Result<Response, ErrorReply> {
    // The log lines of a fault tell its cause.
    let is_told = dry_run || matches!(queried.outcome, Outcome::Faulted { .. });
    let did = queried.dry_run.take_if(|_| !is_told);
    if let Some(write) = did.as_ref().and_then(|did| did.writes.first()) {
        return Err(ErrorReply::QueryWrites { key: write.key().clone() });
    }
    Ok(Response::Query(queried))
}
