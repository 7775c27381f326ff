//! [`Feeds`]: the live queries of a client, each shared by its identical subscriptions.
//!
//! Guarantees that a feed stores only its latest result, and that long polls never use up a
//! connection's in-flight requests. Out of scope: polling (`functions/live.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aspen_core::entry::QueryReply;
use aspen_core::ids::ShardId;
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_net::limits::REQUESTS_IN_FLIGHT_MAX;
use bytes::Bytes;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::error::{Error, ErrorKind};

/// Maximum number of long polls per client. Further feeds poll at intervals.
const LONG_POLLS_MAX: usize = REQUESTS_IN_FLIGHT_MAX / 2;

/// Maximum number of other requests for live queries in flight per shard. Without this limit,
/// thousands of new subscriptions would time out together and retry together.
const SHORT_POLLS_MAX: usize = 32;

/// The feeds of a client.
#[derive(Default)]
pub struct Feeds(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    running: BTreeMap<Bytes, RunningFeed>,
    long_polls: BTreeSet<LongPoll>,
    next_poll: u64,
    short_polls: BTreeMap<ShardId, Arc<Semaphore>>,
}

struct RunningFeed {
    feed: Arc<Feed>,
    subscribers: usize,
    task: JoinHandle<()>,
}

/// The deadline and id of a long poll. A node holds an abandoned poll until its deadline.
type LongPoll = (Instant, u64);

/// The latest result of a live query.
#[derive(Default)]
pub struct Feed {
    state: Mutex<FeedState>,
    published: Notify,
    joined: Notify,
}

#[derive(Default)]
struct FeedState {
    /// The number of subscribers that have ever joined.
    joins: u64,
    /// The number of those for which `latest` is recent enough.
    served: u64,
    latest: Option<Result<QueryReply, Error>>,
    /// The number of distinct results so far.
    version: u64,
    has_ended: bool,
}

/// One subscriber's position in a feed. Dropping the last subscriber stops the feed.
pub struct Subscriber {
    feeds: Arc<Feeds>,
    key: Bytes,
    feed: Arc<Feed>,
    number: u64,
    version: u64,
}

impl Feeds {
    /// Joins the feed for `key`, calling `start` to spawn its task if it is not running.
    pub fn join(
        self: &Arc<Self>,
        key: Bytes,
        start: impl FnOnce(Arc<Feed>) -> JoinHandle<()>,
    ) -> Subscriber {
        let running = &mut self.registry().running;
        if running.get(&key).is_some_and(|it| it.feed.state().has_ended) {
            running.remove(&key);
        }
        let running = running.entry(key.clone()).or_insert_with(|| {
            let feed = Arc::<Feed>::default();
            RunningFeed { task: start(feed.clone()), feed, subscribers: 0 }
        });
        running.subscribers += 1;
        let feed = running.feed.clone();
        feed.state().joins += 1;
        feed.joined.notify_one();
        Subscriber { feeds: self.clone(), key, number: feed.joins(), feed, version: 0 }
    }

    /// Reserves a long poll until `deadline`, unless there are too many.
    pub fn begin_poll(&self, deadline: Instant) -> Option<LongPoll> {
        let (Registry { long_polls, next_poll, .. }, now) = (&mut *self.registry(), Instant::now());
        while long_polls.first().is_some_and(|(deadline, _)| *deadline < now) {
            long_polls.pop_first();
        }
        *next_poll += 1;
        let poll = (deadline, *next_poll);
        (long_polls.len() < LONG_POLLS_MAX && long_polls.insert(poll)).then_some(poll)
    }

    pub fn end_poll(&self, poll: LongPoll) {
        self.registry().long_polls.remove(&poll);
    }

    /// Runs a request that does not wait for changes, once there is capacity for it.
    pub async fn short_poll<T>(&self, shard: ShardId, request: impl Future<Output = T>) -> T {
        let new = || Arc::new(Semaphore::new(SHORT_POLLS_MAX));
        let permits = self.registry().short_polls.entry(shard).or_insert_with(new).clone();
        let _permit = permits.acquire().await;
        request.await
    }

    /// Ends all feeds.
    pub fn close(&self) {
        for running in std::mem::take(&mut self.registry().running).into_values() {
            running.task.abort();
            running.feed.end(Error::new(ErrorKind::Closed, "client is closed"));
        }
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.0.lock()
    }
}

impl Feed {
    pub fn joins(&self) -> u64 {
        self.state().joins
    }

    /// Waits until a subscriber needs its first result.
    pub async fn joined(&self) {
        while Some(self.state()).is_some_and(|state| state.served == state.joins) {
            self.joined.notified().await;
        }
    }

    /// Stores a result that was requested after the first `joins` subscribers joined. Subscribers
    /// that have the previous result receive this one only if it `is_new`.
    pub fn publish(&self, result: Result<QueryReply, Error>, joins: u64, is_new: bool) {
        let mut state = self.state();
        if !state.has_ended {
            (state.latest, state.served) = (Some(result), joins);
            state.version += u64::from(is_new);
        }
        drop(state);
        self.published.notify_waiters();
    }

    /// Makes `error` the last result.
    pub fn end(&self, error: Error) {
        let latest = Some(Err(error));
        let served = u64::MAX;
        let version = u64::MAX;
        *self.state() = FeedState { joins: 0, served, latest, version, has_ended: true };
        self.published.notify_waiters();
    }

    fn state(&self) -> MutexGuard<'_, FeedState> {
        self.state.lock()
    }
}

impl Subscriber {
    /// Waits for a new result. Returns `None` after the last one.
    pub async fn next(&mut self) -> Option<Result<QueryReply, Error>> {
        loop {
            let published = self.feed.published.notified();
            {
                let state = self.feed.state();
                if state.served >= self.number && state.version > self.version {
                    self.version = state.version;
                    return state.latest.clone();
                }
                if state.has_ended {
                    return None;
                }
            }
            published.await;
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let running = &mut self.feeds.registry().running;
        if let Some(own) = running.get_mut(&self.key)
            && Arc::ptr_eq(&own.feed, &self.feed)
        {
            own.subscribers -= 1;
            if own.subscribers == 0 {
                own.task.abort();
                running.remove(&self.key);
            }
        }
    }
}
