//! Applies a function call as a transaction whose writes the guest computes.

use bytes::Bytes;

use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::evaluate::{Evaluated, evaluate};
use crate::apply::timer_writes::check_share;
use crate::apply::transact::check_grants;
use crate::apply::writer::Writer;
use crate::apply::{quotas, reads};
use crate::change::Cause;
use crate::codec::encode_inline;
use crate::entry::Outcome;
use crate::function::{Call, CallEnd, CallEndKind, CallReport, CallResult, Functions, GuestFault};
use crate::ids::{Caller, ComponentHash};
use crate::limits::CALL_ARGUMENTS_KEPT_MAX;
use crate::refusal::Refusal;
use crate::state::{Authority, State};
use crate::transaction::{Expiry, WriteOp};
use crate::view::HostError;

/// The timer that makes a call.
pub struct Firing<'a> {
    pub authority: &'a Authority,
    /// The write that deletes or advances the timer. It commits with the call's writes, unless the
    /// function sets or cancels this timer itself.
    pub done: WriteOp,
}

/// Runs one call for a client, or for the timer `by`. See [`super::apply_speculated`] for
/// `speculated`.
pub fn run<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    call: &Call,
    by: Option<&Firing<'_>>,
    speculated: &mut dyn FnMut(&mut S) -> Option<Evaluated>,
) -> Result<Effect, HostError> {
    if let Some(outcome) = check_preconditions(state, context, call)? {
        return Ok(outcome.into());
    }

    let revision = state.header().revision;
    let called = match speculated(state) {
        Some(called) => Ok(called),
        None => {
            let locks = &state.resident().locks;
            let authority = by.map(|timer| timer.authority);
            evaluate(state, locks, functions, context, revision.next(), call, authority)?
        }
    };
    let (component, mut result) = match called {
        Ok(called) => called,
        Err(refusal) => return Ok(refusal.into()),
    };
    let log = result.take_lines();
    let CallResult { end, fuel, writes, is_new_instance, .. } = result;

    // A fault reports the call's whole limit as its fuel. If the quantum was less, only that has
    // run out, and the leader proposes the call again with a larger one.
    if matches!(end, CallEnd::Faulted(GuestFault::OutOfFuel))
        && context.quantum.is_some_and(|quantum| quantum < fuel)
    {
        return Ok(Refusal::Preempted.into());
    }
    let ended = CallEndKind::of(&end);
    let called =
        ended.map(|ended| CallReport { component, ended, fuel, is_new_instance, log, timer: None });
    // Only a function that returns normally commits its writes.
    if !matches!(end, CallEnd::Returned(_)) {
        return Ok(Effect::Reply { outcome: Outcome::of_call(end, revision, fuel, 0), called });
    }

    let done = match by {
        Some(Firing { done, .. }) if writes.iter().all(|write| write.key() != done.key()) => {
            Some(done)
        }
        _ => None,
    };
    if let Some(refusal) = check_limits(state, context, &writes, done)? {
        return Ok(refusal.into());
    }

    let mut writer = Writer::begin(state).owned_by(context.owner);
    for write in writes.iter().chain(done) {
        writer.write(write)?;
    }
    let count = writes.len() as u32;
    let outcome = writer.finish(
        context.shard,
        || cause_of(context.caller, component, call, by),
        |revision| encode_inline(&Outcome::of_call(end, revision, fuel, count)),
    );
    Ok(Effect::Done { outcome, called })
}

/// Returns the outcome of a call that must not run: it is invalid or misrouted, or its read set is
/// locked or has changed.
fn check_preconditions<S: State>(
    state: &S,
    context: &Context,
    call: &Call,
) -> Result<Option<Outcome>, HostError> {
    if let Err(refusal) = check_request(context, call) {
        return Ok(Some(Outcome::Refused(refusal)));
    }
    if let Some(by) = state.resident().locks.blocks_reads(&call.reads) {
        return Ok(Some(Outcome::Refused(Refusal::Locked { by })));
    }
    let revision = state.header().revision;
    Ok(match reads::check(state, state.resident(), revision, &call.reads, false)? {
        Ok(conflicts) if conflicts.is_empty() => None,
        Ok(conflicts) => Some(Outcome::Conflict { revision, conflicts }),
        Err(refusal) => Some(Outcome::Refused(refusal)),
    })
}

/// Checks a call's limits, and that its key and its read set belong to this shard.
fn check_request(context: &Context, call: &Call) -> Result<(), Refusal> {
    call.check()?;
    context.check_shard([&call.key].into_iter())?;
    context.check_reads(&call.reads)
}

/// Returns a refusal if the writes exceed a quota, or the caller's share of leases or timers.
fn check_limits<S: State>(
    state: &S,
    context: &Context,
    writes: &[WriteOp],
    done: Option<&WriteOp>,
) -> Result<Option<Refusal>, HostError> {
    let ttls = writes.iter().filter(|write| write.expiry() != Expiry::Never).count();
    if let Err(refusal) = check_grants(state.resident(), context.owner, ttls) {
        return Ok(Some(refusal));
    }
    // A timer that is deleted frees its part of the share, but recording a run is always allowed.
    let deleted = done.filter(|done| matches!(done, WriteOp::Delete { .. }));
    let over_share = check_share(state, context.owner, writes.iter().chain(deleted))?;
    Ok(over_share.or(quotas::check(state, context, writes.iter())?))
}

/// Returns what the change log records about a call.
fn cause_of(
    caller: Caller,
    component: ComponentHash,
    call: &Call,
    by: Option<&Firing<'_>>,
) -> Cause {
    let key = call.key.clone();
    let function = call.function.clone();
    if by.is_some() {
        return Cause::Timer { name: key, component, function };
    }
    if call.args.len() > CALL_ARGUMENTS_KEPT_MAX {
        return Cause::Call { caller, component, function };
    }
    // Copy the arguments so that retaining them does not keep the whole batch's buffer alive.
    let args = Bytes::copy_from_slice(&call.args);
    Cause::CallWithArguments { caller, component, function, key, args }
}
