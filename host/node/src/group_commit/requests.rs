//! Serves cross-shard calls, timers and client transactions, from the request to its outcome.
//!
//! ```text
//! first run of a call -> queue -> attempt in a group -> outcome
//!                          ^---------' stale, locked, or a dependency failed
//! ```
//!
//! Guarantees that a request takes effect atomically and exactly once, and that no later attempt
//! can contradict its response. A function's result, even an error or a fault, is returned only
//! after its reads and its alias have been validated. Out of scope: attempts (`groups.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::apply::Resolved;
use aspen_core::codec::{decode, encode};
use aspen_core::cross_shard::{
    CoordinatorReply, CrossShardCall, Group, GroupView, Member, ReadCache, Run, Split,
};
use aspen_core::entry::{Command, Entry, EntryBatch, Outcome};
use aspen_core::function::{Call, CallEnd, CallResult};
use aspen_core::ids::{Fuel, LayoutId, Owner, RequestId, ShardId, TxnId};
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::state::{Header, Timer, TimerRun};
use aspen_core::transaction::Read;
use aspen_core::two_phase::Requester;
use aspen_protocol::{Consistency, ErrorReply, cost, request};
use aspen_store::CallRun;
use bytes::Bytes;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use crate::access::{Sender, budgets};
use crate::functions::{
    Executor, FunctionRunner, ReadState, ShardReads, cost_of, report_of, resolve_local, with_shards,
};
use crate::group_commit::groups::{GroupCommit, submit};
use crate::group_commit::queues::Pending;
use crate::limits::{
    BATCH_LOCK_WAIT, BATCHED_CALL_MAX, CROSS_SHARD_WAIT, LOG_WORK, PREPARE_WAIT,
    REQUEST_ROUND_TRIPS, RESERVE_WAIT,
};
use crate::peer::{LeaderReply, LeaderRequest, ViewReply, ViewStep};
use crate::reads::no_response;
use crate::replica::Replica;
use crate::replication::{local_leader, send_to_leader};

/// The number of conflicts for which a transaction is retried even after [`CROSS_SHARD_WAIT`], so
/// that a slow function gets to reserve all of its keys with its original priority.
const CONFLICTS_MIN: u32 = 4;

/// An encoded outcome, or an error.
type Response = Result<Bytes, ErrorReply>;

/// What the requests of one batch have in common.
struct Requests<'a> {
    groups: &'a Arc<GroupCommit>,
    runner: &'a Arc<FunctionRunner>,
    replica: &'a Replica,
    owner: Owner,
    layout: LayoutId,
    /// If false, a request is deferred instead of waiting for a failed shard or coordinator.
    may_wait: bool,
    arrived: Instant,
}

/// Executes a client's cross-shard transaction.
pub async fn transact_cross_shard(
    groups: &Arc<GroupCommit>,
    sender: &Sender<'_>,
    request::CrossShard { shard, request, transact, .. }: request::CrossShard,
) -> Response {
    let replica = local_leader(&groups.runner.node, shard)?;
    let batch = Requests::new(groups, &replica, sender.owner(), sender.layout, true);
    let requester = sender.requester(request);
    let outcome = match batch.router().and_then(|router| Split::new(&router, &transact)) {
        Ok(split) => {
            // The shard that stores an idempotency key's outcome need not own any of the keys.
            let is_home = requester.claim.is_some() || split.shards().any(|it| it == shard);
            if !is_home || split.shards().all(|it| it == shard) {
                let reason =
                    format!("the transaction must span {shard} and at least one other shard");
                return Err(ErrorReply::Invalid { reason });
            }
            batch.commit(groups.queues.arrive(Member::new(requester.clone(), split), None)).await?.0
        }
        Err(refusal) => refused(refusal),
    };
    batch.conclude(requester, outcome).await
}

/// Executes a batch of calls, with `shard` as their coordinator.
pub async fn call_cross_shard(
    groups: &Arc<GroupCommit>,
    sender: &Sender<'_>,
    (shard, calls): (ShardId, Vec<(RequestId, Call)>),
    may_wait: bool,
) -> Result<Vec<Response>, ErrorReply> {
    let runner = &groups.runner;
    let node = &runner.node;
    let replica = local_leader(node, shard)?;
    let batch = &Requests::new(groups, &replica, sender.owner(), sender.layout, may_wait);
    // Short calls share a thread, unless each would make the next wait for its remote reads.
    let is_local = node.router().all().all(|shard| node.replica(shard).is_some());
    let mut responses = vec![Err(ErrorReply::Deferred); calls.len()];
    let mut lanes = vec![vec![]];
    let (requests, calls): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
    let (found, header) = batch.resolve_all(&calls).await?;
    for (at, ((request, call), found)) in requests.into_iter().zip(calls).zip(found).enumerate() {
        let cost = runner.scheduler.estimate(batch.owner, &call).cost;
        let seed = runner.seeds.of_call(shard, request, &call);
        match batch.check(call, sender.requester(request), seed, found, header) {
            Ok(call) if is_local && cost <= BATCHED_CALL_MAX => lanes[0].push((at, call)),
            Ok(call) if may_wait || cost < LOG_WORK => lanes.push(vec![(at, call)]),
            Err(refusal) if may_wait => {
                responses[at] = batch.conclude(sender.requester(request), refused(refusal)).await;
            }
            _ => {}
        }
    }
    let lanes = lanes.into_iter().filter(|lane| !lane.is_empty()).map(|lane| async move {
        let (positions, calls): (Vec<_>, Vec<_>) = lane.into_iter().unzip();
        let responses = match batch.run(calls).await {
            Ok(runs) => {
                join_all(runs.into_iter().map(|(call, run)| batch.complete(call, run))).await
            }
            Err(error) => vec![Err(error); positions.len()],
        };
        positions.into_iter().zip(responses)
    });
    join_all(lanes).await.into_iter().flatten().for_each(|(at, response)| responses[at] = response);
    Ok(responses)
}

/// Fires a timer whose call needs another shard. Returns the outcome, unless the timer remains due.
pub async fn fire_cross_shard(
    groups: &Arc<GroupCommit>,
    replica: &Replica,
    entry: &Entry,
    timer: &Timer,
) -> Option<Bytes> {
    let Command::FireTimer(TimerRun { key, revision, scope, .. }) = &entry.command else {
        return None;
    };
    let batch = Requests::new(groups, replica, entry.owner(), entry.layout, false);
    let call =
        Call { reads: vec![Read::key(key.clone(), *revision)], ..timer.call_in(scope.clone()?) };
    let requester = Requester { caller: timer.caller, request: None, claim: None };
    let mut call = batch.resolve(call, requester, entry.seed).await.ok()?.ok()?;
    call.timer = Some((key.clone(), timer.clone()).into());
    let (call, run) = batch.run(vec![call]).await.ok()?.pop()?;
    let (outcome, last) = batch.commit_run(call, run.ok()?).await.ok()?;
    let Some(refusal) = Outcome::refusal_of(&outcome).filter(|it| !it.is_transient()) else {
        return Some(outcome);
    };
    // The writes exceed a limit, so record the failure in the timer.
    let (call, run) = *last?;
    let run = Run { result: CallResult::refused(refusal), footprint: Default::default(), ..run };
    Some(batch.commit_run(call, run).await.ok()?.0)
}

/// An outcome, and the call with its last run.
type Committed = (Bytes, Option<Box<(CrossShardCall, Run)>>);

impl<'a> Requests<'a> {
    fn new(
        groups: &'a Arc<GroupCommit>,
        replica: &'a Replica,
        owner: Owner,
        layout: LayoutId,
        may_wait: bool,
    ) -> Self {
        Self {
            groups,
            runner: &groups.runner,
            replica,
            owner,
            layout,
            may_wait,
            arrived: Instant::now(),
        }
    }

    /// Returns the router that the client used.
    fn router(&self) -> Result<ShardRouter, Refusal> {
        self.check_layout(self.replica.reader.router())
    }

    fn check_layout(&self, router: ShardRouter) -> Result<ShardRouter, Refusal> {
        let current = router.layout();
        if current == self.layout { Ok(router) } else { Err(Refusal::WrongLayout { current }) }
    }

    /// Checks a call and resolves its alias. The decision checks the alias again, so aliases are
    /// not locked and uploads never wait for transactions.
    async fn resolve(
        &self,
        call: Call,
        requester: Requester,
        seed: u64,
    ) -> Result<Result<CrossShardCall, Refusal>, ErrorReply> {
        let (mut found, header) = self.resolve_all(std::slice::from_ref(&call)).await?;
        Ok(self.check(call, requester, seed, found.pop().flatten(), header))
    }

    async fn resolve_all(
        &self,
        calls: &[Call],
    ) -> Result<(Vec<Option<Resolved>>, Header), ErrorReply> {
        let (found, header) = resolve_local(self.replica, calls).await?;
        if !self.may_wait || found.iter().all(Option::is_some) {
            return Ok((found, header));
        }
        // A new leader may not have applied the upload yet.
        self.replica.ready(Consistency::Linearizable).await?;
        resolve_local(self.replica, calls).await
    }

    /// Checks a call against the state in which its alias was resolved.
    fn check(
        &self,
        call: Call,
        requester: Requester,
        seed: u64,
        resolved: Option<Resolved>,
        header: Header,
    ) -> Result<CrossShardCall, Refusal> {
        call.check()?;
        let shard = self.check_layout(header.router)?.shard(call.key.as_bytes());
        if shard != self.replica.id && requester.claim.is_none() {
            return Err(Refusal::WrongShard { shard });
        }
        let resolved = resolved.ok_or(Refusal::ComponentUnknown)?;
        Ok(CrossShardCall { call, requester, seed, timer: None, resolved, header })
    }

    /// Runs calls for the first time, each on the committed state and without locks.
    async fn run(
        &self,
        calls: Vec<CrossShardCall>,
    ) -> Result<Vec<(CrossShardCall, Result<Run, ErrorReply>)>, ErrorReply> {
        let FunctionRunner { node, scheduler, call_threads, .. } = &**self.runner;
        let is_large = calls.iter().any(|it| node.functions().may_be_large(&it.resolved.component));
        let slot = call_threads.slot(self.owner, is_large);
        let estimates =
            Vec::from_iter(calls.iter().map(|it| scheduler.estimate(self.owner, &it.call)));
        let permit = scheduler.admit(self.owner, Executor::Background, &estimates).await?;
        let time = self.replica.now();
        let mut cache =
            ReadCache::new(calls.first().map(|it| it.header.router).unwrap_or_default());
        let work = move |reads: &ShardReads<'_>| {
            let mut micros = 0;
            Vec::from_iter(calls.into_iter().map(|call| {
                if micros > 2 * LOG_WORK.as_micros() {
                    return (call, Err(ErrorReply::Deferred));
                }
                let run =
                    reads.run(&call, GroupView::new(reads, &mut cache, &Group::default()), time);
                micros += run.as_ref().map_or(0, |run| cost_of(&call, run).as_micros());
                (call, run)
            }))
        };
        let state = ReadState::Any;
        let runs =
            with_shards(self.runner, self.replica, (slot, Some(permit)), state, work).await?;
        for (call, run) in runs.iter().filter_map(|(call, run)| Some((call, run.as_ref().ok()?))) {
            let took = Duration::from_micros(run.micros);
            let report = report_of(call, run);
            let run = CallRun { call: &call.call, quantum: None, took, report: report.as_ref() };
            scheduler.record_run(self.owner, Executor::Background, run);
        }
        Ok(runs)
    }

    /// Commits a client's call, starting again whenever its alias has changed.
    async fn complete(
        &self,
        mut call: CrossShardCall,
        mut run: Result<Run, ErrorReply>,
    ) -> Response {
        let requester = call.requester.clone();
        let outcome = loop {
            let (outcome, last) = self.commit_run(call, run?).await?;
            let has_changed = Outcome::refusal_of(&outcome) == Some(Refusal::ComponentChanged);
            let Some(last) = last.filter(|_| has_changed) else { break outcome };
            self.check_time("the component changed on every attempt")?;
            match Box::pin(self.resolve(last.0.call, requester.clone(), last.0.seed)).await? {
                Ok(next) => (call, run) = Box::pin(self.run(vec![next])).await?.swap_remove(0),
                Err(refusal) => break refused(refusal),
            }
        };
        self.conclude(requester, outcome).await
    }

    async fn commit_run(&self, call: CrossShardCall, run: Run) -> Result<Committed, ErrorReply> {
        if let CallEnd::Refused(refusal @ Refusal::WrongPath { .. }) = run.result.end {
            return Ok((refused(refusal), None));
        }
        match call.member(&run) {
            Ok(member) => {
                self.commit(self.groups.queues.arrive(member, Some((call, run).into()))).await
            }
            Err(refusal) => Ok((refused(refusal), None)),
        }
    }

    /// Submits a transaction until it has an outcome.
    async fn commit(&self, mut pending: Pending) -> Result<Committed, ErrorReply> {
        let unresponsive = &self.runner.unresponsive;
        loop {
            let failed =
                || pending.member.split.shards().find(|it| unresponsive.lock().contains(it));
            while let Some(shard) = failed() {
                self.ask(shard, LeaderRequest::Members).await?;
                unresponsive.lock().remove(&shard);
            }
            let verdict;
            (pending, verdict) =
                submit(self.groups, (self.replica.id, self.owner, self.layout), pending).await?;
            if pending.discarded_fuel >= cost::UNIT_FUEL
                && let Some((call, _)) = pending.call.as_deref()
            {
                let fuel = Fuel::new(std::mem::take(&mut pending.discarded_fuel));
                let access = &self.runner.access;
                let caller = call.requester.caller;
                Box::pin(budgets::charge_run(access, caller, self.replica.id, &call.call, fuel))
                    .await;
            }
            match verdict? {
                CoordinatorReply::Outcome(outcome) => {
                    self.record(&pending);
                    return Ok((outcome, pending.call));
                }
                CoordinatorReply::Unknown => return Err(ErrorReply::OutcomeUnknown),
                CoordinatorReply::Unresponsive(shard) => {
                    unresponsive.lock().insert(shard);
                    return Err(no_response(shard));
                }
                CoordinatorReply::Locked(by, key) => {
                    pending.contention.count_key(&key, 1);
                    self.outlast(self.replica.reader.router().shard(key.as_bytes()), by).await?;
                }
                // Each duplicate costs a group its decision. Under overload, a client's retries
                // would arrive faster than they drain.
                CoordinatorReply::Duplicate if self.arrived.elapsed() >= CROSS_SHARD_WAIT => {
                    return Err(ErrorReply::OutcomeUnknown);
                }
                CoordinatorReply::Duplicate => {}
                CoordinatorReply::Stale | CoordinatorReply::Retry | CoordinatorReply::Aborted => {}
            }
            if pending.conflicts > CONFLICTS_MIN {
                self.check_time("the keys are in use by other transactions")?;
            }
        }
    }

    /// Waits outside the queue for an attempt that is overdue, because its coordinator has failed.
    async fn outlast(&self, shard: ShardId, by: TxnId) -> Result<(), ErrorReply> {
        while u128::from(self.replica.now().since(by.started)) >= RESERVE_WAIT.as_millis() {
            self.check_time(&format!("transaction {by} is still in progress on {shard}"))?;
            let reply = self.ask(shard, LeaderRequest::View(ViewStep::Unlock(by))).await?;
            if matches!(reply, LeaderReply::View { response: ViewReply::Done, .. }) {
                break;
            }
        }
        Ok(())
    }

    async fn ask(&self, shard: ShardId, request: LeaderRequest) -> Result<LeaderReply, ErrorReply> {
        let node = &self.runner.node;
        let reply = send_to_leader(node, shard, request, PREPARE_WAIT);
        if self.may_wait {
            return reply.await.ok_or_else(|| no_response(shard));
        }
        let wait = node.timing().allow(BATCH_LOCK_WAIT, REQUEST_ROUND_TRIPS);
        timeout(wait, reply).await.ok().flatten().ok_or(ErrorReply::Deferred)
    }

    fn check_time(&self, reason: &str) -> Result<(), ErrorReply> {
        let is_over = self.arrived.elapsed() >= CROSS_SHARD_WAIT;
        if is_over { Err(ErrorReply::Unavailable { reason: reason.into() }) } else { Ok(()) }
    }

    fn record(&self, pending: &Pending) {
        let Some(run) =
            pending.member.run.as_ref().filter(|it| !matches!(it.end, CallEnd::Refused(_)))
        else {
            return;
        };
        let queued = (self.arrived.elapsed().as_micros() as u64).saturating_sub(run.micros);
        self.replica.reader.record_calls(|log| {
            log.record_queue_time(run.component, &run.function, queued, 1, &pending.contention);
        });
    }

    /// Returns an outcome that is safe to send to the client. One that did not commit is first
    /// recorded in the session. Otherwise, a retry that the client sent after a timeout could still
    /// commit afterward.
    async fn conclude(&self, requester: Requester, outcome: Bytes) -> Response {
        use Refusal::{Sealed, SequenceExpired, SessionUnknown, WrongPath};
        let reported = match (!Outcome::is_result(&outcome)).then(|| decode(&outcome)) {
            // These requests can never be applied, or continue on the other path.
            Some(Ok(Outcome::Refused(SessionUnknown | SequenceExpired | WrongPath { .. }))) => None,
            Some(Ok(Outcome::Faulted { .. } | Outcome::Refused(Sealed))) => None,
            other => other.and_then(Result::ok),
        };
        let Some(reported) = reported else { return Ok(outcome) };
        let Requester { caller, request, claim } = requester;
        let entry = self.replica.entry(self.layout, Command::Conclude(Box::new(reported)));
        let mut entries = EntryBatch::default();
        entries.push(&Entry { caller, request, claim, ..entry });
        let outcomes = Box::pin(self.replica.propose_batched(&entries, None)).await;
        outcomes?.pop().ok_or(ErrorReply::OutcomeUnknown)
    }
}

fn refused(refusal: Refusal) -> Bytes {
    encode(&Outcome::Refused(refusal))
}
