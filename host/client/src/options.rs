//! Options for connections, reads and scans.

use std::time::Duration;

use aspen_core::ids::{Revision, Timestamp};
use aspen_core::view::At;
use aspen_protocol::{Consistency, RowFields};

/// Maximum total bytes of keys and values that a scan buffers. A scan may exceed this to hold two
/// entries per shard.
pub const SCAN_BUFFER_BYTES: usize = 16 << 20;

/// Client timeouts.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Timeout for a request, including retries. The default is 30 s. Finishing a large upload
    /// may take longer, and a transfer that is making progress gets one more second.
    ///
    /// Opening a session, fetching a function's routing and binding an idempotency key are separate
    /// requests, so one operation can take several timeouts.
    ///
    /// A client has a window of 1,024 writes per shard, counted from the oldest unfinished one,
    /// and a second one for each function and for plain writes. Further writes wait (backpressure),
    /// and their timeout starts when they are sent.
    pub timeout: Duration,
    /// Timeout of the first attempt at one node. The default is 5 s. The timeout doubles after each
    /// attempt that times out. An upload, which is compiled first, gets at least 45 s, and the
    /// removal of a node gets at least 12 s. A request of 32 KiB or more is not sent again while
    /// its node is alive and has a quorum.
    pub attempt_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { timeout: Duration::from_secs(30), attempt_timeout: Duration::from_secs(5) }
    }
}

impl Options {
    /// Sets [`timeout`](field@Self::timeout).
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets [`attempt_timeout`](field@Self::attempt_timeout).
    #[must_use]
    pub fn attempt_timeout(self, attempt_timeout: Duration) -> Self {
        Self { attempt_timeout, ..self }
    }
}

/// The state that a read observes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadAt {
    /// The current state. The read is linearizable; in a scan, each page is a separate read.
    #[default]
    Latest,
    /// A state that is stale by at most this duration, according to the responding node's clock.
    /// Any replica can serve the read.
    Stale(Duration),
    /// One snapshot of the current state for a whole scan. Equivalent to `Latest` in other reads.
    ///
    /// A key scan pins a view on each shard, which is a point in the strict serial order. A table
    /// scan instead reads as of [`Time`](Self::Time) with the present time, which orders commits by
    /// their timestamps and needs the change log.
    Snapshot,
    /// The state as of a revision. Revisions are per shard, so the read must not span shards.
    Revision(Revision),
    /// The state as of a commit timestamp, consistent across shards.
    Time(Timestamp),
}

impl ReadAt {
    pub(crate) fn consistency(self) -> Consistency {
        let Self::Stale(max_age) = self else { return Consistency::Linearizable };
        Consistency::Stale { max_age_ms: u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX) }
    }

    pub(crate) fn historical(self) -> Option<At> {
        match self {
            Self::Revision(revision) => Some(At::Revision(revision)),
            Self::Time(time) => Some(At::Time(time)),
            Self::Latest | Self::Stale(_) | Self::Snapshot => None,
        }
    }
}

impl From<At> for ReadAt {
    fn from(at: At) -> Self {
        match at {
            At::Revision(revision) => Self::Revision(revision),
            At::Time(time) => Self::Time(time),
        }
    }
}

/// Scan options. The default is a forward, unlimited scan in which each page is linearizable.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ScanOptions {
    /// Scan from the last key to the first.
    pub reverse: bool,
    /// Omit values.
    pub keys_only: bool,
    /// The maximum number of entries.
    pub limit: Option<usize>,
    /// The state to read.
    pub at: ReadAt,
    /// The fields of rows that are needed, if not all are.
    pub(crate) fields: Option<RowFields>,
}

impl ScanOptions {
    /// Sets [`reverse`](field@Self::reverse).
    #[must_use]
    pub fn reverse(self, reverse: bool) -> Self {
        Self { reverse, ..self }
    }

    /// Sets [`keys_only`](field@Self::keys_only).
    #[must_use]
    pub fn keys_only(self, keys_only: bool) -> Self {
        Self { keys_only, ..self }
    }

    /// Sets [`limit`](field@Self::limit).
    #[must_use]
    pub fn limit(self, limit: impl Into<Option<usize>>) -> Self {
        Self { limit: limit.into(), ..self }
    }

    /// Sets [`at`](field@Self::at).
    #[must_use]
    pub fn at(self, at: ReadAt) -> Self {
        Self { at, ..self }
    }
}
