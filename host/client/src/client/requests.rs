//! Requests to shards: reads, and commands that are applied exactly once.
//!
//! Guarantees that a command is retried with the same request id until its outcome is known, or
//! that the caller gets `OutcomeUnknown`. Expired sessions are reopened.

use std::sync::Arc;
use std::time::Duration;

use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{RequestId, ShardId};
use aspen_core::limits::SHARDS_MAX;
use aspen_core::refusal::Refusal;
use aspen_protocol::{Consistency, ErrorReply, Request, TypedRequest, request};
use futures::future::{join_all, try_join_all};
use tokio::time::timeout;

use crate::client::Client;
use crate::client::layouts::Reroutes;
use crate::error::Error;
use crate::link::{Delivery, reply_to};
use crate::session::{LazySession, RequestSlot, Session, Sessions};

/// Maximum number of shards that one operation updates concurrently.
pub(crate) const UPDATES_MAX: usize = 16;

/// Maximum number of times that a call changes its execution path. It needs more than one switch
/// only if its data changes in between.
pub(crate) const PATH_SWITCHES_MAX: usize = 16;

impl Client {
    /// Runs `update` on every shard of one layout; see [`update_shards`].
    pub(crate) async fn update_all_shards<T, F: Future<Output = Result<T, Error>>>(
        &self,
        update: impl Fn(Client, ShardId) -> F,
    ) -> Result<Vec<T>, Error> {
        let update = &update;
        self.rerouting(|client| {
            let shards = client.router().all().collect();
            update_shards(shards, UPDATES_MAX, move |shard| update(client.clone(), shard))
        })
        .await
    }

    /// Reads from all shards of one layout concurrently. Returns the replies in shard order, or the
    /// first error.
    pub(crate) async fn read_all_shards<R: TypedRequest>(
        &self,
        request: impl Fn(ShardId) -> R,
    ) -> Result<Vec<(ShardId, R::Reply)>, Error> {
        let request = &request;
        self.rerouting(|client| async move {
            let shards = Vec::from_iter(client.router().all());
            let reads = Vec::from_iter(shards.iter().map(|it| client.send(*it, request(*it))));
            Ok(shards.into_iter().zip(try_join_all(reads).await?).collect())
        })
        .await
    }

    /// Sends a read-only or idempotent request to a shard's leader. If the shard was chosen by a
    /// key, the client must be pinned.
    pub(crate) async fn send<R: TypedRequest>(
        &self,
        shard: ShardId,
        request: R,
    ) -> Result<R::Reply, Error> {
        let request = request.into();
        let mut reroutes = Reroutes::default();
        loop {
            let layout = self.router().layout();
            match self.link().send_to_leader((shard, layout), Duration::ZERO, &request).await {
                Ok(delivery) => return reply_to::<R>(delivery.response),
                Err(error) => {
                    let error = Box::pin(self.learn_layout(layout, error)).await;
                    if !reroutes.retries(self, &error) {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Sends a request to a shard's leader, or to any replica if a stale response is acceptable.
    pub(crate) async fn send_read<R: TypedRequest>(
        &self,
        shard: ShardId,
        request: R,
        consistency: Consistency,
    ) -> Result<R::Reply, Error> {
        match consistency {
            Consistency::Linearizable => self.send(shard, request).await,
            Consistency::Stale { .. } => Box::pin(self.send_to_replica(shard, None, request)).await,
        }
    }

    /// Sends a request to any replica. With `wait`, it is a long poll.
    pub(crate) async fn send_to_replica<R: TypedRequest>(
        &self,
        shard: ShardId,
        wait: Option<Duration>,
        request: R,
    ) -> Result<R::Reply, Error> {
        let layout = self.router().layout();
        let reply = match wait {
            Some(wait) => self.link().long_poll((shard, layout), wait, request).await,
            None => self.link().send_to_replica((shard, layout), request).await,
        };
        match reply {
            Err(error) => Err(self.learn_layout(layout, error).await),
            reply => reply,
        }
    }

    /// Proposes a command, retrying with the same request id until its outcome is known.
    pub(crate) async fn propose(
        &self,
        shard: ShardId,
        command: &Command,
    ) -> Result<Outcome, Error> {
        if self.has_idempotency_key() {
            return Err(Error::invalid("an idempotency key applies to one call or transaction"));
        }
        let mut write = Request::Write { shard, request: None, command: command.clone() };
        Ok(self.submit_in_session(shard, Duration::ZERO, &mut write).await?.0)
    }

    /// Like `propose`, but treats a refusal by the shard as an error. Nodes use it for the
    /// steps of jobs.
    #[doc(hidden)]
    pub async fn must_propose(&self, shard: ShardId, command: &Command) -> Result<Outcome, Error> {
        match self.propose(shard, command).await? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    /// Like [`Self::propose`], for any request whose reply is an outcome. Assigns the request id
    /// and returns it. The node has at least `min_timeout` to respond.
    ///
    /// Every write runs this future, so it is kept small: rarely needed parts are boxed.
    pub(crate) async fn submit_in_session(
        &self,
        shard: ShardId,
        min_timeout: Duration,
        request: &mut Request,
    ) -> Result<(Outcome, RequestId), Error> {
        let unknown = || ErrorReply::NotFound { what: format!("shard {shard}") };
        let at = if shard == ShardId::SYSTEM { SHARDS_MAX } else { shard.get() };
        let sessions = self.inner.sessions.get(usize::from(at)).ok_or_else(unknown)?;
        let mut reroutes = Reroutes::default();
        loop {
            let layout = self.router().layout();
            let try_slot = || sessions.shared.try_read().ok()?.as_ref()?.try_slot();
            let slot = match try_slot() {
                Some(slot) => slot,
                None => Box::pin(self.slot(shard, sessions, request)).await?,
            };
            let id = slot.request();
            request.set_id(id);
            tracing::debug!(target: "aspen::request", %id, %shard, "sending write");
            let mut repeated = false;
            let mut switches = 0;
            let reply = loop {
                let sent = self.link().send_to_leader((shard, layout), min_timeout, request).await;
                let reply = sent.and_then(|Delivery { response, repeated: is_repeat }| {
                    let reply = outcome(&reply_to::<request::Write>(response)?)?;
                    repeated |= is_repeat;
                    Ok(reply)
                });
                match reply {
                    // Both paths use the same request id, so at most one of them commits.
                    Ok(Outcome::Refused(Refusal::WrongPath { .. }))
                        if switches < PATH_SWITCHES_MAX =>
                    {
                        switches += 1;
                        request.switch_path();
                    }
                    // A copy that was sent to the other path may still be applied.
                    Err(error) if repeated => return Err(Error::unknown(error)),
                    reply => break reply,
                }
            };
            match reply.map_err(Error::in_write)? {
                Outcome::Refused(Refusal::SessionUnknown) => {
                    Box::pin(sessions.discard(request, &slot.session)).await;
                    if repeated {
                        return Err(Error::unknown("session expired during the request"));
                    }
                }
                Outcome::Refused(Refusal::SequenceExpired) => {
                    return Err(Error::unknown("request is older than the deduplication window"));
                }
                Outcome::Refused(refusal @ Refusal::WrongLayout { .. }) => {
                    drop(slot);
                    let error = Box::pin(self.learn_layout(layout, refusal.into())).await;
                    if !reroutes.retries(self, &error) {
                        return Err(error);
                    }
                }
                // The session does not record these refusals, so an earlier attempt may still be
                // applied.
                Outcome::Refused(refusal) if refusal.is_transient() && repeated => {
                    return Err(Error::unknown(refusal));
                }
                outcome => return Ok((outcome, id)),
            }
        }
    }

    async fn slot(
        &self,
        shard: ShardId,
        sessions: &Sessions,
        request: &Request,
    ) -> Result<RequestSlot, Error> {
        if let Some(slot) = self.session(shard, &sessions.shared).await?.try_slot() {
            return Ok(slot);
        }
        Ok(self.session(shard, &sessions.overflow(request)).await?.slot().await)
    }

    async fn session(&self, shard: ShardId, slot: &LazySession) -> Result<Arc<Session>, Error> {
        // Without a timeout, the requests to a dead shard would time out one after the other.
        let waited = self.link().timeout();
        let late = |_| Error::timed_out(waited, &format!("could not open a session on {shard}"));
        // Take the read lock first: tasks queued for the write lock would keep new requests off the
        // fast path.
        let open = Box::pin(timeout(waited, async {
            let open = slot.read().await.clone();
            match open {
                Some(session) => Ok(session),
                None => Err(slot.write().await),
            }
        }));
        let mut slot = match open.await.map_err(late)? {
            Ok(session) => return Ok(session),
            Err(slot) => slot,
        };
        if let Some(session) = &*slot {
            return Ok(session.clone());
        }
        let request = request::Write { shard, request: None, command: Command::OpenSession };
        let Outcome::SessionOpened { session } =
            outcome(&Box::pin(self.send(shard, request)).await?)?
        else {
            return Err(Error::protocol());
        };
        Ok(slot.insert(Session::new(session)).clone())
    }
}

/// Runs `update` on the first shard, and then on the others, `at_once` at a time. Stops after an
/// error. An update that the first shard rejects has no effect, while an error on any other shard
/// is `OutcomeUnknown`.
pub(crate) async fn update_shards<T, F: Future<Output = Result<T, Error>>>(
    shards: Vec<ShardId>,
    at_once: usize,
    update: impl Fn(ShardId) -> F,
) -> Result<Vec<T>, Error> {
    let Some((first, others)) = shards.split_first() else { return Ok(vec![]) };
    let mut all = vec![update(*first).await?];
    for group in others.chunks(at_once) {
        let updates: Vec<F> = group.iter().copied().map(&update).collect();
        for result in join_all(updates).await {
            all.push(result.map_err(|error| error.partial_if(true))?);
        }
    }
    Ok(all)
}

/// Decodes the outcome in a reply.
pub(crate) fn outcome(bytes: &[u8]) -> Result<Outcome, Error> {
    decode(bytes).map_err(|_| Error::protocol())
}
