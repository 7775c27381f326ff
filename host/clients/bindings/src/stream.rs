//! [`Stream`]: a scan or a watch that an application can close at any time.
//!
//! Guarantees that closing the stream or its client ends a pending wait, and that a closed stream
//! releases its requests and its view without waiting for a garbage collector.

use std::sync::Arc;

use aspen_client::{
    ChangeSet, Item, KeyRange, RequestError, Scan, ScanOptions, Watch, WatchFrom, WatchOptions,
};
use tokio_real::runtime::Handle;
use tokio_real::select;
use tokio_real::sync::{Mutex, watch};

use crate::connection::Connection;
use crate::failure::Failure;

/// A scan or a watch.
pub struct Stream<T> {
    /// `None` once the stream is closed.
    source: Arc<Mutex<Option<T>>>,
    is_closed: watch::Sender<bool>,
    /// Keeps an embedded store open if the application holds the stream but not the client.
    connection: Arc<Connection>,
    runtime: Handle,
}

impl<T: Send + 'static> Stream<T> {
    fn new(connection: Arc<Connection>, source: T) -> Stream<T> {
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
            // A pending wait holds the lock until it sees the flag.
            let source = self.source.clone();
            self.runtime.spawn(async move { *source.lock().await = None });
        }
    }

    /// Runs `step` until it completes, the stream is closed (`None`) or the client is closed.
    async fn until_closed<R>(
        &self,
        step: impl Future<Output = Result<Option<R>, RequestError>>,
    ) -> Result<Option<R>, Failure> {
        let mut is_closed = self.is_closed.subscribe();
        select! {
            biased;
            _ = is_closed.wait_for(|is_closed| *is_closed) => Ok(None),
            () = self.connection.closed() => Err(RequestError::Closed.into()),
            result = step => Ok(result?),
        }
    }
}

impl Stream<Scan> {
    /// Starts a scan of the keys that begin with `prefix`.
    pub async fn scan(
        connection: Arc<Connection>,
        prefix: Vec<u8>,
        options: ScanOptions,
    ) -> Result<Stream<Scan>, Failure> {
        let scan = connection.client().scan_stream(KeyRange::prefix(prefix), options).await?;
        Ok(Stream::new(connection, scan))
    }

    /// Returns the next items; `None` at the end, or if the scan is closed.
    pub async fn next_page(&self) -> Result<Option<Vec<Item>>, Failure> {
        self.until_closed(async {
            let mut source = self.source.lock().await;
            let Some(scan) = source.as_mut() else { return Ok(None) };
            scan.next_page().await
        })
        .await
    }
}

impl Stream<Watch> {
    /// Starts a watch of the keys that begin with `prefix`.
    ///
    /// # Errors
    ///
    /// A token carries its own range, so `prefix` must be empty or the prefix of the token.
    pub async fn watch(
        connection: Arc<Connection>,
        prefix: Vec<u8>,
        from: WatchFrom,
        before: bool,
    ) -> Result<Stream<Watch>, Failure> {
        let must_match = matches!(from, WatchFrom::Token(_)) && !prefix.is_empty();
        let range = KeyRange::prefix(prefix);
        let options = WatchOptions { from, before, ..WatchOptions::default() };
        let watch = connection.client().watch(range.clone(), options).await?;
        if must_match && *watch.range() != range {
            return Err(Failure::invalid("the token belongs to a watch of another prefix"));
        }
        Ok(Stream::new(connection, watch))
    }

    /// Returns the next change set with the token that resumes after it; `None` if the watch is
    /// closed. Cancel safe: a dropped wait loses no change.
    pub async fn next_set(&self) -> Result<Option<(ChangeSet, String)>, Failure> {
        self.until_closed(async {
            let mut source = self.source.lock().await;
            let Some(watch) = source.as_mut() else { return Ok(None) };
            let set = watch.next().await?;
            Ok(Some((set, watch.token().to_string())))
        })
        .await
    }

    /// Returns true if the watch was closed.
    pub fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }
}
