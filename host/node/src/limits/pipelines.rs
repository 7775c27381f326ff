//! Limits for batching and pipelining appends, read index rounds and snapshots.
//!
//! Out of scope: the transport's windows (`aspen_net::limits`).

use std::time::Duration;

/// Maximum total size of the entries in one Raft message. A message that exceeds this by one entry
/// still fits in an 8 MiB frame.
pub const APPEND_BYTES_MAX: usize = 1 << 20;

/// Maximum number of entries per Raft message.
pub const APPEND_ENTRIES_MAX: u64 = 1024;

/// How long a leader waits for more entries before sending a follower a message that carries only
/// the commit index. A client issuing back-to-back requests sends its next one within a millisecond
/// or two.
pub const COMMIT_WAIT: Duration = Duration::from_millis(5);

/// How long an append may make no progress, excluding round trips. It is longer than a typical disk
/// stall.
pub const APPEND_WAIT: Duration = Duration::from_secs(1);

/// Maximum size of the first append to a follower, unless one entry is larger. The follower may
/// reject it or already have its entries.
pub const APPEND_PROBE_BYTES: usize = 8 << 10;

/// Maximum number of a shard's appends in flight to one follower. With one append per
/// [`BATCH_WAIT`], this fills a round trip of 320 ms.
pub const APPENDS_IN_FLIGHT_MAX: usize = 32;

/// No further append is sent to a follower while this many bytes of a shard are in flight to it.
/// This exceeds the transport's receive window.
pub const APPEND_WINDOW_BYTES: usize = 3 << 20;

/// Maximum time that a small proposal batch stays open while an earlier one is in flight. On a
/// local network, the earlier batch normally commits sooner.
pub const BATCH_WAIT: Duration = Duration::from_millis(10);

/// How long an append or a read index round waits for the previous one before it overlaps with it.
/// Appends to a follower with a shorter round trip do not overlap, which keeps batches large.
pub const PIPELINE_DELAY: Duration = Duration::from_millis(5);

/// How long an append or snapshot chunk waits for an earlier one that it has overtaken. It is then
/// rejected, and the leader sends it again. This allows for a full window at 26 kB/s. A stalled
/// transfer is detected much sooner, by the leader.
pub const REORDER_WAIT: Duration = Duration::from_secs(120);

/// Chunk size for snapshot transfers.
pub const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

/// Maximum number of a snapshot's chunks in flight. Two fill the transport's receive window, and
/// the others cover the time that the receiver takes to write them.
pub const SNAPSHOT_CHUNKS_IN_FLIGHT_MAX: usize = 4;

/// How long the transfer of a snapshot chunk may make no progress.
pub const SNAPSHOT_CHUNK_WAIT: Duration = Duration::from_secs(10);

/// Rate limit for sending a snapshot, so that shards on both nodes keep making progress. At this
/// rate, sending a gigabyte takes 16 seconds.
pub const SNAPSHOT_BYTES_PER_SECOND: u64 = 64 << 20;

/// The slowest rate at which a replica is expected to install a snapshot. The response to the last
/// chunk follows the installation, and a timeout makes the leader send the whole snapshot again.
pub const SNAPSHOT_INSTALL_BYTES_PER_SECOND: u64 = 8 << 20;
