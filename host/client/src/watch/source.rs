//! One shard of a watch: the current page and the prefetched next page.
//!
//! Guarantees that pages are contiguous. Out of scope: ordering between shards (`watch.rs`).

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use std::vec;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::ChangeSet;
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::limits::{CHANGES_PAGE_BYTES, CHANGES_WAIT_MS_MAX};
use aspen_core::placement::ShardLayout;
use aspen_protocol::{ChangesFrom, ChangesPage, ChangesRequest, Consistency};
use futures::FutureExt;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::error::Error;
use crate::options::SCAN_BUFFER_BYTES;
use crate::watch::WatchOptions;

/// Maximum staleness of the replica that serves a watch, in milliseconds. After this time, the
/// watch stops using a partitioned replica.
const STALE_MS_MAX: u64 = 3_000;

/// The long-poll duration, as a multiple of the attempt timeout. A dead node is detected sooner,
/// when its connection is lost.
const WAIT_ATTEMPTS: u128 = 6;

/// One shard of a watch.
pub struct Source {
    request: ChangesRequest,
    /// The revision through which all changes have been delivered.
    reported: Revision,
    page: vec::IntoIter<ChangeSet>,
    /// The last revision that the page covers.
    through: Revision,
    /// The layout that follows the page, if it is the last one of its own.
    next_layout: Option<ShardLayout>,
}

/// An in-flight page request for the source at index `at`.
pub struct Fetch {
    at: usize,
    page: JoinHandle<Result<ChangesPage, Error>>,
}

/// The result of a page request.
pub struct Arrival {
    pub at: usize,
    pub page: Result<ChangesPage, Error>,
}

impl Future for Fetch {
    type Output = Arrival;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Arrival> {
        let at = self.at;
        // The task panics only if there is a bug, and is aborted only when its handle is dropped.
        let page = self.page.poll_unpin(context);
        page.map(|page| Arrival { at, page: page.unwrap_or_else(|_| Err(Error::protocol())) })
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.page.abort();
    }
}

/// Returns the request for the changes of `range` on `shard`. `shards` is the number of shards in
/// the watch, which determines the page size.
pub fn request(
    shard: ShardId,
    range: KeyRange,
    options: &WatchOptions,
    shards: usize,
) -> ChangesRequest {
    let WatchOptions { before, keys_only, .. } = *options;
    let bytes = CHANGES_PAGE_BYTES.min(SCAN_BUFFER_BYTES / (2 * shards));
    ChangesRequest {
        shard,
        from: ChangesFrom::Now,
        range,
        keys_only,
        before,
        bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
        wait_ms: 0,
        consistency: Consistency::Linearizable,
    }
}

impl Source {
    /// Creates a source for `range` on `shard`. `shards` is the number of shards in the watch.
    pub fn new(shard: ShardId, range: KeyRange, options: &WatchOptions, shards: usize) -> Source {
        let request = request(shard, range, options, shards);
        let reported = Revision::default();
        let page = vec![].into_iter();
        let through = Revision::default();
        Source { request, reported, page, through, next_layout: None }
    }

    /// Resolves the start position and fetches the first changes.
    pub async fn begin(mut self, client: &Client, from: ChangesFrom) -> Result<Source, Error> {
        self.request.from = from;
        let page = client.read_changes(self.request.clone()).await?;
        self.reported = page.after;
        self.take(page);
        Ok(self.polling(client))
    }

    /// Starts after the first revision of a layout.
    pub fn after(self, client: &Client, revision: Revision) -> Source {
        Source { reported: revision, through: revision, ..self }.polling(client)
    }

    /// Makes the further requests long polls.
    fn polling(mut self, client: &Client) -> Source {
        let wait = u32::try_from(client.link().attempt_timeout().as_millis() * WAIT_ATTEMPTS);
        self.request.wait_ms = wait.unwrap_or(u32::MAX).min(CHANGES_WAIT_MS_MAX);
        self.request.consistency = Consistency::Stale { max_age_ms: STALE_MS_MAX };
        self
    }

    /// Returns the revision after which the first page starts, until a change is delivered.
    pub fn start(&self) -> Revision {
        self.reported
    }

    /// Returns the next layout, once all changes under this one have been delivered.
    pub fn next_layout(&self) -> Option<ShardLayout> {
        self.next_layout.filter(|_| !self.has_next())
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.request.shard
    }

    /// Returns the revision through which all changes have been delivered.
    pub fn reported(&self) -> Revision {
        if self.has_next() { self.reported } else { self.through }
    }

    /// Returns true if the page has undelivered change sets.
    pub fn has_next(&self) -> bool {
        self.page.len() > 0
    }

    /// Takes the next change set of the page.
    pub fn next(&mut self) -> Option<ChangeSet> {
        let next = self.page.next()?;
        if !is_injected(Bug::RepeatRevision) {
            self.reported = next.revision;
        }
        Some(next)
    }

    /// Advances to the next page.
    pub fn take(&mut self, page: ChangesPage) {
        (self.through, self.next_layout) = (page.through, page.next_layout);
        self.page = page.sets.into_iter();
    }

    /// Starts fetching the next page after a delay, unless the layout has ended.
    pub fn fetch(&self, client: &Client, at: usize, pause: Duration) -> Option<Fetch> {
        if self.next_layout.is_some() {
            return None;
        }
        let from = ChangesFrom::After(self.through);
        let request = ChangesRequest { from, ..self.request.clone() };
        let client = client.clone();
        let page = tokio::spawn(async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            client.read_changes(request).await
        });
        Some(Fetch { at, page })
    }
}

impl Client {
    /// Reads one page of the change log of a shard.
    pub(crate) async fn read_changes(&self, request: ChangesRequest) -> Result<ChangesPage, Error> {
        let shard = request.shard;
        let consistency = request.consistency;
        let wait = Duration::from_millis(request.wait_ms.into());

        let response = match consistency {
            Consistency::Linearizable => self.send(shard, request).await,
            Consistency::Stale { .. } => self.send_to_replica(shard, Some(wait), request).await,
        };
        response.map_err(|error| error.about(shard))
    }
}
