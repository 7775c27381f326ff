//! Reading a shard's log: recent entries from memory, older ones from the segments.
//!
//! Guarantees that entries are returned in order with no gaps, in bounded chunks where openraft
//! allows. Cached entries are ready immediately, and segments are read on the reader pool.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use aspen_core::ids::ShardId;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use openraft::errors::LeaderChanged;
use openraft::storage::{LeaderBoundedStreamError, RaftLogReader};
use openraft::{OptionalSend, alias};

use super::failure::{Failure, guarded};
use super::segment::Segment;
use super::shard_log::ShardLog;
use super::tail::cost;
use crate::error::StoreError;
use crate::limits::LOG_CHUNK_BYTES_MAX;
use crate::memory::MemoryBudget;
use crate::runtime::on_reader;
use crate::types::{RaftEntry, TypeConfig, Vote};

/// Maximum number of entries returned by one log read. Prevents the entire log from being loaded
/// into memory when a follower is catching up or a large backlog is being applied.
const LOG_CHUNK_ENTRIES_MAX: usize = 512;

type LeaderId = alias::LeaderIdOf<TypeConfig>;
type LeaderReadError = LeaderBoundedStreamError<TypeConfig>;

/// Where the entries of a range were at one instant.
struct Located {
    shard: ShardId,
    stored: Vec<(Range<u64>, Arc<Segment>)>,
    /// The entries that follow the stored ones.
    cached: Vec<RaftEntry>,
    truncations: u64,
    failure: Failure,
}

impl RaftLogReader<TypeConfig> for ShardLog {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = half_open(&range);
        self.read(range, usize::MAX, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        let entries = self.read_chunk(start..end).await?;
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
    /// Returns as many entries from the start of `range` as the memory budget allows.
    async fn read_chunk(&self, range: Range<u64>) -> io::Result<Vec<RaftEntry>> {
        let limit = self.tail.memory.lock().budget.as_ref().map(MemoryBudget::log_chunk_limit);
        self.read(range, LOG_CHUNK_ENTRIES_MAX, limit.unwrap_or(LOG_CHUNK_BYTES_MAX)).await
    }

    /// Returns the entries in `range`, in order, up to `bytes_max` and `entries_max`. Always
    /// returns at least one if any exist.
    async fn read(
        &self,
        range: Range<u64>,
        entries_max: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<RaftEntry>> {
        while !self.log.requests.is_closed() {
            let located = self.locate(range.clone(), entries_max);
            if located.stored.is_empty() {
                return check_contiguous(located.read(entries_max, bytes_max)?);
            }
            let truncations = located.truncations;
            let entries = on_reader(move || located.read(entries_max, bytes_max)).await?;
            // After a concurrent truncation, the result could mix old and new entries.
            if self.tail.memory.lock().truncations == truncations {
                return check_contiguous(entries?);
            }
        }
        Err(io::Error::other("the log is closed"))
    }

    /// Reads the cache and the extents under one lock. Otherwise the writer could evict an entry
    /// between the two reads, and the entry would be found in neither.
    fn locate(&self, range: Range<u64>, entries_max: usize) -> Located {
        let memory = self.tail.memory.lock();
        let range = memory.clip(range);
        let split = memory.cached_from().clamp(range.start, range.end.max(range.start));
        let stored = memory.extents.iter().filter_map(|(indexes, segment)| {
            let indexes = indexes.start.max(range.start)..indexes.end.min(split);
            (!indexes.is_empty()).then(|| (indexes, segment.clone()))
        });
        let stored = if range.start < split { stored.collect() } else { vec![] };
        let cached = memory.cached(split..range.end).take(entries_max).cloned().collect();
        let failure = self.log.failure.clone();
        Located { shard: self.tail.shard, stored, cached, truncations: memory.truncations, failure }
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
        check: impl Fn(&Self) -> Result<(), E> + Copy + Send + Sync + 'static,
    ) -> stream::BoxStream<'static, Result<RaftEntry, E>> {
        let read = move |(log, range): (Self, Range<u64>)| async move {
            check(&log)?;
            let is_appended = log.last().is_some_and(|last| last.index >= range.start);
            let chunk = log.read_chunk(range.clone()).await?;
            check(&log)?;
            // Apply reads through this stream, and must never skip an entry.
            let first = chunk.first().map(|first| first.log_id.index);
            if is_appended && !range.is_empty() && first != Some(range.start) {
                let text = format!("the raft log is missing entry {}", range.start);
                return Err(E::from(io::Error::other(text)));
            }
            let rest = chunk.last().map(|last| last.log_id.index + 1..range.end);
            let entries = stream::iter(chunk.into_iter().map(Ok::<RaftEntry, E>));
            Ok::<_, E>(rest.map(|rest| (entries, (log, rest))))
        };
        // The stream owns a read in flight, so a caller can poll once and come back later.
        stream::try_unfold((self.clone(), range), read).try_flatten().boxed()
    }
}

impl Located {
    /// Returns the first entries, up to the limits. Blocks on disk I/O if any are stored.
    fn read(self, entries_max: usize, bytes_max: usize) -> io::Result<Vec<RaftEntry>> {
        let mut entries = Vec::<RaftEntry>::new();
        let mut bytes = 0;
        let mut fits = true;
        let mut take = |entry| {
            bytes += cost(&entry);
            let fits = entries.is_empty() || (entries.len() < entries_max && bytes <= bytes_max);
            entries.extend(fits.then_some(entry));
            fits
        };
        for (indexes, segment) in &self.stored {
            if !fits {
                break;
            }
            fits = match segment.read(self.shard, indexes.clone(), &mut take) {
                // After an I/O error, redb refuses to use an open database again, for any shard.
                Err(error @ StoreError::LogStorage { .. }) if segment.is_open() => {
                    let reason = guarded(&self.failure, || Err(error)).err().unwrap_or_default();
                    return Err(io::Error::other(reason));
                }
                read => read?,
            };
        }
        if fits {
            self.cached.into_iter().all(take);
        }
        Ok(entries)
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
