//! [`Snapshot`]: any number of scans that see the same point in time.
//!
//! The scans share one view per shard, so that a lookup costs one request. Out of scope: merging
//! shards (`scan.rs`).

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::key::KeyRange;
use aspen_core::view::Record;
use futures::future::join_all;

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::get::only;
use crate::options::{ReadAt, ScanOptions};
use crate::scan::view::{OpenView, View};
use crate::scan::{Scan, ScanPage};

/// The interval between reads of an idle view. A node closes an unread view after twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Maximum number of views per shard for ranges that cannot share one. A tenant may hold four.
const SEPARATE_VIEWS_MAX: usize = 2;

/// The state of the cluster at one point in time. Clones share it, and it outlives a reshard.
///
/// It holds one of each shard's few views, so close or drop it when it is no longer needed.
#[derive(Clone)]
pub struct Snapshot(Arc<Views>);

struct Views {
    /// The client that opened the snapshot.
    client: Client,
    at: ReadAt,
    open: Vec<(KeyRange, OpenView)>,
}

impl Client {
    /// Opens a snapshot for reading `ranges`.
    ///
    /// With `ReadAt::Latest`, it includes every write that has been acknowledged. It is then a
    /// historical read of the present, which blocks nothing and survives node failures while the
    /// change log covers it. Without a change log, it is like `ReadAt::Snapshot`: it lasts up to
    /// ten minutes, and needs permission to read the keys between the ranges.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::Error> {
    /// use aspen_client::{KeyRange, ReadAt};
    /// let snapshot = client.snapshot(&[KeyRange::prefix("cart/")], ReadAt::Latest).await?;
    /// let total = snapshot.get("cart/total").await?;
    /// let items = snapshot.scan(KeyRange::prefix("cart/item/"))?.next_page().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for [`Self::scan`], and `InvalidArgument` for a stale read.
    pub async fn snapshot(&self, ranges: &[KeyRange], at: ReadAt) -> Result<Snapshot, Error> {
        let open = |client: Client| async move {
            match at {
                ReadAt::Stale(_) => Err(Error::invalid("a snapshot cannot be stale")),
                ReadAt::Latest => {
                    let shards = Vec::from_iter(client.router().all());
                    let now = ReadAt::Time(client.latest_time(&shards).await?);
                    match Views::open(&client, ranges, now).await {
                        Err(error) if error.kind() == ErrorKind::Compacted => {
                            Views::open(&client, ranges, ReadAt::Snapshot).await
                        }
                        views => views,
                    }
                }
                at => Views::open(&client, ranges, at).await,
            }
        };
        let views = self.rerouting(open).await?;
        Ok(Snapshot(Arc::new(Views { client: self.clone(), ..views })))
    }
}

impl Snapshot {
    /// Returns the point in time, at which other reads see the same state. It is `ReadAt::Snapshot`
    /// if the state has no history.
    pub fn at(&self) -> ReadAt {
        self.0.at
    }

    /// Begins a scan, which can be read until the snapshot is closed.
    ///
    /// # Errors
    /// `InvalidArgument` if the snapshot has no history, and was not opened for this range.
    pub fn scan(&self, range: impl Into<KeyRange>) -> Result<Scan, Error> {
        self.scan_with(range.into(), ScanOptions::default())
    }

    /// Like [`Self::scan`], with any options except `at`.
    pub(crate) fn scan_with(&self, range: KeyRange, options: ScanOptions) -> Result<Scan, Error> {
        let reads_ahead = self.has_view(&range);
        self.start(range, options, reads_ahead)
    }

    /// Like [`Client::scan_page`]. The options must have a limit.
    pub(crate) async fn scan_page(
        &self,
        range: KeyRange,
        options: ScanOptions,
    ) -> Result<ScanPage, Error> {
        self.start(range, options, false)?.into_page().await
    }

    fn start(
        &self,
        range: KeyRange,
        options: ScanOptions,
        reads_ahead: bool,
    ) -> Result<Scan, Error> {
        let Views { client: origin, at, .. } = &*self.0;
        let shared = self.view(&range).map(OpenView::view);
        let view = match (shared, at.historical()) {
            (Some(view), _) => Some(view),
            (None, Some(at)) => Some(View::transient(&origin.pinned(), &range, at)),
            (None, None) if range.is_empty() => None,
            (None, None) => {
                return Err(Error::invalid("the snapshot was not opened for this range"));
            }
        };

        let client = view.as_ref().map_or(origin, |view| view.client()).pinned();
        let shards = if range.is_empty() { vec![] } else { client.shards_of(&range) };
        let options = options.at(*at);
        Ok(Scan::start(&client, &shards, view, range, options, reads_ahead).with_origin(origin))
    }

    /// Keeps the views from expiring while they are not read. Never completes. Otherwise, a node
    /// closes an idle view, which can be opened again only while the change log covers it.
    pub async fn keep_alive(&self) -> Infallible {
        loop {
            tokio::time::sleep(KEEP_ALIVE).await;
            let touches = Vec::from_iter(self.0.open.iter().map(|(_, open)| open.view().touch()));
            join_all(touches).await;
        }
    }

    /// Returns a key's record, or `None` if it does not exist.
    ///
    /// # Errors
    /// As for [`Self::scan`] and [`Scan::next_page`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Record>, Error> {
        let item = self.scan(only(&to_key(key)?))?.next_page().await?.and_then(|mut it| it.pop());
        Ok(item.map(|it| it.record))
    }

    /// Returns false if each read of `range` opens a view of its own.
    pub(crate) fn has_view(&self, range: &KeyRange) -> bool {
        self.view(range).is_some()
    }

    fn view(&self, range: &KeyRange) -> Option<&OpenView> {
        let covers = |it: &KeyRange| it.start <= range.start && range.limit() <= it.limit();
        self.0.open.iter().find(|(it, _)| covers(it)).map(|(_, view)| view)
    }

    /// Closes the snapshot unless it has clones, and waits until the nodes are notified.
    pub async fn close(self) {
        let open = Arc::into_inner(self.0).map(|views| views.open).unwrap_or_default();
        join_all(open.into_iter().map(|(_, view)| view.close())).await;
    }
}

impl Views {
    /// Opens one view that spans the ranges, or else views of the first ranges.
    async fn open(client: &Client, ranges: &[KeyRange], at: ReadAt) -> Result<Views, Error> {
        let open_one = async |range: KeyRange| -> Result<_, Error> {
            let shards = if range.is_empty() { vec![] } else { client.shards_of(&range) };
            let view = OpenView::open_at(client, &range, &shards, at).await?;
            Ok(view.map(|view| (range, view)))
        };
        let is_denied = |error: &Error| error.kind() == ErrorKind::PermissionDenied;
        let mut open = vec![];
        if let Some(span) = ranges.iter().cloned().reduce(span) {
            match open_one(span).await {
                Err(error) if is_denied(&error) && at.historical().is_some() => {
                    for range in ranges.iter().take(SEPARATE_VIEWS_MAX) {
                        match open_one(range.clone()).await {
                            // A scan of a part of the range may still be permitted.
                            Err(error) if is_denied(&error) => {}
                            view => open.extend(view?),
                        }
                    }
                }
                view => open.extend(view?),
            }
        }
        Ok(Views { client: client.clone(), at, open })
    }
}

/// Returns the smallest range that contains both.
fn span(one: KeyRange, other: KeyRange) -> KeyRange {
    let end = one.end.zip(other.end).map(|(one, other)| one.max(other));
    KeyRange { start: one.start.min(other.start), end }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("at", &self.0.at).finish_non_exhaustive()
    }
}
