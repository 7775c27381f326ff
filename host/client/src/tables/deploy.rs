//! Deploys a component: directly, or through a job if its tables change.
//!
//! ```text
//! plan -> stage the component -> check its dependents -> start a job -> follow the job
//! ```
//!
//! Guarantees that a refused deployment changes nothing, that repeating an interrupted one follows
//! its job, and that one without a job fails if a job overlapped it. Out of scope: running the job
//! (`runner.rs`).

use aspen_core::entry::Command;
use aspen_core::function::Manifest;
use aspen_core::ids::{ComponentHash, Name};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Job, JobPhase, JobSpec, JobTask};
use aspen_tables::evolve::Plan;
use aspen_tables::schema::Schema;
use futures::FutureExt;

use super::dependents::{Deployment, schemas};
use crate::arguments::to_name;
use crate::error::{Error, ErrorKind};
use crate::handles::{Functions, SchemaEvent, Tables};

/// The next step of a deployment.
pub(crate) enum Prepared {
    /// This job makes the deployment.
    Running(u64),
    /// Nothing depends on the change, so the alias can be updated. That was checked after the job
    /// with this id, or 0 if there is none.
    Direct { last_job: u64 },
    /// The component must be staged, and then passed to [`Tables::deploy_staged`].
    Staged,
}

impl Functions<'_> {
    /// Reports to the observer the schema changes that deploying a component under `alias` would
    /// make. Changes nothing, and reads no rows.
    ///
    /// # Errors
    /// `FailedPrecondition` if the deployment would be refused.
    pub async fn plan(self, alias: &str, manifest: &Manifest) -> Result<(), Error> {
        let Some(tables) = self.tables else { return Ok(()) };
        let deployment = Deployment { alias: &to_name(alias)?, canary: None, allow: self.allow };
        let plans = tables.announce(&schemas(manifest)?).await?;
        tables.check_dependents(deployment, Some(manifest), &plans).await
    }
}

impl Tables<'_> {
    /// Plans the deployment of a component. `uploaded` has its bytes unless it is stored already.
    pub(crate) async fn prepare(
        self,
        deployment: Deployment<'_>,
        hash: ComponentHash,
        uploaded: Option<&[u8]>,
    ) -> Result<Prepared, Error> {
        if deployment.alias.is_staging() {
            return Err(Error::invalid("the name of an alias cannot contain ~"));
        }
        let manifest = if uploaded.is_some() { None } else { self.manifest(hash).await? };
        let schemas = match (uploaded, &manifest) {
            (Some(bytes), _) => aspen_tables::component::schemas(bytes)?,
            (None, Some(manifest)) => schemas(manifest)?,
            // Updating the alias fails with a more precise error.
            (None, None) => return Ok(Prepared::Direct { last_job: u64::MAX }),
        };
        let direct = self.wait_for_jobs(deployment, hash, &schemas).await?;
        if matches!(direct, Prepared::Running(_)) {
            return Ok(direct);
        }
        let plans = self.announce(&schemas).await?;
        self.check_dependents(deployment, manifest.as_ref(), &plans).await?;
        let has_changes = plans.iter().any(|plan| plan.target.is_some());
        let needs_staging = match &manifest {
            _ if has_changes => true,
            Some(_) => false,
            // The tables may change while the component compiles.
            None if !plans.is_empty() => true,
            // Only a node can read the component's functions.
            None => !deployment.allow.failing_timers && self.has_timers(deployment.alias).await?,
        };
        Ok(if needs_staging { Prepared::Staged } else { direct })
    }

    /// Waits for the jobs that affect a deployment. Returns the one that is making it, if any,
    /// and otherwise [`Prepared::Direct`].
    async fn wait_for_jobs(
        self,
        deployment: Deployment<'_>,
        hash: ComponentHash,
        schemas: &[Schema],
    ) -> Result<Prepared, Error> {
        let jobs = self.jobs().await?;
        let last_job = jobs.iter().map(|job| job.id).max().unwrap_or(0);
        for job in jobs.into_iter().filter(Job::is_running) {
            let is_own = job.spec.alias() == Some(deployment.alias);
            if let JobTask::Deploy { component, canary, .. } = job.spec.task
                && (component, canary) == (hash, deployment.canary)
                && is_own
                && job.phase < JobPhase::Cleaning
                && job.failure.is_none()
            {
                return Ok(Prepared::Running(job.id));
            }
            if job.spec.staging() == Some(deployment.alias.staging(hash.as_bytes())) {
                self.give_way(job.id, JobPhase::Finished).await?;
            } else if is_own {
                self.take_over_alias(&job).await?;
            } else if schemas.iter().any(|it| job.spec.tables.contains(&it.name)) {
                self.give_way(job.id, JobPhase::Cleaning).await?;
            }
        }
        Ok(Prepared::Direct { last_job })
    }

    /// Waits until a job has updated its alias, and keeps it from doing so again. A former leader
    /// may still repeat the update, which fails once the staging alias is gone.
    async fn take_over_alias(self, job: &Job) -> Result<(), Error> {
        let job = self.give_way(job.id, JobPhase::Cleaning).await?;
        // A job that has ended has removed it, and a later one may use the same name.
        let Some(staging) = job.spec.staging().filter(|_| job.is_running()) else { return Ok(()) };
        self.client.functions().remove_from_shards(staging).boxed().await.map(drop)
    }

    /// Fails if a job after `last_job` may have missed a deployment that has just been made.
    pub(crate) async fn check_no_overlap(
        self,
        deployment: Deployment<'_>,
        hash: ComponentHash,
        last_job: u64,
    ) -> Result<(), Error> {
        for job in self.jobs().await?.into_iter().filter(|job| job.id > last_job) {
            let overlaps = if job.spec.alias() == Some(deployment.alias) {
                !matches!(job.spec.task, JobTask::Deploy { component, canary, .. }
                    if (component, canary) == (hash, deployment.canary))
            } else {
                let schemas = self.manifest(hash).await?.as_ref().map(schemas).transpose()?;
                schemas.iter().flatten().any(|it| job.spec.tables.contains(&it.name))
            };
            if overlaps {
                let reason = format!("{job} started at the same time; deploy again");
                return Err(Error::new(ErrorKind::Conflict, reason));
            }
        }
        Ok(())
    }

    /// Checks a staged component, and either starts its job or, for [`Prepared::Direct`], updates
    /// the alias.
    pub(crate) async fn deploy_staged(
        self,
        deployment: Deployment<'_>,
        component: ComponentHash,
        source: Option<Name>,
    ) -> Result<Prepared, Error> {
        let Deployment { alias, canary, allow } = deployment;
        let functions = self.client.functions().unchecked();
        let staging = alias.staging(component.as_bytes());
        let started = async {
            let manifest = self.manifest(component).await?.ok_or(Refusal::ComponentUnknown)?;
            let schemas = schemas(&manifest)?;
            let direct = self.wait_for_jobs(deployment, component, &schemas).await?;
            if matches!(direct, Prepared::Running(_)) {
                return Ok(direct);
            }
            let plans = self.plan(&schemas).await?;
            self.check_dependents(deployment, Some(&manifest), &plans).await?;
            let spec = JobSpec {
                task: JobTask::Deploy { alias: alias.clone(), component, canary, allow },
                tables: plans.into_iter().filter_map(|plan| Some(plan.target?.name)).collect(),
            };
            if !spec.tables.is_empty() {
                return self.start(&spec).await.map(Prepared::Running);
            }
            functions.update_alias(&assign(alias, component, canary, source)).await.map(|()| direct)
        };
        match started.await {
            Ok(job @ Prepared::Running(_)) => Ok(job),
            Err(error) if error.kind() == ErrorKind::OutcomeUnknown => Err(error),
            result => {
                let is_needed =
                    |job: &Job| job.is_running() && job.spec.staging().as_ref() == Some(&staging);
                if self.jobs().await.is_ok_and(|jobs| !jobs.iter().any(is_needed)) {
                    // If this fails, the cluster removes the alias later.
                    let _ = functions.remove_alias(staging.as_str()).await;
                }
                result
            }
        }
    }

    /// Waits until no job is about to update an alias, or fails if one is still copying rows.
    pub(crate) async fn wait_for_alias(self, alias: &Name) -> Result<(), Error> {
        for job in self.jobs().await? {
            if job.is_running() && job.spec.alias() == Some(&alias.base()) {
                if alias.is_staging() {
                    self.give_way(job.id, JobPhase::Cleaning).await?;
                } else {
                    self.take_over_alias(&job).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the plans for `schemas`, and reports them to the observer.
    async fn announce(self, schemas: &[Schema]) -> Result<Vec<Plan>, Error> {
        let plans = self.plan(schemas).await?;
        for (Schema { name: table, .. }, plan) in schemas.iter().zip(&plans) {
            plan.changes
                .iter()
                .for_each(|change| self.notify(SchemaEvent::Planned { table, change }));
        }
        Ok(plans)
    }
}

/// Returns the command that makes a stored component the target or the canary of an alias.
pub(crate) fn assign(
    alias: &Name,
    component: ComponentHash,
    canary: Option<u8>,
    source: Option<Name>,
) -> Command {
    let name = alias.clone();
    match canary {
        Some(percent) => Command::Canary { name, canary: Some((component, percent)), source },
        None => Command::Point { name, component, source },
    }
}
