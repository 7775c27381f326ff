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
    votes: BTreeMap<ShardId, ShardVotes>,
    /// The highest timestamp among the members and the votes.
    time: Timestamp,
    phase: Phase,
    /// Shards that have not yet applied the commit.
    unfinished: BTreeSet<ShardId>,
}

/// A shard's response to its prepare.
#[derive(Clone, Debug)]
enum ShardVotes {
    /// The shard has prepared. `remaining` has the votes on the members that are not counted yet.
    Cast { prepare_id: u64, remaining: std::vec::IntoIter<PartVote> },
    /// The shard did not vote. Every member that needs it gets this reply.
    Failed(CoordinatorReply),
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
        let mut actions = Vec::with_capacity(self.participants.len());
        for &shard in &self.participants {
            let parts = self.parts_on(shard);
            actions.push(Action::Prepare(shard, Prepare { txn, owner, priority, parts }));
        }
        actions
    }

    /// Returns the members' parts on one shard, in the order of the group.
    fn parts_on(&self, shard: ShardId) -> Vec<Part> {
        let mut parts = vec![];
        for (member, position) in self.members.iter().zip(0..) {
            let Some(part) = member.split.parts.get(&shard) else { continue };
            let caller = member.requester.caller;
            let function = member.run.as_ref().map(|run| (run.component, run.function.clone()));
            parts.push(Part { member: position, caller, function, ..part.clone() });
        }
        parts
    }

    /// Takes an event and returns the next actions.
    pub fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Voted(shard, outcome, time) => {
                self.time = self.time.max(time);
                self.responded(shard, ShardVotes::decode(outcome))
            }
            Event::Unresponsive(shard) => {
                self.responded(shard, ShardVotes::Failed(CoordinatorReply::Unresponsive(shard)))
            }
            Event::Decided(outcome) => self.decided(outcome),
            Event::Finished(shard) => {
                let was_last = self.unfinished.remove(&shard) && self.unfinished.is_empty();
                if was_last { vec![Action::Forget] } else { vec![] }
            }
        }
    }

    /// Records a shard's response to its prepare, and counts the votes if it was the last.
    fn responded(&mut self, shard: ShardId, votes: ShardVotes) -> Vec<Action> {
        // A late vote is not counted. If the shard that sent it holds locks, its leader will
        // eventually ask for the decision.
        if !matches!(self.phase, Phase::Preparing) {
            return vec![];
        }
        self.votes.insert(shard, votes);
        if self.votes.len() < self.participants.len() { vec![] } else { self.count() }
    }

    /// Tallies the votes, and proposes a decision if any member can commit.
    fn count(&mut self) -> Vec<Action> {
        // For each member, either its branch or its rejection is set.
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
                // The decision must fit in a log entry.
                Ok(_) if !replies.is_empty() && bytes > GROUP_BYTES_MAX => true,
                Ok(_) => is_orphaned && !is_injected(Bug::IgnoreDependencies),
                // A refusal is final, so it must not depend on uncommitted writes.
                Err(CoordinatorReply::Outcome(_)) => !member.after.is_empty(),
                Err(_) => false,
            };
            if must_retry {
                verdict = Err(CoordinatorReply::Retry);
            }

            match verdict {
                Ok((branch, reply)) => {
                    branches.push(Some(branch));
                    rejections.push(None);
                    shards.extend(member.split.shards());
                    replies.push((member.requester, reply));
                }
                Err(rejection) => {
                    branches.push(None);
                    rejections.push(Some(rejection));
                }
            }
        }

        // No decision is logged for this abort: an attempt without a decision cannot commit.
        if replies.is_empty() {
            self.phase = Phase::Over;
            return self.finish(rejections.into_iter().flatten().collect(), &Decision::Abort);
        }

        // The decision itself commits the parts on the coordinator's shard.
        shards.remove(&self.txn.coordinator);
        let prepare_ids = shards
            .into_iter()
            .filter_map(|shard| match self.votes[&shard] {
                ShardVotes::Cast { prepare_id, .. } => Some((shard, prepare_id)),
                ShardVotes::Failed(_) => None,
            })
            .collect();
        self.phase = Phase::Deciding(rejections);
        let decision = Decision::Commit { branches, prepare_ids, time: self.time };
        vec![Action::Decide(Decide { txn: self.txn, decision, replies })]
    }

    /// Takes the votes on the next member, and returns how it commits or why it does not.
    fn verdict(&mut self, member: &Member) -> Result<(Branch, CommitReply), CoordinatorReply> {
        // Every member needs the coordinator's shard for the decision, even without a part on it.
        let mut retry = match &self.votes[&self.txn.coordinator] {
            ShardVotes::Cast { .. } => None,
            ShardVotes::Failed(reply) => Some(reply.clone()),
        };
        let mut refused = None;
        let mut conflicts = Conflicts::default();
        let mut conflict_at = None;
        let mut results = BTreeMap::new();
        let mut branch = Branch::Then;
        // Take all of the member's votes, even after a no, so that the next member gets its own.
        for shard in member.split.shards() {
            let vote = match self.votes.get_mut(&shard).expect("every participant has responded") {
                ShardVotes::Cast { remaining, .. } => {
                    remaining.next().unwrap_or(PartVote::Deferred)
                }
                ShardVotes::Failed(reply) => {
                    retry = Some(reply.clone());
                    continue;
                }
            };
            match vote {
                PartVote::Locked(by, key) => {
                    retry = retry.or(Some(CoordinatorReply::Locked(by, key)))
                }
                PartVote::Stale => retry = retry.or(Some(CoordinatorReply::Stale)),
                PartVote::Deferred => retry = retry.or(Some(CoordinatorReply::Retry)),
                PartVote::Refused(refusal) => refused = Some(refusal),
                PartVote::Conflict { revision, conflicts: found } => {
                    conflict_at.get_or_insert(revision);
                    for conflict in found {
                        conflicts.add(conflict);
                    }
                }
                PartVote::Yes { reads_hold, then, otherwise } => {
                    if !reads_hold {
                        branch = Branch::Otherwise;
                    }
                    results.insert(shard, (then, otherwise));
                }
            }
        }

        // A conflict or a refusal is final, so it is reported only if every shard gave its verdict.
        if let Some(reply) = retry {
            return Err(reply);
        }
        if let Some(revision) = conflict_at {
            let conflicts = conflicts.into_found();
            return Err(reply_with(&Outcome::Conflict { revision, conflicts }));
        }
        if let Some(refusal) = refused {
            return Err(reply_with(&Outcome::Refused(refusal)));
        }

        if let Some(run) = &member.run {
            return Ok((branch, CommitReply::Function(run.clone())));
        }
        match member.split.results(branch, results) {
            Ok(results) => Ok((branch, CommitReply::Results(results))),
            Err(refusal) => Err(reply_with(&Outcome::Refused(refusal))),
        }
    }

    /// Takes the outcome of the decision, or `None` if it is unknown.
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

        // These are the members that were in the decision and got no outcome from it.
        let is_aborted = decision == Some(Decision::Abort);
        let rest = if is_aborted { CoordinatorReply::Aborted } else { CoordinatorReply::Unknown };
        let replies = replies.into_iter().map(|reply| reply.unwrap_or(rest.clone())).collect();
        match decision {
            Some(decision) => self.finish(replies, &decision),
            // The shards that hold locks will ask the coordinator's shard for the decision.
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
        for &shard in &self.holders {
            actions.push(Action::Finish(shard, Finish::abort(self.txn)));
        }
        actions
    }
}

impl ShardVotes {
    /// Decodes the outcome of a prepare.
    fn decode(outcome: Bytes) -> Self {
        match decode(&outcome) {
            Ok(Outcome::Prepared(vote)) => {
                Self::Cast { prepare_id: vote.prepare_id, remaining: vote.parts.into_iter() }
            }
            Ok(Outcome::Refused(Refusal::AttemptOver)) => Self::Failed(CoordinatorReply::Retry),
            _ => Self::Failed(CoordinatorReply::Outcome(outcome)),
        }
    }
}

fn reply_with(outcome: &Outcome) -> CoordinatorReply {
    CoordinatorReply::Outcome(encode(outcome))
}
