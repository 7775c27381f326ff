//! [`Projection`]: reading or changing only some of a row's fields, and reading many rows.

use std::marker::PhantomData;

use aspen_tables::TableError;
use aspen_tables::limits::PAGE_ROWS_MAX;

use super::codec::{Decoder, Encoder};
use super::column::Column;
use super::row::{self, Table, select};
use crate::imports::Operation;

/// A field of type `V` in the table `T`.
#[derive(Debug)]
pub struct Field<T, V>(#[doc(hidden)] pub u8, #[doc(hidden)] pub fn(&T) -> &V);

/// A new value for one field of a row of `T`; see [`Field::set`].
#[derive(Debug)]
#[must_use]
pub struct Change<T> {
    position: u8,
    value: Encoder,
    table: PhantomData<T>,
}

/// What to read from each row: one [`Field`], or a tuple of up to 12 different ones.
pub trait Projection<T> {
    /// The value of the field, or a tuple of the values.
    type Output;

    #[doc(hidden)]
    fn request(&self, out: &mut Encoder);

    #[doc(hidden)]
    fn read(&self, input: &mut Decoder<'_>) -> Self::Output;
}

/// The projection that reads whole rows.
#[derive(Debug)]
pub struct Whole;

impl<T: Table> Projection<T> for Whole {
    type Output = T;

    fn request(&self, out: &mut Encoder) {
        out.value(&());
    }

    #[inline(always)]
    fn read(&self, input: &mut Decoder<'_>) -> T {
        row::read(input)
    }
}

impl<T: Table, V: Column> Projection<T> for Field<T, V> {
    type Output = V;

    fn request(&self, out: &mut Encoder) {
        out.array(1).value(&self.0);
    }

    #[inline(always)]
    fn read(&self, input: &mut Decoder<'_>) -> V {
        (Field(self.0, self.1),).read(input).0
    }
}

impl<T, V: Column> Field<T, V> {
    /// Returns the change that gives the field this value, for a table's `patch`.
    pub fn set(&self, value: V) -> Change<T> {
        let mut encoded = Encoder::default();
        encoded.value(&value);
        Change { position: self.0, value: encoded, table: PhantomData }
    }

    /// Copies the value out of a row, without requiring `Clone`.
    #[cold]
    fn of(&self, row: &T) -> V {
        Decoder::untrusted(&Encoder::default().value(self.1(row)).0).value()
    }
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        tuples!(@one $first $($rest)*);
        tuples!($($rest)*);
    };
    (@one $($part:ident)+) => {
        #[allow(non_snake_case)]
        impl<T: Table, $($part: Column),+> Projection<T> for ($(Field<T, $part>,)+) {
            type Output = ($($part,)+);

            fn request(&self, out: &mut Encoder) {
                let ($($part,)+) = self;
                out.value(&[$($part.0),+]);
            }

            #[inline(always)]
            fn read(&self, input: &mut Decoder<'_>) -> Self::Output {
                if !input.is_map() {
                    return input.value();
                }
                let ($($part,)+) = self;
                let row: T;
                (row, *input) = row::read_previous(*input);
                ($($part.of(&row),)+)
            }
        }
    };
}

tuples!(A B C D E F G H I J K L);

#[doc(hidden)]
pub fn get_many<T: Table, K, P: Projection<T>>(
    keys: impl IntoIterator<Item = K>,
    write: impl Fn(K, &mut Encoder),
    projection: P,
) -> Vec<Option<P::Output>> {
    let mut keys = keys.into_iter().peekable();
    let mut rows = vec![];
    while keys.peek().is_some() {
        let mut encoded = Encoder::default();
        let mut count = 0;
        for key in keys.by_ref().take(PAGE_ROWS_MAX) {
            write(key, &mut encoded);
            count += 1;
        }
        let mut input = Encoder::default();
        projection.request(input.array(2).array(count).append(&encoded));
        let output = select::<T>(Operation::GetMany, &input);
        let mut output = Decoder::from_host(&output);
        rows.reserve(output.length());
        for _ in 0..count {
            rows.push(if output.null() { None } else { Some(projection.read(&mut output)) });
        }
    }
    rows
}

#[doc(hidden)]
pub fn patch<T: Table>(
    key: &Encoder,
    changes: impl IntoIterator<Item = Change<T>>,
) -> Result<(), TableError> {
    let changes = Vec::from_iter(changes);
    let mut input = Encoder::default();
    input.array(3).append(key).array(changes.len());
    for change in &changes {
        input.value(&change.position);
    }
    input.array(changes.len());
    for change in &changes {
        input.append(&change.value);
    }
    row::write::<T>(Operation::Patch, &input).map(drop)
}
