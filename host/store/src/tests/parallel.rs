//! Tests that parallel apply has the outcomes, digest and state of serial apply, on any number of
//! threads. The functions are short programs, so that random ones conflict in every way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Command, Entry, EntryBatch, Source};
use aspen_core::function::{Call, CallEnd, CallInput, CallResult, Functions, GuestFault};
use aspen_core::ids::{
    Caller, ComponentHash, ComponentRef, Fuel, Name, Owner, ProfileId, RequestId, Timestamp, TxnId,
};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::refusal::Refusal;
use aspen_core::state::Model;
use aspen_core::transaction::{Expiry, Transact, WriteOp};
use aspen_core::two_phase::Prepare;
use aspen_core::view::{HostError, Record, View};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::equality::{check, command, deploy, key, request};
use super::{SHARD, apply, close_state, config, normal, run};
use crate::throttle::IoThrottle;
use crate::{ApplyThreads, StateConfig, StateMachine, StateReader};

/// The fuel of a call that faults.
const FUEL_LIMIT: u64 = 1_000;

/// One step of a function. Everything that a function has seen goes into its writes and its result.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Instruction {
    GetValue(Key),
    GetVersioned(Key),
    Scan {
        start: Key,
        end: Key,
        reverse: bool,
        limit: usize,
    },
    Count {
        start: Key,
        end: Key,
        reverse: bool,
        limit: usize,
    },
    Revision,
    Time,
    Put(Key),
    PutConstant(Key),
    PutWithTtl(Key, u64),
    Delete(Key),
    /// Returns an error or traps, depending on what the function has seen.
    MayFail,
}

/// Runs the instructions in a call's arguments. Each costs a unit of fuel.
struct Interpreter;

/// A run of [`Interpreter`].
struct Machine<'a> {
    view: &'a dyn View,
    input: &'a CallInput<'a>,
    seen: u64,
    writes: BTreeMap<Key, WriteOp>,
    result: CallResult,
}

type Request = (Option<RequestId>, Option<Fuel>, Command);

impl Functions for Interpreter {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        let program: Vec<Instruction> = decode(input.args).unwrap_or_default();
        let result = CallResult::refused(Refusal::FunctionUnknown);
        let seen = seahash::hash(input.component.as_bytes());
        let mut machine = Machine { view, input, seen, writes: BTreeMap::new(), result };
        let mut failure = None;
        for (used, instruction) in program.iter().enumerate() {
            if input.quantum.is_some_and(|quantum| quantum.get() <= used as u64) {
                failure = Some(CallEnd::Faulted(GuestFault::OutOfFuel));
            }
            if failure.is_some() {
                break;
            }
            failure = machine.step(instruction)?;
        }

        let Machine { seen, writes, mut result, .. } = machine;
        let is_fault = matches!(failure, Some(CallEnd::Faulted(_)));
        result.fuel = Fuel::new(if is_fault { FUEL_LIMIT } else { program.len() as u64 });
        if failure.is_none() {
            result.writes = writes.into_values().collect();
        }
        result.end = failure.unwrap_or(CallEnd::Returned(encode(&seen)));
        Ok(result)
    }

    fn runs(&self, _: ProfileId) -> bool {
        true
    }

    fn prepare(&self, _: &ComponentHash, _: &Bytes) {}
}

impl Machine<'_> {
    /// Returns the end of the call if the instruction has ended it.
    fn step(&mut self, instruction: &Instruction) -> Result<Option<CallEnd>, HostError> {
        let view = self.view;
        match instruction.clone() {
            Instruction::GetValue(key) => self.see(&view.get(&key)?.map(|record| record.value)),
            Instruction::GetVersioned(key) => {
                self.result.observed.revisions = true;
                // A function never sees a lease.
                let without_lease = |record| Record { lease: Default::default(), ..record };
                self.see(&view.get(&key)?.map(without_lease));
            }
            Instruction::Scan { start, end, reverse, limit } => {
                let mut found = vec![];
                view.scan(&range(start, end), reverse, &mut |key, record| {
                    found.push((key.to_vec(), record.value));
                    found.len() < limit
                })?;
                self.see(&found);
            }
            Instruction::Count { start, end, reverse, limit } => {
                let mut count = 0;
                view.scan_keys(&range(start, end), reverse, &mut |_| {
                    count += 1;
                    count < limit
                })?;
                self.see(&count);
            }
            Instruction::Revision => {
                self.result.observed.own_revision = true;
                self.see(&self.input.revision.clone());
            }
            Instruction::Time => self.see(&(self.input.time, self.input.seed)),
            Instruction::Put(key) => self.put(key, self.seen, Expiry::Never),
            Instruction::PutConstant(key) => self.put(key, 0, Expiry::Never),
            Instruction::PutWithTtl(key, ms) => self.put(key, self.seen, Expiry::After(ms)),
            Instruction::Delete(key) => {
                _ = self.writes.insert(key.clone(), WriteOp::Delete { key })
            }
            Instruction::MayFail => {
                return Ok(match self.seen % 4 {
                    0 => Some(CallEnd::Aborted(encode(&self.seen))),
                    1 => Some(CallEnd::Faulted(GuestFault::Unreachable)),
                    _ => None,
                });
            }
        }
        Ok(None)
    }

    fn see(&mut self, value: &impl Serialize) {
        self.seen = seahash::hash(&encode(&(self.seen, value)));
    }

    fn put(&mut self, key: Key, number: u64, expiry: Expiry) {
        let value = Value::new(number.to_be_bytes()).unwrap();
        self.writes.insert(key.clone(), WriteOp::Set { key, value, expiry });
    }
}

fn range(one: Key, other: Key) -> KeyRange {
    KeyRange { start: one.clone().min(other.clone()).into(), end: Some(one.max(other).into()) }
}

fn instruction() -> impl Strategy<Value = Instruction> {
    let scan = || (key(), key(), any::<bool>(), 1..4usize);
    prop_oneof![
        4 => key().prop_map(Instruction::GetValue),
        2 => key().prop_map(Instruction::GetVersioned),
        2 => scan().prop_map(|(start, end, reverse, limit)| {
            Instruction::Scan { start, end, reverse, limit }
        }),
        1 => scan().prop_map(|(start, end, reverse, limit)| {
            Instruction::Count { start, end, reverse, limit }
        }),
        1 => Just(Instruction::Revision),
        1 => Just(Instruction::Time),
        3 => key().prop_map(Instruction::Put),
        2 => key().prop_map(Instruction::PutConstant),
        1 => (key(), 1..100u64).prop_map(|(key, ms)| Instruction::PutWithTtl(key, ms)),
        2 => key().prop_map(Instruction::Delete),
        1 => Just(Instruction::MayFail),
    ]
}

fn alias() -> Name {
    Name::new("component-0").unwrap()
}

fn call(lane: u8, program: &[Instruction]) -> Command {
    let key = Key::new([b'k', lane]).unwrap();
    Command::Call(Call::new(key, ComponentRef::Name(alias()), "run".into(), encode(&program)))
}

fn any_request() -> impl Strategy<Value = Request> {
    let call = (0..6u8, vec(instruction(), 1..6)).prop_map(|(lane, program)| call(lane, &program));
    // No decision follows, so the key stays locked.
    let lock = (key(), any::<u64>()).prop_map(|(key, nonce)| {
        let txn = TxnId::of_client(Timestamp::new(1), nonce);
        let part = Transact::writes([WriteOp::Delete { key }]);
        Command::Prepare(Prepare::of(txn, Owner::ADMIN, part))
    });
    let command = prop_oneof![60 => call, 15 => command(), 1 => lock, 1 => Just(Command::Verify)];
    let id = prop_oneof![5 => Just(None), 1 => request()];
    let quantum = proptest::option::weighted(0.1, (0..4u64).prop_map(Fuel::new));
    (id, quantum, command)
}

fn open(
    dir: &tempfile::TempDir,
    functions: Arc<dyn Functions>,
    threads: usize,
) -> (StateMachine, StateReader) {
    let config = StateConfig { threads: ApplyThreads::eager(threads), ..config(dir.path(), None) };
    // Flushes are frequent, so that calls also read the file and the record cache.
    StateMachine::open_bounded(config, functions, IoThrottle::new(), 2_000).unwrap()
}

fn setup() -> Vec<Request> {
    let bytes = Bytes::from(vec![0; 50]);
    let deploy = deploy(alias(), &bytes, Source::Bytes(bytes.clone()), None);
    [Command::OpenSession, deploy].map(|command| (None, None, command)).into()
}

/// Encodes requests as the Raft entry at `index`, and applies them serially to `model`.
fn propose(index: u64, requests: &[Request], model: &mut Model) -> crate::RaftEntry {
    let mut batch = EntryBatch::default();
    for (place, (request, quantum, command)) in (0..).zip(requests.iter().cloned()) {
        let entry = Entry {
            layout: Default::default(),
            quantum,
            stamp: Timestamp::new(index * 20 + place),
            seed: index * 1000 + place,
            caller: Caller::LOCAL,
            tenant: None,
            claim: None,
            request,
            command,
        };
        aspen_core::apply::apply(model, &Interpreter, SHARD, &entry).unwrap();
        batch.push(&entry);
    }
    normal(1, index, batch.finish())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    /// The digest covers every outcome, with its result, fuel and revision.
    #[test]
    fn storage_parallel_apply_equals_serial_apply(
        threads in 2..=16usize,
        batches in vec(vec(vec(any_request(), 1..12), 1..4), 1..8),
    ) {
        run(async {
            let dir = tempfile::tempdir().unwrap();
            let (mut machine, reader) = open(&dir, Arc::new(Interpreter), threads);
            let mut model = Model::new();
            apply(&mut machine, vec![propose(1, &setup(), &mut model)]).await.unwrap();
            let mut index = 1;
            for proposals in &batches {
                let mut entries = vec![];
                for requests in proposals {
                    index += 1;
                    entries.push(propose(index, requests, &mut model));
                }
                apply(&mut machine, entries).await.unwrap();
                check(&reader, &model);
            }
            close_state(machine, reader).await;
        });
    }
}

/// Like [`Interpreter`], but no call ends before `wanted` calls have started.
struct Rendezvous {
    wanted: usize,
    started: AtomicUsize,
}

impl Functions for Rendezvous {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        self.started.fetch_add(1, Ordering::SeqCst);
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.started.load(Ordering::SeqCst) < self.wanted {
            assert!(Instant::now() < deadline, "the calls do not run at the same time");
            std::thread::yield_now();
        }
        Interpreter.call(view, input)
    }

    fn runs(&self, _: ProfileId) -> bool {
        true
    }

    fn prepare(&self, _: &ComponentHash, _: &Bytes) {}
}

#[test]
fn storage_calls_with_different_tags_run_at_the_same_time_and_only_conflicts_run_again() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let functions = Arc::new(Rendezvous { wanted: 4, started: AtomicUsize::new(0) });
        let (mut machine, reader) = open(&dir, functions.clone(), 4);
        let mut model = Model::new();
        apply(&mut machine, vec![propose(1, &setup(), &mut model)]).await.unwrap();

        // Each lane updates its own key three times. The last call reads another lane's key.
        let update = |lane: u8, of: u8| {
            let key = Key::new([b'a', of]).unwrap();
            (None, None, call(lane, &[Instruction::GetValue(key.clone()), Instruction::Put(key)]))
        };
        let mut requests = Vec::from_iter((0..12).map(|number| update(number % 4, number % 4)));
        requests.push(update(0, 1));
        apply(&mut machine, vec![propose(2, &requests, &mut model)]).await.unwrap();

        check(&reader, &model);
        assert_eq!((reader.parallel_calls(), reader.repeated_calls()), (12, 1));
        assert_eq!(functions.started.load(Ordering::SeqCst), 14);
        close_state(machine, reader).await;
    });
}
