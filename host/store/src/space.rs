//! Free disk space, and its use by a node's snapshots and vacuums.
//!
//! Guarantees that copies, and the flushes that precede them, start only if they fit on the disk
//! together. The simulator never sees the real disk. Out of scope: raising the space alarm
//! (`aspen-node`).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::limits::{CHECKPOINT_BYTES, JOURNAL_BYTES, STATE_WASTE_BYTES_MAX};

/// Minimum free disk space that must remain after a state file is copied. This leaves space for
/// the log and small flushes.
const COPY_FREE_BYTES_MIN: u64 = 64 << 20;

/// On a small disk, [`COPY_FREE_BYTES_MIN`] and `LOG_SEGMENT_BYTES` are reduced to the disk's
/// size divided by this.
const SMALL_DISK_DIVISOR: u64 = 32;

/// Replaces [`STATE_WASTE_BYTES_MAX`] and [`CHECKPOINT_BYTES`] under the space alarm.
const ALARM_WASTE_BYTES_MAX: u64 = 256 << 10;

/// Under the space alarm, a state file or snapshot is rewritten if that reclaims the size of its
/// data divided by this. Otherwise, half of the data would have to be deleted to free any space.
const ALARM_WASTE_DIVISOR: u64 = 16;

/// The capacity of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// The space available to an unprivileged process.
    pub free: u64,
}

#[cfg(madsim)]
static SIMULATED: aspen_core::sync::Mutex<Vec<(std::path::PathBuf, DiskSpace)>> =
    aspen_core::sync::Mutex::new(Vec::new());

impl DiskSpace {
    /// Measures the file system that holds `path`. Returns `None` if it reports no size.
    #[cfg(not(madsim))]
    pub fn of(path: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some(Self { total: bytes(disk.f_blocks), free: bytes(disk.f_bavail) })
    }

    /// Returns the capacity that was last simulated for a directory that holds `path`, if any.
    #[cfg(madsim)]
    pub fn of(path: &Path) -> Option<Self> {
        let disks = SIMULATED.lock();
        disks.iter().rfind(|(directory, _)| path.starts_with(directory)).map(|(_, disk)| *disk)
    }

    /// Makes this the capacity that is measured for everything under `directory`.
    #[cfg(madsim)]
    pub fn simulate(self, directory: &Path) {
        let mut disks = SIMULATED.lock();
        disks.retain(|(other, _)| other != directory);
        disks.push((directory.to_path_buf(), self));
    }

    /// Returns true if writing `bytes` leaves space for the log and small flushes.
    pub fn fits(self, bytes: u64) -> bool {
        self.free >= self.needed(bytes)
    }

    /// Returns the free space at which `bytes` fit.
    pub fn needed(self, bytes: u64) -> u64 {
        bytes.saturating_add(self.scaled(COPY_FREE_BYTES_MIN))
    }

    /// Like [`Self::fits`], with a smaller margin, for a step that is needed to reclaim space.
    pub(crate) fn fits_briefly(self, bytes: u64) -> bool {
        self.free >= bytes.saturating_add(2 * JOURNAL_BYTES as u64)
    }

    /// Returns true if half of the margin that [`Self::fits`] leaves has been used.
    pub(crate) fn is_nearly_full(self) -> bool {
        self.free < self.needed(0) / 2
    }

    /// Reduces a size that would be too large a part of this disk.
    pub(crate) fn scaled(self, bytes: u64) -> u64 {
        bytes.min(self.total / SMALL_DISK_DIVISOR)
    }
}

/// The disk space that a node's replicas share. A clone is another handle to the same budget.
#[derive(Clone, Debug, Default)]
pub struct SpaceBudget {
    claimed: Arc<AtomicU64>,
    is_alarmed: Arc<AtomicBool>,
    has_deferred: Arc<AtomicBool>,
}

/// The space for a copy or a flush in progress, which is released on drop.
#[derive(Debug)]
pub(crate) struct SpaceClaim {
    claimed: Arc<AtomicU64>,
    bytes: u64,
}

impl SpaceBudget {
    /// Sets whether even small amounts of space are worth a vacuum or a new snapshot.
    pub fn set_alarm(&self, is_raised: bool) {
        self.is_alarmed.store(is_raised, Ordering::Relaxed);
    }

    /// Claims space on the disk that holds `path`, if it fits in addition to the other claims.
    pub(crate) fn claim(&self, path: &Path, bytes: u64) -> Option<SpaceClaim> {
        self.claim_if(DiskSpace::fits, path, bytes)
    }

    /// Like [`Self::claim`], with the smaller margin of [`DiskSpace::fits_briefly`].
    pub(crate) fn claim_briefly(&self, path: &Path, bytes: u64) -> Option<SpaceClaim> {
        self.claim_if(DiskSpace::fits_briefly, path, bytes)
    }

    fn claim_if(
        &self,
        fits: fn(DiskSpace, u64) -> bool,
        path: &Path,
        bytes: u64,
    ) -> Option<SpaceClaim> {
        let all = self.claimed.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let claim = SpaceClaim { claimed: self.claimed.clone(), bytes };
        let Some(disk) = DiskSpace::of(path).filter(|disk| !fits(*disk, all)) else {
            return Some(claim);
        };
        if !fits(disk, bytes) {
            self.defer();
        }
        None
    }

    /// Returns true while a snapshot or a vacuum is running.
    pub fn is_copying(&self) -> bool {
        self.claimed.load(Ordering::Relaxed) > 0
    }

    /// Records that a step that reclaims space was deferred for lack of space.
    pub(crate) fn defer(&self) {
        self.has_deferred.store(true, Ordering::Relaxed);
    }

    /// Returns true if a step has been deferred since the last call.
    pub fn take_deferred(&self) -> bool {
        self.has_deferred.swap(false, Ordering::Relaxed)
    }

    /// Returns the growth of a state's write-ahead log at which a flush checkpoints it.
    pub(crate) fn wal_growth_max(&self) -> u64 {
        if self.is_alarmed.load(Ordering::Relaxed) {
            ALARM_WASTE_BYTES_MAX
        } else {
            CHECKPOINT_BYTES
        }
    }

    /// Returns the unused space above which a file with `used` bytes of data is rewritten.
    pub(crate) fn waste_max(&self, used: u64) -> u64 {
        if self.is_alarmed.load(Ordering::Relaxed) {
            ALARM_WASTE_BYTES_MAX.max(used / ALARM_WASTE_DIVISOR)
        } else {
            STATE_WASTE_BYTES_MAX.max(used)
        }
    }
}

impl Drop for SpaceClaim {
    fn drop(&mut self) {
        self.claimed.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use super::*;

    #[test]
    fn storage_concurrent_copies_must_fit_together() {
        let dir = tempfile::tempdir().unwrap();
        let budget = SpaceBudget::default();
        let total = DiskSpace::of(dir.path()).unwrap().total;
        assert!(budget.claim(dir.path(), total).is_none() && budget.take_deferred());
        let unmeasured = budget.claim(Path::new("/nowhere/at/all"), total).unwrap();
        assert!(budget.claim(dir.path(), 1).is_none());
        assert!(budget.claim_briefly(dir.path(), 1).is_none());
        assert!(!budget.take_deferred(), "these only wait for the other");
        drop(unmeasured);
        assert!(budget.claim(dir.path(), 1).is_some());
    }
}
