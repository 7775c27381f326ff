//! [`apply()`]: the only function that changes a shard's state.
//!
//! Guarantees that the result depends only on the state and the entry, that entries are atomic,
//! that a request is applied once, and that a single code path sets versions and revisions
//! (`apply/writer.rs`). An `Err` is a local failure: the state may be partially updated, so the
//! caller must drop the batch and stop the replica.
//!
//! ```text
//! entry -> entry time -> expiry -> session window -> seal, layout -> command -> digest -> outcome
//!                        |         |  a duplicate only returns the cached outcome
//!                        |  after an outage, leases are extended first
//! ```

mod context;
mod effect;
mod space;
mod writer;
mod reads;
mod guard;
mod timer_writes;
mod quotas;
mod scope;
mod evaluate;
mod transact;
mod call;
mod uploads;
mod timers;
mod import;
mod install;
mod aliases;
mod catalog_edit;
mod jobs;
mod catalog;
mod prepare;
mod idempotency;
mod decide;
mod restore;
mod reshard;
mod query;

use byteview::ByteView;

use crate::apply::effect::Effect;
use crate::apply::uploads::Uploader;
use crate::apply::writer::Writer;
use crate::bug::{Bug, is_injected};
use crate::change::Cause;
use crate::codec::encode_inline;
use crate::entry::{Command, Entry, Outcome};
use crate::function::Functions;
use crate::ids::{LeaseId, Owner, ShardId, Timestamp};
use crate::limits::EXPIRE_KEYS_MAX;
use crate::refusal::Refusal;
use crate::state::{Header, RequestStatus, Resident, State};
use crate::transaction::{ConflictError, Read, check_read_set};
use crate::view::{HostError, View};

pub use aliases::deployer_of;
pub use catalog::blocking_job;
pub use context::Context;
pub use effect::AppliedEntry;
pub use evaluate::{Evaluated, Resolved, evaluate_ahead, resolve};
pub use idempotency::expired_keys;
pub use query::{ReadTrace, dry_run, query};
pub use scope::call_in_scope;

/// Applies one committed entry of `shard`.
pub fn apply<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    shard: ShardId,
    entry: &Entry,
) -> Result<AppliedEntry, HostError> {
    apply_speculated(state, functions, shard, entry, &mut |_| None)
}

/// Like [`apply()`], for an entry whose call may have run already ([`evaluate_ahead`]). When the
/// function is due to run, `speculated` gets the state. It may return only the result that the
/// function would have on that state, and only if no lock blocks the call.
pub fn apply_speculated<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    shard: ShardId,
    entry: &Entry,
    speculated: &mut dyn FnMut(&mut S) -> Option<Evaluated>,
) -> Result<AppliedEntry, HostError> {
    install::check_runs(functions, state.header().profile)?;
    let header = advance_clock(state, entry);
    expire(state, shard, &header)?;

    let context = Context::new(shard, &header, entry);
    let status = match &entry.request {
        Some(request) => state.resident().sessions.status(request, &entry.caller),
        None => RequestStatus::New,
    };
    let is_new = status == RequestStatus::New;
    let effect = match status {
        RequestStatus::Repeat(_) if is_injected(Bug::ForgetSessions) => {
            run(state, functions, &context, entry, speculated)?
        }
        RequestStatus::Repeat(outcome) => {
            return Ok(AppliedEntry { outcome, called: None });
        }
        RequestStatus::Expired => Refusal::SequenceExpired.into(),
        RequestStatus::NoSession => Refusal::SessionUnknown.into(),
        RequestStatus::New => run(state, functions, &context, entry, speculated)?,
    };

    // A retry gets the stored outcome if that is final, and otherwise runs again.
    let is_final = match entry.command {
        // Record even a transient outcome, unless the session is closed or the client has
        // acknowledged the request.
        Command::Conclude(_) => is_new && !header.is_sealed(),
        _ => !effect.is_transient(),
    };
    let applied = finish(state, effect);
    if let Some(claim) = &entry.claim {
        idempotency::store(state, &context, claim, &applied.outcome)?;
    }
    if is_final && let Some(request) = &entry.request {
        state.resident_mut().sessions.keep(request, header.clock, applied.outcome.clone());
    }
    if let Some(alarm) = &header.space_alarm {
        space::limit_sessions(state, alarm, entry);
    }
    Ok(applied)
}

/// Returns the time at which an entry is applied, if the shard's clock is at `clock`. The clock
/// never goes back, even if a new leader's clock is behind its predecessor's.
pub fn entry_time(clock: Timestamp, entry: &Entry) -> Timestamp {
    clock.max(entry.stamp).max(entry.command.follows().unwrap_or_default())
}

/// Advances the shard's clock to the entry's time, and returns the new header.
fn advance_clock<S: State>(state: &mut S, entry: &Entry) -> Header {
    let mut header = state.header();
    let before = header.clock;
    header.clock = entry_time(before, entry);
    #[cfg(madsim)]
    if is_injected(Bug::LocalClockExpiry) {
        header.clock = crate::bug::local_clock();
    }
    if is_injected(Bug::UnsealByTimer)
        && header.is_sealed()
        && header.clock.since(header.reshard.sealed_at) > 4_000
    {
        header.reshard.stage = crate::state::ReshardStage::Copying;
    }
    state.set_header(header);

    // Clients could not renew their leases during an outage, so these get that time back.
    if let Command::Resume { gap_ms } = entry.command {
        let outage_start = before.max(header.clock.before(gap_ms));
        state.resident_mut().leases.resume(outage_start, header.clock);
    }
    header
}

/// Removes what has expired by the shard's clock, so that the command does not see it.
fn expire<S: State>(state: &mut S, shard: ShardId, header: &Header) -> Result<(), HostError> {
    let resident = state.resident_mut();
    resident.sessions.expire(header.clock);
    resident.locks.expire(header.clock);
    resident.change_log.compact(header.clock);
    // The keys of a sealed shard must not change, because a reshard is copying the last of them.
    if !header.is_sealed() || is_injected(Bug::ExpireWhenSealed) {
        expire_leases(state, shard, header.clock)?;
    }
    uploads::expire(state, header.clock);
    Ok(())
}

/// Encodes the outcome and adds it to the digest, unless the command's writer has done so.
fn finish<S: State>(state: &mut S, effect: Effect) -> AppliedEntry {
    match effect {
        Effect::Done { outcome, called } => AppliedEntry { outcome, called },
        Effect::Reply { outcome, called } => {
            let outcome = Writer::begin(state).respond(|_| encode_inline(&outcome));
            AppliedEntry { outcome, called }
        }
    }
}

/// Runs the command of an entry that its session has not seen before.
fn run<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    entry: &Entry,
    speculated: &mut dyn FnMut(&mut S) -> Option<Evaluated>,
) -> Result<Effect, HostError> {
    // This follows the session lookup. If a retry of an applied request were refused, the client
    // would send it to another shard, which would apply it again.
    if let Err(refusal) = check_layout(&state.header(), context, entry) {
        return Ok(refusal.into());
    }
    if let Some(claim) = &entry.claim
        && let Some(outcome) = idempotency::respond(state, context, claim, &entry.command)?
    {
        return Ok(outcome.into());
    }

    match &entry.command {
        Command::SpaceAlarm(allowance) => {
            space::set_alarm(state, *allowance);
            Ok(Outcome::Ticked.into())
        }
        Command::OpenSession => Ok(open_session(state, context).into()),
        Command::Transact(transact) => match transact::check_revocable(state, entry, transact) {
            Ok(()) => transact::run(state, context, transact, true),
            Err(refusal) => Ok(refusal.into()),
        },
        Command::Call(call) => call::run(state, functions, context, call, None, speculated),
        Command::UploadPart(part) => {
            Ok(uploads::part(state, context, uploader(entry), part)?.into())
        }
        Command::AbortUpload(component) => {
            uploads::remove(state, &(context.caller, *component));
            Ok(Outcome::Ticked.into())
        }
        Command::ChangeCatalog(checked) => {
            Ok(catalog::change(state, functions, context, entry.tenant.as_ref(), checked)?.into())
        }
        Command::StoreComponent { component, version } => {
            Ok(install::store_copy(state, context, *component, *version)?.into())
        }
        Command::InstallCatalog(update) => {
            Ok(install::install(state, functions, context, update)?.into())
        }
        Command::RestoreCatalog => Ok(catalog::restore(state, functions, context)?.into()),
        Command::Tick if state.header().is_sealed() => Ok(Outcome::Ticked.into()),
        Command::Tick => {
            idempotency::expire(state, context)?;
            quotas::count(state).map(|_| Outcome::Ticked.into())
        }
        Command::FireTimer(run) => timers::fire(state, functions, context, run),
        Command::Release { owner, leases } => release(state, context, *owner, *leases),
        // These commands have already taken effect or are handled by the replica.
        Command::Verify | Command::Resume { .. } | Command::Noop => Ok(Outcome::Ticked.into()),
        Command::Bind { .. } | Command::Recall => Ok(Outcome::Ticked.into()),
        Command::Reserve(reserve) => Ok(prepare::reserve(state, context, reserve)),
        Command::Prepare(prepare) => prepare::prepare(state, context, prepare),
        Command::Decide(decide) => decide::decide(state, context, decide),
        Command::Finish(finish) => decide::finish(state, context, finish),
        // This command's only effect is to record the outcome.
        Command::Conclude(outcome) => Ok(Outcome::clone(outcome).into()),
        Command::Forget(txns) => Ok(decide::forget(state, txns)),
        Command::SetTimer(new) => timers::set(state, functions, context, new),
        Command::CancelTimer(id) => timers::cancel(state, context, id),
        Command::RetryTimer(id) => timers::retry(state, context, id),
        Command::CancelJob { id, spec } => jobs::cancel(state, context, *id, spec),
        Command::AdvanceJob(step) => Ok(jobs::advance(state, functions, context, step)?.into()),
        Command::WriteForJob(write) => jobs::write(state, context, write),
        Command::Unpause => Ok(timers::unpause(state).into()),
        Command::Reshard(change, step) => Ok(reshard::run(state, context, *change, step)?.into()),
        Command::DiscardChanges => {
            let revision = state.header().revision;
            state.resident_mut().change_log.begin_after(revision, context.time);
            Ok(Outcome::Ticked.into())
        }
        Command::MeterChanges(budgets) => {
            state.resident_mut().change_log.set_budgets(budgets, context.time);
            Ok(Outcome::Ticked.into())
        }
        Command::Restore(part) => restore::restore(state, context, part),
    }
}

/// Returns who has sent a part of a component. Only a client's entry has a request id.
fn uploader(entry: &Entry) -> Uploader {
    if entry.request.is_some() { Uploader::Client } else { Uploader::Leader }
}

/// Refuses an entry if a reshard has sealed the shard, or if it was routed by another layout.
fn check_layout(header: &Header, context: &Context, entry: &Entry) -> Result<(), Refusal> {
    // The parts of a component are not visible, and a new shard may need them under the seal.
    let is_copy =
        matches!(entry.command, Command::UploadPart(_)) && uploader(entry) == Uploader::Leader;
    if entry.command.ignores_layout() || is_copy {
        return Ok(());
    }
    if header.is_sealed() {
        return Err(Refusal::Sealed);
    }

    let current = context.router.layout();
    let is_outside_layout = context.shard != ShardId::SYSTEM && !context.router.has(context.shard);
    let is_misrouted = entry.layout != current || is_outside_layout;
    if is_misrouted && !is_injected(Bug::IgnoreLayout) {
        return Err(Refusal::WrongLayout { current });
    }
    Ok(())
}

/// Validates `reads` at the current revision and returns the conflicts, as a transaction would.
/// Rejects a read set that exceeds a limit.
pub fn check_reads(
    view: &dyn View,
    resident: &Resident,
    header: &Header,
    reads: &[Read],
) -> Result<Result<Vec<ConflictError>, Refusal>, HostError> {
    if let Err(refusal) = check_read_set(reads) {
        return Ok(Err(refusal));
    }
    reads::check(view, resident, header.revision, reads, true)
}

fn release<S: State>(
    state: &mut S,
    context: &Context,
    owner: Owner,
    leases: bool,
) -> Result<Effect, HostError> {
    // Never release the admin owner's resources: they include everything that was allocated before
    // the access list was created.
    if owner.is_admin() {
        return Ok(Outcome::Released { more: false }.into());
    }
    state.resident_mut().sessions.release(owner);
    if leases {
        state.resident_mut().leases.release(owner, context.time);
    }
    uploads::remove_all(state, |upload| upload.owner == owner);
    jobs::release(state, context, owner)?;
    timers::release(state, context, owner)
}

fn open_session<S: State>(state: &mut S, context: &Context) -> Outcome {
    let mut header = state.header();
    header.last_session = header.last_session.next();
    state.set_header(header);
    let sessions = &mut state.resident_mut().sessions;
    sessions.open(header.last_session, context.caller, context.owner, context.time);
    Outcome::SessionOpened { session: header.last_session }
}

/// Expires due leases in separate revisions before the command runs. Handles up to
/// [`EXPIRE_KEYS_MAX`] keys and empty leases; any remaining leases are left for the next entry.
fn expire_leases<S: State>(state: &mut S, shard: ShardId, now: Timestamp) -> Result<(), HostError> {
    let mut gone = 0;
    let mut next = first_due(state.resident(), now);
    while let Some((_, payer)) = next {
        // A revision has one owner, so it takes only consecutive leases with the same payer.
        let mut writer = Writer::begin(state).owned_by(payer);
        while let Some((lease, next_payer)) = next
            && next_payer == payer
        {
            // Count an empty lease as one key, since expiring it also takes time.
            gone += writer.end_lease(lease)?.max(1) as usize;
            next = if gone < EXPIRE_KEYS_MAX {
                first_due(writer.state().resident(), now)
            } else {
                None
            };
        }
        writer.finish(shard, || Cause::Expiry, |_| ByteView::default());
    }
    Ok(())
}

/// Returns the first expired lease that has no locked keys, and who pays for its changes.
fn first_due(resident: &Resident, now: Timestamp) -> Option<(LeaseId, Owner)> {
    let Resident { leases, locks, change_log, .. } = resident;
    for lease in leases.due(now) {
        if locks.is_free() || leases.keys(lease).all(|key| locks.holder(key).is_none()) {
            let payer = leases.get(lease).map_or(Owner::ADMIN, |held| change_log.payer(held.owner));
            return Some((lease, payer));
        }
    }
    None
}
