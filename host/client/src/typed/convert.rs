//! Conversions from component model values to Rust values.
//!
//! Each WIT type maps to one Rust type, the same as for [`IntoVal`](aspen_core::val::IntoVal).
//! Named WIT types get both conversions from [`crate::wit!`]. Guarantees that
//! `from_val(into_val(x))` is `x`, bit for bit for floats, and that a type error yields a
//! [`Mismatch`] that gives the path to the offending value.

use std::convert::Infallible;

use aspen_core::error_text::debug_is_text;
use aspen_core::val::Val;
use aspen_tables::scalar::{Date, Decimal, Timestamp, Uuid};
use snafu::Snafu;

/// A value is not of the type that was expected.
#[derive(Clone, PartialEq, Eq, Snafu)]
#[snafu(display("{path}expected {expected}, found {found}"))]
pub struct Mismatch {
    /// The path within the value, such as `receipt.from-balance: `; empty at the top level.
    path: Box<str>,
    expected: Box<str>,
    found: Box<str>,
}

debug_is_text!(Mismatch);

impl Mismatch {
    /// Creates a top-level mismatch.
    pub fn new(expected: impl Into<String>, found: &Val) -> Self {
        Self::other(expected, kind(found))
    }

    /// Creates a mismatch for a missing or extra part of a value.
    pub(super) fn other(expected: impl Into<String>, found: impl Into<String>) -> Self {
        let expected = expected.into();
        let found = found.into();
        Self { path: "".into(), expected: expected.into(), found: found.into() }
    }

    /// Prepends `part` to the path.
    pub(super) fn within(mut self, part: &str) -> Self {
        let rest = if self.path.is_empty() { ": " } else { "." };
        self.path = [part, rest, &self.path].concat().into();
        self
    }
}

/// Returns the WIT name of a value's type.
fn kind(val: &Val) -> String {
    match val {
        Val::Bool(_) => "bool",
        Val::S8(_) => "s8",
        Val::U8(_) => "u8",
        Val::S16(_) => "s16",
        Val::U16(_) => "u16",
        Val::S32(_) => "s32",
        Val::U32(_) => "u32",
        Val::S64(_) => "s64",
        Val::U64(_) => "u64",
        Val::F32(_) => "f32",
        Val::F64(_) => "f64",
        Val::Char(_) => "char",
        Val::String(_) => "string",
        Val::Bytes(_) => "list<u8>",
        Val::List(_) => "another list",
        Val::Record(fields) => {
            let names: Vec<&str> = fields.iter().map(|(name, _)| name.as_str()).collect();
            return format!("record {{ {} }}", names.join(", "));
        }
        Val::Tuple(parts) => return format!("a tuple of {}", parts.len()),
        Val::Variant(case, _) => return format!("variant case {case}"),
        Val::Enum(case) => return format!("enum case {case}"),
        Val::Option(_) => "option",
        Val::Result(_) => "result",
        Val::Flags(_) => "flags",
        Val::Decimal(_) => "decimal",
        Val::Date(_) => "date",
        Val::Timestamp(_) => "timestamp",
        Val::Uuid(_) => "uuid",
    }
    .into()
}

/// A Rust value that a function can return.
pub trait FromVal: Sized {
    /// Converts from the wire value.
    fn from_val(val: Val) -> Result<Self, Mismatch>;

    /// Converts from a list.
    fn list_from_val(val: Val) -> Result<Vec<Self>, Mismatch> {
        let Val::List(vals) = val else { return Err(Mismatch::new("list", &val)) };
        let element = |(at, val)| {
            Self::from_val(val).map_err(|mismatch: Mismatch| mismatch.within(&format!("[{at}]")))
        };
        vals.into_iter().enumerate().map(element).collect()
    }
}

/// A function result: a value, or `()` if the function returns nothing. [`Infallible`] is the error
/// type of a function that returns no errors.
pub trait FromPayload: Sized {
    /// Converts from the wire value, if any.
    fn from_payload(payload: Option<Val>) -> Result<Self, Mismatch>;
}

impl<T: FromVal> FromPayload for T {
    fn from_payload(payload: Option<Val>) -> Result<Self, Mismatch> {
        payload.map_or_else(|| Err(Mismatch::other("a value", "none")), T::from_val)
    }
}

impl FromPayload for () {
    fn from_payload(payload: Option<Val>) -> Result<Self, Mismatch> {
        payload.map_or(Ok(()), |val| Err(Mismatch::new("no value", &val)))
    }
}

impl FromPayload for Infallible {
    fn from_payload(payload: Option<Val>) -> Result<Self, Mismatch> {
        let found = payload.as_ref().map_or("an error without a payload".into(), kind);
        Err(Mismatch::other("no error", found))
    }
}

/// Implements conversions for types that map to a single [`Val`] variant.
macro_rules! plain {
    ($($rust:ty, $case:ident, $wit:literal, $from:expr;)*) => { $(
        impl FromVal for $rust {
            fn from_val(val: Val) -> Result<Self, Mismatch> {
                match val {
                    Val::$case(plain) => Ok($from(plain)),
                    other => Err(Mismatch::new($wit, &other)),
                }
            }
        }
    )* };
}

plain! {
    bool, Bool, "bool", bool::from;
    i8, S8, "s8", i8::from;
    i16, S16, "s16", i16::from;
    u16, U16, "u16", u16::from;
    i32, S32, "s32", i32::from;
    u32, U32, "u32", u32::from;
    i64, S64, "s64", i64::from;
    u64, U64, "u64", u64::from;
    f32, F32, "f32", f32::from_bits;
    f64, F64, "f64", f64::from_bits;
    char, Char, "char", char::from;
    Decimal, Decimal, "decimal", Decimal::from;
    Date, Date, "date", Date::from;
    Timestamp, Timestamp, "timestamp", Timestamp::from;
    Uuid, Uuid, "uuid", Uuid::from;
    String, String, "string", String::from;
}

impl FromVal for u8 {
    fn from_val(val: Val) -> Result<Self, Mismatch> {
        let Val::U8(number) = val else { return Err(Mismatch::new("u8", &val)) };
        Ok(number)
    }

    fn list_from_val(val: Val) -> Result<Vec<u8>, Mismatch> {
        let Val::Bytes(bytes) = val else { return Err(Mismatch::new("list<u8>", &val)) };
        Ok(bytes.into())
    }
}

impl<T: FromVal> FromVal for Vec<T> {
    fn from_val(val: Val) -> Result<Self, Mismatch> {
        T::list_from_val(val)
    }
}

impl<T: FromVal> FromVal for Option<T> {
    fn from_val(val: Val) -> Result<Self, Mismatch> {
        match val {
            Val::Option(inner) => inner.map(|inner| T::from_val(*inner)).transpose(),
            other => Err(Mismatch::new("option", &other)),
        }
    }
}

impl<T: FromPayload, E: FromPayload> FromVal for Result<T, E> {
    fn from_val(val: Val) -> Result<Self, Mismatch> {
        match val {
            Val::Result(Ok(ok)) => {
                let ok = T::from_payload(ok.map(|val| *val));
                ok.map(Ok).map_err(|mismatch| mismatch.within("ok"))
            }
            Val::Result(Err(err)) => {
                let err = E::from_payload(err.map(|val| *val));
                err.map(Err).map_err(|mismatch| mismatch.within("err"))
            }
            other => Err(Mismatch::new("result", &other)),
        }
    }
}

/// Implements conversions for tuples, up to the length that Rust's standard traits support.
macro_rules! tuples {
    ($(($($part:ident $at:tt),+))*) => { $(
        impl<$($part: FromVal),+> FromVal for ($($part,)+) {
            fn from_val(val: Val) -> Result<Self, Mismatch> {
                const PARTS: usize = [$($at),+].len();
                match val {
                    Val::Tuple(vals) if vals.len() == PARTS => {
                        let mut vals = vals.into_iter();
                        Ok(($(tuple_part::<$part>($at, vals.next())?,)+))
                    }
                    other => Err(Mismatch::new(format!("a tuple of {PARTS}"), &other)),
                }
            }
        }
    )* };
}

fn tuple_part<T: FromVal>(at: usize, val: Option<Val>) -> Result<T, Mismatch> {
    T::from_payload(val).map_err(|mismatch| mismatch.within(&at.to_string()))
}

tuples! {
    (A 0)
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8, J 9)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8, J 9, K 10)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8, J 9, K 10, L 11)
}
