//! [`Merge`]: reads the spans of a selection as one sequence.
//!
//! Guarantees that n entries from k spans cost about k + n reads: each span is read up to its first
//! entry, and further only when that entry has been taken. A row that is in several spans is
//! returned once. Out of scope: the order itself (`select.rs`).

use std::collections::BTreeSet;

use crate::layout;
use crate::select::Span;
use crate::store::{Item, Page};

/// The factor by which each page of a span is longer than the previous one.
const PAGE_GROWTH: usize = 4;

/// A position in several spans.
pub(crate) struct Merge {
    /// The length of the prefix of the rows or the index.
    prefix: usize,
    reverse: bool,
    sources: Vec<Source>,
    /// The place of the next entry of each source, and the number of that source.
    heads: BTreeSet<(Vec<u8>, Vec<u8>, usize)>,
    /// The sources whose next entry is not among the heads yet.
    behind: Vec<usize>,
}

struct Source {
    /// The keys after the page.
    rest: Span,
    page: Page,
    /// The number of entries that have been taken from the page.
    taken: usize,
}

impl Merge {
    pub(crate) fn new(spans: &[Span], prefix: &[u8], reverse: bool) -> Merge {
        let mut sources = Vec::with_capacity(spans.len());
        for span in spans {
            let mut page = Page::default();
            page.more = !span.range.is_empty();
            sources.push(Source { rest: span.clone(), page, taken: 0 });
        }
        let behind = (0..sources.len()).collect();
        Merge { prefix: prefix.len(), reverse, sources, heads: BTreeSet::new(), behind }
    }

    /// Returns the next entry and the number of its span. The caller will ask for at most `wanted`
    /// entries, including this one. `read` returns up to some number of the first keys of a span.
    pub(crate) fn next<E>(
        &mut self,
        wanted: usize,
        mut read: impl FnMut(&Span, usize) -> Result<Page, E>,
    ) -> Result<Option<(usize, Item<'_>)>, E> {
        for number in self.behind.drain(..) {
            let source = &mut self.sources[number];
            if source.taken == source.page.len() && source.page.more {
                let limit = (PAGE_GROWTH * source.page.len()).clamp(1, wanted);
                source.page = read(&source.rest, limit)?;
                source.taken = 0;
                if let Some(last) = source.page.resume_after() {
                    layout::resume(&mut source.rest.range, &last[self.prefix..], self.reverse);
                }
            }
            if let Some((key, _)) = source.page.get(source.taken) {
                let (rest, rank) = source.rest.place(&key[self.prefix..]);
                self.heads.insert((rest.into(), rank.into(), number));
            }
        }

        let Some((rest, rank, number)) = self.take_head() else { return Ok(None) };
        while let Some(other) = if self.reverse { self.heads.last() } else { self.heads.first() }
            && other.0 == rest
            && other.1 == rank
        {
            self.take_head();
        }
        let source = &self.sources[number];
        Ok(source.page.get(source.taken - 1).map(|item| (number, item)))
    }

    /// Returns true if further entries follow.
    pub(crate) fn has_more(&self) -> bool {
        let mut behind = self.behind.iter().map(|number| &self.sources[*number]);
        !self.heads.is_empty()
            || behind.any(|source| source.page.more || source.taken < source.page.len())
    }

    fn take_head(&mut self) -> Option<(Vec<u8>, Vec<u8>, usize)> {
        let head = if self.reverse { self.heads.pop_last() } else { self.heads.pop_first() }?;
        self.sources[head.2].taken += 1;
        self.behind.push(head.2);
        Some(head)
    }
}
