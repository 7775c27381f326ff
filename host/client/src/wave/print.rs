//! Formats a [`Val`] with the `wasm-wave` writer.

use std::borrow::Cow;

use aspen_core::function::is_label;
use aspen_core::val::Val;
use aspen_tables::scalar::format_timestamp;
use wasm_wave::wasm::{WasmTypeKind as Kind, WasmValue};

/// Formats a value as WAVE. Bytes that are printable text are formatted as a string.
pub fn print(val: &Val) -> String {
    wasm_wave::to_string(&Wave::new(val)).unwrap_or_else(|error| format!("({error})"))
}

/// Formats encoded values, separated by commas.
pub fn print_encoded(bytes: &bytes::Bytes) -> String {
    match aspen_core::val::decode_vals(bytes) {
        Ok(vals) => vals.iter().map(print).collect::<Vec<_>>().join(", "),
        Err(error) => format!("({error})"),
    }
}

#[derive(Clone)]
struct Wave(Val);

impl Wave {
    fn new(val: &Val) -> Wave {
        Wave(match val {
            Val::Enum(case) | Val::Variant(case, None) if !is_label(case) => case.as_str().into(),
            Val::Variant(case, Some(payload)) if !is_label(case) => {
                Val::Tuple(vec![case.as_str().into(), Val::clone(payload)])
            }
            other => other.clone(),
        })
    }
}

type Items<'a, T> = Box<dyn Iterator<Item = T> + 'a>;

/// The trait requires a child to have its parent's type, so the child is cloned.
fn child<'a>(val: &Val) -> Cow<'a, Wave> {
    Cow::Owned(Wave::new(val))
}

fn is_text(bytes: &[u8]) -> bool {
    let is_binary = |c: char| c.is_control() && !matches!(c, '\n' | '\r' | '\t');
    std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_binary))
}

/// Defines `kind` and the accessors from one table, so that they cannot disagree.
macro_rules! accessors {
    ($($kind:ident $name:ident -> $ty:ty { $($case:pat $(if $guard:expr)? => $val:expr),+ })*) => {
        #[allow(unused_variables)] // only the accessors use the patterns' bindings
        fn kind(&self) -> Kind {
            match &self.0 { $($($case $(if $guard)? => Kind::$kind,)+)* }
        }

        $(fn $name(&self) -> $ty {
            match &self.0 {
                $($case => $val,)+
                _ => unreachable!("the writer calls only the accessor that matches `kind`"),
            }
        })*
    };
}

impl WasmValue for Wave {
    type Type = wasm_wave::value::Type;

    accessors! {
        Bool unwrap_bool -> bool { Val::Bool(val) => *val }
        S8 unwrap_s8 -> i8 { Val::S8(val) => *val }
        U8 unwrap_u8 -> u8 { Val::U8(val) => *val }
        S16 unwrap_s16 -> i16 { Val::S16(val) => *val }
        U16 unwrap_u16 -> u16 { Val::U16(val) => *val }
        S32 unwrap_s32 -> i32 { Val::S32(val) => *val }
        U32 unwrap_u32 -> u32 { Val::U32(val) => *val }
        S64 unwrap_s64 -> i64 { Val::S64(val) => *val }
        U64 unwrap_u64 -> u64 { Val::U64(val) => *val }
        F32 unwrap_f32 -> f32 { Val::F32(bits) => f32::from_bits(*bits) }
        F64 unwrap_f64 -> f64 { Val::F64(bits) => f64::from_bits(*bits) }
        Char unwrap_char -> char { Val::Char(val) => *val }
        String unwrap_string -> Cow<'_, str> {
            Val::String(text) => text.into(),
            Val::Decimal(number) => number.to_string().into(),
            Val::Date(date) => date.to_string().into(),
            Val::Timestamp(time) => format_timestamp(*time).into(),
            Val::Uuid(id) => id.to_string().into(),
            Val::Bytes(bytes) if is_text(bytes) => String::from_utf8_lossy(bytes)
        }
        List unwrap_list -> Items<'_, Cow<'_, Self>> {
            Val::List(vals) => Box::new(vals.iter().map(child)),
            Val::Bytes(bytes) => Box::new(bytes.iter().map(|byte| child(&Val::U8(*byte))))
        }
        Tuple unwrap_tuple -> Items<'_, Cow<'_, Self>> {
            Val::Tuple(vals) => Box::new(vals.iter().map(child))
        }
        Record unwrap_record -> Items<'_, (Cow<'_, str>, Cow<'_, Self>)> {
            Val::Record(all) => Box::new(all.iter().map(|(name, val)| (name.into(), child(val))))
        }
        Variant unwrap_variant -> (Cow<'_, str>, Option<Cow<'_, Self>>) {
            Val::Variant(case, val) => (case.into(), val.as_deref().map(child))
        }
        Enum unwrap_enum -> Cow<'_, str> { Val::Enum(case) => case.into() }
        Option unwrap_option -> Option<Cow<'_, Self>> {
            Val::Option(val) => val.as_deref().map(child)
        }
        Result unwrap_result -> Result<Option<Cow<'_, Self>>, Option<Cow<'_, Self>>> {
            Val::Result(Ok(val)) => Ok(val.as_deref().map(child)),
            Val::Result(Err(val)) => Err(val.as_deref().map(child))
        }
        Flags unwrap_flags -> Items<'_, Cow<'_, str>> {
            Val::Flags(flags) => Box::new(flags.iter().map(Cow::from))
        }
    }
}
