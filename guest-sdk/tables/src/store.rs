//! The storage that tables are built on: one transaction over keys and values.
//!
//! [`Store`] is enough for writes, and is also implemented by the client. [`CallStore`] adds what
//! functions need; the function host and the native test harness implement it.

use std::ops::Range;
use std::sync::Arc;

use crate::descriptor::Descriptor;
use crate::error::TableError;
use crate::layout::{Cell, resume};
use crate::limits::PAGE_ROWS_MAX;

/// A transaction that sees its own writes.
pub trait Store {
    type Error: From<TableError>;

    /// The cell in which this store's writes update counts and sums.
    const CELL: Cell;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Writes a key, or deletes it if `value` is `None`.
    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Self::Error>;

    /// Hints that these keys are about to be read.
    fn prefetch<'a>(&mut self, _keys: impl Iterator<Item = &'a [u8]>) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Announces an access to a global index, a read of a table-wide index, or a write to a
    /// replicated table, which need a cross-shard transaction.
    fn use_global_index(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// A function call's access to one table.
pub trait CallStore: Store {
    /// Returns the table's descriptor on the shard of `key`, after [`Descriptor::admit`] has
    /// accepted the function's declaration.
    fn descriptor(&mut self, key: &[u8]) -> Result<Arc<Descriptor>, Self::Error>;

    /// Like [`Self::descriptor`], for every shard.
    fn all_descriptors(&mut self) -> Result<Vec<Arc<Descriptor>>, Self::Error> {
        Ok(vec![self.descriptor(&[])?])
    }

    /// Returns true if reads may go to other nodes, so that hints are useful. Neither a result nor
    /// a charge may depend on this.
    fn is_distributed(&self) -> bool {
        false
    }

    /// Hints that the descriptors on the shards of these keys are about to be read.
    fn prefetch_descriptors<'a>(
        &mut self,
        _keys: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Hints that the first keys of these ranges are about to be scanned.
    fn prefetch_ranges(
        &mut self,
        _ranges: impl Iterator<Item = Range<Vec<u8>>>,
        _reverse: bool,
    ) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Returns the four-digit tag of the copies of replicated tables on the call's shard.
    fn copy_tag(&self) -> &'static str {
        "0000"
    }

    /// Charges for values that are about to be decoded.
    fn charge(&mut self, _values: usize) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Returns between 1 and `limit` keys of a range, if it has any.
    fn scan(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Page, Self::Error>;

    /// Counts the keys of a range up to a positive `limit`.
    fn count(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Counted, Self::Error> {
        let mut rest = range.clone();
        let mut keys = 0;
        while !rest.is_empty() {
            let page = self.scan(&rest, reverse, PAGE_ROWS_MAX.min(limit - keys))?;
            keys += page.len();
            match page.items().next_back() {
                Some((last, _)) if keys == limit => {
                    return Ok(Counted { keys, last: Some(last.into()) });
                }
                Some((last, _)) if page.more => resume(&mut rest, last, reverse),
                _ => break,
            }
        }
        Ok(Counted { keys, last: None })
    }
}

/// The result of [`CallStore::count`].
#[derive(Debug, Default)]
pub struct Counted {
    pub keys: usize,
    /// The last key that was counted, if the limit was reached.
    pub last: Option<Vec<u8>>,
}

/// A key and its value.
pub type Item<'a> = (&'a [u8], &'a [u8]);

/// One page of a scan: keys and values, in the order of the scan.
#[derive(Debug, Default)]
pub struct Page {
    /// All keys and values. One buffer saves two allocations per row.
    bytes: Vec<u8>,
    /// For each item, the offsets of its key, of its value and of its end.
    offsets: Vec<[usize; 3]>,
    /// True if the range has further keys.
    pub more: bool,
}

impl Page {
    /// Returns a page with these keys and values.
    pub fn new(
        items: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
        more: bool,
    ) -> Page {
        let mut page = Page { more, ..Page::default() };
        for (key, value) in items {
            page.push(key.as_ref(), value.as_ref());
        }
        page
    }

    /// Appends a key and its value.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        let start = self.bytes.len();
        self.bytes.reserve(key.len() + value.len());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.offsets.push([start, start + key.len(), self.bytes.len()]);
    }

    pub(crate) fn len(&self) -> usize {
        self.offsets.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Returns the total size of the keys and values, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn get(&self, at: usize) -> Option<Item<'_>> {
        let &[key, value, end] = self.offsets.get(at)?;
        Some((&self.bytes[key..value], &self.bytes[value..end]))
    }

    pub(crate) fn items(&self) -> impl DoubleEndedIterator<Item = Item<'_>> + ExactSizeIterator {
        let offsets = self.offsets.iter();
        offsets.map(|&[key, value, end]| (&self.bytes[key..value], &self.bytes[value..end]))
    }

    /// Returns the key after which the scan continues, unless it is complete.
    pub(crate) fn resume_after(&self) -> Option<&[u8]> {
        self.items().next_back().filter(|_| self.more).map(|(key, _)| key)
    }
}
