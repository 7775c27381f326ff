//! Applies the commands that start, cancel and advance jobs.
//!
//! Guarantees that at most one running job has a given table or alias, that a job is either
//! canceled or committed but never both, and that a step from a former leader has no effect.

use crate::access::is_within_share;
use crate::apply::context::Context;
use crate::apply::effect::Effect;
use crate::apply::timers::commit;
use crate::apply::transact;
use crate::entry::Outcome;
use crate::limits::{JOB_MESSAGE_BYTES_MAX, JOBS_KEPT_MAX, JOBS_RUNNING_MAX};
use crate::placement::is_table_key;
use crate::refusal::Refusal;
use crate::state::{Job, JobFailure, JobPhase, JobSpec, JobStep, State};
use crate::transaction::{Operation, WriteOp};
use crate::view::HostError;

/// Creates a job, unless an equal one is running.
pub fn start<S: State>(
    state: &mut S,
    context: &Context,
    spec: &JobSpec,
) -> Result<Effect, HostError> {
    if context.shard != Job::SHARD || !spec.is_valid() {
        return Ok(Refusal::BadJob.into());
    }
    if state.header().reshard.is_undecided() {
        return Ok(Refusal::Resharding.into());
    }
    let all = Job::all(state)?;
    let (running, finished): (Vec<_>, Vec<_>) = all.iter().partition(|job| job.is_running());
    match running.iter().find(|job| job.spec.overlaps(spec)) {
        Some(job)
            if job.spec == *spec && job.failure.is_none() && job.phase < JobPhase::Cleaning =>
        {
            return Ok(Outcome::Job { id: job.id }.into());
        }
        Some(job) => return Ok(Refusal::JobRunning { id: job.id }.into()),
        None => {}
    }
    let own = running.iter().filter(|job| job.owner == context.owner).count();
    if !is_within_share(context.owner, own + 1, running.len() + 1, JOBS_RUNNING_MAX) {
        return Ok(Refusal::TooManyJobs.into());
    }
    let job = Job {
        id: all.last().map_or(1, |last| last.id + 1),
        spec: spec.clone(),
        owner: context.owner,
        revision: 0,
        phase: JobPhase::Planning,
        failure: None,
        error: None,
        rows: 0,
        deleted: 0,
        cursor: None,
        started: context.time,
        updated: context.time,
    };
    let oldest = finished.iter().min_by_key(|it| it.updated).filter(|_| all.len() >= JOBS_KEPT_MAX);
    let evicted = oldest.map(|it| WriteOp::Delete { key: it.key() });
    let writes = evicted.into_iter().chain([job.to_write()]);
    commit(state, context, writes, Outcome::Job { id: job.id }.into())
}

/// Cancels a job that has not been committed, or dismisses its failure. The client was authorized
/// for `spec`.
pub fn cancel<S: State>(
    state: &mut S,
    context: &Context,
    id: u64,
    spec: &JobSpec,
) -> Result<Effect, HostError> {
    let Some(job) = Job::all(state)?.into_iter().find(|it| it.id == id && it.spec == *spec) else {
        return Ok(Refusal::BadJob.into());
    };
    if job.phase >= JobPhase::Switching && job.failure.is_none() {
        return Ok(Refusal::JobCommitted { id }.into());
    }
    let job = Job { failure: Some(JobFailure::Canceled), revision: job.revision + 1, ..job };
    commit(state, context, [job.to_write()], Outcome::Job { id }.into())
}

/// Commits a step's transaction together with the job's next state.
pub fn advance<S: State>(
    state: &mut S,
    context: &Context,
    step: &JobStep,
) -> Result<Effect, HostError> {
    let mut transact = step.transact.clone();
    if !transact.keys().all(|key| is_table_key(key.as_bytes())) {
        return Ok(Refusal::BadJob.into());
    }
    if let Some(mut job) = step.job.clone() {
        let is_current =
            |it: &Job| (it.id, it.revision, &it.spec) == (job.id, job.revision, &job.spec);
        let Some(before) = Job::all(state)?.into_iter().find(is_current) else {
            let revision = state.header().revision;
            return Ok(Outcome::Conflict { revision, conflicts: vec![] }.into());
        };
        job.revision += 1;
        job.updated = if job.error.is_some() { before.updated } else { context.time };
        let reason =
            if let Some(JobFailure::Rejected(it)) = &mut job.failure { Some(it) } else { None };
        for text in job.error.iter_mut().chain(reason) {
            text.truncate(text.floor_char_boundary(JOB_MESSAGE_BYTES_MAX));
        }
        transact.then.push(Operation::Write(job.to_write()));
    }
    transact::run(state, context, &transact, step.checks_quotas)
}
