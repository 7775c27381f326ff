//! A shard's manifest: its vote, its log bounds, and the segments that hold its entries.
//!
//! ```text
//! extents                 5..40 in segment 1 | 40..90 in segment 2 | 90..95 in segment 3
//! purge up to 49                               50..90 in segment 2 | 90..95 in segment 3
//! truncate from 80                             50..80 in segment 2
//! ```
//!
//! Guarantees that extents are ordered, disjoint and not empty. An entry outside the extents is not
//! part of the log, even if a segment still contains it. Out of scope: disk access.

use std::collections::BTreeMap;
use std::ops::Range;

use aspen_core::ids::{LayoutId, ShardId};
use serde::{Deserialize, Serialize};

use super::sizes::LogSizes;
use crate::types::{LogId, Vote};

pub type Manifests = BTreeMap<ShardId, ShardManifest>;

/// Everything that the log stores about a shard, except for its entries. See `tail.rs` for the
/// meaning of the bounds.
#[derive(Default, Serialize, Deserialize)]
pub struct ShardManifest {
    pub vote: Option<Vote>,
    pub acknowledged: Option<LogId>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    pub extents: Vec<Extent>,
    pub generation: LayoutId,
}

/// Consecutive entries of one shard in one segment.
#[derive(Serialize, Deserialize)]
pub struct Extent {
    pub segment: u64,
    pub indexes: Range<u64>,
    /// The total size of the entries, in bytes. This is an estimate if entries have been removed
    /// from the extent.
    pub bytes: u64,
}

impl ShardManifest {
    /// Records that the entry at `index` is in `segment`. The entry must be either newly appended
    /// or the first entry of an extent.
    pub fn place(&mut self, index: u64, segment: u64, bytes: u64) {
        let at = self.extents.partition_point(|extent| extent.indexes.end <= index);
        if let Some(old) = self.extents.get_mut(at) {
            assert_eq!(old.indexes.start, index, "an extent is moved from its start");
            (old.indexes.start, old.bytes) = (index + 1, old.bytes.saturating_sub(bytes));
            if old.indexes.is_empty() {
                self.extents.remove(at);
            }
        }
        match self.extents[..at].last_mut() {
            Some(last) if last.segment == segment && last.indexes.end == index => {
                (last.indexes.end, last.bytes) = (index + 1, last.bytes + bytes);
            }
            _ => self.extents.insert(at, Extent { segment, indexes: index..index + 1, bytes }),
        }
    }

    /// Removes the entries outside `keep`.
    pub fn retain(&mut self, keep: Range<u64>, sizes: &LogSizes) {
        self.extents.retain_mut(|extent| {
            let kept = extent.indexes.start.max(keep.start)..extent.indexes.end.min(keep.end);
            if !kept.is_empty() && kept != extent.indexes {
                let estimate = sizes.between(kept.start.saturating_sub(1), kept.end - 1);
                extent.bytes = extent.bytes.min(estimate);
            }
            extent.indexes = kept;
            !extent.indexes.is_empty()
        });
    }
}
