//! Validates and proposes client writes, retrying while a cross-shard transaction blocks them.
//!
//! ```text
//! schedule the calls -> check each command -> propose the batch -> outcomes
//!                                               ^------------------' locked or preempted
//! ```
//!
//! Guarantees that only the leader proposes, and that entries respect the size limit. Out of scope:
//! cross-shard transactions (`group_commit`) and changes of the catalog (`catalog`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::entry::{Command, Entry, EntryBatch, Outcome, Senders};
use aspen_core::function::Call;
use aspen_core::ids::{Owner, RequestId, ShardId, Timestamp, TxnId};
use aspen_core::limits::ENTRY_BYTES_MAX;
use aspen_core::refusal::Refusal;
use aspen_protocol::{ErrorReply, Request};
use bytes::Bytes;
use tokio::time::Instant;

use crate::access::{Sender, budgets};
use crate::cross_shard::Waiter;
use crate::functions::{Estimate, Executor, FunctionRunner, Permit, Scheduler};
use crate::if_blocked::IfBlocked;
use crate::limits::{BATCH_LOCK_WAIT, BATCHED_CALL_MAX, LOCKED_WAIT, LOG_WORK};
use crate::monitoring::{Waits, add_elapsed};
use crate::replica::Replica;
use crate::replication::{local_leader, shed_large_write};

/// Proposes a client's commands together and returns the result of each command.
///
/// A write that was sent on its own waits for locks, and is repeated if it is preempted. A write
/// that is part of a batch waits only briefly, and is otherwise deferred.
pub async fn write(
    runner: &FunctionRunner,
    from: &Sender<'_>,
    shard: ShardId,
    requests: Vec<Request>,
    if_blocked: IfBlocked,
    waits: &mut Waits,
) -> Result<Vec<WriteResult>, ErrorReply> {
    let mut since = Instant::now();
    // This check only avoids needless validation and compilation. Raft decides who may propose.
    let replica = local_leader(&runner.node, shard)?;
    let Schedule { admissions, permit } =
        Schedule::new(&runner.scheduler, from.owner(), Executor::Log(shard), &requests);
    let mut proposal = Proposal {
        runner,
        from,
        replica: &replica,
        if_blocked,
        permit,
        stamp: None,
        // A write that gets no other result is deferred, and the client resends it alone.
        results: vec![Err(ErrorReply::Deferred); requests.len()],
    };

    let mut writes = Vec::with_capacity(requests.len());
    for (position, request) in requests.into_iter().enumerate() {
        let Request::Write { request: id, command, .. } = request else {
            return Err(ErrorReply::Malformed { reason: "expected only writes".into() });
        };
        let estimate = match admissions[position] {
            Admission::NotACall => None,
            Admission::Admitted(estimate) => Some(estimate),
            Admission::Deferred => continue,
        };
        match check(from, &replica, id, &command) {
            Ok(None) => {
                let entry = proposal.entry(id, command);
                writes.push(Write { position, entry, estimate, lock_waits: 0 });
            }
            Ok(Some(refusal)) => {
                proposal.results[position] = Ok(encode(&Outcome::Refused(refusal)));
            }
            Err(error) => proposal.results[position] = Err(error),
        }
    }
    add_elapsed(&mut waits.checks, &mut since);

    proposal.propose(&mut writes, waits).await;
    proposal.record_latencies(&writes, since.elapsed());
    Ok(proposal.results)
}

/// An encoded outcome, or an error.
type WriteResult = Result<Bytes, ErrorReply>;

/// The scheduler's treatment of a batch.
struct Schedule {
    /// One for each request.
    admissions: Vec<Admission>,
    /// The permit for the admitted calls, if they do not need to queue.
    permit: Option<Permit>,
}

/// The scheduler's treatment of one request.
#[derive(Clone, Copy)]
enum Admission {
    /// Only calls are scheduled.
    NotACall,
    Admitted(Estimate),
    /// The call would delay the rest of its batch for too long.
    Deferred,
}

/// A command that has passed the checks.
struct Write {
    /// The position of its request in the batch.
    position: usize,
    entry: Entry,
    /// Set for a call.
    estimate: Option<Estimate>,
    lock_waits: u64,
}

/// A batch on its way into the log.
struct Proposal<'a> {
    runner: &'a FunctionRunner,
    from: &'a Sender<'a>,
    replica: &'a Replica,
    if_blocked: IfBlocked,
    /// The scheduler's permit for the first round, if it was granted without queuing.
    permit: Option<Permit>,
    /// The timestamp of the first round. A retry keeps it, because it is the priority of the writes
    /// over reservations.
    stamp: Option<Timestamp>,
    /// One for each request.
    results: Vec<WriteResult>,
}

impl Proposal<'_> {
    /// Creates the entry for a command. Each round sets its timestamp and its quantum.
    fn entry(&self, request: Option<RequestId>, command: Command) -> Entry {
        let Self { runner, from, replica, .. } = *self;
        let seed = match (&command, request) {
            (Command::Call(call), Some(id)) => runner.seeds.of_call(replica.id, id, call),
            // Only functions use the seed, and 0 has the shortest encoding.
            (Command::Transact(_), _) => 0,
            _ => rand::random(),
        };
        Entry {
            stamp: Timestamp::default(),
            seed,
            caller: from.caller(),
            tenant: from.tenant(&command),
            request,
            command: shed_large_write(replica, command),
            claim: from.claim.as_deref().cloned().map(Box::new),
            layout: from.layout,
            quantum: None,
        }
    }

    /// Proposes writes, and then those that were blocked or preempted, until each has a result.
    async fn propose(&mut self, writes: &mut [Write], waits: &mut Waits) {
        let mut open: Vec<&mut Write> = writes.iter_mut().collect();
        // One waiter serves all rounds, so that they share a time limit and a place in the queue.
        let mut waiter = None;
        while !open.is_empty() {
            if is_injected(Bug::OvertakeWaiters) {
                self.stamp = None;
            }
            let outcomes = match self.round(&mut open, waits).await {
                Ok(outcomes) => outcomes,
                Err(error) => return self.fail(&open, &error),
            };
            let Some(blocker) = self.take_outcomes(&mut open, outcomes).await else {
                // Any remaining call was preempted, and has no lock to wait for.
                continue;
            };

            let mut since = Instant::now();
            let limit = match self.if_blocked {
                IfBlocked::Wait => LOCKED_WAIT,
                IfBlocked::Defer => BATCH_LOCK_WAIT,
            };
            let stamp = self.stamp.expect("a round that has outcomes has set the timestamp");
            let waiter = waiter.get_or_insert_with(|| {
                Waiter::for_write(&self.runner.node, self.replica, stamp, limit)
            });
            let waited = waiter.wait(blocker).await;
            add_elapsed(&mut waits.locks, &mut since);
            if let Err(error) = waited {
                if self.if_blocked == IfBlocked::Wait {
                    self.fail(&open, &error);
                }
                return;
            }
        }
    }

    /// Proposes writes once, giving each call the quantum for its estimate.
    async fn round(
        &mut self,
        writes: &mut [&mut Write],
        waits: &mut Waits,
    ) -> Result<Vec<Bytes>, ErrorReply> {
        let Self { runner, from, replica, .. } = *self;
        let mut since = Instant::now();
        let mut estimates: Vec<_> = writes.iter().filter_map(|write| write.estimate).collect();
        let mut permit = self.permit.take();
        if permit.is_none() && !estimates.is_empty() {
            let executor = Executor::Log(replica.id);
            let admitted = runner.scheduler.admit(from.owner(), executor, &estimates).await;
            add_elapsed(&mut waits.queue_wait, &mut since);
            // The permit may cover other estimates than those for which it was requested.
            permit.insert(admitted?).revise(&mut estimates);
        }

        let stamp = *self.stamp.get_or_insert_with(|| replica.now());
        let mut batch = EntryBatch::default();
        let mut estimates = estimates.into_iter();
        for write in writes {
            if write.estimate.is_some() {
                write.estimate = estimates.next();
            }
            write.entry.quantum = write.estimate.and_then(|estimate| estimate.quantum());
            write.entry.stamp = stamp;
            batch.push(&write.entry);
        }
        // Only a write that was sent on its own can be this large.
        if batch.bytes() > ENTRY_BYTES_MAX {
            let reason =
                format!("entry is {} bytes; the limit is {ENTRY_BYTES_MAX}", batch.bytes());
            return Err(ErrorReply::Invalid { reason });
        }

        let permit = permit.map(|permit| Box::new(permit) as _);
        let proposed = replica.propose_batched(&batch, permit).await;
        add_elapsed(&mut waits.log, &mut since);
        Ok(proposed?)
    }

    /// Records the final outcomes of a round, and leaves in `open` the writes that need another
    /// round. Returns the youngest cross-shard transaction that blocked one of them.
    async fn take_outcomes(
        &mut self,
        open: &mut Vec<&mut Write>,
        outcomes: Vec<Bytes>,
    ) -> Option<TxnId> {
        let mut blocker = None;
        let mut outcomes = outcomes.into_iter();
        for write in std::mem::take(open) {
            let Some(outcome) = outcomes.next() else {
                self.results[write.position] = Err(ErrorReply::OutcomeUnknown);
                continue;
            };
            match Outcome::refusal_of(&outcome) {
                Some(Refusal::Locked { by }) => {
                    write.lock_waits += 1;
                    blocker = blocker.max(Some(by));
                    open.push(write);
                }
                Some(Refusal::Preempted) => {
                    Box::pin(self.charge_preempted(&write.entry)).await;
                    // A higher estimate gives the next run a larger quantum.
                    write.estimate = write.estimate.map(|estimate| estimate.raised());
                    if self.if_blocked == IfBlocked::Wait {
                        open.push(write);
                    }
                }
                _ => self.results[write.position] = Ok(outcome),
            }
        }
        blocker
    }

    /// Charges for the quantum that a preempted call used up, which no response reports.
    async fn charge_preempted(&self, entry: &Entry) {
        let Self { runner, from, replica, .. } = *self;
        if let Some(call) = call_of(entry)
            && let Some(fuel) = entry.quantum
        {
            budgets::charge_run(&runner.access, from.caller(), replica.id, call, fuel).await;
        }
    }

    fn fail(&mut self, writes: &[&mut Write], error: &ErrorReply) {
        for write in writes {
            self.results[write.position] = Err(error.clone());
        }
    }

    /// Adds the calls to their functions' statistics, once for each run of calls to one function.
    fn record_latencies(&self, writes: &[Write], latency: Duration) {
        let Self { runner, from, replica, .. } = *self;
        let mut calls = vec![];
        for write in writes {
            if let Some(call) = call_of(&write.entry) {
                calls.push((call, write.lock_waits));
            }
        }
        for run in calls.chunk_by(|(one, _), (other, _)| is_same_function(one, other)) {
            let (call, _) = run[0];
            let lock_waits = run.iter().map(|(_, lock_waits)| lock_waits).sum();
            let owner = from.owner();
            runner.scheduler.record_latency(replica, owner, call, run.len(), latency, lock_waits);
        }
    }
}

/// Returns a refusal or an error if the write must not be proposed.
fn check(
    from: &Sender<'_>,
    replica: &Replica,
    request: Option<RequestId>,
    command: &Command,
) -> Result<Option<Refusal>, ErrorReply> {
    let may_send = match command.senders() {
        Senders::Clients => true,
        Senders::Nodes => from.client.is_none(),
        Senders::None => false,
    };
    if !may_send {
        return Err(ErrorReply::Invalid { reason: format!("a client cannot request: {command}") });
    }
    if request.is_none() && *command != Command::OpenSession {
        let reason = "a write requires a request id from an open session".into();
        return Err(ErrorReply::Invalid { reason });
    }
    match command {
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
        requests: &[Request],
    ) -> Self {
        let is_alone = requests.len() == 1;
        let mut admissions = Vec::with_capacity(requests.len());
        let mut admitted = vec![];
        let mut work = Duration::ZERO;
        let mut previous: Option<(&Call, Estimate)> = None;
        for request in requests {
            let Request::Write { command: Command::Call(call), .. } = request else {
                admissions.push(Admission::NotACall);
                continue;
            };
            let estimate = match previous {
                // A batch usually repeats one function, so this saves most of the lookups.
                Some((other, estimate)) if is_same_function(other, call) => estimate,
                _ => scheduler.estimate(owner, call),
            };
            previous = Some((call, estimate));
            if is_alone || work + estimate.cost < LOG_WORK {
                work += estimate.cost;
                admitted.push(estimate);
                admissions.push(Admission::Admitted(estimate));
            } else {
                admissions.push(Admission::Deferred);
            }
        }
        if is_alone || admitted.is_empty() {
            return Schedule { admissions, permit: None };
        }

        let permit = scheduler.try_admit(owner, executor, &admitted);
        if permit.is_none() {
            // The batch has to queue, and its short calls must not wait as long as a long one.
            for admission in &mut admissions {
                if let Admission::Admitted(estimate) = admission
                    && estimate.cost > BATCHED_CALL_MAX
                {
                    *admission = Admission::Deferred;
                }
            }
        }
        Schedule { admissions, permit }
    }
}

fn is_same_function(one: &Call, other: &Call) -> bool {
    one.function == other.function && one.component == other.component
}
