//! Validates and proposes client writes, retrying while a cross-shard transaction blocks them.
//!
//! Guarantees that only the leader proposes, that entries respect the size limit, and that a
//! component is compiled before it is proposed. Out of scope: cross-shard transactions
//! (`cross_shard`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::entry::{Command, Entry, EntryBatch, Outcome, Upload};
use aspen_core::function::Call;
use aspen_core::ids::{Caller, Owner, RequestId, ShardId, Timestamp};
use aspen_core::limits::{COMPONENT_BYTES_MAX, ENTRY_BYTES_MAX};
use aspen_core::refusal::Refusal;
use aspen_protocol::{ErrorReply, Request};
use bytes::Bytes;
use tokio::time::Instant;

use crate::access::{Sender, budgets, check_signature};
use crate::cross_shard::Waiter;
use crate::functions::{
    Estimate, Executor, FunctionRunner, Permit, Scheduler, check_staged, compile_everywhere,
};
use crate::limits::{BATCH_LOCK_WAIT, BATCHED_CALL_MAX, LOCKED_WAIT, LOG_WORK};
use crate::monitoring::{Waits, add_elapsed};
use crate::peer::ComponentSource;
use crate::replica::Replica;
use crate::replication::{LocalNode, local_leader, shed_large_write};

/// The scheduler's treatment of a batch.
struct Schedule {
    /// The estimate of each call, or `None` if it is deferred.
    calls: Vec<Option<Estimate>>,
    /// The permit for these calls, if they do not need to queue.
    permit: Option<Permit>,
}

/// A command that has passed the checks.
struct Write {
    entry: Entry,
    /// Set for a call.
    estimate: Option<Estimate>,
    lock_waits: u64,
}

/// The sender and the shard of a batch.
struct Proposal<'a> {
    runner: &'a FunctionRunner,
    from: &'a Sender<'a>,
    replica: &'a Replica,
    may_wait: bool,
}

/// Proposes a client's commands together and returns the result of each command.
///
/// A write that was sent on its own (`may_wait` is true) waits for locks, and is repeated if it is
/// preempted. A write that is part of a batch waits only briefly, and is otherwise deferred.
pub async fn write(
    runner: &FunctionRunner,
    from: &Sender<'_>,
    (shard, writes): (ShardId, Vec<Request>),
    may_wait: bool,
    waits: &mut Waits,
) -> Result<Vec<Result<Bytes, ErrorReply>>, ErrorReply> {
    let mut since = Instant::now();
    // This check only avoids needless validation and compilation. Raft decides who may propose.
    let replica = local_leader(&runner.node, shard)?;
    let mut entries = Vec::with_capacity(writes.len());
    let mut rejections = Vec::with_capacity(writes.len());
    let caller = from.caller();
    let executor = Executor::Log(shard);
    let Schedule { calls, permit } =
        Schedule::new(&runner.scheduler, from.owner(), executor, &writes);
    let mut estimates = calls.into_iter();
    for write in writes {
        let Request::Write { request, command, .. } = write else {
            return Err(ErrorReply::Malformed { reason: "expected only writes".into() });
        };
        let scheduled = matches!(command, Command::Call(_)).then(|| estimates.next()?);
        let rejection = match scheduled {
            Some(None) => Some(Err(ErrorReply::Deferred)),
            _ => check(runner, from, &replica, request, &command).await.transpose(),
        };
        if rejection.is_none() {
            let seed = match (&command, request) {
                (Command::Call(call), Some(id)) => runner.seeds.of_call(shard, id, call),
                // Only functions use the seed, and 0 has the shortest encoding.
                (Command::Transact(_), _) => 0,
                _ => rand::random(),
            };
            let tenant = from.tenant(&command);
            let command = shed_large_write(&replica, command);
            let claim = from.claim.as_deref().cloned().map(Box::new);
            let layout = from.layout;
            let entry = Entry {
                stamp: Timestamp::default(),
                seed,
                caller,
                tenant,
                request,
                command,
                claim,
                layout,
                quantum: None,
            };
            entries.push(Write { entry, estimate: scheduled.flatten(), lock_waits: 0 });
        }
        rejections.push(rejection.map(|it| it.map(|refusal| encode(&Outcome::Refused(refusal)))));
    }
    add_elapsed(&mut waits.checks, &mut since);
    let proposal = Proposal { runner, from, replica: &replica, may_wait };
    let outcomes = proposal.propose(&mut entries, permit, waits).await;
    let called = entries.iter().filter_map(|it| Some((call_of(&it.entry)?, it.lock_waits)));
    for run in Vec::from_iter(called).chunk_by(|one, other| is_same_function(one.0, other.0)) {
        let lock_waits = run.iter().map(|it| it.1).sum();
        runner.scheduler.record_latency(
            &replica,
            from.owner(),
            run[0].0,
            run.len(),
            since.elapsed(),
            lock_waits,
        );
    }
    let mut outcomes = outcomes.into_iter();
    let mut next = || outcomes.next().unwrap_or(Err(ErrorReply::OutcomeUnknown));
    Ok(rejections.into_iter().map(|rejection| rejection.unwrap_or_else(&mut next)).collect())
}

impl Proposal<'_> {
    /// Proposes writes, and then those that were blocked or preempted, until each has a result.
    async fn propose(
        &self,
        writes: &mut [Write],
        mut permit: Option<Permit>,
        waits: &mut Waits,
    ) -> Vec<Result<Bytes, ErrorReply>> {
        let mut results = vec![Err(ErrorReply::Deferred); writes.len()];
        let mut open: Vec<_> = writes.iter_mut().zip(&mut results).collect();
        let mut waiter = None;
        let mut stamp = None;
        while !open.is_empty() {
            // A retry keeps the timestamp, which is its priority over reservations.
            stamp.take_if(|_| is_injected(Bug::OvertakeWaiters));
            let round = self.round(
                open.iter_mut().map(|it| &mut *it.0).collect(),
                permit.take(),
                &mut stamp,
                waits,
            );
            let mut outcomes = round.await.map(Vec::into_iter);
            let mut blocker = None;
            let mut preempted = vec![];
            open.retain_mut(|(write, result)| {
                let outcome = outcomes.as_mut().map_err(|error| error.clone());
                let outcome = outcome.and_then(|all| all.next().ok_or(ErrorReply::OutcomeUnknown));
                match outcome.as_deref().ok().and_then(Outcome::refusal_of) {
                    Some(Refusal::Locked { by }) => {
                        write.lock_waits += 1;
                        blocker = blocker.max(Some(by));
                        true
                    }
                    Some(Refusal::Preempted) => {
                        preempted.extend(call_of(&write.entry).cloned().zip(write.entry.quantum));
                        write.estimate = write.estimate.map(|it| it.raised());
                        self.may_wait
                    }
                    _ => {
                        **result = outcome;
                        false
                    }
                }
            });
            for (call, fuel) in preempted {
                let Self { runner, from, replica, .. } = self;
                Box::pin(budgets::charge_run(
                    &runner.access,
                    from.caller(),
                    replica.id,
                    &call,
                    fuel,
                ))
                .await;
            }
            let Some((by, stamp)) = blocker.zip(stamp) else { continue };
            let mut since = Instant::now();
            let limit = if self.may_wait { LOCKED_WAIT } else { BATCH_LOCK_WAIT };
            let new = || Waiter::for_write(&self.runner.node, self.replica, stamp, limit);
            let freed = waiter.get_or_insert_with(new).wait(by).await;
            add_elapsed(&mut waits.locks, &mut since);
            match freed {
                Ok(()) => {}
                Err(error) if self.may_wait => return vec![Err(error)],
                Err(_) => break,
            }
        }
        results
    }

    /// Proposes writes once, giving each call the quantum for its estimate.
    async fn round(
        &self,
        writes: Vec<&mut Write>,
        mut permit: Option<Permit>,
        stamp: &mut Option<Timestamp>,
        waits: &mut Waits,
    ) -> Result<Vec<Bytes>, ErrorReply> {
        let Self { runner, from, replica, .. } = *self;
        let mut since = Instant::now();
        let mut calls: Vec<_> = writes.iter().filter_map(|write| write.estimate).collect();
        if permit.is_none() && !calls.is_empty() {
            let admitted =
                runner.scheduler.admit(from.owner(), Executor::Log(replica.id), &calls).await;
            add_elapsed(&mut waits.queue_wait, &mut since);
            permit.insert(admitted?).revise(&mut calls);
        }
        let mut batch = EntryBatch::default();
        let mut calls = calls.into_iter();
        for Write { entry, estimate, .. } in writes {
            *estimate = estimate.and_then(|_| calls.next());
            entry.quantum = estimate.and_then(|it| it.quantum());
            entry.stamp = *stamp.get_or_insert_with(|| replica.now());
            batch.push(entry);
        }
        // Only a write that was sent on its own can be this large.
        if batch.bytes() > ENTRY_BYTES_MAX {
            let reason =
                format!("entry is {} bytes; the limit is {ENTRY_BYTES_MAX}", batch.bytes());
            return Err(ErrorReply::Invalid { reason });
        }
        let proposed = replica.propose_batched(&batch, permit.map(|it| Box::new(it) as _)).await;
        add_elapsed(&mut waits.log, &mut since);
        Ok(proposed?)
    }
}

/// Returns a refusal or an error if the write must not be proposed.
async fn check(
    runner: &FunctionRunner,
    from: &Sender<'_>,
    replica: &Replica,
    request: Option<RequestId>,
    command: &Command,
) -> Result<Option<Refusal>, ErrorReply> {
    if !command.is_for_clients() || (request.is_none() && *command != Command::OpenSession) {
        let reason = "a write requires a request id from an open session".into();
        return Err(ErrorReply::Invalid { reason });
    }
    match command {
        // The futures are boxed because they are large and rarely needed.
        Command::Upload(_) | Command::FinishUpload { .. } => {
            let _guard = from.lock_uploads().await;
            let checked = Box::pin(check_upload(&runner.node, replica, from.caller(), command));
            let refusal = checked.await?;
            // Check again, since the publisher may have been removed during compilation.
            Box::pin(check_signature(&runner.access, command)).await?;
            Ok(refusal)
        }
        Command::Release { owner, .. } if !owner.is_admin() => {
            replica.views.release(*owner);
            Ok(None)
        }
        _ => Ok(check_size(command).err()),
    }
}

/// Checks the limits that depend only on the command. A retry would fail the same check, so the
/// rejection does not need to be recorded in the log.
fn check_size(command: &Command) -> Result<(), Refusal> {
    match command {
        Command::Transact(transact) => transact.check(),
        Command::Call(call) => call.check(),
        Command::SetTimer(timer) => timer.check(),
        _ => Ok(()),
    }
}

/// Checks and compiles an upload on all replicas before it is proposed. Returns a refusal if the
/// parts of an upload are not complete.
async fn check_upload(
    node: &LocalNode,
    replica: &Replica,
    caller: Caller,
    command: &Command,
) -> Result<Option<Refusal>, ErrorReply> {
    match command {
        Command::Upload(Upload { bytes, .. }) => {
            if bytes.len() > COMPONENT_BYTES_MAX {
                let reason =
                    format!("a component of {} bytes requires a multipart upload", bytes.len());
                return Err(ErrorReply::Invalid { reason });
            }
            let source = ComponentSource::Bytes(bytes.clone());
            Box::pin(compile_everywhere(node, replica, bytes.clone(), source)).await?;
            Ok(None)
        }
        Command::FinishUpload { component, .. } => {
            let complete = Box::pin(check_staged(node, replica, caller, *component)).await?;
            Ok((!complete).then_some(Refusal::UploadIncomplete))
        }
        _ => Ok(None),
    }
}

fn call_of(entry: &Entry) -> Option<&Call> {
    if let Command::Call(call) = &entry.command { Some(call) } else { None }
}

impl Schedule {
    /// Decides which calls stay in a batch. The batch must not exceed the capacity of the log, and
    /// if it has to queue, only short calls stay.
    fn new(
        scheduler: &Arc<Scheduler>,
        owner: Owner,
        executor: Executor,
        writes: &[Request],
    ) -> Self {
        let mut previous: Option<(&Call, Estimate)> = None;
        let mut work = Duration::ZERO;
        let calls = writes.iter().filter_map(Request::call).map(|call| {
            let same = previous.filter(|(it, _)| is_same_function(it, call));
            let estimate = same.map_or_else(|| scheduler.estimate(owner, call), |it| it.1);
            previous = Some((call, estimate));
            (writes.len() == 1 || work + estimate.cost < LOG_WORK).then(|| {
                work += estimate.cost;
                estimate
            })
        });
        let mut calls: Vec<_> = calls.collect();
        let kept: Vec<_> = calls.iter().flatten().copied().collect();
        let mut permit = None;
        if writes.len() > 1 && !kept.is_empty() {
            permit = scheduler.try_admit(owner, executor, &kept);
            for call in &mut calls {
                call.take_if(|it| permit.is_none() && it.cost > BATCHED_CALL_MAX);
            }
        }
        Schedule { calls, permit }
    }
}

fn is_same_function(one: &Call, other: &Call) -> bool {
    one.function == other.function && one.component == other.component
}
