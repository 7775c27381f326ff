//! State machine tests for the space alarm: each kind of state is refused or stays bounded.

use aspen_core::entry::{CatalogChange, Command, Outcome, ReshardStep};
use aspen_core::function::Call;
use aspen_core::ids::{Caller, LayoutId, Owner, RequestId, ShardId, Timestamp, TxnId};
use aspen_core::placement::{LayoutChange, ShardRouter};
use aspen_core::refusal::Refusal;
use aspen_core::state::{FirstRun, NewTimer, State, Timer, TimerFilter, TimerPage, TimerQueue};
use aspen_core::transaction::{
    Claim, Expiry, Fingerprint, Operation, OperationResult, Transact, WriteOp,
};
use aspen_core::two_phase::Prepare;

use crate::catalog_changes::commit;
use crate::shard::{Shard, call, delete, key, set, value_of};

const ALLOWANCE: u32 = 4096;
const REFUSED: Outcome = Outcome::Refused(Refusal::DISK_FULL);

fn raise(shard: &mut Shard) {
    assert_eq!(shard.entry(None, Command::SpaceAlarm(Some(ALLOWANCE))), Outcome::Ticked);
}

fn clear(shard: &mut Shard) {
    assert_eq!(shard.entry(None, Command::SpaceAlarm(None)), Outcome::Ticked);
}

/// Returns true if the writes commit, and false if the alarm refuses them.
fn commits(shard: &mut Shard, writes: &[WriteOp]) -> bool {
    match shard.transact(vec![], writes.to_vec()) {
        Outcome::Committed { .. } => true,
        Outcome::Refused(Refusal::DiskFull { .. }) => false,
        other => panic!("{other:?}"),
    }
}

fn operate(operations: Vec<Operation>) -> Command {
    Command::Transact(Transact { then: operations, ..Transact::default() })
}

/// Returns a timer that adds to the key `log` a second from now.
fn timer(name: &str) -> NewTimer {
    let Command::Call(append) = call("append") else { unreachable!() };
    let call = Call { key: key(name), component: "native".parse().unwrap(), ..append };
    NewTimer { call, first: FirstRun::After(1_000), every_ms: None }
}

fn fire_next(shard: &mut Shard) -> Outcome {
    let run = TimerQueue::first_run(&shard.model, Timestamp::new(shard.clock)).unwrap().unwrap();
    shard.entry(None, Command::FireTimer(run))
}

#[test]
fn alarm_refuses_only_writes_that_add_data() {
    let shard = &mut Shard::new();
    assert!(commits(shard, &[set("a", "123"), set("b", "123")]));
    raise(shard);
    assert!(!commits(shard, &[set("c", "")]));
    assert!(!commits(shard, &[set("a", "1234")]));
    assert_eq!(shard.numbers("c"), None);
    assert!(commits(shard, &[set("a", "321")]));
    assert!(commits(shard, &[delete("a"), set("c", "1")]));
    assert!(commits(shard, &[delete("b")]));
    let register = CatalogChange::RegisterTable { table: "t".into(), descriptor: value_of("{}") };
    assert_eq!(shard.run(commit(register)), REFUSED);
    clear(shard);
    assert!(commits(shard, &[set("d", "123")]));
}

#[test]
fn system_group_refuses_nothing() {
    let shard = &mut Shard::empty(0, 1);
    shard.id = ShardId::SYSTEM;
    raise(shard);
    assert!(commits(shard, &[set("placement", "123")]));
}

#[test]
fn new_timers_are_refused_on_every_path_but_can_be_replaced_and_canceled() {
    let shard = &mut Shard::new();
    shard.run(Command::SetTimer(timer("old")));
    raise(shard);
    assert_eq!(shard.run(Command::SetTimer(timer("new"))), REFUSED);
    assert_eq!(shard.call("arm"), REFUSED);

    let started = Timestamp::new(shard.clock);
    let txn = TxnId { started, coordinator: shard.id, nonce: 1 };
    let part =
        Transact::writes([Timer::new(timer("new"), Caller::LOCAL, started).unwrap().to_write()]);
    assert_eq!(shard.entry(None, Command::Prepare(Prepare::of(txn, Owner::ADMIN, part))), REFUSED);

    assert!(matches!(shard.run(Command::SetTimer(timer("old"))), Outcome::TimerSet { .. }));
    let id = Timer::new(timer("old"), Caller::LOCAL, started).unwrap().id();
    assert_eq!(shard.run(Command::CancelTimer(id)), Outcome::TimerChanged { existed: true });
}

#[test]
fn timers_wait_once_their_failures_have_used_the_allowance() {
    let shard = &mut Shard::new();
    for number in 0..100 {
        shard.run(Command::SetTimer(timer(&format!("t{number}"))));
    }
    raise(shard);
    shard.clock += 1_000;
    let mut failures = 0;
    while fire_next(shard) == REFUSED {
        failures += 1;
    }
    // Each failure adds an index entry of more than 60 bytes.
    assert!((1..=ALLOWANCE as usize / 60).contains(&failures), "{failures}");
    let all = TimerFilter { component: None, failed: false };
    let timers = TimerPage::read(&shard.model, &all, None).unwrap().timers;
    assert_eq!(timers.iter().filter(|timer| timer.last.is_none()).count(), 100 - failures);

    clear(shard);
    assert!(matches!(fire_next(shard), Outcome::Returned { .. }));
}

#[test]
fn new_idempotency_keys_are_refused_but_repeats_are_answered() {
    let claim = |number: u32| {
        let expires = Timestamp::new(60_000);
        Some(Box::new(Claim { key: Fingerprint::of(&number), expires, ..Claim::default() }))
    };
    let bind = Command::Bind { retention_ms: 60_000 };
    let shard = &mut Shard::new();
    shard.claim = claim(1);
    shard.run(bind.clone());
    assert!(matches!(shard.call("abort"), Outcome::Aborted { .. }));
    shard.claim = None;
    raise(shard);

    shard.claim = claim(1);
    assert!(matches!(shard.run(bind.clone()), Outcome::Bound { .. }));
    assert!(matches!(shard.call("abort"), Outcome::Repeated { .. }));
    shard.claim = claim(2);
    assert_eq!(shard.run(bind), REFUSED);
    assert_eq!(shard.call("abort"), REFUSED, "the key may be bound on another shard");
}

#[test]
fn leases_and_ttls_count_as_data() {
    let expiry = Expiry::After(60_000);
    let with_ttl = |name| WriteOp::Set { key: key(name), value: value_of("1"), expiry };
    let shard = &mut Shard::new();
    assert!(commits(shard, &[set("plain", "1"), with_ttl("cached")]));
    raise(shard);
    assert_eq!(shard.run(operate(vec![Operation::Grant { ttl_ms: 1, anchor: None }])), REFUSED);
    assert!(!commits(shard, &[with_ttl("plain")]));
    assert!(!commits(shard, &[WriteOp::Expire { key: key("plain"), expiry }]));
    assert!(commits(shard, &[with_ttl("cached")]));
}

#[test]
fn consumers_start_and_advance_within_their_allowance() {
    let shard = &mut Shard::new();
    raise(shard);
    let owner = key("{consumer/mailer}owner");
    // A worker that stops returns what it has used.
    for turn in 1..=100 {
        let grant = Operation::Grant { ttl_ms: 10_000, anchor: None };
        let granted = shard.run(operate(vec![Operation::Get(owner.clone()), grant]));
        let Outcome::Committed { results, .. } = granted else { panic!("{granted:?}") };
        let OperationResult::Granted { lease } = results[1] else { panic!("{results:?}") };
        let expiry = Expiry::Lease(lease);
        let own = WriteOp::Set { key: owner.clone(), value: value_of(""), expiry };
        assert!(commits(shard, &[own, set("{consumer/mailer}cursor", &"1".repeat(turn))]));
        shard.run(operate(vec![Operation::Revoke(lease)]));
    }
    let large = "1".repeat(ALLOWANCE as usize);
    assert!(!commits(shard, &[set("{consumer/other}cursor", &large)]));
    assert!(!commits(shard, &[set("{consumer/mailer}data", "")]));
}

#[test]
fn keys_that_replace_others_are_limited_by_their_tombstones() {
    let name = |number: u32| format!("{number:0900}");
    let shard = &mut Shard::new();
    assert!(commits(shard, &[set(&name(0), "")]));
    raise(shard);
    for number in 0..4 {
        assert!(commits(shard, &[delete(&name(number)), set(&name(number + 1), "")]));
    }
    assert!(!commits(shard, &[delete(&name(4)), set(&name(5), "")]));
    assert!(commits(shard, &[delete(&name(4))]));
}

/// Deleting a row with a negative amount can lengthen a global sum on another shard.
#[test]
fn existing_sums_get_longer_within_the_allowance() {
    let sum = "@table/t/index/total/1/={a}";
    let shard = &mut Shard::new();
    assert!(commits(shard, &[set(sum, "1"), set("plain", "1")]));
    raise(shard);
    assert!(commits(shard, &[set(sum, "12")]));
    assert!(!commits(shard, &[set(sum, "123"), set("plain", "12")]));
    assert!(!commits(shard, &[set("@table/t/index/total/1/={b}", "1")]));
    assert!(commits(shard, &[set(sum, &"1".repeat(1 + ALLOWANCE as usize))]));
    assert!(!commits(shard, &[set(sum, &"1".repeat(2 + ALLOWANCE as usize))]));
}

#[test]
fn change_log_grows_by_at_most_the_allowance_even_if_a_reshard_holds_it() {
    let page = [set("page", &"x".repeat(500))];
    for is_held in [false, true] {
        let shard = &mut Shard::new();
        assert!(commits(shard, &page));
        if is_held {
            let to = ShardRouter::new(2).unwrap().with_layout(LayoutId::new(1));
            let change = LayoutChange { from: shard.router, to };
            shard.entry(None, Command::Reshard(change, ReshardStep::Begin { attempt: 1 }.into()));
        }
        let before = shard.model.resident().change_log.status();
        assert_eq!(before.hold.is_some(), is_held);
        let most = before.bytes + u64::from(ALLOWANCE);
        for _ in 0..20 {
            // A repeated entry grants nothing more.
            raise(shard);
            assert!(commits(shard, &page));
        }
        let bytes = shard.model.resident().change_log.status().bytes;
        assert!((most / 2..=most).contains(&bytes), "{bytes}");

        clear(shard);
        for _ in 0..20 {
            assert!(commits(shard, &page));
        }
        assert!(shard.model.resident().change_log.status().bytes > most);
    }
}

#[test]
fn idle_sessions_are_closed_beyond_the_allowance() {
    for value_bytes in [1, 1_000] {
        let shard = &mut Shard::new();
        assert!(commits(shard, &[set("page", &"x".repeat(value_bytes))]));
        raise(shard);
        for _ in 0..100 {
            let opened = shard.entry(None, Command::OpenSession);
            let Outcome::SessionOpened { session } = opened else { panic!("{opened:?}") };
            let request = RequestId { session, sequence: 1, acknowledged: 0 };
            let got = shard.entry(Some(request), operate(vec![Operation::Get(key("page"))]));
            assert!(matches!(got, Outcome::Committed { .. }), "{got:?}");
        }
        let (sessions, outcomes) = shard.model.resident().sessions.held();
        assert!((2..20).contains(&sessions.total()), "{sessions:?}");
        assert!(outcomes.total() <= ALLOWANCE as usize + 100, "{outcomes:?}");
    }
}
