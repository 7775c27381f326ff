//! All storage and buffer limits, with their rationale.
//!
//! These limits are per process and do not affect replicated state, so nodes could use different
//! values. Limits that replicas must agree on are in [`aspen_core::limits`]. Out of scope: file
//! format constants, which are defined with the code that writes each format.

use std::time::Duration;

// Threads.

/// Stack size for apply and background function threads (18 MiB). Functions run on this stack, and
/// `aspen-node` asserts that it is large enough.
pub const APPLY_STACK_BYTES: usize = 18 << 20;

/// Stack size for flush threads, whose SQLite calls do not recurse deeply.
#[cfg(not(madsim))]
pub const FLUSH_STACK_BYTES: usize = 2 << 20;

/// Stack size for the log writer, whose recursion is bounded by the B-tree depth.
pub const LOG_WRITER_STACK_BYTES: usize = 2 << 20;

/// Pool threads per core. More than one, because some block on disk I/O.
#[cfg(not(madsim))]
pub const POOL_THREADS_PER_CORE: usize = 2;

/// Minimum pool size, for single-core machines.
#[cfg(not(madsim))]
pub const POOL_THREADS_MIN: usize = 4;

// Files.

/// Maximum unsynced bytes in a large file. Syncing another file waits for about this much data
/// (tens of milliseconds on a slow disk) instead of the entire file.
pub const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// Write-back chunk size for state files. One chunk delays a log write by under a millisecond.
pub const WRITE_BACK_BYTES: u64 = 256 << 10;

/// SQLite instructions between calls to a progress handler. Covers only a few rows, since a row can
/// be 1 MiB.
pub const PROGRESS_INSTRUCTIONS: i32 = 32;

// The I/O throttle.

/// Base rate of a node's background I/O. Uses roughly a tenth of a core.
pub const THROTTLE_BYTES_PER_SECOND: u64 = 32 << 20;

/// Additional background bytes allowed per byte appended to the log. Covers flushing, snapshotting,
/// purging and compacting that byte.
pub const THROTTLE_WRITE_CREDIT: u64 = 16;

/// How often a paused task checks the throttle, and thus the longest it takes to notice a boost.
pub const THROTTLE_TICK: Duration = Duration::from_millis(2);

/// Budget that an idle throttle accumulates. About two ticks' worth, so a late wakeup loses none.
pub const THROTTLE_BURST_BYTES: u64 = 128 << 10;

/// Throttle charge per [`PROGRESS_INSTRUCTIONS`] in a flush. Small rows cost more CPU than I/O.
pub const PROGRESS_COST_BYTES: u64 = 512;

/// Throttle charge per write-back chunk, which leaves the disk idle for a millisecond. Less than
/// the chunk size, because its pages are either clean or were charged when they were written.
pub const WRITE_BACK_COST_BYTES: u64 = 32 << 10;

// The Raft log.

/// Maximum requests queued for the log writer, and per transaction. Far above the shard count, so
/// it is reached only when the disk falls behind. Appends then wait in openraft.
pub const LOG_REQUESTS_MAX: usize = 1024;

/// Journal size, which is part of its format. A full journal (128 individually written entries, or
/// about 2,000 small ones) is moved to redb, delaying appends by a few milliseconds.
pub const JOURNAL_BYTES: usize = 512 << 10;

/// Journal block size, which is part of its format. Matches the largest common disk sector.
pub const JOURNAL_BLOCK_BYTES: usize = 4 << 10;

/// Larger batches bypass the journal, since writing them twice would cost more than a redb commit.
pub const JOURNAL_RECORD_BYTES_MAX: usize = JOURNAL_BYTES / 2;

/// Size of redb's page cache. It serves the writer, since each shard caches its recent entries.
pub const LOG_PAGE_CACHE_BYTES: usize = 8 << 20;

/// Per-shard cache of written entries, sized for a few seconds of writes. Apply and replication to
/// healthy followers therefore never read recent entries from disk.
pub const LOG_CACHE_BYTES_MAX: usize = 8 << 20;

/// Memory that an entry takes in addition to its payload.
pub const LOG_ENTRY_OVERHEAD_BYTES: usize = 128;

/// Maximum entries per log read. Keeps a lagging follower or a long apply from loading the entire
/// log into memory.
pub const LOG_CHUNK_ENTRIES_MAX: usize = 512;

/// Maximum bytes per log read, for the same reason.
pub const LOG_CHUNK_BYTES_MAX: usize = 4 << 20;

/// Log growth between size samples, which sets the precision of log size limits. A 1 GiB log needs
/// 16,384 samples of 16 bytes.
pub const LOG_SAMPLE_BYTES: u64 = 64 << 10;

/// Bytes purged per step over all shards. A larger entry is deleted in one step. Appends wait
/// during a step, and redb reads what it deletes.
pub const LOG_PURGE_BYTES: usize = 256 << 10;

/// Purge steps between fsyncs. redb can reuse freed pages only after an fsync.
pub const LOG_PURGE_STEPS_UNSYNCED: u32 = 63;

/// Per-entry overhead charged against [`LOG_PURGE_BYTES`], so that 128 small entries fill a step.
pub const LOG_PURGE_ENTRY_BYTES: usize = 2 << 10;

/// Bytes purged per shard and transaction at startup, when no appends are waiting.
pub const LOG_START_PURGE_BYTES: usize = 16 << 20;

/// Unused space allowed in the log file, in addition to an amount equal to its live entries.
/// Anything less is not worth compacting.
pub const LOG_WASTE_BYTES_MAX: u64 = 64 << 20;

/// Bytes per log compaction transaction. Despite an fsync each, compaction must outpace appends.
pub const LOG_COPY_BYTES: usize = 1 << 20;

/// Maximum bytes in the final compaction pass, which blocks log commits.
pub const LOG_FINAL_PASS_BYTES_MAX: u64 = 1 << 20;

/// Maximum catch-up passes before compaction is abandoned. Each pass has less to copy, unless the
/// log grows as fast as it is copied.
pub const LOG_COPY_PASSES_MAX: u32 = 16;

/// Minimum log writes between saves of the shards' commit indexes. At startup, a replica applies up
/// to the saved index immediately, and the rest once a leader reports it committed. The system
/// group saves sooner (`log/writer.rs`). An index is saved only once its entry is in the log, so
/// startup never looks for missing entries.
pub const LOG_COMMITTED_INTERVAL: u32 = 16;

// Apply.

/// Queue capacity of the apply worker. openraft sends one request at a time, and a snapshot
/// another.
pub const APPLY_REQUESTS_MAX: usize = 4;

/// Maximum entries per apply request. This is a few milliseconds of work (tens with slow
/// functions), enough to amortize the handoff.
pub const APPLY_REQUEST_ENTRIES_MAX: usize = 512;

/// Maximum entry bytes per apply request, for the same reason.
pub const APPLY_REQUEST_BYTES_MAX: usize = 4 << 20;

/// Entries per apply batch; a proposal batch is never split. They become visible and are
/// acknowledged together. Clients proceed while the next batch is applied, so new entries are ready
/// when apply finishes.
pub const APPLY_BATCH_ENTRIES_MAX: usize = 32;

// A batch must fit in a request.
const _: () = assert!(APPLY_BATCH_ENTRIES_MAX <= APPLY_REQUEST_ENTRIES_MAX);

/// Memory limit for unflushed writes, enough for tens of thousands of small entries. This amortizes
/// each page write over many entries, and crash recovery reapplies them in about a second. A shard
/// uses at most twice this plus one batch. Encoded change sets have a separate limit of the same
/// size; those read by a watch are also kept decoded.
pub const MEMTABLE_BYTES_MAX: usize = 32 << 20;

/// Memory overhead per buffered record, outcome or alias: a map slot, plus allocator overhead for
/// two small allocations.
pub const RECORD_OVERHEAD_BYTES: usize = 256;

/// Size of the per-batch cache of records read from the file.
pub const BATCH_CACHE_BYTES_MAX: usize = 4 << 20;

/// Capacity of apply's alias cache, which is cleared when full. Exceeds the number of aliases in
/// use at any one time.
pub const ALIAS_CACHE_MAX: usize = 1024;

/// Digests kept in memory per shard. Covers two seconds at the highest measured entry rate, so a
/// check every second can find the exact point of divergence. Uses half a MiB for a busy shard and
/// nothing for an idle one. Older entries can only be compared in aggregate.
pub const DIGESTS_MAX: usize = 65_536;

// The state in SQLite.

/// SQLite page cache size in KiB for the write connection and for apply's read connection.
pub const STATE_PAGE_CACHE_KIB: i32 = 16 << 10;

/// SQLite page cache size in KiB for a pinned view, which scans the file only once.
pub const PINNED_PAGE_CACHE_KIB: i32 = 256;

/// Prepared statement cache size per connection. Large enough for every statement.
pub const STATEMENTS_MAX: usize = 64;

/// Maximum idle read connections per shard. Additional concurrent readers open their own.
pub const IDLE_CONNECTIONS_MAX: usize = 8;

/// Maximum combined key and value size stored in one row. In a table without rowids, SQLite stores
/// at most 1,002 bytes of a row, including numeric columns, in a 4 KiB page ("Database File
/// Format", section 1.6). Longer rows keep half that and spill to overflow pages. In a rowid table,
/// 1,000-byte values take a third of the space, 4,000-byte values take nine tenths, and reads and
/// writes take about half the time (`docs/design/performance-history.md`, "Large values").
pub const INLINE_BYTES_MAX: usize = 900;

/// Write-ahead log growth that triggers a checkpoint. The state is synced once per 64 MiB of
/// changes, or several hundred thousand small entries.
pub const CHECKPOINT_BYTES: u64 = 64 << 20;

/// Write-ahead log size that a vacuum leaves in place. Reclaiming less is not worth an fsync.
pub const IDLE_WAL_BYTES_MAX: u64 = 1 << 20;

/// Free space allowed in a state file, in addition to an amount equal to its live data. Beyond
/// this, the state is copied to a new file. A snapshot may exceed its state by the same margin.
pub const STATE_WASTE_BYTES_MAX: u64 = 4 << 20;

/// Free disk space that must remain after copying a log or state file. Enough for a state's recent
/// changes before they reach its file.
pub const COPY_FREE_BYTES_MIN: u64 = 64 << 20;

/// Maximum time a checkpoint waits for readers, well above apply's read time for a batch. If it
/// times out, for example during a snapshot, the next checkpoint copies the rest.
pub const CHECKPOINT_WAIT: Duration = Duration::from_millis(100);

/// Change set bytes per row. Change log readers always load entire rows.
pub const CHANGE_ROW_BYTES: usize = 64 << 10;

/// Maximum expired change log rows removed per flush. At 64 MiB, this is more than a flush writes.
pub const EXPIRED_CHANGE_ROWS_MAX: u32 = 1_024;

/// Maximum change set batches read from memory at a time, since the read blocks apply.
pub const CHANGE_BATCHES_READ: usize = 256;

/// Memory limit for a historical view's old records of keys that have since changed.
pub const UNDO_BYTES_MAX: usize = 64 << 20;

/// Amount of expired outcomes that is not worth cleaning up, since it loads in milliseconds.
pub const UNCLEANED_OUTCOME_BYTES: usize = 4 << 20;

/// Size at which a row of outcomes is closed. SQLite always reads and writes entire rows.
pub const OUTCOME_ROW_BYTES: usize = 1 << 20;

// Snapshots.

/// Largest state that is snapshotted whenever Raft requests it. Takes a few tenths of a second.
pub const SMALL_STATE_BYTES: u64 = 16 << 20;

/// Read size for copying or hashing a snapshot file.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
