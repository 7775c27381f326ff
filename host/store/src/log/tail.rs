//! The part of a shard's log that is in memory: its bounds, and its latest entries.
//!
//! ```text
//! index    1 .. purged | purged+1 .......... | first cached ........... last
//!          deleted     | read from redb      | in memory, written or about to be
//! ```
//!
//! Guarantees that an entry is readable as soon as it is appended, because it is never evicted
//! before it reaches redb. When the cache is full, persisted entries are evicted oldest first. Out
//! of scope: disk access.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use aspen_core::ids::{LayoutId, ShardId};
use aspen_core::sync::Mutex;
use openraft::EntryPayload;

use super::segment::Segment;
use super::sizes::LogSizes;
use crate::limits::{LOG_CACHE_BYTES_MAX, LOG_ENTRY_OVERHEAD_BYTES};
use crate::memory::MemoryBudget;
use crate::types::{LogId, RaftEntry, Vote};

/// The tails of all shards, shared by the log's handles and writer.
pub type ShardTails = Arc<Mutex<BTreeMap<ShardId, ShardTail>>>;

/// A shard and the part of its log that is in memory.
#[derive(Clone)]
pub struct ShardTail {
    pub shard: ShardId,
    pub memory: Arc<Mutex<Tail>>,
}

/// Returns the tail of `shard`, creating an empty one if necessary.
pub fn tail_of(shards: &ShardTails, shard: ShardId) -> ShardTail {
    shards
        .lock()
        .entry(shard)
        .or_insert_with(|| ShardTail { shard, memory: Arc::default() })
        .clone()
}

/// The bounds of a shard's log and its latest entries.
#[derive(Default)]
pub struct Tail {
    /// The generation of the Raft group to which the vote and the entries belong.
    pub generation: LayoutId,
    /// The last vote that is on disk.
    pub vote: Option<Vote>,
    /// The last log entry that this node held before its previous replica of the shard was deleted.
    /// It is kept until the current log reaches that entry.
    pub acknowledged: Option<LogId>,
    /// The last committed entry reported by openraft.
    pub committed: Option<LogId>,
    /// True if `committed` has not been saved yet.
    pub committed_unsaved: bool,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The log's size, including pending writes.
    pub sizes: LogSizes,
    /// The segment that holds each range of indexes, as of the last redb commit.
    pub extents: Vec<(Range<u64>, Arc<Segment>)>,
    /// The number of truncations so far. After a truncation, stored entries may be overwritten.
    pub truncations: u64,
    /// The last appended entry, which may since have been purged.
    pub last: Option<LogId>,
    /// Limits the cache, once the replica is open.
    pub budget: Option<MemoryBudget>,
    cached: BTreeMap<u64, CachedEntry>,
    /// The size of the cached entries.
    pub bytes: usize,
    appends: u64,
    flushed: u64,
}

struct CachedEntry {
    entry: RaftEntry,
    append: u64,
}

impl Tail {
    /// Discards everything except the generation, the vote and the last log position.
    pub fn clear(&mut self) {
        let generation = self.generation;
        let acknowledged = self.last_acknowledged();
        *self = Self { generation, vote: self.vote, acknowledged, ..Self::default() };
    }

    /// Discards everything, for a Raft group of another generation.
    pub fn reset(&mut self, generation: LayoutId) {
        *self = Self { generation, ..Self::default() };
    }

    /// Returns the last entry, or the last purged entry if the log is empty.
    pub fn last(&self) -> Option<LogId> {
        self.last.max(self.purged)
    }

    /// Returns the position to retain if the log is deleted: the end of this log or the end of a
    /// previously deleted log for this shard, whichever is later.
    pub fn last_acknowledged(&self) -> Option<LogId> {
        self.last().max(self.acknowledged)
    }

    /// Records that the log is durable up to `last`.
    pub fn reaches(&mut self, last: Option<LogId>) {
        self.acknowledged = self.acknowledged.filter(|acknowledged| Some(*acknowledged) > last);
    }

    /// Adds entries and returns the append's sequence number.
    pub fn append(&mut self, entries: &[RaftEntry]) -> u64 {
        self.appends += 1;
        for [before, after] in entries.array_windows().map(|[a, b]| [a.log_id, b.log_id]) {
            assert!(after.index == before.index + 1 && after > before, "{after} follows {before}");
        }
        if let Some(first) = entries.first() {
            if let Some(last) = self.last() {
                assert!(first.log_id.index <= last.index + 1, "{} follows {last}", first.log_id);
            }
            self.drop_from(first.log_id.index);
            self.sizes.truncate(first.log_id.index);
        }
        for entry in entries {
            self.bytes += cost(entry);
            self.sizes.push(entry.log_id.index, cost(entry));
            let cached = CachedEntry { entry: entry.clone(), append: self.appends };
            self.cached.insert(entry.log_id.index, cached);
            self.last = Some(entry.log_id);
        }
        self.appends
    }

    /// Returns true if the last committed entry will be in redb once all appends up to number
    /// `append` are written.
    pub fn is_committed_written(&self, append: u64) -> bool {
        let written = self.flushed.max(append);
        // An entry that is no longer cached has already been written to redb.
        let cached = self.committed.and_then(|committed| self.cached.get(&committed.index));
        cached.is_none_or(|cached| cached.append <= written)
    }

    /// Records that appends up to number `append` are in redb and may be evicted.
    pub fn flushed(&mut self, append: u64) {
        self.flushed = self.flushed.max(append);
        let limit = self.budget.as_ref().map_or(LOG_CACHE_BYTES_MAX, MemoryBudget::log_cache_limit);
        while self.bytes > limit
            && let Some(first) = self.cached.first_entry()
            && first.get().append <= self.flushed
        {
            self.bytes -= cost(&first.remove().entry);
        }
    }

    /// Deletes all entries after `last`.
    pub fn truncate(&mut self, last: Option<LogId>) {
        let end = last.map_or(0, |last| last.index + 1);
        self.truncations += 1;
        self.drop_from(end);
        self.sizes.truncate(end);
        if self.last.is_some_and(|last| last.index >= end) {
            self.last = last;
        }
    }

    /// Deletes all entries up to `upto`.
    pub fn purge(&mut self, upto: LogId) {
        self.purged = self.purged.max(Some(upto));
        self.sizes.purge(upto.index);
        while let Some(first) = self.cached.first_entry()
            && *first.key() <= upto.index
        {
            self.bytes -= cost(&first.remove().entry);
        }
    }

    /// Narrows `range` to the entries that the log holds.
    pub fn clip(&self, range: Range<u64>) -> Range<u64> {
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        let end = self.last.map_or(0, |last| last.index + 1);
        range.start.max(first)..range.end.min(end)
    }

    /// Returns the index of the first cached entry. All later entries are also cached.
    pub fn cached_from(&self) -> u64 {
        self.cached.first_key_value().map_or(u64::MAX, |(index, _)| *index)
    }

    /// Returns the cached entries of `range`.
    pub fn cached(&self, range: Range<u64>) -> impl Iterator<Item = &RaftEntry> {
        let range = range.start..range.end.max(range.start);
        self.cached.range(range).map(|(_, cached)| &cached.entry)
    }

    fn drop_from(&mut self, index: u64) {
        // Return early in the common case of nothing to remove, because splitting the map has to
        // count its remaining entries.
        if self.cached.last_key_value().is_none_or(|(last, _)| *last < index) {
            return;
        }
        for cached in self.cached.split_off(&index).into_values() {
            self.bytes -= cost(&cached.entry);
        }
    }
}

/// Returns an entry's approximate memory usage in bytes.
pub fn cost(entry: &RaftEntry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    payload + LOG_ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{entry, log_id};

    fn indexes(tail: &Tail) -> Vec<u64> {
        tail.cached(0..u64::MAX).map(|entry| entry.log_id.index).collect()
    }

    #[test]
    fn storage_tail_retains_unpersisted_entries() {
        let mut tail = Tail::default();
        let large = LOG_CACHE_BYTES_MAX / 2;
        let first = tail.append(&[entry(1, 1, large), entry(1, 2, large), entry(1, 3, large)]);
        tail.append(&[entry(1, 4, large)]);
        assert_eq!(indexes(&tail), [1, 2, 3, 4]);
        tail.flushed(first);
        assert_eq!(indexes(&tail), [4], "only the unwritten entry is retained");
        assert_eq!(tail.last(), Some(log_id(1, 4)));
    }

    #[test]
    fn storage_tail_replaces_a_truncated_suffix() {
        let mut tail = Tail::default();
        tail.append(&[entry(1, 1, 10), entry(1, 2, 10), entry(1, 3, 10)]);
        tail.truncate(Some(log_id(1, 1)));
        assert_eq!((tail.last(), indexes(&tail)), (Some(log_id(1, 1)), vec![1]));
        tail.append(&[entry(2, 2, 10)]);
        assert_eq!(tail.clip(0..9), 0..3);
        assert_eq!(tail.cached(2..3).next().unwrap().log_id, log_id(2, 2));
        tail.purge(log_id(2, 2));
        assert_eq!((tail.last(), tail.bytes), (Some(log_id(2, 2)), 0));
        assert_eq!(tail.clip(0..9), 3..3);
    }
}
