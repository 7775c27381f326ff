//! [`MemoryBudget`]: divides a node's memory among its replicas' memtables and caches.
//!
//! Guarantees that their total does not grow with the number of shards, apart from small minimums.
//! Memory that cannot be evicted, such as that of sessions and leases, is subtracted from the
//! budget before it is divided. Memory that is not measured, such as that of running functions,
//! shrinks the shares once the process approaches its budget. The budget changes only when data is
//! flushed or evicted, and never an outcome. Out of scope: backpressure (`apply/worker.rs`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use aspen_core::sync::Mutex;
use rusqlite::Connection;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::limits::{
    LOG_CACHE_BYTES_MAX, LOG_CHUNK_BYTES_MAX, MEMORY_BYTES_DEFAULT, MEMTABLE_BYTES_MIN,
    MEMTABLE_PERCENT,
};
use crate::memtable::RecordCache;

/// Maximum number of readers that run scans and other long reads. The rest stay available for gets,
/// apply and replication.
const LONG_READS_MAX: usize = 24;

/// Percentage of the memory budget for the record cache.
const RECORD_CACHE_PERCENT: u64 = 15;

/// Percentage of the memory budget for SQLite's page caches. Half of it is for readers.
const PAGE_CACHE_PERCENT: u64 = 10;

/// Percentage of the memory budget for recent log entries.
const LOG_CACHE_PERCENT: u64 = 4;

/// Percentage of the memory budget for the digests of recent entries.
const DIGEST_PERCENT: u64 = 2;

/// Resident memory, as a percentage of the budget, above which all shares shrink.
const MEMORY_HIGH_PERCENT: u64 = 90;

/// Resident memory, as a percentage of the budget, below which the shares grow back. Above it, the
/// allocator returns its unused memory to the operating system.
const MEMORY_LOW_PERCENT: u64 = 75;

/// The percentage of its normal size below which no share shrinks.
const SHARE_PERCENT_MIN: u64 = 10;

/// Largest share for memtables. It bounds the data that a node reapplies after a restart.
const MEMTABLE_BUDGET_BYTES_MAX: u64 = 1 << 30;

/// Smallest page cache of a connection. It holds the top levels of each B-tree.
const PAGE_CACHE_BYTES_MIN: u64 = 64 << 10;

/// Largest page cache for apply or a flush. It holds the interior pages of a few million keys.
const PAGE_CACHE_BYTES_MAX: u64 = 16 << 20;

/// Largest page cache of a reader's connection. Readers do not share their caches.
const READER_PAGE_CACHE_BYTES_MAX: u64 = 2 << 20;

/// Number of idle read connections that a node keeps, in addition to one for each replica.
/// Reopening a connection takes about 170 microseconds.
const IDLE_CONNECTIONS_MAX: usize = 96;

/// A log read is also limited to the size of the replica's log cache, but not to less than this.
const LOG_CHUNK_BYTES_MIN: usize = 64 << 10;

/// The memory of one node. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    total: u64,
    resident: AtomicU64,
    /// The measured memory that has no share.
    unevictable: AtomicU64,
    /// The size of the shares, as a percentage of their normal size.
    scale: AtomicU64,
    replicas: AtomicU64,
    records: RecordCache,
    long_reads: Semaphore,
    /// Idle read connections, least recently used first.
    idle: Mutex<VecDeque<(FileId, Connection)>>,
}

/// An open replica's id, and the number of its state file.
type FileId = (u64, u64);

/// Counts a replica until it is dropped.
pub struct ReplicaShare(MemoryBudget);

impl MemoryBudget {
    /// Creates a budget of `total` bytes.
    pub fn new(total: u64) -> Self {
        let records = RecordCache::new(total / 100 * RECORD_CACHE_PERCENT);
        let long_reads = Semaphore::new(LONG_READS_MAX);
        let (resident, replicas, idle) = Default::default();
        Self(Arc::new(Inner {
            total,
            resident,
            unevictable: AtomicU64::new(0),
            scale: 100.into(),
            replicas,
            records,
            long_reads,
            idle,
        }))
    }

    /// Returns the budget in bytes.
    pub fn total(&self) -> u64 {
        self.0.total
    }

    /// Adapts the shares to the process's resident memory in bytes, by additive increase and
    /// multiplicative decrease. A server calls this several times per second.
    pub fn observe(&self, resident: u64) {
        self.0.resident.store(resident, Relaxed);
        let scale = self.0.scale.load(Relaxed);
        let next = match resident.saturating_mul(100) / self.0.total.max(1) {
            MEMORY_HIGH_PERCENT.. => SHARE_PERCENT_MIN.max(scale * 9 / 10),
            ..MEMORY_LOW_PERCENT => 100.min(scale + 1),
            _ => scale,
        };
        if self.0.scale.swap(next, Relaxed) != next {
            self.0.records.resize(self.share(RECORD_CACHE_PERCENT));
        }
    }

    /// Shrinks or grows the shares so that they leave `bytes` for the memory that the node cannot
    /// evict.
    pub fn set_unevictable(&self, bytes: u64) {
        if self.0.unevictable.swap(bytes, Relaxed) != bytes {
            self.0.records.resize(self.share(RECORD_CACHE_PERCENT));
        }
    }

    /// Returns true if the resident memory is too high for the shares to grow.
    pub fn is_under_pressure(&self) -> bool {
        self.resident().is_some_and(|bytes| bytes >= self.0.total / 100 * MEMORY_LOW_PERCENT)
    }

    /// Returns the resident memory that was last observed, in bytes.
    pub fn resident(&self) -> Option<u64> {
        Some(self.0.resident.load(Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Returns the size of the cached records, in bytes.
    pub fn record_cache_bytes(&self) -> u64 {
        self.0.records.bytes()
    }

    /// Returns the size to which SQLite's page caches may grow, in bytes.
    pub fn page_cache_bytes(&self) -> u64 {
        let readers = self.0.idle.lock().len() as u64;
        2 * self.replicas() * self.page_cache_limit() + readers * self.reader_cache_limit()
    }

    pub(crate) fn records(&self) -> &RecordCache {
        &self.0.records
    }

    /// Waits for the right to use a reader and a connection for a whole request.
    pub(crate) async fn long_read(&self) -> SemaphorePermit<'_> {
        self.0.long_reads.acquire().await.expect("the semaphore is never closed")
    }

    pub(crate) fn add_replica(&self) -> ReplicaShare {
        self.0.replicas.fetch_add(1, Relaxed);
        ReplicaShare(self.clone())
    }

    /// Returns the size at which a replica must flush its memtable and change sets.
    pub(crate) fn memtable_limit(&self) -> u64 {
        let all = self.share(MEMTABLE_PERCENT).min(MEMTABLE_BUDGET_BYTES_MAX);
        (all / 2 / self.replicas()).max(MEMTABLE_BYTES_MIN)
    }

    /// Returns the size of each of a replica's page caches for apply and flushes.
    pub(crate) fn page_cache_limit(&self) -> u64 {
        let each = self.share(PAGE_CACHE_PERCENT) / 4 / self.replicas();
        each.clamp(PAGE_CACHE_BYTES_MIN, PAGE_CACHE_BYTES_MAX)
    }

    pub(crate) fn reader_cache_limit(&self) -> u64 {
        let each = self.share(PAGE_CACHE_PERCENT) / 2 / self.idle_max() as u64;
        each.clamp(PAGE_CACHE_BYTES_MIN, READER_PAGE_CACHE_BYTES_MAX)
    }

    pub(crate) fn log_cache_limit(&self) -> usize {
        LOG_CACHE_BYTES_MAX.min((self.share(LOG_CACHE_PERCENT) / self.replicas()) as usize)
    }

    /// Returns the memory for each replica's digests. It does not shrink under pressure.
    pub(crate) fn digest_limit(&self) -> usize {
        (self.0.total / 100 * DIGEST_PERCENT / self.replicas()) as usize
    }

    /// Returns the size of one read of a replica's log. All replicas may be catching up at once.
    pub(crate) fn log_chunk_limit(&self) -> usize {
        self.log_cache_limit().clamp(LOG_CHUNK_BYTES_MIN, LOG_CHUNK_BYTES_MAX)
    }

    /// Takes the most recently used connection to a file.
    pub(crate) fn take_connection(&self, file: FileId) -> Option<Connection> {
        let mut idle = self.0.idle.lock();
        let at = idle.iter().rposition(|(of, _)| *of == file)?;
        idle.remove(at).map(|(_, db)| db)
    }

    /// Keeps a connection for reuse. Returns the one that it evicts.
    pub(crate) fn keep_connection(&self, file: FileId, db: Connection) -> Option<Connection> {
        let mut idle = self.0.idle.lock();
        idle.push_back((file, db));
        let is_full = idle.len() > self.idle_max();
        idle.pop_front_if(|_| is_full).map(|(_, db)| db)
    }

    /// Closes a replica's idle connections.
    pub(crate) fn close_connections(&self, replica: u64) {
        let mut idle = self.0.idle.lock();
        let (kept, closed) = idle.drain(..).partition(|((of, _), _)| *of != replica);
        *idle = kept;
        // Closing a deleted file can be slow.
        drop((idle, closed));
    }

    fn idle_max(&self) -> usize {
        IDLE_CONNECTIONS_MAX + self.replicas() as usize
    }

    fn share(&self, percent: u64) -> u64 {
        let total = self.0.total;
        let scaled = total / 100 * self.0.scale.load(Relaxed);
        let evictable = total.saturating_sub(self.0.unevictable.load(Relaxed));
        let divided = scaled.min(evictable).max(total / 100 * SHARE_PERCENT_MIN);
        divided / 100 * percent
    }

    fn replicas(&self) -> u64 {
        self.0.replicas.load(Relaxed).max(1)
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(MEMORY_BYTES_DEFAULT)
    }
}

impl Drop for ReplicaShare {
    fn drop(&mut self) {
        self.0.0.replicas.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MEMORY_BYTES_MIN;

    fn allotted(memory: &MemoryBudget) -> u64 {
        let each = 2 * (memory.memtable_limit() + memory.page_cache_limit());
        memory.replicas() * (each + memory.log_cache_limit() as u64)
            + memory.idle_max() as u64 * memory.reader_cache_limit()
            + memory.records().capacity()
    }

    #[test]
    fn shares_fit_the_smallest_budget_with_any_shard_count() {
        let memory = MemoryBudget::new(MEMORY_BYTES_MIN);
        for shards in [256, 64, 8, 1] {
            let _shares = Vec::from_iter((0..shards).map(|_| memory.add_replica()));
            let percent = 100 * allotted(&memory) / memory.total();
            assert!((50..=70).contains(&percent), "{shards} shards: {percent}%");
            assert!(shards * memory.log_chunk_limit() <= 16 << 20, "{shards} shards");
        }
    }

    #[test]
    fn shares_make_way_for_unevictable_memory() {
        let memory = MemoryBudget::new(MEMORY_BYTES_MIN);
        let normal = allotted(&memory);
        memory.set_unevictable(memory.total() / 2);
        assert!(allotted(&memory).abs_diff(normal / 2) < 4 << 20, "{}", allotted(&memory));
        memory.set_unevictable(2 * memory.total());
        assert!((normal / 20..normal / 5).contains(&allotted(&memory)), "a minimum remains");
        memory.set_unevictable(0);
        assert!(allotted(&memory).abs_diff(normal) < 1 << 20);
    }

    #[test]
    fn shares_shrink_under_pressure_and_grow_back() {
        let memory = MemoryBudget::default();
        let normal = allotted(&memory);
        (0..30).for_each(|_| memory.observe(memory.total()));
        assert!(allotted(&memory) < normal / 5 && memory.is_under_pressure());
        (0..100).for_each(|_| memory.observe(memory.total() / 2));
        assert!(allotted(&memory).abs_diff(normal) < 1 << 20 && !memory.is_under_pressure());
    }
}
