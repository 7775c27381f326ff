//! A three-shard fixture in which the test delivers each message of a cross-shard attempt.

use aspen_core::apply::apply;
use aspen_core::codec::decode;
use aspen_core::cross_shard::{Action, Coordinator, CoordinatorReply, Event, Group, Member, Split};
use aspen_core::entry::{Command, Entry, Outcome};
use aspen_core::function::NoFunctions;
use aspen_core::ids::{Caller, Owner, RequestId, SessionId, ShardId, Timestamp, TxnId, Version};
use aspen_core::key::{Key, Value};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Model, State};
use aspen_core::transaction::{Operation, Read, Transact, WriteOp};
use aspen_core::two_phase::{Decide, Decision, FunctionRun, Requester};
use aspen_core::view::View;
use bytes::Bytes;

pub const SHARDS: u16 = 3;

pub fn router() -> ShardRouter {
    ShardRouter::new(SHARDS).unwrap()
}

/// Returns a key that maps to the given shard.
pub fn key(shard: u16, name: &str) -> Key {
    let keys = (0..).map(|n| Key::try_from(format!("{name}{n}").as_str()).unwrap());
    keys.into_iter().find(|key| router().shard(key.as_bytes()).get() == shard).unwrap()
}

pub fn set(key: &Key, value: &str) -> Operation {
    WriteOp::set(key.clone(), Value::try_from(value).unwrap()).into()
}

pub fn txn(nonce: u64) -> TxnId {
    TxnId { started: Timestamp::new(1_000), coordinator: ShardId::new(0), nonce }
}

#[derive(Clone)]
pub struct World {
    pub models: Vec<Model>,
    pub clock: u64,
    /// How far ahead each shard leader's clock is, in milliseconds.
    pub ahead: [u64; SHARDS as usize],
}

impl World {
    pub fn new() -> Self {
        let models = vec![Model::with_router(router()); usize::from(SHARDS)];
        let mut world = Self { models, clock: 1_000, ahead: Default::default() };
        for shard in 0..SHARDS {
            world.apply(shard, None, Command::OpenSession);
        }
        world
    }

    pub fn apply(&mut self, shard: u16, request: Option<RequestId>, command: Command) -> Bytes {
        let stamp = Timestamp::new(self.clock + self.ahead[usize::from(shard)]);
        let entry = Entry {
            layout: Default::default(),
            quantum: None,
            stamp,
            seed: 1,
            caller: Caller::LOCAL,
            tenant: None,
            claim: None,
            request,
            command,
        };
        let (model, shard) = (&mut self.models[usize::from(shard)], ShardId::new(shard));
        let applied = apply(model, &NoFunctions, shard, &entry).unwrap();
        model.check();
        let locks = &model.resident().locks;
        assert_eq!(model.header().prepared, locks.all_prepared().count() as u64);
        applied.outcome.to_vec().into()
    }

    pub fn one(&mut self, shard: u16, command: Command) -> Outcome {
        decode(&self.apply(shard, None, command)).unwrap()
    }

    pub fn version(&self, key: &Key) -> u64 {
        let shard = router().shard(key.as_bytes()).get();
        let record = self.models[usize::from(shard)].get(key).unwrap();
        record.map_or(Version::ABSENT, |record| record.version).get()
    }

    /// Resolves orphaned locks and decisions, as the leaders would.
    pub fn sweep(&mut self) {
        for shard in 0..SHARDS {
            let locks = &self.models[usize::from(shard)].resident().locks;
            let held: Vec<_> =
                locks.all_prepared().map(|(txn, held)| (*txn, held.prepare_id)).collect();
            for (txn, prepare_id) in held {
                let asked = self.one(txn.coordinator.get(), Command::Decide(Decide::abort(txn)));
                let Outcome::Decided(decision, _) = asked else { panic!("{asked:?}") };
                let finish = decision.finish(txn, ShardId::new(shard), prepare_id);
                self.one(shard, Command::Finish(finish));
            }
        }
        let locks = &self.models[0].resident().locks;
        let done =
            |(txn, decision): (&TxnId, &Decision)| (*decision != Decision::Abort).then_some(*txn);
        let done: Vec<TxnId> = locks.all_decided().filter_map(done).collect();
        self.one(0, Command::Forget(done));
    }
}

/// An attempt in flight.
#[derive(Clone)]
pub struct Attempt {
    pub world: World,
    /// `None` once the coordinator has crashed.
    pub coordinator: Option<Coordinator>,
    pub request: RequestId,
    pub in_flight: Vec<Action>,
    /// The reply to the first member.
    pub reply: Option<CoordinatorReply>,
    pub replies: Vec<CoordinatorReply>,
}

impl Attempt {
    pub fn new(world: World, nonce: u64, transact: &Transact) -> Self {
        Self::answering(world, nonce, transact, None)
    }

    pub fn answering(
        world: World,
        nonce: u64,
        transact: &Transact,
        run: Option<Box<FunctionRun>>,
    ) -> Self {
        let split = Split::new(&router(), transact).unwrap();
        let mut group = Group::default();
        group.push(Member { run, ..Member::new(requester(1), split) });
        Self::of(world, Coordinator::new(txn(nonce), Owner::ADMIN, group))
    }

    pub fn of(world: World, coordinator: Coordinator) -> Self {
        let in_flight = coordinator.begin();
        let request = requester(1).request.unwrap();
        Self {
            world,
            coordinator: Some(coordinator),
            request,
            in_flight,
            reply: None,
            replies: vec![],
        }
    }

    /// Delivers a message and passes the result to the coordinator, which may send more.
    pub fn deliver(&mut self, action: Action) {
        let event = match action {
            Action::Prepare(shard, prepare) => {
                let outcome = self.world.apply(shard.get(), None, Command::Prepare(prepare));
                let time = self.world.models[usize::from(shard.get())].header().clock;
                Event::Voted(shard, outcome, time)
            }
            Action::Decide(decide) => Event::Decided(Some(self.world.apply(
                decide.txn.coordinator.get(),
                None,
                Command::Decide(decide),
            ))),
            Action::Finish(shard, finish) => {
                self.world.one(shard.get(), Command::Finish(finish));
                Event::Finished(shard)
            }
            Action::Forget => {
                self.world.one(0, Command::Forget(vec![txn(1)]));
                return;
            }
            Action::Reply(_) => unreachable!("it is taken when it is made"),
        };
        self.report(event);
    }

    pub fn report(&mut self, event: Event) {
        let Some(coordinator) = &mut self.coordinator else { return };
        for action in coordinator.step(event) {
            match action {
                Action::Reply(reply) => {
                    assert!(self.reply.is_none(), "one reply");
                    self.reply = reply.first().cloned();
                    self.replies = reply;
                }
                other => self.in_flight.push(other),
            }
        }
    }

    pub fn run(&mut self) {
        while !self.in_flight.is_empty() {
            let next = self.in_flight.remove(0);
            self.deliver(next);
        }
    }
}

pub fn transact(reads: Vec<Read>, then: Vec<Operation>) -> Transact {
    Transact { reads, then, ..Transact::default() }
}

pub fn requester(sequence: u64) -> Requester {
    let request = Some(RequestId { session: SessionId::new(1), sequence, acknowledged: 0 });
    Requester { caller: Caller::LOCAL, request, claim: None }
}
