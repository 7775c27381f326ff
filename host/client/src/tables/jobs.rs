//! Starts, lists, follows and cancels schema change jobs.
//!
//! Guarantees that a job does not depend on the client that started it. Out of scope: running jobs
//! (`runner.rs`).

use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Job, JobFailure, JobPhase, JobSpec, JobTask};
use aspen_protocol::request;
use tokio::time::{Instant, sleep};

use super::catalog::{PRIMARY, not_found};
use crate::error::{Error, ErrorKind};
use crate::handles::{SchemaEvent, Tables};
use crate::options::ReadAt;

/// The bounds of the interval at which a client polls a job. Within them, it is an eighth of the
/// time that the client has waited.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(250);

impl Tables<'_> {
    /// Returns the running and recent jobs that the client may see, oldest first.
    pub async fn jobs(self) -> Result<Vec<Job>, Error> {
        self.client.send(Job::SHARD, request::Jobs { shard: Job::SHARD }).await
    }

    /// Returns a job.
    ///
    /// # Errors
    /// `NotFound` if the job is not listed.
    pub async fn job(self, id: u64) -> Result<Job, Error> {
        let job = self.jobs().await?.into_iter().find(|job| job.id == id);
        let missing = || format!("job {id} does not exist; see `aspen table jobs`");
        job.ok_or_else(|| Error::new(ErrorKind::NotFound, missing()))
    }

    /// Waits until a job has finished, and reports its progress.
    ///
    /// # Errors
    /// `FailedPrecondition`, naming any offending rows, if the job failed or was canceled.
    /// `OutcomeUnknown` if the cluster became unreachable; the job continues.
    pub async fn wait(self, id: u64) -> Result<(), Error> {
        let job = self.follow_job(id, |job| !job.is_running()).await;
        let job =
            job.map_err(|it| it.context(&format!("waiting for job {id}")).partial_if(true))?;
        match &job.failure {
            None => Ok(()),
            Some(JobFailure::Canceled) => Err(Error::precondition(format!("{job} was canceled"))),
            Some(JobFailure::Rejected(reason)) => Err(Error::precondition(reason)),
        }
    }

    /// Cancels a job, and waits until its changes are undone. For a job that has failed, stops the
    /// health checks from reporting it.
    ///
    /// # Errors
    /// `FailedPrecondition` if the job has switched to the new schema.
    pub async fn cancel(self, id: u64) -> Result<(), Error> {
        let cancel = Command::CancelJob { id, spec: self.job(id).await?.spec.into() };
        self.client.must_propose(Job::SHARD, &cancel).await?;
        let undone = self.follow_job(id, |job| !job.is_running()).await;
        undone.map(drop).map_err(|error| error.partial_if(true))
    }

    /// Drops an index and deletes its entries. Calls that read it fail from then on, and deploying
    /// a component that declares it builds it again.
    ///
    /// # Errors
    /// `NotFound` if the table or the index does not exist. Otherwise as for [`Self::wait`].
    pub async fn drop_index(self, table: &str, index: &str) -> Result<(), Error> {
        if let Err(error) = self.describe(table).await?.index(index) {
            return Err(Error::new(ErrorKind::NotFound, error));
        }
        let spec = JobSpec { task: JobTask::DropIndex(index.into()), tables: vec![table.into()] };
        self.wait(self.start(&spec).await?).await
    }

    /// Drops a table and deletes its rows.
    ///
    /// # Errors
    /// `NotFound` if the table has never existed. Otherwise as for [`Self::wait`].
    pub async fn drop_table(self, table: &str) -> Result<(), Error> {
        self.stored(table, PRIMARY, ReadAt::Latest).await?.table.ok_or_else(|| not_found(table))?;
        let spec = JobSpec { task: JobTask::DropTable, tables: vec![table.into()] };
        self.wait(self.start(&spec).await?).await
    }

    /// Starts a job, and returns its number.
    pub(super) async fn start(self, spec: &JobSpec) -> Result<u64, Error> {
        loop {
            match self.client.propose(Job::SHARD, &Command::StartJob(spec.clone().into())).await? {
                Outcome::Job { id } => return Ok(id),
                Outcome::Refused(Refusal::JobRunning { id }) => {
                    self.give_way(id, JobPhase::Finished).await?;
                }
                Outcome::Refused(refusal) => return Err(refusal.into()),
                _ => return Err(Error::bad_outcome()),
            }
        }
    }

    /// Waits until another job has reached a phase. Fails if that job is copying rows, because the
    /// user may prefer to cancel it.
    pub(super) async fn give_way(self, id: u64, phase: JobPhase) -> Result<Job, Error> {
        let copies = |job: &Job| job.phase == JobPhase::Copying && job.failure.is_none();
        match self.follow_job(id, |job| copies(job) || job.phase >= phase).await {
            Ok(job) if !copies(&job) => Ok(job),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Err(Refusal::JobRunning { id }.into()),
        }
    }

    async fn follow_job(self, id: u64, is_done: impl Fn(&Job) -> bool) -> Result<Job, Error> {
        let started = Instant::now();
        loop {
            let job = self.job(id).await?;
            if is_done(&job) {
                return Ok(job);
            }
            self.notify(SchemaEvent::Job(&job));
            sleep((started.elapsed() / 8).clamp(POLL_MIN, POLL_MAX)).await;
        }
    }
}
