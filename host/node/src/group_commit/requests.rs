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
use aspen_core::ids::{Fuel, LayoutId, Owner, RequestId, ShardId, Timestamp, TxnId};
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
use crate::cross_shard::is_live_reservation;
use crate::functions::{
    Executor, FunctionRunner, ReadState, ShardReads, cost_of, report_of, resolve_local, with_shards,
};
use crate::group_commit::groups::{GroupCommit, submit};
use crate::group_commit::queues::{Pending, QueueId, RanCall};
use crate::if_blocked::IfBlocked;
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
    /// Whether a request waits for a failed shard or coordinator.
    if_blocked: IfBlocked,
    arrived: Instant,
}

/// Calls that have their first runs one after another on one thread.
#[derive(Default)]
struct Lane {
    /// The position of each call in its batch.
    positions: Vec<usize>,
    calls: Vec<CrossShardCall>,
}

/// A call after its first run.
struct FirstRun {
    call: CrossShardCall,
    run: Result<Run, ErrorReply>,
}

/// How a transaction or a call ended, whether or not it committed.
struct Ended {
    outcome: Bytes,
    /// The run that has this outcome. `None` for a transaction, and for a call that never queued.
    ran: Option<Box<RanCall>>,
}

/// Executes a client's cross-shard transaction.
pub async fn transact_cross_shard(
    groups: &Arc<GroupCommit>,
    sender: &Sender<'_>,
    request::CrossShard { shard, request, transact, .. }: request::CrossShard,
) -> Response {
    let replica = local_leader(&groups.runner.node, shard)?;
    let batch = Requests::new(groups, &replica, sender.owner(), sender.layout, IfBlocked::Wait);
    let requester = sender.requester(request);
    let split = match batch.router().and_then(|router| Split::new(&router, &transact)) {
        Ok(split) => split,
        Err(refusal) => return batch.conclude(requester, refused(refusal)).await,
    };

    // The shard that stores an idempotency key's outcome need not own any of the keys.
    let is_home = requester.claim.is_some() || split.shards().any(|other| other == shard);
    if !is_home || split.shards().all(|other| other == shard) {
        let reason = format!("the transaction must span {shard} and at least one other shard");
        return Err(ErrorReply::Invalid { reason });
    }

    let mut pending = groups.queues.arrive(Member::new(requester.clone(), split), None);
    pending.reservation =
        transact.reservation.filter(|txn| is_live_reservation(&groups.runner.node, &replica, *txn));
    let Ended { outcome, .. } = batch.commit(pending).await?;
    batch.conclude(requester, outcome).await
}

/// Executes a batch of calls, with `shard` as their coordinator.
pub async fn call_cross_shard(
    groups: &Arc<GroupCommit>,
    sender: &Sender<'_>,
    shard: ShardId,
    calls: Vec<(RequestId, Call)>,
    if_blocked: IfBlocked,
) -> Result<Vec<Response>, ErrorReply> {
    let runner = &groups.runner;
    let node = &runner.node;
    let replica = local_leader(node, shard)?;
    let batch = Requests::new(groups, &replica, sender.owner(), sender.layout, if_blocked);
    // A call that gets no other response is deferred, and the client resends it alone.
    let mut responses = vec![Err(ErrorReply::Deferred); calls.len()];
    let (ids, calls): (Vec<_>, Vec<_>) = calls.into_iter().unzip();
    let (components, header) = batch.resolve(&calls).await?;

    // Short calls share the first lane, unless each would make the next wait for its remote reads.
    let has_all_shards = node.router().all().all(|shard| node.replica(shard).is_some());
    let mut lanes = vec![Lane::default()];
    for (position, (call, resolved)) in calls.into_iter().zip(components).enumerate() {
        let id = ids[position];
        let cost = runner.scheduler.estimate(batch.owner, &call).cost;
        let seed = runner.seeds.of_call(shard, id, &call);
        let call = match batch.check(call, sender.requester(id), seed, resolved, header) {
            Ok(call) => call,
            Err(refusal) => {
                // Recording the refusal takes a log entry, which a batch does not wait for.
                if if_blocked == IfBlocked::Wait {
                    let requester = sender.requester(id);
                    responses[position] = batch.conclude(requester, refused(refusal)).await;
                }
                continue;
            }
        };
        if has_all_shards && cost <= BATCHED_CALL_MAX {
            lanes[0].positions.push(position);
            lanes[0].calls.push(call);
        } else if if_blocked == IfBlocked::Wait || cost < LOG_WORK {
            lanes.push(Lane { positions: vec![position], calls: vec![call] });
        }
    }
    lanes.retain(|lane| !lane.calls.is_empty());

    let served = join_all(lanes.into_iter().map(|lane| batch.serve_lane(lane))).await;
    for (position, response) in served.into_iter().flatten() {
        responses[position] = response;
    }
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
    let batch = Requests::new(groups, replica, entry.owner(), entry.layout, IfBlocked::Defer);
    // The call commits only if the timer has not changed since it became due.
    let reads = vec![Read::key(key.clone(), *revision)];
    let call = Call { reads, ..timer.call_in(scope.clone()?) };
    let requester = Requester { caller: timer.caller, request: None, claim: None };
    let (resolved, header) = batch.resolve_one(&call).await.ok()?;
    let mut call = batch.check(call, requester, entry.seed, resolved, header).ok()?;
    call.timer = Some(Box::new((key.clone(), timer.clone())));

    let FirstRun { call, run } = batch.run(vec![call]).await.ok()?.pop()?;
    let ended = batch.commit_run(call, run.ok()?).await.ok()?;
    let refusal = match Outcome::refusal_of(&ended.outcome) {
        Some(refusal) if !refusal.is_transient() => refusal,
        _ => return Some(ended.outcome),
    };

    // The writes exceed a limit, so record the failure in the timer.
    let RanCall { call, run } = *ended.ran?;
    let run = Run { result: CallResult::refused(refusal), footprint: Default::default(), ..run };
    Some(batch.commit_run(call, run).await.ok()?.outcome)
}

impl<'a> Requests<'a> {
    fn new(
        groups: &'a Arc<GroupCommit>,
        replica: &'a Replica,
        owner: Owner,
        layout: LayoutId,
        if_blocked: IfBlocked,
    ) -> Self {
        let runner = &groups.runner;
        Self { groups, runner, replica, owner, layout, if_blocked, arrived: Instant::now() }
    }

    /// Returns the router that the client used.
    fn router(&self) -> Result<ShardRouter, Refusal> {
        self.check_layout(self.replica.reader.router())
    }

    fn check_layout(&self, router: ShardRouter) -> Result<ShardRouter, Refusal> {
        let current = router.layout();
        if current == self.layout { Ok(router) } else { Err(Refusal::WrongLayout { current }) }
    }

    /// Returns the component of each call, and the header of the state in which they were found.
    /// The decision checks each alias again, so aliases are not locked and uploads never wait for
    /// transactions.
    async fn resolve(&self, calls: &[Call]) -> Result<(Vec<Option<Resolved>>, Header), ErrorReply> {
        let (found, header) = resolve_local(self.replica, calls).await?;
        if self.if_blocked == IfBlocked::Defer || found.iter().all(Option::is_some) {
            return Ok((found, header));
        }
        // A new leader may not have applied the upload yet.
        self.replica.ready(Consistency::Linearizable).await?;
        resolve_local(self.replica, calls).await
    }

    async fn resolve_one(&self, call: &Call) -> Result<(Option<Resolved>, Header), ErrorReply> {
        let (mut found, header) = self.resolve(std::slice::from_ref(call)).await?;
        Ok((found.swap_remove(0), header))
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

    /// Runs the calls of a lane, and then commits them concurrently, so that they share a group.
    /// Returns each call's position and response.
    async fn serve_lane(&self, lane: Lane) -> Vec<(usize, Response)> {
        let responses = match self.run(lane.calls).await {
            Ok(runs) => join_all(runs.into_iter().map(|first| self.complete(first))).await,
            Err(error) => vec![Err(error); lane.positions.len()],
        };
        lane.positions.into_iter().zip(responses).collect()
    }

    /// Runs calls for the first time, each on the committed state and without locks.
    async fn run(&self, calls: Vec<CrossShardCall>) -> Result<Vec<FirstRun>, ErrorReply> {
        let FunctionRunner { node, scheduler, call_threads, .. } = &**self.runner;
        let mut is_large = false;
        let mut estimates = Vec::with_capacity(calls.len());
        for CrossShardCall { call, resolved, .. } in &calls {
            is_large = is_large || node.functions().may_be_large(&resolved.component);
            estimates.push(scheduler.estimate(self.owner, call));
        }
        let slot = call_threads.slot(self.owner, is_large);
        let permit = scheduler.admit(self.owner, Executor::Background, &estimates).await?;

        let time = self.replica.now();
        let thread = (slot, Some(permit));
        let runs = with_shards(self.runner, self.replica, thread, ReadState::Any, move |reads| {
            run_in_turn(reads, calls, time)
        });
        let runs = runs.await?;

        // The scheduler's next estimates come from these measurements.
        for FirstRun { call, run } in &runs {
            let Ok(run) = run else { continue };
            let took = Duration::from_micros(run.micros);
            let report = report_of(call, run);
            let run = CallRun {
                call: &call.call,
                quantum: None,
                took,
                speedup: 1.0,
                report: report.as_ref(),
            };
            scheduler.record_run(self.owner, Executor::Background, run);
        }
        Ok(runs)
    }

    /// Commits a client's call, starting again whenever its alias has changed.
    async fn complete(&self, mut first: FirstRun) -> Response {
        let requester = first.call.requester.clone();
        let outcome = loop {
            let Ended { outcome, ran } = self.commit_run(first.call, first.run?).await?;
            if Outcome::refusal_of(&outcome) != Some(Refusal::ComponentChanged) {
                break outcome;
            }
            let Some(ran) = ran else { break outcome };
            self.check_time("the component changed on every attempt")?;

            // The futures are boxed because they are large and rarely needed.
            let (resolved, header) = Box::pin(self.resolve_one(&ran.call.call)).await?;
            match self.check(ran.call.call, requester.clone(), ran.call.seed, resolved, header) {
                Ok(call) => first = Box::pin(self.run(vec![call])).await?.swap_remove(0),
                Err(refusal) => break refused(refusal),
            }
        };
        self.conclude(requester, outcome).await
    }

    /// Commits the writes of a run. Its group may run the call again.
    async fn commit_run(&self, call: CrossShardCall, run: Run) -> Result<Ended, ErrorReply> {
        if let CallEnd::Refused(refusal @ Refusal::WrongPath { .. }) = run.result.end {
            return Ok(Ended { outcome: refused(refusal), ran: None });
        }
        let member = match call.member(&run) {
            Ok(member) => member,
            Err(refusal) => return Ok(Ended { outcome: refused(refusal), ran: None }),
        };
        let pending = self.groups.queues.arrive(member, Some(Box::new(RanCall { call, run })));
        self.commit(pending).await
    }

    /// Submits a transaction until it has an outcome.
    async fn commit(&self, mut pending: Pending) -> Result<Ended, ErrorReply> {
        let queue = QueueId { shard: self.replica.id, owner: self.owner, layout: self.layout };
        loop {
            // A failed shard would stall the whole group, so wait for it outside the queue.
            while let Some(shard) = self.unresponsive_shard(&pending) {
                self.ask(shard, LeaderRequest::Members).await?;
                self.runner.unresponsive.lock().remove(&shard);
            }

            let verdict;
            (pending, verdict) = submit(self.groups, queue, pending).await?;
            if pending.discarded_fuel >= cost::UNIT_FUEL {
                Box::pin(self.charge_discarded_runs(&mut pending)).await;
            }

            match verdict? {
                CoordinatorReply::Outcome(outcome) => {
                    self.record(&pending);
                    return Ok(Ended { outcome, ran: pending.ran });
                }
                CoordinatorReply::Unknown => return Err(ErrorReply::OutcomeUnknown),
                CoordinatorReply::Unresponsive(shard) => {
                    self.runner.unresponsive.lock().insert(shard);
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

    /// Returns a shard that the transaction needs, and that did not respond to its last request.
    fn unresponsive_shard(&self, pending: &Pending) -> Option<ShardId> {
        let unresponsive = self.runner.unresponsive.lock();
        pending.member.split.shards().find(|shard| unresponsive.contains(shard))
    }

    /// Charges for the runs that a group replaced, whose fuel no response reports.
    async fn charge_discarded_runs(&self, pending: &mut Pending) {
        let Some(ran) = &pending.ran else { return };
        let CrossShardCall { call, requester, .. } = &ran.call;
        let fuel = Fuel::new(std::mem::take(&mut pending.discarded_fuel));
        budgets::charge_run(&self.runner.access, requester.caller, self.replica.id, call, fuel)
            .await;
    }

    /// Waits outside the queue for an attempt that is overdue, because its coordinator has failed.
    async fn outlast(&self, shard: ShardId, by: TxnId) -> Result<(), ErrorReply> {
        while u128::from(self.replica.now().since(by.started)) >= RESERVE_WAIT.as_millis() {
            self.check_time(&format!("transaction {by} is still in progress on {shard}"))?;
            let reply =
                self.ask(shard, LeaderRequest::View(ViewStep::AwaitTransaction(by))).await?;
            if matches!(reply, LeaderReply::View { response: ViewReply::Done, .. }) {
                break;
            }
        }
        Ok(())
    }

    /// Sends a request to a shard's leader. In a batch, it is deferred unless the reply is prompt.
    async fn ask(&self, shard: ShardId, request: LeaderRequest) -> Result<LeaderReply, ErrorReply> {
        let node = &self.runner.node;
        let reply = send_to_leader(node, shard, request, PREPARE_WAIT);
        match self.if_blocked {
            IfBlocked::Wait => reply.await.ok_or_else(|| no_response(shard)),
            IfBlocked::Defer => {
                let wait = node.timing().allow(BATCH_LOCK_WAIT, REQUEST_ROUND_TRIPS);
                match timeout(wait, reply).await {
                    Ok(Some(reply)) => Ok(reply),
                    Ok(None) | Err(_) => Err(ErrorReply::Deferred),
                }
            }
        }
    }

    /// Fails with `reason` once the request has taken so long that the client should retry.
    fn check_time(&self, reason: &str) -> Result<(), ErrorReply> {
        let is_over = self.arrived.elapsed() >= CROSS_SHARD_WAIT;
        if is_over { Err(ErrorReply::Unavailable { reason: reason.into() }) } else { Ok(()) }
    }

    /// Adds a call's time in the queues and its conflicts to its function's statistics.
    fn record(&self, pending: &Pending) {
        let Some(run) = &pending.member.run else { return };
        if matches!(run.end, CallEnd::Refused(_)) {
            return;
        }
        let queued = (self.arrived.elapsed().as_micros() as u64).saturating_sub(run.micros);
        self.replica.reader.record_calls(|log| {
            log.record_queue_time(run.component, &run.function, queued, 1, &pending.contention);
        });
    }

    /// Returns an outcome that is safe to send to the client. One that did not commit is first
    /// recorded in the session. Otherwise, a retry that the client sent after a timeout could still
    /// commit afterward.
    async fn conclude(&self, requester: Requester, outcome: Bytes) -> Response {
        let Some(reported) = must_be_recorded(&outcome) else { return Ok(outcome) };
        let Requester { caller, request, claim } = requester;
        let entry = self.replica.entry(self.layout, Command::Conclude(Box::new(reported)));
        let mut entries = EntryBatch::default();
        entries.push(&Entry { caller, request, claim, ..entry });
        let outcomes = Box::pin(self.replica.propose_batched(&entries, None)).await;
        outcomes?.pop().ok_or(ErrorReply::OutcomeUnknown)
    }
}

/// Runs calls one after another. They share a cache, but do not see each other's writes.
fn run_in_turn(
    reads: &ShardReads<'_>,
    calls: Vec<CrossShardCall>,
    time: Timestamp,
) -> Vec<FirstRun> {
    let router = calls.first().map(|call| call.header.router).unwrap_or_default();
    let mut cache = ReadCache::new(router);
    let mut micros = 0;
    let mut runs = Vec::with_capacity(calls.len());
    for call in calls {
        if micros > 2 * LOG_WORK.as_micros() {
            // The estimates were too low, and the earlier calls must not wait for the rest.
            runs.push(FirstRun { call, run: Err(ErrorReply::Deferred) });
            continue;
        }
        let run = reads.run(&call, GroupView::new(reads, &mut cache, &Group::default()), time);
        if let Ok(run) = &run {
            micros += cost_of(&call, run).as_micros();
        }
        runs.push(FirstRun { call, run });
    }
    runs
}

/// Decodes an outcome if it must be recorded in the session before the client sees it.
fn must_be_recorded(outcome: &Bytes) -> Option<Outcome> {
    use Refusal::{Sealed, SequenceExpired, SessionUnknown, WrongPath};
    // The decision has recorded a result.
    if Outcome::is_result(outcome) {
        return None;
    }
    match decode(outcome).ok()? {
        // These requests can never be applied, or continue on the other path.
        Outcome::Refused(SessionUnknown | SequenceExpired | WrongPath { .. }) => None,
        Outcome::Faulted { .. } | Outcome::Refused(Sealed) => None,
        outcome => Some(outcome),
    }
}

fn refused(refusal: Refusal) -> Bytes {
    encode(&Outcome::Refused(refusal))
}
