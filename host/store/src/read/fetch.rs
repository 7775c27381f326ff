//! Reads for asynchronous tasks, which must not wait for the disk.
//!
//! ```text
//! memory -- miss --> prefetch the known keys, concurrently -- miss --> the whole read on a reader
//! ```
//!
//! Guarantees that the calling thread reads only memory, and that a result reflects one revision.
//! A read may run several times, so it must propagate the view's errors and have no side effects.

use aspen_core::key::Key;
use aspen_core::state::Header;
use aspen_core::two_phase::Locks;
use aspen_core::view::{HostError, View};

use super::reader::StateReader;
use crate::buffer::OverlayView;
use crate::memtable::Memtable;
use crate::replica::{MemoryView, prefetch};
use crate::runtime::on_reader;

impl StateReader {
    /// Runs `read` on the state as of the latest batch.
    pub async fn fetch<R: Send + 'static>(
        &self,
        read: impl Fn(&dyn View, Header) -> Result<R, HostError> + Send + Sync + 'static,
    ) -> Result<R, HostError> {
        self.fetch_keys(&[], read).await
    }

    /// Like [`Self::fetch`], but reads `keys` concurrently and caches their records.
    pub async fn fetch_keys<R: Send + 'static>(
        &self,
        keys: &[Key],
        read: impl Fn(&dyn View, Header) -> Result<R, HostError> + Send + Sync + 'static,
    ) -> Result<R, HostError> {
        self.fetch_with_locks(keys, move |view, _, header| read(view, header)).await
    }

    /// Like [`Self::fetch_keys`], with the locks as of the same batch.
    pub async fn fetch_with_locks<R: Send + 'static>(
        &self,
        keys: &[Key],
        read: impl Fn(&dyn View, &Locks, Header) -> Result<R, HostError> + Send + Sync + 'static,
    ) -> Result<R, HostError> {
        let memory = MemoryView::new(&self.shared.live.lock());
        if let Ok(found) = read(&memory.view(), &memory.locks, memory.header) {
            return Ok(found);
        }
        if !keys.is_empty()
            && let Some(records) = Box::pin(self.load(&memory, keys)).await
        {
            let view = OverlayView { batch: Some(&records), ..memory.view() };
            if let Ok(found) = read(&view, &memory.locks, memory.header) {
                return Ok(found);
            }
        }
        drop(memory);
        self.offload(move |reader| reader.read_with_locks(read)).await
    }

    /// Runs the blocking methods that `work` calls on the reader pool.
    pub async fn offload<R: Send + 'static>(
        &self,
        work: impl FnOnce(&StateReader) -> Result<R, HostError> + Send + 'static,
    ) -> Result<R, HostError> {
        let _permit = self.shared.memory.long_read().await;
        let reader = self.clone();
        on_reader(move || work(&reader)).await.map_err(|error| HostError::new("reading", error))?
    }

    /// Returns records of `keys` as of `memory`, unless a later flush may have replaced them.
    pub(crate) async fn load(&self, memory: &MemoryView, keys: &[Key]) -> Option<Memtable> {
        let mut records = Memtable::default();
        let mut missing = vec![];
        for key in keys {
            match memory.view().get_cached(key) {
                Some(record) => _ = records.insert(key.clone(), record),
                None => missing.push(key.clone()),
            }
        }
        let fetched = prefetch(self.shared.clone(), missing).await;
        // The lock keeps a flush from beginning before the records are cached.
        let live = self.shared.live.lock();
        if live.generation() != memory.generation {
            return None;
        }
        for (key, record) in fetched {
            record.iter().for_each(|record| live.cache.insert(&key, record));
            records.insert(key, record);
        }
        Some(records)
    }
}
