//! Checks that reading a typed value either returns exactly what was written or fails the call.
//!
//! The test vectors run against a component: see `tests/system/tests/languages/rust`.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::Ipv4Addr;
use std::panic::{AssertUnwindSafe, catch_unwind};

use aspen_guest::{store, testing::Harness};
use proptest::prelude::*;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

/// Runs a call. If it panics, returns the panic message as an error.
fn call<T>(function: impl FnOnce() -> T) -> Result<T, String> {
    let result = catch_unwind(AssertUnwindSafe(|| Harness::new().run(function)));
    result.map_err(|panic| *panic.downcast::<String>().unwrap())
}

/// Writes a value, and reads it as a `T`.
fn read<T: DeserializeOwned>(written: &impl Serialize) -> Result<T, String> {
    call(|| {
        store::put_as("key", written);
        store::get_as("key").unwrap()
    })
}

#[track_caller]
fn assert_fails(result: Result<impl Debug, String>, text: &str) {
    let message = result.unwrap_err();
    assert!(message.contains(text), "{message}");
}

#[track_caller]
fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(read(&value), Ok(value));
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Account {
    cents: u64,
    limit: u64,
}

const ACCOUNT: Account = Account { cents: 5, limit: 900 };

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Open,
    Paid,
    Held(u8),
    Moved(u8, char),
    Split { parts: Vec<State> },
}

#[test]
fn integer_keeps_its_value_in_any_type_that_holds_it() {
    assert_eq!(read(&101u64), Ok(101i64));
    assert_fails(read::<u8>(&256), "expected u8");
    assert_fails(read::<u64>(&-1), "expected u64");
    assert_fails(read::<i64>(&u64::MAX), "expected i64");
    assert_round_trip((i128::MIN, u128::MAX));
}

#[test]
fn value_of_another_type_fails() {
    assert_fails(read::<f64>(&2), "invalid type: integer");
    assert_fails(read::<u64>(&2.0), "invalid type: float");
    assert_fails(read::<f32>(&0.1f64), "does not fit in an f32");
    assert_fails(read::<bool>(&1), "invalid type: integer");
    assert_fails(read::<String>(&c"bytes"), "invalid type: bytes");
    assert_fails(read::<Account>(&(5, 900)), "invalid type: array");
    assert_fails(read::<Account>(&BTreeMap::from([(0, 5), (1, 900)])), "expected a name");
    assert_fails(read::<(u8, u8)>(&(1, 2, 3)), "1 elements are left over");
    assert_fails(read::<State>(&1), "invalid type: integer");
    assert_fails(read::<State>(&json!({ "Open": 1 })), "without a payload");
    assert_fails(read::<Vec<Account>>(&json!([{ "cents": "5" }])), "0: cents: invalid type: text");
}

#[test]
fn fields_and_variants_are_matched_by_name() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Newer {
        limit: u64,
        #[serde(default)]
        note: String,
        cents: u64,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    enum Inserted {
        Open,
        Cancelled,
        Paid,
    }
    assert_eq!(read(&ACCOUNT), Ok(Newer { limit: 900, note: String::new(), cents: 5 }));
    assert_eq!(read(&State::Paid), Ok(Inserted::Paid));
    assert_fails(read::<(u8, State, u8)>(&(1, "Cancelled", 2)), "unknown variant `Cancelled`");
}

#[test]
fn unknown_field_fails_unless_the_type_keeps_or_names_it() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Keeping {
        cents: u64,
        #[serde(flatten)]
        rest: BTreeMap<String, Json>,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Dropping {
        cents: u64,
        limit: Option<IgnoredAny>,
    }
    let newer = json!({ "cents": 5, "limit": 900, "note": "new" });
    assert_fails(read::<Account>(&newer), "unknown field `note`");
    assert_eq!(read(&read::<Keeping>(&newer).unwrap()), Ok(newer));
    assert_eq!(read(&ACCOUNT), Ok(Dropping { cents: 5, limit: Some(IgnoredAny) }));
    let twice = Keeping { cents: 1, rest: [("cents".into(), json!(2))].into() };
    assert_fails(call(|| store::put_as("key", &twice)), "duplicate key");
}

#[test]
fn every_enum_representation_round_trips() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Internal {
        Login { from: Ipv4Addr, state: State },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind", content = "data")]
    enum Adjacent {
        Nothing,
        Price(f64),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Count(u64),
        Name(String),
    }
    assert_round_trip(State::Split {
        parts: vec![State::Open, State::Held(1), State::Moved(2, 'é')],
    });
    assert_round_trip(Internal::Login { from: Ipv4Addr::LOCALHOST, state: State::Held(1) });
    assert_round_trip([Adjacent::Nothing, Adjacent::Price(2.0)]);
    assert_round_trip([Untagged::Count(u64::MAX), Untagged::Name("ada".into())]);
}

#[test]
fn value_that_would_not_round_trip_fails_on_write() {
    assert_fails(call(|| store::put_as("key", &[Some(None::<u8>)])), "0: Some(None)");
    assert_fails(call(|| store::put_json("key", &Some(None::<u8>))), "Some(None)");
    assert_fails(call(|| store::put_json("key", &Some(f32::NAN))), "JSON has no NaN");
    #[derive(Serialize)]
    struct Open {
        id: u8,
        #[serde(flatten)]
        rest: BTreeMap<&'static str, u8>,
    }
    let twice = Open { id: 1, rest: [("id", 2)].into() };
    assert_fails(call(|| store::put_json("key", &twice)), "duplicate");
    let nested = |depth| (0..depth).fold(json!(1), |inner, _| json!([inner]));
    assert_round_trip(nested(128));
    assert_fails(call(|| store::put_as("key", &nested(129))), "more than 128 levels");
    let deep = || {
        store::put("key", [&[0xd9, 0xd9, 0xf7][..], &[0x81; 129], &[1]].concat());
        store::get_as::<Json>("key")
    };
    assert_fails(call(deep), "more than 128 levels");
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None, cases: 64, ..Default::default()
    })]

    /// The generated lengths span the thresholds at which the encoding switches to a larger header.
    #[test]
    fn any_value_round_trips(
        map in prop::collection::btree_map(any::<i128>(), any::<Option<(String, f32)>>(), 0..30),
        lists in prop::collection::vec(prop::collection::vec(any::<i64>(), 0..300), 0..3),
    ) {
        assert_round_trip((map, lists));
    }
}
