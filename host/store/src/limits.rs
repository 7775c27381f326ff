//! Every bound of a node's disk and of the memory in front of it, in one file, with its reason.
//!
//! All of them are process limits: each node could choose its own, and no replica computes anything
//! from them. Cluster limits, which replicas must agree on, are in [`aspen_core::limits`].
//! Leaves out the numbers of file formats: they stand with the code that writes the format.

use std::time::Duration;

// Threads.

/// Stack of a thread that applies entries or runs functions in the background: 18 MiB. Functions run
/// on this stack; `aspen-node` asserts that theirs fits.
pub const APPLY_STACK_BYTES: usize = 18 << 20;

/// Stack of a thread that flushes memtables: SQLite's calls, which recurse little.
#[cfg(not(madsim))]
pub const FLUSH_STACK_BYTES: usize = 2 << 20;

/// Stack of the log's writer: it recurses no deeper than a B-tree.
pub const LOG_WRITER_STACK_BYTES: usize = 2 << 20;

/// Threads of a pool for each core. More than one, because some wait for the disk.
#[cfg(not(madsim))]
pub const POOL_THREADS_PER_CORE: usize = 2;

/// Fewest threads of a pool, for machines with one core.
#[cfg(not(madsim))]
pub const POOL_THREADS_MIN: usize = 4;

// Files.

/// Bytes of a large file that are written at most before they are synced. Another file's sync waits
/// for about this much, which is some tens of milliseconds on a slow disk, and not for the whole file.
pub const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// Time between two syncs of a large file that SQLite writes: a disk of 200 MB/s writes
/// [`UNSYNCED_BYTES_MAX`] in this time.
#[cfg(not(madsim))]
pub const FILE_SYNC_INTERVAL: Duration = Duration::from_millis(20);

/// Bytes of a state's files that go to the disk at a time: a write of the log waits for less than a millisecond behind them.
#[cfg(all(target_os = "linux", not(madsim)))]
pub const WRITE_BACK_BYTES: usize = 256 << 10;

/// Bytes of a deleted file that are freed at a time: half a millisecond where the disk is told of each freed block.
pub const SHRINK_BYTES: u64 = 1 << 20;

/// A turn of work on a large file that nobody waits for: a request that finds the core taken loses no more.
pub const FILE_TURN: Duration = Duration::from_micros(250);

/// The rest after such a turn, as a multiple of the turn: the work takes a tenth of one core.
pub const FILE_REST_FACTOR: u32 = 9;

/// The longest turn that counts for a rest. A longer one was a commit or a sync, which mostly waits for the disk.
pub const FILE_TURN_MAX: Duration = Duration::from_millis(2);

/// Instructions of SQLite between two looks at the end of a turn: those of a row or two, for a row may have 1 MiB.
pub const FILE_LOOK_INSTRUCTIONS: i32 = 10;

/// Bytes that may pile up in [`BACKLOG_WINDOW`] behind work on files that rests: such work keeps up with this rate.
pub const BACKLOG_BYTES: usize = 1 << 20;

/// The time in which [`BACKLOG_BYTES`] are counted.
pub const BACKLOG_WINDOW: Duration = Duration::from_secs(1);

/// The time without rests after each [`BACKLOG_BYTES`] that came sooner: from 4 MiB a second on nothing rests.
pub const BACKLOG_HURRY: Duration = Duration::from_millis(250);

/// The time after which a snapshot rests no more: neither the log nor the state gives room back meanwhile.
pub const SNAPSHOT_RESTS_MAX: Duration = Duration::from_secs(120);

/// Time between two looks of a resting snapshot at the write-ahead log that its view holds back.
pub const SNAPSHOT_LOOK_INTERVAL: Duration = Duration::from_millis(100);

// The Raft log.

/// Requests that may wait for the log's writer, and that one transaction takes: far more than shards.
/// The bound is felt only when the disk is behind; then appends wait in openraft.
pub const LOG_REQUESTS_MAX: usize = 1024;

/// Bytes of the journal, a part of its form. redb takes the records when they fill the file: 128 lone entries, or some 2,000
/// small ones, for which appends wait a few milliseconds.
pub const JOURNAL_BYTES: usize = 512 << 10;

/// The unit of the journal's file, a part of its form: the largest sector of common disks.
pub const JOURNAL_BLOCK_BYTES: usize = 4 << 10;

/// Bytes of waiting entries above which they go to redb at once: writing them twice would cost more than a commit.
pub const JOURNAL_RECORD_BYTES_MAX: usize = JOURNAL_BYTES / 2;

/// redb's own cache of pages. Each shard caches its recent entries, so this cache serves the writer.
pub const LOG_PAGE_CACHE_BYTES: usize = 8 << 20;

/// Bytes of written entries that a shard keeps in memory: some seconds of writes. Replication to a
/// healthy follower and apply then never read from disk an entry that was just written.
pub const LOG_CACHE_BYTES_MAX: usize = 8 << 20;

/// Memory that an entry takes in addition to its payload.
pub const LOG_ENTRY_OVERHEAD_BYTES: usize = 128;

/// Entries that a reader of the log takes at once. A follower that is far behind, or a long apply, does
/// not bring the whole log into memory.
pub const LOG_CHUNK_ENTRIES_MAX: usize = 512;

/// Bytes that a reader of the log takes at once, for the same reason.
pub const LOG_CHUNK_BYTES_MAX: usize = 4 << 20;

/// Growth of a shard's log after which its size is noted. A bound on the log is kept as exactly as this,
/// and 1 GiB has 16,384 notes of 16 bytes.
pub const LOG_MARK_BYTES: u64 = 64 << 10;

/// Bytes of entries that one step deletes, of all shards together; a larger entry goes whole. Appends wait meanwhile, and redb
/// reads what it deletes.
pub const LOG_PURGE_BYTES: usize = 256 << 10;

/// Steps without an fsync between two with one: only an fsync lets redb use the freed pages again.
pub const LOG_PURGE_STEPS_UNSYNCED: u32 = 63;

/// Bytes that an entry counts for [`LOG_PURGE_BYTES`] in addition to its own: 128 small entries take as long.
pub const LOG_PURGE_ENTRY_BYTES: usize = 2 << 10;

/// Bytes that one transaction deletes for a shard at a start, when no append waits.
pub const LOG_START_PURGE_BYTES: usize = 16 << 20;

/// Bytes that the log's file may take for nothing, besides as many as it has of entries: less is not worth a
/// copy of the log.
pub const LOG_WASTE_BYTES_MAX: u64 = 64 << 20;

/// Bytes of one transaction of a copy of the log: a turn or two, for which the log's own commits wait
/// on a slow disk.
pub const LOG_COPY_BYTES: usize = 256 << 10;

/// Bytes of such a transaction in a hurry: with an fsync for each, the copy must outrun the appends.
pub const LOG_COPY_HURRIED_BYTES: usize = 1 << 20;

/// Bytes of the last changes, for which commits of the log wait while a copy takes its place.
pub const LOG_COPY_REST_MAX: u64 = 1 << 20;

/// Passes over the changes since the pass before: each finds fewer, unless the log grows as fast as it is
/// copied. Then the copy is given up.
pub const LOG_COPY_PASSES_MAX: u32 = 16;

/// Writes of the log, at least, from one that stores each shard's last committed entry to the next. A start
/// applies up to the stored entry at once, and the rest when a leader says that it is committed.
/// The system group does not wait so long (`log/writer.rs`). The entry is stored only once the log holds it, so that a start
/// never looks for missing entries.
pub const LOG_COMMITTED_INTERVAL: u32 = 16;

// Apply.

/// Requests that may wait for the apply worker: openraft sends one at a time, a snapshot another.
pub const APPLY_REQUESTS_MAX: usize = 4;

/// Entries that the apply worker gets with one request: some milliseconds of work, tens with slow
/// functions, so that the cost of handing them over does not count.
pub const APPLY_REQUEST_ENTRIES_MAX: usize = 512;

/// Bytes of entries that the apply worker gets with one request, for the same reason.
pub const APPLY_REQUEST_BYTES_MAX: usize = 4 << 20;

/// Entries that end a batch; no pack is divided. They become visible, and are answered, together. Clients go on while apply does
/// the next batch, so new entries wait when apply is done with all.
pub const APPLY_BATCH_ENTRIES_MAX: usize = 32;

// A batch is a part of a request.
const _: () = assert!(APPLY_BATCH_ENTRIES_MAX <= APPLY_REQUEST_ENTRIES_MAX);

/// Memory for writes that are applied but not in the file: some ten thousand small entries. A flush then
/// writes each page of the file once for many of them, and a start after a crash applies them
/// again within about a second. A shard takes at most twice this and a batch. Its encoded change sets have
/// the same bound once more; those that a watch has read are also kept decoded.
pub const MEMTABLE_BYTES_MAX: usize = 32 << 20;

/// Writes count as a backlog of the work on the file when the next memtable has this part of its bound: the other three quarters leave
/// the work time to end before apply has to wait.
pub const HURRY_PART: usize = 4;

/// Memory that a buffered record, outcome or alias takes in addition to its own bytes: its place in a
/// map, and the overhead of the allocator for two small pieces.
pub const RECORD_OVERHEAD_BYTES: usize = 256;

/// Bytes of records that a batch reads from the file and keeps for its later entries.
pub const BATCH_CACHE_BYTES_MAX: usize = 4 << 20;

/// Aliases that apply remembers: more than are called at the same time. When all are taken, apply forgets
/// them and begins anew.
pub const ALIAS_CACHE_MAX: usize = 1024;

/// Digests that a shard keeps in memory: two seconds at the highest measured rate of entries, so that a
/// check each second still finds the very entry at which replicas part. Half a MiB for a busy
/// shard, nothing for an idle one. Older entries can only be compared as a whole.
pub const DIGESTS_MAX: usize = 65_536;

// The state in SQLite.

/// SQLite's page cache of the writing connection, and of the one that apply reads through, in KiB.
pub const STATE_PAGE_CACHE_KIB: i32 = 16 << 10;

/// SQLite's page cache of the connection of a pinned view, in KiB: it goes through the file once.
pub const PINNED_PAGE_CACHE_KIB: i32 = 256;

/// Statements that a connection keeps prepared: more than exist.
pub const STATEMENTS_MAX: usize = 64;

/// Read connections of a shard that stay open for the next reads. More may read at once; they open
/// connections of their own.
pub const IDLE_CONNECTIONS_MAX: usize = 8;

/// Bytes of a key and its value up to which both are in one row. SQLite keeps at most 1,002 bytes of
/// a row without a rowid in a page of 4 KiB ("Database File Format", section 1.6), with the numbers;
/// of a longer one it keeps half as much, and the rest takes pages of its own. In a table with rowids
/// values of 1,000 bytes take a third of that room, those of 4,000 nine tenths, and all about half of
/// the time to read and to write (`docs/performance.md`, "Large values").
pub const INLINE_BYTES_MAX: usize = 900;

/// Growth of the write-ahead log after which it is copied into the database: an fsync of the state
/// for every 64 MiB of changes, some hundred thousand small entries.
pub const CHECKPOINT_BYTES: u64 = 64 << 20;

/// Bytes of the write-ahead log that stay when a shard gives room back: less is not worth an fsync.
pub const WAL_AT_REST_BYTES_MAX: u64 = 1 << 20;

/// Free pages that a state's file may have, besides as many as the state uses. With more the state is copied
/// to a new file. A snapshot may be larger than its state by as much.
pub const STATE_WASTE_BYTES_MAX: u64 = 4 << 20;

/// Free room that a copy of the log's or a state's file must leave on the disk: as much as a state's latest changes
/// take before they are in its file.
pub const COPY_ROOM_LEFT_BYTES: u64 = 64 << 20;

/// Longest wait of a checkpoint for readers: much longer than apply reads for one batch. If the wait was
/// too short, as during a snapshot, the next checkpoint copies the rest.
pub const CHECKPOINT_WAIT: Duration = Duration::from_millis(100);

/// Bytes of change sets in one row of the file: a reader of the change log reads rows whole.
pub const CHANGE_ROW_BYTES: usize = 64 << 10;

/// Rows of forgotten change sets that one flush removes: 64 MiB, more than a flush writes.
pub const FORGOTTEN_CHANGE_ROWS_MAX: u32 = 1_024;

/// Batches of change sets that a reader takes from memory at a time, for apply waits meanwhile.
pub const CHANGE_BATCHES_READ: usize = 256;

/// Bytes of records that a view of the past may hold in memory, for keys that have changed since.
pub const PAST_BYTES_MAX: usize = 64 << 20;

/// Bytes of forgotten outcomes that are not worth cleaning up: they load in milliseconds.
pub const UNCLEANED_OUTCOME_BYTES: usize = 4 << 20;

/// Size of a row of outcomes: the outcome that passes this size ends the row. SQLite reads and writes
/// rows whole.
pub const OUTCOME_ROW_BYTES: usize = 1 << 20;

// Snapshots.

/// Largest state that is copied whenever Raft asks for a snapshot: some tenths of a second.
pub const SMALL_STATE_BYTES: u64 = 16 << 20;

/// Bytes that are read at once when a snapshot's file is copied or hashed.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
