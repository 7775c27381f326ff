//! Differential tests of our value conversions against those of `wasm-wave`.
//!
//! Guarantees that `wasm-wave` parses our output, and that input it accepts has the same meaning
//! here. `wave_deviations_are_intentional` lists the exceptions.

use aspen_core::function::Type;
use aspen_core::val::Val;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use wasm_wave::value::{Type as WaveType, Value};
use wasm_wave::wasm::WasmValue;

use super::tests::{any_type, any_val, boxed};
use super::{parse_wave, print};

/// Fragments that an edit inserts: punctuation, escapes, keywords and whitespace.
const PIECES: [&str; 24] = [
    " ", "\n", "// no\n", ",", ":", "%", "-", "+", "0", "1", ".", "e", "a", "{", "}", "(", ")",
    "[", "]", "'", "\"", r"\", r"\u{e9}", "some",
];

fn wave_type(ty: &Type) -> WaveType {
    let maybe = |ty: &Option<Box<Type>>| ty.as_deref().map(wave_type);
    match ty {
        Type::Bool => WaveType::BOOL,
        Type::S8 => WaveType::S8,
        Type::U8 => WaveType::U8,
        Type::S16 => WaveType::S16,
        Type::U16 => WaveType::U16,
        Type::S32 => WaveType::S32,
        Type::U32 => WaveType::U32,
        Type::S64 => WaveType::S64,
        Type::U64 => WaveType::U64,
        Type::F32 => WaveType::F32,
        Type::F64 => WaveType::F64,
        Type::Decimal | Type::Date | Type::Timestamp | Type::Uuid => panic!("WAVE has no {ty}"),
        Type::Char => WaveType::CHAR,
        Type::String => WaveType::STRING,
        Type::List(element) => WaveType::list(wave_type(element)),
        Type::Record(fields) => {
            let fields = fields.iter().map(|field| (field.name.as_str(), wave_type(&field.ty)));
            WaveType::record(fields).unwrap()
        }
        Type::Tuple(parts) => {
            WaveType::tuple(parts.iter().map(wave_type).collect::<Vec<_>>()).unwrap()
        }
        Type::Variant(cases) => {
            let cases = cases.iter().map(|(case, ty)| (case.as_str(), ty.as_ref().map(wave_type)));
            WaveType::variant(cases).unwrap()
        }
        Type::Enum(cases) => WaveType::enum_ty(cases.iter().map(String::as_str)).unwrap(),
        Type::Option(some) => WaveType::option(wave_type(some)),
        Type::Result(ok, err) => WaveType::result(maybe(ok), maybe(err)),
        Type::Flags(flags) => WaveType::flags(flags.iter().map(String::as_str)).unwrap(),
    }
}

/// Converts a `wasm-wave` value to our type.
fn our_val(ty: &Type, value: &Value) -> Val {
    let inner = |ty: Option<&Type>, value: Option<_>| {
        ty.zip(value).map(|(ty, value): (_, std::borrow::Cow<Value>)| Box::new(our_val(ty, &value)))
    };
    match ty {
        Type::Bool => Val::Bool(value.unwrap_bool()),
        Type::S8 => Val::S8(value.unwrap_s8()),
        Type::U8 => Val::U8(value.unwrap_u8()),
        Type::S16 => Val::S16(value.unwrap_s16()),
        Type::U16 => Val::U16(value.unwrap_u16()),
        Type::S32 => Val::S32(value.unwrap_s32()),
        Type::U32 => Val::U32(value.unwrap_u32()),
        Type::S64 => Val::S64(value.unwrap_s64()),
        Type::U64 => Val::U64(value.unwrap_u64()),
        Type::F32 => Val::F32(value.unwrap_f32().to_bits()),
        Type::F64 => Val::F64(value.unwrap_f64().to_bits()),
        Type::Decimal | Type::Date | Type::Timestamp | Type::Uuid => panic!("WAVE has no {ty}"),
        Type::Char => Val::Char(value.unwrap_char()),
        Type::String => Val::String(value.unwrap_string().into()),
        ty if ty.is_bytes() => {
            Val::Bytes(value.unwrap_list().map(|byte| byte.unwrap_u8()).collect())
        }
        Type::List(ty) => Val::List(value.unwrap_list().map(|part| our_val(ty, &part)).collect()),
        Type::Record(fields) => {
            let vals = fields.iter().zip(value.unwrap_record());
            Val::Record(vals.map(|(f, (name, val))| (name.into(), our_val(&f.ty, &val))).collect())
        }
        Type::Tuple(parts) => {
            let vals = parts.iter().zip(value.unwrap_tuple());
            Val::Tuple(vals.map(|(ty, part)| our_val(ty, &part)).collect())
        }
        Type::Variant(cases) => {
            let (name, val) = value.unwrap_variant();
            let (_, ty) = cases.iter().find(|(case, _)| *case == name).unwrap();
            Val::Variant(name.into(), inner(ty.as_ref(), val))
        }
        Type::Enum(_) => Val::Enum(value.unwrap_enum().into()),
        Type::Option(some) => Val::Option(inner(Some(some), value.unwrap_option())),
        Type::Result(ok, err) => Val::Result(match value.unwrap_result() {
            Ok(val) => Ok(inner(ok.as_deref(), val)),
            Err(val) => Err(inner(err.as_deref(), val)),
        }),
        Type::Flags(_) => Val::Flags(value.unwrap_flags().map(String::from).collect()),
    }
}

/// Parses a string with `wasm-wave`.
fn read_by_wasm_wave(ty: &Type, text: &str) -> Option<Val> {
    let value: Value = wasm_wave::from_str(&wave_type(ty), text).ok()?;
    Some(our_val(ty, &value))
}

fn any_typed_val() -> impl Strategy<Value = (Type, Val)> {
    any_type().prop_flat_map(|ty| (Just(ty.clone()), any_val(&ty)))
}

/// Returns the text with fragments inserted or substituted for characters.
fn edited(text: &str, edits: &[(Index, bool, &str)]) -> String {
    let mut letters: Vec<String> = text.chars().map(String::from).collect();
    for (at, replaces, piece) in edits {
        let at = at.index(letters.len() + 1);
        let end = letters.len().min(at + usize::from(*replaces));
        letters.splice(at..end, [piece.to_string()]);
    }
    letters.concat()
}

proptest! {
    #[test]
    fn wasm_wave_reads_what_we_print((ty, val) in any_typed_val()) {
        // Bytes are printed as quoted text, which `wasm-wave` accepts only for strings.
        prop_assume!(!ty.to_string().contains("list<u8>"));
        let printed = print(&val);
        prop_assert_eq!(read_by_wasm_wave(&ty, &printed), Some(val), "{}", printed);
    }

    #[test]
    fn wasm_wave_output_parses_to_the_same_value(
        (ty, val) in any_typed_val(),
        // The enclosing `some` or `ok` may be omitted.
        case in 0..3,
        edits in prop::collection::vec((any::<Index>(), any::<bool>(), select(&PIECES[..])), 0..4),
    ) {
        let ty = match case {
            0 => ty,
            1 => Type::Option(Box::new(ty)),
            _ => Type::Result(boxed(ty), None),
        };
        let text = edited(&print(&val), &edits);
        prop_assume!(!text.contains("\"\"\""));
        if let Some(want) = read_by_wasm_wave(&ty, &text) {
            match parse_wave("x", &ty, &text) {
                Ok(val) => prop_assert_eq!(val, want, "{}", text),
                Err(error) => {
                    let error = error.to_string();
                    let float = error.contains("expected f32") || error.contains("expected f64");
prop_assert!(float && print(&want).contains("inf"), "{}: {}", text, error);
                }
            }
        }
    }
}

#[test]
fn wave_deviations_are_intentional() {
    let check = |ty: Type, text: &str, ours: Option<&str>, theirs: Option<&str>| {
        let val = parse_wave("x", &ty, text).ok();
        assert_eq!(val.as_ref().map(print).as_deref(), ours, "ours: {text}");
        let val = read_by_wasm_wave(&ty, text);
        assert_eq!(val.as_ref().map(print).as_deref(), theirs, "wasm-wave: {text}");
    };
    let bytes = || Type::List(Box::new(Type::U8));
    check(bytes(), r#""abc""#, Some(r#""abc""#), None);
    check(Type::F64, "1e400", None, Some("inf"));
}
