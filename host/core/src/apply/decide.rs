//! Applies the final steps of a group of cross-shard transactions: decide, finish and forget.
//!
//! Guarantees that duplicate, late and obsolete steps have no effect, that an attempt aborted on
//! this shard is never prepared or committed here afterward, and that each transaction of a group
//! has its own revision, cause and outcome.

use std::sync::Arc;

use bytes::Bytes;
use byteview::ByteView;

use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::evaluate::resolve;
use crate::apply::idempotency;
use crate::apply::quotas::writes_of;
use crate::apply::writer::Writer;
use crate::bug::{Bug, is_injected};
use crate::change::Cause;
use crate::codec::encode;
use crate::entry::Outcome;
use crate::ids::TxnId;
use crate::refusal::Refusal;
use crate::state::{Header, RequestStatus, State};
use crate::two_phase::{
    Branch, CommitReply, Decide, Decision, Finish, Locks, Part, PendingPrepare, Requester,
};
use crate::view::HostError;

/// Records the decision on a group and applies it to this shard's parts.
///
/// The decision is recorded as proposed or not at all, so that recovery can read it from the log.
/// If one of its requests must not commit, the attempt aborts and reports that request's outcome.
pub fn decide<S: State>(
    state: &mut S,
    context: &Context,
    decide: &Decide,
) -> Result<Effect, HostError> {
    let Decide { txn, ref decision, ref replies } = *decide;
    let locks = &state.resident().locks;
    // The first decision is final.
    if let Some(decided) = locks.decision(&txn) {
        return Ok(Outcome::Decided(decided.clone(), vec![]).into());
    }
    let Decision::Commit { branches, prepare_ids, .. } = decision.clone() else {
        if !locks.has_capacity_for_decision() {
            return Ok(Refusal::TooManyPrepared.into());
        }
        return Ok(abort(state, context, txn, vec![]));
    };
    let prepared = match locks.prepared(&txn) {
        Some(held) if held.is_prepared() => held.clone(),
        _ => return Ok(Refusal::AttemptOver.into()),
    };

    // Only the members that commit have a branch and a reply.
    let mut members = Vec::with_capacity(replies.len());
    let mut replies = replies.iter();
    for (branch, position) in branches.iter().zip(0..) {
        if let Some(branch) = *branch
            && let Some((requester, reply)) = replies.next()
        {
            members.push(Committing { position, branch, requester, reply });
        }
    }

    let mut rejections = vec![];
    for member in &members {
        if member.position > 0 && is_injected(Bug::UncheckedMembers) {
            continue;
        }
        if let Some(outcome) = check(state, context, member.requester, member.reply)? {
            rejections.push((member.position, outcome));
        }
    }
    if !rejections.is_empty() {
        return Ok(abort(state, context, txn, rejections));
    }

    release(state, &txn);
    let time = context.time;
    state.set_header(Header { committed: time, ..state.header() });
    let mut outcomes = Vec::with_capacity(members.len());
    let mut parts = prepared.parts().iter().peekable();
    for member in &members {
        let caller = member.requester.caller;
        let context = &Context { caller, owner: prepared.owner, ..*context };
        // A member need not have a part on this shard, and `write` skips those that do not commit.
        while let Some(part) = parts.next_if(|part| part.member <= member.position) {
            write(state, context, txn, part, &branches)?;
        }
        outcomes.push((member.position, record_outcome(state, context, member)?));
    }

    let decision = Decision::Commit { branches, prepare_ids, time };
    state.resident_mut().locks.decide(txn, decision.clone());
    Ok(Outcome::Decided(decision, outcomes).into())
}

/// A member of a group that the decision commits.
struct Committing<'a> {
    position: u16,
    branch: Branch,
    requester: &'a Requester,
    reply: &'a CommitReply,
}

/// Returns the outcome of a member whose writes were just applied, and stores it for retries.
fn record_outcome<S: State>(
    state: &mut S,
    context: &Context,
    member: &Committing<'_>,
) -> Result<Bytes, HostError> {
    let revision = state.header().revision;
    let time = context.time;
    let outcome = encode(&match member.reply {
        CommitReply::Results(results) => {
            let succeeded = member.branch == Branch::Then;
            Outcome::Committed { revision, time, succeeded, results: results.clone() }
        }
        CommitReply::Function(ran) => {
            Outcome::of_call(ran.end.clone(), revision, ran.fuel, ran.writes)
        }
    });

    let Requester { caller, request, claim } = member.requester;
    if let Some(claim) = claim {
        idempotency::store(state, context, claim, &outcome)?;
    }
    let sessions = &mut state.resident_mut().sessions;
    // An earlier member may have advanced the session's window.
    if let Some(id) = request
        && sessions.status(id, caller) == RequestStatus::New
    {
        sessions.keep(id, time, outcome[..].into());
    }
    Ok(outcome)
}

/// Returns the outcome of a request that must not commit. All locks are held at this point, so the
/// check of a call's alias is atomic with the function's reads.
fn check<S: State>(
    state: &S,
    context: &Context,
    requester: &Requester,
    reply: &CommitReply,
) -> Result<Option<Bytes>, HostError> {
    if let Some(id) = &requester.request {
        match state.resident().sessions.status(id, &requester.caller) {
            RequestStatus::Repeat(outcome) => return Ok(Some(Bytes::from_owner(outcome))),
            RequestStatus::Expired => return Ok(Some(refused(Refusal::SequenceExpired))),
            RequestStatus::NoSession => return Ok(Some(refused(Refusal::SessionUnknown))),
            RequestStatus::New => {}
        }
    }
    if let Some(claim) = &requester.claim
        && !is_injected(Bug::UncheckedDecision)
        && let Some(outcome) = idempotency::check(state, context, claim, true)?
    {
        return Ok(Some(encode(&outcome)));
    }
    if let CommitReply::Function(ran) = reply {
        let current = resolve(state, &ran.named, &ran.key)?.map(|resolved| resolved.component);
        if current != Some(ran.component) && !is_injected(Bug::OldComponent) {
            return Ok(Some(refused(Refusal::ComponentChanged)));
        }
    }
    Ok(None)
}

fn refused(refusal: Refusal) -> Bytes {
    encode(&Outcome::Refused(refusal))
}

/// Aborts an undecided attempt. Releases its locks and keeps a record of the abort for as long as a
/// late prepare could still be accepted.
fn abort<S: State>(
    state: &mut S,
    context: &Context,
    txn: TxnId,
    outcomes: Vec<(u16, Bytes)>,
) -> Effect {
    release(state, &txn);
    if !Locks::is_too_old(&txn, context.time) {
        state.resident_mut().locks.decide(txn, Decision::Abort);
    }
    Outcome::Decided(Decision::Abort, outcomes).into()
}

/// Applies a decision made by the coordinator's shard.
pub fn finish<S: State>(
    state: &mut S,
    context: &Context,
    finish: &Finish,
) -> Result<Effect, HostError> {
    let Finish { txn, prepare_id, branches, time } = finish;
    // A commit names the prepare that voted, so it does not apply to a late duplicate of it.
    let held = state.resident().locks.prepared(txn);
    if held.is_some_and(|held| prepare_id.is_none_or(|id| id == held.prepare_id))
        && let Some(prepared) = release(state, txn)
    {
        // All shards use the coordinator's commit time, so a historical read sees all or none.
        let time = match time {
            Some(time) if !is_injected(Bug::OwnTimes) => *time,
            _ => context.time,
        };
        let context = &Context { time, owner: prepared.owner, ..*context };
        for part in prepared.parts() {
            write(state, context, *txn, part, branches)?;
        }
    }
    Ok(Outcome::Finished.into())
}

/// Discards decisions that every shard has applied.
pub fn forget<S: State>(state: &mut S, txns: &[TxnId]) -> Effect {
    for txn in txns {
        state.resident_mut().locks.forget(txn);
    }
    Outcome::Finished.into()
}

fn release<S: State>(state: &mut S, txn: &TxnId) -> Option<Arc<PendingPrepare>> {
    let released = state.resident_mut().locks.release(txn)?;
    let mut header = state.header();
    header.prepared -= 1;
    state.set_header(header);
    Some(released)
}

/// Applies the committed branch of `part`, if any. The context's time is the commit time.
fn write<S: State>(
    state: &mut S,
    context: &Context,
    txn: TxnId,
    part: &Part,
    branches: &[Option<Branch>],
) -> Result<(), HostError> {
    let Some(Some(branch)) = branches.get(usize::from(part.member)) else { return Ok(()) };
    let mut writer = Writer::begin(state).committed_at(context.time).owned_by(context.owner);
    for write in writes_of(branch.of(&part.transact)) {
        writer.write(write)?;
    }
    // In the change log, each member of a group is a transaction with an id of its own.
    let txn = TxnId { nonce: txn.nonce.wrapping_add(part.member.into()), ..txn };
    writer.finish(
        context.shard,
        || Cause::CrossShard { txn, caller: part.caller, function: part.function.clone() },
        |_| ByteView::default(),
    );
    Ok(())
}
