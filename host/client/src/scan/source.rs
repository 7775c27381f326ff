//! One shard of a scan: the current page and the prefetched next page.
//!
//! Guarantees that each entry is returned once, in order, with at most two pages in memory. Out of
//! scope: merging shards (`scan.rs`).

use std::vec;

use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::limits::{SCAN_ENTRIES_MAX, SCAN_PAGE_BYTES};
use aspen_core::protocol::{Item, Page, ScanRequest};
use snafu::{OptionExt, ensure};
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::error::*;
use crate::scan::options::{SCAN_BUFFER_BYTES, ScanOptions};
use crate::scan::view::Holder;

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
    /// The node that holds the view of a consistent scan.
    holder: Option<Holder>,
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
struct Fetch(JoinHandle<Result<(Page, Option<Holder>), RequestError>>);

impl Drop for Fetch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl PageSize {
    /// Returns the page size for this shard count. A single-page scan without prefetching requests
    /// a roughly equal share from each shard.
    pub fn new(shards: usize, wanted: usize, reads_ahead: bool) -> PageSize {
        let shards = shards.max(1);
        let bytes = SCAN_PAGE_BYTES.min(SCAN_BUFFER_BYTES / (2 * shards));
        let share = match reads_ahead || shards == 1 {
            true => wanted,
            false => (2 * wanted / shards).max(16),
        };
        PageSize { entries: share.min(SCAN_ENTRIES_MAX), bytes, reads_ahead }
    }
}

impl Source {
    /// Creates a source for `range` on `shard`.
    pub fn new(
        shard: ShardId,
        holder: Option<Holder>,
        range: KeyRange,
        options: ScanOptions,
        size: PageSize,
    ) -> Source {
        Source {
            shard,
            holder,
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
    pub fn is_through(&self) -> bool {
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
    pub async fn arrives(&mut self, client: &Client, wanted: usize) -> Result<bool, RequestError> {
        if self.ready.len() > 0 {
            return Ok(true);
        }
        let Some(rest) = self.rest.clone() else { return Ok(false) };
        self.fetch(client, wanted);
        let fetch = self.fetch.as_mut().context(ProtocolSnafu)?;
        // The task panics only with a bug, and is aborted only by a drop.
        let page = (&mut fetch.0).await.ok().context(ProtocolSnafu);
        self.fetch = None;
        let (Page { revision, items, more }, holder) = page??;
        self.holder = holder;
        ensure!(!more || !items.is_empty(), ProtocolSnafu);
        let last = items.last().filter(|_| more);
        self.rest = last.map(|last| rest.beyond(&last.key, self.options.reverse));
        self.revision = Some(revision);
        self.ready = items.into_iter();
        if self.size.reads_ahead && self.ready.len() < wanted {
            self.fetch(client, wanted - self.ready.len());
        }
        Ok(self.ready.len() > 0)
    }

    /// Starts fetching the next page, if there is one and no fetch is in flight.
    fn fetch(&mut self, client: &Client, wanted: usize) {
        let Some(range) = self.rest.clone().filter(|_| self.fetch.is_none()) else { return };
        let ScanOptions { reverse, keys_only, consistency, at, .. } = self.options;
        let scan = ScanRequest {
            shard: self.shard,
            range,
            reverse,
            keys_only,
            limit: u32::try_from(self.size.entries.min(wanted)).unwrap_or(u32::MAX),
            bytes: u32::try_from(self.size.bytes).unwrap_or(u32::MAX),
            reads: vec![],
            consistency,
            view: None,
        };
        let (client, holder) = (client.clone(), self.holder);
        self.fetch = Some(Fetch(tokio::spawn(async move {
            let Some(holder) = holder else {
                let page = client.read_page(scan).await?.ok().context(ProtocolSnafu)?;
                return Ok((page, None));
            };
            match (holder.page(&client, scan.clone()).await, at) {
                // Another node can serve the same historical view.
                (Err(RequestError::ViewLost { shard }), Some(at)) => {
                    let holder = Holder::of_history(&client, shard, &scan.range, at).await?;
                    Ok((holder.page(&client, scan).await?, Some(holder)))
                }
                (page, _) => Ok((page?, Some(holder))),
            }
        })));
    }
}
