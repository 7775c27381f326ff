//! [`Table`]: operations on single rows, and the messages of `aspen:function/tables`.
//!
//! The hidden items are for the derive macros. Out of scope: keys, indexes and schema checks, which
//! are the host's work.

use std::cell::Cell;
use std::fmt::Display;

use aspen_tables::cbor::token::Token;
use aspen_tables::{TableError, cbor};
use serde::{Deserialize, Serialize};

use super::column::Json;
use crate::imports::{self, Operation};

/// A struct that has the fields of a row. Derive it for the previous version of a table.
pub trait Row: Sized {
    #[doc(hidden)]
    const FIELDS: Json;

    #[doc(hidden)]
    fn encode(&self, out: Encoder) -> Encoder;

    #[doc(hidden)]
    fn decode(input: &mut Decoder<'_>) -> Self;
}

/// The row type of a table.
///
/// A write fails with a [`TableError`] of the kind `Duplicate` if it violates a unique index, and
/// `Invalid` if the tag is empty or contains `}`, or if the row or one of its keys is too large. A
/// failed write changes nothing. Return the error with `?` to discard the call's other writes too.
pub trait Table: Row {
    /// The name of the table in the cluster.
    const NAME: &'static str;

    #[doc(hidden)]
    const SCHEMA: Json;

    #[doc(hidden)]
    fn migrate(input: &mut Decoder<'_>) -> Self;

    /// Adds the row. Fails with `Duplicate` if its primary key exists.
    fn insert(&self) -> Result<(), TableError> {
        write::<Self>(Operation::Insert, self.encode(Encoder::default())).map(drop)
    }

    /// Replaces the row with the same primary key. Fails with `NotFound` if there is none.
    fn update(&self) -> Result<(), TableError> {
        write::<Self>(Operation::Update, self.encode(Encoder::default())).map(drop)
    }

    /// Adds the row, or replaces the row with the same primary key.
    fn upsert(&self) -> Result<(), TableError> {
        write::<Self>(Operation::Upsert, self.encode(Encoder::default())).map(drop)
    }

    /// Deletes the row with the same primary key. Returns true if it existed.
    fn remove(&self) -> bool;
}

#[doc(hidden)]
#[derive(Debug)]
pub struct Encoder(pub(super) Vec<u8>);

#[doc(hidden)]
#[derive(Debug)]
pub struct Decoder<'a>(pub(super) &'a [u8]);

thread_local! {
    /// The number of row writes so far, by which a scan detects that its page may be stale.
    pub(super) static WRITES: Cell<u64> = const { Cell::new(0) };
}

impl Default for Encoder {
    fn default() -> Self {
        Self(Vec::with_capacity(128))
    }
}

impl Encoder {
    #[doc(hidden)]
    pub fn array(mut self, length: usize) -> Self {
        Token::Array(length).write(&mut self.0);
        self
    }

    #[doc(hidden)]
    pub fn value(mut self, value: &impl Serialize) -> Self {
        or_abort(cbor::append(&mut self.0, value));
        self
    }
}

impl<'a> Decoder<'a> {
    /// Returns the length of an array, or 0 for null.
    #[doc(hidden)]
    pub fn array(&mut self) -> usize {
        if let Token::Array(length) = or_abort(Token::read(&mut self.0)) { length } else { 0 }
    }

    #[doc(hidden)]
    pub fn value<T: Deserialize<'a>>(&mut self) -> T {
        or_abort(cbor::take(&mut self.0))
    }

    pub(super) fn row<T: Table>(&mut self) -> T {
        if self.value() { T::migrate(self) } else { T::decode(self) }
    }
}

#[doc(hidden)]
pub fn get<T: Table>(key: Encoder) -> Option<T> {
    let output = or_abort(execute::<T>(Operation::Get, key));
    let mut output = Decoder(&output);
    (output.array() > 0).then(|| output.row())
}

#[doc(hidden)]
pub fn delete<T: Table>(key: Encoder) -> bool {
    Decoder(&or_abort(write::<T>(Operation::Delete, key))).value()
}

#[doc(hidden)]
pub fn next_id<T: Table>(tag: Encoder) -> Result<u64, TableError> {
    Ok(Decoder(&execute::<T>(Operation::NextId, tag)?).value())
}

/// Converts `[table, [ROW...]]` of the previous version to `[ROW...]`.
#[doc(hidden)]
pub fn migrate<T: Table>(input: &[u8]) -> Vec<u8> {
    let mut input = Decoder(input);
    let (_, _, count) = (input.array(), input.value::<&str>(), input.array());
    (0..count).fold(Encoder::default().array(count), |out, _| T::migrate(&mut input).encode(out)).0
}

fn write<T: Table>(operation: Operation, input: Encoder) -> Result<Vec<u8>, TableError> {
    WRITES.set(WRITES.get() + 1);
    execute::<T>(operation, input)
}

pub(super) fn execute<T: Table>(
    operation: Operation,
    input: Encoder,
) -> Result<Vec<u8>, TableError> {
    // Only the native harness asks for the schema. A node reads it from the component.
    let schema = || {
        let mut json = vec![0; T::SCHEMA.size()];
        T::SCHEMA.write(&mut json, 0);
        json
    };
    imports::execute(T::NAME, schema, operation, &input.0)
}

#[expect(clippy::panic, reason = "only a hand-written `Column` can differ from its declared type")]
fn or_abort<T>(result: Result<T, impl Display>) -> T {
    result.unwrap_or_else(|error| panic!("a column does not match its declared type: {error}"))
}
