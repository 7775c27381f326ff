//! [`RangeReads`]: the ranges that a transaction has read on each shard, merged where possible.
//!
//! ```text
//! scan a..c at r5                    a..c since r5
//! scan c..f at r8, a..c unchanged    a..c since r8, c..f since r8: merged to a..f since r8
//! ```
//!
//! Guarantees that equal, nested, overlapping and adjacent ranges are merged into one read if the
//! earlier one was validated when the later one was read. Ranges read concurrently are kept
//! separate. Out of scope: sending requests (`attempt.rs`).

use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::transaction::Read;

/// The ranges that a transaction has read.
#[derive(Default)]
pub struct RangeReads(Vec<RangeRead>);

/// A range of a shard, as it was at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeRead {
    pub shard: ShardId,
    pub range: KeyRange,
    pub since: Revision,
}

impl RangeReads {
    /// Returns the ranges read on a shard, which the next request to that shard must validate.
    pub fn on(&self, shard: ShardId) -> Vec<RangeRead> {
        self.0.iter().filter(|read| read.shard == shard).cloned().collect()
    }

    /// Records that the ranges in `held` were unchanged as of `revision`.
    pub fn hold_until(&mut self, held: &[RangeRead], revision: Revision) {
        for read in self.0.iter_mut().filter(|read| held.contains(read)) {
            read.since = read.since.max(revision);
        }
    }

    /// Adds a range, merging it with the ranges that were validated at the same revision.
    pub fn add(&mut self, read: RangeRead) {
        if read.range.is_empty() {
            return;
        }
        self.0.push(read);
        self.0.sort_by(|a, b| {
            let order = |read: &RangeRead| (read.shard, read.since, read.range.start.clone());
            order(a).cmp(&order(b))
        });
        self.0.dedup_by(|next, read| {
            let is_same = (next.shard, next.since) == (read.shard, read.since);
            let touches = read.range.end.as_ref().is_none_or(|end| next.range.start <= *end);
            if is_same && touches {
                let end = read.range.end.take().zip(next.range.end.take());
                read.range.end = end.map(|(end, next)| end.max(next));
            }
            is_same && touches
        });
    }

    /// Returns the read set for the selected shards.
    pub fn reads(&self, is_wanted: impl Fn(ShardId) -> bool) -> impl Iterator<Item = Read> {
        self.0.iter().filter(move |read| is_wanted(read.shard)).map(|read| Read::Range {
            range: read.range.clone(),
            unchanged_since: read.since,
            shard: Some(read.shard),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads ranges in sequence. If `looks` is set, each read validates the earlier ones.
    fn check(looks: bool, ranges: &[KeyRange], want: &[(KeyRange, u64)]) {
        let shard = ShardId::new(1);
        let mut reads = RangeReads::default();
        for (range, revision) in ranges.iter().zip(5..) {
            let since = Revision::new(revision);
            let held = if looks { reads.on(shard) } else { vec![] };
            reads.hold_until(&held, since);
            reads.add(RangeRead { shard, range: range.clone(), since });
        }
        let found: Vec<_> =
            reads.0.into_iter().map(|read| (read.range, read.since.get())).collect();
        assert_eq!(found, want, "{ranges:?}");
    }

    #[test]
    fn consecutive_range_reads_are_merged() {
        let range = |start: &'static str, end: &'static str| KeyRange::from(start..end);
        check(true, &vec![range("a", "c"); 8], &[(range("a", "c"), 12)]);
        check(true, &[range("a", "f"), range("b", "c")], &[(range("a", "f"), 6)]);
        check(true, &[range("b", "c"), range("a", "f")], &[(range("a", "f"), 6)]);
        check(true, &[range("a", "c"), range("c", "f")], &[(range("a", "f"), 6)]);
        check(true, &[range("b", "d"), KeyRange::from("c"..)], &[(KeyRange::from("b"..), 6)]);
        check(true, &[KeyRange::from("b"..), range("c", "d")], &[(KeyRange::from("b"..), 6)]);
        check(
            true,
            &[range("a", "b"), range("c", "d")],
            &[(range("a", "b"), 6), (range("c", "d"), 6)],
        );
        check(true, &[range("b", "b")], &[]);
    }

    #[test]
    fn concurrent_range_reads_keep_their_revisions() {
        let range = |start: &'static str, end: &'static str| KeyRange::from(start..end);
        let both = [(range("b", "c"), 5), (range("a", "f"), 6)];
        check(false, &[range("b", "c"), range("a", "f")], &both);
    }
}
