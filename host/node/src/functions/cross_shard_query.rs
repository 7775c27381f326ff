//! Queries and dry runs that read a snapshot of all shards.
//!
//! Guarantees that a result, even an error or a fault, is returned only if it was computed from one
//! snapshot. Out of scope: why the snapshot is consistent (`reads/snapshot.rs`).

use aspen_core::cross_shard::Split;
use aspen_core::entry::{DryRun, Outcome, QueryReply};
use aspen_core::function::{Call, CallResult};
use aspen_core::ids::{Caller, Revision, ShardId};
use aspen_core::placement::ShardRouter;
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{Operation, Transact};
use aspen_core::view::At;
use aspen_protocol::ErrorReply;
use tokio::time::Instant;

use crate::functions::dependencies::Dependencies;
use crate::functions::read_ahead::{CallFailure, CompleteRun, run};
use crate::functions::runner::FunctionRunner;
use crate::limits::CROSS_SHARD_WAIT;
use crate::reads::Snapshot;
use crate::replication::local_leader;

/// Runs a call without side effects, on the latest state or as of `at`. `shard` owns its key.
pub async fn query_cross_shard(
    runner: &FunctionRunner,
    caller: Caller,
    shard: ShardId,
    call: &Call,
    at: Option<At>,
) -> Result<(QueryReply, Dependencies), ErrorReply> {
    let node = &*runner.node;
    let until = Instant::now() + CROSS_SHARD_WAIT;
    let replica = local_leader(node, shard)?;
    let home = node.router().shard(call.key.as_bytes());
    let misrouted = (home != shard).then_some(Refusal::WrongShard { shard: home });
    if let Some(refusal) = call.check().err().or(misrouted) {
        return Ok((refused(refusal), Dependencies::default()));
    }
    let mut snapshot = match at {
        None => Snapshot::latest(node).await?,
        Some(At::Time(time)) => Snapshot::historical(time),
        Some(At::Revision(_)) => {
            let reason = "a revision belongs to one shard; specify a time instead".into();
            return Err(ErrorReply::Invalid { reason });
        }
    };
    loop {
        let reply = match run(runner, &replica, caller, call, rand::random(), Some(&snapshot)).await
        {
            Ok(ran) => {
                let dependencies = Dependencies::of_snapshot(node.router(), &snapshot, &ran);
                (reply(node.router(), ran), dependencies)
            }
            Err(CallFailure::Refusal(refusal)) => (refused(refusal), Dependencies::unknown()),
            // A large write since the snapshot cannot be undone, but a new snapshot includes it.
            Err(CallFailure::Refused(ErrorReply::ValueNotKept { .. }))
                if at.is_none() && Instant::now() < until =>
            {
                snapshot = Snapshot::latest(node).await?;
                continue;
            }
            Err(CallFailure::Refused(error)) => return Err(error),
        };
        if snapshot.validate(node).await? {
            return Ok(reply);
        }
        if Instant::now() >= until {
            let reason = "the shards' clocks disagree; check `aspen status`".into();
            return Err(ErrorReply::Unavailable { reason });
        }
    }
}

fn reply(router: ShardRouter, ran: CompleteRun) -> QueryReply {
    let CompleteRun { mut result, reads, trace, .. } = ran;
    let log = result.take_lines();
    let CallResult { end, fuel, writes, .. } = result;
    // A dry run reports the limits that the commit would exceed.
    if !writes.is_empty() {
        let then = writes.iter().cloned().map(Operation::Write).collect();
        if let Err(refusal) = Split::new(&router, &Transact { reads, then, ..Transact::default() })
        {
            return refused(refusal);
        }
    }
    // A snapshot of several shards has no single revision.
    let outcome = Outcome::of_call(end, Revision::default(), fuel, writes.len() as u32);
    let (reads, more_reads) = trace;
    QueryReply { outcome, dry_run: Some(DryRun { reads, more_reads, writes, log }) }
}

fn refused(refusal: Refusal) -> QueryReply {
    QueryReply { outcome: Outcome::Refused(refusal), dry_run: None }
}
