//! [`Select`]: a range of a primary key or an index.

use std::cell::Cell;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use super::codec::{Decoder, Encoder};
use super::column::{Argument, Column, Summand};
use super::projection::{Projection, Whole};
use super::row::{Table, select, writes};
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
pub struct Select<T, Next, P = Whole> {
    state: State,
    projection: P,
    types: PhantomData<(T, Next)>,
}

/// The marker for a selection of the groups of a sum of `F`, or of a count if `F` is `()`.
#[derive(Debug)]
pub struct Groups<T, F>(PhantomData<(T, F)>);

/// The sizes of an iterator's first page and of its largest.
const PAGE_FIRST: u32 = 4;
const PAGE_MAX: u32 = 256;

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
    /// The position before the page.
    cursor: Option<Vec<u8>>,
    /// The number by which the host recognizes the pages of one iteration.
    iterator: Option<u64>,
    page: Page,
}

#[derive(Debug, Default)]
struct Page {
    encoded: Vec<u8>,
    /// The offset of the next row.
    offset: usize,
    /// The number of rows that have been read.
    rows_read: usize,
    is_last: bool,
    limit: u32,
    /// The value of [`writes`] when the page was fetched.
    writes: u64,
}

impl<T, Next> Select<T, Next> {
    #[doc(hidden)]
    pub fn new<F>(index: Option<&'static str>, first: impl Argument<F>) -> Self {
        State { index, ..State::default() }.narrow(first)
    }
}

impl<T, Field: Column, Rest> Select<T, (Field, Rest)> {
    /// Selects the rows in which the next field has this value.
    pub fn eq(self, value: impl Argument<Field>) -> Select<T, Rest> {
        self.state.narrow(value)
    }

    /// Selects the rows in which the next field, which must be an `Option`, is `None`.
    pub fn null(self) -> Select<T, Rest> {
        self.state.narrow(())
    }

    /// Selects the rows in which the next field is within a range. `None` is outside any bound.
    pub fn range(self, range: impl RangeBounds<Field>) -> Select<T, ()> {
        let mut bounds = Encoder::default();
        for bound in [range.start_bound(), range.end_bound()] {
            match bound {
                Bound::Included(value) => bounds.array(2).value(value).value(&true),
                Bound::Excluded(value) => bounds.array(2).value(value).value(&false),
                Bound::Unbounded => bounds.value(&()),
            };
        }
        State { bounds: Some(bounds), ..self.state }.select(Whole)
    }
}

impl<T: Table, Next, P: Projection<T>> Select<T, Next, P> {
    /// Reads only some fields, which costs less fuel: `.fields(|it| (it.seat, it.cents))`.
    pub fn fields<Q: Projection<T>>(self, fields: impl FnOnce(T::Fields) -> Q) -> Select<T, (), Q> {
        self.state.select(fields(T::HANDLES))
    }

    /// Reverses the order.
    pub fn rev(self) -> Self {
        State { reverse: !self.state.reverse, ..self.state }.select(self.projection)
    }

    /// Skips the rows up to and including a cursor, if there is one.
    pub fn after(self, cursor: Option<Vec<u8>>) -> Self {
        State { cursor, page: Page::default(), ..self.state }.select(self.projection)
    }

    /// Returns the first row.
    pub fn first(mut self) -> Option<P::Output> {
        self.read(Some(1))
    }

    /// Returns up to `limit` rows, and a cursor for [`Self::after`] if more rows follow. The cursor
    /// is valid in later calls with the same index and direction.
    pub fn page(mut self, limit: u32) -> (Vec<P::Output>, Option<Vec<u8>>) {
        let rows = (1..=limit).rev().map_while(|left| self.read(Some(left))).collect();
        let page = self.state.leave_page();
        let is_done = page.is_last && page.offset == page.encoded.len();
        (rows, self.state.cursor.filter(|_| !is_done))
    }

    /// Returns the next row. `wanted` is the number of rows to be read, unless this is an
    /// iteration.
    #[inline]
    fn read(&mut self, wanted: Option<u32>) -> Option<P::Output> {
        let page = &self.state.page;
        if page.writes != writes::<T>() || page.offset == page.encoded.len() {
            self.fetch(wanted)?;
        }
        let Page { encoded, offset, rows_read, .. } = &mut self.state.page;
        let end = encoded.len();
        let mut input = Decoder::from_host(&encoded[*offset..]);
        let row = self.projection.read(&mut input);
        *offset = end - input.rest.len();
        *rows_read += 1;
        Some(row)
    }

    /// Fetches the rows after the last one that was read. Returns `None` if there are none.
    #[inline(never)]
    fn fetch(&mut self, wanted: Option<u32>) -> Option<()> {
        let state = &mut self.state;
        let writes = writes::<T>();
        let is_stale = state.page.writes != writes;
        if state.page.is_last && !is_stale {
            return None;
        }
        let previous = state.leave_page().limit;
        let limit = wanted.unwrap_or_else(|| {
            state.iterator.get_or_insert_with(|| ITERATORS.replace(ITERATORS.get() + 1));
            match previous {
                0 => PAGE_FIRST,
                // A loop that writes discards the rest of each page.
                _ if is_stale => 1,
                _ => PAGE_MAX.min(previous.saturating_mul(4)),
            }
        });
        let mut input = state.request(9);
        input.value(&state.reverse).value(&limit).value(&state.cursor).value(&state.iterator);
        self.projection.request(&mut input);
        let encoded = select::<T>(Operation::Scan, &input);
        let (more, _, mut rows) = split(&encoded);
        let count = rows.length();
        let offset = encoded.len() - rows.rest.len();
        state.page = Page { encoded, offset, rows_read: 0, is_last: !more, limit, writes };
        (count > 0).then_some(())
    }
}

impl<T: Table, Next, P: Projection<T>> Iterator for Select<T, Next, P> {
    type Item = P::Output;

    #[inline]
    fn next(&mut self) -> Option<P::Output> {
        self.read(None)
    }
}

impl<T: Table, F: Summand, Next> Select<Groups<T, F>, Next> {
    /// Returns the sum over the selected groups: an `i128` or a `Decimal`. A `#[count]` does not
    /// have this method.
    pub fn sum(self) -> F::Sum {
        self.total(|_, rest| F::sum(rest))
    }
}

impl<T: Table, F, Next> Select<Groups<T, F>, Next> {
    /// Returns the number of rows in the selected groups, at the cost of scanning the groups.
    pub fn count(self) -> u64 {
        self.total(|count, _| {
            count.try_into().expect("a count is negative; run `aspen table check`")
        })
    }

    fn total<R>(self, read: impl FnOnce(i128, &mut Decoder<'_>) -> R) -> R {
        let output = select::<T>(Operation::Total, &self.state.request(4));
        let mut output = Decoder::from_host(&output);
        output.length();
        read(output.wide(), &mut output)
    }
}

impl State {
    fn select<T, Next, P>(mut self, projection: P) -> Select<T, Next, P> {
        self.leave_page();
        Select { state: self, projection, types: PhantomData }
    }

    fn narrow<T, Next, F>(mut self, value: impl Argument<F>) -> Select<T, Next> {
        self.equal.0 += 1;
        self.equal.1.argument(value);
        self.select(Whole)
    }

    /// Discards the page, and moves the cursor to the last row that was read from it.
    fn leave_page(&mut self) -> Page {
        let page = std::mem::take(&mut self.page);
        if page.rows_read > 0 {
            let (_, cursors, _) = split(&page.encoded);
            let offset = |at: usize| u32::from_le_bytes(cursors.as_chunks().0[at]) as usize;
            self.cursor = Some(cursors[offset(page.rows_read - 1)..offset(page.rows_read)].into());
        }
        page
    }

    /// Starts an input of `length` elements with the index, the values and the bounds.
    fn request(&self, length: usize) -> Encoder {
        let mut out = Encoder::default();
        match self.index {
            Some(name) => out.array(length).argument::<String>(name),
            None => out.array(length).value(&()),
        };
        out.array(self.equal.0).append(&self.equal.1);
        match &self.bounds {
            Some(bounds) => out.append(bounds),
            None => out.value(&()).value(&()),
        };
        out
    }
}

/// Splits `[more, CURSORS, [ROW...]]`.
fn split(page: &[u8]) -> (bool, &[u8], Decoder<'_>) {
    let mut input = Decoder::from_host(page);
    input.length();
    (input.bool(), input.bytes(), input)
}
