//! [`Select`]: a range of a primary key or an index.

use std::cell::Cell;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use serde::Serialize;

use super::column::{Argument, Bytes, Column};
use super::row::{Decoder, Encoder, Table, WRITES, execute};
use crate::imports::Operation;

/// An iterator over the selected rows, in the order of the index and then of the primary key.
/// `Next` lists the types of the fields that can still narrow the selection.
///
/// Rows are fetched on demand, so use `take(n)` on data that grows. The iterator visits each row
/// that was selected when it started, once and with its current values, unless the call has since
/// deleted it or moved it out of the selection.
///
/// The call faults if a range is reversed or on an enum, or if a cursor is from another selection.
#[derive(Debug)]
#[must_use]
pub struct Select<T, Next> {
    state: State,
    types: PhantomData<(T, Next)>,
}

/// The marker for a selection of the groups of a count or sum.
#[derive(Debug)]
pub struct Groups<T, const HAS_SUM: bool>(PhantomData<T>);

thread_local! {
    /// The number of iterators so far.
    static ITERATORS: Cell<u64> = const { Cell::new(0) };
}

#[derive(Debug, Default)]
struct State {
    index: Option<&'static str>,
    /// The number of values, and their encodings.
    equal: (usize, Encoder),
    bounds: Option<Encoder>,
    reverse: bool,
    cursor: Option<Bytes>,
    /// The number by which the host recognizes the pages of one iteration.
    iterator: Option<u64>,
    page: Page,
}

#[derive(Debug, Default)]
struct Page {
    encoded: Vec<u8>,
    /// The offset of the next row.
    offset: usize,
    is_last: bool,
    limit: u32,
    /// The value of [`WRITES`] when the page was fetched.
    writes: u64,
}

impl<T, Next> Select<T, Next> {
    #[doc(hidden)]
    pub fn new(index: Option<&'static str>, first: &impl Serialize) -> Self {
        State { index, ..State::default() }.narrow(first)
    }
}

impl<T, Field: Column, Rest> Select<T, (Field, Rest)> {
    /// Selects the rows in which the next field has this value.
    pub fn eq(self, value: impl Argument<Field>) -> Select<T, Rest> {
        self.state.narrow(&value)
    }

    /// Selects the rows in which the next field, which must be an `Option`, is `None`.
    pub fn null(self) -> Select<T, Rest> {
        self.state.narrow(&())
    }

    /// Selects the rows in which the next field is within a range. `None` is outside any bound.
    pub fn range(self, range: impl RangeBounds<Field>) -> Select<T, ()> {
        let bounds = [range.start_bound(), range.end_bound()].map(|bound| match bound {
            Bound::Included(value) => Some((value, true)),
            Bound::Excluded(value) => Some((value, false)),
            Bound::Unbounded => None,
        });
        let bounds = Some(bounds.iter().fold(Encoder::default(), Encoder::value));
        State { bounds, ..self.state }.select()
    }
}

impl<T: Table, Next> Select<T, Next> {
    /// Reverses the order.
    pub fn rev(self) -> Self {
        State { reverse: !self.state.reverse, ..self.state }.select()
    }

    /// Skips the rows up to and including a cursor, if there is one.
    pub fn after(self, cursor: Option<Vec<u8>>) -> Self {
        State { cursor: cursor.map(Bytes), ..self.state }.select()
    }

    /// Returns the first row.
    pub fn first(mut self) -> Option<T> {
        self.read(|_| 1)
    }

    /// Returns up to `limit` rows, and a cursor for [`Self::after`] if more rows follow. The cursor
    /// is valid in later calls with the same index and direction.
    pub fn page(mut self, limit: u32) -> (Vec<T>, Option<Vec<u8>>) {
        let rows = (1..=limit).rev().map_while(|left| self.read(|_| left)).collect();
        let State { page, cursor, .. } = self.state;
        let is_done = page.is_last && page.offset == page.encoded.len();
        (rows, cursor.filter(|_| !is_done).map(|cursor| cursor.0))
    }

    /// Returns the next row. `limit` computes the size of a page from that of the previous one.
    fn read(&mut self, limit: impl Fn(u32) -> u32) -> Option<T> {
        let state = &mut self.state;
        if state.page.writes != WRITES.get() {
            state.page = Page::default();
        }
        if state.page.offset == state.page.encoded.len() && !state.page.is_last {
            let limit = limit(state.page.limit);
            let input = state.request(8).value(&state.reverse).value(&limit).value(&state.cursor);
            let encoded = select::<T>(Operation::Scan, input.value(&state.iterator));
            let mut header = Decoder(&encoded);
            let (_, more, _) = (header.array(), header.value::<bool>(), header.array());
            let offset = encoded.len() - header.0.len();
            state.page = Page { encoded, offset, is_last: !more, limit, writes: WRITES.get() };
        }
        let Page { encoded, offset, .. } = &mut state.page;
        let mut input = Decoder(encoded.get(*offset..).filter(|rest| !rest.is_empty())?);
        input.array();
        state.cursor = Some(input.value());
        let row = input.row();
        *offset = encoded.len() - input.0.len();
        Some(row)
    }
}

impl<T: Table, Next> Iterator for Select<T, Next> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.state.iterator.get_or_insert_with(|| ITERATORS.replace(ITERATORS.get() + 1));
        // Pages start small, because a loop that writes discards the rest of each page.
        self.read(|previous| (previous * 4).clamp(1, 256))
    }
}

impl<T: Table, Next> Select<Groups<T, true>, Next> {
    /// Returns the sum over the selected groups. A `#[count]` does not have this method.
    pub fn sum(self) -> i128 {
        self.total().1
    }
}

impl<T: Table, const HAS_SUM: bool, Next> Select<Groups<T, HAS_SUM>, Next> {
    /// Returns the number of rows in the selected groups, at the cost of scanning the groups.
    pub fn count(self) -> u64 {
        self.total().0.try_into().expect("a count is negative; run `aspen table check`")
    }

    fn total(self) -> (i128, i128) {
        Decoder(&select::<T>(Operation::Total, self.state.request(4))).value()
    }
}

impl State {
    fn select<T, Next>(self) -> Select<T, Next> {
        Select { state: State { page: Page::default(), ..self }, types: PhantomData }
    }

    fn narrow<T, Next>(self, value: &impl Serialize) -> Select<T, Next> {
        State { equal: (self.equal.0 + 1, self.equal.1.value(value)), ..self }.select()
    }

    /// Starts an input of `length` elements with the index, the values and the bounds.
    fn request(&self, length: usize) -> Encoder {
        let mut out = Encoder::default().array(length).value(&self.index).array(self.equal.0);
        out.0.extend_from_slice(&self.equal.1.0);
        let Some(bounds) = &self.bounds else { return out.value(&()).value(&()) };
        out.0.extend_from_slice(&bounds.0);
        out
    }
}

#[expect(clippy::panic, reason = "an iterator cannot return an error, and must not look empty")]
fn select<T: Table>(operation: Operation, input: Encoder) -> Vec<u8> {
    execute::<T>(operation, input)
        .unwrap_or_else(|it| panic!("invalid selection of {}: {it}", T::NAME))
}
