//! Requests to one shard: queries, and commands that are applied exactly once.
//!
//! Guarantees that a command is retried with the same request id until its outcome is known, or
//! that the caller gets [`RequestError::OutcomeLost`]. Expired sessions are reopened.

use std::sync::Arc;
use std::time::Duration;

use aspen_core::codec::decode;
use aspen_core::ids::{RequestId, ShardId};
use aspen_core::protocol::{Command, Consistency, ErrorReply, Outcome, Request, Response};
use aspen_core::refusal::Refusal;
use snafu::{OptionExt, ensure};
use tokio::time::timeout;

use crate::client::Client;
use crate::error::*;
use crate::session::Session;

/// How long a node may take to respond to an upload. The leader compiles for up to 20 s, then waits
/// that long plus 3 s for the other replicas. An earlier retry would restart the work.
const UPLOAD_TAKES: Duration = Duration::from_secs(45);

/// The same for an upload of more than 2 MiB: six minutes, and as long for the other replicas.
const LARGE_UPLOAD_TAKES: Duration = Duration::from_secs(750);

impl Client {
    /// Sends a read-only or idempotent request to a shard's leader.
    pub(crate) async fn ask(
        &self,
        shard: ShardId,
        request: &Request,
    ) -> Result<Response, RequestError> {
        Ok(self.link().ask_leader(shard, || self.link().encode(request)).await?.response)
    }

    /// Sends a request to a shard's leader, or to any replica if a stale response is acceptable.
    pub(crate) async fn ask_for(
        &self,
        shard: ShardId,
        request: &Request,
        consistency: Consistency,
    ) -> Result<Response, RequestError> {
        match consistency {
            Consistency::Linearizable => self.ask(shard, request).await,
            Consistency::Stale { .. } => self.link().ask_replica(shard, request).await,
        }
    }

    /// Proposes a command under a request id until its outcome is known.
    pub(crate) async fn propose(
        &self,
        shard: ShardId,
        command: &Command,
    ) -> Result<Outcome, RequestError> {
        let write = |request| {
            let (request, command) = (Some(request), command.clone());
            Request::Write { shard, request, command }
        };
        let takes = match command {
            Command::Upload(_) => UPLOAD_TAKES,
            Command::FinishUpload { .. } => LARGE_UPLOAD_TAKES,
            _ => Duration::ZERO,
        };
        Ok(self.propose_within(shard, takes, write).await?.0)
    }

    /// Like [`Self::propose`], but treats a refusal by the shard as an error.
    pub(crate) async fn must_propose(
        &self,
        shard: ShardId,
        command: &Command,
    ) -> Result<Outcome, WriteError> {
        match self.propose(shard, command).await? {
            Outcome::Refused(refusal) => RefusalSnafu { refusal }.fail(),
            outcome => Ok(outcome),
        }
    }

    /// Like [`Self::propose`], for any kind of request.
    pub(crate) async fn propose_as(
        &self,
        shard: ShardId,
        request: impl Fn(RequestId) -> Request + Sync,
    ) -> Result<Outcome, RequestError> {
        Ok(self.propose_within(shard, Duration::ZERO, request).await?.0)
    }

    /// Like [`Self::propose_as`], but allows the node `takes` to respond. Also returns the request
    /// id.
    pub(crate) async fn propose_within(
        &self,
        shard: ShardId,
        takes: Duration,
        request: impl Fn(RequestId) -> Request + Sync,
    ) -> Result<(Outcome, RequestId), RequestError> {
        loop {
            let session = self.session(shard).await?;
            let slot = session.slot().await;
            let id = slot.request();
            tracing::debug!(target: "aspen::request", %id, %shard, "sends a write");
            let body = || self.link().encode(&request(id));
            let delivery = self.link().ask_leader_at_length(shard, takes, body).await?;
            match outcome(delivery.response)? {
                Outcome::Refused(Refusal::SessionUnknown) => {
                    self.drop_session(shard, &session).await;
                    ensure!(!delivery.repeated, OutcomeLostSnafu);
                }
                Outcome::Refused(Refusal::SequenceForgotten) => return OutcomeLostSnafu.fail(),
                outcome => return Ok((outcome, slot.request())),
            }
        }
    }

    async fn session(&self, shard: ShardId) -> Result<Arc<Session>, RequestError> {
        let refused = || ErrorReply::NotFound { what: format!("shard {shard}") };
        let slot = self.inner.sessions.get(&shard);
        let slot = slot.ok_or_else(|| RequestError::Refused { refused: refused() })?;
        let mut slot = match slot.try_lock() {
            Ok(slot) => slot,
            // Otherwise the requests to a dead shard would time out one after the other.
            Err(_) => {
                let (waited, last) = (self.link().limit(), format!("{shard} opens no session"));
                let locked = Box::pin(timeout(waited, slot.lock())).await;
                locked.ok().context(UnreachableSnafu { waited, last })?
            }
        };
        if let Some(session) = &*slot {
            return Ok(session.clone());
        }
        let request = Request::Write { shard, request: None, command: Command::OpenSession };
        let Outcome::SessionOpened { session } =
            outcome(Box::pin(self.ask(shard, &request)).await?)?
        else {
            return ProtocolSnafu.fail();
        };
        Ok(slot.insert(Session::new(session)).clone())
    }

    async fn drop_session(&self, shard: ShardId, expired: &Arc<Session>) {
        if let Some(slot) = self.inner.sessions.get(&shard) {
            slot.lock().await.take_if(|current| Arc::ptr_eq(current, expired));
        }
    }
}

/// Reads the outcome in a response; any other response is an error.
pub(crate) fn outcome(response: Response) -> Result<Outcome, RequestError> {
    let Response::Outcome(bytes) = response else { return ProtocolSnafu.fail() };
    decode(&bytes).ok().context(ProtocolSnafu)
}
