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
pub type Item = (Vec<u8>, Vec<u8>);

/// One page of a scan.
#[derive(Debug, Default)]
pub struct Page {
    /// The keys and values, in the order of the scan.
    pub items: Vec<Item>,
    /// True if the range has further keys.
    pub more: bool,
}
