//! Reading a shard's log: recent entries from memory, older ones from the segments.
//!
//! Guarantees that entries are returned in order with no gaps, in bounded chunks where openraft
//! allows.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use openraft::errors::LeaderChanged;
use openraft::storage::{LeaderBoundedStreamError, RaftLogReader};
use openraft::{OptionalSend, alias};

use super::shard_log::ShardLog;
use super::tail::cost;
use crate::limits::{LOG_CHUNK_BYTES_MAX, LOG_CHUNK_ENTRIES_MAX};
use crate::types::{RaftEntry, TypeConfig, Vote};

type LeaderId = alias::LeaderIdOf<TypeConfig>;
type LeaderReadError = LeaderBoundedStreamError<TypeConfig>;

impl RaftLogReader<TypeConfig> for ShardLog {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(half_open(&range), usize::MAX, usize::MAX)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        let entries = self.read(start..end, LOG_CHUNK_ENTRIES_MAX, LOG_CHUNK_BYTES_MAX)?;
        // If `start` has been purged, openraft would replicate the later entries in its place.
        let is_whole = entries.first().is_some_and(|first| first.log_id.index == start);
        Ok(if is_whole { entries } else { vec![] })
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.stream(half_open(&range), |_| Ok(()))
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderId,
        range: RB,
    ) -> impl Stream<Item = Result<RaftEntry, LeaderReadError>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.stream(half_open(&range), move |log| log.check_leader(leader))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.tail.memory.lock().vote)
    }
}

impl ShardLog {
    /// Returns the entries in `range`, in order, up to `bytes_max` and `entries_max`. Always
    /// returns at least one if any exist.
    fn read(
        &self,
        range: Range<u64>,
        entries_max: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<RaftEntry>> {
        while !self.log.requests.is_closed() {
            // Read the cache and the extents under one lock. Otherwise the writer could evict an
            // entry between the two reads, and the entry would be found in neither.
            let memory = self.tail.memory.lock();
            let range = memory.clip(range.clone());
            let truncations = memory.truncations;
            let split = memory.cached_from().clamp(range.start, range.end.max(range.start));
            let stored = memory.extents.iter().filter_map(|(indexes, segment)| {
                let indexes = indexes.start.max(range.start)..indexes.end.min(split);
                (!indexes.is_empty()).then(|| (indexes, segment.clone()))
            });
            let stored: Vec<_> = if range.start < split { stored.collect() } else { vec![] };
            let cached: Vec<_> =
                memory.cached(split..range.end).take(entries_max).cloned().collect();
            drop(memory);
            let mut entries = Vec::<RaftEntry>::new();
            let mut bytes = 0;
            let mut fits = true;
            let mut take = |entry| {
                bytes += cost(&entry);
                let fits =
                    entries.is_empty() || (entries.len() < entries_max && bytes <= bytes_max);
                entries.extend(fits.then_some(entry));
                fits
            };
            for (indexes, segment) in &stored {
                fits = fits && segment.read(self.tail.shard, indexes.clone(), &mut take)?;
            }
            if fits {
                cached.into_iter().all(take);
            }
            // After a concurrent truncation, the result could mix old and new entries.
            if stored.is_empty() || self.tail.memory.lock().truncations == truncations {
                return check_contiguous(entries);
            }
        }
        Err(io::Error::other("the log is closed"))
    }

    fn check_leader(&self, leader: LeaderId) -> Result<(), LeaderReadError> {
        let vote = self.tail.memory.lock().vote;
        if vote.is_some_and(|vote| vote.leader_id == leader && vote.committed) {
            Ok(())
        } else {
            Err(LeaderChanged::new(leader, vote).into())
        }
    }

    /// Streams `range` a chunk at a time. `check` must pass both before and after each read.
    fn stream<E: From<io::Error> + Send + 'static>(
        &self,
        range: Range<u64>,
        check: impl Fn(&Self) -> Result<(), E> + Send + 'static,
    ) -> stream::BoxStream<'static, Result<RaftEntry, E>> {
        let log = self.clone();
        let read = move |range: Range<u64>| -> Result<_, E> {
            check(&log)?;
            let is_appended = log.last().is_some_and(|last| last.index >= range.start);
            let chunk = log.read(range.clone(), LOG_CHUNK_ENTRIES_MAX, LOG_CHUNK_BYTES_MAX)?;
            check(&log)?;
            // Apply reads through this stream, and must never skip an entry.
            let first = chunk.first().map(|first| first.log_id.index);
            if is_appended && !range.is_empty() && first != Some(range.start) {
                let text = format!("the raft log is missing entry {}", range.start);
                return Err(io::Error::other(text).into());
            }
            let rest = chunk.last().map(|last| last.log_id.index + 1..range.end);
            Ok(rest.map(|rest| (stream::iter(chunk.into_iter().map(Ok)), rest)))
        };
        stream::try_unfold(range, move |range| std::future::ready(read(range)))
            .try_flatten()
            .boxed()
    }
}

fn check_contiguous(entries: Vec<RaftEntry>) -> io::Result<Vec<RaftEntry>> {
    let gap = entries.windows(2).find(|pair| pair[0].log_id.index + 1 != pair[1].log_id.index);
    let Some(index) = gap.map(|pair| pair[1].log_id.index) else { return Ok(entries) };
    Err(io::Error::other(format!("the raft log has a gap before entry {index}")))
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
