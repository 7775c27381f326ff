//! Checks that the harness and the state machine assign the same versions and revisions.
//!
//! A call's writes reach the state machine as one write per key, in order of keys. Here they are
//! computed from the steps of the call, and applied as a transaction.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use aspen_core::apply::apply;
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Entry, Outcome};
use aspen_core::function::NoFunctions;
use aspen_core::ids::{Caller, ShardId, Timestamp};
use aspen_core::key::{Key, Value};
use aspen_core::placement::tag;
use aspen_core::state::{Model, State};
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::view::View;
use aspen_guest::{store, testing::Harness};
use proptest::prelude::*;

/// A put or delete on a small key set.
type Step = (u8, bool);

/// Number of keys in the test.
const KEYS: u8 = 4;

/// Returns the net writes of a call with these steps.
fn writes(model: &Model, steps: &[Step]) -> Vec<WriteOp> {
    let mut last = BTreeMap::new();
    last.extend(steps.iter().copied());
    let write = |(number, is_put): (u8, bool)| {
        let key = Key::new(vec![number]).unwrap();
        let is_stored = model.get(&key).unwrap().is_some();
        if is_put {
            Some(WriteOp::set(key, Value::try_from("value").unwrap()))
        } else {
            is_stored.then_some(WriteOp::Delete { key })
        }
    };
    last.into_iter().filter_map(write).collect()
}

fn transact(model: &mut Model, writes: Vec<WriteOp>) {
    let command = Command::Transact(Transact::writes(writes));
    let stamp = Timestamp::new(1_000);
    let entry = Entry {
        layout: Default::default(),
        quantum: None,
        stamp,
        seed: 1,
        caller: Caller::LOCAL,
        tenant: None,
        claim: None,
        request: None,
        command,
    };
    let applied = apply(model, &NoFunctions, ShardId::new(0), &entry).unwrap();
    let outcome: Outcome = decode(&applied.outcome).unwrap();
    assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
}

#[test]
fn harness_and_router_agree_on_tags() {
    let keys = ["a", "b", "{a}", "{a}x", "x{a}", "{b}", "{}a", "{a", "a}", "{a}{b}", "{}{a}"];
    for (one, other) in keys.iter().flat_map(|one| keys.map(|other| (*one, other))) {
        let call = || Harness::new().run(|| [one, other].map(store::exists));
        let is_refused = catch_unwind(call).is_err();
        assert_eq!(is_refused, tag(one.as_bytes()) != tag(other.as_bytes()), "{one} {other}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn harness_and_state_machine_agree_on_versions(
        calls in prop::collection::vec(
            prop::collection::vec((0..KEYS, any::<bool>()), 0..6),
            0..12,
        ),
    ) {
        let (mut shard, mut model) = (Harness::new().cross_shard(), Model::new());
        for steps in calls {
            let writes = writes(&model, &steps);
            if !writes.is_empty() {
                transact(&mut model, writes);
            }
            shard.run(|| {
                for (number, is_put) in steps {
                    if is_put {
                        store::put([number], "value");
                    } else {
                        store::delete([number]);
                    }
                }
            });
            prop_assert_eq!(shard.revision(), model.header().revision.get());
            for number in 0..KEYS {
                let record = model.get(&Key::new(vec![number]).unwrap()).unwrap();
                let counted = record.map(|of| {
                    [of.version.get(), of.create_revision.get(), of.mod_revision.get()]
                });
                let found = shard.get_versioned([number]);
                let found = found.map(|of| [of.version, of.create_revision, of.mod_revision]);
                prop_assert_eq!(found, counted);
            }
        }
    }
}
