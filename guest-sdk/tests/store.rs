//! Tests range iterators against a brute-force model, and typed values.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use aspen_guest::keys::Key;
use aspen_guest::{store, testing::Harness};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

/// An operation that a call performs during iteration.
#[derive(Clone, Debug)]
enum Step {
    Next,
    NextBack,
    Put(u8),
    Delete(u8),
}

const START: u8 = 8;
const END: u8 = 56;

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::Next),
        2 => Just(Step::NextBack),
        1 => (0..64u8).prop_map(Step::Put),
        1 => (0..64u8).prop_map(Step::Delete),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000, failure_persistence: None, ..Default::default()
    })]

    #[test]
    fn iterator_sees_writes_made_during_iteration(
        stored in prop::collection::btree_set(0..64u8, 0..64),
        steps in prop::collection::vec(any_step(), 0..64),
    ) {
        let mut shard = Harness::new().cross_shard();
        shard.run(|| stored.iter().for_each(|key| store::put([*key], "0")));
        let mut model: BTreeMap<u8, String> =
            stored.into_iter().map(|key| (key, "0".to_string())).collect();
        shard.run(|| {
            let mut range = store::range([START], Some(&[END]));
            let (mut first, mut end) = (START, END);
            for (at, step) in steps.into_iter().enumerate() {
                let value = at.to_string();
                let (given, wanted) = match step {
                    Step::Next => (range.next(), model.range(first..end.max(first)).next()),
                    Step::NextBack => {
                        (range.next_back(), model.range(first..end.max(first)).next_back())
                    }
                    Step::Put(key) => {
                        store::put([key], &value);
                        model.insert(key, value);
                        continue;
                    }
                    Step::Delete(key) => {
                        prop_assert_eq!(store::delete([key]), model.remove(&key).is_some());
                        continue;
                    }
                };
                let given = given.map(|item| (item.key[0], item.record.value));
                let wanted = wanted.map(|(key, value)| (*key, value.clone().into_bytes()));
                prop_assert_eq!(&given, &wanted);
                match (given, step) {
                    (Some((key, _)), Step::Next) => first = key + 1,
                    (Some((key, _)), _) => end = key,
                    (None, _) => {}
                }
            }
            Ok(())
        })?;
    }
}

#[test]
fn prefix_and_reverse_scans_span_many_pages() {
    let mut shard = Harness::new().cross_shard();
    for part in 0..3u32 {
        let put = |n: u32| store::put(format!("p/{:04}", part * 1000 + n), "");
        shard.run(|| (0..1000).for_each(put));
    }
    let mut shard = shard.with("o", "").with("q", "");
    shard.run(|| {
        assert_eq!(store::prefix_iter("p/").count(), 3000);
        assert_eq!(store::prefix_iter("p/").rev().nth(2998).unwrap().key, b"p/0001");
        assert_eq!(store::range("", None).count(), 3002);
        assert_eq!(store::range("z", Some(b"a")).count(), 0);
        // Deleting a key that was already yielded does not trigger a refetch.
        store::prefix_iter("p/").take(1000).for_each(|item| assert!(store::delete(item.key)));
        assert_eq!(store::prefix_iter("p/").next().unwrap().key, b"p/1000");
    });
}

#[test]
fn descendant_scan_excludes_longer_sibling_strings() {
    let (a, zero) = (Key::tagged("t").part("a"), Key::tagged("t").part("a\0"));
    Harness::new().cross_shard().run(|| {
        store::put(&a, "");
        store::put(a.clone().part(1), "");
        store::put(zero.part(2), "");
        let keys: Vec<u8> = store::below(&a)
            .map(|item| a.parts_below(&item.key).unwrap().only().unwrap())
            .collect();
        assert_eq!(keys, [1]);
    });
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Cart {
    items: Vec<u64>,
    note: Option<String>,
}

#[test]
fn typed_values_round_trip() {
    let cart = || Cart { items: vec![3, 300], note: Some("ring twice".into()) };
    let mut shard = Harness::new().cross_shard();
    shard.run(|| {
        store::put_as("cart", &cart());
        store::put_json("json", &cart());
        assert_eq!(store::get_as("cart"), Some(cart()));
        assert_eq!(store::get_json("json"), Some(cart()));
        assert_eq!(store::get_as::<Cart>("none"), None);
        store::put_u64("count", 7);
        let read = |key| store::prefix_iter(key).next().unwrap();
        assert_eq!((read("cart").value_as::<Cart>(), read("count").value_u64()), (cart(), 7));
    });
    assert_eq!(shard.get("json").unwrap(), br#"{"items":[3,300],"note":"ring twice"}"#);
    assert_eq!(
        shard.get("cart").unwrap(),
        b"\xd9\xd9\xf7\xa2eitems\x82\x03\x19\x01\x2cdnotejring twice"
    );
}

#[test]
fn value_of_another_type_aborts_the_call() {
    let check = |value: &[u8], read: fn(), text: &str| {
        let mut shard = Harness::new().cross_shard().with("cart", value);
        let call = || {
            store::put("other", "");
            read();
        };
        let panic = catch_unwind(AssertUnwindSafe(|| shard.run(call))).unwrap_err();
        let said = panic.downcast::<String>().unwrap();
        assert!(said.starts_with(text), "{said}");
        assert_eq!(shard.get("other"), None);
    };
    let record: fn() = || drop(store::get_as::<Cart>("cart"));
    let cart = "cannot read cart as integration::store::Cart";
    check(b"\x01", record, &format!("{cart}: it was not written by put_as"));
    let longer = b"\xd9\xd9\xf7\xa1eitems\x80more";
    check(longer, record, &format!("{cart}: unexpected trailing bytes"));
    let json: fn() = || drop(store::get_json::<Cart>("cart"));
    check(b"{}", json, &format!("{cart}: missing field `items`"));
}

#[test]
#[should_panic = "after the year 9999"]
fn timer_with_a_time_in_microseconds_is_refused() {
    let call = || aspen_guest::timer::call("ring", ());
    Harness::new().run(|| aspen_guest::timer::set("a", 1_900_000_000_000_000, call()));
}
