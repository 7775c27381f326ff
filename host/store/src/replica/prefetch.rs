//! Reads records from the state file on the reader pool, concurrently if the disk is slow.
//!
//! Prefetching is best effort. It stops at an error or at its size limit, and the caller reads the
//! remaining keys itself. Out of scope: the memtables, and deciding whether a record is current.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::key::Key;
use aspen_core::view::{HostError, Record, View};
use futures::future::join_all;

use super::shared::Shared;
use crate::limits::{PREFETCH_BYTES_MAX, PREFETCH_KEYS_MIN, READER_THREADS};
use crate::memtable::write_bytes;
use crate::runtime::on_reader;
use crate::state::SqliteView;

/// A record is `None` if its key is absent.
type Records = Vec<(Key, Option<Record>)>;

/// The keys that several readers share.
struct Prefetch {
    shared: Arc<Shared>,
    keys: Vec<Key>,
    next: AtomicUsize,
    bytes: AtomicUsize,
}

/// Returns the file's records of some or all of `keys`, in any order.
pub async fn prefetch(shared: Arc<Shared>, keys: Vec<Key>) -> Records {
    let readers = if shared.latency.is_slow() {
        keys.len().min(READER_THREADS)
    } else {
        keys.len().div_ceil(PREFETCH_KEYS_MIN).min(2)
    };
    let prefetch = Arc::new(Prefetch { shared, keys, next: 0.into(), bytes: 0.into() });
    let parts = std::iter::repeat_n(prefetch, readers).map(|it| on_reader(move || it.read()));
    join_all(parts).await.into_iter().flatten().flatten().flatten().collect()
}

impl Prefetch {
    fn read(&self) -> Result<Records, HostError> {
        let mut keys = std::iter::from_fn(|| self.keys.get(self.next.fetch_add(1, Relaxed)))
            .take_while(|_| self.bytes.load(Relaxed) < PREFETCH_BYTES_MAX)
            .peekable();
        let mut records = vec![];
        if keys.peek().is_some() {
            let transaction = self.shared.begin_read()?;
            for key in keys {
                let record =
                    self.shared.latency.measure(|| SqliteView(transaction.db()).get(key))?;
                self.bytes.fetch_add(write_bytes(key, &record), Relaxed);
                records.push((key.clone(), record.filter(|_| !is_injected(Bug::LostPrefetch))));
            }
            self.shared.end_read(transaction)?;
        }
        Ok(records)
    }
}
