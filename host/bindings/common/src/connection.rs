//! [`Connection`]: a client of a cluster, or of a store in this process.

use std::path::Path;
use std::sync::Arc;

use aspen_client::{Client, Error, Options, Ticket};
use tokio_real::runtime::Handle;
use tokio_real::spawn;
use tokio_real::sync::{Mutex, watch};

use crate::arguments::{invalid, milliseconds};
use crate::embedded::Embedded;

/// A client and, optionally, an embedded store that is closed along with the client.
pub struct Connection {
    client: Client,
    /// This lock is held while the store shuts down, so that every caller of `close` waits for
    /// shutdown to finish.
    store: Arc<Mutex<Option<Embedded>>>,
    is_closed: watch::Sender<bool>,
    /// The runtime used to shut down the store if it is dropped without being closed.
    runtime: Handle,
    /// The connection that this one was derived from, which owns the store.
    parent: Option<Arc<Connection>>,
}

impl Connection {
    fn new(client: Client, store: Option<Embedded>) -> Connection {
        let store = Arc::new(Mutex::new(store));
        let is_closed = watch::Sender::default();
        Connection { client, store, is_closed, runtime: Handle::current(), parent: None }
    }

    /// Connects with a ticket string. The timeout covers an operation and all its retries.
    pub async fn connect(ticket: &str, timeout_ms: Option<f64>) -> Result<Connection, Error> {
        let ticket = ticket.trim().parse::<Ticket>()?;
        let mut options = Options::default();
        options.timeout = timeout_ms.map_or(Ok(options.timeout), milliseconds)?;
        if options.timeout.is_zero() {
            return Err(invalid("the timeout must be positive"));
        }
        options.attempt_timeout = options.attempt_timeout.min(options.timeout);
        let client = Client::connect_with(&ticket, options).await?;
        Ok(Connection::new(client, None))
    }

    /// Opens the store in a directory, creating it with `shards` shards if necessary. `library` is
    /// the shared library of the `aspen-embedded` package.
    pub async fn open(library: &Path, directory: &Path, shards: u16) -> Result<Connection, Error> {
        // Use an absolute path, since the working directory may change. An empty path is rejected.
        let directory = std::path::absolute(directory);
        let directory =
            directory.map_err(|error| invalid(format!("invalid directory: {error}")))?;
        let store = Embedded::open(library, &directory, shards).await?;
        Ok(Connection::new(store.client(), Some(store)))
    }

    /// Returns a handle to the same connection whose writes carry an idempotency key.
    pub fn with_idempotency_key(
        self: &Arc<Self>,
        key: &[u8],
        retention_ms: Option<f64>,
    ) -> Result<Connection, Error> {
        let client = match retention_ms {
            Some(ms) => self.client.with_idempotency_key_for(key, milliseconds(ms)?)?,
            None => self.client.with_idempotency_key(key)?,
        };
        let store = self.store.clone();
        let is_closed = self.is_closed.clone();
        let parent = Some(self.parent.as_ref().unwrap_or(self).clone());
        Ok(Connection { client, store, is_closed, runtime: self.runtime.clone(), parent })
    }

    /// Returns the client.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Closes the client and any embedded store. In-flight requests fail.
    pub async fn close(&self) {
        self.is_closed.send_replace(true);
        let client = self.client();
        let store = self.store.clone();
        // Use a separate task, so that the shutdown completes even if the caller is canceled.
        let closing = spawn(async move {
            let mut store = store.lock().await;
            match store.take() {
                Some(embedded) => embedded.close().await,
                None => client.close().await,
            }
        });
        // If the task panicked, the panic has already been reported.
        let _ = closing.await;
    }

    /// Completes when [`Connection::close`] has been called.
    pub(crate) async fn closed(&self) {
        // This fails only if the sender is dropped, and `self` owns the sender.
        let _ = self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // If the lock is held, `close` is already shutting the store down.
        if self.parent.is_none()
            && let Some(store) = self.store.try_lock().ok().and_then(|mut store| store.take())
        {
            self.runtime.spawn(store.close());
        }
    }
}
