//! Function calls: replicated calls, queries and dry runs.
//!
//! Guarantees that a call is applied exactly once, and that queries and dry runs change nothing.
//! Out of scope: managing components (`functions/aliases.rs`, `functions/upload.rs`).

use std::time::Duration;

use aspen_core::entry::{Command, DryRun, Outcome, QueryReply as CoreQueryReply};
use aspen_core::function::{Call, GuestFault};
use aspen_core::ids::{ComponentHash, ComponentRef, Fuel, Revision, ShardId};
use aspen_core::placement::{range_tag, tag};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::Read;
use aspen_core::val::{Val, decode_vals, encode_vals};
use aspen_net::Backoff;
use aspen_protocol::{Query, Request, request};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::arguments::to_key;
use crate::client::Client;
use crate::client::requests::PATH_SWITCHES_MAX;
use crate::error::Error;
use crate::handles::Functions;
use crate::options::ReadAt;

/// The result of a function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallReply {
    /// The return value, or the `ok` payload for a `result` type.
    pub value: Option<Val>,
    /// The shard's revision after the call.
    pub revision: Revision,
    /// Amount of fuel that the call used.
    pub fuel: Fuel,
    /// Number of keys that the call wrote.
    pub writes: u32,
}

/// The result of a read-only function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryReply {
    /// The return value, or the `ok` payload for a `result` type.
    pub value: Option<Val>,
    /// The shard's revision that the function saw; 0 for a cross-shard query.
    pub revision: Revision,
    /// Amount of fuel that the query used.
    pub fuel: Fuel,
}

/// The result that a call would have had.
#[derive(Debug)]
pub struct DryRunReply {
    /// The reply that the call would have returned, including the revision at which it would have
    /// committed.
    pub reply: Result<CallReply, Error>,
    /// The keys that the function read, its writes, and its log lines.
    pub effects: DryRun,
}

impl Client {
    /// Calls a function on the shard that owns `key`. The component is given by alias, or pinned by
    /// a hash such as `sha256:9f86d0...`. The function can access only keys with the tag of `key`,
    /// unless it is declared `cross_shard` or uses a global index.
    ///
    /// # Errors
    /// `FunctionError` or `FunctionFault` if the function fails, `NotFound` if it does not exist,
    /// and `InvalidArgument` if the arguments do not match its signature. `OutcomeUnknown` if the
    /// write may have been applied.
    pub async fn call(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<CallReply, Error> {
        self.call_if(component, function, key, args, vec![]).await
    }

    /// Calls a function only if all of the earlier `reads` are still valid. A read of another tag
    /// makes it a cross-shard call.
    ///
    /// # Errors
    /// `Conflict` if a read is no longer valid. Otherwise the same as [`Self::call`].
    pub async fn call_if(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
        reads: Vec<Read>,
    ) -> Result<CallReply, Error> {
        let call = to_call(to_component(component)?, function, key, args, reads)?;
        self.propose_call(call).await
    }

    /// Calls a function as if it were declared `cross_shard`, so that it may access any tag.
    ///
    /// The call runs in apply if its keys are on the shard that owns `key`. Otherwise, that shard
    /// coordinates it as a cross-shard transaction. Either way, it is applied atomically and
    /// exactly once, with the same result.
    ///
    /// # Errors
    /// The same as [`Self::call`].
    pub async fn call_cross_shard(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<CallReply, Error> {
        let mut call = to_call(to_component(component)?, function, key, args, vec![])?;
        call.scope.cross_shard = true;
        self.propose_call(call).await
    }

    /// Proposes a call. If the function faults, fetches its log lines to report the cause.
    pub(super) async fn propose_call(&self, call: Call) -> Result<CallReply, Error> {
        let call = &call;
        self.rerouting(|client| async move { client.propose_routed(call.clone()).await }).await
    }

    async fn propose_routed(&self, mut call: Call) -> Result<CallReply, Error> {
        let shard = self.router().shard(call.key.as_bytes());
        // Apply recognizes a repeated idempotency key before the function runs.
        let paths = Some(&self.routes().paths).filter(|_| !self.has_idempotency_key());
        let own = Some(tag(call.key.as_bytes()));
        call.scope.cross_shard |= call.reads.iter().any(|read| match read {
            Read::Key { key, .. } => Some(tag(key.as_bytes())) != own,
            Read::Range { range, .. } => range_tag(range) != own,
        });
        let is_elsewhere = |read: &Read| read.shard(&self.router()).is_some_and(|it| it != shard);
        let skips_apply = paths.is_some_and(|it| it.predicts_crossing(&call))
            || call.reads.iter().any(is_elsewhere);
        let mut write = Request::Write { shard, request: None, command: Command::Call(call) };
        if skips_apply {
            write.switch_path();
        }
        let mut wait = None;
        let (outcome, request) = loop {
            let (outcome, request) = self.submit(shard, Duration::ZERO, &mut write).await?;
            let has_crossed = matches!(write, Request::CrossShardCall { .. });
            if let Some((paths, call)) =
                paths.zip(write.call()).filter(|_| !(skips_apply && has_crossed))
            {
                paths.record(call, has_crossed);
            }
            if !self.wait_for_schema(&outcome, &mut wait).await {
                break (outcome, request);
            }
        };
        let log = match outcome {
            Outcome::Faulted { .. } => Box::pin(self.functions().fault_log(shard, request)).await,
            _ => vec![],
        };
        reply(outcome, log).map_err(Error::in_write)
    }

    /// Pauses and returns true if a schema change caused `outcome` and the timeout has not elapsed.
    pub(super) async fn wait_for_schema(
        &self,
        outcome: &Outcome,
        wait: &mut Option<(Instant, Backoff)>,
    ) -> bool {
        let Outcome::Faulted { fault: GuestFault::SchemaChanging, .. } = outcome else {
            return false;
        };
        let backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));
        let (since, backoff) = wait.get_or_insert((Instant::now(), backoff));
        Box::pin(sleep(backoff.pause())).await;
        since.elapsed() < self.link().timeout()
    }

    /// Runs a read-only function on the shard that owns `key`, bypassing the log.
    ///
    /// In a historical query, `component` resolves to its current version, so new code can read
    /// old data.
    ///
    /// # Errors
    /// The same as [`Self::call`], except that `OutcomeUnknown` cannot occur. `InvalidArgument` if
    /// the function writes. `Compacted` if the requested history is no longer retained.
    pub async fn query(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
        at: ReadAt,
    ) -> Result<QueryReply, Error> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        self.run_query(self.to_query(call), at).await?.try_into()
    }

    /// Like [`Self::query`], for a call with a scope. Nodes use it to run migration functions.
    #[doc(hidden)]
    pub async fn query_call(&self, call: Call) -> Result<QueryReply, Error> {
        self.run_query(self.to_query(call), ReadAt::Latest).await?.try_into()
    }

    /// Like [`Self::query`], for a function that may read any shard. It reads one snapshot, which
    /// includes every write acknowledged earlier, and neither blocks nor conflicts with writers.
    /// A query that uses a table's global index switches to this automatically.
    ///
    /// # Errors
    /// The same as [`Self::query`]. `InvalidArgument` if `at` is a revision. `Compacted` if the
    /// change log is disabled.
    pub async fn query_cross_shard(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
        at: ReadAt,
    ) -> Result<QueryReply, Error> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        self.run_query(self.to_cross_shard_query(call), at).await?.try_into()
    }

    /// Returns the result and effects that a call would have, without applying them.
    ///
    /// # Errors
    /// `NotFound` if the function does not exist. If the function runs and fails, the failure is
    /// reported in the reply instead.
    pub async fn dry_run(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<DryRunReply, Error> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        self.run_dry(self.to_query(call)).await
    }

    /// Like [`Self::dry_run`], for a cross-shard call. The reply's revision is 0.
    ///
    /// # Errors
    /// The same as [`Self::dry_run`]. `Compacted` if the change log is disabled.
    pub async fn dry_run_cross_shard(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<DryRunReply, Error> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        self.run_dry(self.to_cross_shard_query(call)).await
    }

    async fn run_dry(&self, query: Query) -> Result<DryRunReply, Error> {
        let ran = self.run_query(Query { dry_run: true, ..query }, ReadAt::Latest).await?;
        match ran.dry_run {
            Some(_) => Ok(ran.into()),
            // The effects are absent only if the call was refused.
            None => reply(ran.outcome, vec![]).and(Err(Error::protocol())),
        }
    }

    pub(super) fn to_query(&self, call: Call) -> Query {
        let shard = self.router().shard(call.key.as_bytes());
        let consistency = Default::default();
        Query { shard, call, consistency, dry_run: false, cross_shard: false }
    }

    pub(super) fn to_cross_shard_query(&self, mut call: Call) -> Query {
        call.scope.cross_shard = true;
        Query { cross_shard: true, ..self.to_query(call) }
    }

    async fn run_query(&self, query: Query, at: ReadAt) -> Result<CoreQueryReply, Error> {
        let query = &query;
        self.rerouting(|client| async move { client.query_routed(query.clone(), at).await }).await
    }

    async fn query_routed(&self, mut query: Query, at: ReadAt) -> Result<CoreQueryReply, Error> {
        let shard = self.router().shard(query.call.key.as_bytes());
        query.shard = shard;
        let mut switches = 0..PATH_SWITCHES_MAX;
        let mut wait = None;
        loop {
            let consistency = if query.cross_shard { ReadAt::Latest } else { at }.consistency();
            let attempt = Query { consistency, ..query.clone() };
            let reply = match at.historical() {
                None => self.send_read(shard, attempt, consistency).await,
                Some(at) => {
                    let attempt = request::QueryHistorical { query: attempt, at };
                    self.send_read(shard, attempt, consistency).await
                }
            };
            let reply = reply.map_err(|error| error.about(shard))?;
            if let Outcome::Refused(Refusal::WrongPath { .. }) = reply.outcome
                && switches.next().is_some()
            {
                query.cross_shard = !query.cross_shard;
            } else if at.historical().is_some()
                || !self.wait_for_schema(&reply.outcome, &mut wait).await
            {
                return Ok(reply);
            }
        }
    }
}

impl Functions<'_> {
    /// Replays a past call without side effects, once with its original component and once with
    /// another. Both see the same prior state, caller, timestamp and random seed. The call is
    /// identified by the revision it created, which must be recorded as a
    /// [`Cause::CallWithArguments`] in the change log.
    ///
    /// [`Cause::CallWithArguments`]: aspen_core::change::Cause::CallWithArguments
    ///
    /// # Errors
    /// `Compacted` if the requested history is no longer retained.
    pub async fn replay(
        self,
        shard: ShardId,
        revision: Revision,
        component: ComponentHash,
    ) -> Result<(DryRunReply, DryRunReply), Error> {
        let request = request::ReplayCall { shard, revision, component };
        let ran = self.client.send(shard, request).await.map_err(|error| error.about(shard))?;
        Ok((ran.was.into(), ran.now.into()))
    }
}

impl From<CoreQueryReply> for DryRunReply {
    fn from(ran: CoreQueryReply) -> DryRunReply {
        let effects = ran.dry_run.unwrap_or_default();
        DryRunReply { reply: reply(ran.outcome, effects.log.clone()), effects }
    }
}

impl TryFrom<CoreQueryReply> for QueryReply {
    type Error = Error;

    fn try_from(ran: CoreQueryReply) -> Result<QueryReply, Error> {
        let log = ran.dry_run.map_or(vec![], |effects| effects.log);
        let CallReply { value, revision, fuel, .. } = reply(ran.outcome, log)?;
        Ok(QueryReply { value, revision, fuel })
    }
}

fn one(values: &Bytes) -> Result<Option<Val>, Error> {
    let mut values = decode_vals(values).map_err(|_| Error::protocol())?;
    if values.len() > 1 {
        return Err(Error::protocol());
    }
    Ok(values.pop())
}

pub(crate) fn to_component(text: &str) -> Result<ComponentRef, Error> {
    text.parse().map_err(Error::from)
}

pub(crate) fn to_call(
    component: ComponentRef,
    function: &str,
    key: impl AsRef<[u8]>,
    args: &[Val],
    reads: Vec<Read>,
) -> Result<Call, Error> {
    let key = to_key(key)?;
    let function = function.into();
    let args = encode_vals(args)?;
    Ok(Call { key, component, function, args, reads, scope: Default::default() })
}

/// Converts an outcome to a reply. `log` holds the log lines of a failed call.
fn reply(outcome: Outcome, log: Vec<String>) -> Result<CallReply, Error> {
    match outcome {
        Outcome::Returned { revision, values, fuel, writes } => {
            Ok(CallReply { value: one(&values)?, revision, fuel, writes })
        }
        Outcome::Aborted { error, fuel } => Err(Error::function_error(one(&error)?, fuel)),
        Outcome::Faulted { fault, fuel } => Err(Error::function_fault(fault, fuel, log)),
        Outcome::Conflict { revision, conflicts } => Err(Error::conflict(revision, conflicts)),
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Err(Error::protocol()),
    }
}
