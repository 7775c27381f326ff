//! The state hash depends on every part of the state, but not on its history.

use crate::shard::{Shard, delete, key, set, value_of};
use aspen_core::entry::Command;
use aspen_core::function::Call;
use aspen_core::ids::{ComponentRef, Name, Revision, ShardId, Timestamp, TxnId, Version};
use aspen_core::state::{FirstRun, Model, NewTimer, Resident, State, StateHash, hash_state};
use aspen_core::transaction::{Expiry, Operation, Transact, WriteOp};
use aspen_core::two_phase::Prepare;
use aspen_core::val::encode_vals;
use aspen_core::view::{Components, Record, View};

fn hash_with(view: &dyn View, resident: &Resident, shard: &Shard) -> StateHash {
    hash_state(view, resident, &shard.model.header(), &|_| true).unwrap().unwrap()
}

fn hash(shard: &Shard) -> StateHash {
    hash_with(&shard.model, shard.model.resident(), shard)
}

/// Returns a shard with keys, a lease with an attached key, a tombstone, a timer and a prepared
/// transaction, in addition to the fixture's initial sessions and component.
fn filled() -> Shard {
    let mut shard = Shard::new();
    shard.transact(vec![], vec![set("a", "1"), set("b", "2"), set("c", "3")]);
    let expiring =
        WriteOp::Set { key: key("d"), value: value_of("4"), expiry: Expiry::After(9_000) };
    shard.transact(vec![], vec![expiring, delete("c")]);
    let txn =
        TxnId { started: Timestamp::new(shard.clock), coordinator: ShardId::new(0), nonce: 1 };
    let component = ComponentRef::Name(Name::new("native").unwrap());
    let (function, args) = ("append".to_string(), encode_vals(&[]).unwrap());
    let call = Call {
        key: key("log"),
        component,
        function,
        args,
        reads: vec![],
        scope: Default::default(),
    };
    let first = FirstRun::After(9_000);
    shard.entry(None, Command::SetTimer(NewTimer { call, first, every_ms: None }));
    let part = Transact { then: vec![Operation::Write(set("e", "5"))], ..Transact::default() };
    shard.entry(None, Command::Prepare(Prepare::of(txn, Default::default(), part)));
    shard
}

#[test]
fn hash_is_determined_by_the_entries() {
    let (one, mut other) = (filled(), filled());
    assert_eq!(hash(&one), hash(&other));
    assert_eq!(hash(&one).keys, 3);
    other.entry(None, Command::Verify);
    assert_ne!(hash(&one).hash, hash(&other).hash, "the digest in the header went on");
}

/// Replicas running different builds compare this hash. Adding a header field changes it.
#[test]
fn hash_is_pinned() {
    let mut model = Model::new();
    let record = Record {
        value: value_of("v"),
        version: Version::new(1),
        create_revision: Revision::new(2),
        mod_revision: Revision::new(3),
        lease: aspen_core::ids::LeaseId::new(4),
    };
    model.set(&key("k"), record);
    let header =
        aspen_core::state::Header { profile: aspen_core::ids::ProfileId::new(2), ..model.header() };
    let hashed = hash_state(&model, model.resident(), &header, &|_| true);
    let hash = hashed.unwrap().unwrap();
    assert_eq!((hash.keys, hash.bytes), (1, 87));
    let want = "79a089aeb1df5a6133f02ebc879f29a5345085448f3ded852e65e55488ba0c0d";
    assert_eq!(hash.to_string(), want);
}

#[test]
fn hash_covers_every_field_of_a_record() {
    let shard = filled();
    let whole = hash(&shard);
    let changes: [fn(&mut Record); 5] = [
        |record| record.value = value_of("2 "),
        |record| record.version = Version::new(9),
        |record| record.create_revision = Revision::new(9),
        |record| record.mod_revision = Revision::new(9),
        |record| record.lease = aspen_core::ids::LeaseId::new(9),
    ];
    for change in changes {
        let mut model = shard.model.clone();
        let mut record = model.get(&key("b")).unwrap().unwrap();
        change(&mut record);
        model.set(&key("b"), record);
        assert_ne!(hash_with(&model, model.resident(), &shard).hash, whole.hash);
    }
    // Remove a record, then store it under a different key.
    let mut model = shard.model.clone();
    let record = model.get(&key("b")).unwrap().unwrap();
    model.remove(&key("b"));
    assert_ne!(hash_with(&model, model.resident(), &shard).hash, whole.hash);
    model.set(&key("bb"), record);
    assert_ne!(hash_with(&model, model.resident(), &shard).hash, whole.hash);
}

#[test]
fn hash_covers_names_and_in_memory_state() {
    let shard = filled();
    let whole = hash(&shard);
    let mut model = shard.model.clone();
    let (name, _) = model.aliases().unwrap().remove(0);
    model.remove_alias(&name);
    assert_ne!(hash_with(&model, model.resident(), &shard).hash, whole.hash);
    let mut model = shard.model.clone();
    model.add_tombstone(&key("z"), model.header().revision);
    assert_ne!(hash_with(&model, model.resident(), &shard).hash, whole.hash);
    let parts: [fn(&mut Resident); 4] = [
        |resident| resident.sessions = Default::default(),
        |resident| resident.leases = Default::default(),
        |resident| resident.tombstones.compact(Revision::new(1)),
        |resident| resident.locks = Default::default(),
    ];
    for forget in parts {
        let mut resident = shard.model.resident().clone();
        forget(&mut resident);
        assert_ne!(hash_with(&shard.model, &resident, &shard).hash, whole.hash);
    }
    let mut resident = shard.model.resident().clone();
    resident.take_changes();
    assert_eq!(
        hash_with(&shard.model, &resident, &shard),
        whole,
        "pending writes are not part of the state"
    );
}

#[test]
fn abandoned_hash_is_canceled() {
    let shard = filled();
    let header = shard.model.header();
    let resident = shard.model.resident();
    let mut seen = vec![];
    for stop_at in 1..=4 {
        let asked = std::cell::Cell::new(0);
        let continues = |keys| {
            asked.set(keys);
            keys < stop_at
        };
        let ended = hash_state(&shard.model, resident, &header, &continues).unwrap();
        seen.push((asked.get(), ended.is_some()));
    }
    assert_eq!(seen, [(1, false), (2, false), (3, false), (3, true)]);
}

#[test]
fn missing_component_is_a_fault() {
    let shard = filled();
    let mut model = shard.model.clone();
    let (_, alias) = model.aliases().unwrap().remove(0);
    model.remove_component(&alias.current().component);
    let fault = hash_state(&model, model.resident(), &shard.model.header(), &|_| true).unwrap_err();
    assert_eq!(fault.what, "hashing a component");
}
