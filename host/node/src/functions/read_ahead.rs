//! Reruns a cross-shard call, fetching more records each time, until every record that the function
//! reads is available.
//!
//! Guarantees that the read set covers everything the function saw, and that the call's timestamp
//! is no earlier than any of those records. Out of scope: read validation (`cross_shard_call.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::apply::{ReadTrace, Resolved, call_in_scope, resolve};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::cross_shard::{Need, ReadAhead};
use aspen_core::function::{Call, CallInput, CallResult, Functions};
use aspen_core::ids::{Caller, ComponentHash, Revision, ShardId, Timestamp, Version};
use aspen_core::key::{Key, KeyRange};
use aspen_core::limits::TXN_SHARDS_MAX;
use aspen_core::refusal::Refusal;
use aspen_core::state::Header;
use aspen_core::transaction::Read;
use aspen_core::view::{HostError, Page, Record};
use aspen_protocol::request::Get;
use aspen_protocol::{Consistency, ErrorReply, Response, ScanRequest, TypedRequest, Validated};
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::time::Instant;

use crate::functions::runner::{FunctionRunner, Reporter, run_in_background};
use crate::limits::PREPARE_WAIT;
use crate::peer::{LeaderReply, LeaderRequest};
use crate::reads::{Snapshot, no_response};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, send_to_leader};

/// The reason a call failed without producing a function outcome.
pub enum CallFailure {
    /// The state machine would refuse the call.
    Refusal(Refusal),
    /// The node cannot execute the call.
    Refused(ErrorReply),
}

impl From<Refusal> for CallFailure {
    fn from(refusal: Refusal) -> Self {
        CallFailure::Refusal(refusal)
    }
}

impl From<ErrorReply> for CallFailure {
    fn from(refused: ErrorReply) -> Self {
        CallFailure::Refused(refused)
    }
}

/// A function execution for which all required records had already been fetched.
pub struct CompleteRun {
    pub component: ComponentHash,
    pub result: CallResult,
    pub took: Duration,
    /// Everything that the function read.
    pub reads: Vec<Read>,
    /// The keys that a dry run reports, and the number of further reads.
    pub trace: (Vec<(Key, Version)>, u64),
}

/// The state that a run reads: a snapshot, or the latest version of each record.
#[derive(Clone, Copy)]
struct Source<'a> {
    node: &'a LocalNode,
    snapshot: Option<&'a Snapshot>,
}

/// Reruns the function until no records are missing.
pub async fn run(
    runner: &FunctionRunner,
    replica: &Replica,
    caller: Caller,
    call: &Call,
    seed: u64,
    snapshot: Option<&Snapshot>,
) -> Result<CompleteRun, CallFailure> {
    let node = &runner.node;
    let arrived = Instant::now();
    let (resolved, code, header) = resolved(replica, call).await?;
    let component = resolved.component;
    let mut known = ReadAhead::new(component, code);
    let time = match snapshot {
        Some(snapshot) if snapshot.is_historical => snapshot.time,
        Some(snapshot) => snapshot.time.max(replica.now()),
        // The commit must not be earlier than the call's time.
        None => replica.close_timestamp(),
    };
    let mut clock = CallClock { time, covered: BTreeMap::new() };
    let source = Source { node, snapshot };
    // This loop terminates: each round adds a read, and `ReadAhead` limits the read count.
    loop {
        let functions = Reporter::new(node.functions().clone(), None);
        let own = call.clone();
        let time = clock.time;
        let resolved = resolved.clone();
        let router = node.router();
        let work = move |functions: &dyn Functions| {
            let input = CallInput {
                component,
                function: &own.function,
                args: &own.args,
                key: own.key.as_bytes(),
                shard: None,
                router,
                revision: is_injected(Bug::GuessedRevision).then(|| header.revision.next()),
                time,
                seed,
                caller,
                principal: own.scope.principal.as_deref(),
                profile: header.profile,
                fuel_limit: resolved.fuel_limit,
                quantum: None,
            };
            let view = ReadTrace::new(&known);
            let result = call_in_scope(functions, &view, &input, &own, resolved.deployer(&own));
            (result, view.into_reads(), known)
        };
        let ((result, trace, back), measured) =
            run_in_background(runner, functions, caller, call, work).await?;
        known = back;
        let fetched = match known.need() {
            None => {
                let result = result.map_err(failed)?;
                let reads = known.reads();
                if snapshot.is_some() {
                    measured.record_query(replica, &call.function, arrived.elapsed());
                }
                let took = measured.took;
                return Ok(CompleteRun { component, result, took, reads, trace });
            }
            Some(Need::Keys(keys)) => read_keys(source, &mut known, &mut clock, keys).await,
            Some(Need::Page { rest, reverse }) => {
                read_range(source, &mut known, &mut clock, &rest, reverse).await
            }
        };
        if let Err(failure) = fetched
            && !known.abandon_speculation()
        {
            return Err(failure);
        }
    }
}

/// The timestamp that a cross-shard call observes.
///
/// The call's time advances only when it reads a record that might be newer than that time. If
/// every read advanced the time, a function that derives keys or ranges from the time would need
/// new records on every run.
struct CallClock {
    time: Timestamp,
    /// For each shard, a revision such that all records up to it were written at or before `time`.
    covered: BTreeMap<ShardId, Revision>,
}

impl CallClock {
    /// Advances the call's time if any of `records` may be newer than it. The records were read
    /// from `shard` at `revision` and entry time `time`.
    fn observe<'a>(
        &mut self,
        (shard, revision, time): (ShardId, Revision, Timestamp),
        mut records: impl Iterator<Item = &'a Record>,
    ) {
        let covered = self.covered.entry(shard).or_default();
        if records.any(|record| record.mod_revision > *covered) && !is_injected(Bug::EarlyCallTime)
        {
            (*covered, self.time) = (revision, self.time.max(time));
        }
    }
}

/// Resolves the call's component and returns it with its code and the state header. Waits for
/// earlier uploads first: a new leader may not have applied them yet, and a call rejected for an
/// unknown component is not retried.
async fn resolved(
    replica: &Replica,
    call: &Call,
) -> Result<(Resolved, Bytes, Header), CallFailure> {
    replica.ready(Consistency::Linearizable).await.map_err(ErrorReply::from)?;
    let found = replica.reader.read(|view, header| {
        let Some(resolved) = resolve(view, &call.component, &call.key)? else { return Ok(None) };
        let code = view.components().component(&resolved.component)?;
        Ok::<_, HostError>(code.map(|code| (resolved, code, header)))
    });
    Ok(found.map_err(failed)?.ok_or(Refusal::ComponentUnknown)?)
}

/// Reads keys with one request to the leader of each shard.
async fn read_keys(
    source: Source<'_>,
    known: &mut ReadAhead,
    clock: &mut CallClock,
    keys: Vec<Key>,
) -> Result<(), CallFailure> {
    let mut by_shard: BTreeMap<ShardId, Vec<Key>> = BTreeMap::new();
    for key in keys {
        by_shard.entry(source.node.router().shard(key.as_bytes())).or_default().push(key);
    }
    check_shards(by_shard.len())?;
    let gets = by_shard.iter().map(|(&shard, keys)| {
        let keys = keys.clone();
        let consistency = Consistency::Linearizable;
        read_from_leader(source, shard, Get { shard, keys, reads: vec![], consistency })
    });
    let responses = try_join_all(gets).await?;
    for ((shard, keys), ((revision, records), time)) in by_shard.into_iter().zip(responses) {
        if records.len() != keys.len() {
            return Err(no_response(shard).into());
        }
        clock.observe((shard, revision, time), records.iter().flatten());
        for (key, record) in keys.into_iter().zip(records) {
            known.knows_key(key, record)?;
        }
    }
    Ok(())
}

/// Reads the next page of a range from each shard that may have keys in it.
async fn read_range(
    source: Source<'_>,
    known: &mut ReadAhead,
    clock: &mut CallClock,
    range: &KeyRange,
    reverse: bool,
) -> Result<(), CallFailure> {
    let shards: Vec<ShardId> = match source.node.router().range_shard(range) {
        Some(shard) => vec![shard],
        None => source.node.router().all().collect(),
    };
    check_shards(shards.len())?;
    let scans = shards.iter().map(|shard| read_page(source, *shard, range, reverse));
    let mut pages = vec![];
    for (shard, (page, time)) in shards.iter().zip(try_join_all(scans).await?) {
        clock.observe((*shard, page.revision, time), page.items.iter().map(|item| &item.record));
        pages.push((*shard, page));
    }
    Ok(known.knows_pages(range, reverse, pages)?)
}

fn check_shards(shards: usize) -> Result<(), Refusal> {
    if shards > TXN_SHARDS_MAX {
        return Err(Refusal::TooManyShards { shards: shards as u64 });
    }
    Ok(())
}

async fn read_page(
    source: Source<'_>,
    shard: ShardId,
    range: &KeyRange,
    reverse: bool,
) -> Result<(Page, Timestamp), CallFailure> {
    let range = range.clone();
    let consistency = Consistency::Linearizable;
    let limit = u32::MAX;
    let keys_only = false;
    let reads = vec![];
    let bytes = u32::MAX;
    let view = None;
    let scan =
        ScanRequest { shard, range, reverse, keys_only, limit, bytes, reads, consistency, view };
    read_from_leader(source, shard, scan).await
}

/// Performs an unconditional read on the shard's leader. Also returns the shard's entry time.
async fn read_from_leader<T, R: TypedRequest<Reply = Validated<T>>>(
    source: Source<'_>,
    shard: ShardId,
    read: R,
) -> Result<(T, Timestamp), CallFailure> {
    let (Source { node, snapshot }, read) = (source, read.into());
    let (response, time) = match snapshot {
        Some(snapshot) => (snapshot.read(node, shard, read).await?, snapshot.time),
        None => match send_to_leader(node, shard, LeaderRequest::Read(read), PREPARE_WAIT).await {
            Some(LeaderReply::Read(response, time)) => (response, time),
            _ => return Err(no_response(shard).into()),
        },
    };
    if let Response::Error(error) = response {
        return Err(error.into());
    }
    Ok((R::reply(response).and_then(Result::ok).ok_or_else(|| no_response(shard))?, time))
}
