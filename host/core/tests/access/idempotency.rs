//! Idempotency keys in the state machine: retention, deletion and the tenants' shares.

use aspen_core::access::share_of;
use aspen_core::codec::encode;
use aspen_core::entry::{Command, Outcome, RestoredPart};
use aspen_core::ids::{Owner, Timestamp};
use aspen_core::key::{KeyRange, Kind};
use aspen_core::limits::{IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_EXPIRE_MAX};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Amount, Internal, State};
use aspen_core::transaction::{Claim, Fingerprint};
use aspen_core::view::Record;

use crate::shard::{Shard, value_of};

const TENANT: Owner = Owner::new(7);
const BIND: Command = Command::Bind { retention_ms: 1_000 };

fn use_key(shard: &mut Shard, key: usize, owner: Owner) {
    let (key, expires) = (Fingerprint::of(&key), Timestamp::new(shard.clock + 1_000));
    shard.claim = Some(Box::new(Claim { key, expires, owner, ..Claim::default() }));
}

/// Returns the number of idempotency records after a tick.
fn tick(shard: &mut Shard) -> u64 {
    shard.claim = None;
    shard.entry(None, Command::Tick);
    Internal::usage(&shard.model, Kind::Idempotency, None).unwrap().keys
}

#[test]
fn outcome_is_kept_for_exactly_the_retention() {
    let mut shard = Shard::new();
    use_key(&mut shard, 1, TENANT);
    assert!(matches!(shard.call("fault"), Outcome::Faulted { .. }));
    let outcome = encode(&shard.call("append"));
    shard.clock += 999;
    assert_eq!(shard.call("append"), Outcome::Repeated { outcome, result: Default::default() });
    shard.clock += 1;
    assert_eq!(shard.call("append"), Outcome::Refused(Refusal::IdempotencyExpired));
    use_key(&mut shard, 1, TENANT);
    shard.call("append");
    assert_eq!(shard.numbers("log").unwrap()[0], 2);
    assert_eq!(tick(&mut shard), 1, "the old expiry does not delete the new outcome");
}

#[test]
fn binding_outlives_every_claim_that_it_answered() {
    let mut shard = Shard::new();
    use_key(&mut shard, 1, TENANT);
    for (clock, retention_ms, anchor) in [
        (1_000, 1_000, 1_000),
        (1_999, 5_000, 1_000),
        (2_500, 1, 1_000),
        (6_998, 1, 1_000),
        (6_999, 1, 6_999),
    ] {
        (shard.clock, shard.claim.as_mut().unwrap().anchor) = (clock, clock);
        let expires = Timestamp::new(clock + retention_ms);
        assert_eq!(shard.run(Command::Bind { retention_ms }), Outcome::Bound { anchor, expires });
    }
}

#[test]
fn expired_keys_are_deleted_in_steps_but_not_during_a_restore() {
    let (mut old, mut new) = (Shard::new(), Shard::new());
    for key in 0..=IDEMPOTENCY_EXPIRE_MAX {
        use_key(&mut old, key, TENANT);
        old.run(BIND);
    }
    let (revision, saved) = (old.model.header().revision, old.records_in(&KeyRange::backed_up()));
    new.clock += 1_000;
    new.run(Command::Restore(
        RestoredPart { revision, records: saved, ..Default::default() }.into(),
    ));
    assert_eq!(tick(&mut new), IDEMPOTENCY_EXPIRE_MAX as u64 + 1);
    new.run(Command::Restore(RestoredPart { is_last: true, ..Default::default() }.into()));
    assert_eq!([tick(&mut new), tick(&mut new)], [1, 0]);
    assert_eq!(new.records_in(&KeyRange::stored()), []);
}

#[test]
fn tenant_over_its_share_can_only_repeat_requests() {
    let mut shard = Shard::new();
    use_key(&mut shard, 1, TENANT);
    shard.run(BIND);
    shard.call("abort");
    // The last two records are the usage counters of the shard and of the tenant.
    let full = encode(&Amount { keys: 2, bytes: share_of(IDEMPOTENCY_BYTES_MAX) as u64 + 1 });
    for (key, record) in shard.records_in(&KeyRange::stored()).into_iter().rev().take(2) {
        shard.model.set(&key, Record { value: value_of(&full), ..record });
    }
    assert!(matches!(shard.run(BIND), Outcome::Bound { .. }));
    assert!(matches!(shard.call("abort"), Outcome::Repeated { .. }));
    use_key(&mut shard, 2, TENANT);
    for outcome in [shard.run(BIND), shard.call("append")] {
        assert_eq!(outcome, Outcome::Refused(Refusal::TooManyIdempotencyKeys));
    }
    use_key(&mut shard, 2, Owner::new(8));
    assert!(matches!(shard.call("append"), Outcome::Returned { .. }));
}
