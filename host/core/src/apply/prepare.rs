//! Applies the first steps of a group of cross-shard transactions: reserve, validate, lock, vote.
//!
//! Guarantees that duplicate, late and obsolete steps have no effect, that an accepted part can
//! always be committed, and that no part is refused because of the others in its group.

use std::collections::BTreeMap;

use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::quotas::{GroupGrowth, writes_of};
use crate::apply::reads;
use crate::apply::timer_writes::{check_share, may_record_run};
use crate::apply::transact::check_grants;
use crate::bug::{Bug, is_injected};
use crate::codec::encoded_len;
use crate::entry::Outcome;
use crate::ids::{Owner, TxnId, Version};
use crate::key::{Key, is_internal};
use crate::limits::{CLIENT_RESERVATIONS_MAX, GROUP_BYTES_MAX, RESULTS_BYTES_MAX};
use crate::refusal::Refusal;
use crate::state::State;
use crate::transaction::{Operation, OperationResult, Transact, WriteOp, got_bytes};
use crate::two_phase::{
    LockSet, Locks, Part, PartVote, PendingPrepare, Prepare, RangeDigest, Reserve, Stage, Vote,
};
use crate::view::{HostError, Record, View};

/// Adds a reservation, whether or not it conflicts with others.
pub fn reserve<S: State>(state: &mut S, context: &Context, reserve: &Reserve) -> Effect {
    let Reserve { txn, owner, priority, mut locks } = reserve.clone();
    let all = &state.resident().locks;
    if let Some(held) = all.prepared(&txn) {
        if held.is_prepared() {
            return Refusal::AttemptOver.into();
        }
        // A later round of the same attempt extends its reservation. A client lists all of its keys
        // each time, so the limits on one request also bound its reservation.
        if !txn.is_held_by_client() {
            locks.merge(held.locks.clone());
        }
    } else if txn.is_held_by_client() && all.held_by_clients(owner) >= CLIENT_RESERVATIONS_MAX {
        return Refusal::TooManyPrepared.into();
    }
    match hold(state, context, txn, owner, locks, Stage::Reserved { priority }) {
        Ok(_) => Outcome::Ticked.into(),
        Err(refusal) => refusal.into(),
    }
}

/// Votes on each part, and locks the keys of those that it accepts.
pub fn prepare<S: State>(
    state: &mut S,
    context: &Context,
    prepare: &Prepare,
) -> Result<Effect, HostError> {
    // A duplicate gets the votes of the first prepare.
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

        // A part that would fit without the earlier ones is not refused. It joins a later group.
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

    // A late prepare must not revive an attempt that was aborted, even if that record has expired.
    let is_coordinator = context.shard == txn.coordinator;
    if is_coordinator && (all.decision(&txn).is_some() || Locks::is_too_old(&txn, context.time)) {
        return Err(Refusal::AttemptOver);
    }
    if (is_coordinator && !all.has_capacity_for_decision()) || !all.admits(&txn, &pending) {
        return Err(Refusal::TooManyPrepared);
    }

    if all.release(&txn).is_none() {
        header.prepared += 1;
    }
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
    if let Err(refusal) = check_request(context, part) {
        return Ok(Some(PartVote::Refused(refusal)));
    }
    if let Some((by, key)) = state.resident().locks.blocks_attempt(txn, priority, wanted) {
        return Ok(Some(PartVote::Locked(by, key)));
    }
    if is_stale(state, part)? {
        return Ok(Some(PartVote::Stale));
    }
    Ok(check_shares(state, context, owner, &part.transact)?.map(PartVote::Refused))
}

/// Checks a part's limits, and that its keys belong to this shard.
fn check_request(context: &Context, part: &Part) -> Result<(), Refusal> {
    // The runtime has enforced the limits of a call.
    if part.function.is_none() {
        part.transact.check()?;
    }
    context.check_transact(&part.transact)?;
    context.check_shard(part.keys.iter().map(|(key, _)| key))?;
    part.transact.check_cross_shard()
}

/// Returns true if a key or a range that the part's function read has changed since.
fn is_stale(view: &impl View, part: &Part) -> Result<bool, HostError> {
    if !is_injected(Bug::StaleCallReads) {
        for (key, revision) in &part.keys {
            if view.get(key)?.map(|record| record.mod_revision) != *revision {
                return Ok(true);
            }
        }
    }
    for (range, expected) in &part.ranges {
        let mut found = RangeDigest::default();
        view.scan(range, false, &mut |key, record| {
            found.add(key, record.mod_revision);
            // One key too many proves a change, and stopping bounds the cost of the scan.
            found.keys <= expected.keys
        })?;
        if found != *expected {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a refusal if a part exceeds its owner's share of leases, timers or the change log.
fn check_shares<S: State>(
    state: &S,
    context: &Context,
    owner: Owner,
    transact: &Transact,
) -> Result<Option<Refusal>, HostError> {
    if let Err(refusal) = check_grants(state.resident(), owner, transact.leases()) {
        return Ok(Some(refusal));
    }
    let counted = writes_of(&transact.then).filter(|write| !may_record_run(transact, write));
    if let Some(refusal) = check_share(state, owner, counted)? {
        return Ok(Some(refusal));
    }

    let Some(too_fast) = state.resident().change_log.check_rate(owner, context.time) else {
        return Ok(None);
    };
    let otherwise = transact.otherwise.as_deref().unwrap_or_default();
    let only_records_run = writes_of(&transact.then)
        .chain(writes_of(otherwise))
        .all(|write| is_internal(write.key().as_bytes()) && may_record_run(transact, write));
    Ok(if only_records_run { None } else { Some(too_fast) })
}

/// Votes yes with the result of each operation, or no with the conflicts.
fn vote<S: State>(state: &S, part: &Part) -> Result<PartVote, HostError> {
    let revision = state.header().revision;
    let Transact { reads, then, otherwise, return_values, .. } = &part.transact;
    let conflicts = match reads::check(state, state.resident(), revision, reads, *return_values)? {
        Ok(conflicts) => conflicts,
        Err(refusal) => return Ok(PartVote::Refused(refusal)),
    };
    let reads_hold = conflicts.is_empty();
    if !reads_hold && otherwise.is_none() {
        return Ok(PartVote::Conflict { revision, conflicts });
    }

    // The branch depends on all shards' reads, so the vote has the results of both. A call returns
    // its function's result instead.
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
