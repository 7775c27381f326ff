//! All storage and buffer limits, with their rationale.
//!
//! These limits are per process and do not affect replicated state, so nodes could use different
//! values. Limits that replicas must agree on are in [`aspen_core::limits`]. Out of scope: file
//! format constants, which are defined with the code that writes each format.

use std::time::Duration;

// Threads.

/// Stack size for apply and background function threads (18 MiB). Guest functions run on this
/// stack, and `aspen-node` asserts that it is large enough.
pub const APPLY_STACK_BYTES: usize = 18 << 20;

/// Stack size for flush and reader threads, whose SQLite calls do not recurse deeply.
#[cfg(not(madsim))]
pub const FLUSH_STACK_BYTES: usize = 2 << 20;

/// Stack size for the log writer, whose recursion is bounded by the B-tree depth.
pub const LOG_WRITER_STACK_BYTES: usize = 2 << 20;

/// Number of threads per CPU core in each thread pool. More than one is needed because threads can
/// block on disk I/O.
#[cfg(not(madsim))]
pub const POOL_THREADS_PER_CORE: usize = 2;

/// Minimum number of threads in each thread pool. This minimum takes effect on single-core
/// machines.
#[cfg(not(madsim))]
pub const POOL_THREADS_MIN: usize = 4;

/// Minimum number of threads that read from disk. Cloud volumes need about this many requests in
/// flight to reach their rated IOPS.
pub const READER_THREADS: usize = 32;

/// Maximum number of readers that run scans and other long reads. The rest stay available for gets,
/// apply and replication.
pub const LONG_READS_MAX: usize = 24;

/// Maximum number of threads that a pool adds in place of those that wait for a slow disk.
#[cfg(not(madsim))]
pub const SPARE_THREADS_MAX: usize = 32;

// Memory.

/// The memory budget of an embedded node.
pub const MEMORY_BYTES_DEFAULT: u64 = 512 << 20;

/// The smallest memory budget of a server. Its code and connections take up to half of this.
pub const MEMORY_BYTES_MIN: u64 = 256 << 20;

/// Percentage of the memory budget for memtables and their change sets. Half of it is for those
/// that are being flushed.
pub const MEMTABLE_PERCENT: u64 = 30;

/// Percentage of the memory budget for the record cache.
pub const RECORD_CACHE_PERCENT: u64 = 15;

/// Percentage of the memory budget for SQLite's page caches. Half of it is for readers.
pub const PAGE_CACHE_PERCENT: u64 = 10;

/// Percentage of the memory budget for recent log entries.
pub const LOG_CACHE_PERCENT: u64 = 4;

/// Resident memory, as a percentage of the budget, above which all shares shrink.
pub const MEMORY_HIGH_PERCENT: u64 = 90;

/// Resident memory, as a percentage of the budget, below which the shares grow back. Above it, the
/// allocator returns its unused memory to the operating system.
pub const MEMORY_LOW_PERCENT: u64 = 75;

/// The percentage of its normal size below which no share shrinks.
pub const SHARE_PERCENT_MIN: u64 = 10;

/// Largest share for memtables. It bounds the data that a node reapplies after a restart.
pub const MEMTABLE_BUDGET_BYTES_MAX: u64 = 1 << 30;

/// Smallest limit for a replica's memtable, so that each flush amortizes its fsyncs.
pub const MEMTABLE_BYTES_MIN: u64 = 128 << 10;

/// Smallest page cache of a connection. It holds the top levels of each B-tree.
pub const PAGE_CACHE_BYTES_MIN: u64 = 64 << 10;

/// Largest page cache for apply or a flush. It holds the interior pages of a few million keys.
pub const PAGE_CACHE_BYTES_MAX: u64 = 16 << 20;

/// Largest page cache of a reader's connection. Readers do not share their caches.
pub const READER_PAGE_CACHE_BYTES_MAX: u64 = 2 << 20;

/// Number of idle read connections that a node keeps, in addition to one for each replica.
/// Reopening a connection takes about 170 microseconds.
pub const IDLE_CONNECTIONS_MAX: usize = 96;

// Files.

/// Maximum amount of unsynced data while a large file is being written. An fsync of another file
/// may have to wait for this data, so the limit keeps that delay to tens of milliseconds on a slow
/// disk.
pub const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// Size of the chunks in which state files are written back to disk. Writing one chunk delays a
/// Raft log write by less than a millisecond.
pub const WRITE_BACK_BYTES: u64 = 256 << 10;

/// Amount of write-back in flight while throttling is suspended. It keeps the disk busy, and delays
/// a Raft log write by a few milliseconds.
pub const WRITE_BACK_WINDOW_BYTES: u64 = 1 << 20;

/// Minimum interval between checks of a growing file's size. Each check is a system call, which
/// costs more than copying a few small rows.
pub const WRITE_BACK_CHECK_INTERVAL: Duration = Duration::from_micros(500);

/// Number of SQLite virtual machine instructions between calls to a progress handler. The interval
/// spans only a few rows, because a single row can be as large as 1 MiB.
pub const PROGRESS_INSTRUCTIONS: i32 = 32;

// The I/O throttle.

/// Base rate limit for a node's background I/O. At this rate, background work uses roughly a tenth
/// of a CPU core.
pub const THROTTLE_BYTES_PER_SECOND: u64 = 32 << 20;

/// Number of additional bytes of background I/O allowed for each byte appended to the Raft log.
/// This covers the flushes, snapshots, vacuums and log rewrites that the write later causes.
pub const THROTTLE_WRITE_CREDIT: u64 = 16;

/// Interval at which a throttled task checks whether it may continue. This is also the longest that
/// a task takes to resume when throttling is suspended.
pub const THROTTLE_TICK: Duration = Duration::from_millis(2);

/// Maximum I/O budget that the throttle accumulates while idle. It covers about two polling
/// intervals, so no budget is lost when a task wakes up late.
pub const THROTTLE_BURST_BYTES: u64 = 128 << 10;

/// Time that a flush or a copy of the state runs before it yields its core to other threads. At
/// four times this interval, about half of the gain in request throughput is lost.
pub const YIELD_INTERVAL: Duration = Duration::from_micros(50);

/// Number of bytes charged to the throttle for every [`PROGRESS_INSTRUCTIONS`] instructions that a
/// flush executes. Flushes are charged by instruction count because writing small rows costs more
/// CPU than I/O.
pub const PROGRESS_COST_BYTES: u64 = 512;

/// Number of bytes that a flush accumulates before it charges them to the throttle. Each charge
/// takes a lock and reads the clock, which is too expensive to do for every small row.
pub const FLUSH_CHARGE_BYTES: u64 = 16 << 10;

/// Number of records that a flush loads into the CPU cache at once. The flush does not yield its
/// core in the meantime.
pub const FLUSH_GROUP_KEYS: usize = 32;

/// Number of bytes charged to the throttle for each write-back chunk. The resulting pause leaves
/// the disk idle for a millisecond. The charge is less than the chunk size because each page is
/// either clean or was already charged when it was written.
pub const WRITE_BACK_COST_BYTES: u64 = 32 << 10;

// The Raft log.

/// Maximum number of requests in the log writer's queue, and in a single log transaction. The limit
/// is far above the number of shards, so it is reached only when the disk cannot keep up. Further
/// appends then wait in openraft.
pub const LOG_REQUESTS_MAX: usize = 1024;

/// Size of the journal file. This value is part of the file format. The journal holds 128 entries
/// written one at a time, or about 2,000 small entries written in batches. When it is full, its
/// entries are moved to redb, which delays appends by a few milliseconds.
pub const JOURNAL_BYTES: usize = 512 << 10;

/// Size of a journal block, chosen to match the largest common disk sector size. This value is part
/// of the file format.
pub const JOURNAL_BLOCK_BYTES: usize = 4 << 10;

/// Maximum size of a journal record. Larger batches are written directly to redb, because writing
/// them twice would cost more than a redb commit.
pub const JOURNAL_RECORD_BYTES_MAX: usize = JOURNAL_BYTES / 2;

/// Size of redb's page cache for each open log segment. It is used mainly by the log writer,
/// because each shard has its own cache for reading recent entries.
pub const LOG_PAGE_CACHE_BYTES: usize = 4 << 20;

/// Maximum size of each shard's cache of recent log entries. The cache holds a few seconds of
/// writes, so recent entries can be applied and sent to healthy followers without reading from
/// disk.
pub const LOG_CACHE_BYTES_MAX: usize = 8 << 20;

/// Memory overhead of a cached log entry, in addition to its payload.
pub const LOG_ENTRY_OVERHEAD_BYTES: usize = 128;

/// Maximum number of entries returned by one log read. Prevents the entire log from being loaded
/// into memory when a follower is catching up or a large backlog is being applied.
pub const LOG_CHUNK_ENTRIES_MAX: usize = 512;

/// Maximum number of bytes returned by one log read. Bounds memory use while a replica works
/// through a large backlog.
pub const LOG_CHUNK_BYTES_MAX: usize = 4 << 20;

/// A log read is also limited to the size of the replica's log cache, but not to less than this.
pub const LOG_CHUNK_BYTES_MIN: usize = 64 << 10;

/// Number of bytes appended to a log between samples of its size. This determines how precisely log
/// size limits are enforced. A 1 GiB log needs 16,384 samples of 16 bytes each.
pub const LOG_SAMPLE_BYTES: u64 = 64 << 10;

/// Size at which the log starts a new segment. Smaller segments release disk space sooner, but
/// creating one delays appends by several fsyncs.
pub const LOG_SEGMENT_BYTES: u64 = 32 << 20;

/// Number of bytes moved out of a mostly unused log segment in one step. If the preceding write was
/// larger, the step moves as many bytes as that write. Steps are kept small because they block
/// appends.
pub const LOG_REWRITE_BYTES: u64 = 256 << 10;

// Apply.

/// Capacity of the apply worker's request queue. A small queue is sufficient, because openraft and
/// the snapshot builder each send only one request at a time.
pub const APPLY_REQUESTS_MAX: usize = 4;

/// Maximum number of entries in one request to the apply worker. A full request takes a few
/// milliseconds, or tens of milliseconds with slow functions, which is enough to amortize the cost
/// of handing it to the worker.
pub const APPLY_REQUEST_ENTRIES_MAX: usize = 512;

/// Maximum total size of the entries in one request to the apply worker. Keeps each request short
/// when entries are large.
pub const APPLY_REQUEST_BYTES_MAX: usize = 4 << 20;

/// Maximum number of entries applied as one batch, except that entries proposed together are never
/// split. The entries in a batch become visible and are acknowledged together. Their clients can
/// send new requests while the next batch is applied, which keeps the apply worker busy.
pub const APPLY_BATCH_ENTRIES_MAX: usize = 32;

// A batch must fit in a request.
const _: () = assert!(APPLY_BATCH_ENTRIES_MAX <= APPLY_REQUEST_ENTRIES_MAX);

/// Memory limit for a shard's unflushed writes, enough for tens of thousands of small entries. At
/// this size, each page write is amortized over many entries. Including a flush in progress, a
/// shard uses at most twice this amount plus one batch. Encoded change sets have a separate limit
/// of the same size. Change sets that a watch has read are also kept in decoded form. The limit
/// grows to the size of the state, because a flush of random writes rewrites most pages however few
/// records it holds. The replica's share of the memory budget takes precedence.
pub const MEMTABLE_BYTES_MAX: usize = 32 << 20;

/// Limit on the data written between flushes, as a multiple of [`MEMTABLE_BYTES_MAX`], unless the
/// memtable is enlarged beyond that. It includes overwritten records and spilled change sets, which
/// use no memory. Reapplying 128 MiB after a crash takes a few seconds for puts.
pub const UNFLUSHED_MEMTABLES_MAX: usize = 4;

/// The function time after which a shard is flushed however little it has written, because recovery
/// runs all unflushed calls again.
pub const UNFLUSHED_CALL_TIME: Duration = Duration::from_secs(1);

/// The further function time that each unflushed MiB allows. This is several times as long as
/// flushing it takes, so these flushes cost little throughput.
pub const UNFLUSHED_CALL_TIME_PER_MIB: Duration = Duration::from_millis(500);

/// The least function time between two such flushes, as a multiple of the last flush's duration. On
/// a slow or throttled CPU, both take longer than the constants above assume.
pub const UNFLUSHED_CALL_TIME_PER_FLUSH: u32 = 16;

/// The most function time that [`UNFLUSHED_CALL_TIME_PER_FLUSH`] allows.
pub const UNFLUSHED_CALL_TIME_MAX: Duration = Duration::from_secs(10);

/// Number of keys in one sorted run of a memtable. Sorting a run blocks apply or a scan for tens of
/// milliseconds, and a scan merges all runs: at most 20 in the largest memtable.
pub const MEMTABLE_RUN_KEYS: usize = 131_072;

/// Number of consecutive deleted keys after which a scan looks for a range to skip, or records one.
/// Stepping over this many takes as long as a new search of the state file. Tests use few keys.
pub const TOMBSTONE_RUN_MIN: usize = if cfg!(any(test, madsim)) { 2 } else { 8 };

/// Maximum number of deleted ranges that a memtable remembers. All are dropped when it is reached.
pub const RANGE_TOMBSTONES_MAX: usize = 4096;

/// Size at which a shard's change sets are spilled from memory to a segment file. Each spill costs
/// at least one fsync.
pub const CHANGE_SPILL_BYTES: usize = 3 << 20;

/// Memory overhead per buffered record or alias: a map slot, plus allocator overhead for
/// two small allocations.
pub const RECORD_OVERHEAD_BYTES: usize = 192;

/// Memory overhead of a record in the record cache, in addition to its key and value.
pub const CACHED_RECORD_OVERHEAD_BYTES: usize = 160;

/// Minimum number of uncached keys that readers prefetch for apply, unless the disk is slow. Waking
/// a thread costs as much as a few reads.
pub const PREFETCH_KEYS_MIN: usize = 32;

/// The average time to read a record above which a replica issues its reads concurrently. A read
/// from the operating system's cache takes less than half as long.
pub const SLOW_READ: Duration = Duration::from_micros(60);

/// Number of keys whose pages a flush loads at once if the disk is slow.
pub const FLUSH_READ_AHEAD_KEYS: usize = 512;

/// Amount of data that a scrub checks in one read transaction, which delays checkpoints.
pub const SCRUB_STEP_BYTES: usize = 256 << 10;

/// Amount of data after which prefetching for a batch stops, to bound its memory.
pub const PREFETCH_BYTES_MAX: usize = 1 << 20;

/// Maximum number of aliases cached by the apply worker. The cache is cleared when it is full. The
/// limit is higher than the number of aliases expected to be in use at one time.
pub const ALIAS_CACHE_MAX: usize = 1024;

/// Maximum number of empty ranges that an apply batch remembers: the inserts of several full calls.
pub const GAPS_MAX: usize = 4096;

/// Size above which an entry is prefetched only from a slow disk. Such an entry has a few large
/// values, or the new rows of an import.
pub const PREFETCH_ENTRY_BYTES_MAX: usize = 128 << 10;

/// Maximum number of digests kept in memory per shard. This covers two seconds of entries at the
/// highest measured write rate, so a check that runs every second can identify the exact entry at
/// which a replica diverged. An older divergence is still detected, but cannot be located exactly.
/// The digests use 512 KiB for a busy shard and no memory for an idle one.
pub const DIGESTS_MAX: usize = 65_536;

// The state in SQLite.

/// Prepared statement cache size per connection. Large enough for every statement.
pub const STATEMENTS_MAX: usize = 64;

/// Maximum combined size of a key and value stored inline in one row. Larger values are stored in a
/// separate rowid table. In a table without rowids, SQLite stores at most 1,002 bytes of a row,
/// including numeric columns, in a 4 KiB page ("Database File Format", section 1.6). For a longer
/// row, about half that amount stays in the page and the rest spills to overflow pages. By
/// comparison, a rowid table needs a third of the space for 1,000-byte values and nine tenths for
/// 4,000-byte values, and reads and writes take about half as long (SQLite 3.40).
pub const INLINE_BYTES_MAX: usize = 900;

/// Amount of write-ahead log growth that triggers a checkpoint. The state is synced once per 64 MiB
/// of changes, or several hundred thousand small entries.
pub const CHECKPOINT_BYTES: u64 = 64 << 20;

/// Maximum size of a write-ahead log that a vacuum leaves untruncated. Reclaiming so little space
/// is not worth an fsync.
pub const IDLE_WAL_BYTES_MAX: u64 = 1 << 20;

/// Vacuum threshold for a state file. The state is copied to a new file when its free space exceeds
/// both this amount and the size of its live data. A snapshot is replaced when it is larger than
/// twice the live data plus this amount.
pub const STATE_WASTE_BYTES_MAX: u64 = 4 << 20;

/// Minimum free disk space that must remain after a state file is copied. This leaves space for
/// the log and small flushes. It does not cover a full flush of a large state.
pub const COPY_FREE_BYTES_MIN: u64 = 64 << 20;

/// On a small disk, [`COPY_FREE_BYTES_MIN`] and [`LOG_SEGMENT_BYTES`] are reduced to the disk's
/// size divided by this.
pub const SMALL_DISK_DIVISOR: u64 = 32;

/// Replaces [`STATE_WASTE_BYTES_MAX`] under the space alarm.
pub const ALARM_WASTE_BYTES_MAX: u64 = 256 << 10;

/// Under the space alarm, a state file or snapshot is rewritten if that reclaims the size of its
/// data divided by this. Otherwise, half of the data would have to be deleted to free any space.
pub const ALARM_WASTE_DIVISOR: u64 = 16;

/// Maximum time that a checkpoint waits for readers. This is much longer than the apply worker
/// holds a read transaction for one batch. If the wait times out, for example during a snapshot,
/// the next checkpoint copies the remaining pages.
pub const CHECKPOINT_WAIT: Duration = Duration::from_millis(100);

/// Maximum time that a statement waits for a SQLite lock, after which the replica stops. A reader
/// that begins during a commit takes the write lock to read the WAL index again. It holds the lock
/// for microseconds, unless its thread is descheduled.
pub const STATE_LOCK_WAIT: Duration = Duration::from_secs(60);

/// Target size of the block of change sets that one index row refers to. Change log readers always
/// load entire blocks.
pub const CHANGE_ROW_BYTES: usize = 64 << 10;

/// Size at which a change log segment file is closed, for each segment that the shard already has.
/// Disk space is reclaimed in whole segments, so a small change log needs small ones. With the
/// default retention, they reach 4 to 8 MiB.
pub const CHANGE_SEGMENT_STEP_BYTES: u64 = 256 << 10;

/// Smallest size at which a change log segment is closed. Each segment costs two fsyncs.
pub const CHANGE_SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// Largest size at which a change log segment is closed. A change log can exceed its retention by
/// about this amount, plus its spilled change sets.
pub const CHANGE_SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// Maximum number of change log segments deleted per flush or vacuum, because the apply worker may
/// be waiting for that task to finish. If deletion falls behind, segments grow until it keeps up.
pub const EXPIRED_CHANGE_SEGMENTS_MAX: usize = 32;

/// Maximum number of change set batches read from memory at a time. The limit keeps each read
/// short, because entries cannot be applied while it runs.
pub const CHANGE_BATCHES_READ: usize = 256;

/// Maximum memory that a historical view may use to hold the earlier versions of keys that have
/// since changed.
pub const UNDO_BYTES_MAX: usize = 64 << 20;

/// Maximum total size of the expired request outcomes that may remain on disk without triggering a
/// cleanup. Loading this much data takes only milliseconds.
pub const UNCLEANED_OUTCOME_BYTES: usize = 4 << 20;

/// Target size of a database row that stores request outcomes. A new row is started once the
/// current one reaches this size, because SQLite always reads and writes entire rows.
pub const OUTCOME_ROW_BYTES: usize = 1 << 20;

// Snapshots.

/// Size up to which a shard's state is snapshotted every time Raft requests it. Such a snapshot
/// takes a few tenths of a second. Snapshots of larger states may be deferred.
pub const SMALL_STATE_BYTES: u64 = 16 << 20;

/// The distance by which the chunks of a snapshot transfer may be read out of order, and still be
/// verified by the sender. It exceeds the data in flight.
pub const SNAPSHOT_REORDER_BYTES: u64 = 64 << 20;

/// Read size for copying or hashing a snapshot file.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
