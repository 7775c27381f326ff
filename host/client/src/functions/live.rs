//! [`Subscription`]: the results of a live query.
//!
//! One task polls for all identical subscriptions of a client. Guarantees that it requests each
//! result that it delivers after the previous one arrived, so that results never go backwards. Out
//! of scope: distributing results to subscribers (`feeds.rs`).

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use aspen_core::codec::encode;
use aspen_core::entry::Outcome;
use aspen_core::limits::CHANGES_WAIT_MS_MAX;
use aspen_core::refusal::Refusal;
use aspen_core::val::{Val, encode_vals};
use aspen_protocol::request::Subscribe;
use aspen_protocol::{LiveCursor, LiveUpdate, Query};
use futures::future::{Either, FutureExt, select};
use futures::stream::{self, BoxStream, Stream, StreamExt};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::feeds::Feed;
use crate::functions::calls::{QueryReply, to_call, to_component};
use crate::functions::routing::{Invocation, Route};

/// The long-poll duration, as a multiple of the attempt timeout.
const WAIT_ATTEMPTS: u32 = 2;

/// The pause after an error, and between polls if the client has too many long polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a poll without a new result. It throttles a query whose inputs change far more
/// often than its result.
const UNCHANGED_PAUSE: Duration = Duration::from_millis(10);

/// A live query: the current result of a read-only function, and then each new result.
///
/// Every result reflects a state that the store had, and no result is older than the previous one.
/// A slow reader skips to the latest result. Dropping the subscription cancels it.
///
/// The stream continues after an error that the function caused, and after `Unavailable` and
/// `ResourceExhausted`. It ends after a rejected request, such as `PermissionDenied`.
#[must_use = "a subscription starts when it is first polled"]
pub struct Subscription(BoxStream<'static, Result<QueryReply, Error>>);

/// The task of a feed.
struct Poller {
    client: Client,
    invocation: Invocation,
    feed: Arc<Feed>,
    /// The position of the feed's result; `None` unless that result came from the function.
    cursor: Option<LiveCursor>,
    /// The number of subscribers that had joined before the last request for a current result.
    joins: u64,
}

impl Client {
    /// Subscribes to a read-only function that declares its routing. To choose the key, use
    /// [`Invocation::subscribe`].
    pub fn subscribe(&self, component: &str, function: &str, args: &[Val]) -> Subscription {
        Invocation::new(component, function, args).subscribe(self)
    }
}

impl Invocation {
    /// Runs the function as a live query.
    pub fn subscribe(&self, client: &Client) -> Subscription {
        let Invocation { component, function, args, key, cross_shard } = self;
        let key = match encode_vals(args) {
            Ok(args) => encode(&(component, function, args, key, cross_shard)),
            Err(error) => return Subscription(stream::iter([Err(error.into())]).boxed()),
        };
        let client = client.clone();
        let invocation = self.clone();
        let join = async move {
            let subscriber = client.feeds().clone().join(key, |feed| {
                tokio::spawn(Poller { client, invocation, feed, cursor: None, joins: 0 }.run())
            });
            stream::unfold(subscriber, |mut subscriber| async move {
                Some((subscriber.next().await?.and_then(TryInto::try_into), subscriber))
            })
        };
        Subscription(stream::once(join).flatten().boxed())
    }
}

impl Subscription {
    /// Waits for the next result. Cancel safe.
    ///
    /// # Errors
    /// The same as [`Client::query`]. `Compacted` if the change log is disabled, and `Closed` after
    /// the subscription has ended.
    pub async fn recv(&mut self) -> Result<QueryReply, Error> {
        let ended = || Err(Error::new(ErrorKind::Closed, "the subscription has ended"));
        self.next().await.unwrap_or_else(ended)
    }
}

impl Stream for Subscription {
    type Item = Result<QueryReply, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

impl Poller {
    async fn run(mut self) {
        self.feed.joined().await;
        let client = self.client.clone();
        loop {
            self.client = client.pinned();
            let Err(error) = self.follow().await;
            if error.is_resharded() && self.client.router() != client.router() {
                continue;
            }
            if !error.is_transient() && !error.is_resharded() {
                return self.feed.end(error);
            }
            self.cursor = None;
            self.feed.publish(Err(error), self.feed.joins(), true);
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn follow(&mut self) -> Result<std::convert::Infallible, Error> {
        let mut query = self.to_query(self.invocation.route(&self.client).await?)?;
        self.refresh(&mut query).await?;
        loop {
            match self.wait(&mut query).await? {
                None => {}
                Some(Ok(LiveUpdate { cursor, reply: None, .. })) => {
                    self.cursor = Some(cursor);
                    sleep(UNCHANGED_PAUSE).await;
                }
                Some(Ok(LiveUpdate { cursor, reply: Some(reply), .. }))
                    if matches!(
                        reply.outcome,
                        Outcome::Returned { .. } | Outcome::Aborted { .. }
                    ) =>
                {
                    self.cursor = Some(cursor);
                    self.feed.publish(Ok(reply), self.joins, true);
                }
                // Report a failure only if it persists with a full timeout and the right routing.
                Some(_) => self.refresh(&mut query).await?,
            }
        }
    }

    /// Polls once, and serves the subscribers that join meanwhile. Returns `None` if their result
    /// may be more recent than that of the poll.
    async fn wait(
        &mut self,
        query: &mut Query,
    ) -> Result<Option<Result<LiveUpdate, Error>>, Error> {
        let seen = self.cursor;
        let joins = self.joins;
        let feed = self.feed.clone();
        // On an embedded node, a suspended poll could hold a lock that a refresh needs.
        let (task, mut pending) = poll(self.client.clone(), query.clone(), seen).remote_handle();
        tokio::spawn(task);
        // Keep the poll while it is valid, because it cannot be canceled on the node.
        while self.cursor == seen {
            match select(pin!(feed.joined()), &mut pending).await {
                Either::Left(_) => self.refresh(query).await?,
                Either::Right((update, _)) => return Ok((self.joins == joins).then_some(update)),
            }
        }
        // The node answers an outdated poll promptly, which releases its reservation.
        pending.forget();
        Ok(None)
    }

    /// Publishes a result that reflects every write acknowledged so far.
    async fn refresh(&mut self, query: &mut Query) -> Result<(), Error> {
        self.joins = self.feed.joins();
        let started = Instant::now();
        let mut schema_wait = None;
        loop {
            let request = Subscribe { query: query.clone(), seen: None, wait_ms: 0 };
            let send = self.client.send(query.shard, request);
            let update = self.client.feeds().short_poll(query.shard, send).await;
            let LiveUpdate { cursor, reply, .. } = *update.map_err(|it| it.about(query.shard))?;
            let reply = reply.ok_or_else(Error::protocol)?;
            if let Some(next) = self.reroute(query, &reply.outcome).filter(|next| next != query)
                && started.elapsed() < self.client.link().timeout()
            {
                *query = next;
            } else if !self.client.wait_for_schema(&reply.outcome, &mut schema_wait).await {
                let is_new =
                    self.cursor.replace(cursor).is_none_or(|it| it.digest != cursor.digest);
                self.feed.publish(Ok(reply), self.joins, is_new);
                return Ok(());
            }
        }
    }

    /// Returns the query to send instead, if the outcome shows that the routing was wrong.
    fn reroute(&self, query: &Query, outcome: &Outcome) -> Option<Query> {
        let Invocation { component, function, args, key, .. } = &self.invocation;
        match outcome {
            Outcome::Refused(Refusal::WrongPath { .. }) => {
                Some(Query { cross_shard: !query.cross_shard, ..query.clone() })
            }
            Outcome::Refused(refusal) if key.is_none() => {
                let error = refusal.clone().into();
                self.to_query(self.client.reroute(component, function, args, &error)?).ok()
            }
            _ => None,
        }
    }

    fn to_query(&self, route: Route) -> Result<Query, Error> {
        let Invocation { component, function, args, cross_shard, .. } = &self.invocation;
        let call = to_call(to_component(component)?, function, route.key.as_bytes(), args, vec![])?;
        Ok(if route.cross_shard || *cross_shard {
            self.client.to_cross_shard_query(call)
        } else {
            self.client.to_query(call)
        })
    }
}

/// Waits for a result other than `seen`.
async fn poll(client: Client, query: Query, seen: Option<LiveCursor>) -> Result<LiveUpdate, Error> {
    let longest = Duration::from_millis(CHANGES_WAIT_MS_MAX.into());
    let wait = longest.min(client.link().attempt_timeout() * WAIT_ATTEMPTS);
    let shard = query.shard;
    let seen = seen.map(Box::new);
    let send = |wait: Duration| {
        let request = Subscribe { query, seen, wait_ms: wait.as_millis() as u32 };
        client.send_to_replica(shard, Some(wait), request)
    };
    let Some(reserved) = client.feeds().begin_poll(Instant::now() + wait) else {
        sleep(POLL_INTERVAL).await;
        return Ok(*client.feeds().short_poll(shard, send(Duration::ZERO)).await?);
    };
    let update = send(wait).await;
    client.feeds().end_poll(reserved);
    Ok(*update?)
}
