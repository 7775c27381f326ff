//! Conversions between the fields of a table and the Rust types of a generated module.
//!
//! Out of scope: comparing the generated types with the table's, which `Tables::declared` does
//! before a row is converted.

use aspen_tables::scalar::{Date, Decimal, Timestamp, Uuid};
use aspen_tables::value::Value;

/// A row, or the type of one of its fields.
pub trait Column: Sized {
    /// Returns `None` if the value has another type.
    fn from_field(value: Value) -> Option<Self>;
}

/// A value for a key or index field of type `T`: a `T`, or a borrowed string or byte slice.
pub trait Argument<T> {
    fn into_field(self) -> Value;
}

/// Declares a row type, or a record, variant or enum inside one, with its names in the schema. The
/// fields of a row are in the schema's order, and those of other records are sorted by name.
#[doc(hidden)]
#[macro_export]
macro_rules! column {
    (record $name:ident { $($field:ident: $ty:ty = $text:literal,)* }) => {
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $(pub $field: $ty,)*
        }

        impl $crate::typed::Column for $name {
            fn from_field(value: $crate::tables::FieldValue) -> Option<Self> {
                let $crate::tables::FieldValue::Map(entries) = value else { return None };
                let mut _entries = entries.into_iter();
                Some(Self { $($field: {
                    let (_, value) = _entries.next().filter(|(name, _)| name == $text)?;
                    $crate::typed::Column::from_field(value)?
                },)* })
            }
        }
    };
    (flags $name:ident { $($flag:ident: bool = $text:literal,)* }) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $(pub $flag: bool,)*
        }

        impl $crate::typed::Column for $name {
            fn from_field(value: $crate::tables::FieldValue) -> Option<Self> {
                let $crate::tables::FieldValue::List(set) = value else { return None };
                Some(Self { $($flag: set.contains(&$text.into()),)* })
            }
        }
    };
    ($(#[$derive:meta])? variant $name:ident { $($case:ident $(($ty:ty))? = $text:literal,)* }) => {
        #[derive(Clone, Debug, PartialEq)]
        $(#[$derive])?
        pub enum $name {
            $($case $(($ty))?,)*
        }

        impl $crate::typed::Column for $name {
            fn from_field(value: $crate::tables::FieldValue) -> Option<Self> {
                use $crate::tables::FieldValue::{Map, Null, Text};
                let (case, _payload) = match value {
                    Text(case) => (case, Null),
                    Map(mut entries) => entries.pop()?,
                    _ => return None,
                };
                match case.as_str() {
                    $($text => Some(
                        Self::$case $((<$ty as $crate::typed::Column>::from_field(_payload)?))?
                    ),)*
                    _ => None,
                }
            }
        }
    };
    (enum $name:ident { $($case:ident = $text:literal,)* }) => {
        $crate::column! {
            #[derive(Copy, Eq, PartialOrd, Ord, Hash)]
            variant $name { $($case = $text,)* }
        }

        impl $crate::typed::Argument<$name> for $name {
            fn into_field(self) -> $crate::tables::FieldValue {
                match self {
                    $(Self::$case => $text.into(),)*
                }
            }
        }
    };
}

macro_rules! scalars {
    ($($($ty:ty),+: $pattern:pat => $converted:expr;)+) => {$($(
        impl Column for $ty {
            fn from_field(value: Value) -> Option<Self> {
                if let $pattern = value { $converted } else { None }
            }
        }

        impl Argument<$ty> for $ty {
            fn into_field(self) -> Value {
                self.into()
            }
        }
    )+)+};
}

scalars! {
    bool: Value::Bool(value) => Some(value);
    u8, u16, u32, u64, i8, i16, i32, i64: Value::Integer(number) => number.try_into().ok();
    i128: Value::Integer(number) => Some(number);
    f32: Value::Float(number) => Some(number as f32);
    f64: Value::Float(number) => Some(number);
    Decimal: Value::Decimal(number) => Some(number);
    Date: Value::Date(date) => Some(date);
    Timestamp: Value::Timestamp(time) => Some(time);
    Uuid: Value::Uuid(id) => Some(id);
    String: Value::Text(text) => Some(text);
}

impl<T: AsRef<str> + ?Sized> Argument<String> for &T {
    fn into_field(self) -> Value {
        self.as_ref().into()
    }
}

impl<T: AsRef<[u8]>> Argument<Vec<u8>> for T {
    fn into_field(self) -> Value {
        Value::Bytes(self.as_ref().into())
    }
}

/// The sum of a count.
impl Column for () {
    fn from_field(_: Value) -> Option<Self> {
        Some(())
    }
}

/// Stands for a tuple that is empty or has more than 12 elements.
impl Column for Value {
    fn from_field(value: Value) -> Option<Self> {
        Some(value)
    }
}

impl<T: Column> Column for Option<T> {
    fn from_field(value: Value) -> Option<Self> {
        if value == Value::Null { Some(None) } else { T::from_field(value).map(Some) }
    }
}

impl<T: Column> Column for Vec<T> {
    fn from_field(value: Value) -> Option<Self> {
        match value {
            Value::Bytes(bytes) => bytes.into_iter().map(|it| T::from_field(it.into())).collect(),
            // As in a function's result, a map is a list of pairs.
            Value::Map(entries) => entries
                .into_iter()
                .map(|(key, it)| T::from_field(Value::List(vec![key.into(), it])))
                .collect(),
            value => value.into_list().ok()?.into_iter().map(T::from_field).collect(),
        }
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: Column, $($rest: Column),*> Column for ($first, $($rest),*) {
            fn from_field(value: Value) -> Option<Self> {
                let mut items = value.into_list().ok()?.into_iter();
                let first = $first::from_field(items.next()?)?;
                let tuple = (first, $($rest::from_field(items.next()?)?),*);
                items.next().is_none().then_some(tuple)
            }
        }

        tuples!($($rest)*);
    };
}

tuples!(A B C D E F G H I J K L);
