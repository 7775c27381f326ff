//! Reads a batch's records from the state file on a second thread, before apply needs them.
//!
//! ```text
//! keys      a  b  c  d  e  f  g  h
//!           apply ---->  <---- prefetch worker, which stops where the two meet
//! ```
//!
//! Guarantees that apply never waits for a prefetch: it reads any record that is not ready itself,
//! and thereby reports any error. A prefetched record is valid until the end of the batch for a key
//! that is in no memtable, because no flush writes such a key before then. Out of scope: choosing
//! the keys and searching the memtables first (`buffered_state.rs`).

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use aspen_core::bug::{Bug, is_injected};
use aspen_core::key::Key;
use aspen_core::view::{HostError, Record, View};
use indexmap::IndexMap;
use rusqlite::Connection;
use tokio::sync::mpsc;

use crate::limits::PREFETCH_BYTES_MAX;
use crate::memtable::write_bytes;
use crate::runtime::{Pool, Worker};
use crate::state::{self, SqliteView};

/// Prefetches from one state file. Dropping it closes its connection.
pub struct Prefetcher {
    path: PathBuf,
    current: Option<Arc<Records>>,
    /// Started on first use. Dropping the sender stops the worker, which is then joined.
    worker: Option<(mpsc::Sender<Arc<Records>>, Worker)>,
}

/// Keys in the order that apply needs them.
type Records = IndexMap<Key, OnceLock<Slot>, foldhash::quality::RandomState>;

enum Slot {
    /// `None` means that the key is absent.
    Prefetched(Option<Record>),
    ReadByApply,
}

impl Prefetcher {
    pub fn new(path: &Path) -> Self {
        Self { path: path.into(), current: None, worker: None }
    }

    /// Starts reading `keys`, and discards the previous records.
    pub fn start(&mut self, keys: Vec<Key>) {
        let records = keys.into_iter().map(|key| (key, OnceLock::new())).collect();
        let records = self.current.insert(Arc::new(records)).clone();
        if cfg!(madsim) {
            // A simulated worker could not run until the batch had ended.
            return state::open_read_only(&self.path).iter().for_each(|db| fill(db, &records));
        }
        if self.worker.is_none() {
            let (sender, requests) = mpsc::channel(1);
            let worker = Pool::Prefetch.spawn(work(self.path.clone(), requests));
            self.worker = worker.ok().map(|worker| (sender, worker));
        }
        if let Some((sender, _)) = &self.worker {
            // The request is dropped if the worker is busy.
            let _: Result<(), _> = sender.try_send(records);
        }
    }

    /// Returns the prefetched record of a key that is in no memtable, or else the result of `read`.
    pub fn get_or_read(
        &self,
        key: &Key,
        read: impl FnOnce() -> Result<Option<Record>, HostError>,
    ) -> Result<Option<Record>, HostError> {
        let slot = self.current.as_ref().and_then(|records| records.get(key));
        match slot.map(|slot| slot.get_or_init(|| Slot::ReadByApply)) {
            Some(Slot::Prefetched(record)) => Ok(record.clone()),
            Some(Slot::ReadByApply) | None => read(),
        }
    }

    /// Discards the records. Must be called at the end of each batch.
    pub fn clear(&mut self) {
        self.current = None;
    }

    /// Waits until the worker has served its requests.
    #[cfg(test)]
    pub fn wait(&mut self) {
        self.worker = None;
    }
}

async fn work(path: PathBuf, mut requests: mpsc::Receiver<Arc<Records>>) {
    let mut db = None;
    while let Some(records) = requests.recv().await {
        // Close the connection after an error, so that no transaction outlives its request.
        db = db.or_else(|| state::open_read_only(&path).ok()).filter(|db| {
            let execute = |sql| db.prepare_cached(sql)?.execute([]);
            execute("BEGIN").map(|_| fill(db, &records)).and_then(|()| execute("COMMIT")).is_ok()
        });
    }
}

/// Reads records, starting with the last, until apply has the next one or has discarded them all.
fn fill(db: &Connection, records: &Arc<Records>) {
    let mut bytes = 0;
    for (key, slot) in records.iter().rev() {
        if slot.get().is_some() || Arc::strong_count(records) == 1 || bytes >= PREFETCH_BYTES_MAX {
            return;
        }
        let Ok(record) = SqliteView(db).get(key) else { return };
        bytes += write_bytes(key, &record);
        slot.get_or_init(|| Slot::Prefetched(record.filter(|_| !is_injected(Bug::LostPrefetch))));
    }
}
