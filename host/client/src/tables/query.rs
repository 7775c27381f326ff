//! [`Query`]: the rows or groups that a client asks for, and the keys that hold them.
//!
//! Guarantees the order and the cursors of a function's selection. Unlike a function, a client may
//! also select all tags of a table or a local index. Out of scope: reading the rows (`read.rs`).

use std::ops::Range;

use aspen_core::key::KeyRange;
use aspen_core::limits::SCAN_ENTRIES_MAX;
use aspen_core::view::Item;
use aspen_tables::descriptor::{Descriptor, IndexDescriptor};
use aspen_tables::layout::{self, ROWS};
use aspen_tables::schema::{Index, field};
use aspen_tables::select::{Selection, Span};
use aspen_tables::types::Type;
use aspen_tables::value::Value;

use super::merge::{Merge, Reader, hull};
use super::tag_order::TagOrder;
use crate::client::Client;
use crate::error::{Error, available};
use crate::options::ScanOptions;

/// A selection from a table's primary key or from an index.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Query {
    /// The index, or `None` for the primary key.
    pub index: Option<String>,
    /// An empty selection selects everything.
    pub selection: Selection,
    pub reverse: bool,
    /// The maximum number of rows. A page may end earlier.
    pub limit: Option<usize>,
    /// The cursor from the previous page.
    pub after: Option<Vec<u8>>,
    /// The number of rows to omit after the cursor, of which only the keys are read. Set it to 0
    /// for the following pages.
    pub skip: usize,
}

/// A query, resolved against a descriptor.
pub(super) struct Resolved {
    pub index: Option<IndexDescriptor>,
    /// The prefix of the rows or the index.
    pub prefix: Vec<u8>,
    pub keys: Keys,
    selection: Selection,
    reverse: bool,
}

/// The keys that remain to be read, without their prefix.
pub(super) enum Keys {
    Spans(Vec<Span>),
    /// The keys of all tags, which are integers or UUIDs.
    AllTags(Range<Vec<u8>>),
    /// The keys of all tags after a position. Strings are not stored in their order.
    AllTextTags(Option<Vec<u8>>),
}

/// What a query is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Rows,
    Total,
    Groups,
}

/// One page of the primary key or an index.
#[derive(Default)]
pub(super) struct Entries {
    pub items: Vec<Item>,
    /// The cursor of the last item, unless the selection ends there.
    pub next: Option<Vec<u8>>,
}

/// Returns a condition that matches any of several values, like SQL's `IN`. The rows are merged in
/// the order of the fields that follow. A selection may have 10,000 combinations of values.
///
/// ```
/// use aspen_client::tables::{Query, any_of};
/// let feed = Query::index("by_author", [any_of(["ann", "bob"])]);
/// ```
pub fn any_of(values: impl IntoIterator<Item: Into<Value>>) -> Value {
    Selection::any_of(values.into_iter().map(Into::into))
}

impl Query {
    /// Selects rows by the leading fields of the primary key. Each value may be an [`any_of`].
    pub fn rows(equal: impl IntoIterator<Item = Value>) -> Self {
        let selection = Selection::new(equal);
        Self { index: None, selection, reverse: false, limit: None, after: None, skip: 0 }
    }

    /// Selects by the tag and the leading fields of an index. A global or table-wide index has no
    /// tag. The value for a list is one of its elements.
    pub fn index(name: &str, equal: impl IntoIterator<Item = Value>) -> Self {
        Self { index: Some(name.into()), ..Self::rows(equal) }
    }
}

impl Resolved {
    pub fn new(table: &Descriptor, query: &Query, purpose: Purpose) -> Result<Self, Error> {
        let entry = query.index.as_ref().map(|name| table.index(name)).transpose();
        let entry = entry.map_err(|error| {
            let others = available(table.indexes.iter().map(|other| &*other.index.name));
            Error::precondition(format!("{error}{others}"))
        })?;
        let index = entry.map(|entry| &entry.index);
        if index.is_some_and(Index::is_aggregate) == (purpose == Purpose::Rows) {
            return Err(Error::invalid("counts and sums have totals; other indexes have rows"));
        }
        let selection = query.selection.clone();
        if let Some(index) = index.filter(|_| purpose != Purpose::Groups) {
            selection.check_list(table.shape(), index)?;
        }

        let is_all_tags = index.is_none_or(Index::has_tag) && selection == Selection::new([]);
        let keys = if !is_all_tags {
            Keys::Spans(selection.spans(table.shape(), index)?)
        } else if field(&table.fields, &table.key[0])?.ty == Type::String {
            Keys::AllTextTags(None)
        } else {
            Keys::AllTags(all_tags())
        };
        let prefix = match entry {
            Some(entry) => layout::index_prefix(&table.name, entry),
            None => layout::prefix(&table.name, ROWS),
        };
        let reverse = query.reverse;
        let mut resolved = Self { index: entry.cloned(), prefix, keys, selection, reverse };
        if let Some(cursor) = &query.after {
            resolved.resume(cursor)?;
        }
        Ok(resolved)
    }

    /// Returns a range for each span, in the order of their keys. Some may be empty. The range of
    /// [`Keys::AllTextTags`] includes the keys before its position.
    pub fn ranges(&self) -> Vec<KeyRange> {
        match &self.keys {
            Keys::Spans(spans) => spans.iter().map(|span| self.prefixed(&span.range)).collect(),
            Keys::AllTags(range) => vec![self.prefixed(range)],
            Keys::AllTextTags(_) => vec![self.prefixed(&all_tags())],
        }
    }

    /// Returns the smallest range with all selected keys.
    pub fn range(&self) -> KeyRange {
        hull(&self.ranges()).unwrap_or_else(|| self.prefixed(&Range::default()))
    }

    /// Advances past `count` entries by reading their keys. Returns false if no entries remain.
    pub async fn skip(
        &mut self,
        client: &Client,
        mut count: usize,
        options: ScanOptions,
    ) -> Result<bool, Error> {
        while count > 0 {
            let skipped = self.entries(client, options.keys_only(true).limit(count)).await?;
            let Some(cursor) = skipped.next else { return Ok(false) };
            self.resume(&cursor)?;
            count -= skipped.items.len();
        }
        Ok(true)
    }

    /// Returns the first entries. The options supply a positive limit, `keys_only`, and a state
    /// other than `ReadAt::Snapshot`.
    pub async fn entries(&self, client: &Client, options: ScanOptions) -> Result<Entries, Error> {
        let limit = options.limit.unwrap_or(usize::MAX).min(SCAN_ENTRIES_MAX);
        let options = options.reverse(self.reverse).limit(limit);
        let range = self.range();
        if range.is_empty() {
            return Ok(Entries::default());
        }
        let (items, more) = match &self.keys {
            Keys::Spans(spans) if self.selection.is_merged() => {
                return Box::pin(self.merged(client, spans, options)).await;
            }
            Keys::AllTextTags(after) => {
                let order = TagOrder { client, prefix: &self.prefix, options };
                Box::pin(order.page(after.as_deref(), self.reverse, Some(limit))).await?
            }
            Keys::Spans(_) | Keys::AllTags(_) => {
                let page = client.scan_page(range, options).await?;
                (page.items, page.next.is_some())
            }
        };
        let last = items.last().filter(|_| more);
        let next = last.map(|last| layout::cursor(&self.prefix, last.key.as_bytes()));
        Ok(Entries { items, next })
    }

    async fn merged(
        &self,
        client: &Client,
        spans: &[Span],
        options: ScanOptions,
    ) -> Result<Entries, Error> {
        let reader = match options.at.historical() {
            Some(_) => Reader::Snapshot(client.snapshot(&[self.range()], options.at).await?),
            None => Reader::Latest(client.clone()),
        };
        let mut merge = Merge::new(reader.clone(), spans, &self.prefix, options);
        let entries = merge.next_page(options.limit.unwrap_or(usize::MAX)).await?;
        let next = entries.last().filter(|_| merge.has_more()).map(|(number, last)| {
            let key = &last.key.as_bytes()[self.prefix.len()..];
            let mut cursor = vec![];
            self.selection.write_cursor(&spans[*number], &self.prefix, key, &mut cursor);
            cursor
        });

        // Free the view before the caller opens the next one.
        drop(merge);
        if let Reader::Snapshot(snapshot) = reader {
            snapshot.close().await;
        }
        Ok(Entries { items: entries.into_iter().map(|(_, item)| item).collect(), next })
    }

    /// Omits the keys up to a cursor.
    fn resume(&mut self, cursor: &[u8]) -> Result<(), Error> {
        let Self { selection, prefix, keys, reverse, .. } = self;
        match keys {
            Keys::Spans(spans) if spans.is_empty() => {}
            Keys::Spans(spans) => selection.resume(spans, prefix, cursor, *reverse)?,
            Keys::AllTags(range) => {
                layout::resume(range, selection.position(prefix, cursor)?, *reverse);
            }
            Keys::AllTextTags(after) => *after = Some(selection.position(prefix, cursor)?.into()),
        }
        Ok(())
    }

    fn prefixed(&self, keys: &Range<Vec<u8>>) -> KeyRange {
        let prefix = &self.prefix[..];
        KeyRange::from([prefix, &keys.start].concat()..[prefix, &keys.end].concat())
    }
}

/// Returns the keys that start with a tag, whose first byte is a letter or `{`.
fn all_tags() -> Range<Vec<u8>> {
    b"A".to_vec()..b"|".to_vec()
}
