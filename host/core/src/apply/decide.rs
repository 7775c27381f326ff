//! Applies the final steps of a cross-shard transaction: decide, finish and forget.
//!
//! Guarantees that duplicate, late and obsolete steps have no effect, and that an attempt aborted
//! on this shard is never prepared or committed here afterward.

use std::sync::Arc;

use byteview::ByteView;

use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::evaluate::resolve;
use crate::apply::writer::Writer;
use crate::bug::{Bug, is_injected};
use crate::change::Cause;
use crate::codec::encode_inline;
use crate::entry::Outcome;
use crate::ids::{Revision, ShardId, Timestamp, TxnId};
use crate::refusal::Refusal;
use crate::state::State;
use crate::transaction::Operation;
use crate::two_phase::{
    Branch, CommitReply, Decide, Decision, Finish, FunctionRun, Locks, PendingPrepare,
};
use crate::view::{HostError, View};

/// Records the decision on a cross-shard transaction and applies it to this shard's part of the
/// transaction.
pub fn decide<S: State>(
    state: &mut S,
    context: &Context,
    decide: &Decide,
) -> Result<Effect, HostError> {
    let Decide { txn, decision, response } = decide;
    let locks = &state.resident().locks;
    let Some(branch) = decision.branch() else {
        if let Some(decided) = locks.decision(txn) {
            return Ok(Outcome::Decided(decided.clone()).into());
        }
        if !locks.has_capacity_for_decision() {
            return Ok(Refusal::TooManyPrepared.into());
        }
        abandon(state, context, txn);
        return Ok(Outcome::Decided(Decision::Abort).into());
    };
    if locks.prepared(txn).is_none() {
        return Ok(Refusal::AttemptOver.into());
    }
    if let CommitReply::Function(ran) = response
        && has_alias_changed(state, ran)?
    {
        abandon(state, context, txn);
        return Ok(Refusal::ComponentChanged.into());
    }
    let time = context.time;
    let succeeded = branch == Branch::Then;
    let mut decided = decision.clone();
    if let Decision::Commit { time: committed, .. } = &mut decided {
        *committed = time;
    }
    state.resident_mut().locks.decide(*txn, decided);
    let prepared = release(state, txn).expect("the transaction is prepared, as checked above");
    let commit = Commit { shard: context.shard, txn: *txn, branch, time };
    let outcome = write(state, &commit, &prepared, |revision| {
        encode_inline(&match response {
            CommitReply::Results(results) => {
                let results = results.clone();
                Outcome::Committed { revision, time, succeeded, results }
            }
            CommitReply::Function(ran) => {
                Outcome::of_call(ran.end.clone(), revision, ran.fuel, ran.writes)
            }
        })
    })?;
    let called = match response {
        CommitReply::Function(ran) => ran.called(),
        CommitReply::Results(_) => None,
    };
    Ok(Effect::Done { outcome, called })
}

/// True if the alias now resolves to a different component from the one that the cross-shard call
/// ran. The check runs while all locks are held, so it is atomic with the function's reads.
fn has_alias_changed(view: &impl View, ran: &FunctionRun) -> Result<bool, HostError> {
    let is_skipped = is_injected(Bug::OldComponent);
    let meant = resolve(view, &ran.named, &ran.key)?.map(|resolved| resolved.component);
    Ok(!is_skipped && meant != Some(ran.component))
}

/// Aborts an attempt that has no decision on this shard. Releases its locks and keeps a record of
/// the abort for as long as a late prepare could still be accepted.
pub fn abandon<S: State>(state: &mut S, context: &Context, txn: &TxnId) {
    if state.resident().locks.decision(txn).is_some() {
        return;
    }
    release(state, txn);
    if !Locks::is_too_old(txn, context.time) {
        state.resident_mut().locks.decide(*txn, Decision::Abort);
    }
}

/// Applies a decision made by the coordinator's shard.
pub fn finish<S: State>(
    state: &mut S,
    context: &Context,
    finish: &Finish,
) -> Result<Effect, HostError> {
    let Finish { txn, prepare_id, branch, time } = finish;
    let prepared = state.resident().locks.prepared(txn);
    let counts = prepared
        .is_some_and(|held| prepare_id.is_none_or(|prepare_id| prepare_id == held.prepare_id));
    let prepared = counts.then(|| release(state, txn)).flatten();
    Ok(match (prepared, branch) {
        (Some(prepared), Some(branch)) => {
            let time = time.filter(|_| !is_injected(Bug::OwnTimes)).unwrap_or(context.time);
            let commit = Commit { shard: context.shard, txn: *txn, branch: *branch, time };
            let outcome = write(state, &commit, &prepared, |_| encode_inline(&Outcome::Finished))?;
            Effect::Done { outcome, called: None }
        }
        _ => Outcome::Finished.into(),
    })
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

/// One shard's commit of a cross-shard transaction.
struct Commit {
    shard: ShardId,
    txn: TxnId,
    branch: Branch,
    time: Timestamp,
}

/// Applies the committed operations of `part`.
fn write<S: State>(
    state: &mut S,
    commit: &Commit,
    prepared: &PendingPrepare,
    outcome: impl FnOnce(Revision) -> ByteView,
) -> Result<ByteView, HostError> {
    let Commit { shard, txn, branch, time } = *commit;
    let PendingPrepare { part, owner, .. } = prepared;
    let operations = match branch {
        Branch::Then => &part.then[..],
        Branch::Otherwise => part.otherwise.as_deref().unwrap_or_default(),
    };
    let mut writer = Writer::begin(state).committed_at(time).owned_by(*owner);
    for operation in operations {
        if let Operation::Write(write) = operation {
            writer.write(write)?;
        }
    }
    Ok(writer.finish(shard, || Cause::CrossShard { txn }, outcome))
}
