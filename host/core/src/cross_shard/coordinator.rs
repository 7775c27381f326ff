//! [`Coordinator`]: two-phase commit for a group of transactions, as a pure state machine.
//!
//! ```text
//! begin --Prepare to all--> preparing --some member can commit--> Decide --> Finish --> Forget
//!                               \ none can: Finish (abort) to all
//! ```
//!
//! [`Coordinator::begin`] and [`Coordinator::step`] return actions. A driver executes them and
//! reports the results as events. Guarantees that an attempt commits only through a decision in the
//! coordinator shard's log, which identifies the prepares it applies to. A member commits only if
//! all of its shards vote for it and its dependencies commit. The driver may stop at any time, and
//! messages may arrive in any order.
//!
//! Out of scope: recovery after the driver stops; locks and decisions are replicated, so any leader
//! can use them to complete the attempt. Also out of scope is `Command::Conclude`: if a request
//! ends without committing, that command logs its outcome before the client is answered.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use bytes::Bytes;

use crate::bug::{Bug, is_injected};
use crate::codec::{decode, encode, encoded_len};
use crate::cross_shard::group::{Group, Member};
use crate::entry::Outcome;
use crate::ids::{Owner, ShardId, Timestamp, TxnId};
use crate::key::Key;
use crate::limits::GROUP_BYTES_MAX;
use crate::refusal::Refusal;
use crate::transaction::Conflicts;
use crate::two_phase::{Branch, CommitReply, Decide, Decision, Finish, Part, PartVote, Prepare};

/// A response or timeout that the driver reports to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A shard applied its prepare. Carries the encoded outcome and the shard's entry time.
    Voted(ShardId, Bytes, Timestamp),
    /// A shard did not respond in time. It may have prepared, or may do so later.
    Unresponsive(ShardId),
    /// The encoded outcome of the decision, or `None` if it is unknown.
    Decided(Option<Bytes>),
    /// A shard applied the decision.
    Finished(ShardId),
}

/// A step that the driver takes for the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Propose the prepare on this shard, then report the vote.
    Prepare(ShardId, Prepare),
    /// Propose the decision on the coordinator's shard, once, then report the outcome.
    Decide(Decide),
    /// Propose the finish command on this shard, retrying until it is applied, then report
    /// completion.
    Finish(ShardId, Finish),
    /// Propose removing the record of this attempt from the coordinator's shard.
    Forget,
    /// Reply to each member. The remaining steps run in the background.
    Reply(Vec<CoordinatorReply>),
}

/// The result of an attempt for one member. Only `Outcome` and `Unknown` can mean a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorReply {
    /// An encoded outcome, as for a single-shard transaction.
    Outcome(Bytes),
    /// Another attempt has locked or reserved this key.
    Locked(TxnId, Key),
    /// Something that the function read has changed.
    Stale,
    /// The member failed only because of its group.
    Retry,
    /// The group already has another attempt of the same request.
    Duplicate,
    /// The decision was refused, possibly because another member was a duplicate.
    Aborted,
    /// This shard did not respond.
    Unresponsive(ShardId),
    /// The coordinator does not know whether the member committed.
    Unknown,
}

/// One attempt to commit a group.
#[derive(Clone, Debug)]
pub struct Coordinator {
    txn: TxnId,
    owner: Owner,
    priority: Option<Timestamp>,
    members: Vec<Member>,
    participants: BTreeSet<ShardId>,
    /// The shards that may hold locks of this attempt, and have not been sent a finish.
    holders: BTreeSet<ShardId>,
    /// Each shard's prepare id and its remaining votes, or the reply to the members that need it.
    votes: BTreeMap<ShardId, Result<(u64, std::vec::IntoIter<PartVote>), CoordinatorReply>>,
    /// The highest timestamp among the members and the votes.
    time: Timestamp,
    phase: Phase,
    /// Shards that have not yet applied the commit.
    unfinished: BTreeSet<ShardId>,
}

#[derive(Clone, Debug)]
enum Phase {
    Preparing,
    /// Has the replies to the members that are not part of the decision.
    Deciding(Vec<Option<CoordinatorReply>>),
    /// The attempt has committed or aborted.
    Over,
}

impl Coordinator {
    /// Creates an attempt. Its locks count against the resource share of `owner`.
    pub fn new(txn: TxnId, owner: Owner, group: Group) -> Self {
        let members = group.members;
        let shards = members.iter().flat_map(|member| member.split.shards());
        let participants: BTreeSet<_> = shards.chain([txn.coordinator]).collect();
        Self {
            txn,
            owner,
            priority: None,
            time: members.iter().map(|member| member.time).max().unwrap_or_default(),
            members,
            holders: participants.clone(),
            participants,
            votes: BTreeMap::new(),
            phase: Phase::Preparing,
            unfinished: BTreeSet::new(),
        }
    }

    /// Records that the attempt has reservations on `shards`, which it then releases.
    pub fn reserved(&mut self, priority: Timestamp, shards: impl IntoIterator<Item = ShardId>) {
        self.priority = Some(priority);
        self.holders.extend(shards);
    }

    /// Returns the actions that start the attempt.
    pub fn begin(&self) -> Vec<Action> {
        let Self { txn, owner, priority, .. } = *self;
        let prepare = |shard: &ShardId| {
            let parts = self.members.iter().zip(0..).filter_map(|(it, member)| {
                let part = it.split.parts.get(shard)?.clone();
                let function = it.run.as_ref().map(|run| (run.component, run.function.clone()));
                Some(Part { member, caller: it.requester.caller, function, ..part })
            });
            Action::Prepare(*shard, Prepare { txn, owner, priority, parts: parts.collect() })
        };
        self.participants.iter().map(prepare).collect()
    }

    /// Takes an event and returns the next actions.
    pub fn step(&mut self, event: Event) -> Vec<Action> {
        let (shard, vote) = match event {
            Event::Voted(shard, outcome, time) => {
                self.time = self.time.max(time);
                match decode(&outcome) {
                    Ok(Outcome::Prepared(it)) => (shard, Ok((it.prepare_id, it.parts.into_iter()))),
                    Ok(Outcome::Refused(Refusal::AttemptOver)) => {
                        (shard, Err(CoordinatorReply::Retry))
                    }
                    _ => (shard, Err(CoordinatorReply::Outcome(outcome))),
                }
            }
            Event::Unresponsive(shard) => (shard, Err(CoordinatorReply::Unresponsive(shard))),
            Event::Decided(outcome) => return self.decided(outcome),
            Event::Finished(shard) => {
                let was_last = self.unfinished.remove(&shard) && self.unfinished.is_empty();
                return if was_last { vec![Action::Forget] } else { vec![] };
            }
        };
        // A late vote is not counted. If the shard that sent it holds locks, its leader will
        // eventually ask for the decision.
        if !matches!(self.phase, Phase::Preparing) {
            return vec![];
        }
        self.votes.insert(shard, vote);
        if self.votes.len() < self.participants.len() { vec![] } else { self.count() }
    }

    /// Tallies the votes, and proposes a decision if any member can commit.
    fn count(&mut self) -> Vec<Action> {
        let mut branches: Vec<Option<Branch>> = vec![];
        let mut rejections = vec![];
        let mut replies = vec![];
        let mut shards = BTreeSet::new();
        let mut bytes = 0;
        for member in mem::take(&mut self.members) {
            let mut verdict = self.verdict(&member);
            let is_orphaned = member.after.iter().any(|at| branches[usize::from(*at)].is_none());
            bytes += verdict.as_ref().map_or(0, encoded_len);
            let must_retry = match verdict {
                Ok(_) if !replies.is_empty() && bytes > GROUP_BYTES_MAX => true,
                Ok(_) => is_orphaned && !is_injected(Bug::IgnoreDependencies),
                // A refusal is final, so it must not depend on uncommitted writes.
                Err(CoordinatorReply::Outcome(_)) => !member.after.is_empty(),
                Err(_) => false,
            };
            if must_retry {
                verdict = Err(CoordinatorReply::Retry);
            }
            branches.push(verdict.as_ref().ok().map(|(branch, _)| *branch));
            rejections.push(verdict.as_ref().err().cloned());
            if let Ok((_, reply)) = verdict {
                shards.extend(member.split.shards());
                replies.push((member.requester, reply));
            }
        }
        if replies.is_empty() {
            self.phase = Phase::Over;
            return self.finish(rejections.into_iter().flatten().collect(), &Decision::Abort);
        }
        shards.remove(&self.txn.coordinator);
        let prepare_id = |shard| Some((shard, self.votes[&shard].as_ref().ok()?.0));
        let prepare_ids = shards.into_iter().filter_map(prepare_id).collect();
        self.phase = Phase::Deciding(rejections);
        let decision = Decision::Commit { branches, prepare_ids, time: self.time };
        vec![Action::Decide(Decide { txn: self.txn, decision, replies })]
    }

    /// Takes the votes on the next member, and returns how it commits or why it does not.
    fn verdict(&mut self, member: &Member) -> Result<(Branch, CommitReply), CoordinatorReply> {
        let mut retry = self.votes[&self.txn.coordinator].as_ref().err().cloned();
        let mut refused = None;
        let mut conflicts = Conflicts::default();
        let mut conflict_at = None;
        let mut results = BTreeMap::new();
        let mut branch = Branch::Then;
        for shard in member.split.shards() {
            let votes = self.votes.get_mut(&shard).expect("every participant has responded");
            match votes.as_mut().map(|(_, votes)| votes.next().unwrap_or(PartVote::Deferred)) {
                Err(reply) => retry = Some(reply.clone()),
                Ok(PartVote::Locked(by, key)) => {
                    retry = retry.or(Some(CoordinatorReply::Locked(by, key)))
                }
                Ok(PartVote::Stale) => retry = retry.or(Some(CoordinatorReply::Stale)),
                Ok(PartVote::Deferred) => retry = retry.or(Some(CoordinatorReply::Retry)),
                Ok(PartVote::Refused(refusal)) => refused = Some(refusal),
                Ok(PartVote::Conflict { revision, conflicts: found }) => {
                    conflict_at.get_or_insert(revision);
                    found.into_iter().for_each(|conflict| conflicts.add(conflict));
                }
                Ok(PartVote::Yes { reads_hold, then, otherwise }) => {
                    branch = if reads_hold { branch } else { Branch::Otherwise };
                    results.insert(shard, (then, otherwise));
                }
            }
        }
        let reply = |outcome| CoordinatorReply::Outcome(encode(&outcome));
        let conflicts = conflicts.into_found();
        let conflict = conflict_at.map(|revision| Outcome::Conflict { revision, conflicts });
        if let Some(rejected) = retry.or(conflict.or(refused.map(Outcome::Refused)).map(reply)) {
            return Err(rejected);
        }
        if let Some(run) = &member.run {
            return Ok((branch, CommitReply::Function(run.clone())));
        }
        let results = member.split.results(branch, results);
        Ok((branch, CommitReply::Results(results.map_err(|it| reply(Outcome::Refused(it)))?)))
    }

    fn decided(&mut self, outcome: Option<Bytes>) -> Vec<Action> {
        let Phase::Deciding(mut replies) = mem::replace(&mut self.phase, Phase::Over) else {
            return vec![];
        };
        let decision = match outcome.and_then(|outcome| decode(&outcome).ok()) {
            Some(Outcome::Decided(decision, outcomes)) => {
                self.holders.remove(&self.txn.coordinator);
                for (member, outcome) in outcomes {
                    replies[usize::from(member)] = Some(CoordinatorReply::Outcome(outcome));
                }
                Some(decision)
            }
            Some(Outcome::Refused(Refusal::AttemptOver)) => Some(Decision::Abort),
            _ => None,
        };
        let is_aborted = decision == Some(Decision::Abort);
        let rest = if is_aborted { CoordinatorReply::Aborted } else { CoordinatorReply::Unknown };
        let replies = replies.into_iter().map(|it| it.unwrap_or(rest.clone())).collect();
        match decision {
            Some(decision) => self.finish(replies, &decision),
            None => vec![Action::Reply(replies)],
        }
    }

    /// Replies, commits on the shards that the decision names, and aborts on all others.
    fn finish(&mut self, replies: Vec<CoordinatorReply>, decision: &Decision) -> Vec<Action> {
        let mut actions = vec![Action::Reply(replies)];
        for (shard, finish) in decision.finishes(self.txn) {
            self.holders.remove(&shard);
            self.unfinished.insert(shard);
            actions.push(Action::Finish(shard, finish));
        }
        if self.unfinished.is_empty() && *decision != Decision::Abort {
            actions.push(Action::Forget);
        }
        let abort = |shard: &ShardId| Action::Finish(*shard, Finish::abort(self.txn));
        actions.extend(self.holders.iter().map(abort));
        actions
    }
}
