//! [`GroupQueues`]: the cross-shard transactions that wait for their coordinator's next group.
//!
//! Guarantees that a group starts with the oldest waiting transaction, that it is bounded in size,
//! and that it has a single owner, so tenants do not delay or abort each other.
//! Out of scope: committing a group (`groups.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::cross_shard::{CoordinatorReply, CrossShardCall, Member, Run};
use aspen_core::function::Contention;
use aspen_core::ids::{LayoutId, Owner, ShardId, Timestamp, TxnId};
use aspen_core::limits::{GROUP_BYTES_MAX, GROUP_MEMBERS_MAX};
use aspen_core::sync::Mutex;
use aspen_protocol::ErrorReply;
use tokio::sync::{Semaphore, oneshot};

/// The number of groups that reserve their keys after one that met contention. A reservation costs
/// one round trip, and a failed attempt costs two.
const CONTENDED_GROUPS: u32 = 4;

/// What the transactions in one queue have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId {
    /// The coordinator's shard.
    pub shard: ShardId,
    pub owner: Owner,
    /// The layout by which the transactions were split.
    pub layout: LayoutId,
}

/// When a group takes its locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Locking {
    /// In the prepare, which fails if another transaction has changed or locked the keys.
    Optimistic,
    /// Before its members are sequenced, by reserving their keys. This costs a round trip.
    Reserving,
}

/// A call, and its latest run.
pub struct RanCall {
    pub call: CrossShardCall,
    pub run: Run,
}

/// The result of one attempt. An error means that the transaction did not commit.
pub type Verdict = Result<CoordinatorReply, ErrorReply>;

/// Returns a transaction to its request.
pub type VerdictSender = oneshot::Sender<(Pending, Verdict)>;

/// The queues of one node.
#[derive(Default)]
pub struct GroupQueues {
    queues: Mutex<BTreeMap<QueueId, Queue>>,
    arrivals: AtomicU64,
    turns: Mutex<BTreeMap<Owner, Weak<Semaphore>>>,
}

#[derive(Default)]
struct Queue {
    waiting: BTreeMap<u64, (Pending, VerdictSender)>,
    /// True while a task forms groups.
    is_served: bool,
    /// The number of further groups that reserve their keys even if no member has conflicted.
    contended: u32,
    /// How long the last group took until it was decided.
    duration: Duration,
}

/// A transaction or call that has not committed yet.
pub struct Pending {
    arrival: u64,
    pub member: Member,
    /// The run that `member` commits, or `None` for a client's transaction.
    pub ran: Option<Box<RanCall>>,
    /// The number of attempts in which it met a lock or had a stale read.
    pub conflicts: u32,
    /// The priority of the first reservation under which it conflicted.
    pub priority: Option<Timestamp>,
    /// The reservation that its client holds. Such a transaction does not join a queue.
    pub reservation: Option<TxnId>,
    /// True if its last decision was refused. Its next group has only members that were checked by
    /// a decision, so that a stream of duplicates cannot starve it.
    pub was_aborted: bool,
    /// The time of its further runs that has not been charged to its principal.
    pub uncharged: Duration,
    /// The fuel of discarded runs that budgets have not been charged for.
    pub discarded_fuel: u64,
    pub contention: Contention,
}

impl GroupQueues {
    /// Gives a transaction the position that it keeps in all of its attempts.
    pub fn arrive(&self, member: Member, ran: Option<Box<RanCall>>) -> Pending {
        let arrival = self.arrivals.fetch_add(1, Ordering::Relaxed);
        let contention = Contention { escalations: 1, ..Contention::default() };
        Pending {
            arrival,
            member,
            ran,
            conflicts: 0,
            priority: None,
            reservation: None,
            was_aborted: false,
            uncharged: Duration::ZERO,
            discarded_fuel: 0,
            contention,
        }
    }

    /// Adds a transaction. Returns true if the caller must start a task to serve the queue.
    pub fn push(&self, id: QueueId, pending: Pending, sender: VerdictSender) -> bool {
        let mut queues = self.queues.lock();
        let queue = queues.entry(id).or_default();
        queue.waiting.insert(pending.arrival, (pending, sender));
        !std::mem::replace(&mut queue.is_served, true)
    }

    /// Takes the next group. After `None`, the task that serves the queue must end.
    pub fn pop(&self, id: QueueId) -> Option<(Vec<(Pending, VerdictSender)>, Locking)> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&id)?;
        let mut group: Vec<(Pending, VerdictSender)> = vec![];
        let mut bytes = 0;
        while group.len() < GROUP_MEMBERS_MAX
            && let Some(next) = queue.waiting.first_entry()
        {
            let (pending, sender) = next.get();
            if sender.is_closed() {
                // The request was canceled.
                next.remove();
                continue;
            }
            bytes += pending.member.bytes();
            // The first member is always taken, so that every transaction gets a group.
            if let Some((first, _)) = group.first()
                && (bytes > GROUP_BYTES_MAX || (first.was_aborted && !pending.was_aborted))
            {
                break;
            }
            group.push(next.remove());
        }

        queue.is_served = !group.is_empty();
        if group.is_empty() {
            return None;
        }
        let has_conflicted = group.iter().any(|(pending, _)| pending.conflicts > 0);
        let is_contended = queue.contended > 0 || has_conflicted;
        Some((group, if is_contended { Locking::Reserving } else { Locking::Optimistic }))
    }

    /// Returns the semaphore on which an owner's contended queues take turns.
    pub fn turns(&self, owner: Owner) -> Arc<Semaphore> {
        let mut all = self.turns.lock();
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = all.get(&owner).and_then(Weak::upgrade);
        let turns = turns.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        all.insert(owner, Arc::downgrade(&turns));
        turns
    }

    /// Returns how long the queue's last group took.
    pub fn last_duration(&self, id: QueueId) -> Duration {
        self.queues.lock().get(&id).map(|queue| queue.duration).unwrap_or_default()
    }

    /// Records whether a group has met other transactions, and how long it took.
    pub fn record(&self, id: QueueId, was_contended: bool, took: Duration) {
        if let Some(Queue { contended, duration, .. }) = self.queues.lock().get_mut(&id) {
            *contended = if was_contended { CONTENDED_GROUPS } else { contended.saturating_sub(1) };
            *duration = took;
        }
    }
}
