//! [`Select`]: a range of a primary key or an index.

use std::cell::Cell;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use aspen_tables::cursor::START_CURSOR;

use super::codec::{Decoder, Encoder};
use super::column::{Argument, Column, Summand};
use super::projection::{Projection, Whole};
use super::row::{Table, count_write, select, writes};
use crate::imports::Operation;

/// An iterator over the selected rows, in the order of the index and then of the primary key.
/// `Next` lists the types of the fields that can still narrow the selection.
///
/// Rows are fetched on demand, so use `limit(n)` on data that grows. The iterator visits each row
/// that was selected when it started, once and with its current values, unless the call has since
/// deleted it or moved it out of the selection.
///
/// As in SQL, the cursor, `skip` and `limit` apply in this order and in the final direction,
/// whichever method comes first.
///
/// The call faults if a range is reversed, if a cursor is from another selection, or if an index on
/// a list is read without a value for it.
#[derive(Debug)]
#[must_use]
pub struct Select<T, Next, P = Whole> {
    state: State,
    projection: P,
    types: PhantomData<(T, Next)>,
}

/// The marker for a selection of the groups of a sum of `F`, or of a count if `F` is `()`. `K` is a
/// tuple of the fields that identify a group.
#[derive(Debug)]
pub struct Groups<T, F, K>(PhantomData<(T, F, K)>);

/// One group of a count or sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<K, S = ()> {
    /// A tuple of the tag, unless the index is global or table-wide, and of the index's fields.
    pub key: K,
    /// The number of rows.
    pub count: u64,
    pub sum: S,
}

/// Several values for one field of a selection; see [`any_of`].
#[derive(Clone, Debug)]
pub struct AnyOf<I>(I);

/// Matches any of several values, like SQL's `IN`: `Post::by_author(any_of(&authors))`.
///
/// The rows of all values are merged in the order of the fields that follow. This costs one search
/// per value, and a selection may have up to 10,000 combinations of values.
pub fn any_of<I: IntoIterator>(values: I) -> AnyOf<I> {
    AnyOf(values)
}

impl<F, I: IntoIterator<Item: Argument<F>>> Argument<F> for AnyOf<I> {
    fn write(self, out: &mut Encoder) {
        let mut values = Encoder::default();
        let mut count = 0;
        for value in self.0 {
            values.argument(value);
            count += 1;
        }
        out.case("in", true).array(count).append(&values);
    }
}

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
    /// The number of rows between the cursor and the page.
    skip: u64,
    /// The number of rows that may still be read.
    remaining: Option<u64>,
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

    #[doc(hidden)]
    pub fn all(index: &'static str) -> Self {
        State { index: Some(index), ..State::default() }.select(Whole)
    }
}

impl<T, Field: Column, Rest> Select<T, (Field, Rest)> {
    /// Selects the rows in which the next field has this value.
    pub fn eq(self, value: impl Argument<Field>) -> Select<T, Rest> {
        self.state.narrow(value)
    }

    /// Selects the rows in which the next field has one of these values; see [`any_of`].
    pub fn any_of(self, values: impl IntoIterator<Item: Argument<Field>>) -> Select<T, Rest> {
        self.state.narrow::<_, _, Field>(any_of(values))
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

    /// Skips `count` rows. The host steps over their keys without reading the rows, but a cursor
    /// is cheaper for deep pages.
    pub fn skip(mut self, count: usize) -> Self {
        self.state.leave_page();
        self.state.skip = self.state.skip.saturating_add(count as u64);
        self
    }

    /// Selects at most `count` rows. Unlike `take`, this fetches them all at once.
    pub fn limit(mut self, count: usize) -> Self {
        self.state.leave_page();
        self.state.remaining = Some(self.state.remaining.unwrap_or(u64::MAX).min(count as u64));
        self
    }

    /// Returns the number of rows, at the cost of their keys. A `#[count]` is cheaper for many.
    pub fn count(self) -> usize {
        self.execute(Operation::Count)
    }

    /// Returns true if there is a row, without reading it.
    pub fn exists(self) -> bool {
        self.limit(1).count() > 0
    }

    /// Deletes the rows, and returns their number.
    pub fn delete(self) -> usize {
        count_write::<T>();
        self.execute(Operation::DeleteMany)
    }

    /// Returns the first row.
    pub fn first(mut self) -> Option<P::Output> {
        self.read(Some(1))
    }

    /// Returns up to `limit` rows, and a cursor for [`Self::after`] if more rows follow. The cursor
    /// is valid in later calls with the same index and direction.
    pub fn page(mut self, limit: u32) -> (Vec<P::Output>, Option<Vec<u8>>) {
        if limit == 0 {
            return (vec![], self.cursor_before_first_row());
        }
        let rows = (1..=limit).rev().map_while(|left| self.read(Some(left))).collect();
        let page = self.state.leave_page();
        let is_at_end = page.is_last && page.offset == page.encoded.len();
        let is_done = is_at_end || self.state.remaining == Some(0);
        (rows, self.state.cursor.filter(|_| !is_done))
    }

    /// Returns the cursor that precedes the first row, if there is a row.
    fn cursor_before_first_row(mut self) -> Option<Vec<u8>> {
        self.state.leave_page();
        if self.state.remaining == Some(0) {
            return None;
        }
        if self.state.skip > 0 {
            // This is the cursor of the last row that is skipped.
            self.state.skip -= 1;
            self.state.remaining = None;
            return self.page(1).1;
        }
        let cursor = self.state.cursor.clone().unwrap_or_else(|| START_CURSOR.into());
        self.exists().then_some(cursor)
    }

    /// Executes an operation that takes ROWS and returns their number.
    fn execute(mut self, operation: Operation) -> usize {
        let state = &mut self.state;
        state.leave_page();
        let mut input = state.request(8);
        input.value(&state.reverse).value(&state.remaining).value(&state.cursor).value(&state.skip);
        Decoder::from_host(&select::<T>(operation, &input)).value::<u64>() as usize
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
        let remaining = state.remaining.map(|rows| u32::try_from(rows).unwrap_or(u32::MAX));
        if remaining == Some(0) {
            return None;
        }
        let limit = wanted.unwrap_or_else(|| {
            state.iterator.get_or_insert_with(|| ITERATORS.replace(ITERATORS.get() + 1));
            match previous {
                0 => remaining.unwrap_or(PAGE_FIRST),
                // A loop that writes discards the rest of each page.
                _ if is_stale => 1,
                _ => PAGE_MAX.min(previous.saturating_mul(4)),
            }
        });
        let limit = limit.min(remaining.unwrap_or(u32::MAX));
        let mut input = state.request(10);
        input.value(&state.reverse).value(&limit).value(&state.cursor).value(&state.iterator);
        self.projection.request(&mut input);
        input.value(&state.skip);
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

impl<T: Table, F: Summand, K: Column, Next> Select<Groups<T, F, K>, Next> {
    /// Returns the sum over the selected groups: an `i128` or a `Decimal`. A `#[count]` does not
    /// have this method.
    pub fn sum(self) -> F::Sum {
        self.total(|_, rest| F::sum(rest))
    }

    /// Like [`Self::groups`], with the sum of each group.
    pub fn sums(self) -> Vec<Group<K, F::Sum>> {
        self.read_groups(F::sum)
    }
}

impl<T: Table, F, K: Column, Next> Select<Groups<T, F, K>, Next> {
    /// Returns the number of rows in the selected groups, at the cost of scanning the groups.
    pub fn count(self) -> u64 {
        self.total(|count, _| row_count(count))
    }

    /// Returns the selected groups that have rows, in the order of the index. The call faults if
    /// there are more than 10,000.
    pub fn groups(self) -> Vec<Group<K>> {
        self.read_groups(|output| output.skip_number())
    }

    fn read_groups<S>(self, sum: impl Fn(&mut Decoder<'_>) -> S) -> Vec<Group<K, S>> {
        let output = select::<T>(Operation::Groups, &self.state.request(4));
        let mut output = Decoder::from_host(&output);
        let mut groups = vec![];
        for _ in 0..output.length() {
            output.length();
            let key = output.value();
            let count = row_count(output.wide());
            groups.push(Group { key, count, sum: sum(&mut output) });
        }
        groups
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
            self.skip = 0;
            self.remaining = self.remaining.map(|rows| rows - page.rows_read as u64);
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

fn row_count(count: i128) -> u64 {
    count.try_into().expect("a count is negative; run `aspen table check`")
}

/// Splits `[more, CURSORS, [ROW...]]`.
fn split(page: &[u8]) -> (bool, &[u8], Decoder<'_>) {
    let mut input = Decoder::from_host(page);
    input.length();
    (input.bool(), input.bytes(), input)
}
