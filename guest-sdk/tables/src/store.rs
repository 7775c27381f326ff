//! The storage that tables are built on: one transaction over keys and values.
//!
//! [`Store`] is enough for writes, and is also implemented by the client. [`CallStore`] adds what
//! functions need; the function host and the native test harness implement it.

use std::ops::Range;
use std::sync::Arc;

use crate::descriptor::Descriptor;
use crate::error::TableError;
use crate::layout::Cell;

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

    /// Announces an access to a global index or a write to a replicated table, which need a
    /// cross-shard transaction.
    fn use_global_index(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }
}

/// A function call's access to one table.
pub trait CallStore: Store {
    /// Returns the table's descriptor on the shard of `key`, after [`Descriptor::admit`] has
    /// accepted the function's declaration.
    fn descriptor(&mut self, key: &[u8]) -> Result<Arc<Descriptor>, Self::Error>;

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
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.offsets.push([start, start + key.len(), self.bytes.len()]);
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
