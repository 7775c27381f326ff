//! Tests value encoding: every type round-trips, and malicious input is rejected at little cost.

use aspen_core::limits::{VAL_DEPTH_MAX, VALS_BYTES_MAX};
use aspen_core::val::{Val, ValError, decode_vals, encode_vals};
use bytes::Bytes;
use chrono::NaiveDate;

fn samples() -> Vec<Val> {
    let text = |text: &str| text.to_string();
    vec![
        Val::Bool(true),
        Val::S8(-1),
        Val::U8(255),
        Val::S16(i16::MIN),
        Val::U16(300),
        Val::S32(-70_000),
        Val::U32(u32::MAX),
        Val::S64(i64::MIN),
        Val::U64(u64::MAX),
        Val::F32(1.5f32.to_bits()),
        Val::F64(f64::NAN.to_bits()),
        Val::Char('é'),
        Val::from("aspen"),
        Val::Bytes(Bytes::from_static(&[0, 255])),
        Val::List(vec![Val::U64(1), Val::U64(128)]),
        Val::Record(vec![(text("left"), Val::U64(7))]),
        Val::Tuple(vec![Val::Bool(false), Val::from("")]),
        Val::Variant(text("low"), Some(Box::new(Val::U64(3)))),
        Val::Enum(text("red")),
        Val::Option(None),
        Val::Result(Err(Some(Box::new(Val::from("no"))))),
        Val::Flags(vec![text("a"), text("b")]),
    ]
}

#[test]
fn rust_values_convert_to_vals() {
    let check = |val: Val, want: Val| assert_eq!(val, want);
    check(1i8.into(), Val::S8(1));
    check(1u8.into(), Val::U8(1));
    check(1i16.into(), Val::S16(1));
    check(1u16.into(), Val::U16(1));
    check(1i32.into(), Val::S32(1));
    check(1u32.into(), Val::U32(1));
    check(1i64.into(), Val::S64(1));
    check(1u64.into(), Val::U64(1));
    check(1.5f32.into(), Val::F32(1.5f32.to_bits()));
    check(1.5f64.into(), Val::F64(1.5f64.to_bits()));
    check('é'.into(), Val::Char('é'));
    check("a".into(), Val::String("a".into()));
    let bytes = || Val::Bytes(Bytes::from_static(b"ab"));
    check(b"ab".to_vec().into(), bytes());
    check((&b"ab"[..]).into(), bytes());
    check(Bytes::from_static(b"ab").into(), bytes());
    check(Vec::<u8>::new().into(), Val::Bytes(Bytes::new()));
    check(vec![1u64].into(), Val::List(vec![Val::U64(1)]));
    check(Some(1u64).into(), Val::Option(Some(Box::new(Val::U64(1)))));
    check(None::<u64>.into(), Val::Option(None));
    check((1u64, "a").into(), Val::Tuple(vec![Val::U64(1), "a".into()]));
    check(Ok::<u64, ()>(1).into(), Val::Result(Ok(Some(Box::new(Val::U64(1))))));
}

#[test]
fn every_kind_round_trips() {
    let bytes = encode_vals(&samples()).unwrap();
    assert_eq!(decode_vals(&bytes).unwrap(), samples());
}

#[test]
fn every_truncation_is_an_error() {
    let bytes = encode_vals(&samples()).unwrap();
    for end in 0..bytes.len() {
        assert!(decode_vals(&bytes.slice(..end)).is_err(), "{end}");
    }
}

#[test]
fn attacks_on_the_decoder_fail_cheaply() {
    let check = |bytes: Vec<u8>, want| assert_eq!(decode_vals(&bytes.into()), Err(want));
    let nested = [vec![1, 1], [15, 1].repeat(VAL_DEPTH_MAX), vec![1, 1]].concat();
    check(nested, ValError::Deep);
    check(vec![1, 1, 15, 0xff, 0xff, 0xff, 0x7f], ValError::Short);
    check(vec![1, 1, 14, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], ValError::Short);
    check(vec![1, 1, 9, 0x80, 0], ValError::Malformed);
    check(vec![1, 1, 3, 0x80, 2], ValError::Malformed);
    check(vec![1, 1, 13, 1, 0xff], ValError::Malformed);
    check(vec![1, 1, 99], ValError::Malformed);
    check(vec![1, 0, 0], ValError::Trailing { bytes: 1 });
    check(vec![2, 0], ValError::Format { format: 2 });
    check(vec![], ValError::Short);
    check([vec![1, 0x81, 0x80, 4], [1, 1].repeat(65_537)].concat(), ValError::Many);
    check(vec![0; VALS_BYTES_MAX + 1], ValError::Large { bytes: VALS_BYTES_MAX + 1 });
}

#[test]
fn date_is_encoded_only_in_the_years_1_to_9999() {
    let date = |year| Val::from(NaiveDate::from_ymd_opt(year, 1, 1).unwrap());
    assert_eq!(encode_vals(&[date(1)]).unwrap(), [1, 1, 26, 1][..]);
    assert_eq!(decode_vals(&encode_vals(&[date(9999)]).unwrap()), Ok(vec![date(9999)]));
    assert_eq!(encode_vals(&[date(0)]), Err(ValError::Date));
    assert_eq!(encode_vals(&[date(10_000)]), Err(ValError::Date));
    assert_eq!(decode_vals(&vec![1, 1, 26, 0].into()), Err(ValError::Malformed));
}

#[test]
fn oversized_values_are_not_encoded() {
    let long = Val::String("x".repeat(VALS_BYTES_MAX));
    assert!(matches!(encode_vals(&[long]), Err(ValError::Large { .. })));
    let mut deep = Val::Bool(true);
    for _ in 0..VAL_DEPTH_MAX {
        deep = Val::Option(Some(Box::new(deep)));
    }
    assert_eq!(encode_vals(&[deep]), Err(ValError::Deep));
}
