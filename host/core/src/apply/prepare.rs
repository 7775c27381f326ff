//! Applies the first steps of a group of cross-shard transactions: reserve, validate, lock, vote.
//!
//! Guarantees that duplicate, late and obsolete steps have no effect, that an accepted part can
//! always be committed, and that no part is refused because of the others in its group.

use std::collections::BTreeMap;

use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::quotas::{GroupGrowth, writes_of};
use crate::apply::reads;
use crate::apply::timer_writes::check_share;
use crate::apply::transact::check_grants;
use crate::bug::{Bug, is_injected};
use crate::codec::encoded_len;
use crate::entry::Outcome;
use crate::ids::{Owner, TxnId, Version};
use crate::key::{Key, is_internal};
use crate::limits::{GROUP_BYTES_MAX, RESULTS_BYTES_MAX};
use crate::refusal::Refusal;
use crate::state::State;
use crate::transaction::{Operation, OperationResult, Transact, WriteOp, got_bytes, read_keys};
use crate::two_phase::{
    LockSet, Locks, Part, PartVote, PendingPrepare, Prepare, RangeDigest, Reserve, Stage, Vote,
};
use crate::view::{HostError, Record, View};

/// Adds a reservation, whether or not it conflicts with others.
pub fn reserve<S: State>(state: &mut S, context: &Context, reserve: &Reserve) -> Effect {
    let Reserve { txn, owner, priority, mut locks } = reserve.clone();
    if let Some(held) = state.resident().locks.prepared(&txn) {
        if held.is_prepared() {
            return Refusal::AttemptOver.into();
        }
        locks.merge(held.locks.clone());
    }
    let held = hold(state, context, txn, owner, locks, Stage::Reserved { priority });
    held.map_or_else(Effect::from, |_| Outcome::Ticked.into())
}

/// Votes on each part, and locks the keys of those that it accepts.
pub fn prepare<S: State>(
    state: &mut S,
    context: &Context,
    prepare: &Prepare,
) -> Result<Effect, HostError> {
    if let Some(held) = state.resident().locks.prepared(&prepare.txn)
        && let Stage::Prepared { votes, .. } = &held.stage
    {
        let vote = Vote { prepare_id: held.prepare_id, parts: votes.clone() };
        return Ok(Outcome::Prepared(vote).into());
    }
    let mut locks = LockSet::default();
    let mut parts = vec![];
    let mut votes = vec![];
    let mut growth = GroupGrowth::new(state);
    let mut leases = 0;
    let mut bytes = 0;
    for part in &prepare.parts {
        let wanted = part.locks();
        let mut vote = match check(state, context, prepare, part, &wanted)? {
            Some(rejected) => rejected,
            None => vote(state, part)?,
        };
        let more = part.transact.leases();
        let has_leases =
            more == 0 || check_grants(state.resident(), prepare.owner, leases + more).is_ok();
        if !votes.is_empty() && (bytes + encoded_len(&vote) > GROUP_BYTES_MAX || !has_leases) {
            vote = PartVote::Deferred;
        }
        if matches!(vote, PartVote::Yes { .. }) {
            if let Some(rejected) = growth.admit(context, &part.transact)? {
                vote = rejected;
            } else {
                leases += more;
                locks.merge(wanted);
                parts.push(part.clone());
            }
        }
        bytes += encoded_len(&vote);
        votes.push(vote);
    }
    drop(growth);
    let stage = Stage::Prepared { parts, votes: votes.clone() };
    Ok(match hold(state, context, prepare.txn, prepare.owner, locks, stage) {
        Ok(prepare_id) => Outcome::Prepared(Vote { prepare_id, parts: votes }).into(),
        Err(refusal) => refusal.into(),
    })
}

/// Replaces the locks of an attempt. Returns their prepare id.
fn hold<S: State>(
    state: &mut S,
    context: &Context,
    txn: TxnId,
    owner: Owner,
    locks: LockSet,
    stage: Stage,
) -> Result<u64, Refusal> {
    let mut header = state.header();
    header.last_prepare_id += 1;
    let pending = PendingPrepare { prepare_id: header.last_prepare_id, owner, locks, stage };
    let all = &mut state.resident_mut().locks;
    let is_coordinator = context.shard == txn.coordinator;
    if is_coordinator && (all.decision(&txn).is_some() || Locks::is_too_old(&txn, context.time)) {
        return Err(Refusal::AttemptOver);
    }
    if (is_coordinator && !all.has_capacity_for_decision()) || !all.admits(&pending) {
        return Err(Refusal::TooManyPrepared);
    }
    header.prepared += u64::from(all.release(&txn).is_none());
    all.prepare(txn, pending);
    state.set_header(header);
    Ok(header.last_prepare_id)
}

/// Returns the vote on a part that is invalid, blocked or stale.
fn check<S: State>(
    state: &S,
    context: &Context,
    prepare: &Prepare,
    part: &Part,
    wanted: &LockSet,
) -> Result<Option<PartVote>, HostError> {
    let Prepare { txn, owner, priority, .. } = *prepare;
    let transact = &part.transact;
    // The runtime has enforced the limits of a call.
    let checked = if part.function.is_some() { Ok(()) } else { transact.check() }
        .and_then(|()| context.check_transact(transact))
        .and_then(|()| context.check_shard(part.keys.iter().map(|(key, _)| key)))
        .and_then(|()| transact.check_cross_shard());
    if let Err(refusal) = checked {
        return Ok(Some(PartVote::Refused(refusal)));
    }
    if let Some((by, key)) = state.resident().locks.blocks_attempt(txn, priority, wanted) {
        return Ok(Some(PartVote::Locked(by, key)));
    }
    for (key, revision) in part.keys.iter().filter(|_| !is_injected(Bug::StaleCallReads)) {
        if state.get(key)?.map(|record| record.mod_revision) != *revision {
            return Ok(Some(PartVote::Stale));
        }
    }
    for (range, expected) in &part.ranges {
        let mut found = RangeDigest::default();
        state.scan(range, false, &mut |key, record| {
            found.add(key, record.mod_revision);
            found.keys <= expected.keys
        })?;
        if found != *expected {
            return Ok(Some(PartVote::Stale));
        }
    }
    // A timer that fires is a condition of its call, and recording its run is always allowed.
    let is_counted = |write: &&WriteOp| {
        matches!(write, WriteOp::Delete { .. })
            || read_keys(&transact.reads).next() != Some(write.key())
    };
    let over_share = check_share(state, owner, writes_of(&transact.then).filter(is_counted))?;
    let refusal = check_grants(state.resident(), owner, transact.leases()).err().or(over_share);
    let too_fast = state.resident().change_log.check_rate(owner, context.time);
    let branches = [&transact.then].into_iter().chain(&transact.otherwise);
    let mut writes = branches.flat_map(|operations| writes_of(operations));
    let refusal = refusal
        .or(too_fast
            .filter(|_| writes.any(|it| !is_internal(it.key().as_bytes()) || is_counted(&it))));
    Ok(refusal.map(PartVote::Refused))
}

/// Votes yes with the result of each operation, or no with the conflicts.
fn vote<S: State>(state: &S, part: &Part) -> Result<PartVote, HostError> {
    let revision = state.header().revision;
    let Transact { reads, then, otherwise, return_values } = &part.transact;
    let conflicts = match reads::check(state, state.resident(), revision, reads, *return_values)? {
        Ok(conflicts) => conflicts,
        Err(refusal) => return Ok(PartVote::Refused(refusal)),
    };
    let reads_hold = conflicts.is_empty();
    if !reads_hold && otherwise.is_none() {
        return Ok(PartVote::Conflict { revision, conflicts });
    }
    let then = results(state, if part.function.is_some() { &[] } else { then })?;
    let otherwise = results(state, otherwise.as_deref().unwrap_or_default())?;
    Ok(match (then, otherwise) {
        (Ok(then), Ok(otherwise)) => PartVote::Yes { reads_hold, then, otherwise },
        (Err(refusal), _) | (_, Err(refusal)) => PartVote::Refused(refusal),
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
