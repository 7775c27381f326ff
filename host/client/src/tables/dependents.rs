//! Plans a deployment, and checks it against the data, aliases and timers that depend on it.
//!
//! The deploying client checks what it may see. A job checks again with full access, when it starts
//! and before it switches. A timer that is set after the last check cannot be misread either,
//! because it records its function's parameters.

use std::collections::BTreeSet;

use aspen_core::function::{FunctionSignature, Manifest};
use aspen_core::ids::{ComponentHash, ComponentRef, Name};
use aspen_core::state::{Allow, Timer, TimerFilter, TimerState};
use aspen_protocol::request;
use aspen_tables::evolve::{self, Change, Plan};
use aspen_tables::schema::{Index, IndexKind, Schema};
use futures::TryStreamExt;

use super::catalog::PRIMARY;
use crate::error::{Error, ErrorKind};
use crate::handles::Tables;
use crate::options::ReadAt;

/// Number of timers that an error names per cause.
const TIMERS_SHOWN: usize = 10;

/// A change of the component that an alias runs.
#[derive(Clone, Copy)]
pub(crate) struct Deployment<'a> {
    pub alias: &'a Name,
    /// The percentage of key tags, if the component becomes the canary.
    pub canary: Option<u8>,
    pub allow: Allow,
}

impl Tables<'_> {
    /// Returns the tables that active components and canaries declare, each with its alias. Omits
    /// the aliases that the client may not see.
    pub async fn declarations(self) -> Result<Vec<(Name, Schema)>, Error> {
        let staged: Vec<_> = self.jobs().await?.into_iter().filter(|it| it.is_running()).collect();
        let staged: Vec<_> = staged.iter().filter_map(|job| job.spec.staging()).collect();
        let mut all = vec![];
        for alias in self.client.functions().list().await? {
            if alias.name.is_staging() && !staged.contains(&alias.name) {
                continue;
            }
            for hash in [alias.component].into_iter().chain(alias.canary.map(|(hash, _)| hash)) {
                let Some(manifest) = self.manifest(hash).await? else { continue };
                all.extend(schemas(&manifest)?.into_iter().map(|it| (alias.name.base(), it)));
            }
        }
        Ok(all)
    }

    /// Returns a component's interface, or `None` if it is unknown or inaccessible.
    pub(crate) async fn manifest(
        self,
        component: ComponentHash,
    ) -> Result<Option<Manifest>, Error> {
        let describe = request::Describe { component: ComponentRef::Hash(component) };
        if_visible(self.client.send(PRIMARY, describe).await)
    }

    /// Returns the plan for each of `schemas`.
    pub(super) async fn plan(self, schemas: &[Schema]) -> Result<Vec<Plan>, Error> {
        let mut plans = vec![];
        for schema in schemas {
            let table = self.stored(&schema.name, PRIMARY, ReadAt::Latest).await?.table;
            plans.push(evolve::plan(table.as_ref(), schema)?);
        }
        Ok(plans)
    }

    /// Fails, with every objection, if a deployment has effects that the deployer has not allowed.
    /// Without the component's manifest, checks only the effects of its tables.
    pub(super) async fn check_dependents(
        self,
        deployment: Deployment<'_>,
        manifest: Option<&Manifest>,
        plans: &[Plan],
    ) -> Result<(), Error> {
        let mut objections = vec![];
        let mut timers = vec![];
        for plan in plans {
            self.check_table(deployment, plan, &mut objections, &mut timers).await?;
        }
        if !deployment.allow.failing_timers {
            if let Some(Manifest { functions, .. }) = manifest {
                timers.extend(self.incompatible_timers(deployment.alias, functions).await?);
            }
            objections.extend(timer_objection(&timers));
        }
        if objections.is_empty() { Ok(()) } else { Err(Error::precondition(objections.join("\n"))) }
    }

    /// Fails if an alias has pending timers, which its removal would break.
    pub(crate) async fn check_removal(self, alias: &Name) -> Result<(), Error> {
        let component = ComponentRef::Name(alias.clone());
        let timers = self.find_timers(component, &|_| Some("the alias is removed".into())).await?;
        timer_objection(&timers).map_or(Ok(()), |it| Err(Error::precondition(it)))
    }

    /// Fails if an alias's canary has set timers that its current component would break.
    pub(crate) async fn check_end_of_canary(self, alias: &Name) -> Result<(), Error> {
        let current = if_visible(self.client.functions().describe(alias.as_str()).await)?;
        let Some(current) = current else { return Ok(()) };
        let timers = self.incompatible_timers(alias, &current.functions).await?;
        timer_objection(&timers).map_or(Ok(()), |it| Err(Error::precondition(it)))
    }

    async fn check_table(
        self,
        Deployment { alias, canary, allow }: Deployment<'_>,
        Plan { changes, target }: &Plan,
        objections: &mut Vec<String>,
        timers: &mut Vec<String>,
    ) -> Result<(), Error> {
        let migrates = changes.iter().any(|change| matches!(change, Change::Migrate(_)));
        let Some(target) = target.as_ref().filter(|_| migrates) else {
            return Ok(());
        };
        let table = &target.name;
        if canary.is_some() {
            return Err(Error::precondition(format!(
                "a canary cannot migrate table {table}: the current component could not read the \
                 migrated rows"
            )));
        }
        let mut users = self.declarations().await?;
        users.retain(|(user, schema)| schema.name == *table && user != alias);
        let aliases = |uses: &dyn Fn(&Schema) -> bool| -> BTreeSet<&Name> {
            users.iter().filter(|(_, schema)| uses(schema)).map(|(user, _)| user).collect()
        };
        let list = |all: BTreeSet<&Name>| {
            all.into_iter().map(Name::to_string).reduce(|all, next| format!("{all}, {next}"))
        };
        for field in changes.iter().filter_map(Change::discarded).filter(|_| !allow.data_loss) {
            let used = list(aliases(&|schema| field.position_in(&schema.fields).is_some()));
            objections.push(format!(
                "the migration would discard values of {table}.{}{}; if the new rows replace it \
                 or do not need it, confirm with the allow-data-loss option; otherwise declare the \
                 field and all of its parts in both row types",
                field.name,
                used.map(|used| format!(", which is also used by {used}")).unwrap_or_default()
            ));
        }
        for change in changes.iter().filter(|_| !allow.data_loss) {
            if let Change::DropIndex(index @ Index { kind: IndexKind::Unique, name, .. }) = change
                && let Some(used) =
                    list(aliases(&|it| it.indexes.iter().any(|it| it.name == *name)))
            {
                objections.push(format!(
                    "the migration would stop enforcing {index} of {table}, which is declared by \
                     {used}; declare it too, or confirm with the allow-data-loss option"
                ));
            }
        }
        let outdated = list(aliases(&|schema| schema.version < target.version));
        if let Some(others) = outdated.filter(|_| !allow.breaking) {
            objections.push(format!(
                "migrating table {table} would break alias {others}; confirm with \
                 the allow-breaking option, and then deploy each of them with version {}",
                target.version
            ));
        }
        timers.extend(self.pinned_timers(alias, table).await?);
        Ok(())
    }

    /// Describes the timers that call one of an alias's components by hash, if it uses `table`.
    async fn pinned_timers(self, alias: &Name, table: &str) -> Result<Vec<String>, Error> {
        let history = if_visible(self.client.functions().history(alias.as_str()).await)?;
        let hashes: BTreeSet<_> = history.iter().flat_map(|it| it.components().copied()).collect();
        let reason = format!("its component cannot use the new schema of {table}");
        let mut lines = vec![];
        for hash in hashes {
            let found =
                self.find_timers(ComponentRef::Hash(hash), &|_| Some(reason.clone())).await?;
            if !found.is_empty()
                && let Some(manifest) = self.manifest(hash).await?
                && schemas(&manifest)?.iter().any(|schema| schema.name == table)
            {
                lines.extend(found);
            }
        }
        Ok(lines)
    }

    /// Describes the timers of an alias that `functions` would reject or misread.
    async fn incompatible_timers(
        self,
        alias: &Name,
        functions: &[FunctionSignature],
    ) -> Result<Vec<String>, Error> {
        let find = |name: &str| functions.iter().find(|new| new.name == name);
        let mut changed = vec![];
        if let Some(before) = if_visible(self.client.functions().history(alias.as_str()).await)? {
            let canary = before.canary.as_ref().map(|it| it.target.component);
            for hash in [before.current().component].into_iter().chain(canary) {
                changed.extend(self.manifest(hash).await?.into_iter().flat_map(|it| it.functions));
            }
        }
        changed.retain(|old| !find(&old.name).is_some_and(|new| new.accepts_timers_of(old)));
        if changed.is_empty() {
            return Ok(vec![]);
        }
        let reason = |timer: &Timer| {
            let is_called = |old: &&FunctionSignature| {
                old.name == timer.call.function
                    && timer.parameters.is_none_or(|it| it == old.parameters_hash())
            };
            let old = changed.iter().find(is_called)?;
            Some(match find(&old.name) {
                None => format!("function {} is removed", old.name),
                Some(new) if new.params == old.params => {
                    format!("the routing of {} changes", old.name)
                }
                Some(new) => format!("`{old}` becomes `{new}`"),
            })
        };
        self.find_timers(ComponentRef::Name(alias.clone()), &reason).await
    }

    /// Returns true if an alias has any pending timer.
    pub(super) async fn has_timers(self, alias: &Name) -> Result<bool, Error> {
        let component = ComponentRef::Name(alias.clone());
        Ok(!self.find_timers(component, &|_| Some(String::new())).await?.is_empty())
    }

    /// Describes the first pending timers of a component for which `reason` returns one.
    async fn find_timers(
        self,
        component: ComponentRef,
        reason: &(dyn Fn(&Timer) -> Option<String> + Sync),
    ) -> Result<Vec<String>, Error> {
        let filter = TimerFilter { component: Some(component.clone()), failed: false };
        let mut timers = Box::pin(self.client.timers().scan(filter));
        let mut lines = vec![];
        while let Some(timer) = if_visible(timers.try_next().await)?.flatten() {
            match reason(&timer).filter(|_| timer.state != TimerState::Failed) {
                None => {}
                Some(_) if lines.len() == TIMERS_SHOWN => {
                    lines.push(format!("and others of {component}"));
                    break;
                }
                Some(reason) => lines.push(format!("{} of {component}: {reason}", timer.name())),
            }
        }
        Ok(lines)
    }
}

pub(super) fn schemas(manifest: &Manifest) -> Result<Vec<Schema>, Error> {
    manifest.tables.iter().map(|json| Ok(Schema::parse(json.as_bytes())?)).collect()
}

fn timer_objection(timers: &[String]) -> Option<String> {
    (!timers.is_empty()).then(|| {
        format!(
            "the change would break pending timers:\n  {}\nwait until they have run, cancel them, \
             or confirm with the allow-failing-timers option",
            timers.join("\n  ")
        )
    })
}

fn if_visible<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(it) if matches!(it.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
