//! Proposes the entries that fire due timers, and lists timers.
//!
//! Guarantees that a shard has at most one batch of timers in flight per owner, so a backlog shares
//! the log with other requests and owners. Each run is authorized under the current access
//! list and charged to its author's budget. Apply ignores a run whose timer has changed, so
//! competing leaders at worst propose no-ops.

use std::collections::BTreeMap;
use std::slice;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Entry, EntryBatch, Outcome};
use aspen_core::ids::{LayoutId, Owner, Revision, ShardId, Timestamp};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Header, QueuedTimer, Timer, TimerId, TimerPage, TimerQueue, TimerState};
use aspen_core::view::{HostError, View};
use aspen_protocol::authorize::authorize_timer;
use aspen_protocol::{ErrorReply, cost, request};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

use crate::access::{self, Author, KnownClient, Meter, budgets};
use crate::cross_shard::{Waiter, locked_by, wait_for_writers};
use crate::functions::{Estimate, Executor, FunctionRunner, is_preempted};
use crate::group_commit::{GroupCommit, fire_cross_shard};
use crate::limits::{EXPIRY_CHECK_INTERVAL, EXPIRY_CHECK_SHARE, LOCKED_WAIT, RESERVE_WAIT};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, PeriodicWork, synced_leader};

/// Maximum number of timers that a leader proposes together. Other requests wait for one batch.
const TIMER_BATCH_MAX: usize = 64;

/// The size at which a batch of timers ends. Only large key scopes reach it.
const TIMER_BATCH_BYTES: usize = 64 << 10;

/// How far ahead a leader looks for the next timer, in milliseconds. Looking further would read
/// the tombstones of more canceled timers.
const TIMER_LOOKAHEAD_MS: u64 = 10_000;

/// How often a leader rereads the timer index from its start. A timer that met a lock, was retried
/// or was set in the past may wait this long.
const TIMER_REWIND_INTERVAL: Duration = Duration::from_millis(500);

/// A leader's position in a shard's timers. It only avoids reads.
#[derive(Default)]
struct Progress {
    /// The layout under which the other fields were set.
    layout: LayoutId,
    /// Each owner's position in its queue.
    queues: BTreeMap<Owner, TimerQueue>,
    /// When to discard the positions, to find timers that were locked or set in the past.
    rewind: Option<Instant>,
    /// No timer is due before this time, unless timers have changed since this revision.
    idle: Option<(Revision, Timestamp)>,
}

/// How an owner's last batch ended.
#[derive(Clone, Copy, Default)]
struct BatchEnd {
    /// The number of timers that fired or were locked.
    passed: usize,
    /// True if a timer was locked or escalated. The next batch is then unordered, because each one
    /// would stop the rest of it.
    met_lock: bool,
}

/// A timer in a batch.
struct Run {
    queued: QueuedTimer,
    timer: Timer,
    entry: Entry,
    estimate: Option<Estimate>,
    payers: Payers,
}

/// The budgets that pay for a run. While it exists, changes to the author's access wait.
#[derive(Default)]
struct Payers {
    author: Option<Arc<KnownClient>>,
    prefixes: Vec<Arc<Meter>>,
}

/// Fires the timers of the shards that this node leads, until the node is dropped.
pub async fn fire_timers(node: Weak<LocalNode>, groups: Weak<GroupCommit>) {
    let mut work = PeriodicWork::<Progress>::new(node, EXPIRY_CHECK_INTERVAL)
        .at_least_per_shard(EXPIRY_CHECK_SHARE);
    while let Some(node) = work.next_pass().await {
        work.start_with_state(
            &node,
            |replica, progress| {
                let shard = replica.id;
                shard != ShardId::SYSTEM && node.serves(shard) && !progress.is_idle(replica)
            },
            |replica, progress| fire_due(groups.clone(), replica, progress),
        );
    }
}

async fn fire_due(
    groups: Weak<GroupCommit>,
    replica: Arc<Replica>,
    mut progress: Progress,
) -> Progress {
    if !progress.is_still_idle(&replica).await {
        // After a failure, this leader or the next one tries again.
        drain(&groups, &replica, &mut progress).await;
    }
    progress
}

impl Progress {
    /// Returns true if the shard's status shows that no timer can be due.
    fn is_idle(&mut self, replica: &Replica) -> bool {
        let header = replica.reader.status().header;
        // A restore and a reshard add timers without assigning new revisions.
        if std::mem::replace(&mut self.layout, header.router.layout()) != self.layout {
            (self.idle, self.rewind) = (None, None);
        }
        if header.holds_timers() || header.is_sealed() {
            self.idle = None;
            return true;
        }
        self.idle.is_some_and(|(seen, due)| seen == header.revision && replica.now() < due)
    }

    /// Returns true if no timer can be due although the shard has changed. Costs one lookup.
    async fn is_still_idle(&mut self, replica: &Replica) -> bool {
        let Some((seen, due)) = self.idle.filter(|(_, due)| replica.now() < *due) else {
            return false;
        };
        let revision = replica.reader.status().header.revision;
        let changed = replica.reader.fetch(|view, _| TimerQueue::last_change(view)).await;
        let is_idle = changed.is_ok_and(|it| it <= Some(seen));
        if is_idle {
            self.idle = Some((revision, due));
        }
        is_idle
    }

    /// Returns the owners that have a timer due at `now`.
    fn due_owners(
        &mut self,
        view: &dyn View,
        header: &Header,
        now: Timestamp,
        instant: Instant,
    ) -> Result<Vec<Owner>, HostError> {
        if TimerQueue::last_change(view)?.is_none() {
            let idle = Some((header.revision, now.after(u64::MAX)));
            *self = Self { idle, layout: self.layout, ..Self::default() };
            return Ok(vec![]);
        }
        let is_rewound = self.rewind.is_none_or(|rewind| rewind <= instant);
        if is_rewound {
            self.queues.clear();
            self.rewind = Some(instant + TIMER_REWIND_INTERVAL);
        }
        let mut owners = vec![];
        let mut next = now.after(TIMER_LOOKAHEAD_MS);
        for owner in TimerQueue::owners(view)? {
            let queue = self.queues.entry(owner).or_insert_with(|| TimerQueue::new(owner));
            if let Some(first) = queue.peek(view, Some(next.max(now)), 1)?.pop() {
                owners.extend((first.due <= now).then_some(owner));
                next = next.min(first.due);
            }
        }
        self.idle = is_rewound.then_some((header.revision, next));
        Ok(owners)
    }
}

impl Payers {
    fn meters(&self) -> impl Iterator<Item = &Meter> {
        let own = self.author.iter().map(|author| &author.account.meter);
        own.chain(self.prefixes.iter().map(Arc::as_ref))
    }

    fn charge(&self, units: u64) {
        self.meters().for_each(|meter| meter.charge(units));
    }
}

/// Keeps a batch of each owner's timers in flight, as long as any timer fires.
async fn drain(
    groups: &Weak<GroupCommit>,
    replica: &Replica,
    progress: &mut Progress,
) -> Option<()> {
    let mut running = FuturesUnordered::new();
    // `None` while the owner has a batch in flight.
    let mut ends: BTreeMap<Owner, Option<BatchEnd>> = BTreeMap::new();
    loop {
        let groups = groups.upgrade()?;
        let is_leader = groups.runner.node.leads(replica.id) && replica.has_quorum();
        let header = replica.reader.header();
        if !is_leader || header.is_sealed() || header.holds_timers() {
            return None;
        }
        let now = replica.now();
        let instant = Instant::now();
        let mut moved = std::mem::take(progress);
        let read = replica.reader.offload(move |reader| {
            let owners =
                reader.read(|view, header| moved.due_owners(view, &header, now, instant))?;
            Ok((owners, moved))
        });
        let (owners, moved) = read.await.ok()?;
        *progress = moved;
        for owner in owners {
            let Some(last) = ends.insert(owner, None).unwrap_or(Some(BatchEnd::default())) else {
                continue;
            };
            let mut queue = progress.queues.get(&owner)?.clone();
            let groups = groups.clone();
            let rewind = progress.rewind;
            running.push(async move {
                let last = fire(&groups, replica, &mut queue, last).await?;
                Some((owner, last, queue, rewind))
            });
        }
        while let Ok(done) = timeout(EXPIRY_CHECK_INTERVAL, running.next()).await {
            let (owner, last, queue, rewind) = done??;
            if rewind == progress.rewind {
                progress.queues.insert(owner, queue);
            }
            ends.insert(owner, Some(last));
            if last.passed > 0 {
                break;
            }
        }
    }
}

/// Proposes as many of an owner's due timers as budgets and the scheduler allow.
async fn fire(
    groups: &Arc<GroupCommit>,
    replica: &Replica,
    queue: &mut TimerQueue,
    last: BatchEnd,
) -> Option<BatchEnd> {
    let runner = &*groups.runner;
    // Batches start small, so that the scheduler learns what a function costs.
    let size = (2 * last.passed).clamp(1, TIMER_BATCH_MAX);
    let now = replica.now();
    let position = queue.clone();
    let due = replica.reader.fetch(move |view, _| {
        let due = position.peek(view, Some(now), size)?.into_iter();
        due.map(|queued| Ok((queued.load(view)?, queued))).collect::<Result<Vec<_>, _>>()
    });
    let due = due.await.ok()?;
    access::ensure_current(&runner.access).await.ok()?;
    let mut entries = EntryBatch::default();
    let mut runs = vec![];
    let mut permits = vec![];
    let executor = Executor::Log(replica.id);
    let stamp = replica.now();
    let arrived = Instant::now();
    let mut previous = None;
    for ((timer, mut run), queued) in due {
        let mut payers = Payers::default();
        let mut owner = Owner::ADMIN;
        let mut estimate = None;
        run.after = previous.replace((run.key.clone(), run.revision)).filter(|_| !last.met_lock);
        run.scope = None;
        if let Some(author) = author_of(runner, &timer) {
            let call = &mut timer.call.clone();
            let principal = author.as_ref().and_then(|author| author.principal.get());
            call.scope = access::scope_of(&runner.access, principal, call);
            owner = author.as_ref().map_or(Owner::ADMIN, |author| author.owner);
            let prefixes = budgets::of_call(&runner.access, replica.id, call).await;
            payers = Payers { author, prefixes };
            if !payers.meters().all(Meter::has_units) {
                break;
            }
            // Only the first timer of a batch waits.
            let calls = slice::from_mut(estimate.insert(runner.scheduler.estimate(owner, call)));
            let permit = if runs.is_empty() {
                runner.scheduler.admit(owner, executor, calls).await.ok()
            } else {
                runner.scheduler.try_admit(owner, executor, calls)
            };
            let Some(permit) = permit else { break };
            permit.revise(calls);
            permits.push(permit);
            payers.charge(1);
            run.scope = Some(call.scope.clone());
        }
        let tenant = (!owner.is_admin()).then(|| owner.into());
        let seed = runner.seeds.of_timer(&run);
        let command = Command::FireTimer(run);
        let quantum = estimate.and_then(|it| it.quantum());
        let layout = replica.reader.router().layout();
        let entry = Entry { stamp, seed, tenant, quantum, ..replica.entry(layout, command) };
        entries.push(&entry);
        runs.push(Run { queued, timer, entry, estimate, payers });
        if entries.bytes() > TIMER_BATCH_BYTES {
            break;
        }
    }
    let mut next = BatchEnd::default();
    if runs.is_empty() {
        return Some(next);
    }
    let outcomes = replica.propose_batched(&entries, Some(Box::new(permits))).await.ok()?;
    let mut passed = vec![];
    // A batch ends at a timer that held up the rest. At most one timer is repeated, because the
    // author's access and budget are checked only for the first attempt.
    let mut is_stopped = false;
    'runs: for (mut run, mut outcome) in runs.into_iter().zip(outcomes) {
        if is_stopped {
            if is_preempted(&outcome) {
                run.payers.meters().for_each(|meter| meter.credit(1));
            }
            run.payers.charge(units(&outcome));
            continue;
        }
        is_stopped = is_preempted(&outcome) || (!last.met_lock && is_blocked(&outcome));
        while is_preempted(&outcome) {
            let Some(again) = repeat(runner, replica, &mut run).await else { continue 'runs };
            outcome = again;
        }
        queue.skip(&run.queued);
        next.passed += 1;
        next.met_lock |= is_blocked(&outcome);
        passed.push(complete(groups, replica, run, outcome, arrived));
    }
    join_all(passed).await;
    Some(next)
}

/// True if a run met a lock or needs another shard.
fn is_blocked(outcome: &[u8]) -> bool {
    matches!(Outcome::refusal_of(outcome), Some(Refusal::Locked { .. } | Refusal::WrongPath { .. }))
}

fn units(outcome: &Bytes) -> u64 {
    decode(outcome).map_or(0, |it| cost::of_outcome(&it))
}

/// Retries a run that is blocked, and charges it. If that fails, the timer remains due.
async fn complete(
    groups: &Arc<GroupCommit>,
    replica: &Replica,
    run: Run,
    mut outcome: Bytes,
    arrived: Instant,
) -> Option<()> {
    let runner = &*groups.runner;
    // The reservations of clients expire, but can follow each other without a gap. A run that gave
    // up would lose its place in the queue.
    let is_reserved = locked_by(&outcome).is_some_and(|by| by.is_held_by_client());
    let limit = if is_reserved { LOCKED_WAIT } else { RESERVE_WAIT };
    let mut waiter = Waiter::for_write(&runner.node, replica, run.entry.stamp, limit);
    let mut lock_waits = 0;
    while let Some(by) = locked_by(&outcome) {
        // The locks of a failed coordinator must not delay the owner's other timers repeatedly.
        let is_overdue = u128::from(replica.now().since(by.started)) >= RESERVE_WAIT.as_millis();
        if is_overdue && !by.is_held_by_client() {
            return None;
        }
        waiter.wait(by).await.ok()?;
        lock_waits += 1;
        outcome = Box::pin(propose(runner, replica, &run)).await?;
    }
    drop(waiter);
    run.payers.charge(units(&outcome));
    if is_blocked(&outcome) {
        let fired = Box::pin(fire_cross_shard(groups, replica, &run.entry, &run.timer)).await?;
        run.payers.charge(units(&fired));
    } else {
        let Run { entry, timer, .. } = &run;
        runner.scheduler.record_latency(
            replica,
            entry.owner(),
            &timer.call,
            1,
            arrived.elapsed(),
            lock_waits,
        );
    }
    Some(())
}

/// Proposes a preempted run again, with a larger quantum. Returns its outcome.
async fn repeat(runner: &FunctionRunner, replica: &Replica, run: &mut Run) -> Option<Bytes> {
    run.payers.charge(cost::of_fuel(Some(run.entry.quantum?)));
    run.entry.quantum = run.estimate.insert(run.estimate?.raised()).quantum();
    propose(runner, replica, run).await
}

async fn propose(runner: &FunctionRunner, replica: &Replica, run: &Run) -> Option<Bytes> {
    let executor = Executor::Log(replica.id);
    let permit =
        runner.scheduler.admit(run.entry.owner(), executor, &[run.estimate?]).await.ok()?;
    let mut entries = EntryBatch::default();
    entries.push(&run.entry);
    replica.propose_batched(&entries, Some(Box::new(permit))).await.ok()?.pop()
}

/// Returns a timer's author, if still authorized. Returns `Some(None)` if the author is not a
/// principal, because it used a member's ticket or the cluster has no access list.
fn author_of(runner: &FunctionRunner, timer: &Timer) -> Option<Option<Arc<KnownClient>>> {
    if is_injected(Bug::OrphanTimer) {
        return Some(None);
    }
    let principal = timer.call.scope.principal.as_ref().map(|principal| &principal.name);
    match access::author(&runner.access, principal, timer.caller) {
        Author::Unrestricted => Some(None),
        Author::Principal(client) if authorize_timer(&client.grant, timer).is_ok() => {
            Some(Some(client))
        }
        Author::Principal(_) | Author::Revoked => None,
    }
}

/// Returns a page of a shard's timers.
pub async fn list(node: &LocalNode, request: request::Timers) -> Result<TimerPage, ErrorReply> {
    let replica = synced_leader(node, request.shard).await?;
    // A cross-shard call is acknowledged before its participants have applied it.
    let range = TimerId::range(request.filter.component.as_ref());
    wait_for_writers(node, &replica, &range).await?;
    let page = replica.reader.fetch(move |view, header| {
        let mut page = TimerPage::read(view, &request.filter, request.after.as_ref())?;
        for timer in &mut page.timers {
            if header.timers_paused && timer.state == TimerState::Pending {
                timer.state = TimerState::Paused;
            }
        }
        Ok(page)
    });
    page.await.map_err(failed)
}
