//! Applies a change of the catalog on shard 0, whose log orders all changes.
//!
//! The leader has checked the change against one version of the catalog. Guarantees that the change
//! is refused if what that check read has changed since, and that a refused change has no effect.
//! Out of scope: the checks that read components, timers or the access list (`aspen-node`).

use bytes::Bytes;

use crate::access::Tenant;
use crate::apply::aliases::{Addition, assign, deployer_of};
use crate::apply::catalog_edit::CatalogEdit;
use crate::apply::context::Context;
use crate::apply::{install, jobs, uploads};
use crate::bug::{Bug, is_injected};
use crate::entry::{CatalogChange, CheckedChange, Deployment, Outcome, Source};
use crate::function::Functions;
use crate::ids::{CatalogVersion, ComponentHash, Fuel, Name, Owner};
use crate::limits::{ALIAS_FUEL_MAX, COMPONENT_BYTES_MAX, QUOTAS_MAX};
use crate::refusal::Refusal;
use crate::state::{Catalog, CatalogItem, ItemName, Job, JobFailure, State};
use crate::view::{Alias, AliasTarget, HostError, View};

/// Why a change has no effect.
enum Stop {
    Refused(Refusal),
    Failed(HostError),
}

/// Applies a change that `tenant`, or else an administrator, has submitted.
pub fn change<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
    tenant: Option<&Tenant>,
    checked: &CheckedChange,
) -> Result<Outcome, HostError> {
    let Planned { edit, component, job } = match plan(state, context, tenant, checked) {
        Ok(planned) => planned,
        Err(Stop::Refused(refusal)) => return Ok(Outcome::Refused(refusal)),
        Err(Stop::Failed(error)) => return Err(error),
    };

    if let CatalogChange::Deploy(deployment) = &checked.change {
        uploads::remove(state, &(context.caller, deployment.component));
        if let Some(bytes) = component {
            install::hold_component(state, deployment.component, &bytes)?;
        }
    }
    let version = edit.commit(state, functions, context)?;
    Ok(Outcome::CatalogChanged { version, job })
}

/// The effects of a change that is not refused.
#[derive(Default)]
struct Planned {
    edit: CatalogEdit,
    /// The deployed component, if shard 0 does not store it yet.
    component: Option<Bytes>,
    /// The job that the change starts.
    job: Option<u64>,
}

fn plan<S: State>(
    state: &S,
    context: &Context,
    tenant: Option<&Tenant>,
    checked: &CheckedChange,
) -> Result<Planned, Stop> {
    if context.shard != Catalog::SHARD || !checked.change.has_valid_names() {
        return Err(Refusal::BadJob.into());
    }
    let all_jobs = Job::all(state)?;
    if is_outdated(state, &all_jobs, checked)? {
        return Err(Refusal::CatalogStale.into());
    }

    let mut planned = Planned::default();
    let edit = &mut planned.edit;
    let mut pending = None;
    match &checked.change {
        CatalogChange::Deploy(deployment) => {
            planned.component = new_component(state, context, &all_jobs, deployment)?;
            let deployer = deployer_of(state, deployment, tenant)?.map(Box::new);
            let Context { time, caller, .. } = *context;
            let target = AliasTarget { component: deployment.component, time, caller, deployer };
            let before = admit(state, context, &all_jobs, deployment, &target, &planned.component)?;
            let after = assign(before.clone(), target.clone(), deployment.canary);
            edit.set_alias(state, &deployment.alias, after)?;

            if checked.job().is_some() {
                // The job's last step cannot be refused, so the size of its alias is checked now.
                check_size(state, context, &std::mem::take(edit))?;
                pending = Some(target);
                if let Some(before) = before {
                    edit.set_alias(state, &deployment.alias, before)?;
                }
            }
        }
        CatalogChange::EndCanary { alias, .. } => {
            edit.set_alias(state, alias, Alias { canary: None, ..existing(state, alias)? })?;
        }
        CatalogChange::RemoveAlias { alias, .. } => {
            existing(state, alias)?;
            edit.remove(state, ItemName::Alias(alias.clone()))?;
        }
        CatalogChange::LimitFuel { alias, limit } => {
            let fuel_limit = limit.map(|limit| limit.min(Fuel::new(ALIAS_FUEL_MAX)));
            edit.set_alias(state, alias, Alias { fuel_limit, ..existing(state, alias)? })?;
        }
        CatalogChange::SetQuota { prefix, limit: Some(limit) } => {
            let quotas = &state.resident().quotas;
            if quotas.get(prefix.begin()).is_none() && quotas.iter().count() >= QUOTAS_MAX {
                return Err(Refusal::TooManyQuotas.into());
            }
            let quota = CatalogItem::Quota(prefix.to_prefix(), *limit);
            edit.set_if_changed(state, quota, Owner::ADMIN)?;
        }
        CatalogChange::SetQuota { prefix, limit: None } => {
            edit.remove(state, ItemName::Quota(prefix.to_prefix()))?;
        }
        CatalogChange::SetRetention(retention) => {
            edit.set_if_changed(state, CatalogItem::Retention(*retention), Owner::ADMIN)?;
        }
        CatalogChange::SwitchProfile(profile) => {
            edit.set_if_changed(state, CatalogItem::Profile(*profile), Owner::ADMIN)?;
        }
        CatalogChange::RegisterTable { table, descriptor } => {
            if state.header().space_alarm.is_some() {
                return Err(Refusal::DISK_FULL.into());
            }
            edit.set(CatalogItem::Table(table.clone(), descriptor.clone()), context.owner);
        }
        CatalogChange::RepairTable { table } => {
            // The item gets a new version, so that the next update of each shard includes it.
            if let Some(descriptor) = Catalog::table(state, table)? {
                let owner = Catalog::owner(state, &ItemName::Table(table.clone()))?;
                edit.set(CatalogItem::Table(table.clone(), descriptor), owner);
            }
        }
        CatalogChange::DropTable { .. } | CatalogChange::DropIndex { .. } => {}
    }

    // The other changes add at most a few bytes once, and may be the remedy for a full catalog.
    if let CatalogChange::Deploy(_)
    | CatalogChange::SetQuota { .. }
    | CatalogChange::RegisterTable { .. } = checked.change
    {
        check_size(state, context, edit)?;
    }
    if let Some(spec) = checked.job() {
        let principal = checked.principal.clone();
        let job = jobs::create(&state.header(), context, &all_jobs, spec, principal, pending)?;
        jobs::insert(edit, &all_jobs, &job);
        planned.job = Some(job.id);
    }
    Ok(planned)
}

/// Returns true if the leader's check may no longer hold, so that it must check the change again.
fn is_outdated(view: &dyn View, jobs: &[Job], checked: &CheckedChange) -> Result<bool, HostError> {
    if blocking_job(jobs, checked).is_some() {
        return Ok(true);
    }

    let mut read: Vec<ItemName> = checked.declared.iter().cloned().map(ItemName::Table).collect();
    match &checked.change {
        CatalogChange::Deploy(_) if is_injected(Bug::UnfencedDeployment) => {}
        CatalogChange::Deploy(Deployment { alias, source, .. }) => {
            read.push(ItemName::Alias(alias.clone()));
            if let Source::Alias(source) = source {
                read.push(ItemName::Alias(source.clone()));
            }
        }
        CatalogChange::EndCanary { alias, .. } => read.push(ItemName::Alias(alias.clone())),
        change => read.extend(change.table().cloned().map(ItemName::Table)),
    }
    for name in &read {
        if Catalog::has_changed(view, name, checked.checked_at)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the job that must make progress before a change can be made.
pub fn blocking_job<'a>(jobs: &'a [Job], checked: &CheckedChange) -> Option<&'a Job> {
    let overlapping = checked.job().and_then(|spec| Job::overlapping(jobs, &spec));
    overlapping.or_else(|| match &checked.change {
        CatalogChange::Deploy(Deployment { alias, .. })
        | CatalogChange::RemoveAlias { alias, .. } => {
            Job::blocking(jobs, Some(alias), &checked.declared)
        }
        CatalogChange::RegisterTable { table, .. } => {
            jobs.iter().find(|job| job.is_running() && job.spec.tables.contains(table))
        }
        _ => None,
    })
}

/// Returns the bytes of a deployed component, or `None` if shard 0 stores it already.
fn new_component<S: State>(
    state: &S,
    context: &Context,
    jobs: &[Job],
    deployment: &Deployment,
) -> Result<Option<Bytes>, Stop> {
    let Deployment { alias, component, source, .. } = deployment;
    let bytes = match source {
        Source::Alias(source) => return referenced(state, source, component).map(|()| None),
        Source::Rollback => return referenced(state, alias, component).map(|()| None),
        _ if uploads::is_component(state, component)? => return Ok(None),
        Source::Bytes(bytes) if bytes.len() > COMPONENT_BYTES_MAX => {
            return Err(Refusal::ComponentTooLarge { bytes: bytes.len() as u64 }.into());
        }
        Source::Bytes(bytes) if ComponentHash::of(bytes) == *component => bytes.clone(),
        Source::Bytes(_) => return Err(Refusal::UploadIncomplete.into()),
        Source::Stored => match uploads::assemble(state, &(context.caller, *component))? {
            Some(bytes) => bytes,
            None => return Err(Refusal::ComponentUnknown.into()),
        },
    };

    if state.header().space_alarm.is_some() {
        return Err(Refusal::DISK_FULL.into());
    }
    // Shards install versions in order. While they copy and compile this component, they could not
    // install the version that ends a job's pause of writes.
    if jobs.iter().any(Job::pauses_writes) {
        return Err(Refusal::CatalogStale.into());
    }
    Ok(Some(bytes))
}

/// Checks that the deployment fits. Returns the alias, without any components that had to go.
fn admit<S: State>(
    state: &S,
    context: &Context,
    jobs: &[Job],
    deployment: &Deployment,
    target: &AliasTarget,
    new_component: &Option<Bytes>,
) -> Result<Option<Alias>, Stop> {
    let name = &deployment.alias;
    let mut alias = state.alias(name)?.as_deref().cloned();
    if alias.is_none() && deployment.canary.is_some() {
        return Err(Refusal::ComponentUnknown.into());
    }
    if alias.is_none() && state.header().space_alarm.is_some() {
        return Err(Refusal::DISK_FULL.into());
    }
    let bytes = match new_component {
        Some(bytes) => bytes.len(),
        None => state.component_size(&target.component)?.unwrap_or_default(),
    };
    Addition { name, target, bytes, owner: context.owner }.admit(state, jobs, &mut alias)??;
    Ok(alias)
}

fn check_size(view: &dyn View, context: &Context, edit: &CatalogEdit) -> Result<(), Stop> {
    match edit.check_size(view, context.owner)? {
        Some(refusal) => Err(refusal.into()),
        None => Ok(()),
    }
}

fn existing(view: &dyn View, name: &Name) -> Result<Alias, Stop> {
    match view.components().alias(name)? {
        Some(alias) => Ok(Alias::clone(&alias)),
        None => Err(Refusal::ComponentUnknown.into()),
    }
}

fn referenced(view: &dyn View, name: &Name, component: &ComponentHash) -> Result<(), Stop> {
    if existing(view, name)?.mentions(component) {
        Ok(())
    } else {
        Err(Refusal::ComponentUnknown.into())
    }
}

/// Installs a restored catalog on shard 0. The components that the backup had are stored by now.
/// The others were deleted before they were backed up, and are removed from the catalog.
pub fn restore<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    context: &Context,
) -> Result<Outcome, HostError> {
    let update = Catalog::update(state, &state.header(), CatalogVersion::EMPTY)?;
    let lost = update.missing_components(state)?;
    let mut edit = CatalogEdit::default();
    for (name, alias) in update.aliases() {
        if lost.contains(&alias.current().component) {
            edit.remove(state, ItemName::Alias(name.clone()))?;
            continue;
        }
        let mut alias = alias.clone();
        alias.history.retain(|target| !lost.contains(&target.component));
        alias.canary.take_if(|canary| lost.contains(&canary.target.component));
        edit.set_alias(state, name, alias)?;
    }

    for mut job in Job::all(state)? {
        if job.pending.take_if(|target| lost.contains(&target.component)).is_some() {
            let reason = "the backup did not have the component; deploy it again";
            job.failure.get_or_insert(JobFailure::Rejected(reason.into()));
            edit.jobs.push(job.to_write());
            edit.changes_pending = true;
        }
    }
    let version = edit.commit(state, functions, context)?;
    Ok(Outcome::CatalogChanged { version, job: None })
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Refused(refusal)
    }
}

impl From<HostError> for Stop {
    fn from(error: HostError) -> Stop {
        Stop::Failed(error)
    }
}
