//! The storage and buffer limits that several modules share, or that users can observe.
//!
//! These limits are per process and do not affect replicated state, so nodes could use different
//! values. Limits that replicas must agree on are in [`aspen_core::limits`]. Out of scope: limits
//! with one user and file format constants, which are beside the code that uses them.

use std::time::Duration;

// Threads.

/// Minimum number of threads in the pool that runs calls ahead of their turn.
pub const SPECULATION_THREADS: usize = 16;

/// Stack size for apply and background function threads (66 MiB). Guest functions run on this
/// stack, and `aspen-node` asserts that it is large enough.
pub const APPLY_STACK_BYTES: usize = 66 << 20;

/// Minimum number of threads that read from disk. Cloud volumes need about this many requests in
/// flight to reach their rated IOPS.
pub const READER_THREADS: usize = 32;

// Memory.

/// The memory budget of an embedded node.
pub const MEMORY_BYTES_DEFAULT: u64 = 512 << 20;

/// The smallest memory budget of a server. Its code and connections take up to half of this.
pub const MEMORY_BYTES_MIN: u64 = 256 << 20;

/// Percentage of the memory budget for memtables and their change sets. Half of it is for those
/// that are being flushed.
pub const MEMTABLE_PERCENT: u64 = 30;

/// Smallest limit for a replica's memtable, so that each flush amortizes its fsyncs.
pub const MEMTABLE_BYTES_MIN: u64 = 128 << 10;

// Files.

/// Maximum amount of unsynced data while a large file is being written. An fsync of another file
/// may have to wait for this data, so the limit keeps that delay to tens of milliseconds on a slow
/// disk.
pub const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// Number of SQLite virtual machine instructions between calls to a progress handler. The interval
/// spans only a few rows, because a single row can be as large as 1 MiB.
pub const PROGRESS_INSTRUCTIONS: i32 = 32;

// The I/O throttle.

/// Interval at which a throttled task checks whether it may continue. This is also the longest that
/// a task takes to resume when throttling is suspended.
pub const THROTTLE_TICK: Duration = Duration::from_millis(2);

/// Number of bytes that a flush accumulates before it charges them to the throttle. Each charge
/// takes a lock and reads the clock, which is too expensive to do for every small row.
pub const FLUSH_CHARGE_BYTES: u64 = 16 << 10;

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

/// Maximum size of each shard's cache of recent log entries. The cache holds a few seconds of
/// writes, so recent entries can be applied and sent to healthy followers without reading from
/// disk.
pub const LOG_CACHE_BYTES_MAX: usize = 8 << 20;

/// Memory overhead of a cached log entry, in addition to its payload.
pub const LOG_ENTRY_OVERHEAD_BYTES: usize = 128;

/// Maximum number of bytes returned by one log read. Bounds memory use while a replica works
/// through a large backlog.
pub const LOG_CHUNK_BYTES_MAX: usize = 4 << 20;

/// Size at which the log starts a new segment. Smaller segments release disk space sooner, but
/// creating one delays appends by several fsyncs.
pub const LOG_SEGMENT_BYTES: u64 = 32 << 20;

// Apply.

/// Maximum number of entries in one request to the apply worker. A full request takes a few
/// milliseconds, or tens of milliseconds with slow functions, which is enough to amortize the cost
/// of handing it to the worker.
pub const APPLY_REQUEST_ENTRIES_MAX: usize = 512;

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

/// Size at which a shard's change sets are spilled from memory to a segment file. Each spill costs
/// at least one fsync.
pub const CHANGE_SPILL_BYTES: usize = 3 << 20;

/// Memory overhead per buffered record or alias: a map slot, plus allocator overhead for
/// two small allocations.
pub const RECORD_OVERHEAD_BYTES: usize = 192;

/// Minimum number of uncached keys that readers prefetch for apply, unless the disk is slow. Waking
/// a thread costs as much as a few reads.
pub const PREFETCH_KEYS_MIN: usize = 32;

/// Amount of data that a scrub checks in one read transaction, which delays checkpoints.
pub const SCRUB_STEP_BYTES: usize = 256 << 10;

/// Amount of data after which prefetching for a batch stops, to bound its memory.
pub const PREFETCH_BYTES_MAX: usize = 1 << 20;

// The state in SQLite.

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

/// Vacuum threshold for a state file. The state is copied to a new file when its free space exceeds
/// both this amount and the size of its live data. A snapshot is replaced when it is larger than
/// twice the live data plus this amount.
pub const STATE_WASTE_BYTES_MAX: u64 = 4 << 20;

/// Maximum time that a statement waits for a SQLite lock, after which the replica stops. A reader
/// that begins during a commit takes the write lock to read the WAL index again. It holds the lock
/// for microseconds, unless its thread is descheduled.
pub const STATE_LOCK_WAIT: Duration = Duration::from_secs(60);

/// Target size of the block of change sets that one index row refers to. Change log readers always
/// load entire blocks.
pub const CHANGE_ROW_BYTES: usize = 64 << 10;

/// Maximum memory that a historical view may use to hold the earlier versions of keys that have
/// since changed.
pub const UNDO_BYTES_MAX: usize = 64 << 20;

// Snapshots.

/// Size up to which a shard's state is snapshotted every time Raft requests it. Such a snapshot
/// takes a few tenths of a second. Snapshots of larger states may be deferred.
pub const SMALL_STATE_BYTES: u64 = 16 << 20;
