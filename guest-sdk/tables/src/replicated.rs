//! [`LocalCopy`]: a call's access to a replicated table.
//!
//! Guarantees that a call reads only the copy on its own shard, and that each write goes to both
//! that copy and the original key. Out of scope: the other copies, which the commit adds
//! (`aspen-core`). The design is in `docs/design/replicated-tables.md`.

use std::ops::Range;
use std::sync::Arc;

use crate::descriptor::Descriptor;
use crate::layout::{self, Cell};
use crate::store::{CallStore, Counted, Page, Store};

/// Translates between the original keys of a table and those of one copy.
pub(crate) struct LocalCopy<'a, S> {
    store: &'a mut S,
    tag: &'static str,
    original: Vec<u8>,
    copy: Vec<u8>,
}

impl<'a, S: CallStore> LocalCopy<'a, S> {
    pub(crate) fn new(store: &'a mut S, table: &str) -> Self {
        let tag = store.copy_tag();
        let original = layout::prefix(table, "");
        Self { store, tag, original, copy: layout::copy_prefix(table, tag) }
    }

    fn copy_range(&self, range: &Range<Vec<u8>>) -> Range<Vec<u8>> {
        let bound = |key: &[u8]| [&self.copy, &key[self.original.len()..]].concat();
        bound(&range.start)..bound(&range.end)
    }

    fn original_key(&self, copy: &[u8]) -> Vec<u8> {
        [&self.original, &copy[self.copy.len()..]].concat()
    }
}

impl<S: CallStore> Store for LocalCopy<'_, S> {
    type Error = S::Error;
    const CELL: Cell = S::CELL;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, S::Error> {
        layout::copy_key(key, self.tag).map_or(Ok(None), |copy| self.store.get(&copy))
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), S::Error> {
        layout::check_copyable(key)?;
        self.store.use_global_index()?;
        self.store.write(key, value)?;
        layout::copy_key(key, self.tag).map_or(Ok(()), |copy| self.store.write(&copy, value))
    }

    fn prefetch<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) -> Result<(), S::Error> {
        let copies: Vec<_> = keys.filter_map(|key| layout::copy_key(key, self.tag)).collect();
        self.store.prefetch(copies.iter().map(Vec::as_slice))
    }

    /// The copy includes the entries of global indexes.
    fn use_global_index(&mut self) -> Result<(), S::Error> {
        Ok(())
    }
}

impl<S: CallStore> CallStore for LocalCopy<'_, S> {
    fn descriptor(&mut self, _key: &[u8]) -> Result<Arc<Descriptor>, S::Error> {
        self.store.descriptor(&self.copy)
    }

    fn charge(&mut self, values: usize) -> Result<(), S::Error> {
        self.store.charge(values)
    }

    fn scan(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Page, S::Error> {
        let copies = self.store.scan(&self.copy_range(range), reverse, limit)?;
        let mut page = Page::default();
        page.more = copies.more;
        for (key, value) in copies.items() {
            page.push(&self.original_key(key), value);
        }
        Ok(page)
    }

    fn count(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Counted, S::Error> {
        let Counted { keys, last } = self.store.count(&self.copy_range(range), reverse, limit)?;
        Ok(Counted { keys, last: last.map(|copy| self.original_key(&copy)) })
    }
}
