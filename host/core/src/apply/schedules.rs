//! Applies commands that manage schedules, and runs schedules that are due.
//!
//! Guarantees that a run, its writes and the next due time are applied in one entry. A run that
//! hits a cross-shard lock has no effect, and the schedule remains due. Out of scope: checking the
//! function and its arguments. If a run cannot start, the refusal is recorded as its result.

use crate::access::is_within_share;
use crate::apply::call;
use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::evaluate::resolve;
use crate::bug::{Bug, is_injected};
use crate::entry::Outcome;
use crate::function::Functions;
use crate::ids::{Name, Owner};
use crate::limits::SCHEDULES_MAX;
use crate::refusal::{Refusal, Resource};
use crate::state::{CatalogItem, LastRun, NewSchedule, Schedule, ScheduledRun, State};
use crate::view::HostError;

/// Adds a schedule, or replaces the one with that name.
pub fn schedule<S: State>(
    state: &mut S,
    context: &Context,
    new: &NewSchedule,
) -> Result<Outcome, HostError> {
    let call = &new.call;
    if let Err(refusal) = new.check().and_then(|()| context.check_home([&call.key].into_iter())) {
        return Ok(Outcome::Refused(refusal));
    }
    if resolve(state, &call.component, &call.key)?.is_none() {
        return Ok(Outcome::Refused(Refusal::ComponentUnknown));
    }
    if !state.resident().schedules.has_capacity_for(&new.name) {
        return Ok(Outcome::Refused(Refusal::TooManySchedules));
    }
    if !is_in_share(state, context.owner, &new.name) {
        return Ok(Outcome::Refused(Refusal::OverShare { resource: Resource::Schedules }));
    }
    let schedule = Schedule::new(new, context.caller, context.time);
    let due = schedule.due;
    replace(state, &new.name, Some(schedule));
    Ok(Outcome::Scheduled { due })
}

/// Returns true if creating or replacing this schedule keeps `owner` within its share.
fn is_in_share<S: State>(state: &S, owner: Owner, name: &Name) -> bool {
    let schedules = &state.resident().schedules;
    let own = || schedules.iter().filter(|(_, schedule)| schedule.owner() == owner).count();
    owner.is_admin()
        || schedules.get(name).is_some_and(|replaced| replaced.owner() == owner)
        || is_within_share(owner, own() + 1, schedules.iter().count() + 1, SCHEDULES_MAX)
}

/// Removes all schedules created by `owner`.
pub fn release<S: State>(state: &mut S, owner: Owner) {
    let owned = state.resident().schedules.iter().filter(|(_, it)| it.owner() == owner);
    for name in owned.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        replace(state, &name, None);
    }
}

/// Removes a schedule.
pub fn unschedule<S: State>(state: &mut S, name: &Name) -> Outcome {
    Outcome::Unscheduled { existed: replace(state, name, None) }
}

/// Sets or removes a schedule, and logs the change. Returns true if the schedule existed.
fn replace<S: State>(state: &mut S, name: &Name, schedule: Option<Schedule>) -> bool {
    let schedules = &mut state.resident_mut().schedules;
    let before = schedules.get(name).cloned().map(Box::new);
    let existed = before.is_some();
    match schedule {
        Some(schedule) => schedules.set(name.clone(), schedule),
        None if existed => drop(schedules.remove(name)),
        None => return false,
    }
    state.log_catalog(CatalogItem::Schedule(name.clone(), before));
    existed
}

/// Resumes paused schedules.
pub fn unpause<S: State>(state: &mut S) -> Outcome {
    let paused = state.resident().schedules.iter().filter(|(_, schedule)| schedule.is_paused());
    for (name, schedule) in paused.map(|(name, it)| (name.clone(), it.clone())).collect::<Vec<_>>()
    {
        replace(state, &name, Some(schedule.with_pause(false)));
    }
    Outcome::Ticked
}

/// Runs or pauses a schedule if it is due and has not changed since the leader checked it.
pub fn run<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    run: &ScheduledRun,
) -> Result<Effect, HostError> {
    let ScheduledRun { name, digest, scope } = run;
    let is_meant = |it: &&Schedule| it.due <= context.time && it.digest() == *digest;
    let Some(mut schedule) = state.resident().schedules.get(name).filter(is_meant).cloned() else {
        return Ok(Outcome::Ticked.into());
    };
    let Some(scope) = scope else {
        schedule.last = Some(LastRun { time: context.time, ended: Err(Refusal::AuthorRevoked) });
        replace(state, name, Some(schedule.with_pause(true)));
        return Ok(Refusal::AuthorRevoked.into());
    };
    schedule.call.scope = scope.clone();
    let context = Context { caller: schedule.caller, ..*context };
    let mut effect = call::run(state, functions, &context, &schedule.call, Some(name))?;
    if effect.is_transient() {
        return Ok(effect);
    }
    let ended = match effect.refusal() {
        Some(refusal) => Err(refusal.clone()),
        None => {
            let called = effect.called_mut();
            let called = called.expect("a call without a read set cannot conflict");
            called.scheduled = Some(Box::new((schedule.call.clone(), schedule.caller)));
            Ok(called.ended.clone())
        }
    };
    let schedule = if is_injected(Bug::RunAgain) {
        Schedule { every_ms: schedule.every_ms.or(Some(1_000)), ..schedule }
    } else {
        schedule
    };
    replace(state, name, schedule.after_run(LastRun { time: context.time, ended }));
    Ok(effect)
}
