//! [`Datum`]: one value, and its conversion from and to Arrow.
//!
//! Every array is made by a [`Builder`], which guarantees that its values are in the range of their
//! type, and that Arrow's order and equality are PostgreSQL's: there is one zero and one NaN, and
//! NaN is the largest float. Intervals and arrays need more; see `Typed::comparable`.

use std::borrow::Borrow;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BinaryBuilder, BooleanBuilder, Decimal256Builder, Float64Builder,
    Int64Builder, ListArray, NullBufferBuilder, StringBuilder,
};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{Decimal256Type, Field, Float64Type, Int64Type};

use super::numeric::Numeric;
use super::time::{Interval, checked_timestamp};
use super::types::Type;
use crate::error::{Result, invalid, out_of_range};

/// The most bytes in the strings of one array. Arrow's offsets have 31 bits.
const ARRAY_BYTES_MAX: usize = 1 << 30;

/// The most elements in the SQL arrays of one batch, which includes the rows of a function.
const ELEMENTS_MAX: usize = 10_000_000;

/// A value. Its meaning depends on its [`Type`].
#[derive(Clone, Debug, PartialEq)]
pub enum Datum {
    Null,
    Boolean(bool),
    /// An integer, the position of an enum's case, or microseconds since 1970 or since midnight.
    Integer(i64),
    Numeric(Numeric),
    Float(f64),
    /// Text or JSON.
    Text(String),
    /// A `bytea` or a UUID.
    Bytes(Vec<u8>),
    Interval(Interval),
    Array(Vec<Datum>),
}

impl Datum {
    /// Reads a value of an array that represents the type `ty`.
    pub fn read(array: &dyn Array, row: usize, ty: &Type) -> Datum {
        if array.is_null(row) {
            return Self::Null;
        }
        match ty {
            Type::Boolean => Self::Boolean(array.as_boolean().value(row)),
            Type::Numeric(scale) => {
                let digits = array.as_primitive::<Decimal256Type>().value(row);
                Self::Numeric(Numeric { digits, scale: *scale })
            }
            Type::Interval => {
                Self::Interval(Interval::unpack(array.as_primitive::<Decimal256Type>().value(row)))
            }
            Type::Real | Type::Double => {
                Self::Float(array.as_primitive::<Float64Type>().value(row))
            }
            Type::Unknown | Type::Text | Type::Json | Type::Opaque(_) => {
                array.as_string::<i32>().value(row).into()
            }
            Type::Bytea | Type::Uuid => Self::Bytes(array.as_binary::<i32>().value(row).into()),
            Type::Array(element) => {
                let items = array.as_list::<i32>().value(row);
                Self::Array((0..items.len()).map(|at| Self::read(&items, at, element)).collect())
            }
            _ => Self::Integer(array.as_primitive::<Int64Type>().value(row)),
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub fn boolean(&self) -> bool {
        if let Self::Boolean(value) = self { *value } else { self.mismatch() }
    }

    pub fn integer(&self) -> i64 {
        if let Self::Integer(value) = self { *value } else { self.mismatch() }
    }

    /// Returns a `numeric` or an integer.
    pub fn numeric(&self) -> Numeric {
        match self {
            Self::Numeric(value) => *value,
            _ => Numeric::new(self.integer().into(), 0),
        }
    }

    pub fn float(&self) -> f64 {
        if let Self::Float(value) = self { *value } else { self.mismatch() }
    }

    pub fn text(&self) -> &str {
        if let Self::Text(value) = self { value } else { self.mismatch() }
    }

    pub fn bytes(&self) -> &[u8] {
        if let Self::Bytes(value) = self { value } else { self.mismatch() }
    }

    pub fn interval(&self) -> Interval {
        if let Self::Interval(value) = self { *value } else { self.mismatch() }
    }

    /// Returns the elements of an array, or none for null.
    pub fn elements(&self) -> &[Datum] {
        match self {
            Self::Array(elements) => elements,
            Self::Null => &[],
            _ => self.mismatch(),
        }
    }

    #[expect(clippy::panic, reason = "the binder has checked the type of every expression")]
    fn mismatch(&self) -> ! {
        panic!("{self:?} does not have the type of its expression")
    }
}

macro_rules! conversions {
    ($($variant:ident: $($from:ty),+;)+) => {$($(
        impl From<$from> for Datum {
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )+)+};
}

conversions! {
    Boolean: bool;
    Integer: i64, i32, u32;
    Numeric: Numeric;
    Float: f64;
    Text: String, &str;
    Bytes: Vec<u8>;
    Interval: Interval;
    Array: Vec<Datum>;
}

impl From<usize> for Datum {
    fn from(count: usize) -> Self {
        Self::Integer(count as i64)
    }
}

impl<T: Into<Datum>> From<Option<T>> for Datum {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// Collects values of one type into an array.
pub struct Builder {
    ty: Type,
    values: Values,
    count: usize,
}

enum Values {
    Booleans(BooleanBuilder),
    Integers(Int64Builder),
    Decimals(Decimal256Builder),
    Floats(Float64Builder),
    Texts(StringBuilder),
    Bytes(BinaryBuilder),
    Arrays { elements: Box<Builder>, lengths: Vec<usize>, nulls: NullBufferBuilder },
}

impl Builder {
    pub fn new(ty: &Type, rows: usize) -> Builder {
        let values = match ty {
            Type::Boolean => Values::Booleans(BooleanBuilder::with_capacity(rows)),
            Type::Numeric(_) | Type::Interval => {
                Values::Decimals(Decimal256Builder::with_capacity(rows).with_data_type(ty.arrow()))
            }
            Type::Real | Type::Double => Values::Floats(Float64Builder::with_capacity(rows)),
            Type::Unknown | Type::Text | Type::Json | Type::Opaque(_) => {
                Values::Texts(StringBuilder::with_capacity(rows, rows))
            }
            Type::Bytea | Type::Uuid => Values::Bytes(BinaryBuilder::with_capacity(rows, rows)),
            Type::Array(element) => Values::Arrays {
                elements: Box::new(Builder::new(element, rows)),
                lengths: vec![],
                nulls: NullBufferBuilder::new(rows),
            },
            _ => Values::Integers(Int64Builder::with_capacity(rows)),
        };
        Builder { ty: ty.clone(), values, count: 0 }
    }

    /// Appends a value, rounded to the scale or the precision of the type.
    pub fn push(&mut self, datum: &Datum) -> Result<()> {
        self.count += 1;
        if self.count > ELEMENTS_MAX {
            return Err(invalid(format!(
                "a batch has more than {ELEMENTS_MAX} elements of arrays"
            )));
        }
        if datum.is_null() {
            self.push_null();
            return Ok(());
        }
        match &mut self.values {
            Values::Booleans(values) => values.append_value(datum.boolean()),
            Values::Integers(values) => {
                let number = datum.integer();
                if matches!(self.ty, Type::Integer) && i32::try_from(number).is_err() {
                    return Err(invalid("integer out of range; cast an operand to bigint"));
                }
                if self.ty.is_instant() {
                    checked_timestamp(number.into())?;
                }
                values.append_value(number);
            }
            Values::Decimals(values) => values.append_value(match self.ty {
                Type::Numeric(scale) => datum.numeric().digits_at(scale)?,
                _ => datum.interval().pack(),
            }),
            Values::Floats(values) => values.append_value(canonical(datum.float(), &self.ty)?),
            Values::Texts(_) => self.push_text(datum.text())?,
            Values::Bytes(values) => {
                check_size(values.values_slice().len() + datum.bytes().len())?;
                values.append_value(datum.bytes());
            }
            Values::Arrays { elements, lengths, nulls } => {
                for element in datum.elements() {
                    elements.push(element)?;
                }
                lengths.push(datum.elements().len());
                nulls.append_non_null();
            }
        }
        Ok(())
    }

    /// Appends a value to an array of text.
    pub fn push_text(&mut self, text: &str) -> Result<()> {
        let Values::Texts(values) = &mut self.values else { Datum::from(text).mismatch() };
        check_size(values.values_slice().len() + text.len())?;
        values.append_value(text);
        Ok(())
    }

    fn push_null(&mut self) {
        match &mut self.values {
            Values::Booleans(values) => values.append_null(),
            Values::Integers(values) => values.append_null(),
            Values::Decimals(values) => values.append_null(),
            Values::Floats(values) => values.append_null(),
            Values::Texts(values) => values.append_null(),
            Values::Bytes(values) => values.append_null(),
            Values::Arrays { lengths, nulls, .. } => {
                lengths.push(0);
                nulls.append_null();
            }
        }
    }

    pub fn finish(self) -> ArrayRef {
        match self.values {
            Values::Booleans(mut values) => Arc::new(values.finish()),
            Values::Integers(mut values) => Arc::new(values.finish()),
            Values::Decimals(mut values) => Arc::new(values.finish()),
            Values::Floats(mut values) => Arc::new(values.finish()),
            Values::Texts(mut values) => Arc::new(values.finish()),
            Values::Bytes(mut values) => Arc::new(values.finish()),
            Values::Arrays { elements, lengths, mut nulls } => {
                let field = Arc::new(Field::new_list_field(elements.ty.arrow(), true));
                let offsets = OffsetBuffer::from_lengths(lengths);
                Arc::new(ListArray::new(field, offsets, elements.finish(), nulls.finish()))
            }
        }
    }
}

/// Maps floats to integers in the same order. It is its own inverse.
pub fn ordered_bits(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

fn canonical(number: f64, ty: &Type) -> Result<f64> {
    if number.is_nan() {
        return Ok(f64::NAN.copysign(1.0));
    }
    if number == 0.0 {
        return Ok(0.0);
    }
    if *ty == Type::Double {
        return Ok(number);
    }
    let rounded = f64::from(number as f32);
    if rounded == 0.0 || rounded.is_infinite() != number.is_infinite() {
        return Err(out_of_range(ty));
    }
    Ok(rounded)
}

/// Joins texts, unless the result is too large.
pub fn join(parts: &[impl Borrow<str>], separator: &str) -> Result<String> {
    check_size(parts.iter().map(|part| part.borrow().len() + separator.len()).sum())?;
    Ok(parts.join(separator))
}

/// Fails if text of this size cannot be part of an array.
pub fn check_size(bytes: usize) -> Result<()> {
    if bytes > ARRAY_BYTES_MAX {
        return Err(invalid(format!("a batch of values exceeds {ARRAY_BYTES_MAX} bytes")));
    }
    Ok(())
}
