//! Tests ownership and shares during apply: a tenant can neither use other tenants' resources nor
//! crowd them out.

use aspen_core::access::{Tenant, share_of};
use aspen_core::entry::{Command, Outcome, UploadPart};
use aspen_core::function::{Call, GuestFault};
use aspen_core::ids::{
    Caller, ComponentHash, ComponentRef, LeaseId, Owner, RequestId, SessionId, ShardId, Timestamp,
    TxnId,
};
use aspen_core::key::Pattern;
use aspen_core::limits::*;
use aspen_core::refusal::{Refusal, Resource};
use aspen_core::state::{LeaseImage, Leases, RequestStatus, Retention, Sessions, State};
use aspen_core::transaction::{Expiry, Operation, OperationResult, Transact, WriteOp};
use aspen_core::two_phase::{Branch, Finish, Prepare};
use aspen_core::view::Components;
use bytes::Bytes;

use super::name;
use crate::catalog_changes::{assert_changed, canary, commit, deploy_bytes, point};
use crate::shard::{Shard, call, key, value_of};

fn owner(principal: &str) -> Owner {
    Owner::of(&name(principal))
}

/// Sets the principal for subsequent entries; "admin" is an administrator.
fn act<'a>(shard: &'a mut Shard, principal: &str) -> &'a mut Shard {
    let write = vec![Pattern::all()];
    shard.tenant = (principal != "admin").then(|| Tenant { write, ..owner(principal).into() });
    shard
}

fn operate(shard: &mut Shard, then: Vec<Operation>) -> Outcome {
    shard.run(Command::Transact(Transact { then, ..Transact::default() }))
}

fn grant(shard: &mut Shard) -> LeaseId {
    match operate(shard, vec![Operation::Grant { ttl_ms: 9_000, anchor: None }]) {
        Outcome::Committed { results, .. }
            if let [OperationResult::Granted { lease }] = results[..] =>
        {
            lease
        }
        other => panic!("{other:?}"),
    }
}

fn put(text: &str, expiry: Expiry) -> Operation {
    WriteOp::Set { key: key(text), value: value_of(""), expiry }.into()
}

fn over(resource: Resource) -> Outcome {
    Outcome::Refused(Refusal::OverShare { resource })
}

fn upload(shard: &mut Shard, alias: &str, bytes: impl AsRef<[u8]>) -> Outcome {
    shard.run(commit(deploy_bytes(alias, bytes)))
}

fn part(whole: &Bytes, offset: usize) -> Command {
    let bytes = whole.slice(offset..whole.len().min(offset + UPLOAD_PART_BYTES_MAX));
    let (component, total) = (ComponentHash::of(whole), whole.len() as u64);
    Command::UploadPart(UploadPart { component, total, offset: offset as u64, bytes })
}

fn call_by_name(alias: &str) -> Call {
    let Command::Call(call) = call("append") else { panic!() };
    Call { component: ComponentRef::Name(name(alias)), ..call }
}

#[test]
fn lease_is_restricted_to_its_owner_and_administrators() {
    let shard = &mut Shard::new();
    for holder in ["ada", "admin"] {
        let lease = grant(act(shard, holder));
        let uses =
            [put("k", Expiry::Lease(lease)), Operation::KeepAlive(lease), Operation::Revoke(lease)];
        for operation in uses.clone() {
            let refused = operate(act(shard, "eve"), vec![operation]);
            assert_eq!(refused, Outcome::Refused(Refusal::LeaseNotOwned { lease }));
        }
        assert!(matches!(operate(act(shard, holder), uses[..2].into()), Outcome::Committed { .. }));
        assert!(matches!(operate(act(shard, "admin"), uses.into()), Outcome::Committed { .. }));
    }
}

/// Fills the leases of `owner` with keys, until those of the shard use `total` bytes.
fn fill_leases(shard: &mut Shard, owner: Owner, total: usize) {
    // Each key counts as 1 KiB. Its clones share their memory.
    let long = key(&"k".repeat(928));
    assert_eq!(Leases::bytes_of_key(&long), 1 << 10);
    let due = Timestamp::new(1 << 40);
    let leases = &mut shard.model.resident_mut().leases;
    while leases.shared_key_bytes().total() < total {
        let lease = LeaseId::new(1_000 + leases.len() as u64);
        leases.restore(LeaseImage {
            lease,
            ttl_ms: 1,
            due,
            is_private: false,
            owner,
            anchor: None,
        });
        leases.attach(lease, &long);
    }
}

#[test]
fn memory_of_keys_attached_to_leases_is_bounded_and_shared() {
    let shard = &mut Shard::new();
    let lease = grant(act(shard, "eve"));
    let attach = |shard: &mut Shard, letter: &str| {
        let then = vec![put(&letter.repeat(928), Expiry::Lease(lease))];
        shard.entry_unchecked(Command::Transact(Transact { then, ..Transact::default() }))
    };
    fill_leases(shard, owner("eve"), share_of(LEASED_KEYS_BYTES_MAX) - 1024);
    assert!(matches!(attach(shard, "a"), Outcome::Committed { .. }));
    assert_eq!(attach(shard, "b"), over(Resource::LeasedKeyBytes));

    fill_leases(act(shard, "admin"), Owner::ADMIN, LEASED_KEYS_BYTES_MAX - 1024);
    assert!(matches!(attach(shard, "b"), Outcome::Committed { .. }));
    assert_eq!(attach(shard, "c"), Outcome::Refused(Refusal::TooManyLeasedKeys));
    assert!(shard.model.resident().memory_bytes() > LEASED_KEYS_BYTES_MAX);
}

#[test]
fn tenant_is_limited_to_a_quarter_of_the_leases_even_across_shards() {
    let shard = &mut Shard::new();
    let (due, owner) = (Timestamp::new(1 << 40), owner("eve"));
    for number in 0..share_of(LEASES_MAX) as u64 - 1 {
        let lease = LeaseId::new(1_000 + number);
        let image = LeaseImage { lease, ttl_ms: 1, due, is_private: false, owner, anchor: None };
        shard.model.resident_mut().leases.grant(image);
    }
    let txn = |nonce| TxnId { started: Timestamp::new(1_000), coordinator: ShardId::new(1), nonce };
    let prepare = |nonce, text| {
        let part = Transact { then: vec![put(text, Expiry::After(9_000))], ..Transact::default() };
        Command::Prepare(Prepare::of(txn(nonce), owner, part))
    };
    assert!(matches!(shard.entry(None, prepare(1, "a")), Outcome::Prepared(_)));
    assert_eq!(shard.entry(None, prepare(2, "b")), over(Resource::Leases));
    let finish =
        Finish { txn: txn(1), prepare_id: None, branches: vec![Some(Branch::Then)], time: None };
    shard.entry(None, Command::Finish(finish));
    let one_more = vec![put("c", Expiry::After(9_000))];
    assert_eq!(operate(act(shard, "eve"), one_more), over(Resource::Leases));
    grant(act(shard, "ada"));
}

#[test]
fn tenant_revokes_one_full_lease_at_a_time() {
    let shard = &mut Shard::new();
    let leases = [grant(act(shard, "eve")), grant(shard)];
    for (chunk, lease) in leases.into_iter().cycle().take(6).enumerate() {
        let attach = |number| put(&format!("{chunk}/{number}"), Expiry::Lease(lease));
        operate(shard, (0..TXN_OPS_MAX).map(attach).collect());
    }
    let both = operate(shard, leases.map(Operation::Revoke).into());
    assert_eq!(both, Outcome::Refused(Refusal::RevokesTooMany));
    assert!(matches!(
        operate(shard, vec![Operation::Revoke(leases[0])]),
        Outcome::Committed { .. }
    ));
}

#[test]
fn tenant_evicts_only_its_own_sessions_and_outcomes() {
    let (mut sessions, now) = (Sessions::default(), Timestamp::new(1));
    let request = |id| RequestId { session: SessionId::new(id), sequence: 1, acknowledged: 0 };
    sessions.open(SessionId::new(1), Caller::LOCAL, owner("ada"), now);
    sessions.keep(&request(1), now, "kept".into());
    let large = Bytes::from(vec![0; 1 << 20]);
    for id in 2..SESSIONS_MAX as u64 + 100 {
        sessions.open(SessionId::new(id), Caller::LOCAL, owner("eve"), now);
        if id >= SESSIONS_MAX as u64 {
            sessions.keep(&request(id), now, large[..].into());
        }
        assert!(sessions.held().0.held(owner("eve")) <= share_of(SESSIONS_MAX));
    }
    assert_eq!(sessions.held().1.held(owner("eve")), share_of(SESSIONS_BYTES_MAX));
    assert_eq!(sessions.status(&request(1), &Caller::LOCAL), RequestStatus::Repeat("kept".into()));
}

#[test]
fn tenant_is_limited_to_a_quarter_of_the_catalog_until_released() {
    let shard = &mut Shard::new();
    act(shard, "eve");
    for number in 0..share_of(ALIASES_MAX) {
        let uploaded = upload(shard, &format!("n{number}"), number.to_string());
        assert_changed(uploaded);
    }
    assert_eq!(upload(shard, "more", "0"), over(Resource::Names));
    assert_eq!(upload(shard, "n0", "more"), over(Resource::Components));
    let started = [0, 1, 2].map(|byte| shard.run(part(&vec![byte; 9].into(), 0)));
    assert_eq!(started[2], over(Resource::Uploads));
    operate(shard, vec![put("k", Expiry::After(9_000))]);
    assert_changed(upload(act(shard, "ada"), "more", "more"));
    for leases in [false, true] {
        assert!(shard.numbers("k").is_some());
        act(shard, "admin").run(Command::Release { owner: owner("eve"), leases });
        shard.entry(None, Command::Tick);
    }
    let resident = shard.model.resident();
    let left = resident.uploads.iter().count();
    assert_eq!((left, shard.numbers("k")), (0, None));
}

#[test]
fn function_touches_only_the_keys_of_its_deployer() {
    let shard = &mut Shard::new();
    let patterns = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
    let deploy = |shard: &mut Shard, read: &[&str], write: &[&str]| {
        shard.tenant =
            Some(Tenant { owner: owner("eve"), read: patterns(read), write: patterns(write) });
        upload(shard, "mine", "code");
    };
    let is_refused = |shard: &mut Shard, call| {
        let outcome = act(shard, "admin").run(Command::Call(call));
        matches!(outcome, Outcome::Faulted { fault: GuestFault::OutOfScope { .. }, .. })
    };
    deploy(shard, &["log"], &["log"]);
    assert!(!is_refused(shard, call_by_name("mine")));
    deploy(shard, &[], &["*"]);
    assert!(is_refused(shard, call_by_name("mine")), "a read");
    deploy(shard, &["*"], &[]);
    assert!(is_refused(shard, call_by_name("mine")), "a write");
    upload(shard, "mine", "newer");
    assert!(is_refused(shard, call_by_name("mine")), "an administrator's upload");
    shard.run(point("mine", ComponentHash::of(b"code")));
    assert!(is_refused(shard, call_by_name("mine")), "an administrator's rollback");
    let mut scoped = call_by_name("mine");
    scoped.scope.keys = Some(patterns(&["log"]));
    assert!(!is_refused(shard, scoped), "the key scope of the access list comes first");
}

#[test]
fn rollback_does_not_inherit_the_key_scope_of_a_canary() {
    let (shard, component) = (&mut Shard::new(), ComponentHash::of(b"old"));
    upload(act(shard, "ada"), "app", "old");
    upload(shard, "app", "new");
    act(shard, "eve").run(canary("app", component, 5));
    act(shard, "admin").run(point("app", component));
    assert_eq!(shard.model.alias(&name("app")).unwrap().unwrap().current().owner(), owner("ada"));
}

#[test]
fn tenant_with_a_budget_is_refused_before_it_evicts_any_history() {
    let shard = &mut Shard::new();
    shard.retain(Retention { ms: 3_600_000, bytes: 1 << 16 });
    shard.entry(None, Command::MeterChanges([(owner("eve"), 10.try_into().unwrap())].into()));
    let large = |name: &str, expiry| {
        let value = value_of("x".repeat(10_000));
        vec![Operation::from(WriteOp::Set { key: key(name), value, expiry })]
    };
    let lease = grant(act(shard, "eve"));
    let too_fast = Outcome::Refused(Refusal::ChangeRate { budget: 10 });
    let fill =
        |number: &u32| operate(shard, large(&number.to_string(), Expiry::After(5))) != too_fast;
    assert_eq!((0..99).take_while(fill).count(), 26, "four times the size limit");

    assert_eq!(shard.call("append"), too_fast);
    let txn = TxnId { started: Timestamp::new(1_000), coordinator: ShardId::new(1), nonce: 1 };
    let part = Transact { then: large("a", Expiry::Never), ..Transact::default() };
    assert_eq!(shard.entry(None, Command::Prepare(Prepare::of(txn, owner("eve"), part))), too_fast);
    assert_ne!(operate(shard, vec![Operation::KeepAlive(lease)]), too_fast);

    // The old values of expired keys are the tenant's too, whoever sends the next entry.
    shard.clock += 10;
    assert_ne!(operate(act(shard, "ada"), large("a", Expiry::Never)), too_fast);
    for (seconds, is_refused) in [(20, true), (10, false)] {
        shard.clock += seconds * 1_000;
        assert_eq!(operate(act(shard, "eve"), large("b", Expiry::Never)) == too_fast, is_refused);
    }
    assert_eq!(shard.model.resident().change_log.horizon().get(), 0);

    shard.entry(None, Command::DiscardChanges);
    let log = shard.model.resident().change_log.status();
    assert_eq!((log.horizon.get(), log.bytes), (shard.revision(), 0));
}
