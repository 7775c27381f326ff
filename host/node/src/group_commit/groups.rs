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
use aspen_core::cross_shard::{Coordinator, CoordinatorReply, Group, GroupView, ReadCache};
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
use crate::group_commit::queues::{GroupQueues, Pending, QueueId, Verdict};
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
    priority: Timestamp,
    reserved: BTreeMap<ShardId, LockSet>,
    waited: Option<Duration>,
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
    if groups.queues.push(id, pending, sender) {
        aspen_store::spawn(serve(groups.clone(), id));
    }
    verdict.await.map_err(|_| ErrorReply::OutcomeUnknown)
}

/// Starts each group when the previous one is decided, or is taking too long.
async fn serve(groups: Arc<GroupCommit>, id: QueueId) {
    let in_flight = Arc::new(Semaphore::new(GROUPS_IN_FLIGHT_MAX));
    let turns = groups.queues.turns(id.1);
    let mut has_queued = false;
    loop {
        let permit = in_flight.clone().acquire_owned().await;
        // Groups that would queue behind each other wait here instead, where they can still grow.
        let _turn = if has_queued { Some(turns.acquire().await) } else { None };
        // Let the rest of a batch and the previous group's retries arrive.
        tokio::task::yield_now().await;
        let Some((group, reserves)) = groups.queues.pop(id) else { return };
        let (members, senders): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let (running, ended) = oneshot::channel();
        let own = groups.clone();
        aspen_store::spawn(async move {
            let reserves = reserves && !is_injected(Bug::NeverReserve);
            let mut waited = Duration::ZERO;
            let verdicts = commit(&own, id, members, reserves, &mut waited).await;
            // A request may have been canceled, and the next group may have started.
            verdicts.into_iter().zip(senders).for_each(|(it, sender)| drop(sender.send(it)));
            let _ = running.send(waited);
            drop(permit);
        });
        let ended = timeout(group_wait(&groups, id, reserves), ended).await;
        has_queued = ended.map_or(reserves, |waited| waited.is_ok_and(|it| it > GROUP_WAIT));
    }
}

/// Returns how long the next group waits for one that has just started. Groups overlap to hide the
/// network's delay. On busy nodes they would only add entries to the queues that delay them.
fn group_wait(groups: &GroupCommit, id: QueueId, reserves: bool) -> Duration {
    let network = groups.runner.node.timing().allow(Duration::ZERO, OPERATION_ROUND_TRIPS);
    let queued = groups.queues.last_duration(id).saturating_sub(network);
    if reserves {
        CONTENDED_GROUP_WAIT + network
    } else {
        (2 * queued).clamp(GROUP_WAIT, CONTENDED_GROUP_WAIT)
    }
}

/// Returns the transactions with their verdicts, or none after a local failure. Sets `waited` to
/// the time that the group queued for other attempts.
async fn commit(
    groups: &GroupCommit,
    id @ (shard, owner, layout): QueueId,
    members: Vec<Pending>,
    reserves: bool,
    waited: &mut Duration,
) -> Vec<(Pending, Verdict)> {
    let runner = &*groups.runner;
    let replica = &*match local_leader(&runner.node, shard) {
        Ok(replica) => replica,
        Err(error) => return members.into_iter().map(|it| (it, Err(error.clone()))).collect(),
    };
    let header = replica.reader.header();
    let router = header.router;
    let current = router.layout();
    if header.is_sealed() || current != layout {
        let refusal =
            if header.is_sealed() { Refusal::Sealed } else { Refusal::WrongLayout { current } };
        return members.into_iter().map(|it| (it, Ok(refused(refusal.clone())))).collect();
    }
    let txn = TxnId { started: replica.now(), coordinator: shard, nonce: rand::random() };
    let guard = runner.attempts.begin(txn).await;
    let started = Instant::now();
    // A retry queues behind the groups that are already running, unless it keeps conflicting.
    let priority = members[0].priority.filter(|_| members[0].conflicts > 2).unwrap_or(txn.started);
    let reserved = BTreeMap::new();
    let mut attempt =
        Attempt { runner, replica, router, txn, owner, priority, reserved, waited: None };
    let Ok((members, mut sequencer)) = attempt.sequence(members, reserves).await else {
        return vec![];
    };
    *waited = attempt.waited.unwrap_or_default();
    for (pending, verdict) in members.iter().zip(&mut sequencer.excluded) {
        if let Some(Ok(reply @ CoordinatorReply::Retry)) = verdict
            && sequencer.group.has_request(&pending.member.requester)
        {
            *reply = CoordinatorReply::Duplicate;
        }
    }
    let mut coordinator = Coordinator::new(txn, owner, sequencer.group);
    if reserves {
        coordinator.reserved(priority, attempt.reserved.into_keys());
    }
    let mut replies = drive(runner.node.clone(), guard, layout, coordinator).await.into_iter();
    let mut was_contended = attempt.waited.is_some() || sequencer.micros > 0;
    let verdicts = members.into_iter().zip(sequencer.excluded).map(|(mut pending, excluded)| {
        let verdict =
            excluded.unwrap_or_else(|| Ok(replies.next().unwrap_or(CoordinatorReply::Unknown)));
        if let Ok(CoordinatorReply::Locked(..) | CoordinatorReply::Stale) = verdict {
            was_contended = true;
            pending.conflicts += 1;
            pending.priority = pending.priority.or(reserves.then_some(priority));
        }
        if let Some(call) = pending.call.as_ref().filter(|_| !pending.uncharged.is_zero()) {
            runner.scheduler.charge_rerun(owner, &call.0.call, take(&mut pending.uncharged));
        }
        pending.was_aborted = matches!(verdict, Ok(CoordinatorReply::Aborted));
        pending.contention.lock_waits += u64::from(attempt.waited.is_some());
        (pending, verdict)
    });
    let verdicts = verdicts.collect();
    groups.queues.record(id, was_contended, started.elapsed());
    verdicts
}

impl Attempt<'_> {
    /// Reserves the keys of the transactions if `reserves` is true, and forms their group.
    async fn sequence(
        &mut self,
        mut members: Vec<Pending>,
        reserves: bool,
    ) -> Result<(Vec<Pending>, Sequencer), ErrorReply> {
        let FunctionRunner { node, group_threads, .. } = self.runner;
        for pending in members.iter().filter(|_| reserves) {
            self.extend(pending);
        }
        let mut rounds = 1..RESERVE_ROUNDS_MAX;
        loop {
            let (mut sequencer, revisions) = self.reserve().await;
            let calls = || members.iter().filter_map(|pending| pending.call.as_deref());
            // Reading again would cost a round trip, only to find what the prepare finds anyway.
            let is_remote = || {
                let mut shards = members.iter().flat_map(|it| it.member.split.shards());
                shards.any(|shard| node.replica(shard).is_none())
            };
            if calls().next().is_none() || (!reserves && is_remote() && are_independent(&members)) {
                sequencer.excluded = members.iter().map(|it| sequencer.push(it).map(Ok)).collect();
                return Ok((members, sequencer));
            }
            let is_large =
                calls().any(|it| node.functions().may_be_large(&it.0.resolved.component));
            let slot = group_threads.slot(self.owner, is_large);
            let work = move |reads: &ShardReads<'_>| {
                sequencer.add_all(reads, &mut members);
                (members, sequencer)
            };
            let state = ReadState::AtLeast(revisions);
            (members, sequencer) =
                with_shards(self.runner, self.replica, (slot, None), state, work).await?;
            let is_starving =
                reserves && members[0].conflicts > 1 && sequencer.unresponsive.is_empty();
            if !(is_starving && rounds.next().is_some() && self.extend(&members[0])) {
                return Ok((members, sequencer));
            }
        }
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
            && self.reserved.values().all(|it| it.bytes() <= TXN_BYTES_MAX)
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
                self.waited = self.waited.max(has_waited.then(|| started.elapsed()));
                time = time.max(fetched.at.1);
                revisions.insert(shard, fetched.at.0);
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
    fn add_all(&mut self, reads: &ShardReads<'_>, members: &mut [Pending]) {
        let calls = members.iter().filter(|it| self.unresponsive_shard(it).is_none());
        let runs: Vec<_> = calls.filter_map(|pending| Some(&pending.call.as_ref()?.1)).collect();
        self.time = runs.iter().fold(self.time, |time, run| time.max(run.time));
        // After a failure, each call that lacks a record gets the error.
        let _ = self.cache.prefetch(reads, runs.iter().flat_map(|run| run.footprint.keys.keys()));
        for pending in members {
            let verdict =
                self.refresh(reads, pending).transpose().or_else(|| self.push(pending).map(Ok));
            self.excluded.push(verdict);
        }
    }

    /// Adds a transaction to the group, or returns the reason why it cannot be a member.
    fn push(&mut self, pending: &Pending) -> Option<CoordinatorReply> {
        self.unresponsive_shard(pending).map(CoordinatorReply::Unresponsive).or_else(|| {
            self.group.push(pending.member.clone()).is_none().then_some(CoordinatorReply::Retry)
        })
    }

    /// Runs a call again unless its last run is valid at the end of the group.
    fn refresh(
        &mut self,
        reads: &ShardReads<'_>,
        pending: &mut Pending,
    ) -> Result<Option<CoordinatorReply>, ErrorReply> {
        let is_reachable = self.unresponsive_shard(pending).is_none();
        let Some((call, run)) = pending.call.as_deref_mut().filter(|_| is_reachable) else {
            return Ok(None);
        };
        let mut current = GroupView::new(reads, &mut self.cache, &self.group)
            .reread(&run.footprint)
            .map_err(|error| reads.explain(error))?;
        if run.is_valid(&current) {
            return Ok(None);
        }
        for (key, revision) in &run.footprint.keys {
            if current.keys.get(key) != Some(revision) || self.group.has_written(key) {
                pending.contention.count_key(key, 1);
                reads.descriptors.remove(key);
            }
        }
        let is_late = self.micros > 2 * LOG_WORK.as_micros();
        for _ in 0..CALL_TIME_RUNS_MAX {
            // The writes of earlier members have no revisions yet.
            if is_late || (run.result.observed.revisions && !current.after.is_empty()) {
                break;
            }
            self.time = self.time.max(current.newest);
            pending.discarded_fuel += run.result.fuel.get();
            *run =
                reads.run(call, GroupView::new(reads, &mut self.cache, &self.group), self.time)?;
            let took = cost_of(call, run);
            self.micros += took.as_micros() + 1;
            pending.uncharged += took;
            pending.contention.retries += 1;
            pending.member = match (&run.result.end, call.member(run)) {
                (&CallEnd::Refused(Refusal::WrongPath { fuel }), _) => {
                    return Ok(Some(refused(Refusal::WrongPath { fuel })));
                }
                (_, Err(refusal)) => return Ok(Some(refused(refusal))),
                (_, Ok(member)) => member,
            };
            if !run.is_early() && (!run.result.observed.revisions || run.footprint.after.is_empty())
            {
                return Ok(None);
            }
            current = run.footprint.clone();
        }
        Ok(Some(CoordinatorReply::Retry))
    }

    fn unresponsive_shard(&self, pending: &Pending) -> Option<ShardId> {
        pending.member.split.shards().find(|shard| self.unresponsive.contains(shard))
    }
}

/// True if no run has to be repeated for its time, or to see the writes of an earlier member.
fn are_independent(members: &[Pending]) -> bool {
    let mut earlier = LockSet::default();
    members.iter().all(|pending| {
        let locks = Vec::from_iter(pending.member.split.locks().map(|(_, locks)| locks));
        let is_disjoint = locks.iter().all(|it| earlier.conflict(it).is_none())
            || is_injected(Bug::OverlappingRuns);
        earlier.writes.extend(locks.into_iter().flat_map(|it| it.writes));
        is_disjoint && pending.call.as_deref().is_none_or(|(_, run)| run.is_valid(&run.footprint))
    })
}

fn refused(refusal: Refusal) -> CoordinatorReply {
    CoordinatorReply::Outcome(encode(&Outcome::Refused(refusal)))
}
