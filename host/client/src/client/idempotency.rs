//! Requests with an idempotency key.
//!
//! A request first binds its key to a shard, and is then sent to the shard that the key is bound
//! to. Guarantees that all requests with one key reach the same shard, whichever keys they access.
//! Out of scope: the stored outcomes (`aspen_core::apply`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{RequestId, ShardId};
use aspen_core::limits::{
    IDEMPOTENCY_RESULT_BYTES_MAX, IDEMPOTENCY_RETENTION_MS, IDEMPOTENCY_RETENTION_MS_MAX,
    IDEMPOTENCY_RETENTION_MS_MIN,
};
use aspen_core::placement::tag_hash;
use aspen_core::transaction::{Claim, Fingerprint};
use aspen_protocol::Request;
use bytes::Bytes;

use crate::client::Client;
use crate::client::requests::outcome;
use crate::error::Error;

/// A call or transaction, and where it runs without an idempotency key.
pub(crate) struct Work {
    pub shard: ShardId,
    pub command: Command,
    pub cross_shard: bool,
}

impl Client {
    /// Returns a client on the same connection whose call or transaction carries an idempotency
    /// key. For 24 hours, a repeat from any client of the same principal returns the first outcome
    /// and writes nothing. A request with other arguments fails with `IdempotencyMismatch`, so use
    /// the returned client for one request. Reads ignore the key.
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::Error> {
    /// let first = client.with_idempotency_key("order-17")?.put("order/17", "paid").await?;
    /// let again = client.with_idempotency_key("order-17")?.put("order/17", "paid").await?;
    /// assert_eq!(first, again);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// `InvalidArgument` if the key is empty.
    pub fn with_idempotency_key(&self, key: impl AsRef<[u8]>) -> Result<Client, Error> {
        self.with_idempotency_key_for(key, Duration::from_millis(IDEMPOTENCY_RETENTION_MS))
    }

    /// Like [`Self::with_idempotency_key`], with another retention.
    ///
    /// # Errors
    /// `InvalidArgument` if the key is empty, or the retention is not from 1 second to 30 days.
    pub fn with_idempotency_key_for(
        &self,
        key: impl AsRef<[u8]>,
        retention: Duration,
    ) -> Result<Client, Error> {
        let min = IDEMPOTENCY_RETENTION_MS_MIN;
        let max = IDEMPOTENCY_RETENTION_MS_MAX;
        let ms = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
        if !(min..=max).contains(&ms) {
            let message = format!("retention is {ms} ms; the valid range is {min} to {max}");
            return Err(Error::invalid(message));
        }
        if key.as_ref().is_empty() {
            return Err(Error::invalid("idempotency key is empty"));
        }
        let idempotency = Some(Arc::new((Fingerprint::of(&key.as_ref()), ms)));
        Ok(Client { idempotency, ..self.clone() })
    }

    /// Returns a client on the same connection, for a request that must not use the key.
    pub(crate) fn without_idempotency_key(&self) -> Client {
        Client { idempotency: None, ..self.clone() }
    }

    /// Submits a call or transaction, with this client's idempotency key if it has one.
    pub(crate) async fn submit(
        &self,
        shard: ShardId,
        min_timeout: Duration,
        request: &mut Request,
    ) -> Result<(Outcome, RequestId), Error> {
        if self.idempotency.is_none() {
            return self.submit_in_session(shard, min_timeout, request).await;
        }
        Box::pin(self.submit_with_key(shard, request)).await
    }

    async fn submit_with_key(
        &self,
        shard: ShardId,
        request: &Request,
    ) -> Result<(Outcome, RequestId), Error> {
        // Preconditions are not arguments: a repeat may have read what the first request wrote.
        let (command, arguments) = match (request.call(), request.transact()) {
            (Some(call), _) => (Command::Call(call.clone()), Fingerprint::of(&call.args)),
            (_, Some(it)) => {
                let branch = it.otherwise.as_ref().map(|otherwise| (&it.reads, otherwise));
                (Command::Transact(it.clone()), Fingerprint::of(&("commit", &it.then, branch)))
            }
            _ => return Err(Error::protocol()),
        };
        let work = Work { shard, command, cross_shard: !matches!(request, Request::Write { .. }) };
        let (outcome, _, id) = self.submit_once(Some(work), arguments, Bytes::new()).await?;
        Ok((outcome, id))
    }

    /// Runs `work` unless the key has been used, or only looks the key up if `work` is `None`.
    /// Returns the outcome and `result` of the first request.
    pub(crate) async fn submit_once(
        &self,
        work: Option<Work>,
        arguments: Fingerprint,
        result: Bytes,
    ) -> Result<(Outcome, Bytes, RequestId), Error> {
        let bytes = result.len();
        let limit = IDEMPOTENCY_RESULT_BYTES_MAX;
        if bytes > limit {
            return Err(Error::invalid(format!("result is {bytes} bytes; the limit is {limit}")));
        }
        let claim = Claim { arguments, result: result.clone(), ..self.bind(work.as_ref()).await? };
        let shard = self.router().shard_of_hash(claim.anchor);
        let (cross_shard, command) = match work {
            Some(Work { command: Command::Transact(it), .. }) if it == Default::default() => {
                (false, Command::Transact(it))
            }
            // The key is bound to another shard, so the call cannot run in apply.
            Some(Work { command: Command::Call(mut call), shard: home, .. }) if home != shard => {
                call.scope.cross_shard = true;
                (true, Command::Call(call))
            }
            Some(work) => (work.cross_shard || work.shard != shard, work.command),
            None => (false, Command::Recall),
        };
        match self.submit_claim(claim, Work { shard, command, cross_shard }).await? {
            (Outcome::Repeated { outcome: first, result }, id) => {
                Ok((outcome(&first)?, result, id))
            }
            (outcome, id) => Ok((outcome, result, id)),
        }
    }

    /// Binds the key to the shard of `work`, unless it is already bound.
    async fn bind(&self, work: Option<&Work>) -> Result<Claim, Error> {
        let missing =
            || Error::invalid("this transaction requires a client with an idempotency key");
        let &(key, retention_ms) = self.idempotency.as_deref().ok_or_else(missing)?;
        let mut claim = Claim { key, ..Claim::default() };
        claim.anchor = work.and_then(|work| self.anchor_of(work)).unwrap_or(claim.home());
        let shard = self.router().shard_of_hash(claim.home());
        let bind = Work { shard, command: Command::Bind { retention_ms }, cross_shard: false };
        match self.submit_claim(claim.clone(), bind).await?.0 {
            Outcome::Bound { anchor, expires } => Ok(Claim { anchor, expires, ..claim }),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(Error::bad_outcome()),
        }
    }

    /// Returns a tag hash on the shard of `work`. The hash of one of its keys is preferred, because
    /// it stays with that key in a restore to a different number of shards.
    fn anchor_of(&self, work: &Work) -> Option<u64> {
        let keys = match &work.command {
            Command::Call(call) => vec![&call.key],
            Command::Transact(transact) => transact.keys().collect(),
            _ => vec![],
        };
        let mut hashes = keys.iter().map(|key| tag_hash(key.as_bytes())).chain(0..1 << 16);
        hashes.find(|hash| self.router().shard_of_hash(*hash) == work.shard)
    }

    async fn submit_claim(&self, claim: Claim, work: Work) -> Result<(Outcome, RequestId), Error> {
        let Work { shard, command, cross_shard } = work;
        let request = RequestId::default();
        let claim = claim.into();
        let command = command.into();
        let mut request = Request::Idempotent { shard, request, claim, command, cross_shard };
        self.submit_in_session(shard, Duration::ZERO, &mut request).await
    }
}
