//! [`Connection`]: a client of a cluster, or of a store in this process.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, Options, Ticket};
use aspen_node::Embedded;
use tokio_real::runtime::Handle;
use tokio_real::spawn;
use tokio_real::sync::{Mutex, watch};

use crate::failure::Failure;

/// A client, and the store that ends with the client if there is one in this process.
pub struct Connection {
    client: Client,
    /// Locked while the store shuts down, so that every caller of `close` waits for that.
    store: Arc<Mutex<Option<Embedded>>>,
    is_closed: watch::Sender<bool>,
    /// Where a store goes on that nobody closed.
    threads: Handle,
}

impl Connection {
    fn new(client: Client, store: Option<Embedded>) -> Connection {
        let (store, is_closed) = (Arc::new(Mutex::new(store)), watch::Sender::default());
        Connection { client, store, is_closed, threads: Handle::current() }
    }

    /// Connects with the text of a ticket. `limit`: the time that an operation may take with all its repeats; `None`: 30 s.
    pub async fn connect(ticket: &str, limit: Option<Duration>) -> Result<Connection, Failure> {
        let ticket = ticket.trim().parse::<Ticket>();
        let ticket = ticket.map_err(|error| Failure::invalid(format!("bad ticket: {error}")))?;
        let usual = Options::default();
        let limit = limit.unwrap_or(usual.limit);
        if limit.is_zero() {
            return Err(Failure::invalid("the timeout is 0; it must be positive"));
        }
        let options = Options { limit, attempt: limit.min(usual.attempt) };
        let client = Client::connect_with(&ticket, options).await?;
        Ok(Connection::new(client, None))
    }

    /// Opens the store in a folder; creates the store, with so many shards, if there is none.
    pub async fn open(folder: PathBuf, shards: u16) -> Result<Connection, Failure> {
        // An absolute path: the process may go to another folder. An empty one is refused.
        let folder = std::path::absolute(folder);
        let folder = folder.map_err(|error| Failure::invalid(format!("no folder: {error}")))?;
        // A task of its own: if the caller gives up, the store closes once it is open.
        let opened = spawn(async move {
            let store = aspen_node::open_sharded(folder, shards).await?;
            Ok(Connection::new(store.client(), Some(store)))
        });
        opened.await.map_err(|error| Failure::new("OpenError", error.to_string()))?
    }

    /// Returns the client.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Closes the client, and the store if there is one. Requests under way fail.
    pub async fn close(&self) {
        self.is_closed.send_replace(true);
        let (client, store) = (self.client(), self.store.clone());
        // A task of its own, so that it completes even if the caller is cancelled.
        let closing = spawn(async move {
            let mut store = store.lock().await;
            match store.take() {
                Some(embedded) => embedded.close().await,
                None => client.close().await,
            }
        });
        // A panic was reported when it happened.
        let _ = closing.await;
    }

    /// Completes when [`Connection::close`] has been called.
    pub(crate) async fn closed(&self) {
        // Fails only without a sender, and `self` holds one.
        let _ = self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // If the lock is held, `close` is already shutting the store down.
        if let Some(store) = self.store.try_lock().ok().and_then(|mut store| store.take()) {
            self.threads.spawn(store.close());
        }
    }
}
