//! [`SpaceAlarm`]: how much a shard may still grow while one of its disks is nearly full.
//!
//! Out of scope: enforcing it (`apply/space.rs`), and choosing the allowance (`aspen-node`).

use serde::{Deserialize, Serialize};

/// The limits of a shard under the space alarm, and what it has used since the alarm was raised.
/// The fields are narrow because every entry copies the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceAlarm {
    /// The bytes by which each kind of state may grow. Each kind has this much for itself, so that
    /// none can starve another.
    pub allowance: u32,
    /// The bytes by which the consumers' keys and leases have grown.
    pub consumers: u32,
    /// The bytes by which the timers have grown, by recording their runs.
    pub timers: u32,
    /// The bytes of the tombstones that the keys created since will leave, and by which sums
    /// have become longer.
    pub new_keys: u32,
    /// The number of sessions above which idle ones are closed.
    pub sessions_max: u32,
    /// The size of the cached outcomes above which their sessions are closed.
    pub session_bytes_max: u32,
}

impl SpaceAlarm {
    /// True if a kind of state that has grown by `used` bytes may grow by `more`.
    pub fn allows(&self, used: u32, more: u64) -> bool {
        more == 0 || u64::from(used) + more <= u64::from(self.allowance)
    }
}
