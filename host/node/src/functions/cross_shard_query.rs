//! Queries and dry runs that read a snapshot of all shards.
//!
//! Guarantees that a result, even an error or a fault, is returned only if it was computed from one
//! snapshot. Out of scope: why the snapshot is consistent (`reads/snapshot.rs`).

use std::time::Duration;

use aspen_core::apply::ReadTrace;
use aspen_core::cross_shard::{CrossShardCall, Footprint, Group, GroupView, ReadCache, Run};
use aspen_core::entry::{DryRun, Outcome, QueryReply};
use aspen_core::function::{Call, CallResult};
use aspen_core::ids::{Caller, Revision, ShardId};
use aspen_core::refusal::Refusal;
use aspen_core::two_phase::Requester;
use aspen_core::view::{At, View};
use aspen_net::PeerId;
use aspen_protocol::{Consistency, ErrorReply};
use aspen_store::CallRun;
use tokio::time::Instant;

use crate::functions::dependencies::{Dependencies, TrackedView};
use crate::functions::runner::{FunctionRunner, Measured};
use crate::functions::scheduler::Executor;
use crate::functions::shard_reads::{ReadState, ShardReads, report_of, resolve_local, with_shards};
use crate::functions::snapshot_view::{SnapshotShards, SnapshotView};
use crate::limits::CROSS_SHARD_WAIT;
use crate::reads::Snapshot;
use crate::replica::Replica;
use crate::replication::{local_leader, local_replica};

/// What a query records about its reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tracing {
    Nothing,
    /// The keys and their versions, for a dry run.
    Keys,
    /// The [`Dependencies`], for a live query.
    Ranges,
}

impl Tracing {
    pub fn of(dry_run: bool) -> Tracing {
        if dry_run { Tracing::Keys } else { Tracing::Nothing }
    }
}

/// Runs a call without side effects, on the latest state or as of `at`. `shard` owns its key.
pub async fn query_cross_shard(
    runner: &FunctionRunner,
    caller: Caller,
    shard: ShardId,
    call: &Call,
    at: Option<At>,
    tracing: Tracing,
) -> Result<(QueryReply, Dependencies), ErrorReply> {
    let node = &*runner.node;
    let until = Instant::now() + CROSS_SHARD_WAIT;
    let replica = local_leader(node, shard)?;
    let home = node.router().shard(call.key.as_bytes());
    let misrouted = (home != shard).then_some(Refusal::WrongShard { shard: home });
    if let Some(refusal) = call.check().err().or(misrouted) {
        return Ok((refused(refusal), Dependencies::default()));
    }
    let mut snapshot = match at {
        None => Snapshot::latest(node).await?,
        Some(At::Time(time)) => {
            let payer = runner.access.grants.find(PeerId::from_bytes(*caller.as_bytes()));
            Snapshot::historical(time, move |units| {
                if let Some(client) = &payer {
                    client.account.meter.charge(units);
                }
            })
        }
        Some(At::Revision(_)) => {
            let reason = "a revision belongs to one shard; specify a time instead".into();
            return Err(ErrorReply::Invalid { reason });
        }
    };
    let mut compactions = 0..1;
    loop {
        let ran = run(runner, &replica, caller, call, &snapshot, tracing).await;
        // A new snapshot includes a write that could not be undone.
        let is_outdated = match ran {
            Err(ErrorReply::ValueNotKept { .. }) => Instant::now() < until,
            Err(ErrorReply::Compacted { .. }) => compactions.next().is_some(),
            _ => false,
        };
        if at.is_some() || !is_outdated {
            return ran;
        }
        snapshot = Snapshot::latest(node).await?;
    }
}

/// Runs the function once on a snapshot.
async fn run(
    runner: &FunctionRunner,
    replica: &Replica,
    caller: Caller,
    call: &Call,
    snapshot: &Snapshot,
    tracing: Tracing,
) -> Result<(QueryReply, Dependencies), ErrorReply> {
    let FunctionRunner { node, access, scheduler, call_threads, .. } = runner;
    let arrived = Instant::now();
    // The aliases must be current.
    if snapshot.applied(replica.id).is_none_or(|index| replica.reader.applied() < index) {
        replica.ready(Consistency::Linearizable).await?;
    }
    let (mut found, header) = resolve_local(replica, std::slice::from_ref(call)).await?;
    let Some(resolved) = found.pop().flatten() else {
        return Ok((refused(Refusal::ComponentUnknown), Dependencies::unknown()));
    };
    let owner = access.grants.owner(PeerId::from_bytes(*caller.as_bytes()));
    let slot = call_threads.slot(owner, node.functions().may_be_large(&resolved.component));
    let estimate = scheduler.estimate(owner, call);
    let permit = scheduler.admit(owner, Executor::Background, &[estimate]).await?;
    let time =
        if snapshot.is_historical() { snapshot.time } else { snapshot.time.max(replica.now()) };
    let requester = Requester { caller, request: None, claim: None };
    let seed = rand::random();
    let own = CrossShardCall { call: call.clone(), requester, seed, timer: None, resolved, header };
    let router = header.router;
    let reader = |shard| Some(local_replica(node, shard).ok()?.reader.clone());
    let readers = router.all().map(reader).collect();
    let own_snapshot = snapshot.clone();
    let work = move |reads: &ShardReads<'_>| {
        let shards = SnapshotShards::new(&own_snapshot, router, readers, reads);
        let mut cache = ReadCache::new(router);
        let group = Group::default();
        let cached = GroupView::new(&shards, &mut cache, &group);
        let view = SnapshotView { shards: &shards, cached: &cached };
        let keys = ReadTrace::new(&view);
        let ranges = TrackedView::new(&view);
        let view: &dyn View = match tracing {
            Tracing::Nothing => &view,
            Tracing::Keys => &keys,
            Tracing::Ranges => &ranges,
        };
        let (result, micros) = reads.timed(|functions| own.run(functions, view, time))?;
        let run = Run { result, footprint: Footprint::default(), time, micros };
        Ok::<_, ErrorReply>((report_of(&own, &run), run, keys.into_reads(), ranges.into_ranges()))
    };
    let ran =
        with_shards(runner, replica, (slot, Some(permit)), ReadState::Snapshot(snapshot), work);
    let (report, mut run, (reads, more_reads), ranges) = ran.await??;
    let took = Duration::from_micros(run.micros);
    let cost = CallRun { call, quantum: None, took, speedup: 1.0, report: report.as_ref() };
    scheduler.record_run(owner, Executor::Background, cost);
    Measured { report, took }.record_query(replica, &call.function, arrived.elapsed());
    let dependencies = Dependencies::of_snapshot(router, snapshot, ranges, run.result.observed);
    let log = run.result.take_lines();
    let CallResult { end, fuel, writes, .. } = run.result;
    // A snapshot of several shards has no single revision.
    let outcome = Outcome::of_call(end, Revision::default(), fuel, writes.len() as u32);
    let dry_run = Some(DryRun { reads, more_reads, writes, log });
    Ok((QueryReply { outcome, dry_run }, dependencies))
}

fn refused(refusal: Refusal) -> QueryReply {
    QueryReply { outcome: Outcome::Refused(refusal), dry_run: None }
}
