//! Commits the queued cross-shard transactions of a coordinator in groups.
//!
//! ```text
//! take a group -> reserve its keys -> sequence the members -> prepare, decide -> next group
//!                 if contended        a call runs again only if its reads have changed
//! ```
//!
//! A call's first run predicts its keys, as in Chardonnay (Eldeeb et al., OSDI 2023). Guarantees
//! that the oldest transaction commits: it leads its group, keeps its priority, and after repeated
//! conflicts extends the reservation until that covers everything it uses. No function is suspended
//! while its group waits for a lock. Out of scope: retries and outcomes (`requests.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::encode;
use aspen_core::cross_shard::{Coordinator, CoordinatorReply, Group, GroupView, ReadCache, Run};
use aspen_core::entry::Outcome;
use aspen_core::function::CallEnd;
use aspen_core::ids::{Owner, ShardId, Timestamp, TxnId};
use aspen_core::limits::TXN_BYTES_MAX;
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::two_phase::{LockSet, Reserve};
use aspen_protocol::ErrorReply;
use futures::future::join_all;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout};

use crate::cross_shard::drive;
use crate::functions::{FunctionRunner, ReadState, Revisions, ShardReads, cost_of, with_shards};
use crate::group_commit::queues::{
    GroupQueues, Locking, Pending, QueueId, RanCall, Verdict, VerdictSender,
};
use crate::limits::{LOG_WORK, OPERATION_ROUND_TRIPS, PREPARE_WAIT};
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replica::Replica;
use crate::replication::{local_leader, send_to_leader};

/// Maximum number of times that an attempt reserves keys. Each round fixes at least one more of a
/// function's dependent reads.
const RESERVE_ROUNDS_MAX: usize = 16;

/// How long a group waits at least for the decision on its predecessor. It waits longer if the last
/// group was slow for another reason than the network.
const GROUP_WAIT: Duration = Duration::from_millis(10);

/// Like [`GROUP_WAIT`], under contention and on overloaded nodes. The groups would run one after
/// another anyway, and fewer, larger ones finish sooner.
const CONTENDED_GROUP_WAIT: Duration = Duration::from_millis(250);

/// Maximum number of undecided groups in one coordinator's queue for one principal.
const GROUPS_IN_FLIGHT_MAX: usize = 8;

/// Maximum number of runs of a call in one attempt. It runs again if it has read the time, and then
/// a record that may be newer.
const CALL_TIME_RUNS_MAX: usize = 8;

/// The cross-shard transactions that this node coordinates.
pub struct GroupCommit {
    pub runner: Arc<FunctionRunner>,
    pub(super) queues: GroupQueues,
}

impl GroupCommit {
    pub fn new(runner: Arc<FunctionRunner>) -> Self {
        Self { runner, queues: GroupQueues::default() }
    }
}

/// One attempt to commit a group.
struct Attempt<'a> {
    runner: &'a FunctionRunner,
    replica: &'a Replica,
    router: ShardRouter,
    txn: TxnId,
    owner: Owner,
    locking: Locking,
    /// The place of its reservations in the queues for locks. Older ones go first.
    priority: Timestamp,
    reserved: BTreeMap<ShardId, LockSet>,
    /// The longest that a reservation waited for another attempt, if any did.
    waited: Option<Duration>,
}

/// The result of an attempt.
#[derive(Default)]
struct Attempted {
    /// Each transaction with its verdict. Empty after a local failure.
    verdicts: Vec<(Pending, Verdict)>,
    /// The time that the group queued for other attempts.
    waited: Duration,
}

/// Whether a transaction may join a group.
enum Readiness {
    Ready,
    Excluded(CoordinatorReply),
}

/// Adds transactions to a group, one after another.
struct Sequencer {
    group: Group,
    cache: ReadCache,
    /// The time that functions are given.
    time: Timestamp,
    unresponsive: BTreeSet<ShardId>,
    /// The time spent on running functions again.
    micros: u128,
    /// For each transaction, its verdict if it is not in the group.
    excluded: Vec<Option<Verdict>>,
}

/// Makes one attempt to commit a transaction, and returns it with the verdict.
pub async fn submit(
    groups: &Arc<GroupCommit>,
    id: QueueId,
    pending: Pending,
) -> Result<(Pending, Verdict), ErrorReply> {
    let (sender, verdict) = oneshot::channel();
    if pending.reservation.is_some() {
        // The groups in the queue may be waiting for this transaction's reservation.
        aspen_store::spawn(commit_alone(groups.clone(), id, pending, sender));
    } else if groups.queues.push(id, pending, sender) {
        aspen_store::spawn(serve(groups.clone(), id));
    }
    verdict.await.map_err(|_| ErrorReply::OutcomeUnknown)
}

/// Makes one attempt to commit a transaction in a group of its own.
async fn commit_alone(
    groups: Arc<GroupCommit>,
    id: QueueId,
    pending: Pending,
    sender: VerdictSender,
) {
    let Attempted { mut verdicts, .. } =
        commit(&groups, id, vec![pending], Locking::Reserving).await;
    if let Some(verdict) = verdicts.pop() {
        // The request may have been canceled.
        let _ = sender.send(verdict);
    }
}

/// Starts each group when the previous one is decided, or is taking too long.
async fn serve(groups: Arc<GroupCommit>, id: QueueId) {
    let in_flight = Arc::new(Semaphore::new(GROUPS_IN_FLIGHT_MAX));
    let turns = groups.queues.turns(id.owner);
    let mut has_queued = false;
    loop {
        let permit = in_flight.clone().acquire_owned().await;
        // Groups that would queue behind each other wait here instead, where they can still grow.
        let _turn = if has_queued { Some(turns.acquire().await) } else { None };
        // Let the rest of a batch and the previous group's retries arrive.
        tokio::task::yield_now().await;
        let Some((group, locking)) = groups.queues.pop(id) else { return };

        // The group has a task of its own, so that the next one can start before it is decided.
        let (members, senders): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let (report_wait, waited) = oneshot::channel();
        let shared = groups.clone();
        aspen_store::spawn(async move {
            let locking =
                if is_injected(Bug::NeverReserve) { Locking::Optimistic } else { locking };
            let Attempted { verdicts, waited } = commit(&shared, id, members, locking).await;
            // A request may have been canceled, and the next group may have started.
            for (verdict, sender) in verdicts.into_iter().zip(senders) {
                let _ = sender.send(verdict);
            }
            let _ = report_wait.send(waited);
            drop(permit);
        });

        has_queued = match timeout(group_wait(&groups, id, locking), waited).await {
            Ok(waited) => waited.is_ok_and(|waited| waited > GROUP_WAIT),
            // A group that is this slow is presumably waiting for its reservations, if it has any.
            Err(_) => locking == Locking::Reserving,
        };
    }
}

/// Returns how long the next group waits for one that has just started. Groups overlap to hide the
/// network's delay. On busy nodes they would only add entries to the queues that delay them.
fn group_wait(groups: &GroupCommit, id: QueueId, locking: Locking) -> Duration {
    let network = groups.runner.node.timing().allow(Duration::ZERO, OPERATION_ROUND_TRIPS);
    match locking {
        Locking::Reserving => CONTENDED_GROUP_WAIT + network,
        Locking::Optimistic => {
            let queued = groups.queues.last_duration(id).saturating_sub(network);
            (2 * queued).clamp(GROUP_WAIT, CONTENDED_GROUP_WAIT)
        }
    }
}

/// Makes one attempt to commit a group.
async fn commit(
    groups: &GroupCommit,
    id: QueueId,
    members: Vec<Pending>,
    locking: Locking,
) -> Attempted {
    let QueueId { shard, owner, layout } = id;
    let runner = &*groups.runner;
    let replica = match local_leader(&runner.node, shard) {
        Ok(replica) => replica,
        Err(error) => return Attempted::rejected(members, &Err(error)),
    };
    let header = replica.reader.header();
    if header.is_sealed() {
        return Attempted::rejected(members, &Ok(refused(Refusal::Sealed)));
    }
    let current = header.router.layout();
    if current != layout {
        return Attempted::rejected(members, &Ok(refused(Refusal::WrongLayout { current })));
    }

    let txn = TxnId { started: replica.now(), coordinator: shard, nonce: rand::random() };
    let guard = runner.attempts.begin(txn).await;
    let started = Instant::now();
    // A retry queues behind the groups that are already running, unless it keeps conflicting.
    let priority = match (members[0].reservation, members[0].priority) {
        (Some(reservation), _) => reservation.holder_priority(),
        (None, Some(priority)) if members[0].conflicts > 2 => priority,
        _ => txn.started,
    };
    let mut attempt = Attempt {
        runner,
        replica: &replica,
        router: header.router,
        txn,
        owner,
        locking,
        priority,
        reserved: BTreeMap::new(),
        waited: None,
    };
    let Ok((members, mut sequencer)) = attempt.sequence(members).await else {
        return Attempted::default();
    };
    sequencer.mark_duplicates(&members);

    let mut coordinator = Coordinator::new(txn, owner, sequencer.group);
    if locking == Locking::Reserving {
        coordinator.reserved(priority, attempt.reserved.keys().copied());
    }
    let mut replies = drive(runner.node.clone(), guard, layout, coordinator).await.into_iter();

    // Only the transactions that joined the group have replies.
    let mut was_contended = attempt.waited.is_some() || sequencer.micros > 0;
    let mut verdicts = Vec::with_capacity(members.len());
    for (mut pending, excluded) in members.into_iter().zip(sequencer.excluded) {
        let verdict = match excluded {
            Some(verdict) => verdict,
            None => Ok(replies.next().unwrap_or(CoordinatorReply::Unknown)),
        };
        was_contended |= is_conflict(&verdict);
        attempt.account(&mut pending, &verdict);
        verdicts.push((pending, verdict));
    }
    groups.queues.record(id, was_contended, started.elapsed());
    Attempted { verdicts, waited: attempt.waited.unwrap_or_default() }
}

impl Attempted {
    /// Gives all transactions the same verdict, without an attempt.
    fn rejected(members: Vec<Pending>, verdict: &Verdict) -> Self {
        let verdicts = members.into_iter().map(|pending| (pending, verdict.clone())).collect();
        Self { verdicts, waited: Duration::ZERO }
    }
}

impl Attempt<'_> {
    /// Reserves the keys of the transactions, unless locking is optimistic, and forms their group.
    async fn sequence(
        &mut self,
        mut members: Vec<Pending>,
    ) -> Result<(Vec<Pending>, Sequencer), ErrorReply> {
        let FunctionRunner { node, group_threads, .. } = self.runner;
        if self.locking == Locking::Reserving {
            for pending in &members {
                self.extend(pending);
            }
        }

        let mut round = 1;
        loop {
            let (mut sequencer, revisions) = self.reserve().await;
            if !self.must_check_runs(&members) {
                for pending in &members {
                    let excluded = sequencer.push(pending);
                    sequencer.excluded.push(excluded.map(Ok));
                }
                return Ok((members, sequencer));
            }

            let mut calls = members.iter().filter_map(|pending| pending.ran.as_deref());
            let is_large =
                calls.any(|ran| node.functions().may_be_large(&ran.call.resolved.component));
            let thread = (group_threads.slot(self.owner, is_large), None);
            let state = ReadState::AtLeast(revisions);
            let sequenced = with_shards(self.runner, self.replica, thread, state, move |reads| {
                sequencer.add_all(reads, &mut members);
                (members, sequencer)
            });
            (members, sequencer) = sequenced.await?;

            // A new run may use keys that are not reserved. The oldest transaction reserves those
            // too and starts over, so that it cannot lose to other transactions forever.
            let is_starving = self.locking == Locking::Reserving
                && members[0].conflicts > 1
                && sequencer.unresponsive.is_empty();
            if !is_starving || round == RESERVE_ROUNDS_MAX || !self.extend(&members[0]) {
                return Ok((members, sequencer));
            }
            round += 1;
        }
    }

    /// Returns true if the reads of the calls must be repeated, to find the runs that are stale.
    fn must_check_runs(&self, members: &[Pending]) -> bool {
        if members.iter().all(|pending| pending.ran.is_none()) {
            return false;
        }
        if self.locking == Locking::Reserving {
            return true;
        }
        // Reading again would cost a round trip, only to find what the prepare finds anyway.
        let mut shards = members.iter().flat_map(|pending| pending.member.split.shards());
        let is_remote = shards.any(|shard| self.runner.node.replica(shard).is_none());
        !(is_remote && are_independent(members))
    }

    /// Adds the locks of a transaction to the reservation. Returns true if that has grown and still
    /// fits in log entries.
    fn extend(&mut self, pending: &Pending) -> bool {
        let mut has_grown = false;
        for (shard, locks) in pending.member.split.locks() {
            has_grown |= self.reserved.entry(shard).or_default().merge(locks);
        }
        has_grown
            && pending.conflicts > 1
            && self.reserved.values().all(|locks| locks.bytes() <= TXN_BYTES_MAX)
    }

    /// Records in a transaction what its next attempt needs to know, and charges for its reruns.
    fn account(&self, pending: &mut Pending, verdict: &Verdict) {
        if is_conflict(verdict) {
            pending.conflicts += 1;
            if self.locking == Locking::Reserving {
                pending.priority.get_or_insert(self.priority);
            }
        }
        if let Some(ran) = &pending.ran
            && !pending.uncharged.is_zero()
        {
            let took = take(&mut pending.uncharged);
            self.runner.scheduler.charge_rerun(self.owner, &ran.call.call, took);
        }
        pending.was_aborted = matches!(verdict, Ok(CoordinatorReply::Aborted));
        pending.contention.lock_waits += u64::from(self.waited.is_some());
    }

    /// Waits for the reservations. Returns an empty group that has the reserved records, and the
    /// revisions at which they were read.
    async fn reserve(&mut self) -> (Sequencer, Revisions) {
        let Self { runner, txn, owner, priority, .. } = *self;
        let started = Instant::now();
        let replies = join_all(self.reserved.iter().map(|(shard, locks)| {
            let reserve = Reserve { txn, owner, priority, locks: locks.clone() };
            send_to_leader(&runner.node, *shard, LeaderRequest::Reserve(reserve), PREPARE_WAIT)
        }));
        let replies = replies.await;

        let mut cache = ReadCache::new(self.router);
        let mut time = self.replica.now();
        let mut revisions = Revisions::new();
        let mut unresponsive = BTreeSet::new();
        for (&shard, reply) in self.reserved.keys().zip(replies) {
            if let Some(LeaderReply::Reserved(fetched, has_waited)) = reply {
                if has_waited {
                    self.waited = self.waited.max(Some(started.elapsed()));
                }
                let (revision, entry_time) = fetched.at;
                time = time.max(entry_time);
                revisions.insert(shard, revision);
                cache.insert(shard, fetched);
            } else {
                unresponsive.insert(shard);
            }
        }
        let group = Group::default();
        (Sequencer { group, cache, time, unresponsive, micros: 0, excluded: vec![] }, revisions)
    }
}

impl Sequencer {
    /// Adds the transactions in order, running each call again if its last run is stale.
    fn add_all(&mut self, reads: &ShardReads<'_>, members: &mut [Pending]) {
        let mut keys = vec![];
        for pending in members.iter() {
            if let Some(ran) = &pending.ran
                && self.unresponsive_shard(pending).is_none()
            {
                self.time = self.time.max(ran.run.time);
                keys.extend(ran.run.footprint.keys.keys());
            }
        }
        // After a failure, each call that lacks a record gets the error.
        let _ = self.cache.prefetch(reads, keys);

        for pending in members {
            let verdict = match self.refresh(reads, pending) {
                Ok(Readiness::Ready) => self.push(pending).map(Ok),
                Ok(Readiness::Excluded(reply)) => Some(Ok(reply)),
                Err(error) => Some(Err(error)),
            };
            self.excluded.push(verdict);
        }
    }

    /// Adds a transaction to the group, or returns the reason why it cannot be a member.
    fn push(&mut self, pending: &Pending) -> Option<CoordinatorReply> {
        if let Some(shard) = self.unresponsive_shard(pending) {
            return Some(CoordinatorReply::Unresponsive(shard));
        }
        match self.group.push(pending.member.clone()) {
            Some(_) => None,
            None => Some(CoordinatorReply::Retry),
        }
    }

    /// Runs a call again unless its last run is valid at the end of the group.
    fn refresh(
        &mut self,
        reads: &ShardReads<'_>,
        pending: &mut Pending,
    ) -> Result<Readiness, ErrorReply> {
        if let Some(shard) = self.unresponsive_shard(pending) {
            return Ok(Readiness::Excluded(CoordinatorReply::Unresponsive(shard)));
        }
        let Some(RanCall { call, run }) = pending.ran.as_deref_mut() else {
            return Ok(Readiness::Ready);
        };
        let view = GroupView::new(reads, &mut self.cache, &self.group);
        let mut current = view.reread(&run.footprint).map_err(|error| reads.explain(error))?;
        if run.is_valid(&current) {
            return Ok(Readiness::Ready);
        }

        for (key, revision) in &run.footprint.keys {
            if current.keys.get(key) != Some(revision) || self.group.has_written(key) {
                pending.contention.count_key(key, 1);
                // The stale record may be a table descriptor from the node's cache.
                reads.descriptors.remove(key);
            }
        }

        // The group holds its reservations meanwhile, so its time for reruns is limited.
        let is_late = self.micros > 2 * LOG_WORK.as_micros();
        for _ in 0..CALL_TIME_RUNS_MAX {
            // The writes of earlier members have no revisions yet.
            if is_late || (run.result.observed.revisions && !current.after.is_empty()) {
                break;
            }
            self.time = self.time.max(current.newest);
            pending.discarded_fuel += run.result.fuel.get();
            let view = GroupView::new(reads, &mut self.cache, &self.group);
            *run = reads.run(call, view, self.time)?;

            let took = cost_of(call, run);
            self.micros += took.as_micros() + 1;
            pending.uncharged += took;
            pending.contention.retries += 1;

            if let CallEnd::Refused(Refusal::WrongPath { fuel }) = run.result.end {
                return Ok(Readiness::Excluded(refused(Refusal::WrongPath { fuel })));
            }
            match call.member(run) {
                Ok(member) => pending.member = member,
                Err(refusal) => return Ok(Readiness::Excluded(refused(refusal))),
            }
            if !run.is_early() && !saw_unassigned_revision(run) {
                return Ok(Readiness::Ready);
            }
            current = run.footprint.clone();
        }
        Ok(Readiness::Excluded(CoordinatorReply::Retry))
    }

    /// Marks the transactions that were excluded because the group has another attempt of the same
    /// request.
    fn mark_duplicates(&mut self, members: &[Pending]) {
        for (pending, verdict) in members.iter().zip(&mut self.excluded) {
            if let Some(Ok(reply @ CoordinatorReply::Retry)) = verdict
                && self.group.has_request(&pending.member.requester)
            {
                *reply = CoordinatorReply::Duplicate;
            }
        }
    }

    fn unresponsive_shard(&self, pending: &Pending) -> Option<ShardId> {
        pending.member.split.shards().find(|shard| self.unresponsive.contains(shard))
    }
}

/// True if no run has to be repeated for its time, or to see the writes of an earlier member.
fn are_independent(members: &[Pending]) -> bool {
    let mut earlier = LockSet::default();
    for pending in members {
        if let Some(RanCall { run, .. }) = pending.ran.as_deref()
            && !run.is_valid(&run.footprint)
        {
            return false;
        }
        let parts = Vec::from_iter(pending.member.split.locks().map(|(_, locks)| locks));
        let overlaps = parts.iter().any(|locks| earlier.conflict(locks).is_some());
        if overlaps && !is_injected(Bug::OverlappingRuns) {
            return false;
        }
        for locks in parts {
            earlier.writes.extend(locks.writes);
        }
    }
    true
}

/// True if a run used revisions, and read a write of an earlier member, which has none yet.
fn saw_unassigned_revision(run: &Run) -> bool {
    run.result.observed.revisions && !run.footprint.after.is_empty()
}

/// True if a transaction lost to another one.
fn is_conflict(verdict: &Verdict) -> bool {
    matches!(verdict, Ok(CoordinatorReply::Locked(..) | CoordinatorReply::Stale))
}

fn refused(refusal: Refusal) -> CoordinatorReply {
    CoordinatorReply::Outcome(encode(&Outcome::Refused(refusal)))
}
