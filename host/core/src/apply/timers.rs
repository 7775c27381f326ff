//! Applies the commands that set, cancel, retry and fire timers.
//!
//! Guarantees that a timer never fires before its due time, and that the call's writes and the
//! change to its timer share one revision, so each run takes effect exactly once. A run that meets
//! a cross-shard lock, needs another shard or is preempted has no effect, and the timer remains
//! due.

use std::collections::BTreeSet;

use crate::apply::call::{self, Firing};
use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::evaluate::resolve;
use crate::apply::space;
use crate::apply::timer_writes::check_share;
use crate::apply::writer::Writer;
use crate::bug::{Bug, is_injected};
use crate::change::Cause;
use crate::codec::encode_inline;
use crate::entry::Outcome;
use crate::function::{Call, CallEndKind, Functions};
use crate::ids::Owner;
use crate::key::Key;
use crate::limits::{TXN_OPS_MAX, VALUES_BEFORE_BYTES_MAX};
use crate::refusal::Refusal;
use crate::state::{
    Header, LastRun, NewTimer, State, Timer, TimerId, TimerQueue, TimerRun, TimerState,
};
use crate::transaction::WriteOp;
use crate::view::{HostError, View};

/// Creates or replaces a timer. Its function and arguments are checked when it fires.
pub fn set<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    new: &NewTimer,
) -> Result<Effect, HostError> {
    let timer = Timer::new(new.clone(), context.caller, context.time);
    let timer = match timer.and_then(|it| writable(state, context, &it.id()).map(|_| it)) {
        Ok(timer) => timer,
        Err(refusal) => return Ok(refusal.into()),
    };
    if resolve(state, &new.call.component, &new.call.key)?.is_none() {
        return Ok(Refusal::ComponentUnknown.into());
    }
    let timer = Timer { parameters: parameters(state, functions, &new.call)?, ..timer };
    let writes = [timer.to_write()];
    let too_fast = state.resident().change_log.check_rate(context.owner, context.time);
    if let Some(refusal) = too_fast.or(check_share(state, context.owner, writes.iter())?) {
        return Ok(refusal.into());
    }
    if space::refuses_writes(state, context, writes.iter())? {
        return Ok(Refusal::DISK_FULL.into());
    }
    commit(state, context, writes, Outcome::TimerSet { due: timer.due }.into())
}

/// Deletes a timer.
pub fn cancel<S: State>(
    state: &mut S,
    context: &Context,
    id: &TimerId,
) -> Result<Effect, HostError> {
    change(state, context, id, |key, _| Some(WriteOp::Delete { key }))
}

/// Makes a failed timer pending, or ends the backoff of a run. The timer keeps its author and its
/// due time, which has passed.
pub fn retry<S: State>(
    state: &mut S,
    context: &Context,
    id: &TimerId,
) -> Result<Effect, HostError> {
    change(state, context, id, |_, timer| {
        if let Some(due) = timer.retrying_since {
            return Some(Timer { due, ..timer }.to_write());
        }
        let has_failed = timer.state == TimerState::Failed;
        has_failed.then(|| Timer { state: TimerState::Pending, last: None, ..timer }.to_write())
    })
}

/// Resumes the timers that a restore paused.
pub fn unpause<S: State>(state: &mut S) -> Outcome {
    let header = state.header();
    state.set_header(Header { timers_paused: false, ..header });
    Outcome::TimerChanged { existed: header.timers_paused }
}

/// Deletes up to [`TXN_OPS_MAX`] of the timers of `owner`.
pub fn release<S: State>(
    state: &mut S,
    context: &Context,
    owner: Owner,
) -> Result<Effect, HostError> {
    let found = TimerQueue::new(owner).peek(state, None, TXN_OPS_MAX)?;
    let is_full = found.len() == TXN_OPS_MAX;
    let keys: BTreeSet<_> = found.into_iter().map(|timer| timer.key).collect();
    let count = keys.len();
    let mut writes = vec![];
    let mut bytes = 0;
    for key in keys {
        // A backup in progress needs the deleted values from the change log.
        bytes += state.get(&key)?.map_or(0, |record| record.value.as_bytes().len());
        if bytes > VALUES_BEFORE_BYTES_MAX {
            break;
        }
        if state.resident().locks.holder(&key).is_none() {
            writes.push(WriteOp::Delete { key });
        }
    }
    let more = is_full || writes.len() < count;
    commit(state, context, writes, Outcome::Released { more }.into())
}

/// Fires a timer if it is due and has not changed since the leader read it.
pub fn fire<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    run: &TimerRun,
) -> Result<Effect, HostError> {
    // The leader may have read the timer before a reshard moved it.
    let is_owned = context.check_shard([&run.key].into_iter()).is_ok();
    let Some(record) = state.get(&run.key)?.filter(|_| is_owned) else {
        return Ok(Outcome::Ticked.into());
    };
    let timer = Timer::decode(&record.value)?;
    let is_due = record.mod_revision == run.revision && timer.due <= context.time;
    if (!is_due && !is_injected(Bug::StaleTimer)) || state.header().holds_timers() {
        return Ok(Outcome::Ticked.into());
    }
    if let Some((key, revision)) = &run.after
        && state.get(key)?.is_some_and(|previous| previous.mod_revision == *revision)
    {
        return Ok(Refusal::Preempted.into());
    }
    if let Some(by) = state.resident().locks.holder(&run.key) {
        return Ok(Refusal::Locked { by }.into());
    }
    let context = &Context { caller: timer.caller, ..*context };
    let after = |ended| match timer.clone().after_run(LastRun { time: context.time, ended }) {
        Some(it) if it.state == TimerState::Pending || !is_injected(Bug::DropFailedTimer) => {
            it.to_write()
        }
        None if timer.runs == 0 && is_injected(Bug::RunAgain) => {
            Timer { runs: 1, ..timer.clone() }.to_write()
        }
        _ => WriteOp::Delete { key: run.key.clone() },
    };
    let mut effect = Effect::from(Refusal::AuthorRevoked);
    let hashes = timer.parameters.zip(parameters(state, functions, &timer.call)?);
    if hashes.is_some_and(|(then, now)| then != now) {
        effect = Refusal::ParametersChanged.into();
    } else if let Some(scope) = &run.scope {
        let call = timer.call_in(scope.clone());
        let firing = Firing { authority: &timer.authority, done: after(Ok(CallEndKind::Returned)) };
        effect = call::run(state, functions, context, &call, Some(&firing), &mut |_| None)?;
        if let Some(called) = effect.called_mut() {
            called.timer = Some(Box::new((call, timer.caller)));
        }
    }
    let ended = match (&effect, effect.refusal()) {
        (_, Some(Refusal::Locked { .. } | Refusal::WrongPath { .. })) => return Ok(effect),
        (_, Some(Refusal::Preempted)) if !is_injected(Bug::FailPreempted) => return Ok(effect),
        (_, Some(refusal)) => Err(refusal.clone()),
        (Effect::Reply { called: Some(called), .. }, None) => Ok(called.ended.clone()),
        _ => return Ok(effect),
    };
    commit(state, context, [after(ended)], effect)
}

/// Returns the hash of the parameter names of the function that a call resolves to.
fn parameters(
    view: &dyn View,
    functions: &dyn Functions,
    call: &Call,
) -> Result<Option<u64>, HostError> {
    let Some(resolved) = resolve(view, &call.component, &call.key)? else { return Ok(None) };
    let manifest = functions.manifest(view, &resolved.component)?;
    Ok(manifest.and_then(|it| Some(it.function(&call.function)?.parameters_hash())))
}

/// Applies the write, if any, that `write` returns for an existing timer.
fn change<S: State>(
    state: &mut S,
    context: &Context,
    id: &TimerId,
    write: impl FnOnce(Key, Timer) -> Option<WriteOp>,
) -> Result<Effect, HostError> {
    let key = match writable(state, context, id) {
        Ok(key) => key,
        Err(refusal) => return Ok(refusal.into()),
    };
    let timer = state.get(&key)?.map(|record| Timer::decode(&record.value)).transpose()?;
    let write = timer.and_then(|timer| write(key, timer));
    let outcome = Outcome::TimerChanged { existed: write.is_some() };
    commit(state, context, write, outcome.into())
}

/// Returns the key of a timer's record if it is on this shard and not locked.
fn writable<S: State>(state: &S, context: &Context, id: &TimerId) -> Result<Key, Refusal> {
    let key = id.key()?;
    context.check_shard([&id.name].into_iter())?;
    state.resident().locks.holder(&key).map_or(Ok(key), |by| Err(Refusal::Locked { by }))
}

/// Adds writes to an effect that has none.
pub(super) fn commit<S: State>(
    state: &mut S,
    context: &Context,
    writes: impl IntoIterator<Item = WriteOp>,
    effect: Effect,
) -> Result<Effect, HostError> {
    let Effect::Reply { outcome, called } = effect else { return Ok(effect) };
    let mut writer = Writer::begin(state).owned_by(context.owner);
    for write in writes {
        writer.write(&write)?;
    }
    let cause = || Cause::Transaction { caller: context.caller };
    let outcome = writer.finish(context.shard, cause, |_| encode_inline(&outcome));
    Ok(Effect::Done { outcome, called })
}
