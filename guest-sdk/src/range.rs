//! An iterator over a key range that fetches pages on demand.
//!
//! Guarantees that each key is yielded once, in order from either end, with its current value. The
//! iterator sees this call's writes ahead of its position but not behind it, so a loop may modify
//! or delete any key. Pages start small and double in size, so reading one key is cheap and reading
//! all keys takes few host calls. It refetches only after a write among keys fetched but not yet
//! yielded. Out of scope: bounding the iteration. Fuel is limited, so use `take(n)` on data that
//! grows.

use std::cell::{Cell, RefCell};
use std::vec::IntoIter;

use crate::imports;
use crate::record::{Item, Page};

/// Size of the first page, in keys.
const PAGE_FIRST: u32 = 4;
/// Maximum page size, equal to the scan limit.
const PAGE_MAX: u32 = 1000;

/// An iterator over a key range. Use `rev()` to iterate in reverse.
#[derive(Debug)]
pub struct Range {
    /// The first key not yet yielded from the front.
    start: Vec<u8>,
    /// The exclusive upper bound, or `None` if unbounded.
    end: Option<Vec<u8>>,
    front: Ahead,
    back: Ahead,
    /// Number of keys in `WRITTEN` that this range has checked.
    seen: usize,
}

/// Keys fetched but not yet yielded, in order.
#[derive(Debug)]
struct Ahead {
    items: IntoIter<Item>,
    /// True if the keys extend to the other end of the range.
    is_whole: bool,
    /// Size of the next page.
    limit: u32,
}

thread_local! {
    static RANGES: Cell<usize> = const { Cell::new(0) };
    /// Keys that the call wrote while ranges existed.
    static WRITTEN: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Notifies all ranges that the call is writing this key.
pub(crate) fn record_write(key: &[u8]) {
    if RANGES.get() > 0 {
        WRITTEN.with_borrow_mut(|written| written.push(key.to_vec()));
    }
}

impl Range {
    pub(crate) fn new(start: Vec<u8>, end: Option<Vec<u8>>) -> Self {
        RANGES.set(RANGES.get() + 1);
        let seen = WRITTEN.with_borrow(Vec::len);
        Self { start, end, front: Ahead::new(), back: Ahead::new(), seen }
    }

    /// Discards the fetched keys if the call has since written within their range.
    fn discard_if_stale(&mut self) {
        WRITTEN.with_borrow(|written| {
            for key in &written[self.seen..] {
                if *key < self.start || !is_before(key, self.end.as_deref()) {
                    continue;
                }
                if self.front.is_whole || self.front.last().is_some_and(|last| key <= last) {
                    self.front = Ahead::new();
                }
                if self.back.is_whole || self.back.last().is_some_and(|last| last <= key) {
                    self.back = Ahead::new();
                }
            }
            self.seen = written.len();
        });
    }
}

impl Iterator for Range {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        self.discard_if_stale();
        let Self { start, end, front, .. } = self;
        let item = front.next(|limit| imports::scan(start, end.as_deref(), false, limit))?;
        // The other end may already have yielded it.
        let is_left = is_before(&item.key, end.as_deref());
        is_left.then(|| {
            start.clone_from(&item.key);
            start.push(0);
            item
        })
    }
}

impl DoubleEndedIterator for Range {
    fn next_back(&mut self) -> Option<Item> {
        self.discard_if_stale();
        let Self { start, end, back, .. } = self;
        let item = back.next(|limit| imports::scan(start, end.as_deref(), true, limit))?;
        let is_left = item.key >= *start;
        is_left.then(|| {
            *end = Some(item.key.clone());
            item
        })
    }
}

impl Drop for Range {
    fn drop(&mut self) {
        RANGES.set(RANGES.get() - 1);
        if RANGES.get() == 0 {
            WRITTEN.with_borrow_mut(Vec::clear);
        }
    }
}

impl Ahead {
    fn new() -> Self {
        Self { items: Vec::new().into_iter(), is_whole: false, limit: PAGE_FIRST }
    }

    fn last(&self) -> Option<&Vec<u8>> {
        self.items.as_slice().last().map(|item| &item.key)
    }

    fn next(&mut self, fetch: impl FnOnce(u32) -> Page) -> Option<Item> {
        if self.items.as_slice().is_empty() && !self.is_whole {
            let page = fetch(self.limit);
            self.limit = PAGE_MAX.min(self.limit * 2);
            self.is_whole = !page.more;
            self.items = page.items.into_iter();
        }
        self.items.next()
    }
}

fn is_before(key: &[u8], end: Option<&[u8]>) -> bool {
    end.is_none_or(|end| key < end)
}
