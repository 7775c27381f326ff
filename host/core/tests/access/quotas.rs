//! Tests quota enforcement during apply. `Model::check` recounts all keys after each entry.

use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{ShardId, Timestamp, TxnId};
use aspen_core::limits::{QUOTA_COUNT_KEYS_MAX, QUOTAS_MAX};
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::state::{Amount, CatalogItem, Quota, QuotaLimit, Quotas, State};
use aspen_core::transaction::{Expiry, Transact, WriteOp};
use aspen_core::two_phase::{Branch, Finish, Prepare};
use proptest::prelude::*;

use crate::catalog_changes::{assert_changed, set_quota};
use crate::shard::{Shard, catalog_records, delete, key, set};

fn limit(shard: &mut Shard, prefix: &str, keys: u64, bytes: u64) -> Outcome {
    let limit = Some(QuotaLimit { keys: Some(keys), bytes: Some(bytes) });
    shard.run(set_quota(prefix, limit))
}

fn used(shard: &Shard, prefix: &str) -> (u64, u64) {
    let Amount { keys, bytes } = shard.model.resident().quotas.get(prefix.as_bytes()).unwrap().used;
    (keys, bytes)
}

fn is_over(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Refused(Refusal::OverQuota { .. }))
}

fn fits(shard: &mut Shard, writes: &[WriteOp]) -> bool {
    !is_over(shard.transact(vec![], writes.to_vec()))
}

fn quota(prefix: &str, keys: u64) -> Quota {
    let limit = QuotaLimit { keys: Some(keys), bytes: None };
    Quota {
        prefix: prefix.parse().unwrap(),
        limit,
        used: Amount::default(),
        cursor: None,
        next: None,
    }
}

#[test]
fn quota_is_enforced_at_the_exact_key_and_byte_limit() {
    let shard = &mut Shard::new();
    limit(shard, "a*", 2, 10);
    assert!(fits(shard, &[set("a1", "123"), set("a2", "123"), set("b", "outside")]));
    assert!(!fits(shard, &[set("c", ""), set("a2", "1234")]), "a byte");
    assert!(!fits(shard, &[set("a2", ""), set("a3", "")]), "a key");
    assert_eq!((used(shard, "a"), shard.numbers("c")), ((2, 10), None));
    assert!(
        fits(shard, &[set("a3", "too long"), set("a3", "123"), delete("a1")]),
        "the end counts"
    );
    limit(shard, "a*", 0, 0);
    assert!(fits(shard, &[set("a2", "321")]) && fits(shard, &[set("a2", "")]), "no growth");
    shard.run(set_quota("a*", None));
    assert!(fits(shard, &[set("a4", "")]));
}

#[test]
fn quota_applies_to_functions_and_reclaims_expired_keys() {
    let shard = &mut Shard::new();
    limit(shard, "*", 9, 4);
    limit(shard, "lo*", 9, 99);
    assert!(!is_over(shard.call("append")));
    assert!(is_over(shard.call("append")), "the outer quota holds too");
    assert!(fits(shard, &[WriteOp::Expire { key: key("log"), expiry: Expiry::After(5) }]));
    shard.clock += 5;
    shard.entry(None, Command::Tick);
    assert_eq!((used(shard, ""), used(shard, "lo")), ((0, 0), (0, 0)));
}

#[test]
fn quota_counts_existing_keys_incrementally_during_writes() {
    let shard = &mut Shard::new();
    for part in 0..9 {
        shard.transact(vec![], (0..1000).map(|n| set(&format!("a{part}{n:03}"), "")).collect());
    }
    limit(shard, "a*", u64::MAX, u64::MAX);
    assert_eq!(used(shard, "a").0, QUOTA_COUNT_KEYS_MAX);
    limit(shard, "z*", 1, 9);
    assert!(
        fits(shard, &[set("z1", "")]) && !fits(shard, &[set("z2", "")]),
        "no wait for the other"
    );
    // Modify keys before, at and after the counting cursor.
    assert!(fits(shard, &[delete("a4095"), delete("a4096"), set("a8999", "1"), set("a9", "")]));
    for _ in 0..2 {
        assert_eq!(shard.model.resident().next_due(), Some(Timestamp::default()));
        shard.entry(None, Command::Tick);
    }
    assert_eq!(shard.model.resident().quotas.first_uncounted(), None);
    assert_eq!(used(shard, "a"), (8999, 8998 * 5 + 1 + 2));
}

#[test]
fn quota_reserves_space_for_a_prepared_transaction() {
    let txn = |nonce| TxnId { started: Timestamp::new(1_000), coordinator: ShardId::new(1), nonce };
    let prepare = |shard: &mut Shard, nonce, key| {
        let otherwise = Some(vec![set(key, "").into(), set(&format!("b{nonce}"), "").into()]);
        let part = Transact { otherwise, ..Transact::default() };
        shard.entry(None, Command::Prepare(Prepare::of(txn(nonce), Default::default(), part)))
    };
    for branch in [None, Some(Branch::Otherwise)] {
        let shard = &mut Shard::new();
        limit(shard, "a*", 2, 99);
        assert!(matches!(prepare(shard, 1, "a1"), Outcome::Prepared(_)));
        assert!(fits(shard, &[set("a2", "")]));
        assert!(!fits(shard, &[set("a3", "")]) && is_over(prepare(shard, 2, "a3")));
        assert!(matches!(prepare(shard, 1, "a1"), Outcome::Prepared(_)), "a repeat");
        shard.entry(
            None,
            Command::Finish(Finish {
                txn: txn(1),
                prepare_id: None,
                branches: vec![branch],
                time: None,
            }),
        );
        assert_eq!(fits(shard, &[set("a3", "")]), branch.is_none());
        assert_eq!(used(shard, "a").0, 2);
    }
}

#[test]
fn row_counts_as_its_shadow_if_that_is_larger() {
    const ROW: &str = "@table/t/row/{a}1";
    const SHADOW: &str = "@table/t/new/{a}1";
    let size = |value: u64| (1, ROW.len() as u64 + value);
    for prefix in ["{a}", "@table/t/row/"] {
        let shard = &mut Shard::new();
        assert!(fits(shard, &[set(ROW, "1"), set(SHADOW, "123")]));
        limit(shard, &format!("{prefix}*"), 1, size(4).1);
        assert_eq!(used(shard, prefix), size(3));
        assert!(fits(shard, &[set(SHADOW, "1234")]) && !fits(shard, &[set(SHADOW, "12345")]));
        assert!(fits(shard, &[delete(ROW)]));
        assert_eq!(used(shard, prefix), (0, 0));
        assert!(fits(shard, &[set(ROW, "12")]));

        // The last step of a migration adds nothing, so no quota can refuse it.
        limit(shard, &format!("{prefix}*"), 0, 0);
        assert!(fits(shard, &[set(ROW, "1234"), delete(SHADOW)]));
        assert_eq!(used(shard, prefix), size(4));
    }
}

#[test]
fn prepared_insert_reserves_the_shadow_of_a_deleted_row() {
    let shard = &mut Shard::new();
    limit(shard, "{a}*", 9, 10_000);
    assert!(fits(shard, &[set("@table/t/new/{a}1", &"x".repeat(8_000))]));
    assert_eq!(used(shard, "{a}"), (0, 0));

    let txn = TxnId { started: Timestamp::new(1_000), coordinator: ShardId::new(1), nonce: 1 };
    let insert = Transact::writes([set("@table/t/row/{a}1", "1"), set("@table/t/log/{a}1", "")]);
    let prepare = Command::Prepare(Prepare::of(txn, Default::default(), insert));
    assert!(matches!(shard.entry(None, prepare), Outcome::Prepared(_)));
    assert!(!fits(shard, &[set("{a}other", &"x".repeat(3_000))]));
    assert!(fits(shard, &[set("{a}other", &"x".repeat(1_000))]));

    let finish = Finish { txn, prepare_id: None, branches: vec![Some(Branch::Then)], time: None };
    shard.entry(None, Command::Finish(finish));
    assert_eq!(used(shard, "{a}"), (2, 9_025));
    assert_eq!(shard.model.resident().locks.size(), (0, 0));
}

#[test]
fn quotas_of_the_catalog_are_bounded() {
    let others = (1..QUOTAS_MAX).map(|number| quota(&format!("{number}*"), 2));
    let others = others.map(|quota| CatalogItem::Quota(quota.prefix, quota.limit));
    let shard = &mut Shard::restored(1, catalog_records(others), &[]);
    // The first quota is the last that fits. The second replaces an existing one.
    for number in [0, 1] {
        assert_changed(limit(shard, &format!("{number}*"), 1, 1));
    }
    assert_eq!(limit(shard, "a*", 1, 1), Outcome::Refused(Refusal::TooManyQuotas));
    assert_changed(shard.run(set_quota("1*", None)));
    assert_changed(limit(shard, "a*", 1, 1));
}

#[test]
fn small_quotas_are_counted_in_few_entries() {
    let small = (0..300).map(|number| quota(&format!("{number}/*"), 2));
    let small = small.map(|quota| CatalogItem::Quota(quota.prefix, quota.limit));
    let shard = &mut Shard::restored(1, catalog_records(small), &[]);
    assert_changed(limit(shard, "a*", 1, 1));

    let mut entries = 0;
    while shard.model.resident().quotas.first_uncounted().is_some() {
        shard.entry(None, Command::Tick);
        entries += 1;
    }
    assert_eq!(entries, 3, "an entry counts 128 empty quotas");
}

#[test]
fn incorrect_quota_usage_is_detected() {
    let (shard, mut quotas) = (&mut Shard::new(), Quotas::default());
    assert!(fits(shard, &[set("b", "")]));
    ["a*", "b*"].into_iter().for_each(|prefix| quotas.restore(quota(prefix, 1)));
    assert_eq!(quotas.first_miscounted(&shard.model, &|| true).unwrap(), Some(&quota("b*", 1)));
}

proptest! {
    #[test]
    fn quotas_apply_to_keys_by_prefix(
        prefixes in prop::collection::btree_set("[ab]{0,4}", 0..12),
        key in "[ab]{1,5}",
    ) {
        let mut quotas = Quotas::default();
        prefixes.iter().for_each(|prefix| quotas.restore(quota(&format!("{prefix}*"), 1)));
        let wanted = prefixes.iter().rev().filter(|prefix| key.starts_with(*prefix));
        let found = quotas.over(key.as_bytes());
        prop_assert!(
            found.iter().map(|quota| quota.prefix.begin()).eq(wanted.map(String::as_bytes))
        );
    }

    #[test]
    fn quota_is_the_sum_of_its_shares(limit in any::<u64>(), shards in 1..=256u16) {
        let router = ShardRouter::new(shards).unwrap();
        let share = |prefix, shard| quota(prefix, limit).share(router, shard).keys.unwrap();
        prop_assert_eq!(router.all().map(|shard| share("a*", shard)).sum::<u64>(), limit);
        prop_assert_eq!(share("{a}*", router.shard(b"{a}")), limit);
    }
}
