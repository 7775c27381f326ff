//! One shard of a watch: the page that is told, and the next one, which is fetched meanwhile.
//!
//! Promises that a page begins where the page before it ended. Leaves out the order among shards (`watch.rs`).

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use std::vec;

use aspen_core::change::ChangeSet;
use aspen_core::defect::{Defect, is_planted};
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::limits::{CHANGES_PAGE_BYTES, CHANGES_WAIT_MS_MAX};
use aspen_core::protocol::{
    ChangesFrom, ChangesPage, ChangesRequest, Consistency, Request, Response,
};
use futures::FutureExt;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::error::*;
use crate::scan::SCAN_BUFFER_BYTES;
use crate::watch::WatchOptions;

/// The age of the state that a replica may have: a replica that is cut off is left after this time.
const STALE_MS_MAX: u64 = 3_000;

/// The time for which a node may wait for changes, in attempts at other requests. A node that is gone is noticed sooner,
/// by its connection.
const WAIT_ATTEMPTS: u128 = 6;

/// One shard of a watch.
pub struct Source {
    request: ChangesRequest,
    /// The revision up to which all changes are told.
    told: Revision,
    page: vec::IntoIter<ChangeSet>,
    /// The revision up to which the page tells all.
    through: Revision,
}

/// A page under way, of the source with the number `at`.
pub struct Fetch {
    at: usize,
    page: JoinHandle<Result<ChangesPage, RequestError>>,
}

/// A page that has come, or the reason why none came.
pub struct Arrival {
    pub at: usize,
    pub page: Result<ChangesPage, RequestError>,
}

impl Future for Fetch {
    type Output = Arrival;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Arrival> {
        let at = self.at;
        // The task panics only with a bug, and is aborted only by a drop.
        let page = self.page.poll_unpin(context);
        page.map(|page| Arrival { at, page: page.unwrap_or_else(|_| ProtocolSnafu.fail()) })
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        self.page.abort();
    }
}

/// Returns the request for the changes of `range` on `shard`, one of `shards`.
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
    /// Makes the source of the changes of `range` on `shard`, one of `shards`.
    pub fn new(shard: ShardId, range: KeyRange, options: &WatchOptions, shards: usize) -> Source {
        let request = request(shard, range, options, shards);
        let (told, page, through) = (Revision::default(), vec![].into_iter(), Revision::default());
        Source { request, told, page, through }
    }

    /// Finds the place at which to begin, and the first changes after it.
    pub async fn begin(
        mut self,
        client: &Client,
        from: ChangesFrom,
    ) -> Result<Source, RequestError> {
        self.request.from = from;
        let page = client.read_changes(self.request.clone()).await?;
        self.told = page.after;
        self.take(page);
        let wait = u32::try_from(client.link().attempt_limit().as_millis() * WAIT_ATTEMPTS);
        self.request.wait_ms = wait.unwrap_or(u32::MAX).min(CHANGES_WAIT_MS_MAX);
        self.request.consistency = Consistency::Stale { max_age_ms: STALE_MS_MAX };
        Ok(self)
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.request.shard
    }

    /// Returns the revision up to which all changes are told.
    pub fn told(&self) -> Revision {
        if self.has_next() { self.told } else { self.through }
    }

    /// Returns true if a change set of the page is not told yet.
    pub fn has_next(&self) -> bool {
        self.page.len() > 0
    }

    /// Takes the next change set of the page.
    pub fn next(&mut self) -> Option<ChangeSet> {
        let next = self.page.next()?;
        if !is_planted(Defect::RepeatRevision) {
            self.told = next.revision;
        }
        Some(next)
    }

    /// Takes the page after the one that is told.
    pub fn take(&mut self, page: ChangesPage) {
        self.through = page.through;
        self.page = page.sets.into_iter();
    }

    /// Starts to fetch the page after the last one taken, after a pause.
    pub fn fetch(&self, client: &Client, at: usize, pause: Duration) -> Fetch {
        let from = ChangesFrom::After(self.through);
        let request = ChangesRequest { from, ..self.request.clone() };
        let client = client.clone();
        let page = tokio::spawn(async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            client.read_changes(request).await
        });
        Fetch { at, page }
    }
}

impl Client {
    /// Reads one page of the change log of a shard.
    pub(crate) async fn read_changes(
        &self,
        request: ChangesRequest,
    ) -> Result<ChangesPage, RequestError> {
        let (shard, consistency) = (request.shard, request.consistency);
        let wait = Duration::from_millis(request.wait_ms.into());
        let request = Request::Changes(request);
        let response = match consistency {
            Consistency::Linearizable => self.ask(shard, &request).await,
            Consistency::Stale { .. } => {
                self.link().ask_replica_at_length(shard, wait, &request).await
            }
        };
        match response {
            Ok(Response::Changes(page)) => Ok(page),
            Ok(_) => ProtocolSnafu.fail(),
            Err(error) => Err(error.about(shard)),
        }
    }
}
