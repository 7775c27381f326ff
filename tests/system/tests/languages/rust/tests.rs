//! Tests the harness, the test vectors and the Rust rows of `docs/reference/guest-differences.md`
//! against the built component.

use std::fmt::Debug;

use aspen_guest::keys::{Key, Parts};
use aspen_guest::testing::{Fault, Harness};
use aspen_guest::timer;
use serde_json::Value as Json;

use super::*;

#[track_caller]
fn assert_faults(result: Result<impl Debug, Fault>, text: &str) {
    let message = result.unwrap_err().message;
    assert!(message.contains(text), "{message}");
}

#[test]
fn every_wit_type_round_trips() {
    let row = Row {
        type_: Some(String::new()),
        unit_price: f64::NEG_INFINITY,
        id: u64::MAX,
        letter: '😀',
        blob: vec![0, 255],
        rights: Rights::GRANT_ALL,
        shapes: vec![Shape::Dot, Shape::LongLine((i64::MIN, 0.1))],
        outcome: Err(Format::Json),
    };
    let other = Row { type_: None, unit_price: 0.01 * 1.19, outcome: Ok(()), ..row.clone() };
    for row in [row, other] {
        assert_eq!(Harness::new().invoke(Probes::echo, (row.clone(),)), row);
        let mut shard = Harness::new();
        shard.run(|| timer::set("row", 5, timer::call("echo", (&row,))));
        shard.advance(5);
        assert_eq!(shard.run(|| store::get_as("row")), Some(row));
    }
}

#[test]
fn overflow_faults_and_only_ok_commits() {
    let mut shard = Harness::new();
    let overflow = shard.try_invoke(Probes::withdraw, (7,));
    assert_faults(overflow, "attempt to subtract with overflow");
    assert_eq!(shard.invoke(Probes::withdraw, (3,)), Err("not three".into()));
    assert_eq!((shard.get("balance"), shard.revision()), (None, 0));
    for _ in 0..2 {
        assert_eq!(shard.invoke(Probes::withdraw, (2,)), Ok(2));
    }
    assert!(shard.fuel().is_some_and(|fuel| (2_000..500_000).contains(&fuel)));
    let kept = shard.get_versioned("balance").unwrap();
    assert_eq!((kept.version, kept.create_revision, kept.mod_revision), (2, 1, 2));
    assert_eq!(shard.run(|| store::get_u64("balance")), Some(1));
    let overflow = shard.try_invoke(Probes::overflow_in_dependency, (u64::MAX,));
    assert_faults(overflow, "attempt to multiply with overflow");
}

#[test]
fn context_is_set_by_the_test() {
    let mut shard = Harness::new().with("key", "");
    shard.set_time(5).set_seed(u64::MAX).set_caller([7; 32]).set_principal("ada", &["b", "a"]);
    let who = r#"(7, Some("ada"), ["a", "b"])"#;
    assert_eq!(shard.invoke(Probes::context, ()), format!("(2, 5, {}) {who}", u64::MAX));
    assert_eq!(shard.invoke(Probes::context, ()), format!("(2, 5, 0) {who}"));
    assert_eq!(shard.log_lines(), ["a line"]);
}

#[test]
fn second_tag_faults_unless_the_call_is_cross_shard() {
    let mut shard = Harness::new().with("{a}/old", "");
    let touch = |shard: &mut Harness, prefix: &str| {
        shard.try_invoke(Probes::touch, ("{a}new".into(), prefix.into()))
    };
    assert_faults(touch(&mut shard, "{b}/"), "different tag");
    assert!(touch(&mut shard, "untagged").is_err());
    assert_eq!(shard.get("{a}new"), None);
    assert_eq!(touch(&mut shard, "{a}/"), Ok(()));
    assert_eq!((shard.get("{a}/old"), shard.get("{a}new")), (None, Some("touched".into())));
    assert_eq!(touch(&mut shard.cross_shard(), "{b}/"), Ok(()));
}

#[test]
fn cross_shard_call_has_the_write_limit_of_any_call() {
    let mut shard = Harness::new().cross_shard();
    shard.invoke(Probes::rewrite, (16_384,));
    let fault = format!("{:?}", shard.try_invoke(Probes::rewrite, (16_385,)));
    assert!(fault.contains("wrote more than 16384"), "{fault}");
}

#[test]
fn decimal_round_trips() {
    let mut shard = Harness::new();
    shard.invoke(Probes::add_decimal, ("0.10".into(),));
    assert_eq!(shard.invoke(Probes::add_decimal, ("0.20".into(),)), "0.30");
}

#[test]
fn usize_has_32_bits() {
    assert_eq!(Harness::new().invoke(Probes::bucket, (1_800_000_000_000,)), 976);
}

#[test]
fn powf_is_within_one_bit_of_the_native_result() {
    let bases: Vec<f64> = (1..=400).map(|n| f64::from(n) * 0.37).collect();
    let inside = Harness::new().invoke(Probes::powers, (bases.clone(),));
    let pairs = inside.iter().zip(Probes::powers(bases));
    let distance = pairs.map(|(inside, native)| inside.to_bits().abs_diff(native.to_bits())).max();
    // Whether any result differs depends on the machine's C library.
    assert!(matches!(distance, Some(0 | 1)), "{distance:?}");
}

#[test]
fn computed_nan_is_positive() {
    assert_eq!(Harness::new().invoke(Probes::divide, (0.0, 0.0)), 0x7ff8 << 48);
}

#[test]
fn statics_are_reset_for_each_call() {
    let mut shard = Harness::new();
    assert_eq!([(), ()].map(|()| shard.invoke(Probes::count_calls, ())), [0, 0]);
    assert_eq!([(), ()].map(|()| shard.run(Probes::count_calls)), [0, 1]);
}

#[test]
fn freed_memory_is_reused_and_memory_is_limited() {
    let mut shard = Harness::new();
    assert_eq!(shard.invoke(Probes::churn, (20_000,)), 20_000);
    assert!(shard.invoke(Probes::shuffle_blocks, (3_000,)));
    assert_eq!(shard.invoke(Probes::allocate, (15 << 20,)), 15 << 20);
    assert_faults(shard.try_invoke(Probes::allocate, (16 << 20,)), "out of memory");
}

#[test]
fn stack_has_64_kib_and_println_prints_nothing() {
    let mut shard = Harness::new();
    assert_eq!(shard.invoke(Probes::recurse, (20,)), 21);
    assert!(shard.log_lines().is_empty());
    assert_faults(shard.try_invoke(Probes::recurse, (64,)), "negative address");
}

#[test]
fn unicode_regex_fits_the_default_fuel_and_ascii_regex_is_cheap() {
    let mut shard = Harness::new();
    let args = |flags| (format!(r"{flags}^\w+\.\w+@\w+\.\w+\.\w+$"), "a.b@c.co.uk".to_string());
    assert!(shard.invoke(Probes::matches, args("")));
    assert!(shard.invoke(Probes::matches, args("(?-u)")));
    assert!(shard.fuel() < Some(10_000_000), "{:?}", shard.fuel());
}

fn cases(section: &str) -> Vec<Json> {
    let vectors: Json = serde_json::from_str(include_str!("vectors.json")).unwrap();
    let cases = vectors[section].as_array().unwrap().clone();
    assert!(!cases.is_empty());
    cases
}

fn unhex(json: &Json) -> Vec<u8> {
    let text = json.as_str().unwrap();
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

/// Returns the stored bytes of a case.
fn bytes(case: &Json) -> Vec<u8> {
    case["text"].as_str().map_or_else(|| unhex(&case["hex"]), Vec::from)
}

/// Parses a value in the notation used by the test vectors.
fn value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::String(text) => Value::Text(text.clone()),
        Json::Array(items) => Value::List(items.iter().map(value).collect()),
        _ => match json.as_object().unwrap().iter().next().unwrap() {
            (kind, Json::String(text)) if kind == "int" => text
                .parse()
                .map_or_else(|_| Value::Negative(text.parse().unwrap()), Value::Unsigned),
            (kind, hex) if kind == "float" => {
                Value::Float(f64::from_be_bytes(unhex(hex).try_into().unwrap()))
            }
            (_, Json::Array(entries)) => {
                Value::Map(entries.iter().map(|it| (value(&it[0]), value(&it[1]))).collect())
            }
            (_, hex) => Value::Bytes(unhex(hex)),
        },
    }
}

#[test]
fn vectors_are_read_and_written() {
    let sections =
        [("record", Format::Binary), ("record_read", Format::Binary), ("json", Format::Json)];
    for (section, format) in sections {
        for case in cases(section) {
            let mut shard = Harness::new().with("{v}in", bytes(&case));
            let read = shard.invoke(Probes::convert, (format, format));
            assert_eq!(read, format!("{:?}", value(&case["value"])), "{case}");
            if section != "record_read" {
                assert_eq!(shard.get("{v}out"), Some(bytes(&case)), "{case}");
            }
        }
    }
}

#[test]
fn bad_vectors_fault() {
    for (section, format) in
        [("record_unreadable", Format::Binary), ("json_unreadable", Format::Json)]
    {
        for case in cases(section) {
            let mut shard = Harness::new().with("{v}in", bytes(&case));
            assert_faults(shard.try_invoke(Probes::convert, (format, format)), "cannot read {v}in");
        }
    }
    for case in cases("json_unwritable") {
        let mut shard = Harness::new();
        shard.run(|| store::put_as("{v}in", &value(&case["value"])));
        let written = shard.try_invoke(Probes::convert, (Format::Binary, Format::Json));
        assert_faults(written, "JSON has no NaN or infinity");
    }
}

#[test]
fn key_vectors_are_read_and_written() {
    for case in cases("keys") {
        let stored = bytes(&case);
        let (tag, mut read) = Parts::of(&stored).unwrap();
        let mut key = Key::tagged(case["tag"].as_str().unwrap());
        assert_eq!(case["tag"], str::from_utf8(tag).unwrap());
        macro_rules! part {
            ($part:expr) => {{
                assert_eq!(read.take(), Ok($part), "{case}");
                key.part($part)
            }};
        }
        for part in case["parts"].as_array().unwrap() {
            key = match value(part) {
                Value::Bool(part) => part!(part),
                Value::Unsigned(part) => part!(part as u64),
                Value::Negative(part) => part!(part as i64),
                Value::Text(part) => part!(part.clone()),
                Value::Bytes(part) => part!(part.clone()),
                other => panic!("{other:?} cannot be a part"),
            };
        }
        assert_eq!((key.as_bytes(), read.end()), (&stored[..], Ok(())), "{case}");
    }
}

#[test]
fn ttl_expires_unless_the_key_is_written_again() {
    let mut shard = Harness::new().cross_shard();
    shard.run(|| {
        ["a", "b", "c"].iter().for_each(|key| store::put_with_ttl(key, "", 5));
        store::put("b", "");
    });
    let mut shard = shard.with("c", "");
    for (ms, keys) in [(4, "abc"), (1, "bc")] {
        shard.advance(ms);
        assert!(shard.scan("").into_iter().flat_map(|item| item.key).eq(keys.bytes()));
    }
}

#[test]
#[should_panic = "timer balance failed: returned the error"]
fn failed_timer_fails_the_test() {
    let mut shard = Harness::new();
    shard.run(|| timer::set("balance", 0, timer::call("withdraw", (3,))));
    shard.advance(0);
}
