//! Groups of cross-shard calls. Under every order of their messages, their reservations and a rival
//! write, with a crash or a duplicate at any step, the result is that of a serial execution.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::catalog_changes::upload;
use crate::cross_shard::{Attempt, World, key, requester, router, txn};
use aspen_core::apply::resolve;
use aspen_core::cross_shard::{
    Coordinator, CoordinatorReply, CrossShardCall, Fetch, Fetched, Group, GroupView, Member,
    ReadCache, Run, Source,
};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::{Call, CallEnd, CallResult};
use aspen_core::ids::{ComponentHash, ComponentRef, Name, Owner, ShardId, Timestamp, TxnId};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::limits::{CLIENT_RESERVATIONS_MAX, READ_AHEAD_BYTES};
use aspen_core::refusal::Refusal;
use aspen_core::state::State;
use aspen_core::transaction::{Transact, WriteOp};
use aspen_core::two_phase::{LockSet, Reserve};
use aspen_core::view::{Alias, Components, HostError, View};
use bytes::Bytes;
use proptest::prelude::*;

impl Source for World {
    fn fetch(&self, fetches: Vec<(ShardId, Fetch)>) -> Result<Vec<Fetched>, HostError> {
        let model = |shard: ShardId| &self.models[usize::from(shard.get())];
        fetches.iter().map(|(at, fetch)| fetch.read(model(*at), model(*at).header())).collect()
    }
}

impl Components for World {
    fn component(&self, _: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        unreachable!()
    }

    fn alias(&self, _: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        unreachable!()
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        unreachable!()
    }
}

fn world() -> World {
    let mut world = World::new();
    world.one(0, upload("f", "f"));
    world
}

/// Returns the member for a call that has read through `view`.
fn member(world: &World, id: u8, view: GroupView<'_>, writes: Vec<WriteOp>) -> Member {
    let component = ComponentRef::Name(Name::new("f").unwrap());
    let call = Call::new(key(0, "a"), component, "f".into(), Bytes::new());
    let resolved = resolve(&world.models[0], &call.component, &call.key).unwrap().unwrap();
    let header = world.models[0].header();
    let requester = requester(id.into());
    let call = CrossShardCall { call, requester, seed: 0, timer: None, resolved, header };
    let end = CallEnd::Returned(Bytes::new());
    let result = CallResult { end, writes, ..CallResult::refused(Refusal::Preempted) };
    call.member(&Run { result, footprint: view.into_footprint(), time: header.clock, micros: 0 })
        .unwrap()
}

fn list(view: &dyn View, key: &Key) -> Vec<u8> {
    view.get(key).unwrap().map_or(vec![], |record| record.value.as_bytes().to_vec())
}

fn append(view: &dyn View, key: &Key, id: u8) -> WriteOp {
    WriteOp::set(key.clone(), Value::new([list(view, key), vec![id]].concat()).unwrap())
}

/// The keys to which each call appends its ID. Call 2 depends on call 1, and call 3 on neither.
fn calls() -> [(u8, [Key; 2]); 3] {
    [
        (1, [key(0, "a"), key(1, "b")]),
        (2, [key(0, "a"), key(2, "c")]),
        (3, [key(1, "d"), key(2, "e")]),
    ]
}

fn attempt(world: World, nonce: u64, ids: &[u8], reserves: bool) -> Attempt {
    let mut group = Group::default();
    let mut cache = ReadCache::new(router());
    for (id, keys) in calls().iter().filter(|(id, _)| ids.contains(id)) {
        let view = GroupView::new(&world, &mut cache, &group);
        let writes = keys.iter().map(|key| append(&view, key, *id)).collect();
        let member = member(&world, *id, view, writes);
        group.push(member).unwrap();
    }
    let mut coordinator = Coordinator::new(txn(nonce), Owner::ADMIN, group);
    if reserves {
        coordinator.reserved(txn(nonce).started, router().all());
    }
    Attempt::of(world, coordinator)
}

fn reserve(world: &mut World, nonce: u64, priority: u64) {
    let locks = LockSet { writes: [key(1, "b")].into(), ..LockSet::default() };
    let priority = Timestamp::new(priority);
    world.one(
        1,
        Command::Reserve(Reserve { txn: txn(nonce), owner: Owner::ADMIN, priority, locks }),
    );
}

/// Appends to a key of call 1 with a single-shard write. Returns true if that commits.
fn rival(world: &mut World) -> bool {
    let write = Transact::writes([append(&world.models[1], &key(1, "b"), 9)]);
    matches!(world.one(1, Command::Transact(write)), Outcome::Committed { .. })
}

/// Something that happens once, at any point.
#[derive(Clone, Copy)]
enum Interference {
    Rival,
    /// The attempt's own reservation, which may be late.
    Reserve,
    OlderReserve,
    Duplicate,
    /// Leaders resolve the locks, although the driver is alive.
    Sweep,
}

/// Visits every order of events. `has_rival` is true once the rival write has committed.
fn explore(
    attempt: &Attempt,
    left: &[Interference],
    has_rival: bool,
    seen: &mut BTreeSet<Vec<u8>>,
) {
    seen.insert(check_after_crash(attempt, has_rival));
    for at in 0..attempt.in_flight.len() {
        let mut next = attempt.clone();
        let action = next.in_flight.remove(at);
        next.deliver(action);
        explore(&next, left, has_rival, seen);
    }
    for at in 0..left.len() {
        let mut next = attempt.clone();
        let mut left = left.to_vec();
        let mut has_rival = has_rival;
        match left.remove(at) {
            Interference::Rival => has_rival = rival(&mut next.world),
            Interference::Reserve => reserve(&mut next.world, 1, 1_000),
            Interference::OlderReserve => reserve(&mut next.world, 7, 999),
            Interference::Duplicate => {
                attempt.in_flight.iter().take(1).for_each(|it| next.deliver(it.clone()))
            }
            Interference::Sweep => next.world.sweep(),
        }
        explore(&next, &left, has_rival, seen);
    }
}

/// Resolves the locks, retries every call, and checks the lists. Returns the calls that had
/// committed before the retries.
fn check_after_crash(attempt: &Attempt, has_rival: bool) -> Vec<u8> {
    let count = |world: &World, key: &Key, id: u8| {
        let model = &world.models[usize::from(router().shard(key.as_bytes()).get())];
        list(model, key).iter().filter(|it| **it == id).count()
    };
    let mut world = attempt.world.clone();
    world.sweep();
    let mut committed = vec![];
    for (at, (id, keys)) in calls().iter().enumerate() {
        let [one, other] = keys.each_ref().map(|key| count(&world, key, *id));
        assert_eq!(one, other, "call {id} is atomic");
        match attempt.replies.get(at) {
            Some(CoordinatorReply::Outcome(_)) => assert_eq!(one, 1),
            Some(CoordinatorReply::Unknown) | None => {}
            Some(_) => assert_eq!(one, 0),
        }
        committed.extend((one == 1).then_some(*id));
    }
    let mut open = vec![1, 2, 3];
    for nonce in [20, 30] {
        let mut again = self::attempt(world, nonce, &open, false);
        again.run();
        let mut replies = again.replies.iter();
        open.retain(|_| replies.next() == Some(&CoordinatorReply::Aborted));
        world = again.world;
    }
    for (id, keys) in calls() {
        assert_eq!(keys.map(|key| count(&world, &key, id)), [1, 1], "call {id} is applied once");
    }
    assert_eq!(count(&world, &key(1, "b"), 9), usize::from(has_rival));
    assert!(world.models.iter().all(|model| model.resident().locks.is_free()));
    committed
}

#[test]
fn group_is_serializable_and_each_call_commits_once_in_every_interleaving() {
    use Interference::*;
    let mut seen = BTreeSet::new();
    for events in [&[Rival, Reserve][..], &[Rival, Duplicate], &[OlderReserve], &[Sweep]] {
        explore(&attempt(world(), 1, &[1, 2, 3], true), events, false, &mut seen);
    }
    assert_eq!(seen, [vec![], vec![3], vec![1, 2, 3]].into());
}

#[test]
fn reservation_blocks_only_younger_writes_and_attempts() {
    for (priority, is_older) in [(999, true), (1_001, false)] {
        let mut world = world();
        reserve(&mut world, 7, priority);
        assert_eq!(rival(&mut world.clone()), !is_older);
        for reserves in [false, true] {
            let mut attempt = attempt(world.clone(), 1, &[1], reserves);
            attempt.run();
            let is_blocked = attempt.reply == Some(CoordinatorReply::Locked(txn(7), key(1, "b")));
            assert_eq!(is_blocked, is_older || !reserves);
        }
    }
}

/// Reserves the rival's key for a client, and returns the reservation unless it is refused.
fn reserve_for_client(world: &mut World, owner: u64, started: u64, nonce: u64) -> Option<TxnId> {
    let txn = TxnId::of_client(Timestamp::new(started), nonce);
    let locks = LockSet { reads: [key(1, "b")].into(), ..LockSet::default() };
    let reserve = Reserve { txn, owner: Owner::new(owner), priority: txn.started, locks };
    (world.one(1, Command::Reserve(reserve)) == Outcome::Ticked).then_some(txn)
}

#[test]
fn holder_of_a_reservation_waits_only_for_older_ones() {
    let mut world = world();
    let older = reserve_for_client(&mut world, 1, 990, 1).unwrap();
    let younger = reserve_for_client(&mut world, 1, 995, 2).unwrap();
    let mut write = |reservation| {
        let append = append(&world.models[1], &key(1, "b"), 9);
        world.one(1, Command::Transact(Transact { reservation, ..Transact::writes([append]) }))
    };
    let locked = |by| Outcome::Refused(Refusal::Locked { by });
    assert_eq!(write(None), locked(younger));
    assert_eq!(write(Some(TxnId::of_client(Timestamp::new(1), 3))), locked(younger));
    assert_eq!(write(Some(younger)), locked(older));
    assert!(matches!(write(Some(older)), Outcome::Committed { .. }));
}

#[test]
fn clients_of_one_principal_hold_a_limited_number_of_reservations() {
    let mut world = world();
    let limit = CLIENT_RESERVATIONS_MAX as u64;
    for nonce in 0..limit {
        assert!(reserve_for_client(&mut world, 1, 990, nonce).is_some());
    }
    assert_eq!(reserve_for_client(&mut world, 1, 990, limit), None);
    assert!(reserve_for_client(&mut world, 1, 990, 0).is_some(), "it replaces an existing one");
    assert!(reserve_for_client(&mut world, 2, 990, limit).is_some());
}

/// Otherwise, each short scan could add a page from every shard to the cache.
#[test]
fn read_ahead_caches_nothing_beyond_the_shortest_page() {
    let put = |world: &mut World, shard: u16, name: &str, value: Vec<u8>| {
        let write = WriteOp::set(key(shard, name), Value::new(value).unwrap());
        world.one(shard, Command::Transact(Transact::writes([write])));
    };
    let mut world = world();
    put(&mut world, 0, "a", vec![0; READ_AHEAD_BYTES]);
    put(&mut world, 1, "b", vec![1]);
    let group = Group::default();
    let mut cache = ReadCache::new(router());
    let range = KeyRange::from(*b"a"..*b"c");
    GroupView::new(&world, &mut cache, &group).scan(&range, false, &mut |_, _| false).unwrap();
    put(&mut world, 1, "b", vec![2]);
    assert_eq!(list(&GroupView::new(&world, &mut cache, &group), &key(1, "b")), [2]);
}

proptest! {
    /// Each call scans a range on all shards, and then writes or deletes a key.
    #[test]
    fn scans_see_earlier_members_and_conflict_only_where_they_read(
        stored in prop::collection::btree_set(0..40u8, 0..40),
        steps in prop::collection::vec(
            (0..40u8, 0..40u8, any::<bool>(), 1..30usize, 0..80u8), 1..6
        ),
        changed in 0..40u8,
    ) {
        let key = |number: u8| Key::new([number]).unwrap();
        let put = |number| WriteOp::set(key(number), Value::new([0; 700]).unwrap());
        let mut world = world();
        let write = |world: &mut World, number| {
            let shard = router().shard(&[number]).get();
            world.one(shard, Command::Transact(Transact::writes([put(number)])));
        };
        stored.iter().for_each(|number| write(&mut world, *number));
        let mut versions = BTreeMap::from_iter(stored.iter().map(|number| (*number, 1)));
        let mut group = Group::default();
        let mut cache = ReadCache::new(router());
        let mut is_stale = vec![];
        for ((start, length, reverse, limit, written), id) in steps.into_iter().zip(1..) {
            let mut range = KeyRange::from([start]..[start + length]);
            let view = GroupView::new(&world, &mut cache, &group);
            let mut found = vec![];
            view.scan(&range, reverse, &mut |key, record| {
                found.push((key[0], record.version.get()));
                found.len() < limit
            }).unwrap();
            let mut expected = Vec::from_iter(versions.clone());
            expected.retain(|(number, _)| range.contains(&[*number]));
            if reverse {
                expected.reverse();
            }
            expected.truncate(limit);
            prop_assert_eq!(&found, &expected);
            if let Some((last, _)) = found.get(limit - 1) {
                range = range.up_to(&key(*last), reverse);
            }
            is_stale.push(range.contains(&[changed]));
            let write = if let Some(number) = written.checked_sub(40) {
                versions.remove(&number);
                WriteOp::Delete { key: key(number) }
            } else {
                *versions.entry(written).or_default() += 1;
                put(written)
            };
            let member = member(&world, id, view, vec![write]);
            group.push(member).unwrap();
        }
        write(&mut world, changed);
        let mut attempt = Attempt::of(world, Coordinator::new(txn(1), Owner::ADMIN, group));
        attempt.run();
        let found = attempt.replies.iter().map(|reply| *reply == CoordinatorReply::Stale);
        prop_assert_eq!(Vec::from_iter(found), is_stale);
    }
}
