//! Scan options and memory limits.

use aspen_core::protocol::{At, Consistency};

/// Bytes of keys and values that a scan buffers in total, provided two entries per shard fit.
pub const SCAN_BUFFER_BYTES: usize = 16 << 20;

/// Scan options. The default is a forward, unlimited scan in which each page is linearizable.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScanOptions {
    /// Scan from the last key to the first.
    pub reverse: bool,
    /// Omit values.
    pub keys_only: bool,
    /// Maximum number of entries; 0 means no limit.
    pub limit: usize,
    /// The maximum staleness of the results.
    pub consistency: Consistency,
    /// Read one snapshot across all shards. This is linearizable, so it excludes stale reads.
    pub snapshot: bool,
    /// Read as of a past point in time. Implies `snapshot`, but blocks nothing. Revisions are per
    /// shard, so a revision requires a single-shard range.
    pub at: Option<At>,
}
