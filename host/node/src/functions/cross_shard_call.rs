//! Cross-shard calls, which run in the background on fetched records and commit as a transaction.
//!
//! ```text
//! run the function, fetch the missing records, run it again ... until it returns
//! commit { read set, write set } across shards --conflict--> start over
//! ```
//!
//! Guarantees that the call takes effect atomically and exactly once, like a single-shard call. Its
//! result, even an error or a fault, is returned only after its read set and component version have
//! been validated. The function runs outside apply, so it does not block other requests. Out of
//! scope: avoiding conflicts (a conflicting call is retried) and execution (`read_ahead.rs`).

use std::sync::Arc;

use aspen_core::codec::{decode, encode};
use aspen_core::cross_shard::Split;
use aspen_core::entry::Outcome;
use aspen_core::function::{Call, CallEnd, CallResult};
use aspen_core::ids::ShardId;
use aspen_core::refusal::Refusal;
use aspen_core::transaction::{ConflictError, Operation, Read, Transact};
use aspen_core::two_phase::{CommitReply, FunctionRun};
use aspen_protocol::ErrorReply;
use bytes::Bytes;
use tokio::time::Instant;

use crate::cross_shard::{Attempts, Requester, commit, conclude};
use crate::functions::read_ahead::{CallFailure, CompleteRun, run};
use crate::functions::runner::FunctionRunner;
use crate::limits::CROSS_SHARD_WAIT;
use crate::replication::local_leader;

/// Executes a call that may access keys on any shard. `shard` owns the call's key.
///
/// The commit decision carries the call's result, so a retried request gets the same result. It
/// also carries the call's log lines and metrics, so every replica of the coordinator's shard
/// records them once.
///
/// The alias is resolved with a linearizable read before the first run and checked again when the
/// commit is decided. All locks are held at that entry, so the reads and the component version are
/// valid at the same point in time. If another version was activated in between (or the alias was
/// removed, or its canary now covers this key), the attempt is rolled back and the call restarts.
/// Aliases are not locked, so uploads never wait for transactions.
pub async fn call_cross_shard(
    runner: &FunctionRunner,
    attempts: &Arc<Attempts>,
    requester: Requester,
    shard: ShardId,
    call: Call,
) -> Result<Bytes, ErrorReply> {
    let outcome = match try_call(runner, attempts, shard, &requester, &call).await {
        Ok(outcome) => outcome,
        Err(CallFailure::Refusal(refusal)) => encode(&Outcome::Refused(refusal)),
        Err(CallFailure::Refused(refused)) => return Err(refused),
    };
    conclude(&runner.node, shard, &requester, outcome).await
}

async fn try_call(
    runner: &FunctionRunner,
    attempts: &Arc<Attempts>,
    shard: ShardId,
    requester: &Requester,
    call: &Call,
) -> Result<Bytes, CallFailure> {
    let node = &runner.node;
    call.check()?;
    let router = requester.router(&*local_leader(node, shard)?)?;
    let home_of = router.shard(call.key.as_bytes());
    // A call with an idempotency key is coordinated by the shard that stores the key's outcome.
    if home_of != shard && requester.claim.is_none() {
        return Err(Refusal::WrongShard { shard: home_of }.into());
    }
    let seed = runner.seeds.of_call(shard, requester.request, call);
    let until = Instant::now() + CROSS_SHARD_WAIT;
    loop {
        let ran =
            run(runner, &*local_leader(node, shard)?, requester.caller, call, seed, None).await?;
        let (response, transact) = commitment(call, ran)?;
        let split = Split::new(&router, &transact)?.with(shard);
        let outcome =
            commit(node, attempts, shard, requester, &split, Some(response), until).await?;
        let what = match decode(&outcome) {
            // Retry conflicts on the function's reads, but not on the caller's preconditions.
            Ok(Outcome::Conflict { conflicts, .. }) if !is_own(call, &conflicts) => {
                "the function's read set"
            }
            Ok(Outcome::Refused(Refusal::ComponentChanged)) => "the component",
            _ => return Ok(outcome),
        };
        if Instant::now() >= until {
            let reason = format!("too much contention: {what} changed on every attempt");
            return Err(ErrorReply::Unavailable { reason }.into());
        }
    }
}

/// Returns the reply for the caller, and the transaction that must commit before that reply is
/// valid.
fn commitment(call: &Call, ran: CompleteRun) -> Result<(CommitReply, Transact), CallFailure> {
    let CompleteRun { component, mut result, took, mut reads, .. } = ran;
    reads.extend(call.reads.iter().cloned());
    let log = result.take_lines();
    let CallResult { end, fuel, writes, .. } = result;
    if let CallEnd::Refused(refusal) = end {
        return Err(refusal.into());
    }
    let response = CommitReply::Function(Box::new(FunctionRun {
        named: call.component.clone(),
        key: call.key.clone(),
        component,
        function: call.function.clone(),
        end,
        fuel,
        writes: writes.len() as u32,
        log,
        micros: took.as_micros() as u64,
    }));
    let then = writes.into_iter().map(Operation::Write).collect();
    Ok((response, Transact { reads, then, ..Transact::default() }))
}

/// Returns true if the conflicts include one of the caller's preconditions.
fn is_own(call: &Call, conflicts: &[ConflictError]) -> bool {
    call.reads.iter().any(|read| match read {
        Read::Key { key, .. } => conflicts.iter().any(|found| found.key == *key),
        Read::Range { range, .. } => {
            conflicts.iter().any(|found| range.contains(found.key.as_bytes()))
        }
    })
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::{ComponentHash, ComponentRef, Revision, Version};
    use aspen_core::key::{Key, KeyRange};
    use aspen_core::transaction::{Actual, Expectation};

    use super::*;

    #[test]
    fn conflict_reaches_the_caller_only_for_keys_with_a_precondition() {
        let key = |text| Key::try_from(text).unwrap();
        let expected = Expectation::Absent;
        let unchanged_since = Revision::default();
        let reads = vec![
            Read::Key { key: key("mine"), expected: expected.clone() },
            Read::Range { range: KeyRange::prefix("ours/"), unchanged_since, shard: None },
        ];
        let component = ComponentRef::Hash(ComponentHash::new([0; 32]));
        let call = Call {
            key: key("k"),
            component,
            function: "f".into(),
            args: Bytes::new(),
            reads,
            scope: Default::default(),
        };
        let found = ["mine", "ours/1", "read by the function"].map(|text| {
            let actual = Actual { version: Version::new(1), mod_revision: Revision::new(1) };
            is_own(
                &call,
                &[ConflictError {
                    key: key(text),
                    expected: expected.clone(),
                    actual,
                    record: None,
                }],
            )
        });
        assert_eq!(found, [true, true, false]);
    }
}
