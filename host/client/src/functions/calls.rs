//! Function calls: replicated calls, queries and dry runs.
//!
//! Guarantees that a call is applied exactly once, and that queries and dry runs change nothing.
//! Out of scope: managing components (`functions/aliases.rs`, `functions/upload.rs`).

use std::time::Duration;

use aspen_core::function::Call;
use aspen_core::ids::{ComponentHash, ComponentRef, Fuel, RequestId, Revision, ShardId};
use aspen_core::protocol::{
    At, Command, Consistency, DryRun, Outcome, Query, QueryReply as CoreQueryReply, Request,
    Response,
};
use aspen_core::transaction::Read;
use aspen_core::val::{Val, decode_vals, encode_vals};
use bytes::Bytes;
use snafu::{OptionExt, ensure};

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::*;

/// The result of a function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallReply {
    /// The return value, or the `ok` payload for a `result` type.
    pub value: Option<Val>,
    /// The shard's revision after the call.
    pub revision: Revision,
    /// Fuel used.
    pub fuel: Fuel,
    /// Keys written.
    pub writes: u32,
}

/// The result of a read-only function.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryReply {
    /// The return value, or the `ok` payload for a `result` type.
    pub value: Option<Val>,
    /// The shard's revision that the function saw.
    pub revision: Revision,
    /// Fuel used.
    pub fuel: Fuel,
}

/// The result that a call would have had.
#[derive(Debug)]
pub struct DryRunReply {
    /// The reply. Its revision is the one that the writes would have had.
    pub reply: Result<CallReply, CallError>,
    /// The keys that the function read, its writes, and its log lines.
    pub did: DryRun,
}

impl Client {
    /// Calls a function on the shard that owns `key`. The component is given by alias, or pinned by
    /// a hash such as `sha256:9f86d0...`.
    pub async fn call(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<CallReply, CallError> {
        self.call_if(to_component(component)?, function, key, args, vec![]).await
    }

    /// Calls a function if every one of `reads` still holds.
    pub async fn call_if(
        &self,
        component: ComponentRef,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
        reads: Vec<Read>,
    ) -> Result<CallReply, CallError> {
        let call = to_call(component, function, key, args, reads)?;
        let shard = self.router().shard(call.key.as_bytes());
        let write = |request| {
            let (request, command) = (Some(request), Command::Call(call.clone()));
            Request::Write { shard, request, command }
        };
        self.propose_call(shard, write).await
    }

    /// Calls a function that may access keys on any shard. The shard that owns `key` coordinates.
    ///
    /// The function runs outside the log against the current state and commits as a cross-shard
    /// transaction, retrying if its reads change. Like any call, it is applied atomically and
    /// exactly once, but it is slower and may fail under contention. A scan reads all shards, up to
    /// 16, unless a complete `{tag}` limits it to one.
    pub async fn call_across(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<CallReply, CallError> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        let shard = self.router().shard(call.key.as_bytes());
        let across = |request| Request::CrossShardCall { shard, request, call: call.clone() };
        self.propose_call(shard, across).await
    }

    /// Proposes a call. If the function faults, fetches its log lines to report the cause.
    async fn propose_call(
        &self,
        shard: ShardId,
        write: impl Fn(RequestId) -> Request + Sync,
    ) -> Result<CallReply, CallError> {
        let (outcome, request) = self.propose_within(shard, Duration::ZERO, write).await?;
        let log = match outcome {
            Outcome::Faulted { .. } => self.lines_of(shard, request).await,
            _ => vec![],
        };
        reply(outcome, log)
    }

    /// Runs a read-only function on the shard that owns `key`, bypassing the log.
    ///
    /// A function that writes is rejected ([`aspen_core::protocol::ErrorReply::QueryWrites`]). With
    /// [`crate::stale`], any replica can serve the query.
    pub async fn query(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
        consistency: Consistency,
    ) -> Result<QueryReply, CallError> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        self.run_query(call, consistency, false, None).await?.try_into()
    }

    /// Runs a read-only function against a historical state of the shard that owns `key`.
    /// `component` resolves to its current version, so new code can read old data.
    pub async fn query_at(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
        at: At,
    ) -> Result<QueryReply, CallError> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        self.run_query(call, Consistency::Linearizable, false, Some(at)).await?.try_into()
    }

    /// Returns the result and effects that a call would have, without applying them.
    pub async fn dry_run(
        &self,
        component: &str,
        function: &str,
        key: impl AsRef<[u8]>,
        args: &[Val],
    ) -> Result<DryRunReply, CallError> {
        let call = to_call(to_component(component)?, function, key, args, vec![])?;
        let ran = self.run_query(call, Consistency::Linearizable, true, None).await?;
        match ran.dry_run {
            Some(_) => Ok(ran.into()),
            // It is absent only for a refusal.
            None => reply(ran.outcome, vec![]).and(Err(RequestError::Protocol.into())),
        }
    }

    /// Replays a past call without side effects, once with its original component and once with
    /// another. Both see the same prior state, caller, timestamp and random seed. The call is
    /// identified by the revision it created, a [`Cause::CallWithArguments`] in the change log.
    ///
    /// [`Cause::CallWithArguments`]: aspen_core::change::Cause::CallWithArguments
    pub async fn replay_call(
        &self,
        shard: ShardId,
        revision: Revision,
        component: ComponentHash,
    ) -> Result<(DryRunReply, DryRunReply), RequestError> {
        let request = Request::ReplayCall { shard, revision, component };
        match self.ask(shard, &request).await.map_err(|error| error.about(shard))? {
            Response::ReplayedCall(ran) => Ok((ran.was.into(), ran.now.into())),
            _ => ProtocolSnafu.fail(),
        }
    }

    async fn run_query(
        &self,
        call: Call,
        consistency: Consistency,
        dry_run: bool,
        at: Option<At>,
    ) -> Result<CoreQueryReply, RequestError> {
        let shard = self.router().shard(call.key.as_bytes());
        let query = Query { shard, call, consistency, dry_run };
        let request = match at {
            None => Request::Query(query),
            Some(at) => Request::QueryHistorical { query, at },
        };
        let answer = self.ask_for(shard, &request, consistency).await;
        match answer.map_err(|error| error.about(shard))? {
            Response::Query(ran) => Ok(ran),
            _ => ProtocolSnafu.fail(),
        }
    }
}

impl From<CoreQueryReply> for DryRunReply {
    fn from(ran: CoreQueryReply) -> DryRunReply {
        let did = ran.dry_run.unwrap_or_default();
        DryRunReply { reply: reply(ran.outcome, did.log.clone()), did }
    }
}

impl TryFrom<CoreQueryReply> for QueryReply {
    type Error = CallError;

    fn try_from(ran: CoreQueryReply) -> Result<QueryReply, CallError> {
        let log = ran.dry_run.map_or(vec![], |did| did.log);
        let CallReply { value, revision, fuel, .. } = reply(ran.outcome, log)?;
        Ok(QueryReply { value, revision, fuel })
    }
}

fn one(values: &Bytes) -> Result<Option<Val>, RequestError> {
    let mut values = decode_vals(values).ok().context(ProtocolSnafu)?;
    ensure!(values.len() <= 1, ProtocolSnafu);
    Ok(values.pop())
}

pub(crate) fn to_component(text: &str) -> Result<ComponentRef, Invalid> {
    text.parse().map_err(Invalid::from)
}

pub(crate) fn to_call(
    component: ComponentRef,
    function: &str,
    key: impl AsRef<[u8]>,
    args: &[Val],
    reads: Vec<Read>,
) -> Result<Call, Invalid> {
    let (key, function) = (to_key(key)?, function.into());
    let args = encode_vals(args)?;
    Ok(Call { key, component, function, args, reads, scope: Default::default() })
}

/// Converts an outcome to a reply. `log` holds the log lines of a failed call.
fn reply(outcome: Outcome, log: Vec<String>) -> Result<CallReply, CallError> {
    match outcome {
        Outcome::Returned { revision, values, fuel, writes } => {
            Ok(CallReply { value: one(&values)?, revision, fuel, writes })
        }
        Outcome::Aborted { error, fuel } => AbortedSnafu { error: one(&error)?, fuel }.fail(),
        Outcome::Faulted { fault, fuel } => FaultedSnafu { fault, fuel, log }.fail(),
        Outcome::Conflict { conflicts, .. } => CallConflictSnafu { conflicts }.fail(),
        Outcome::Refused(refusal) => CallRefusalSnafu { refusal }.fail(),
        _ => Err(RequestError::Protocol.into()),
    }
}
