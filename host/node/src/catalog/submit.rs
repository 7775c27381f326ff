//! Checks a client's change of the catalog on the leader of shard 0, and proposes it.
//!
//! ```text
//! read the component -> check -> compile -> check -> propose -> outcome
//!                                             ^---------' what the check read has changed
//! ```
//!
//! Guarantees that every client gets the same checks, and that a refusal goes through the log, so a
//! retry of a committed request gets its first outcome. Out of scope: the permissions that the
//! request itself shows (`aspen_protocol::authorize`), and limits (`aspen_core::apply`).

use std::time::Duration;

use aspen_core::apply::{blocking_job, deployer_of};
use aspen_core::codec::encode;
use aspen_core::entry::{
    CatalogChange, CheckedChange, Command, Deployment, Entry, Outcome, Source,
};
use aspen_core::function::Manifest;
use aspen_core::ids::{CatalogVersion, ComponentHash, Name, ProfileId, RequestId, ShardId};
use aspen_core::key::Value;
use aspen_core::limits::{ALIAS_FUEL_MAX, COMPONENT_BYTES_MAX};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Allow, Catalog, Job, JobPhase, JobTask, KeyLimit};
use aspen_protocol::ErrorReply;
use aspen_protocol::request::ChangeCatalog;
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::limits::SCHEMA_BYTES_MAX;
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::access::{Sender, check_signature};
use crate::catalog::context::{CatalogContext, CheckError};
use crate::catalog::dependents::Dependents;
use crate::catalog::plan::{
    REVISION_MAX, altered_table, check_key_scope, key_scope, plan_table, read_table, schemas_of,
};
use crate::functions::{compile_everywhere, manifest_of, staged};
use crate::peer::{ComponentSource, SpaceReport};
use crate::replica::Replica;
use crate::replication::{LocalNode, synced_leader};

/// How long a change is checked again while the catalog keeps it from committing. This is longer
/// than a job normally pauses writes, during which no component is added.
const RECHECK_TIME: Duration = Duration::from_secs(30);

/// The pause before such a check. It doubles up to the second bound.
const RECHECK_PAUSE_MIN: Duration = Duration::from_millis(2);
const RECHECK_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The copies of a new component that each replica writes: in its log, its state and its snapshot.
const COMPONENT_COPIES: u64 = 3;

/// One request.
struct Submission<'a> {
    context: &'a CatalogContext,
    sender: &'a Sender<'a>,
    replica: &'a Replica,
    request: RequestId,
}

/// The component of a deployment.
struct Component {
    manifest: Manifest,
    /// Where the replicas of shard 0 find its bytes.
    source: ComponentSource,
}

/// The result of checks that have passed.
enum Verdict {
    Propose(Box<CheckedChange>),
    /// The catalog need not change, because it already has the change or this job is making it.
    Done {
        version: CatalogVersion,
        job: Option<u64>,
    },
}

/// Handles a change, and returns its encoded outcome.
pub async fn submit(
    context: &CatalogContext,
    sender: &Sender<'_>,
    ChangeCatalog { shard, request, change }: ChangeCatalog,
) -> Result<Bytes, ErrorReply> {
    if shard != Catalog::SHARD {
        return Err(ErrorReply::WrongShard { shard: Catalog::SHARD });
    }
    check_arguments(&change)?;
    let replica = synced_leader(&context.node, shard).await?;
    let submission = Submission { context, sender, replica: &replica, request };
    match submission.run(&change).await {
        Ok(outcome) => Ok(outcome),
        Err(CheckError::Refused(refusal)) => submission.conclude(Outcome::Refused(refusal)).await,
        Err(CheckError::Failed(error)) => Err(error),
    }
}

/// Checks what depends only on the request.
fn check_arguments(change: &CatalogChange) -> Result<(), ErrorReply> {
    let reason = match change {
        _ if !change.has_valid_names() => "the name of the table or the index is invalid".into(),
        CatalogChange::Deploy(Deployment { source: Source::Bytes(bytes), .. })
            if bytes.len() > COMPONENT_BYTES_MAX =>
        {
            format!("a component of {} bytes requires a multipart upload", bytes.len())
        }
        CatalogChange::Deploy(Deployment { source: Source::Bytes(bytes), component, .. })
            if ComponentHash::of(bytes) != *component =>
        {
            "the component does not match its hash".into()
        }
        CatalogChange::Deploy(Deployment { canary: Some(percent @ (0 | 101..)), .. }) => {
            format!("a canary's percentage is {percent}; the range is 1 to 100")
        }
        CatalogChange::LimitFuel { limit: Some(limit), .. }
            if !(1..=ALIAS_FUEL_MAX).contains(&limit.get()) =>
        {
            format!("fuel limit is {}; the range is 1 to {ALIAS_FUEL_MAX}", limit.get())
        }
        _ => return Ok(()),
    };
    Err(ErrorReply::Invalid { reason })
}

impl Submission<'_> {
    async fn run(&self, change: &CatalogChange) -> Result<Bytes, CheckError> {
        let component = match change {
            CatalogChange::Deploy(deployment) => Some(self.prepare(change, deployment).await?),
            _ => None,
        };

        let adds_component =
            component.as_ref().is_some_and(|it| !matches!(it.source, ComponentSource::Stored));
        let until = Instant::now() + RECHECK_TIME;
        let mut pause = RECHECK_PAUSE_MIN;
        loop {
            let checked = match self.check(change, component.as_ref()).await? {
                Verdict::Propose(checked) => checked,
                Verdict::Done { version, job } => {
                    return Ok(self.conclude(Outcome::CatalogChanged { version, job }).await?);
                }
            };
            // Apply would refuse a new component, after the log has replicated its bytes.
            let pausing = if adds_component { self.pausing_job().await? } else { None };
            if let Some(id) = pausing {
                if Instant::now() >= until {
                    return Err(Refusal::JobRunning { id }.into());
                }
            } else {
                let outcome = self.propose(Command::ChangeCatalog(checked)).await?;
                let is_outdated = Outcome::refusal_of(&outcome) == Some(Refusal::CatalogStale);
                if !is_outdated || Instant::now() >= until {
                    return Ok(outcome);
                }
            }
            sleep(pause).await;
            pause = RECHECK_PAUSE_MAX.min(pause * 2);
        }
    }

    /// Returns the number of a job that is pausing writes.
    async fn pausing_job(&self) -> Result<Option<u64>, CheckError> {
        let jobs = self.replica.reader.fetch(|view, _| Job::all(view)).await?;
        Ok(jobs.iter().find(|job| job.pauses_writes()).map(|job| job.id))
    }

    /// Validates a deployment's component, and compiles it on the replicas of shard 0.
    async fn prepare(
        &self,
        change: &CatalogChange,
        deployment: &Deployment,
    ) -> Result<Component, CheckError> {
        let _guard = self.sender.lock_uploads().await;
        let component = self.read_component(deployment).await?;
        // Compiling can take minutes, so a deployment that would be refused is refused first.
        if let Verdict::Propose(_) = self.check(change, Some(&component)).await? {
            let CatalogContext { node, access, .. } = self.context;
            let source = component.source.clone();
            compile_everywhere(node, self.replica, deployment.component, source).await?;
            // The publisher may have been removed in the meantime.
            check_signature(access, &deployment.alias, deployment.component).await?;
        }
        Ok(component)
    }

    async fn read_component(&self, deployment: &Deployment) -> Result<Component, CheckError> {
        let CatalogContext { node, manifests, .. } = self.context;
        let hash = deployment.component;
        let reader = &self.replica.reader;
        if reader.fetch(move |view, _| view.components().has_component(&hash)).await? {
            let manifest = self.context.manifest(self.replica, hash).await?;
            return Ok(Component { manifest, source: ComponentSource::Stored });
        }

        let caller = self.sender.caller();
        let (bytes, source) = match &deployment.source {
            Source::Bytes(bytes) => (bytes.clone(), ComponentSource::Bytes(bytes.clone())),
            Source::Stored => match staged(self.replica, caller, hash).await? {
                Some(bytes) if ComponentHash::of(&bytes) == hash => {
                    (bytes, ComponentSource::Parts(caller))
                }
                Some(_) => return Err(Refusal::UploadIncomplete.into()),
                None => return Err(Refusal::ComponentUnknown.into()),
            },
            Source::Alias(_) | Source::Rollback => return Err(Refusal::ComponentUnknown.into()),
        };
        if !deployment.is_dry_run {
            check_space(node, bytes.len() as u64)?;
        }
        let manifest = manifests.get(hash, manifest_of(node, bytes)).await?;
        Ok(Component { manifest, source })
    }

    /// Checks a change against the current catalog.
    async fn check(
        &self,
        change: &CatalogChange,
        component: Option<&Component>,
    ) -> Result<Verdict, CheckError> {
        // Whatever is read later belongs to this version, or else apply refuses the change.
        let read = self.replica.reader.fetch(|view, header| Ok((header.catalog, Job::all(view)?)));
        let (version, jobs) = read.await?;
        let mut checked = CheckedChange::new(change.clone(), version);
        checked.principal = self.sender.principal();

        match (change, component) {
            (CatalogChange::Deploy(deployment), Some(Component { manifest, .. })) => {
                return self.check_deployment(checked, deployment, manifest, &jobs).await;
            }
            (CatalogChange::EndCanary { alias, allow }, _) => {
                let mut dependents = self.dependents(alias, *allow).await?;
                dependents.check_end_of_canary().await?;
                dependents.finish()?;
            }
            (CatalogChange::RemoveAlias { alias, allow }, _) => {
                check_jobs(&jobs, &checked)?;
                let mut dependents = self.dependents(alias, *allow).await?;
                dependents.check_removal().await?;
                dependents.finish()?;
            }
            (CatalogChange::DropTable { .. } | CatalogChange::DropIndex { .. }, _) => {
                return self.check_drop(checked, &jobs).await;
            }
            (CatalogChange::RegisterTable { table, descriptor }, _) => {
                check_jobs(&jobs, &checked)?;
                let descriptor = self.check_import(table, descriptor).await?;
                checked.change = CatalogChange::RegisterTable { table: table.clone(), descriptor };
            }
            (CatalogChange::SwitchProfile(profile), _) => self.check_profile(*profile).await?,
            _ => {}
        }
        Ok(Verdict::Propose(checked.into()))
    }

    async fn check_deployment(
        &self,
        mut checked: CheckedChange,
        deployment: &Deployment,
        manifest: &Manifest,
        jobs: &[Job],
    ) -> Result<Verdict, CheckError> {
        let Deployment { alias, canary, allow, is_dry_run, .. } = deployment;
        let version = checked.checked_at;
        let grant = self.sender.grant;
        let schemas = schemas_of(manifest)?;
        // An objection may quote the registered schema.
        for schema in &schemas {
            grant.describe_table(&schema.name)?;
            checked.declared.push(schema.name.clone());
        }
        // Repeating an interrupted command follows its job.
        if let Some(job) = jobs.iter().find(|job| is_making(job, deployment)) {
            return Ok(Verdict::Done { version, job: Some(job.id) });
        }
        check_jobs(jobs, &checked)?;

        let scope = self.key_scope(deployment).await?;
        let mut dependents = self.dependents(alias, *allow).await?;
        if deployment.source != Source::Rollback {
            dependents.check_callers(manifest).await?;
        }
        for schema in &schemas {
            let plan = plan_table(self.replica, schema).await?;
            if plan.target.is_some() {
                grant.change_table(&schema.name)?;
                checked.changed.push(schema.name.clone());
            }
            if let Some(table) = altered_table(&plan) {
                check_key_scope(alias, scope.as_ref(), table)?;
            }
            dependents.check_table(&plan, *canary).await?;
        }
        checked.changed.sort();
        dependents.check_timers(&manifest.functions).await?;
        dependents.finish()?;

        if *is_dry_run {
            return Ok(Verdict::Done { version, job: None });
        }
        // A deployment that needs a job must also wait for the jobs that are cleaning up.
        check_jobs(jobs, &checked)?;
        Ok(Verdict::Propose(checked.into()))
    }

    /// Returns the key scope that a deployed component would have.
    async fn key_scope(&self, deployment: &Deployment) -> Result<Option<KeyLimit>, CheckError> {
        let owner = self.sender.owner();
        let tenant = (!owner.is_admin()).then(|| self.sender.grant.tenant(owner));
        let own = deployment.clone();
        let deployer =
            self.replica.reader.fetch(move |view, _| deployer_of(view, &own, tenant.as_ref()));
        Ok(key_scope(&self.context.access, &deployment.alias, deployer.await?.as_ref()))
    }

    async fn check_drop(
        &self,
        checked: CheckedChange,
        jobs: &[Job],
    ) -> Result<Verdict, CheckError> {
        let version = checked.checked_at;
        let spec = checked.job().ok_or(Refusal::BadJob)?;
        // Repeating an interrupted command follows its job.
        let mut running = jobs.iter().filter(|job| job.is_running() && job.failure.is_none());
        if let Some(job) = running.find(|job| job.spec == spec) {
            return Ok(Verdict::Done { version, job: Some(job.id) });
        }

        let name = &spec.tables[0];
        let what = match (read_table(self.replica, name).await?, &spec.task) {
            (Some(table), JobTask::DropTable) if !table.is_live() => {
                return Ok(Verdict::Done { version, job: None });
            }
            (Some(table), JobTask::DropIndex(index)) if table.is_live() => {
                table.index(index).is_err().then(|| format!("index {index} of table {name}"))
            }
            (Some(table), _) if table.is_live() => None,
            _ => Some(format!("table {name}")),
        };
        if let Some(what) = what {
            return Err(ErrorReply::NotFound { what }.into());
        }
        check_jobs(jobs, &checked)?;
        Ok(Verdict::Propose(checked.into()))
    }

    /// Returns the descriptor with which an imported table is registered.
    async fn check_import(&self, name: &str, descriptor: &Value) -> Result<Value, CheckError> {
        let table = Descriptor::decode(name, descriptor.as_bytes())?;
        if table.state != TableState::Ready || table.target.is_some() {
            let reason =
                format!("table {name} was exported during a schema change; export it again");
            return Err(CheckError::objection(reason));
        }
        let revision = match read_table(self.replica, name).await? {
            None => table.revision,
            Some(dropped) if !dropped.is_live() => table.revision.max(dropped.revision + 1),
            Some(_) => return Err(CheckError::objection(format!("table {name} already exists"))),
        };
        // The catalog must be able to decode this descriptor, and those that jobs derive from it.
        let encoded = Descriptor { revision, ..table }.encode();
        match Value::new(&encoded) {
            Ok(value) if revision <= REVISION_MAX && encoded.len() <= 2 * SCHEMA_BYTES_MAX => {
                Ok(value)
            }
            _ => {
                Err(ErrorReply::Invalid { reason: format!("the schema of {name} is too large") }
                    .into())
            }
        }
    }

    /// Fails unless every node confirms that it supports a profile. A node without that support,
    /// because it was downgraded or joined later, stops applying and reports an error.
    async fn check_profile(&self, profile: ProfileId) -> Result<(), CheckError> {
        let node = &self.context.node;
        if self.replica.reader.header().profile == profile {
            return Ok(());
        }
        for (member, address) in node.map().replicas(ShardId::SYSTEM) {
            let profiles = if member == node.id() {
                Some(node.functions().profiles())
            } else {
                node.opener().net(ShardId::SYSTEM).peer(&address).profiles().await
            };
            let Some(profiles) = profiles else {
                let reason =
                    format!("cannot confirm that {member} supports {profile}: no response");
                return Err(ErrorReply::Unavailable { reason }.into());
            };
            if !profiles.contains(&profile) {
                let reason = format!("{member} cannot run {profile}; upgrade that node");
                return Err(ErrorReply::Invalid { reason }.into());
            }
        }
        Ok(())
    }

    async fn dependents<'a>(
        &'a self,
        alias: &'a Name,
        allow: Allow,
    ) -> Result<Dependents<'a>, CheckError> {
        Dependents::of(self.context, self.replica, self.sender.grant, alias, allow).await
    }

    /// Records the outcome of a request that changes nothing, unless its session has one already.
    async fn conclude(&self, outcome: Outcome) -> Result<Bytes, ErrorReply> {
        self.propose(Command::Conclude(outcome.into())).await
    }

    async fn propose(&self, command: Command) -> Result<Bytes, ErrorReply> {
        let sender = self.sender;
        let entry = Entry {
            caller: sender.caller(),
            tenant: sender.tenant(&command),
            request: Some(self.request),
            ..self.replica.entry(sender.layout, command)
        };
        Ok(self.replica.propose(encode(&entry)).await?)
    }
}

/// Fails unless every node has space for a new component. Each shard stores it, and cannot refuse
/// it once it is in the catalog.
fn check_space(node: &LocalNode, bytes: u64) -> Result<(), Refusal> {
    let map = node.map();
    for member in map.placement.nodes.keys() {
        let shards = node.router().all().filter(|shard| map.placement.hosts(*member, *shard));
        let needed = COMPONENT_COPIES * bytes * shards.count() as u64;
        match node.space.reported(*member) {
            Some(SpaceReport::Low { .. }) => {
                return Err(Refusal::DiskFull { nodes: vec![*member] });
            }
            Some(SpaceReport::Sufficient { available }) if available < needed => {
                tracing::warn!(needed, available, "{member} lacks the disk space for a component");
                return Err(Refusal::DiskFull { nodes: vec![*member] });
            }
            _ => {}
        }
    }
    Ok(())
}

/// Fails if a job must make progress first. The client then waits for that job.
fn check_jobs(jobs: &[Job], checked: &CheckedChange) -> Result<(), Refusal> {
    match blocking_job(jobs, checked) {
        Some(job) => Err(Refusal::JobRunning { id: job.id }),
        None => Ok(()),
    }
}

/// Returns true if a job is about to have the effect of a deployment.
fn is_making(job: &Job, deployment: &Deployment) -> bool {
    let JobTask::Deploy { alias, component, canary, .. } = &job.spec.task else { return false };
    (alias, component, canary) == (&deployment.alias, &deployment.component, &deployment.canary)
        && job.phase < JobPhase::Cleaning
        && job.failure.is_none()
}
