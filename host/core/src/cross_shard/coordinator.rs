//! [`Coordinator`]: two-phase commit for a cross-shard transaction, as a pure state machine.
//!
//! ```text
//! begin --Prepare to all--> preparing --all vote yes--> Decide --> finishing --Finish--> Forget
//!                               \ one votes no, or is silent: Finish (abort) to all, answer
//! ```
//!
//! [`Coordinator::begin`] and [`Coordinator::step`] return actions. A driver executes them and
//! reports the results as events. Guarantees that an attempt commits only through a decision in the
//! coordinator shard's log, which identifies the prepares it applies to. The driver may stop at any
//! time, and messages may arrive in any order.
//!
//! Out of scope: recovery after the driver stops; locks and decisions are replicated, so any leader
//! can use them to complete the transaction. Also out of scope is `Command::Conclude`: if a request
//! ends without a decision, that command logs its outcome before the client is answered.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::codec::{decode, encode};
use crate::cross_shard::split::Split;
use crate::entry::Outcome;
use crate::ids::{Owner, ShardId, Timestamp, TxnId};
use crate::limits::RESULTS_BYTES_MAX;
use crate::refusal::Refusal;
use crate::transaction::{Conflicts, OperationResult, Transact, got_bytes};
use crate::two_phase::{Branch, CommitReply, Decide, Decision, Finish, Prepare, Vote};

/// A response or timeout that the driver reports to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A shard applied its prepare. Carries the encoded outcome and the shard's entry time.
    Voted(ShardId, Bytes, Timestamp),
    /// A shard did not answer in time. It may have prepared, or may do so later.
    Unresponsive(ShardId),
    /// The coordinator's shard applied the decision. Carries the encoded outcome and the decision
    /// now stored for this attempt. `None` means that the driver does not know whether the decision
    /// was applied.
    Decided(Option<(Bytes, Option<Decision>)>),
    /// A shard applied the decision.
    Finished(ShardId),
}

/// A step that the driver takes for the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Propose the prepare on this shard, then report the vote.
    Prepare(ShardId, Prepare),
    /// Propose the decision on the coordinator's shard, then report the outcome.
    Decide(Decide),
    /// Propose the finish command on this shard, retrying until it is applied, then report
    /// completion.
    Finish(ShardId, Finish),
    /// Propose removing the record of this attempt from the coordinator's shard.
    Forget,
    /// Reply to the client. The remaining steps run in the background.
    Reply(CoordinatorReply),
}

/// The reply to the client of a cross-shard transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoordinatorReply {
    /// An encoded outcome, as for a single-shard transaction.
    Outcome(Bytes),
    /// Another transaction holds a lock on this shard. Nothing was written; retry once that
    /// transaction finishes.
    Locked(ShardId, TxnId),
    /// This shard did not respond. Nothing was written.
    Unresponsive(ShardId),
    /// The coordinator does not know whether the transaction committed.
    Unknown,
}

/// One attempt at a cross-shard transaction.
#[derive(Clone, Debug)]
pub struct Coordinator {
    txn: TxnId,
    owner: Owner,
    split: Split,
    response: Option<CommitReply>,
    responses: BTreeMap<ShardId, Option<Bytes>>,
    /// The highest timestamp among the votes.
    time: Timestamp,
    phase: Phase,
    /// Shards that have not yet applied the decision.
    unfinished: BTreeSet<ShardId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Preparing,
    Deciding,
    /// The attempt has committed or aborted.
    Over,
}

impl Coordinator {
    /// Creates an attempt for `split`, which must include the coordinator's shard. On commit, the
    /// client receives `response`, or the operation results if `response` is `None`.
    pub fn new(txn: TxnId, split: Split, response: Option<CommitReply>) -> Self {
        assert!(split.parts.contains_key(&txn.coordinator), "the coordinator is a participant");
        let (owner, responses, time, unfinished) = Default::default();
        Self { txn, owner, split, response, responses, time, phase: Phase::Preparing, unfinished }
    }

    /// Counts the prepares against the resource share of `owner` instead of the administrators'
    /// share.
    pub fn owned_by(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    /// Returns the actions that start the attempt.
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
                self.responded(shard, Some(outcome))
            }
            Event::Unresponsive(shard) => self.responded(shard, None),
            Event::Decided(decided) => self.decided(decided),
            Event::Finished(shard) => {
                let was_last = self.unfinished.remove(&shard) && self.unfinished.is_empty();
                if was_last { vec![Action::Forget] } else { vec![] }
            }
        }
    }

    fn responded(&mut self, shard: ShardId, response: Option<Bytes>) -> Vec<Action> {
        // A late vote is not counted. If the shard that sent it holds locks, its leader will
        // eventually ask for the decision.
        if self.phase != Phase::Preparing {
            return vec![];
        }
        self.responses.insert(shard, response);
        if self.responses.len() < self.split.parts.len() {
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

    /// Tallies the votes. Returns the decision to propose or, if the votes do not allow a decision,
    /// the reply to send to the client.
    fn count(&self) -> Result<Decide, CoordinatorReply> {
        let mut votes: BTreeMap<ShardId, Vote> = BTreeMap::new();
        let mut conflicts = Conflicts::default();
        let mut conflict_at = None;
        let mut locked = None;
        let mut unresponsive = None;
        let mut refused = None;
        for (shard, response) in &self.responses {
            let Some(bytes) = response else {
                unresponsive = Some(*shard);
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
                // Any other outcome from the coordinator's shard means that the request was already
                // applied or never will be.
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
        if let Some(shard) = unresponsive {
            return Err(CoordinatorReply::Unresponsive(shard));
        }
        if let Some(revision) = conflict_at {
            let outcome = Outcome::Conflict { revision, conflicts: conflicts.into_found() };
            return Err(CoordinatorReply::Outcome(encode(&outcome)));
        }
        let all_hold = votes.values().all(|vote| vote.reads_hold);
        let branch = if all_hold { Branch::Then } else { Branch::Otherwise };
        let prepare_id = |(shard, vote): (&ShardId, &Vote)| (*shard, vote.prepare_id);
        let others = votes.iter().filter(|(shard, _)| **shard != self.txn.coordinator);
        let prepare_ids = others.map(prepare_id).collect();
        let time = self.time;
        let decision = Decision::Commit { branch, prepare_ids, time };
        let results = || match self.response.clone() {
            Some(response) => Ok(response),
            None => self.results(branch, votes).map(CommitReply::Results),
        };
        let refused = |refusal| CoordinatorReply::Outcome(encode(&Outcome::Refused(refusal)));
        Ok(Decide { txn: self.txn, decision, response: results().map_err(refused)? })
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

    /// Returns abort actions for all shards that may have prepared.
    fn aborts(&self) -> Vec<Action> {
        let txn = self.txn;
        let may_hold = |response: &Option<Bytes>| match response {
            Some(bytes) => matches!(decode(bytes), Ok(Outcome::Prepared(_))),
            None => true,
        };
        let held = self.responses.iter().filter(|(_, response)| may_hold(response));
        let abort = Finish { txn, prepare_id: None, branch: None, time: None };
        held.map(|(shard, _)| Action::Finish(*shard, abort.clone())).collect()
    }
}
