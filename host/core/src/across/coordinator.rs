//! [`Coordinator`]: the order of messages in a transaction across shards, as a pure state machine.
//!
//! ```text
//! begin --Prepare to all--> preparing --all vote yes--> Decide --> finishing --Finish--> Forget
//!                               \ one votes no, or is silent: Finish (abort) to all, answer
//! ```
//!
//! [`Coordinator::begin`] and [`Coordinator::step`] return actions. A driver takes them and returns their
//! results as events. Promises that only the decision in the log of the coordinator's shard commits an
//! attempt, and that the decision names the prepares that count; that the driver may end at any moment; and
//! that messages may arrive in any order.
//!
//! Leaves out the end of an attempt whose driver ended early: locks and decisions are state, and any leader
//! goes on from there. Leaves out `Command::Conclude`: a client is told an outcome that is no decision only
//! when the log has that outcome.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::across::split::Split;
use crate::codec::{decode, encode};
use crate::ids::{Owner, ShardId, Timestamp, TxnId};
use crate::limits::RESULTS_BYTES_MAX;
use crate::protocol::Outcome;
use crate::refusal::Refusal;
use crate::transaction::{Conflicts, OperationResult, Transact, got_bytes};
use crate::two_phase::{Branch, CommitReply, Decide, Decision, Finish, Prepare, Vote};

/// An answer, or the lack of one, that the driver tells the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A shard applied its prepare, with this encoded outcome, and had reached this entry time by then.
    Voted(ShardId, Bytes, Timestamp),
    /// A shard did not answer in time. It may have prepared, or may do so later.
    Silent(ShardId),
    /// The coordinator's shard applied the decision. Has the encoded outcome, and the decision of
    /// this attempt that the shard remembers by now. `None`: the driver does not know whether the
    /// shard applied it.
    Decided(Option<(Bytes, Option<Decision>)>),
    /// A shard applied the decision.
    Finished(ShardId),
}

/// A step that the driver takes for the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Propose the prepare on this shard; then tell the vote.
    Prepare(ShardId, Prepare),
    /// Propose the decision on the coordinator's shard; then tell the outcome.
    Decide(Decide),
    /// Propose the finish on this shard until the shard has applied it; then tell so.
    Finish(ShardId, Finish),
    /// Propose that the coordinator's shard forgets the attempt.
    Forget,
    /// Answer the client. The steps that follow go on in the background.
    Reply(CoordinatorReply),
}

/// The answer to the client of a transaction across shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorReply {
    /// An encoded outcome, as of a transaction on one shard.
    Outcome(Bytes),
    /// Another transaction holds a lock on this shard. Nothing was done: try again when that
    /// transaction is over.
    Locked(ShardId, TxnId),
    /// This shard does not answer. Nothing was done.
    Silent(ShardId),
    /// The coordinator does not know whether the transaction was done.
    Unknown,
}

/// One attempt at a transaction across shards.
#[derive(Clone, Debug)]
pub struct Coordinator {
    txn: TxnId,
    owner: Owner,
    split: Split,
    answer: Option<CommitReply>,
    answers: BTreeMap<ShardId, Option<Bytes>>,
    /// The highest time that came with a vote.
    time: Timestamp,
    phase: Phase,
    /// Shards that have not yet applied the decision.
    unfinished: BTreeSet<ShardId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Preparing,
    Deciding,
    /// Committed, or aborted.
    Over,
}

impl Coordinator {
    /// Makes an attempt at the transaction `split`; the coordinator's shard is one of its shards.
    /// `answer` is for the client of a committed attempt; `None`: the results of its operations.
    pub fn new(txn: TxnId, split: Split, answer: Option<CommitReply>) -> Self {
        assert!(split.parts.contains_key(&txn.coordinator), "the coordinator takes part");
        let (owner, answers, time, unfinished) = Default::default();
        Self { txn, owner, split, answer, answers, time, phase: Phase::Preparing, unfinished }
    }

    /// Lets the prepares count for the share of `owner`, instead of an administrator's.
    pub fn owned_by(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    /// Returns the first actions.
    pub fn begin(&self) -> Vec<Action> {
        let txn = self.txn;
        let prepare = |(shard, part): (&ShardId, &Transact)| {
            Action::Prepare(*shard, Prepare { txn, part: part.clone(), owner: self.owner })
        };
        self.split.parts.iter().map(prepare).collect()
    }

    /// Takes an event and returns the next actions.
    pub fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Voted(shard, outcome, time) => {
                self.time = self.time.max(time);
                self.answered(shard, Some(outcome))
            }
            Event::Silent(shard) => self.answered(shard, None),
            Event::Decided(decided) => self.decided(decided),
            Event::Finished(shard) => {
                let was_last = self.unfinished.remove(&shard) && self.unfinished.is_empty();
                if was_last { vec![Action::Forget] } else { vec![] }
            }
        }
    }

    fn answered(&mut self, shard: ShardId, answer: Option<Bytes>) -> Vec<Action> {
        // A late vote is not counted; if it holds locks, some leader asks for the decision.
        if self.phase != Phase::Preparing {
            return vec![];
        }
        self.answers.insert(shard, answer);
        if self.answers.len() < self.split.parts.len() {
            return vec![];
        }
        match self.count() {
            Ok(decide) => {
                self.phase = Phase::Deciding;
                vec![Action::Decide(decide)]
            }
            Err(reply) => {
                self.phase = Phase::Over;
                let mut actions = vec![Action::Reply(reply)];
                actions.extend(self.aborts());
                actions
            }
        }
    }

    /// Returns the decision that the votes allow, or the answer to the client if they allow none.
    fn count(&self) -> Result<Decide, CoordinatorReply> {
        let mut votes: BTreeMap<ShardId, Vote> = BTreeMap::new();
        let (mut conflicts, mut conflict_at) = (Conflicts::default(), None);
        let (mut locked, mut silent, mut refused) = (None, None, None);
        for (shard, answer) in &self.answers {
            let Some(bytes) = answer else {
                silent = Some(*shard);
                continue;
            };
            match decode::<Outcome>(bytes) {
                Ok(Outcome::Prepared(vote)) => {
                    votes.insert(*shard, vote);
                }
                Ok(Outcome::Conflict { revision, conflicts: found }) => {
                    conflict_at.get_or_insert(revision);
                    found.into_iter().for_each(|conflict| conflicts.add(conflict));
                }
                Ok(Outcome::Refused(Refusal::Locked { by })) => locked = Some((*shard, by)),
                // Of the coordinator's shard: the request was done before, or will never be.
                _ if *shard == self.txn.coordinator => {
                    return Err(CoordinatorReply::Outcome(bytes.clone()));
                }
                _ => refused = Some(bytes.clone()),
            }
        }
        if let Some(outcome) = refused {
            return Err(CoordinatorReply::Outcome(outcome));
        }
        if let Some((shard, by)) = locked {
            return Err(CoordinatorReply::Locked(shard, by));
        }
        if let Some(shard) = silent {
            return Err(CoordinatorReply::Silent(shard));
        }
        if let Some(revision) = conflict_at {
            let outcome = Outcome::Conflict { revision, conflicts: conflicts.into_found() };
            return Err(CoordinatorReply::Outcome(encode(&outcome)));
        }
        let all_hold = votes.values().all(|vote| vote.reads_hold);
        let branch = if all_hold { Branch::Then } else { Branch::Otherwise };
        let prepare_id = |(shard, vote): (&ShardId, &Vote)| (*shard, vote.prepare_id);
        let others = votes.iter().filter(|(shard, _)| **shard != self.txn.coordinator);
        let (prepare_ids, time) = (others.map(prepare_id).collect(), self.time);
        let decision = Decision::Commit { branch, prepare_ids, time };
        let results = || match self.answer.clone() {
            Some(answer) => Ok(answer),
            None => self.results(branch, votes).map(CommitReply::Results),
        };
        let refused = |refusal| CoordinatorReply::Outcome(encode(&Outcome::Refused(refusal)));
        Ok(Decide { txn: self.txn, decision, answer: results().map_err(refused)? })
    }

    /// Returns the result of each operation of the whole transaction, in order.
    fn results(
        &self,
        branch: Branch,
        votes: BTreeMap<ShardId, Vote>,
    ) -> Result<Vec<OperationResult>, Refusal> {
        let mut by_shard = BTreeMap::new();
        let mut bytes = 0;
        for (shard, vote) in votes {
            let part = &self.split.parts[&shard];
            let (operations, results) = match branch {
                Branch::Then => (&part.then[..], vote.then),
                Branch::Otherwise => {
                    (part.otherwise.as_deref().unwrap_or_default(), vote.otherwise)
                }
            };
            bytes += got_bytes(operations, &results);
            by_shard.insert(shard, results.into_iter());
        }
        if bytes > RESULTS_BYTES_MAX {
            return Err(Refusal::ResultsTooLarge { bytes: bytes as u64 });
        }
        let order = match branch {
            Branch::Then => &self.split.then,
            Branch::Otherwise => &self.split.otherwise,
        };
        let next = |shard: &ShardId| by_shard.get_mut(shard).and_then(Iterator::next);
        Ok(order.iter().filter_map(next).collect())
    }

    fn decided(&mut self, decided: Option<(Bytes, Option<Decision>)>) -> Vec<Action> {
        if std::mem::replace(&mut self.phase, Phase::Over) != Phase::Deciding {
            return vec![];
        }
        let Some((outcome, decision)) = decided else {
            return vec![Action::Reply(CoordinatorReply::Unknown)];
        };
        let mut actions = vec![Action::Reply(CoordinatorReply::Outcome(outcome))];
        let Some(decision) = decision.filter(|decision| *decision != Decision::Abort) else {
            actions.extend(self.aborts());
            return actions;
        };
        for (shard, finish) in decision.finishes(self.txn) {
            self.unfinished.insert(shard);
            actions.push(Action::Finish(shard, finish));
        }
        if self.unfinished.is_empty() {
            actions.push(Action::Forget);
        }
        actions
    }

    /// Returns the aborts for all shards that have prepared, or may have.
    fn aborts(&self) -> Vec<Action> {
        let txn = self.txn;
        let may_hold = |answer: &Option<Bytes>| match answer {
            Some(bytes) => matches!(decode(bytes), Ok(Outcome::Prepared(_))),
            None => true,
        };
        let held = self.answers.iter().filter(|(_, answer)| may_hold(answer));
        let abort = Finish { txn, prepare_id: None, branch: None, time: None };
        held.map(|(shard, _)| Action::Finish(*shard, abort.clone())).collect()
    }
}
