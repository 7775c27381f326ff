//! [`ReshardStep`]: the log entries that change the shard count.
//!
//! The serialization rules in `command.rs` apply. Out of scope: the protocol (`apply/reshard.rs`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{LeaseId, Revision, ShardId, Timestamp};
use crate::key::Key;
use crate::state::LeaseImage;
use crate::view::Record;

/// One step of a change of the shard count. Any step may be repeated or arrive late.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardStep {
    /// Joins the job, and unseals the shard if an earlier attempt has sealed it.
    Begin { attempt: u32 },
    /// Stores copies of records on a target.
    Import(Import),
    /// Stores a source's leases on a target.
    Settings(Settings),
    /// Records on a source that the targets have stored its imports.
    Sent {
        /// The revision through which all changes have been sent.
        through: Revision,
        /// The page of keys that has been sent, if any.
        page: Option<SentPage>,
    },
    /// Counts more keys toward the quotas' usage under the new layout.
    Count,
    /// Stops serving requests.
    Seal { attempt: u32 },
    /// Starts serving requests under the new layout, from this revision and time.
    Switch { revision: Revision, time: Timestamp },
    /// Abandons the job.
    Cancel,
    /// Deletes some hidden records.
    Sweep,
    /// Makes a shard number its leases above `last`, which another shard may have issued.
    SkipLeases { last: LeaseId },
}

/// Records for a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    pub source: ShardId,
    /// The source's revision at which the records were read.
    pub as_of: Revision,
    /// The records; `None` for a key that does not exist.
    pub records: Vec<(Key, Option<Record>)>,
    /// The leases that implement the records' TTLs, ordered by id. One is missing only if its key
    /// has changed since.
    pub leases: Vec<LeaseImage>,
}

/// A page of a source's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentPage {
    /// The first key of the next page, or `None` after the last page.
    pub next: Option<Bytes>,
    /// The number of keys visited.
    pub keys: u64,
}

/// The state of a sealed source that is not in its change log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The attempt that has sealed the source.
    pub sealed_by: u32,
    /// Leases that clients refer to by id.
    pub leases: Vec<LeaseImage>,
    pub timers_paused: bool,
}
