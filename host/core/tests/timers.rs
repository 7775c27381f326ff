//! State machine tests for timers: atomicity, rights and limits. `tests/scripts/timers` covers
//! their timing.

use crate::catalog_changes::set_quota;
use crate::shard::{Shard, key, read, value_of};
use aspen_core::access::share_of;
use aspen_core::codec::encode;
use aspen_core::entry::{Command, Outcome, RestoredPart};
use aspen_core::function::{Call, CallScope, GuestFault};
use aspen_core::ids::{Caller, CallerPrincipal, Name, Owner, ShardId, Timestamp, TxnId};
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::*;
use aspen_core::refusal::{Refusal, Resource};
use aspen_core::state::*;
use aspen_core::transaction::{Expectation, Transact};
use aspen_core::two_phase::Prepare;
use aspen_core::view::Record;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn eve(roles: &[&str]) -> CallScope {
    let roles = roles.iter().copied().map(name).collect();
    let principal = Some(Box::new(CallerPrincipal { name: name("eve"), roles }));
    CallScope { principal, ..CallScope::default() }
}

fn call(name: &str, function: &str) -> Call {
    let Command::Call(call) = crate::shard::call(function) else { unreachable!() };
    Call { key: key(name), component: "native".parse().unwrap(), scope: eve(&["a", "b"]), ..call }
}

fn new(call: Call) -> NewTimer {
    NewTimer { call, first: FirstRun::After(1_000), every_ms: None }
}

fn prepare(shard: &mut Shard, timer: NewTimer) -> Outcome {
    let (started, owner) = (Timestamp::new(shard.clock), Owner::of(&name("eve")));
    let txn = TxnId { started, coordinator: ShardId::new(0), nonce: 1 };
    let part = Transact::writes([Timer::new(timer, Caller::LOCAL, started).unwrap().to_write()]);
    shard.entry(None, Command::Prepare(Prepare::of(txn, owner, part)))
}

impl Shard {
    fn set(&mut self, name: &str, function: &str) -> Outcome {
        self.run(Command::SetTimer(new(call(name, function))))
    }

    /// Returns the run that a leader would propose a second from now.
    fn next_run(&self) -> TimerRun {
        TimerQueue::first_run(&self.model, Timestamp::new(self.clock + 1_000)).unwrap().unwrap()
    }

    fn fire(&mut self, run: TimerRun) -> Outcome {
        self.clock += 1_000;
        self.entry(None, Command::FireTimer(run))
    }

    fn timers(&self, failed: bool) -> Vec<Timer> {
        TimerPage::read(&self.model, &TimerFilter { component: None, failed }, None).unwrap().timers
    }
}

#[test]
fn run_takes_effect_once_in_one_revision_and_never_early() {
    let mut shard = Shard::new();
    shard.run(Command::Call(call("log", "arm")));
    let (run, revision) = (shard.next_run(), shard.revision());
    shard.clock += 999;
    assert_eq!(shard.entry(None, Command::FireTimer(run.clone())), Outcome::Ticked);
    assert!(matches!(shard.fire(run.clone()), Outcome::Returned { writes: 1, .. }));
    assert_eq!(shard.fire(run), Outcome::Ticked);
    assert_eq!(shard.revision(), revision + 1);
    assert_eq!(shard.records_in(&KeyRange::stored()).len(), 1, "only the key remains");
}

#[test]
fn timer_that_sets_itself_again_ignores_a_duplicate_run() {
    let mut shard = Shard::new();
    shard.set("log", "again");
    let run = shard.next_run();
    shard.fire(run.clone());
    assert_eq!(shard.fire(run), Outcome::Ticked);
    let [timer] = &shard.timers(false)[..] else { panic!() };
    assert!(timer.due.get() == 3_000 && timer.authority.is_direct, "{timer:?}");
}

#[test]
fn retried_request_does_not_set_the_timer_again() {
    let mut shard = Shard::new();
    let (request, set) = (shard.next(), Command::SetTimer(new(call("t", "append"))));
    let first = shard.entry(request, set.clone());
    shard.fire(shard.next_run());
    assert_eq!((shard.entry(request, set), shard.timers(false)), (first, vec![]));
}

#[test]
fn key_scope_of_a_run_is_within_both_the_old_and_the_current_scope() {
    let scope = |keys: Option<&str>| CallScope {
        keys: keys.map(|it| vec![it.parse().unwrap()]),
        ..eve(&[])
    };
    for (then, now, is_allowed) in [
        (Some("l*"), Some("log"), true),
        (Some("log"), Some("l*"), true),
        (Some("x*"), None, false),
        (Some("x*"), Some("*"), false),
        (Some("*"), Some("x*"), false),
        (None, Some("x*"), false),
    ] {
        let mut shard = Shard::new();
        shard.run(Command::Call(Call { scope: scope(then), ..call("log", "arm") }));
        match shard.fire(TimerRun { scope: Some(scope(now)), ..shard.next_run() }) {
            Outcome::Returned { .. } if is_allowed => {}
            Outcome::Faulted { fault: GuestFault::OutOfScope { .. }, .. } if !is_allowed => {}
            other => panic!("{then:?}, then {now:?}: {other:?}"),
        }
    }
}

#[test]
fn run_has_only_the_roles_that_its_author_had_and_still_has() {
    let mut shard = Shard::new();
    shard.set("t", "arm");
    shard.fire(TimerRun { scope: Some(eve(&["b", "c"])), ..shard.next_run() });
    let next = &shard.timers(false)[0];
    assert_eq!((&next.call.scope, &*next.authority.function), (&eve(&["b"]), "arm"));
}

#[test]
fn timer_fails_on_revocation_and_backs_off_at_a_quota() {
    let mut shard = Shard::new();
    shard.run(set_quota("l*", Some(QuotaLimit { keys: Some(0), bytes: None })));
    shard.set("t", "append");
    let fail = |shard: &mut Shard, scope, words| {
        shard.fire(TimerRun { scope, ..shard.next_run() });
        let timer = shard.timers(true).remove(0);
        assert!(timer.last.as_ref().unwrap().error().unwrap().contains(words), "{timer:?}");
        timer
    };
    let timer = fail(&mut shard, None, "was removed");
    let end = Timestamp::new(TIMER_DUE_MS_MAX);
    assert_eq!(TimerQueue::first_run(&shard.model, end).unwrap(), None);
    for existed in [true, false] {
        assert_eq!(shard.run(Command::RetryTimer(timer.id())), Outcome::TimerChanged { existed });
    }
    let mut delays = vec![];
    for _ in 0..8 {
        let timer = fail(&mut shard, Some(eve(&[])), "quota exceeded");
        delays.push(timer.due.since(timer.last.unwrap().time) / 1000);
        shard.clock = timer.due.get() - 1_000;
    }
    assert!(delays.is_sorted() && matches!(delays[..], [1, 2..8, .., 60, 60]), "{delays:?}");
    shard.run(set_quota("l*", None));
    assert!(matches!(shard.fire(shard.next_run()), Outcome::Returned { .. }));
}

#[test]
fn timer_that_a_prepared_call_replaces_is_locked() {
    let mut shard = Shard::new();
    shard.set("t", "append");
    prepare(&mut shard, new(call("t", "abort")));
    let cancel = Command::CancelTimer(shard.timers(false)[0].id());
    for outcome in [shard.fire(shard.next_run()), shard.set("t", "append"), shard.run(cancel)] {
        assert!(matches!(outcome, Outcome::Refused(Refusal::Locked { .. })), "{outcome:?}");
    }
}

#[test]
fn timer_outside_of_its_limits_is_refused() {
    let (mut shard, bytes) = (Shard::of(2), TIMER_ARGS_BYTES_MAX + 1);
    let is_far = |name: &String| shard.router.shard(name.as_bytes()).get() == 1;
    let far = (0..).map(|number| format!("k{number}")).find(is_far).unwrap();
    let long = Call { args: vec![0; bytes].into(), ..call("t", "f") };
    let reads = Call { reads: vec![read("k", Expectation::Absent)], ..call("t", "f") };
    for (call, refusal) in [
        (long, Refusal::TimerTooLarge { bytes: bytes as u64 }),
        (reads, Refusal::TimerWithReads),
        (call("t", &"f".repeat(NAME_BYTES_MAX + 1)), Refusal::FunctionUnknown),
        (call(&"t".repeat(TIMER_NAME_BYTES_MAX + 1), "f"), Refusal::BadTimerName),
        (call(&far, "f"), Refusal::WrongShard { shard: ShardId::new(1) }),
    ] {
        assert_eq!(shard.run(Command::SetTimer(new(call))), Outcome::Refused(refusal));
    }
}

#[test]
fn tenant_at_its_share_can_only_replace_timers() {
    let (keys, bytes) = (share_of(TIMERS_MAX) as u64, share_of(TIMERS_BYTES_MAX) as u64);
    for (used, resource) in [
        (Amount { keys, bytes: 1_000 }, Resource::Timers),
        (Amount { keys: 1, bytes }, Resource::TimerBytes),
    ] {
        let mut shard = Shard::new();
        shard.tenant = Some(Owner::of(&name("eve")).into());
        shard.set("t", "append");
        // The last record is the tenant's usage counter.
        let (counter, record) = shard.records_in(&KeyRange::stored()).pop().unwrap();
        shard.model.set(&counter, Record { value: value_of(encode(&used)), ..record });
        let over = Outcome::Refused(Refusal::OverShare { resource });
        assert_eq!(shard.set("u", "append"), over);
        assert_eq!(shard.run(Command::Call(call("log", "arm"))), over);
        assert_eq!(prepare(&mut shard, new(call("u", "append"))), over);
        assert!(matches!(shard.set("t", "append"), Outcome::TimerSet { .. }));
    }
}

#[test]
fn listing_and_release_proceed_in_bounded_steps() {
    let mut shard = Shard::new();
    for number in 0..=TXN_OPS_MAX {
        shard.entry(None, Command::SetTimer(new(call(&number.to_string(), "append"))));
    }
    let page = |component: &str, after: Option<Key>| {
        let filter = TimerFilter { component: component.parse().ok(), failed: false };
        TimerPage::read(&shard.model, &filter, after.as_ref()).unwrap()
    };
    let first = page("native", None);
    let second = page("native", first.next);
    assert_eq!((first.timers.len(), second.timers.len(), second.next), (1_000, 25, None));
    assert_eq!(page("other", Some(key("a"))).timers, [], "a position cannot widen the range");
    for more in [true, false] {
        let release = Command::Release { owner: Owner::of(&name("eve")), leases: false };
        assert_eq!(shard.run(release), Outcome::Released { more });
    }
    assert_eq!(shard.records_in(&KeyRange::stored()), []);
}

#[test]
fn restored_timer_waits_for_the_last_part_and_for_unpause() {
    let (mut old, mut shard) = (Shard::new(), Shard::new());
    old.set("t", "append");
    let (records, revision) = (old.records_in(&KeyRange::backed_up()), old.model.header().revision);
    let last = RestoredPart { is_last: true, pauses_timers: true, ..RestoredPart::default() };
    for part in [RestoredPart { records, revision, ..RestoredPart::default() }, last] {
        shard.entry(None, Command::Restore(Box::new(part)));
        assert_eq!(shard.fire(shard.next_run()), Outcome::Ticked);
    }
    shard.run(Command::Unpause);
    assert!(matches!(shard.fire(shard.next_run()), Outcome::Returned { .. }));
}

#[test]
fn release_deletes_no_more_than_the_change_log_keeps() {
    let mut shard = Shard::new();
    for number in 1..TXN_OPS_MAX {
        let mut timer = new(call(&number.to_string(), "append"));
        timer.call.args = vec![0; TIMER_ARGS_BYTES_MAX].into();
        shard.entry(None, Command::SetTimer(timer));
    }
    for more in [true, false] {
        let release = Command::Release { owner: Owner::of(&name("eve")), leases: false };
        assert_eq!(shard.run(release), Outcome::Released { more });
    }
}
