//! Submits a change of the catalog, and waits for its effect.
//!
//! ```text
//! submit to shard 0 -> committed ----------------> wait until every shard has installed it
//!                   -> a job has started --------> wait for the job
//!                   -> another job is in the way -> wait for that job, and submit again
//! ```
//!
//! The cluster checks, orders and completes the change, so nothing depends on this client staying
//! alive. Guarantees that every call after a successful return sees the change.

use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::{CatalogChange, Deployment, Outcome, Source};
use aspen_core::ids::{CatalogVersion, RequestId};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Catalog, Job, JobFailure, JobPhase};
use aspen_protocol::{LaggingShard, Request, request};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::handles::{SchemaEvent, Tables};

/// How long a node may take to respond to an upload. The leader compiles for up to 60 s, then waits
/// that long plus 3 s for the other replicas. Retrying any sooner would restart the compilation.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(125);

/// Like [`UPLOAD_TIMEOUT`], for a component that may be larger than 2 MiB. It allows six minutes
/// for the leader to compile and another six for the other replicas. A shard gets as long to
/// install it.
const LARGE_UPLOAD_TIMEOUT: Duration = Duration::from_secs(750);

/// The bounds of the interval at which a client polls a job. Within them, it is an eighth of the
/// time that the client has waited.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(250);

impl Client {
    /// Makes a change of the catalog without reporting its progress.
    pub(crate) async fn change_catalog(&self, change: CatalogChange) -> Result<(), Error> {
        self.tables().change_catalog(change).await
    }
}

impl Tables<'_> {
    /// Makes a change of the catalog, and reports its progress to the observer.
    pub(crate) async fn change_catalog(self, change: CatalogChange) -> Result<(), Error> {
        let mut blocker = None;
        loop {
            match Box::pin(self.submit(&change)).await? {
                Outcome::CatalogChanged { job: Some(id), .. } => return self.wait(id).await,
                Outcome::CatalogChanged { version, job: None } => {
                    return Box::pin(self.await_installed(version)).await;
                }
                // Most changes only need the job to have committed. If that was not enough, the
                // change needs a job of its own.
                Outcome::Refused(Refusal::JobRunning { id }) => {
                    let is_again = blocker.replace(id) == Some(id);
                    let phase = if is_again { JobPhase::Finished } else { JobPhase::Cleaning };
                    self.give_way(id, phase).await?;
                }
                Outcome::Refused(refusal) => return Err(refusal.into()),
                _ => return Err(Error::bad_outcome()),
            }
        }
    }

    /// Sends a change to the leader of shard 0, until its outcome is known.
    pub(crate) async fn submit(self, change: &CatalogChange) -> Result<Outcome, Error> {
        if self.client.has_idempotency_key() {
            return Err(Error::invalid("an idempotency key applies to one call or transaction"));
        }
        let timeout = match change {
            CatalogChange::Deploy(Deployment { source: Source::Bytes(_), .. }) => UPLOAD_TIMEOUT,
            CatalogChange::Deploy(_) => LARGE_UPLOAD_TIMEOUT,
            _ => Duration::ZERO,
        };
        let shard = Catalog::SHARD;
        let change = Box::new(change.clone());
        let mut request = Request::ChangeCatalog { shard, request: RequestId::default(), change };
        Ok(self.client.submit_in_session(shard, timeout, &mut request).await?.0)
    }

    /// Waits until every shard of the layout has installed a version.
    async fn await_installed(self, version: CatalogVersion) -> Result<(), Error> {
        let started = Instant::now();
        let mut last_available = started;
        while !is_injected(Bug::EarlyCatalogReply) {
            let request = request::AwaitCatalog { shard: Catalog::SHARD, version };
            let lagging = match self.client.send(Catalog::SHARD, request).await {
                Ok(lagging) if lagging.is_empty() => break,
                Ok(lagging) => lagging,
                Err(error) => return Err(unconfirmed(version, &error.to_string())),
            };

            let shards: Vec<_> = lagging.iter().map(|lagging| lagging.shard).collect();
            self.notify(SchemaEvent::Installing(&shards));
            match lagging.iter().find(|lagging| !lagging.is_available) {
                None => last_available = Instant::now(),
                Some(LaggingShard { shard, .. })
                    if last_available.elapsed() >= self.client.link().timeout() =>
                {
                    return Err(unconfirmed(version, &format!("{shard} is unavailable")));
                }
                Some(_) => {}
            }
            if started.elapsed() >= LARGE_UPLOAD_TIMEOUT {
                return Err(unconfirmed(version, &format!("{} is still installing it", shards[0])));
            }
        }
        Ok(())
    }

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

    /// Waits until another job has reached a phase. Fails if that job is copying rows, because the
    /// user may prefer to cancel it.
    async fn give_way(self, id: u64, phase: JobPhase) -> Result<Job, Error> {
        let copies = |job: &Job| job.phase == JobPhase::Copying && job.failure.is_none();
        match self.follow_job(id, |job| copies(job) || job.phase >= phase).await {
            Ok(job) if !copies(&job) => Ok(job),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Err(Refusal::JobRunning { id }.into()),
        }
    }

    pub(crate) async fn follow_job(
        self,
        id: u64,
        is_done: impl Fn(&Job) -> bool,
    ) -> Result<Job, Error> {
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

/// Returns the error for a change that is committed, but may not be in effect on every shard.
fn unconfirmed(version: CatalogVersion, reason: &str) -> Error {
    let message = format!(
        "the change is committed as {version}, but some shards may not have it yet ({reason}); \
         the cluster completes it by itself, and `aspen status` names the shards that lag"
    );
    Error::new(ErrorKind::OutcomeUnknown, message)
}
