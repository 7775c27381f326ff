//! Creates jobs, and applies the commands that cancel and advance them.
//!
//! Guarantees that a job is either canceled or committed but never both, that its record and its
//! changes of the catalog commit together, and that a step from a former leader has no effect. Out
//! of scope: keeping jobs with the same table or alias apart (`catalog.rs`).

use crate::access::is_within_share;
use crate::apply::aliases::assign;
use crate::apply::catalog_edit::CatalogEdit;
use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::timers::commit;
use crate::apply::transact;
use crate::entry::Outcome;
use crate::function::Functions;
use crate::ids::{Name, Owner};
use crate::limits::{JOB_MESSAGE_BYTES_MAX, JOBS_KEPT_MAX, JOBS_RUNNING_MAX};
use crate::placement::is_table_key;
use crate::refusal::Refusal;
use crate::state::{
    CatalogItem, Header, ItemName, Job, JobFailure, JobPhase, JobSpec, JobStep, JobTask, JobWrite,
    State,
};
use crate::transaction::WriteOp;
use crate::view::{AliasTarget, HostError};

/// Returns a new job, unless a limit or a reshard prevents it.
pub fn create(
    header: &Header,
    context: &Context,
    all: &[Job],
    spec: JobSpec,
    principal: Option<Name>,
    pending: Option<AliasTarget>,
) -> Result<Job, Refusal> {
    if !spec.is_valid() {
        return Err(Refusal::BadJob);
    }
    if header.reshard.is_undecided() {
        return Err(Refusal::Resharding);
    }
    let running: Vec<_> = all.iter().filter(|job| job.is_running()).collect();
    let own = running.iter().filter(|job| job.owner == context.owner).count();
    if !is_within_share(context.owner, own + 1, running.len() + 1, JOBS_RUNNING_MAX) {
        return Err(Refusal::TooManyJobs);
    }

    let id = all.last().map_or(1, |last| last.id + 1);
    Ok(Job {
        principal,
        pending,
        ..Job::new(id, spec, context.owner, context.caller, context.time)
    })
}

/// Adds a new job to an edit. If the list is full, the job that finished first leaves it.
pub fn insert(edit: &mut CatalogEdit, all: &[Job], job: &Job) {
    let finished = all.iter().filter(|job| !job.is_running());
    if all.len() >= JOBS_KEPT_MAX
        && let Some(oldest) = finished.min_by_key(|job| job.updated)
    {
        edit.jobs.push(WriteOp::Delete { key: oldest.key() });
    }
    edit.jobs.push(job.to_write());
    edit.changes_pending = job.pending.is_some();
}

/// Cancels a job that has not been committed, or dismisses its failure. The client was authorized
/// for `spec`.
pub fn cancel<S: State>(
    state: &mut S,
    context: &Context,
    id: u64,
    spec: &JobSpec,
) -> Result<Effect, HostError> {
    let all = Job::all(state)?;
    let Some(job) = all.into_iter().find(|job| job.id == id && job.spec == *spec) else {
        return Ok(Refusal::BadJob.into());
    };
    if job.phase >= JobPhase::Switching && job.failure.is_none() {
        return Ok(Refusal::JobCommitted { id }.into());
    }
    commit(state, context, [canceled(job)], Outcome::JobCanceled { id }.into())
}

/// Cancels the jobs of `owner` that have not been committed.
pub fn release<S: State>(state: &mut S, context: &Context, owner: Owner) -> Result<(), HostError> {
    let mut jobs = Job::all(state)?;
    jobs.retain(|job| job.owner == owner && job.is_undecided());
    if !jobs.is_empty() {
        commit(state, context, jobs.into_iter().map(canceled), Outcome::Ticked.into())?;
    }
    Ok(())
}

fn canceled(job: Job) -> WriteOp {
    Job { failure: Some(JobFailure::Canceled), revision: job.revision + 1, ..job }.to_write()
}

/// Commits a job's next state together with its changes of the catalog.
pub fn advance<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    step: &JobStep,
) -> Result<Outcome, HostError> {
    let next = &step.job;
    let all = Job::all(state)?;
    let Some(before) =
        all.into_iter().find(|job| (job.id, job.revision) == (next.id, next.revision))
    else {
        return Ok(Outcome::Conflict { revision: state.header().revision, conflicts: vec![] });
    };

    // Only the progress comes from the step. What the job may do was fixed when it was created.
    let mut job = Job {
        revision: before.revision + 1,
        phase: next.phase,
        failure: next.failure.clone(),
        error: next.error.clone(),
        rows: next.rows,
        deleted: next.deleted,
        cursor: next.cursor.clone(),
        updated: if next.error.is_some() { before.updated } else { context.time },
        ..before.clone()
    };
    shorten_messages(&mut job);

    let mut edit = CatalogEdit::default();
    for (name, descriptor) in &step.tables {
        match descriptor {
            _ if !job.spec.tables.contains(name) => return Ok(Outcome::Refused(Refusal::BadJob)),
            Some(descriptor) => {
                edit.set(CatalogItem::Table(name.clone(), descriptor.clone()), job.owner);
            }
            None => edit.remove(state, ItemName::Table(name.clone()))?,
        }
    }
    // Once a job is committed or canceled, it must be able to finish.
    if before.is_undecided()
        && job.failure.is_none()
        && job.pending.is_some()
        && let Some(refusal) = edit.check_size(state, job.owner)?
    {
        return Ok(Outcome::Refused(refusal));
    }

    if let JobTask::Deploy { alias: name, canary, .. } = &job.spec.task
        && let Some(target) = job.pending.take_if(|_| step.activates)
    {
        let target = AliasTarget { time: context.time, ..target };
        let alias = assign(state.alias(name)?.as_deref().cloned(), target, *canary);
        edit.set_alias(state, name, alias)?;
    }
    if job.phase >= JobPhase::Cleaning {
        job.pending = None;
    }
    edit.changes_pending = job.pending != before.pending;
    edit.jobs.push(job.to_write());
    let version = edit.commit(state, functions, context)?;
    Ok(Outcome::CatalogChanged { version, job: Some(job.id) })
}

fn shorten_messages(job: &mut Job) {
    let reason = match &mut job.failure {
        Some(JobFailure::Rejected(reason)) => Some(reason),
        _ => None,
    };
    for text in job.error.iter_mut().chain(reason) {
        text.truncate(text.floor_char_boundary(JOB_MESSAGE_BYTES_MAX));
    }
}

/// Runs a job's transaction on the keys of tables.
pub fn write<S: State>(
    state: &mut S,
    context: &Context,
    write: &JobWrite,
) -> Result<Effect, HostError> {
    if !write.transact.keys().all(|key| is_table_key(key.as_bytes())) {
        return Ok(Refusal::BadJob.into());
    }
    transact::run(state, context, &write.transact, write.checks_quotas)
}
