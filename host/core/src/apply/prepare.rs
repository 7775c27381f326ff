//! Applies the first step of a cross-shard transaction: validate, lock and vote.
//!
//! Guarantees that duplicate, late and obsolete prepares have no effect, and that an accepted
//! prepare can always be committed.

use std::collections::BTreeMap;

use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::timer_writes::check_share;
use crate::apply::transact::check_grants;
use crate::apply::{quotas, reads};
use crate::entry::Outcome;
use crate::ids::Version;
use crate::key::Key;
use crate::limits::RESULTS_BYTES_MAX;
use crate::refusal::Refusal;
use crate::state::State;
use crate::transaction::{Operation, OperationResult, Transact, WriteOp, got_bytes};
use crate::two_phase::{Locks, PendingPrepare, Prepare, Vote};
use crate::view::{HostError, Record, View};

/// Validates this shard's part of the transaction, locks its keys and votes.
pub fn prepare<S: State>(
    state: &mut S,
    context: &Context,
    prepare: &Prepare,
) -> Result<Effect, HostError> {
    let Prepare { txn, ref part, owner } = *prepare;
    let txn = &txn;
    let checked = part.check().and_then(|()| context.check_transact(part));
    if let Err(refusal) = checked.and_then(|()| part.check_cross_shard()) {
        return Ok(refusal.into());
    }
    let locks = &state.resident().locks;
    if let Some(prepared) = locks.prepared(txn) {
        let prepare_id = prepared.prepare_id;
        return vote(state, part, prepare_id);
    }
    if context.shard == txn.coordinator {
        if locks.decision(txn).is_some() || Locks::is_too_old(txn, context.time) {
            return Ok(Refusal::AttemptOver.into());
        }
        if !locks.has_capacity_for_decision() {
            return Ok(Refusal::TooManyPrepared.into());
        }
    }
    if let Some(by) = locks.blocks(part) {
        return Ok(Refusal::Locked { by }.into());
    }
    if !locks.admits(owner, part) {
        return Ok(Refusal::TooManyPrepared.into());
    }
    if let Err(refusal) = check_grants(state.resident(), owner, part.leases()) {
        return Ok(refusal.into());
    }
    if let Some(refusal) = check_share(state, owner, quotas::writes_of(&part.then))? {
        return Ok(refusal.into());
    }
    let prepare_id = state.header().last_prepare_id + 1;
    let effect = vote(state, part, prepare_id)?;
    if matches!(effect, Effect::Reply { outcome: Outcome::Prepared(_), .. }) {
        if let Some(refusal) = quotas::check_prepare(state, context, part)? {
            return Ok(refusal.into());
        }
        let pending = PendingPrepare { prepare_id, part: part.clone(), owner };
        state.resident_mut().locks.prepare(*txn, pending);
        let mut header = state.header();
        (header.last_prepare_id, header.prepared) = (prepare_id, header.prepared + 1);
        state.set_header(header);
    }
    Ok(effect)
}

/// Votes yes with the result of each operation, or no with the conflicts.
fn vote<S: State>(state: &S, part: &Transact, prepare_id: u64) -> Result<Effect, HostError> {
    let revision = state.header().revision;
    let Transact { reads, then, otherwise, return_values } = part;
    let conflicts = match reads::check(state, state.resident(), revision, reads, *return_values)? {
        Ok(conflicts) => conflicts,
        Err(refusal) => return Ok(refusal.into()),
    };
    if !conflicts.is_empty() && otherwise.is_none() {
        return Ok(Outcome::Conflict { revision, conflicts }.into());
    }
    let then = results(state, then)?;
    let otherwise = results(state, otherwise.as_deref().unwrap_or_default())?;
    Ok(match (then, otherwise) {
        (Ok(then), Ok(otherwise)) => {
            let reads_hold = conflicts.is_empty();
            Outcome::Prepared(Vote { prepare_id, reads_hold, then, otherwise }).into()
        }
        (Err(refusal), _) | (_, Err(refusal)) => refusal.into(),
    })
}

/// Computes the results that the operations will have at commit. Their keys are locked, so the
/// results cannot change in the meantime.
fn results(
    view: &impl View,
    operations: &[Operation],
) -> Result<Result<Vec<OperationResult>, Refusal>, HostError> {
    let mut written: BTreeMap<&Key, Version> = BTreeMap::new();
    let mut results = Vec::with_capacity(operations.len());
    for operation in operations {
        let write = match operation {
            Operation::Write(write) => write,
            Operation::Get(key) => {
                results.push(OperationResult::Got(view.get(key)?));
                continue;
            }
            _ => return Ok(Err(Refusal::LeaseAcrossShards)),
        };
        let key = write.key();
        let before = match written.get(key) {
            Some(version) => *version,
            None => Record::version_of(view.get(key)?.as_ref()),
        };
        let after = write.version_after(before);
        written.insert(key, after);
        results.push(match write {
            WriteOp::Delete { .. } => OperationResult::Deleted { version: before },
            WriteOp::Set { .. } | WriteOp::Expire { .. } => {
                OperationResult::Written { version: after }
            }
        });
    }
    let bytes = got_bytes(operations, &results);
    let too_large = bytes > RESULTS_BYTES_MAX;
    Ok(if too_large { Err(Refusal::ResultsTooLarge { bytes: bytes as u64 }) } else { Ok(results) })
}
