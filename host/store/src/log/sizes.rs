//! Tracks a shard's log size by index, to measure ranges and decide how much to purge.
//!
//! ```text
//! index   1 ... 40 | 41 ... 44 | 45 ........ 300 | 301 ..
//! bytes        64K        138K              203K     210K     counted from the start of the log
//! ```
//!
//! Guarantees that sizes are accurate to within [`LOG_SAMPLE_BYTES`] or one entry, whichever is
//! larger, because the size is sampled at that interval instead of per entry. Out of scope: page
//! rounding in the file (`segment.rs`). After a restart, older segments have only estimates.

use std::collections::VecDeque;
use std::ops::Range;

/// Number of bytes appended to a log between samples of its size. This determines how precisely log
/// size limits are enforced. A 1 GiB log needs 16,384 samples of 16 bytes each.
const LOG_SAMPLE_BYTES: u64 = 64 << 10;

/// Size samples for a log that is appended at the back and purged from the front.
#[derive(Debug, Default)]
pub struct LogSizes {
    /// Pairs of a log index and the cumulative size of the entries up to that index.
    marks: VecDeque<(u64, u64)>,
    /// Total size of the deleted entries, in bytes.
    deleted: u64,
    /// Total size of all entries, including deleted ones, in bytes.
    total: u64,
    /// The index of the last entry.
    last: u64,
}

impl LogSizes {
    /// Accounts for a newly appended entry.
    pub fn push(&mut self, index: u64, bytes: usize) {
        (self.last, self.total) = (index, self.total + bytes as u64);
        let marked = self.marks.back().map_or(self.deleted, |(_, upto)| *upto);
        if self.total - marked >= LOG_SAMPLE_BYTES {
            self.marks.push_back((index, self.total));
        }
    }

    /// Accounts for entries of which only the total size is known.
    pub fn push_evenly(&mut self, mut indexes: Range<u64>, mut bytes: u64) {
        while !indexes.is_empty() {
            let left = indexes.end - indexes.start;
            let count = (left * LOG_SAMPLE_BYTES).div_ceil(bytes.max(1)).min(left);
            let share = bytes * count / left;
            (indexes.start, bytes) = (indexes.start + count, bytes - share);
            self.push(indexes.start - 1, share as usize);
        }
    }

    /// Removes the entries starting at `index`.
    pub fn truncate(&mut self, index: u64) {
        if index > self.last {
            return;
        }
        while self.marks.pop_back_if(|(marked, _)| *marked >= index).is_some() {}
        self.total = self.marks.back().map_or(self.deleted, |(_, upto)| *upto);
        self.last = index.saturating_sub(1);
    }

    /// Removes the entries up to `index`.
    pub fn purge(&mut self, index: u64) {
        self.deleted = self.upto(index);
        while self.marks.pop_front_if(|(marked, _)| *marked <= index).is_some() {}
    }

    /// Returns the size of the entries after `after`, up to `upto`.
    pub fn between(&self, after: u64, upto: u64) -> u64 {
        self.upto(upto).saturating_sub(self.upto(after))
    }

    /// Returns the last index to purge so that the remaining entries through `upto` total at most
    /// `bytes`, or `None` if no purge is needed.
    pub fn cut(&self, upto: u64, bytes: u64) -> Option<u64> {
        let excess = self.upto(upto).checked_sub(bytes).filter(|excess| *excess > self.deleted)?;
        let at = self.marks.partition_point(|(_, marked)| *marked < excess);
        Some(self.marks.get(at).map_or(upto, |(index, _)| *index).min(upto))
    }

    fn upto(&self, index: u64) -> u64 {
        if index >= self.last {
            return self.total;
        }
        let after = self.marks.partition_point(|(marked, _)| *marked <= index);
        let before = after.checked_sub(1).and_then(|at| self.marks.get(at));
        before.map_or(self.deleted, |(_, upto)| *upto)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = LOG_SAMPLE_BYTES as usize;

    #[test]
    fn storage_log_sizes_follow_the_log() {
        let mut sizes = LogSizes::default();
        (1..=10).for_each(|index| sizes.push(index, LARGE));
        assert_eq!(sizes.between(0, 10), 10 * LOG_SAMPLE_BYTES);
        assert_eq!(sizes.between(4, 7), 3 * LOG_SAMPLE_BYTES);
        assert_eq!(sizes.cut(8, 2 * LOG_SAMPLE_BYTES), Some(6), "7 and 8 stay");
        assert_eq!(sizes.cut(8, 8 * LOG_SAMPLE_BYTES), None);
        assert_eq!(sizes.cut(8, 0), Some(8));
        sizes.purge(6);
        assert_eq!((sizes.between(0, 10), sizes.cut(8, 0)), (4 * LOG_SAMPLE_BYTES, Some(8)));
        assert_eq!(sizes.cut(8, 2 * LOG_SAMPLE_BYTES), None, "nothing is deleted twice");
        sizes.truncate(9);
        sizes.push(9, 1);
        assert_eq!(sizes.between(6, 9), 2 * LOG_SAMPLE_BYTES + 1);
        // Simulate installing a snapshot that extends past the end of the log.
        sizes.purge(500);
        assert_eq!((sizes.between(0, 600), sizes.cut(600, 0)), (0, None));
        sizes.push(501, 7);
        assert_eq!(sizes.between(500, 501), 7);
    }

    #[test]
    fn storage_log_sizes_spread_a_total_evenly() {
        let mut sizes = LogSizes::default();
        sizes.push_evenly(1..10_001, 2_000_003);
        assert_eq!(sizes.between(0, 10_000), 2_000_003);
        assert!(sizes.between(0, 5_000).abs_diff(1_000_000) <= LOG_SAMPLE_BYTES);
    }

    #[test]
    fn storage_log_sizes_are_accurate_to_one_sample() {
        let mut sizes = LogSizes::default();
        (1..=100_000).for_each(|index| sizes.push(index, 200));
        let found = sizes.between(30_000, 70_000);
        assert!(found.abs_diff(40_000 * 200) <= LOG_SAMPLE_BYTES, "{found}");
        let cut = sizes.cut(90_000, 1_000_000).unwrap();
        assert!(cut.abs_diff(85_000) <= LOG_SAMPLE_BYTES / 200, "{cut}");
        assert!(sizes.marks.len() <= 100_000 * 200 / LARGE + 1);
    }
}
