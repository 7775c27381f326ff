//! State machine tests for the change log: change causes and retention.
//!
//! The `shard` fixture already checks that each entry's change sets match its state transition.

use crate::shard::{Shard, call, delete, key, set, value_of};
use aspen_core::change::{Cause, ChangeSet};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, ComponentRef, LeaseId, Revision, ShardId, Timestamp, TxnId};
use aspen_core::limits::{LEASE_KEYS_MAX, TXN_OPS_MAX, VALUE_BYTES_MAX};
use aspen_core::state::{FirstRun, NewTimer, Retention, State, TimerQueue};
use aspen_core::transaction::{Expiry, Operation, Transact, WriteOp};
use aspen_core::two_phase::Prepare;

fn changes(shard: &Shard) -> Vec<ChangeSet> {
    shard.model.changes(Revision::default()).cloned().collect()
}

fn expiring(text: &str, expiry: Expiry) -> WriteOp {
    WriteOp::Set { key: key(text), value: value_of("x"), expiry }
}

#[test]
fn each_change_records_its_cause() {
    let mut shard = Shard::new();
    shard.transact(vec![], vec![set("a", "1"), expiring("b", Expiry::After(50))]);
    shard.call("append");
    let Command::Call(called) = call("append") else { unreachable!() };
    let ComponentRef::Hash(component) = called.component else { unreachable!() };
    let (home, args) = (called.key.clone(), called.args.clone());
    let (name, first) = (home.clone(), FirstRun::After(100));
    let new = NewTimer { call: called, first, every_ms: None };
    shard.run(Command::SetTimer(new));
    // TTL expiration gets its own revision, before the entry that runs the timer.
    shard.clock += 100;
    let run = TimerQueue::first_run(&shard.model, Timestamp::new(shard.clock)).unwrap().unwrap();
    shard.entry(None, Command::FireTimer(run));
    let txn =
        TxnId { started: Timestamp::new(shard.clock), coordinator: ShardId::new(0), nonce: 1 };
    let part = Transact::writes([set("a", "2")]);
    shard.entry(None, Command::Prepare(Prepare::of(txn, Default::default(), part)));

    let (caller, function) = (Caller::LOCAL, "append".to_string());
    let found: Vec<_> =
        changes(&shard).into_iter().map(|set| (set.time.get(), set.cause)).collect();
    let want = [
        (1_000, Cause::Transaction { caller }),
        (
            1_000,
            Cause::CallWithArguments {
                caller,
                component,
                function: function.clone(),
                key: home,
                args,
            },
        ),
        (1_000, Cause::Transaction { caller }),
        (1_100, Cause::Expiry),
        (1_100, Cause::Timer { name, component, function }),
    ];
    assert_eq!(found, want, "and what is only prepared changes nothing");
}

#[test]
fn oversized_previous_values_are_not_retained() {
    let mut shard = Shard::new();
    // Write more keys than `shard` tracks. This disables the fixture's check of change sets, which
    // expects every value to be retained.
    shard.transact(vec![], (0..300).map(|number| set(&number.to_string(), "1")).collect());
    let large = || value_of(vec![7; VALUE_BYTES_MAX]);
    let names = ["a", "b", "c", "d", "e"];
    let fill = |shard: &mut Shard| {
        for name in names {
            shard.transact(vec![], vec![WriteOp::set(key(name), large())]);
        }
    };
    let kept = |shard: &Shard| {
        let last = changes(shard).pop().unwrap();
        let had = last.changes.iter().map(|change| change.before.as_ref().unwrap().value.is_some());
        had.collect::<Vec<_>>()
    };
    fill(&mut shard);
    shard.transact(vec![], names.into_iter().take(4).map(delete).collect());
    assert_eq!(kept(&shard), [true; 4]);
    fill(&mut shard);
    // The request is small, but it deletes five maximum-size values.
    shard.transact(vec![], names.map(delete).into());
    assert_eq!(kept(&shard), [false; 5]);
}

#[test]
fn oversized_change_set_resets_the_change_log() {
    let mut shard = Shard::new();
    let leases = [1, 2].map(|number| LeaseId::new(number).on(ShardId::new(0)));
    let name = |lease: usize, number: usize| format!("{lease}/{number}/{}", "k".repeat(1_000));
    for (at, lease) in leases.iter().enumerate() {
        shard.run(Command::Transact(Transact {
            then: vec![Operation::Grant { ttl_ms: 60_000, anchor: None }],
            ..Transact::default()
        }));
        for part in 0..LEASE_KEYS_MAX / TXN_OPS_MAX {
            let keys = (0..TXN_OPS_MAX).map(|number| part * TXN_OPS_MAX + number);
            let writes = keys.map(|number| expiring(&name(at, number), Expiry::Lease(*lease)));
            let outcome = shard.transact(vec![], writes.collect());
            assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
        }
    }
    let horizon = |shard: &Shard| shard.model.resident().change_log.horizon().get();
    assert_eq!(horizon(&shard), 0);
    let then = leases.into_iter().map(Operation::Revoke).collect();
    shard.run(Command::Transact(Transact { then, ..Transact::default() }));
    assert_eq!((horizon(&shard), changes(&shard)), (shard.revision(), vec![]));
    shard.transact(vec![], vec![set("a", "1")]);
    assert_eq!((horizon(&shard), changes(&shard).len()), (shard.revision() - 1, 1));
}

#[test]
fn retention_change_compacts_immediately() {
    let mut shard = Shard::new();
    // Changes are discarded in parts, sized by the retention in effect when they were written.
    shard.retain(Retention { ms: 2_000, bytes: u64::MAX });
    for number in 0..100 {
        shard.clock += 10;
        shard.transact(vec![], vec![set("a", &number.to_string())]);
    }
    let mut retain = |ms, bytes| {
        shard.retain(Retention { ms, bytes });
        let kept = changes(&shard).len();
        shard.transact(vec![], vec![set("b", "1")]);
        (kept, changes(&shard).len())
    };
    let (all, more) = retain(u64::MAX, u64::MAX);
    assert_eq!((all, more), (100, 101));
    let (fewer, _) = retain(200, u64::MAX);
    assert!((20..=22).contains(&fewer), "{fewer}");
    assert_eq!(retain(0, u64::MAX), (0, 0));
    assert_eq!(retain(u64::MAX, 0), (0, 0));
    assert_eq!(retain(1_000, 1_000), (0, 1), "a re-enabled change log starts empty");
}
