//! Applies the steps that change the shard count.
//!
//! ```text
//!            Begin         copy, and follow       Seal   last imports  |  Switch     Sweep
//! source     holds its     the change log         ...........................        deletes what
//!            change log        |  Sent                     |           |             has moved
//! target                       v  Import, hidden  .........v.................
//! system                                                               decides R and T
//!            ---------- old layout serves ------  ------- pause -------  -- new layout serves --
//! ```
//!
//! All shards switch at one revision R and one time T, above any that a shard has used. Guarantees
//! that at most one shard serves a key, that no revision or time decreases, and that a repeated or
//! late step has no effect. Only the system group ends a pause: a shard unseals for a later attempt
//! or a cancellation, and never by a timer. A shard that joins the layout repeats no lease ID of
//! an earlier shard with its number, even if it is a new Raft group. Out of scope: imports
//! (`import.rs`), and driving the steps (`aspen-node`). See `docs/design/resharding.md`.

use crate::apply::context::Context;
use crate::apply::{import, install, quotas};
use crate::bug::{Bug, is_injected};
use crate::change::{Cause, ChangeSet};
use crate::codec::encode;
use crate::entry::{Outcome, ReshardStep, SentPage};
use crate::ids::{LeaseId, Revision, Timestamp};
use crate::key::{Key, KeyRange};
use crate::placement::{LayoutChange, ShardLayout};
use crate::refusal::Refusal;
use crate::reshard_export::{ExportPage, lease_target};
use crate::state::{
    Header, Internal, Job, Ownership, ReshardStage, Resharding, Resident, State, put_derived,
};
use crate::view::HostError;

/// Applies one step of the job that makes `change`.
pub fn run<S: State>(
    state: &mut S,
    context: &Context,
    change: LayoutChange,
    step: &ReshardStep,
) -> Result<Outcome, HostError> {
    use ReshardStage::{Copying, Idle, Sealed, Sweeping};
    let over = Outcome::Refused(Refusal::ReshardOver);
    let header = state.header();
    let Resharding { to, stage, attempt: current, .. } = header.reshard;
    if change.to.layout() > to.layout() && stage == Idle {
        return join(state, context, change, step);
    }
    if change.to != to {
        return Ok(over);
    }
    let is_open = header.reshard.is_undecided();
    let sealed_by = (stage == Sealed).then_some(current);
    match *step {
        ReshardStep::Begin { attempt } if is_open && attempt > current => {
            unseal(state, Copying);
            update(state, |it| it.attempt = attempt);
        }
        ReshardStep::Begin { attempt } if is_open && attempt == current => {}
        ReshardStep::Import(ref it) if is_open || is_injected(Bug::ImportAfterSwitch) => {
            if let Err(refusal) = import::records(state, context, it)? {
                return Ok(Outcome::Refused(refusal));
            }
        }
        ReshardStep::Settings(ref settings) if sealed_by == Some(settings.sealed_by) => {
            if let Err(refusal) = import::settings(state, settings) {
                return Ok(Outcome::Refused(refusal));
            }
        }
        ReshardStep::Sent { through, ref page } if is_open => {
            let through = if is_injected(Bug::SentSkipsWrites) { header.revision } else { through };
            state.resident_mut().change_log.advance_hold(through);
            page.iter().try_for_each(|page| advance(state, page))?;
        }
        ReshardStep::SkipLeases { .. } if is_injected(Bug::ReuseLeaseIds) => {}
        ReshardStep::SkipLeases { last } if is_open => {
            state.set_header(Header { last_lease: header.last_lease.max(last), ..header });
        }
        ReshardStep::Count if is_open => {
            let is_done = quotas::count_next_layout(state)?;
            return Ok(applied(state, is_done));
        }
        ReshardStep::Seal { attempt } if stage == Copying && attempt == current => {
            // Only what the sources send under this seal counts.
            state.resident_mut().leases.expire_imports();
            let timers_paused = header.timers_paused && header.router.has(context.shard);
            state.set_header(Header { timers_paused, ..header });
            update(state, |it| (it.stage, it.sealed_at) = (Sealed, context.time));
        }
        ReshardStep::Seal { attempt } if sealed_by == Some(attempt) => {}
        ReshardStep::Switch { revision, time } if is_open => switch(state, change, revision, time),
        ReshardStep::Cancel if is_open => cancel(state, change),
        ReshardStep::Switch { .. } | ReshardStep::Cancel => {}
        ReshardStep::Sweep if stage == Sweeping => {
            let is_done = sweep(state)?;
            return Ok(applied(state, is_done));
        }
        ReshardStep::Sweep if stage == Idle => {}
        _ => return Ok(over),
    }
    Ok(applied(state, true))
}

fn applied<S: State>(state: &S, is_done: bool) -> Outcome {
    Outcome::Resharded { is_done, catalog: state.header().catalog }
}

/// Applies the first step of a job that the shard does not know yet.
fn join<S: State>(
    state: &mut S,
    context: &Context,
    change: LayoutChange,
    step: &ReshardStep,
) -> Result<Outcome, HostError> {
    let shard = context.shard;
    let joined = Resharding { shard, to: change.to, ..Resharding::default() };
    let header = state.header();
    let attempt = match *step {
        ReshardStep::Begin { attempt } => attempt,
        // This refuses a late `Begin`.
        ReshardStep::Cancel => {
            state.set_header(Header { reshard: joined, ..header });
            return Ok(applied(state, true));
        }
        _ => return Ok(Outcome::Refused(Refusal::ReshardOver)),
    };
    if let Some(job) = Job::all(state)?.iter().find(|job| job.is_running()) {
        return Ok(Outcome::Refused(Refusal::JobRunning { id: job.id }));
    }
    if Internal::is_restoring(state)? {
        return Ok(Outcome::Refused(Refusal::ReshardOver));
    }
    let is_source = change.is_source(shard);
    let reshard =
        Resharding { stage: ReshardStage::Copying, attempt, is_scanned: !is_source, ..joined };
    // A new or reused Raft group has missed the earlier layouts.
    state.set_header(Header { router: change.from, reshard, ..header });
    let Resident { change_log, quotas, .. } = state.resident_mut();
    quotas.begin_next_layout(Ownership { router: change.to, shard });
    if is_source {
        change_log.hold(header.revision, context.time);
    }
    Ok(applied(state, true))
}

/// Moves the cursor of the copy or the sweep, unless it is already further.
fn advance<S: State>(state: &mut S, page: &SentPage) -> Result<(), HostError> {
    let Header { reshard, revision, .. } = state.header();
    let cursor = Resharding::cursor(state)?;
    if reshard.is_scanned || page.next.as_ref().is_some_and(|next| *next <= cursor) {
        return Ok(());
    }
    let next = page.next.clone().unwrap_or_default();
    put_derived(state, &Resharding::cursor_key(), Some(encode(&next)), revision);
    update(state, |it| (it.scanned, it.is_scanned) = (it.scanned + page.keys, page.next.is_none()));
    Ok(())
}

/// Enters `stage`. Leases get back the time for which their clients could not renew them.
fn unseal<S: State>(state: &mut S, stage: ReshardStage) {
    let Header { reshard, clock, .. } = state.header();
    if reshard.stage == ReshardStage::Sealed {
        state.resident_mut().leases.resume(reshard.sealed_at, clock);
    }
    update(state, |it| it.stage = stage);
}

fn switch<S: State>(state: &mut S, change: LayoutChange, revision: Revision, time: Timestamp) {
    let header = state.header();
    let shard = header.reshard.shard;
    let revision = if is_injected(Bug::OwnRevisions) { header.revision.next() } else { revision };
    let Resident { leases, tombstones, quotas, change_log, .. } = state.resident_mut();
    let leaves = |lease: &LeaseId| lease_target(leases, &change, shard, *lease) != Some(shard);
    let all = leases.visible().take_while(|_| change.is_source(shard));
    let gone = Vec::from_iter(all.map(|it| it.lease).filter(leaves));
    leases.switch(&gone);
    quotas.switch_layout();
    // A range that was read under the old layout may have keys on a shard that it did not cover.
    let is_exempt = is_injected(Bug::HorizonOnTargets) && change.is_source(shard);
    if !is_injected(Bug::KeepHorizon) && !is_exempt {
        tombstones.compact(revision);
    }
    change_log.release(revision, header.clock);
    let is_logged = change_log.is_on();
    let layout = ShardLayout { router: change.to, revision, time };
    if is_logged {
        let cause = Cause::Reshard { previous: header.revision, layout };
        state.log_changes(ChangeSet { shard, revision, time, cause, changes: vec![] });
    }
    let switched = (revision, time);
    state.set_header(Header { router: change.to, revision, committed: time, switched, ..header });
    begin_sweep(state, change.is_source(shard));
}

fn cancel<S: State>(state: &mut S, change: LayoutChange) {
    let Header { reshard: Resharding { shard, .. }, revision, clock, .. } = state.header();
    let Resident { quotas, change_log, .. } = state.resident_mut();
    quotas.cancel_next_layout();
    change_log.release(revision, clock);
    begin_sweep(state, change.is_target(shard));
}

fn begin_sweep<S: State>(state: &mut S, has_hidden_records: bool) {
    unseal(state, ReshardStage::Sweeping);
    let start = Some(encode(&bytes::Bytes::new()));
    put_derived(state, &Resharding::cursor_key(), start, state.header().revision);
    update(state, |it| (it.scanned, it.is_scanned) = (0, !has_hidden_records));
}

/// Deletes the hidden records of one page. Returns true once none is left.
fn sweep<S: State>(state: &mut S) -> Result<bool, HostError> {
    let Header { router, reshard: Resharding { shard, is_scanned, .. }, .. } = state.header();
    if !is_scanned && !is_injected(Bug::NoSweep) {
        let own = Ownership { router, shard };
        let ExportPage { records, page } =
            ExportPage::read(state, 1, |key| usize::from(!own.has(key)))?;
        for (key, record) in records {
            state.resident_mut().leases.detach(record.lease, &key);
            import::replace_hidden(state, &key, Some(record), None)?;
        }
        return advance(state, &page).map(|()| false);
    }
    for key in keys_of(state, &Resharding::records())? {
        state.remove(&key);
    }
    state.resident_mut().leases.remove_hidden();
    if !router.has(shard) {
        install::uninstall(state)?;
        state.set_header(Header { timers_paused: false, ..state.header() });
    }
    update(state, |it| it.stage = ReshardStage::Idle);
    Ok(true)
}

fn keys_of<S: State>(state: &S, range: &KeyRange) -> Result<Vec<Key>, HostError> {
    let mut keys = vec![];
    state.scan(range, false, &mut |key, _| {
        keys.extend(Key::new(key));
        true
    })?;
    Ok(keys)
}

fn update<S: State>(state: &mut S, change: impl FnOnce(&mut Resharding)) {
    let mut header = state.header();
    change(&mut header.reshard);
    state.set_header(header);
}
