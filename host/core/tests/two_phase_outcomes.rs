//! Each cross-shard transaction or call has a single outcome, however its attempts finish.

use crate::catalog_changes::{canary, point, remove, upload};
use crate::cross_shard::{Attempt, World, key, set, transact};
use aspen_core::codec::decode;
use aspen_core::cross_shard::{Action, CoordinatorReply};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::CallEnd;
use aspen_core::ids::{ComponentHash, ComponentRef, Fuel, Name, RequestId, SessionId};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Model, State};
use aspen_core::transaction::{Expectation, Read, WriteOp};
use aspen_core::two_phase::FunctionRun;
use bytes::Bytes;

/// The client retries after a slow response. One attempt hits a conflict that is gone by the time
/// the other prepares. Whichever is logged first determines the outcome of both.
#[test]
fn txn_reported_conflict_is_the_outcome_of_every_attempt() {
    let (a, b) = (key(0, "a"), key(1, "b"));
    let reads = vec![Read::key(b.clone(), Expectation::Absent)];
    let wanted = transact(reads, vec![set(&a, "1"), set(&b, "1")]);
    for committed_first in [false, true] {
        let mut world = World::new();
        world.one(1, Command::Transact(transact(vec![], vec![set(&b, "0")])));
        let mut first = Attempt::new(world, 1, &wanted);
        first.run();
        let Some(CoordinatorReply::Outcome(conflict)) = first.reply else {
            panic!("{:?}", first.reply)
        };
        let reported: Outcome = decode(&conflict).unwrap();
        assert!(matches!(reported, Outcome::Conflict { .. }), "{reported:?}");
        let conclude = Command::Conclude(Box::new(reported));
        let mut world = first.world;
        world.one(
            1,
            Command::Transact(transact(vec![], vec![WriteOp::Delete { key: b.clone() }.into()])),
        );

        let mut second = Attempt::new(world, 2, &wanted);
        let request = Some(second.request);
        // Deliver both votes, leaving the decision in flight.
        (0..2).for_each(|_| {
            let next = second.in_flight.remove(0);
            second.deliver(next)
        });
        assert!(matches!(&second.in_flight[..], [Action::Decide(_)]), "{:?}", second.in_flight);
        if committed_first {
            second.run();
            let kept = second.world.apply(0, request, conclude);
            assert_eq!(second.reply, Some(CoordinatorReply::Outcome(kept.clone())));
            assert!(matches!(decode(&kept), Ok(Outcome::Committed { .. })));
        } else {
            assert_eq!(second.world.apply(0, request, conclude), conflict);
            second.run();
            assert_eq!(second.reply, Some(CoordinatorReply::Outcome(conflict)));
        }
        second.world.sweep();
        let done = u64::from(committed_first);
        assert_eq!([&a, &b].map(|key| second.world.version(key)), [done; 2]);
        let locked = |model: &Model| model.resident().locks.all_prepared().count();
        assert!(second.world.models.iter().all(|model| locked(model) == 0));
    }
}

fn hash(bytes: &str) -> ComponentHash {
    ComponentHash::of(bytes.as_bytes())
}

/// Returns commands that change components or aliases. Each comes with a component reference and a
/// flag that is true if the command changes what the reference resolves to.
fn component_changes() -> [(ComponentRef, Command, bool); 9] {
    let name = Name::new("bank").unwrap();
    let by_name = ComponentRef::Name(name);
    let by_hash = ComponentRef::Hash(hash("one"));
    [
        (by_name.clone(), upload("bank", "three"), true),
        (by_name.clone(), point("bank", hash("two")), true),
        (by_name.clone(), canary("bank", hash("two"), 100), true),
        (by_name.clone(), remove("bank"), true),
        (by_hash.clone(), remove("bank"), true),
        (by_hash, point("bank", hash("two")), false),
        (by_name.clone(), canary("bank", hash("two"), 0), false),
        (by_name.clone(), point("bank", hash("one")), false),
        (by_name, upload("other", "three"), false),
    ]
}

/// A cross-shard call commits only if its component is still current when the decision is applied.
/// If another component is activated first, the attempt aborts with no effect and the call is
/// retried.
#[test]
fn txn_cross_shard_call_commits_only_for_the_intended_component() {
    let (a, b) = (key(0, "a"), key(1, "b"));
    let wanted = transact(vec![], vec![set(&a, "1"), set(&b, "1")]);
    let response = |named: &ComponentRef, component| {
        let end = CallEnd::Returned(Bytes::from_static(&[1, 0]));
        let (named, key, function) = (named.clone(), a.clone(), "f".into());
        let (fuel, writes, log, micros) = (Fuel::new(9), 2, vec![], 1);
        let ran = FunctionRun {
            named,
            key,
            component,
            function,
            end,
            fuel,
            writes,
            log,
            micros,
            is_new_instance: false,
        };
        Some(Box::new(ran))
    };
    for (named, change, is_another) in component_changes() {
        // `after` counts delivered messages: none, one vote, both votes, the decision.
        for after in 0..4 {
            let mut world = World::new();
            world.one(0, upload("bank", "one"));
            world.one(0, upload("spare", "two"));
            let mut first = Attempt::answering(world, 1, &wanted, response(&named, hash("one")));
            (0..after).for_each(|_| {
                let next = first.in_flight.remove(0);
                first.deliver(next)
            });
            first.world.one(0, change.clone());
            first.run();
            let Some(CoordinatorReply::Outcome(reported)) = &first.reply else {
                panic!("{:?}", first.reply)
            };
            let undone = is_another && after < 3;
            match decode(reported).unwrap() {
                Outcome::Refused(Refusal::ComponentChanged) if undone => {}
                Outcome::Returned { .. } if !undone => {}
                other => panic!("{change:?} after {after}: {other:?}"),
            }
            let done = u64::from(!undone);
            assert_eq!([&a, &b].map(|key| first.world.version(key)), [done; 2], "all or none");
            let locked = |world: &World| {
                let of = |model: &Model| model.resident().locks.all_prepared().count();
                world.models.iter().map(of).sum::<usize>()
            };
            assert_eq!(locked(&first.world), 0);
            // Retry as the node would; the call is applied exactly once.
            let response = response(&ComponentRef::Hash(hash("two")), hash("two"));
            let mut again = Attempt::answering(first.world, 2, &wanted, response);
            again.run();
            assert!(matches!(
                again.reply,
                Some(CoordinatorReply::Outcome(reported)) if !Outcome::is_refusal(&reported)
            ));
            assert_eq!([&a, &b].map(|key| again.world.version(key)), [1; 2]);
            again.world.sweep();
            assert_eq!(locked(&again.world), 0);
        }
    }
}

/// Even a transient refusal is cached once it has been reported to the client.
#[test]
fn txn_retry_of_a_concluded_request_returns_the_recorded_outcome() {
    let mut world = World::new();
    let request = Some(RequestId { session: SessionId::new(1), sequence: 1, acknowledged: 0 });
    let full = Outcome::Refused(Refusal::TooManyPrepared);
    let reported = world.apply(0, request, Command::Conclude(Box::new(full.clone())));
    assert_eq!(decode::<Outcome>(&reported).unwrap(), full);
    let write = Command::Transact(transact(vec![], vec![set(&key(0, "a"), "1")]));
    assert_eq!(world.apply(0, request, write), reported);
}

/// A late `Conclude` command has no effect if the client has already acknowledged the request or
/// its session is closed.
#[test]
fn txn_late_conclusion_is_discarded() {
    let mut world = World::new();
    let request = |session, sequence, acknowledged| {
        Some(RequestId { session: SessionId::new(session), sequence, acknowledged })
    };
    let write = || Command::Transact(transact(vec![], vec![set(&key(0, "a"), "1")]));
    world.apply(0, request(1, 5, 5), write());
    let kept = |world: &World| {
        let sessions = &world.models[0].resident().sessions;
        sessions.all().map(|(_, outcomes)| outcomes.len()).sum::<usize>()
    };
    assert_eq!(kept(&world), 1);
    let conclude = || Command::Conclude(Box::new(Outcome::Refused(Refusal::TooManyPrepared)));
    let late = [
        (request(1, 4, 0), Refusal::SequenceExpired),
        (request(1, 4, 4), Refusal::SequenceExpired),
        (request(9, 1, 0), Refusal::SessionUnknown),
    ];
    for (request, refusal) in late {
        let reported: Outcome = decode(&world.apply(0, request, conclude())).unwrap();
        assert_eq!(reported, Outcome::Refused(refusal));
        assert_eq!(kept(&world), 1);
    }
}
