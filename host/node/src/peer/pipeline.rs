//! Pipelines a shard's appends to one follower (Ongaro 2014, section 10.2.2).
//!
//! ```text
//! near follower   |-1-|-2-|-3-|          the round trip is below PIPELINE_DELAY
//! far follower    |-------1-------|
//!                      |-------2-------|
//! ```
//!
//! Guarantees that Raft receives the replies in order, up to the first failure, and that the size
//! and number of appends in flight are bounded. The commit index is piggybacked on entries if
//! possible, because a separate message costs as much as one with entries. Out of scope: restoring
//! the order at the follower (`replica/append.rs`).

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use aspen_store::{LogId, RaftEntry, TypeConfig, Vote};
use futures::future::BoxFuture;
use futures::stream::{self, Fuse, FuturesOrdered, Stream, StreamExt};
use openraft::EntryPayload;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits::PIPELINE_DELAY;

/// Maximum total size of the entries in one Raft message. A larger entry is sent alone, and still
/// fits in an 8 MiB frame.
const APPEND_BYTES_MAX: usize = 1 << 20;

/// How long a leader waits for more entries before sending a follower a message that carries only
/// the commit index. A client issuing back-to-back requests sends its next one within a millisecond
/// or two.
const COMMIT_WAIT: Duration = Duration::from_millis(5);

/// Maximum size of the first append to a follower, unless one entry is larger. The follower may
/// reject it or already have its entries.
const APPEND_PROBE_BYTES: usize = 8 << 10;

/// Maximum number of a shard's appends in flight to one follower. With one append per
/// `BATCH_WAIT`, this fills a round trip of 320 ms.
const APPENDS_IN_FLIGHT_MAX: usize = 32;

/// No further append is sent to a follower while this many bytes of a shard are in flight to it.
/// This exceeds the transport's receive window.
const APPEND_WINDOW_BYTES: usize = 3 << 20;

/// A request to append entries.
pub type Append = AppendEntriesRequest<TypeConfig>;
/// A follower's reply.
pub type Appended = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// The destination of a pipeline.
pub trait Follower: Sync {
    /// Sends one append. `is_pipelined` means that an earlier one is in flight.
    fn append(&self, request: Append, is_pipelined: bool) -> impl Future<Output = Appended> + Send;

    /// Returns the network's round-trip time to the follower, if it has been measured.
    fn round_trip(&self) -> Option<Duration>;

    /// Returns the last entry that the follower acknowledged to this leader under `vote`.
    fn acknowledged(&self, vote: &Vote) -> Option<LogId>;

    /// Returns the last entry that was purged from the leader's log.
    fn purged(&self) -> Option<LogId>;

    /// Waits until the leader's log has entries after `last`.
    fn entries_after(&self, last: Option<LogId>) -> impl Future<Output = ()> + Send;
}

/// Sends Raft's requests to `follower` and yields the replies.
pub fn pipeline<F, S>(follower: &F, input: S) -> impl Stream<Item = Appended> + Send
where
    F: Follower,
    S: Stream<Item = Append> + Send + Unpin,
{
    let (rest, sent, replies, announced) = Default::default();
    let input = input.fuse();
    let phase = Phase::Probing;
    let pipeline = Pipeline { follower, input, phase, rest, sent, replies, announced };
    stream::unfold(Box::new(pipeline), |mut it| async move { Some((it.next().await?, it)) })
}

struct Pipeline<'a, F, S> {
    follower: &'a F,
    input: Fuse<S>,
    phase: Phase,
    /// The unsent part of Raft's latest request.
    rest: Option<Append>,
    /// The appends in flight, in the same order as `replies`.
    sent: VecDeque<Sent>,
    replies: FuturesOrdered<BoxFuture<'a, Appended>>,
    /// The commit index that was last advanced, and when.
    announced: Option<(Instant, Option<LogId>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The follower has not accepted an append yet, so only one small append is sent.
    Probing,
    Streaming,
    Ended,
}

#[derive(Clone, Copy)]
struct Sent {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    at: Instant,
}

impl<F: Follower, S: Stream<Item = Append> + Unpin> Pipeline<'_, F, S> {
    async fn next(&mut self) -> Option<Appended> {
        while self.phase != Phase::Ended {
            let has_capacity = self.has_capacity();
            if has_capacity && let Some(request) = self.rest.take() {
                if self.is_behind_purge(&request) {
                    self.phase = Phase::Ended;
                    let error = io::Error::other("the follower's next entry has been purged");
                    return Some(Err(Unreachable::new(&error).into()));
                }
                self.send(request);
                continue;
            }
            let Some(newest) = self.sent.back().copied() else {
                self.rest = Some(next_with_commit_held(&mut self.input).await?);
                continue;
            };
            // A near follower that replies late is busy, and smaller appends would add to its load.
            let is_near = self.follower.round_trip().is_some_and(|it| it < PIPELINE_DELAY);
            let has_entries = newest.last != newest.previous;
            let may_overlap = has_capacity && !self.input.is_done() && !(is_near && has_entries);
            let follower = self.follower;
            let input = &mut self.input;
            let overlapping = async move {
                if has_entries {
                    sleep_until(newest.at + PIPELINE_DELAY).await;
                }
                // The commit index alone is not worth a message while an append is in flight.
                follower.entries_after(newest.last).await;
                input.next().await
            };
            tokio::select! {
                biased;
                reply = self.replies.next() => return self.receive(reply?),
                request = overlapping, if may_overlap => self.rest = request,
            }
        }
        None
    }

    /// Returns true if the stream can make no progress, because the follower needs a snapshot.
    fn is_behind_purge(&self, request: &Append) -> bool {
        // Raft sends the commit index in a single empty request, even during a snapshot transfer.
        let is_commit = self.phase == Phase::Probing && request.entries.is_empty();
        !is_commit && request.prev_log_id < self.follower.purged()
    }

    fn has_capacity(&self) -> bool {
        let count_max = if self.phase == Phase::Probing { 1 } else { APPENDS_IN_FLIGHT_MAX };
        self.sent.len() < count_max
            && self.sent.iter().map(|sent| sent.bytes).sum::<usize>() < APPEND_WINDOW_BYTES
    }

    /// Sends as much of a request as fits in one message.
    fn send(&mut self, mut request: Append) {
        let limit =
            if self.phase == Phase::Probing { APPEND_PROBE_BYTES } else { APPEND_BYTES_MAX };
        let entries = request.entries.split_off(fitting(&request.entries, limit));
        let vote = request.vote;
        let previous = request.prev_log_id;
        let at = Instant::now();
        let last = request.entries.last().map(|entry| entry.log_id);
        if !entries.is_empty() {
            self.rest = Some(Append { prev_log_id: last, entries, ..request });
        }
        // Uncommitted entries advance the commit index only once per `COMMIT_WAIT`, so that the
        // follower applies larger batches. Another request follows once they are committed.
        let is_uncommitted = last > request.leader_commit;
        match self.announced.filter(|(since, _)| is_uncommitted && at < *since + COMMIT_WAIT) {
            Some((_, commit)) => request.leader_commit = commit,
            None => self.announced = Some((at, request.leader_commit)),
        }
        let bytes = request.entries.iter().map(size).sum();
        self.replies.push_back(Box::pin(self.follower.append(request, !self.sent.is_empty())));
        self.sent.push_back(Sent { vote, previous, last: last.or(previous), bytes, at });
    }

    /// Handles the reply to the oldest append.
    fn receive(&mut self, reply: Appended) -> Option<Appended> {
        let Sent { vote, previous, .. } = self.sent.pop_front()?;
        // While Raft searches for the end of the follower's log, one reply per request is enough.
        let is_search = self.phase == Phase::Probing
            && self.rest.is_some()
            && self.follower.acknowledged(&vote) < previous;
        let is_accepted = matches!(reply, Ok(Ok(_)));
        self.phase = if is_accepted && !is_search { Phase::Streaming } else { Phase::Ended };
        Some(reply)
    }
}

/// Returns the next request. One without entries is delayed by [`COMMIT_WAIT`] and dropped if
/// another follows. Raft does not expect a response to a dropped request.
async fn next_with_commit_held(input: &mut (impl Stream<Item = Append> + Unpin)) -> Option<Append> {
    let mut request = input.next().await?;
    let until = Instant::now() + COMMIT_WAIT;
    while request.entries.is_empty()
        && let Ok(Some(next)) =
            timeout(until.saturating_duration_since(Instant::now()), input.next()).await
    {
        request = next;
    }
    Some(request)
}

/// Returns how many entries fit in `limit` bytes (at least one).
fn fitting(entries: &[RaftEntry], limit: usize) -> usize {
    let mut bytes = 0;
    let fits = |entry: &&RaftEntry| {
        bytes += size(entry);
        bytes <= limit
    };
    entries.iter().take_while(fits).count().max(entries.len().min(1))
}

fn size(entry: &RaftEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::sync::Mutex;

    use aspen_store::Proposal;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    /// A follower that has entry 1 and records the commit indexes that it receives.
    struct Delayed {
        round_trip: Duration,
        commits: Mutex<Vec<u64>>,
    }

    /// The follower takes another 20 ms to store an entry of this size.
    const SLOW_BYTES: usize = 2;

    /// An append that follows this index fails.
    const FAILS_AFTER: u64 = 20;

    impl Follower for Delayed {
        async fn append(&self, request: Append, _: bool) -> Appended {
            self.commits.lock().push(request.leader_commit.unwrap().index);
            let slow = request.entries.iter().filter(|entry| size(entry) == SLOW_BYTES).count();
            tokio::time::sleep(self.round_trip + Duration::from_millis(20 * slow as u64)).await;
            if request.prev_log_id == Some(id(FAILS_AFTER)) {
                return Err(Unreachable::new(&std::fmt::Error).into());
            }
            Ok(Ok(request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)))
        }

        fn round_trip(&self) -> Option<Duration> {
            Some(self.round_trip)
        }

        fn acknowledged(&self, _: &Vote) -> Option<LogId> {
            Some(id(1))
        }

        fn purged(&self) -> Option<LogId> {
            Some(id(1))
        }

        async fn entries_after(&self, _: Option<LogId>) {}
    }

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: 1 }, index)
    }

    /// Sends requests given as (previous, last, commit). Returns each reply's index (0 for an
    /// error) and time in milliseconds, and the commit indexes sent.
    async fn run(
        round_trip_ms: u64,
        entry_bytes: usize,
        requests: &[(u64, u64, u64)],
    ) -> (Vec<(u64, u128)>, Vec<u64>) {
        let payload = || EntryPayload::Normal(Proposal(vec![0; entry_bytes].into()));
        let entry = |index| RaftEntry { log_id: id(index), payload: payload() };
        let requests = Vec::from_iter(requests.iter().map(|&(previous, last, commit)| Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            entries: (previous + 1..=last).map(entry).collect(),
            leader_commit: Some(id(commit)),
        }));
        let round_trip = Duration::from_millis(round_trip_ms);
        let follower = Delayed { round_trip, commits: Mutex::default() };
        let started = Instant::now();
        let timed = |it: Appended| {
            (it.map_or(0, |it| it.unwrap().unwrap().index), started.elapsed().as_millis())
        };
        let replies = pipeline(&follower, stream::iter(requests)).map(timed).collect().await;
        (replies, follower.commits.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn appends_overlap_only_if_the_follower_is_far() {
        let requests = [(1, 2, 1), (2, 3, 1), (3, 4, 1), (4, 5, 1)];
        assert_eq!(run(2, 1, &requests).await.0, [(2, 2), (3, 4), (4, 6), (5, 8)]);
        assert_eq!(run(2, SLOW_BYTES, &requests).await.0, [(2, 22), (3, 44), (4, 66), (5, 88)]);
        assert_eq!(run(80, 1, &requests).await.0, [(2, 80), (3, 160), (4, 165), (5, 170)]);
    }

    #[tokio::test(start_paused = true)]
    async fn stream_ends_if_its_next_entry_has_been_purged() {
        let after_gap = RaftEntry { log_id: id(2), payload: EntryPayload::Blank };
        for (entries, expected) in [(vec![after_gap], vec![false]), (vec![], vec![true, false])] {
            let vote = Vote::new_committed(1, 1);
            let prev_log_id = Some(id(0));
            let request = Append { vote, prev_log_id, entries, leader_commit: Some(id(2)) };
            let requests = Box::pin(stream::repeat(request).take(5).then(|request| async {
                tokio::time::sleep(2 * COMMIT_WAIT).await;
                request
            }));
            let follower = Delayed { round_trip: Duration::ZERO, commits: Mutex::default() };
            let replies: Vec<_> =
                pipeline(&follower, requests).map(|it| it.is_ok()).collect().await;
            assert_eq!(replies, expected);
            assert_eq!(follower.commits.lock().len(), expected.len() - 1, "appends sent");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failure_is_reported_and_ends_the_stream() {
        let requests = [(1, FAILS_AFTER, 1), (FAILS_AFTER, 30, 1), (30, 31, 1)];
        assert_eq!(run(80, 1, &requests).await.0, [(FAILS_AFTER, 80), (0, 160)]);
    }

    #[tokio::test(start_paused = true)]
    async fn backlog_is_split_and_limited_by_the_window() {
        let replies = run(80, APPEND_BYTES_MAX, &[(1, 6, 1)]).await.0;
        assert_eq!(replies, [(2, 80), (3, 160), (4, 160), (5, 160), (6, 240)]);
        assert_eq!(run(80, APPEND_PROBE_BYTES, &[(3, 9, 1)]).await.0, [(4, 80)], "a search");
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_withheld_only_briefly_and_only_if_another_request_follows() {
        let requests = [(1, 2, 1), (2, 3, 2), (3, 4, 4), (4, 6, 5), (6, 7, 6), (7, 7, 7)];
        assert_eq!(run(3, 1, &requests).await.1, [1, 1, 4, 4, 6, 7]);
    }
}
