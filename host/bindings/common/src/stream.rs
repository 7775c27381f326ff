//! [`Stream`]: a scan, watch, consumer or live query that an application can close at any time.
//!
//! Guarantees that closing the stream or its client interrupts a pending wait, and that a closed
//! stream releases its requests and its view without waiting for a garbage collector.

use std::sync::Arc;

use aspen_client::tables::{RowChange, RowWatch};
use aspen_client::{
    ChangeSet, Client, Consumer, ConsumerOptions, Error, ErrorKind, Item, KeyRange, Scan,
    ScanOptions, ScanPage, Subscription, Versions, Watch, WatchFrom, WatchOptions,
};
use tokio_real::runtime::Handle;
use tokio_real::select;
use tokio_real::sync::{Mutex, watch};

use crate::arguments::{invalid, milliseconds, watch_from};
use crate::calls::{CallResult, Invocation};
use crate::connection::Connection;
use crate::transaction::Builder;

/// A source of pages or change sets.
pub struct Stream<T> {
    /// `None` once the stream is closed.
    pub(crate) source: Arc<Mutex<Option<T>>>,
    is_closed: watch::Sender<bool>,
    /// Keeps an embedded store open if the application holds the stream but not the client.
    connection: Arc<Connection>,
    runtime: Handle,
}

impl<T: Send + 'static> Stream<T> {
    pub(crate) fn new(connection: Arc<Connection>, source: T) -> Stream<T> {
        let source = Arc::new(Mutex::new(Some(source)));
        Stream {
            source,
            is_closed: watch::Sender::default(),
            connection,
            runtime: Handle::current(),
        }
    }

    /// Closes the stream. Does not block, so a finalizer may call it. Idempotent.
    pub fn close(&self) {
        if !self.is_closed.send_replace(true) {
            // Drop the source in a separate task, because a pending read holds the lock until it
            // notices that the stream is closed.
            let source = self.source.clone();
            self.runtime.spawn(async move { *source.lock().await = None });
        }
    }

    /// Runs `step` until it completes or until the stream or the client is closed. Returns `None`
    /// if the stream is closed.
    pub(crate) async fn until_closed<R>(
        &self,
        step: impl Future<Output = Result<Option<R>, Error>>,
    ) -> Result<Option<R>, Error> {
        let mut is_closed = self.is_closed.subscribe();
        select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => Ok(None),
            () = self.connection.closed() => {
                Err(Error::new(ErrorKind::Closed, "the client is closed"))
            }
            result = step => result,
        }
    }
}

/// The arguments of a scan.
pub struct ScanRequest {
    pub range: KeyRange,
    /// A continuation token, which overrides the range and the direction.
    pub token: Option<String>,
    pub options: ScanOptions,
}

impl ScanRequest {
    /// Reads a single page.
    pub async fn page(self, client: &Client) -> Result<ScanPage, Error> {
        match self.token {
            Some(token) => client.resume_scan_page(&token.parse()?, self.options).await,
            None => client.scan_page(self.range, self.options).await,
        }
    }

    /// Starts the scan.
    pub async fn stream(self, connection: Arc<Connection>) -> Result<Stream<Scan>, Error> {
        let client = connection.client();
        let scan = match self.token {
            Some(token) => client.resume_scan(&token.parse()?, self.options).await?,
            None => client.scan(self.range, self.options).await?,
        };
        Ok(Stream::new(connection, scan))
    }
}

impl Stream<Scan> {
    /// Returns the next items; `None` at the end, or if the scan is closed.
    pub async fn next_page(&self) -> Result<Option<Vec<Item>>, Error> {
        self.until_closed(async {
            let mut source = self.source.lock().await;
            let Some(scan) = source.as_mut() else { return Ok(None) };
            scan.next_page().await
        })
        .await
    }
}

impl Stream<Versions> {
    /// Opens a key's history. Must be called within the runtime.
    pub fn versions(connection: Arc<Connection>, key: &[u8]) -> Result<Self, Error> {
        let versions = connection.client().versions(key)?;
        Ok(Stream::new(connection, versions))
    }

    /// Returns the next changes; `None` at the end, or if the stream is closed.
    pub async fn next_page(&self) -> Result<Option<Vec<ChangeSet>>, Error> {
        self.until_closed(async {
            let mut source = self.source.lock().await;
            let Some(versions) = source.as_mut() else { return Ok(None) };
            versions.next_page().await
        })
        .await
    }
}

/// A watch or a consumer.
///
/// An application can cancel a wait after Rust has already returned the result. Each request
/// therefore includes the number of change sets received so far, and the last change set is kept
/// for redelivery.
pub struct Feed {
    source: FeedSource,
    /// The number of change sets read from the source.
    sent: u64,
    last: Option<Delivery>,
}

pub(crate) enum FeedSource {
    Rows(Box<RowWatch>),
    Watch(Box<Watch>),
    Consumer(Box<Consumer>),
}

/// An item of a [`Feed`].
pub enum Event {
    Keys(ChangeSet),
    Row(RowChange),
}

/// An event and, for a watch, the token for resuming the watch after that event.
type Delivery = (Arc<Event>, Option<String>);

impl Stream<Feed> {
    pub(crate) fn feed(connection: Arc<Connection>, source: FeedSource) -> Self {
        Stream::new(connection, Feed { source, sent: 0, last: None })
    }

    /// Returns the token at which a watch starts, or `None` for a consumer. Call this before the
    /// first [`Self::recv`].
    pub fn start_token(&self) -> Option<String> {
        match &self.source.try_lock().ok()?.as_ref()?.source {
            FeedSource::Watch(watch) => Some(watch.token().to_string()),
            FeedSource::Rows(watch) => Some(watch.token().to_string()),
            FeedSource::Consumer(_) => None,
        }
    }

    /// Starts a watch.
    ///
    /// # Errors
    ///
    /// A resume token includes a key range, so `range` must either equal that range or be
    /// unbounded.
    pub async fn watch(
        connection: Arc<Connection>,
        range: KeyRange,
        start: Option<String>,
        before: bool,
    ) -> Result<Self, Error> {
        let from = watch_from(start.as_deref())?;
        let ensure_matches = matches!(from, WatchFrom::Token(_)) && range != KeyRange::all();
        let options = WatchOptions::default().from(from).before(before);
        let watch = connection.client().watch(range.clone(), options).await?;
        if ensure_matches && *watch.range() != range {
            return Err(invalid("the token belongs to a watch on a different range"));
        }
        Ok(Self::feed(connection, FeedSource::Watch(Box::new(watch))))
    }

    /// Returns a snapshot of a range, and a watch for all later changes.
    pub async fn scan_and_watch(
        connection: Arc<Connection>,
        range: KeyRange,
    ) -> Result<(Vec<Item>, Self), Error> {
        let (items, watch) = connection.client().scan_and_watch(range).await?;
        Ok((items, Self::feed(connection, FeedSource::Watch(Box::new(watch)))))
    }

    /// Creates a worker for a consumer. Must be called within the runtime.
    pub fn consumer(
        connection: Arc<Connection>,
        name: &str,
        range: KeyRange,
        start: Option<&str>,
        before: bool,
        takeover_ms: Option<f64>,
    ) -> Result<Self, Error> {
        let mut options = ConsumerOptions::default().from(watch_from(start)?).before(before);
        options.takeover_timeout =
            takeover_ms.map_or(Ok(options.takeover_timeout), milliseconds)?;
        let consumer = connection.client().consumer(name, range, options)?;
        Ok(Self::feed(connection, FeedSource::Consumer(Box::new(consumer))))
    }

    /// Returns the next change set. `received` is the number of change sets that the caller has
    /// received so far. Returns `None` if the stream is closed.
    pub async fn recv(&self, received: u64) -> Result<Option<Delivery>, Error> {
        self.until_closed(async {
            let mut source = self.source.lock().await;
            let Some(feed) = source.as_mut() else { return Ok(None) };
            if feed.sent == received {
                let (event, token) = match &mut feed.source {
                    FeedSource::Rows(watch) => {
                        (Event::Row(watch.recv().await?), Some(watch.token()))
                    }
                    FeedSource::Watch(watch) => {
                        (Event::Keys(watch.recv().await?), Some(watch.token()))
                    }
                    FeedSource::Consumer(consumer) => (Event::Keys(consumer.recv().await?), None),
                };
                feed.last = Some((Arc::new(event), token.map(|token| token.to_string())));
                feed.sent += 1;
            }
            Ok(feed.last.clone())
        })
        .await
    }

    /// Commits a consumer's effects, acknowledges its change sets, and returns the revision.
    /// Closing the stream does not interrupt a commit, because the commit's outcome would be lost.
    pub async fn commit(&self, effects: Option<&Builder>, received: u64) -> Result<u64, Error> {
        let mut source = self.source.lock().await;
        let Some(Feed { source: FeedSource::Consumer(consumer), sent, .. }) = source.as_mut()
        else {
            return Err(Error::new(ErrorKind::Closed, "the consumer is closed"));
        };
        if *sent != received {
            let message = "another change set is pending; receive it before committing";
            return Err(Error::new(ErrorKind::FailedPrecondition, message));
        }
        let effects = match effects {
            Some(effects) => effects.take()?,
            None => self.connection.client().transaction(),
        };
        Ok(consumer.commit(effects).await?.revision.get())
    }

    /// Closes the stream and releases a consumer's lease, so that another worker can take over.
    pub async fn release(&self) {
        self.is_closed.send_replace(true);
        let feed = self.source.lock().await.take();
        if let Some(Feed { source: FeedSource::Consumer(consumer), .. }) = feed {
            consumer.close().await;
        }
    }
}

/// A subscription. Like a [`Feed`], it keeps its last item for redelivery.
pub struct LiveQuery {
    subscription: Subscription,
    sent: u64,
    last: Option<Result<CallResult, Error>>,
}

impl Stream<LiveQuery> {
    /// Starts a live query. Must be called within the runtime.
    pub fn subscribe(
        connection: Arc<Connection>,
        call: &mut Invocation,
        cross_shard: bool,
    ) -> Self {
        let subscription = call.routed(cross_shard).subscribe(&connection.client());
        Stream::new(connection, LiveQuery { subscription, sent: 0, last: None })
    }

    /// Returns the result or error after the first `received`, or `None` if the stream is closed.
    pub async fn next_result(&self, received: u64) -> Result<Option<CallResult>, Error> {
        self.until_closed(async {
            let mut source = self.source.lock().await;
            let Some(live) = source.as_mut() else { return Ok(None) };
            if live.sent == received {
                let result = live.subscription.recv().await.map(|reply| reply.value);
                (live.sent, live.last) = (received + 1, Some(CallResult::new(result, None)));
            }
            live.last.clone().transpose()
        })
        .await
    }
}
