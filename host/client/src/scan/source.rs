//! One shard of a scan: the current page and the prefetched next page.
//!
//! Guarantees that each entry is returned once, in order, with at most two pages in memory. Out of
//! scope: merging shards (`scan.rs`).

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::vec;

use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::limits::{SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES};
use aspen_core::view::{Item, Page};
use aspen_protocol::ScanRequest;
use futures::FutureExt;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::error::Error;
use crate::options::{SCAN_BUFFER_BYTES, ScanOptions};
use crate::scan::view::View;

/// The page size for one shard, and whether to prefetch.
#[derive(Clone, Copy)]
pub struct PageSize {
    entries: usize,
    bytes: usize,
    /// Prefetch the next page while the current one is being read.
    reads_ahead: bool,
}

/// One shard of a scan.
pub struct Source {
    shard: ShardId,
    /// The view of a consistent scan.
    view: Option<Arc<View>>,
    options: ScanOptions,
    size: PageSize,
    /// The part of the range still to be fetched, if any.
    rest: Option<KeyRange>,
    ready: vec::IntoIter<Item>,
    has_head: bool,
    fetch: Option<Fetch>,
    revision: Option<Revision>,
}

/// An in-flight page request.
struct Fetch(JoinHandle<Result<Page, Error>>);

impl Drop for Fetch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl PageSize {
    /// Returns the page size for this shard count. A single-page scan without prefetching requests
    /// a roughly equal share of the entries from each shard.
    pub fn new(shards: usize, wanted: usize, reads_ahead: bool) -> PageSize {
        let shards = shards.max(1);
        let bytes = SCAN_PAGE_BYTES.min(SCAN_BUFFER_BYTES / (2 * shards));
        let share = if reads_ahead || shards == 1 {
            wanted
        } else {
            (wanted.saturating_mul(2) / shards).max(16)
        };
        PageSize { entries: share.min(SCAN_ENTRIES_MAX), bytes, reads_ahead }
    }
}

impl Source {
    /// Creates a source for `range` on `shard`.
    pub fn new(
        shard: ShardId,
        view: Option<Arc<View>>,
        range: KeyRange,
        options: ScanOptions,
        size: PageSize,
    ) -> Source {
        Source {
            shard,
            view,
            options,
            size,
            rest: Some(range),
            ready: vec![].into_iter(),
            has_head: false,
            fetch: None,
            revision: None,
        }
    }

    /// Returns true if the last entry taken has not been returned to the caller yet.
    pub fn has_head(&self) -> bool {
        self.has_head
    }

    /// Returns true if no entries remain in the buffer or on the shard.
    pub fn is_exhausted(&self) -> bool {
        self.rest.is_none() && self.ready.len() == 0
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Returns the revision of the latest page.
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }

    /// Takes the next buffered entry, if any.
    pub fn next(&mut self) -> Option<Item> {
        let next = self.ready.next();
        self.has_head = next.is_some();
        next
    }

    /// Starts fetching up to `wanted` entries if the buffer is empty.
    pub fn fetch_if_due(&mut self, client: &Client, wanted: usize) {
        if !self.has_head && self.ready.len() == 0 {
            self.fetch(client, wanted);
        }
    }

    /// Waits for an entry; returns false if none remain.
    pub fn poll_entry(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        wanted: usize,
    ) -> Poll<Result<bool, Error>> {
        if self.ready.len() > 0 {
            return Poll::Ready(Ok(true));
        }
        let Some(rest) = self.rest.clone() else { return Poll::Ready(Ok(false)) };
        self.fetch(client, wanted);
        let fetch = self.fetch.as_mut().ok_or_else(Error::protocol)?;
        // The task panics only if there is a bug, and is aborted only when its handle is dropped.
        let page = ready!(fetch.0.poll_unpin(context)).map_err(|_| Error::protocol());
        self.fetch = None;
        let Page { revision, items, more, .. } = page??;
        if more && items.is_empty() {
            return Poll::Ready(Err(Error::protocol()));
        }
        let last = items.last().filter(|_| more);
        self.rest = last.map(|last| rest.beyond(&last.key, self.options.reverse));
        self.revision = Some(revision);
        self.ready = items.into_iter();
        if self.size.reads_ahead && self.ready.len() < wanted {
            self.fetch(client, wanted - self.ready.len());
        }
        Poll::Ready(Ok(self.ready.len() > 0))
    }

    /// Starts fetching the next page, if there is one and no fetch is in flight.
    fn fetch(&mut self, client: &Client, wanted: usize) {
        let Some(range) = self.rest.clone().filter(|_| self.fetch.is_none() && wanted > 0) else {
            return;
        };
        let ScanOptions { reverse, keys_only, at, fields, .. } = self.options;
        let scan = ScanRequest {
            shard: self.shard,
            range,
            reverse,
            keys_only,
            fields,
            limit: u32::try_from(self.size.entries.min(wanted)).unwrap_or(u32::MAX),
            bytes: u32::try_from(self.size.bytes).unwrap_or(u32::MAX),
            reads: vec![],
            consistency: at.consistency(),
            view: None,
        };
        let client = client.clone();
        let view = self.view.clone();
        self.fetch = Some(Fetch(tokio::spawn(async move {
            match view {
                Some(view) => view.page(scan).await,
                None => client.read_page(scan).await?.map_err(|_| Error::protocol()),
            }
        })));
    }
}
