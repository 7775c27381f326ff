//! Typed values as text: WAVE, the component model's value encoding
//! (bytecodealliance/wasm-tools, `wasm-wave`), over our own [`Val`] and [`Type`].
//!
//! In both arguments and results, a `string` is taken verbatim and every other type uses WAVE.
//! Guarantees that [`parse_args`] can parse the output of [`text`] for every type, and that errors
//! name the argument, the field and the expected type.
//!
//! There are other deviations from WAVE. A `list<u8>` may be written as a quoted string, and an
//! out-of-range float is an error instead of infinity. Decimals, dates, timestamps and UUIDs are
//! strings. So is a case whose name WAVE does not allow: `"2xl"`, or `("giftCard", 7)` with a
//! payload.

mod read;
mod print;

use aspen_core::error_text::debug_is_text;
use aspen_core::function::{Field, FunctionSignature, Type, is_label};
use aspen_core::val::Val;
use snafu::{Snafu, ensure};

pub use print::{print, print_encoded};

/// A function's arguments could not be parsed.
#[derive(Clone, PartialEq, Eq, Snafu)]
#[snafu(display("{message}"))]
pub struct WaveError {
    pub(crate) message: String,
}

debug_is_text!(WaveError);

/// Parses a function's arguments from strings. Options at the end may be omitted.
pub fn parse_args(
    function: &FunctionSignature,
    texts: &[impl AsRef<str>],
) -> Result<Vec<Val>, WaveError> {
    let found = texts.len();
    let message = || format!("wrong number of arguments ({found} given) for {function}");
    ensure!(function.accepts_count(found), WaveSnafu { message: message() });
    let mut vals = vec![Val::Option(None); function.params.len()];
    for (at, text) in texts.iter().enumerate() {
        vals[at] = parse(&function.params[at], text.as_ref())?;
    }
    Ok(vals)
}

fn parse(Field { name, ty }: &Field, text: &str) -> Result<Val, WaveError> {
    match ty {
        Type::String => Ok(text.into()),
        ty => parse_wave(name, ty, text),
    }
}

fn parse_wave(name: &str, ty: &Type, text: &str) -> Result<Val, WaveError> {
    read::read(ty, text).map_err(|error| WaveError { message: format!("argument {name}: {error}") })
}

/// Formats a result as text. Strings are printed verbatim, and all other values as WAVE.
pub fn text(val: &Val) -> String {
    match val {
        Val::String(text) => text.clone(),
        Val::Enum(case) if !is_label(case) => case.clone(),
        Val::Decimal(_) | Val::Date(_) | Val::Timestamp(_) | Val::Uuid(_) => {
            print(val).trim_matches('"').into()
        }
        val => print(val),
    }
}

#[cfg(test)]
mod differential;

#[cfg(test)]
mod tests {
    use aspen_tables::scalar;
    use proptest::prelude::*;
    use proptest::sample::{select, subsequence};

    use super::*;

    pub fn field(name: &str, ty: Type) -> Field {
        Field { name: name.into(), ty }
    }

    pub fn boxed(ty: Type) -> Option<Box<Type>> {
        Some(Box::new(ty))
    }

    /// Names for fields, cases and flags, including keywords.
    const LABELS: [&str; 10] =
        ["a", "b-2", "HTTP3", "true", "nan", "inf", "some", "none", "ok", "err"];

    fn labels() -> impl Strategy<Value = Vec<String>> {
        subsequence(&LABELS, 1..5).prop_map(|names| names.into_iter().map(String::from).collect())
    }

    pub fn any_type() -> impl Strategy<Value = Type> {
        use Type::*;
        let plain =
            select(vec![Bool, S8, U8, S16, U16, S32, U32, S64, U64, F32, F64, Char, String]);
        let leaf =
            prop_oneof![4 => plain, 1 => labels().prop_map(Enum), 1 => labels().prop_map(Flags)];
        leaf.prop_recursive(5, 40, 4, |inner| {
            let maybe = prop::option::of(inner.clone().prop_map(Box::new));
            let named = |inner| (labels(), prop::collection::vec(inner, 4));
            prop_oneof![
                inner.clone().prop_map(|ty| List(Box::new(ty))),
                inner.clone().prop_map(|ty| Option(Box::new(ty))),
                prop::collection::vec(inner.clone(), 1..4).prop_map(Tuple),
                (maybe.clone(), maybe).prop_map(|(ok, err)| Result(ok, err)),
                named(inner.clone()).prop_map(|(names, types)| {
                    Record(names.iter().zip(types).map(|(name, ty)| field(name, ty)).collect())
                }),
                named(inner).prop_map(|(names, types)| {
                    // The first case has no payload.
                    let types = std::iter::once(None).chain(types.into_iter().map(Some));
                    Variant(names.into_iter().zip(types).collect())
                }),
            ]
        })
    }

    /// Cases whose names WAVE does not allow.
    fn quoted_type() -> impl Strategy<Value = Type> {
        let names = ["in_progress", "2xl", "giftCard", "", "a \"b\"", "none", "none(", "é"];
        let enumeration = Type::Enum(names.map(String::from).into());
        let payloads = [None, Some(enumeration.clone())].into_iter().cycle();
        let variant = Type::Variant(names.map(String::from).into_iter().zip(payloads).collect());
        let inner = select(vec![enumeration, variant]);
        prop_oneof![inner.clone(), inner.prop_map(|ty| Type::Option(Box::new(ty)))]
    }

    fn exact_type() -> impl Strategy<Value = Type> {
        let all = [Type::Decimal, Type::Date, Type::Timestamp, Type::Uuid];
        select([all.to_vec(), vec![Type::Option(Type::Tuple(all.into()).into())]].concat())
    }

    /// Generates values of a type. Only one NaN value is generated, because WAVE and functions do
    /// not distinguish between NaNs.
    pub fn any_val(ty: &Type) -> BoxedStrategy<Val> {
        let payload = |ty: &Option<Box<Type>>| match ty {
            Some(ty) => any_val(ty).prop_map(|val| Some(Box::new(val))).boxed(),
            None => Just(None).boxed(),
        };
        match ty {
            Type::Bool => any::<bool>().prop_map(Val::Bool).boxed(),
            Type::S8 => any::<i8>().prop_map(Val::S8).boxed(),
            Type::U8 => any::<u8>().prop_map(Val::U8).boxed(),
            Type::S16 => any::<i16>().prop_map(Val::S16).boxed(),
            Type::U16 => any::<u16>().prop_map(Val::U16).boxed(),
            Type::S32 => any::<i32>().prop_map(Val::S32).boxed(),
            Type::U32 => any::<u32>().prop_map(Val::U32).boxed(),
            Type::S64 => any::<i64>().prop_map(Val::S64).boxed(),
            Type::U64 => any::<u64>().prop_map(Val::U64).boxed(),
            Type::F32 => prop::num::f32::ANY
                .prop_map(|float| Val::F32(if float.is_nan() { f32::NAN } else { float }.to_bits()))
                .boxed(),
            Type::F64 => prop::num::f64::ANY
                .prop_map(|float| Val::F64(if float.is_nan() { f64::NAN } else { float }.to_bits()))
                .boxed(),
            Type::Char => any::<char>().prop_map(Val::Char).boxed(),
            Type::Decimal => (any::<i64>(), 0..29_u32)
                .prop_map(|(it, scale)| scalar::Decimal::new(it, scale).into())
                .boxed(),
            Type::Date => scalar::TIMESTAMP_MICROS
                .prop_map(|micros| scalar::from_micros(micros).unwrap().date_naive().into())
                .boxed(),
            Type::Timestamp => scalar::TIMESTAMP_MICROS
                .prop_map(|it| scalar::from_micros(it).unwrap().into())
                .boxed(),
            Type::Uuid => any::<u128>().prop_map(|it| scalar::Uuid::from_u128(it).into()).boxed(),
            Type::String => any::<String>().prop_map(Val::String).boxed(),
            ty if ty.is_bytes() => prop_oneof![
                any::<Vec<u8>>().prop_map(|bytes| Val::Bytes(bytes.into())),
                any::<String>().prop_map(|text| Val::Bytes(text.into())),
            ]
            .boxed(),
            Type::List(element) => {
                prop::collection::vec(any_val(element), 0..4).prop_map(Val::List).boxed()
            }
            Type::Record(fields) => {
                let names: Vec<String> = fields.iter().map(|field| field.name.clone()).collect();
                let vals: Vec<_> = fields.iter().map(|field| any_val(&field.ty)).collect();
                vals.prop_map(move |vals| Val::Record(names.iter().cloned().zip(vals).collect()))
                    .boxed()
            }
            Type::Tuple(parts) => {
                parts.iter().map(any_val).collect::<Vec<_>>().prop_map(Val::Tuple).boxed()
            }
            Type::Variant(cases) => select(cases.clone())
                .prop_flat_map(move |(name, ty)| {
                    payload(&ty.map(Box::new)).prop_map(move |val| Val::Variant(name.clone(), val))
                })
                .boxed(),
            Type::Enum(cases) => select(cases.clone()).prop_map(Val::Enum).boxed(),
            Type::Option(some) => prop_oneof![
                Just(Val::Option(None)),
                any_val(some).prop_map(|val| Val::Option(Some(Box::new(val)))),
            ]
            .boxed(),
            Type::Result(ok, err) => prop_oneof![
                payload(ok).prop_map(|val| Val::Result(Ok(val))),
                payload(err).prop_map(|val| Val::Result(Err(val))),
            ]
            .boxed(),
            Type::Flags(flags) => {
                let flags = flags.clone();
                subsequence(flags.clone(), 0..=flags.len()).prop_map(Val::Flags).boxed()
            }
        }
    }

    proptest! {
        #[test]
        fn value_round_trips_through_text(
            (ty, val) in prop_oneof![any_type(), exact_type(), quoted_type()]
                .prop_flat_map(|ty| (Just(ty.clone()), any_val(&ty)))
        ) {
            let printed = text(&val);
            let read = parse(&field("x", ty), &printed);
            prop_assert_eq!(read.map_err(|error| error.to_string()), Ok(val), "{}", printed);
        }
    }

    #[test]
    fn wave_parses_handwritten_input() {
        let check = |ty: Type, text: &str, want: &str| {
            let val = parse(&field("x", ty), text).map_err(|error| error.to_string());
            assert_eq!(val.as_ref().map(super::text), Ok(want.into()), "{text}");
        };
        let bytes = Type::List(Box::new(Type::U8));
        let record = || {
            Type::Record(vec![field("a", Type::U8), field("b", Type::Option(Box::new(Type::S64)))])
        };
        let names = || vec!["ok".to_string(), "red".to_string()];
        check(Type::U64, " 7 // seven", "7");
        check(Type::S8, "-7", "-7");
        for text in ["\"", "\"q\"", "\"\"", "", " two\nlines ", r"C:\new", "[1]", "7"] {
            check(Type::String, text, text);
        }
        check(bytes.clone(), "[97, 98, 99,]", "\"abc\"");
        check(bytes.clone(), r#""\u{0}\u{e9}""#, "[0, 195, 169]");
        check(record(), "{b: -1, a: 3,}", "{a: 3, b: some(-1)}");
        check(record(), "{%a: 3}", "{a: 3}");
        check(Type::Record(vec![field("b", Type::Option(boxed(Type::U8).unwrap()))]), "{:}", "{:}");
        check(Type::Record(vec![field("b", Type::Option(boxed(Type::U8).unwrap()))]), "{}", "{:}");
        check(Type::Option(boxed(Type::String).unwrap()), "\"a \\\"b\\\"\"", r#"some("a \"b\"")"#);
        check(Type::Option(boxed(Type::Enum(names())).unwrap()), "%ok", "some(%ok)");
        check(Type::Result(boxed(Type::Enum(names())), None), "%ok", "ok(%ok)");
        check(Type::Result(boxed(Type::U8), None), "5", "ok(5)");
        check(Type::Result(None, boxed(Type::Char)), "err('\\'')", r"err('\'')");
        check(Type::Flags(vec!["r".into(), "w".into()]), "{w, r}", "{r, w}");
        check(Type::F64, "nan", "nan");
        check(Type::F64, "-inf", "-inf");
        check(Type::F32, "1e-3", "0.001");
    }

    #[test]
    fn wave_error_reports_position_and_type() {
        let check = |ty: Type, text: &str, want: &str| {
            let error = parse(&field("x", ty), text).unwrap_err().to_string();
            assert_eq!(error, format!("argument x: {want}"), "{text}");
        };
        let rights = || Type::Flags(vec!["read".into(), "write".into()]);
        let list = |ty: Type| Type::List(Box::new(ty));
        let record =
            || Type::Record(vec![field("price", Type::U64), field("tags", list(rights()))]);
        check(rights(), "{raed}", "unknown flag raed; expected one of: read, write");
        check(rights(), "{read, read}", "duplicate flag at offset 7");
        check(rights(), "read", "expected flags in braces, found read");
        check(record(), "{prize: 1}", "unknown field prize; expected one of: price, tags");
        check(record(), "{price: 1}", "field tags is missing");
        check(record(), "{price: 1, price: 2}", "duplicate field at offset 11");
        check(record(), "{price: -1}", "field price: expected u64, found -1");
        check(
            record(),
            "{price}",
            "expected record { price: u64, tags: list<flags { read, write }> }, found {price}",
        );
        check(
            record(),
            "{price: 1, tags: [{}, {x}]}",
            "field tags: element 2: unknown flag x; expected one of: read, write",
        );
        check(Type::Enum(vec!["red".into()]), "blue", "unknown case blue; expected one of: red");
        let low = || Type::Variant(vec![("low".into(), Some(Type::S8)), ("no".into(), None)]);
        check(low(), "low", "case low requires a payload of type s8");
        check(low(), "low(1000)", "case low: expected s8, found 1000");
        check(low(), "no(1)", "case no has no payload");
        check(Type::U8, "300", "expected u8, found 300");
        let hint = "field names are in kebab case, and a case such as in_progress needs quotes";
        check(record(), "{unitPrice: 1}", &format!("unexpected token at offset 5; {hint}"));
        check(record(), "{price: in_kind}", &format!("invalid token at offset 10; {hint}"));
        let json = r#"{"price": 1}"#;
        let error = read::read(&record(), json).unwrap_err();
        assert!(error.ends_with("field names are in kebab case, without quotes"), "{error}");
        check(Type::U8, "1 2", "trailing characters after value at offset 2");
        check(Type::U8, "", "unexpected end of input at offset 0");
        check(Type::Bool, "yes", "expected true or false, found yes");
        check(Type::F64, "1e400", "expected f64, found 1e400");
        check(Type::F32, "1e39", "expected f32, found 1e39");
        check(Type::Char, "'ab'", "invalid token at offset 0");
        check(
            Type::Option(boxed(Type::String).unwrap()),
            "abc",
            "expected a string in double quotes, found abc",
        );
        check(Type::Tuple(vec![Type::String]), "(\"abc)", "invalid token at offset 1");
        check(Type::Tuple(vec![Type::String]), "(\"\\xff\")", "invalid token at offset 1");
        check(list(Type::U8), "abc", "expected bytes such as \"text\" or [1, 2], found abc");
        check(list(Type::Bool), "[true false]", "unexpected token at offset 6");
        check(Type::Tuple(vec![Type::U8, Type::U8]), "(1)", "expected tuple<u8, u8>, found (1)");
        check(Type::Tuple(vec![Type::U8]), "(1, 2)", "expected tuple<u8>, found (1, 2)");
    }

    #[test]
    fn deep_nesting_is_an_error() {
        for open in ["[", "(", "some(", "{a: ", "a("] {
            let error = parse(&field("x", Type::U8), &open.repeat(100_000)).unwrap_err();
            assert!(error.to_string().contains("nesting too deep"), "{error}");
        }
    }

    #[test]
    fn number_of_arguments_is_checked() {
        let params = vec![field("amount", Type::U8)];
        let function = FunctionSignature {
            name: "f".into(),
            params,
            result: None,
            routing: Default::default(),
            digits: Default::default(),
        };
        let message = parse_args(&function, &[""; 0]).unwrap_err().to_string();
        assert_eq!(message, "wrong number of arguments (0 given) for f: func(amount: u8)");
    }
}
