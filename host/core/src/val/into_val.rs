//! Conversions from Rust values to component model values.
//!
//! Each WIT type maps to one Rust type: integers, floats, `bool`, `char`, `string`, `option`,
//! `result` and tuples (up to 12 elements) map to their Rust equivalents, and `list<T>` to
//! `Vec<T>`. Bytes are a `list<u8>`. All implement `Into<Val>`. Out of scope: the reverse
//! conversion (`aspen-client`).

use bytes::Bytes;
use chrono::{DateTime, NaiveDate, Utc};
use rust_decimal::Decimal;
use uuid::Uuid;

use crate::val::value::Val;

/// A Rust value that can be passed as a function argument.
pub trait IntoVal: Sized {
    /// Converts to a wire value.
    fn into_val(self) -> Val;

    /// Converts a list. Overridable because byte lists have their own representation.
    fn list_into_val(list: Vec<Self>) -> Val {
        Val::List(list.into_iter().map(Self::into_val).collect())
    }
}

/// The payload of a `result`'s `ok` or `err` case: either a value, or `()` for no payload.
pub trait IntoPayload {
    /// Converts to a wire value, if there is a payload.
    fn into_payload(self) -> Option<Val>;
}

impl<T: IntoVal> From<T> for Val {
    fn from(value: T) -> Val {
        value.into_val()
    }
}

impl<T: IntoVal> IntoPayload for T {
    fn into_payload(self) -> Option<Val> {
        Some(self.into_val())
    }
}

impl IntoPayload for () {
    fn into_payload(self) -> Option<Val> {
        None
    }
}

/// Implements the conversion for types that map directly to a single [`Val`] variant.
macro_rules! plain {
    ($($rust:ty, $case:ident, $into:expr;)*) => { $(
        impl IntoVal for $rust {
            fn into_val(self) -> Val {
                Val::$case($into(self))
            }
        }
    )* };
}

plain! {
    bool, Bool, bool::from;
    i8, S8, i8::from;
    i16, S16, i16::from;
    u16, U16, u16::from;
    i32, S32, i32::from;
    u32, U32, u32::from;
    i64, S64, i64::from;
    u64, U64, u64::from;
    f32, F32, f32::to_bits;
    f64, F64, f64::to_bits;
    char, Char, char::from;
    Decimal, Decimal, Decimal::from;
    NaiveDate, Date, NaiveDate::from;
    DateTime<Utc>, Timestamp, DateTime::from;
    Uuid, Uuid, Uuid::from;
    String, String, String::from;
    &str, String, String::from;
    Bytes, Bytes, Bytes::from;
    &[u8], Bytes, Bytes::copy_from_slice;
}

impl IntoVal for u8 {
    fn into_val(self) -> Val {
        Val::U8(self)
    }

    fn list_into_val(list: Vec<u8>) -> Val {
        Val::Bytes(list.into())
    }
}

impl<T: IntoVal> IntoVal for Vec<T> {
    fn into_val(self) -> Val {
        T::list_into_val(self)
    }
}

impl<T: IntoVal> IntoVal for Option<T> {
    fn into_val(self) -> Val {
        Val::Option(self.map(|inner| Box::new(inner.into_val())))
    }
}

impl<T: IntoPayload, E: IntoPayload> IntoVal for Result<T, E> {
    fn into_val(self) -> Val {
        Val::Result(match self {
            Ok(ok) => Ok(ok.into_payload().map(Box::new)),
            Err(err) => Err(err.into_payload().map(Box::new)),
        })
    }
}

/// Implements the conversion for tuples, up to the arity that the standard library's traits
/// support.
macro_rules! tuples {
    ($(($($part:ident $at:tt),+))*) => { $(
        impl<$($part: IntoVal),+> IntoVal for ($($part,)+) {
            fn into_val(self) -> Val {
                Val::Tuple(vec![$(self.$at.into_val()),+])
            }
        }
    )* };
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
