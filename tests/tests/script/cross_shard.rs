//! Steps through cross-shard transactions, with delivered, duplicated and lost messages and driver
//! crashes.
//!
//! Each attempt to commit a transaction has a name, such as `t1`. Its coordinator is the
//! lowest-numbered shard that it touches.

use std::collections::BTreeMap;

use aspen::txn_text::parse;
use aspen_core::codec::decode;
use aspen_core::cross_shard::{Action, Coordinator, CoordinatorReply, Event, Group, Member, Split};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, Owner, RequestId, ShardId, Timestamp, TxnId};
use aspen_core::state::State;
use aspen_core::transaction::Transact;
use aspen_core::two_phase::{Decide, Finish, Requester};

use crate::script::print::{print, print_decision, print_response};
use crate::script::words::{first_word, numbered};
use crate::script::world::World;

/// A script's transaction attempts, indexed by name.
#[derive(Default)]
pub struct Attempts {
    by_name: BTreeMap<String, Attempt>,
}

/// One attempt at a cross-shard transaction.
struct Attempt {
    txn: TxnId,
    request: RequestId,
    transact: Transact,
    /// Set to `None` once the attempt's driver has crashed.
    coordinator: Option<Coordinator>,
    in_flight: Vec<Action>,
    /// The coordinator's encoded outcome, whether or not the client receives it.
    found: Option<bytes::Bytes>,
}

impl Attempts {
    /// Executes `begin tN` with the preceding statements.
    pub fn begin(&mut self, world: &mut World, name: &str, statements: &str) -> Vec<String> {
        let transact = match parse(statements) {
            Ok(transact) => transact,
            Err(error) => return vec![format!("error: {error}")],
        };
        let shard = Split::new(&world.router(), &transact).map(|split| split.shards().next());
        let coordinator = match shard {
            Ok(shard) => shard.unwrap_or(ShardId::new(0)),
            Err(refusal) => return vec![format!("refused: {refusal}")],
        };
        let request = world.next_request(coordinator);
        self.start(world, name, coordinator, request, transact)
    }

    /// `retry tN as tM`: another attempt at the same request.
    pub fn retry(&mut self, world: &mut World, words: &str) -> Vec<String> {
        let (name, again) = words.split_once(" as ").expect("retry tN as tM");
        let Attempt { txn, request, transact, .. } = &self.by_name[name];
        let (coordinator, request, transact) = (txn.coordinator, *request, transact.clone());
        self.start(world, again, coordinator, request, transact)
    }

    fn start(
        &mut self,
        world: &mut World,
        name: &str,
        coordinator: ShardId,
        request: RequestId,
        transact: Transact,
    ) -> Vec<String> {
        let nonce = numbered(name, 't', "an attempt such as t1");
        let txn = TxnId { started: Timestamp::new(world.clock), coordinator, nonce };
        world.name(&txn.to_string(), name);
        let split = Split::new(&world.router(), &transact).expect("begin has tried it");
        let mut group = Group::default();
        group.push(Member::new(
            Requester { caller: Caller::LOCAL, request: Some(request), claim: None },
            split,
        ));
        let coordinator = Coordinator::new(txn, Owner::ADMIN, group);
        let in_flight = coordinator.begin();
        let lines = vec![format!("{name} sends {}", listed(&in_flight))];
        let coordinator = Some(coordinator);
        let attempt = Attempt { txn, request, transact, coordinator, in_flight, found: None };
        self.by_name.insert(name.to_string(), attempt);
        lines
    }

    /// `deliver tN [MESSAGE]`, `repeat tN MESSAGE`, `lose tN MESSAGE`, `run tN`, `crash tN`,
    /// `conclude tN`. A message is identified by the name printed when it was sent, such as
    /// `prepare s1`.
    pub fn proceed(&mut self, world: &mut World, word: &str, rest: &str) -> Vec<String> {
        let (name, message) = first_word(rest);
        let attempt = self.by_name.get_mut(name).unwrap_or_else(|| panic!("no attempt {name}"));
        match word {
            "deliver" => {
                let action = attempt.take(message);
                attempt.deliver(world, name, action)
            }
            "repeat" => {
                let action = attempt.in_flight[attempt.find(message)].clone();
                attempt.deliver(world, name, action)
            }
            "lose" => {
                let action = attempt.take(message);
                attempt.lose(name, action)
            }
            "run" => attempt.run(world, name),
            "conclude" => attempt.conclude(world),
            _ => {
                attempt.coordinator = None;
                vec![]
            }
        }
    }
}

impl Attempt {
    fn find(&self, message: &str) -> usize {
        let is_meant = |action: &Action| message.is_empty() || listed_one(action) == message;
        let found = self.in_flight.iter().position(is_meant);
        found.unwrap_or_else(|| panic!("no {message:?} among: {}", listed(&self.in_flight)))
    }

    fn take(&mut self, message: &str) -> Action {
        self.in_flight.remove(self.find(message))
    }

    fn run(&mut self, world: &mut World, name: &str) -> Vec<String> {
        let mut lines = vec![];
        while !self.in_flight.is_empty() {
            let action = self.in_flight.remove(0);
            lines.extend(self.deliver(world, name, action));
        }
        lines
    }

    /// Delivers a message to its shard and the result to the coordinator.
    fn deliver(&mut self, world: &mut World, name: &str, action: Action) -> Vec<String> {
        let home = self.txn.coordinator;
        let (shard, command) = match action.clone() {
            Action::Prepare(shard, prepare) => (shard, Command::Prepare(prepare)),
            Action::Decide(decide) => (home, Command::Decide(decide)),
            Action::Finish(shard, finish) => (shard, Command::Finish(finish)),
            Action::Forget => (home, Command::Forget(vec![self.txn])),
            Action::Reply(_) => panic!("a reply is no message to a shard"),
        };
        let bytes = world.apply(shard, None, command);
        let outcome: Outcome = decode(&bytes).expect("apply encoded it");
        let lines = match &action {
            Action::Decide(_) => vec![decided(&outcome)],
            _ => print(&outcome),
        };
        let mut lines: Vec<String> = lines.iter().map(|line| format!("{shard}: {line}")).collect();
        let event = match action {
            Action::Prepare(..) => Event::Voted(shard, bytes, world.model(shard).header().clock),
            Action::Decide(_) => Event::Decided(Some(bytes)),
            Action::Finish(..) => Event::Finished(shard),
            Action::Forget | Action::Reply(_) => return lines,
        };
        lines.extend(self.report(name, event));
        lines
    }

    /// Simulates a message that gets no response, so the coordinator cannot know whether it
    /// arrived.
    fn lose(&mut self, name: &str, action: Action) -> Vec<String> {
        match action {
            Action::Prepare(shard, _) => self.report(name, Event::Unresponsive(shard)),
            Action::Decide(_) => self.report(name, Event::Decided(None)),
            _ => vec![],
        }
    }

    fn report(&mut self, name: &str, event: Event) -> Vec<String> {
        let Some(coordinator) = &mut self.coordinator else { return vec![] };
        let mut lines = vec![];
        let actions = coordinator.step(event).into_iter();
        let (replies, sent): (Vec<_>, Vec<_>) =
            actions.partition(|action| matches!(action, Action::Reply(_)));
        for reply in replies {
            if let Action::Reply(reply) = reply {
                lines.extend(self.responded(name, reply[0].clone()));
            }
        }
        if !sent.is_empty() {
            lines.push(format!("{name} sends {}", listed(&sent)));
        }
        self.in_flight.extend(sent);
        lines
    }

    fn responded(&mut self, name: &str, reply: CoordinatorReply) -> Vec<String> {
        let lines = match reply {
            CoordinatorReply::Outcome(bytes) => {
                let outcome: Outcome = decode(&bytes).expect("a coordinator encoded it");
                self.found = Some(bytes);
                print_response(&self.transact, &outcome)
            }
            CoordinatorReply::Locked(by, key) => {
                vec![format!("try again: {by} holds a lock on {key}")]
            }
            CoordinatorReply::Unresponsive(shard) => {
                vec![format!("try again: {shard} is unreachable")]
            }
            CoordinatorReply::Duplicate
            | CoordinatorReply::Stale
            | CoordinatorReply::Retry
            | CoordinatorReply::Aborted => {
                vec!["try again".into()]
            }
            CoordinatorReply::Unknown => {
                vec!["unknown: the decision may have been recorded".into()]
            }
        };
        lines.iter().map(|line| format!("{name} says {line}")).collect()
    }

    /// Proposes the attempt's outcome as the final result of the request.
    fn conclude(&mut self, world: &mut World) -> Vec<String> {
        let found = self.found.clone().expect("the coordinator has found an outcome");
        let outcome = decode(&found).expect("a coordinator encoded it");
        let command = Command::Conclude(Box::new(outcome));
        let kept = world.apply(self.txn.coordinator, Some(self.request), command);
        let kept: Outcome = decode(&kept).expect("apply encoded it");
        let lines = print_response(&self.transact, &kept).into_iter();
        lines.map(|line| format!("the client receives {line}")).collect()
    }
}

fn decided(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Committed { revision, .. } => format!("committed at revision {}", revision.get()),
        Outcome::Decided(_, all) if !all.is_empty() => {
            decided(&decode(&all[0].1).expect("apply encoded it"))
        }
        other => print(other).join("; "),
    }
}

fn listed(actions: &[Action]) -> String {
    actions.iter().map(listed_one).collect::<Vec<_>>().join(", ")
}

fn listed_one(action: &Action) -> String {
    match action {
        Action::Prepare(shard, _) => format!("prepare {shard}"),
        Action::Decide(decide) => format!("decide {}", decide.txn.coordinator),
        Action::Finish(shard, Finish { time: None, .. }) => format!("abort {shard}"),
        Action::Finish(shard, _) => format!("finish {shard}"),
        Action::Forget => "forget".into(),
        Action::Reply(_) => "reply".into(),
    }
}

/// Resolves abandoned locks as leaders do, by applying the decision of the coordinator's shard.
/// Undecided attempts are aborted.
pub fn sweep(world: &mut World) -> Vec<String> {
    let mut lines = vec![];
    for shard in world.shards() {
        let held = world.model(shard).resident().locks.all_prepared();
        let held: Vec<(TxnId, u64)> = held.map(|(txn, held)| (*txn, held.prepare_id)).collect();
        for (txn, prepare_id) in held {
            let home = txn.coordinator;
            let abort = Decide::abort(txn);
            let outcome = world.entry(home, None, Command::Decide(abort));
            lines.push(format!("{shard} asks {home} about {txn}: {}", decided(&outcome)));
            let Outcome::Decided(decision, _) = outcome else { continue };
            let finish = decision.finish(txn, shard, prepare_id);
            let commits = finish.time.is_some();
            let outcome = world.entry(shard, None, Command::Finish(finish));
            let what = if commits { "writes and unlocks" } else { "unlocks" };
            lines.push(format!("{shard} {what}: {}", decided(&outcome)));
        }
    }
    if lines.is_empty() { vec!["nothing is locked".into()] } else { lines }
}

/// Lists, for each shard, the prepared transactions that hold locks and the stored decisions.
pub fn locks(world: &World) -> Vec<String> {
    let mut lines = vec![];
    for shard in world.shards() {
        let locks = &world.model(shard).resident().locks;
        for (txn, prepared) in locks.all_prepared() {
            lines.push(format!("{shard}: {txn} holds prepare {}", prepared.prepare_id));
        }
        for (txn, decision) in locks.all_decided() {
            lines.push(format!("{shard}: {txn} {}", print_decision(decision)));
        }
    }
    if lines.is_empty() { vec!["nothing is locked or decided".into()] } else { lines }
}
