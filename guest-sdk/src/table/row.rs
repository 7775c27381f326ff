//! [`Table`]: operations on single rows, and the messages of `aspen:function/tables`.
//!
//! The hidden items are for the derive macros. Out of scope: keys, indexes and schema checks, which
//! are the host's work.

use std::cell::Cell;

use aspen_tables::TableError;

use super::codec::{Decoder, Encoder};
use super::column::Json;
use crate::imports::{self, Operation};

/// A struct that has the fields of a row. Derive it for the previous version of a table.
pub trait Row: Sized {
    #[doc(hidden)]
    const FIELDS: Json;

    #[doc(hidden)]
    fn write_row<'a>(&self, out: &'a mut Encoder) -> &'a mut Encoder;

    #[doc(hidden)]
    fn read_row(input: &mut Decoder<'_>) -> Self;
}

/// The row type of a table.
///
/// A write fails with a [`TableError`] of the kind `Duplicate` if it violates a unique index, and
/// `Invalid` if the tag is empty or contains `}`, or if the row or one of its keys is too large. A
/// failed write changes nothing. Return the error with `?` to discard the call's other writes too.
/// [`TableError::constraint`] names the violated index and its fields.
pub trait Table: Row {
    /// A struct with a `Field` for each field of the row, from which a projection selects.
    type Fields;

    #[doc(hidden)]
    const HANDLES: Self::Fields;

    /// The name of the table in the cluster.
    const NAME: &'static str;

    #[doc(hidden)]
    const SCHEMA: Json;

    #[doc(hidden)]
    fn migrate(input: &mut Decoder<'_>) -> Self;

    /// Adds the row. Fails with `Duplicate` if its primary key exists.
    fn insert(&self) -> Result<(), TableError> {
        write::<Self>(Operation::Insert, self.write_row(&mut Encoder(Vec::with_capacity(512))))
            .map(drop)
    }

    /// Replaces the row with the same primary key. Fails with `NotFound` if there is none.
    fn update(&self) -> Result<(), TableError> {
        write::<Self>(Operation::Update, self.write_row(&mut Encoder(Vec::with_capacity(512))))
            .map(drop)
    }

    /// Adds the row, or replaces the row with the same primary key.
    fn upsert(&self) -> Result<(), TableError> {
        write::<Self>(Operation::Upsert, self.write_row(&mut Encoder(Vec::with_capacity(512))))
            .map(drop)
    }

    /// Deletes the row with the same primary key. Returns true if it existed.
    fn remove(&self) -> bool;
}

const COUNTERS: usize = 127;

thread_local! {
    /// The row writes so far, by table, by which a scan detects that its page may be stale.
    static WRITES: [Cell<u64>; COUNTERS] = const { [const { Cell::new(0) }; COUNTERS] };
}

/// Reads a row, and migrates it if it has the previous version.
#[inline(always)]
pub(super) fn read<T: Table>(input: &mut Decoder<'_>) -> T {
    if !input.is_map() {
        return T::read_row(input);
    }
    let row;
    (row, *input) = read_previous(*input);
    row
}

/// Takes the decoder by value, so that its callers can keep theirs in registers.
#[cold]
#[inline(never)]
pub(super) fn read_previous<T: Table>(mut input: Decoder<'_>) -> (T, Decoder<'_>) {
    input.case();
    (T::migrate(&mut input), input)
}

#[doc(hidden)]
pub fn get<T: Table>(key: &Encoder) -> Option<T> {
    let output = select::<T>(Operation::Get, key);
    let mut output = Decoder::from_host(&output);
    if output.null() { None } else { Some(read(&mut output)) }
}

#[doc(hidden)]
pub fn delete<T: Table>(key: &Encoder) -> bool {
    count_write::<T>();
    Decoder::from_host(&select::<T>(Operation::Delete, key)).value()
}

#[doc(hidden)]
pub fn next_id<T: Table>(tag: &Encoder) -> Result<u64, TableError> {
    Ok(Decoder::from_host(&execute::<T>(Operation::NextId, tag)?).value())
}

/// Converts `[table, [ROW...]]` of the previous version to `[ROW...]`.
#[doc(hidden)]
pub fn migrate<T: Table>(input: &[u8]) -> Vec<u8> {
    let mut input = Decoder::untrusted(input);
    input.length();
    input.bytes();
    let count = input.length();
    let mut out = Encoder::default();
    (0..count).fold(out.array(count), |out, _| T::migrate(&mut input).write_row(out));
    out.0
}

/// Returns a number that changes with each write to the table, and rarely otherwise.
#[inline]
pub(super) fn writes<T: Table>() -> u64 {
    WRITES.with(|all| all[const { counter(T::NAME) }].get())
}

pub(super) fn count_write<T: Table>() {
    WRITES.with(|all| all[const { counter(T::NAME) }].update(|count| count + 1));
}

/// Selects a counter by name, because several structs may refer to one table in native tests.
const fn counter(table: &str) -> usize {
    let mut rest = table.as_bytes();
    let mut hash = 0;
    while let [byte, tail @ ..] = rest {
        hash = (hash * 31 + *byte as usize) % COUNTERS;
        rest = tail;
    }
    hash
}

pub(super) fn write<T: Table>(
    operation: Operation,
    input: &Encoder,
) -> Result<Vec<u8>, TableError> {
    count_write::<T>();
    execute::<T>(operation, input)
}

pub(super) fn execute<T: Table>(
    operation: Operation,
    input: &Encoder,
) -> Result<Vec<u8>, TableError> {
    // Only the native harness asks for the schema. A node reads it from the component.
    let schema = || {
        let mut json = vec![0; T::SCHEMA.size()];
        T::SCHEMA.write(&mut json, 0);
        json
    };
    imports::execute(T::NAME, schema, operation, &input.0)
}

#[expect(clippy::panic, reason = "a read cannot return an error, and must not look empty")]
pub(super) fn select<T: Table>(operation: Operation, input: &Encoder) -> Vec<u8> {
    execute::<T>(operation, input)
        .unwrap_or_else(|it| panic!("invalid selection of {}: {it}", T::NAME))
}
