//! [`Dependents`]: checks a change of an alias against the callers, data, aliases and timers that
//! depend on it.
//!
//! The leader of shard 0 checks when the change is submitted. A job checks again when it starts and
//! before it switches. A timer that is set after the last check cannot be misread either, because
//! it records its function's parameters. Guarantees that an objection names only the aliases and
//! timers that the submitter may see.

use std::collections::BTreeSet;

use aspen_core::access::Grant;
use aspen_core::function::{FunctionSignature, Manifest};
use aspen_core::ids::{ComponentRef, Name};
use aspen_core::limits::JOB_MESSAGE_BYTES_MAX;
use aspen_core::state::{Allow, Job, Timer, TimerFilter, TimerState};
use aspen_core::view::Alias;
use aspen_tables::evolve::{Change, Plan};
use aspen_tables::schema::{Index, IndexKind, Schema};
use futures::TryStreamExt;

use crate::catalog::context::{CatalogContext, CheckError};
use crate::catalog::plan::schemas_of;
use crate::replica::Replica;

/// Number of timers that an objection names per cause.
const TIMERS_SHOWN: usize = 10;

/// Number of changed signatures that an objection names.
const SIGNATURES_SHOWN: usize = 20;

/// The check of one change of an alias, which collects all objections.
pub struct Dependents<'a> {
    context: &'a CatalogContext,
    replica: &'a Replica,
    /// The permissions of the submitter.
    grant: &'a Grant,
    name: &'a Name,
    /// The alias before the change, if it exists.
    alias: Option<Alias>,
    allow: Allow,
    objections: Vec<String>,
    /// The pending timers that would fail, each with the reason.
    timers: Vec<String>,
}

impl<'a> Dependents<'a> {
    pub async fn of(
        context: &'a CatalogContext,
        replica: &'a Replica,
        grant: &'a Grant,
        name: &'a Name,
        allow: Allow,
    ) -> Result<Self, CheckError> {
        let wanted = name.clone();
        let alias = replica.reader.fetch(move |view, _| view.components().alias(&wanted)).await?;
        let alias = alias.as_deref().cloned();
        Ok(Self { context, replica, grant, name, alias, allow, objections: vec![], timers: vec![] })
    }

    /// Fails, with every objection, if the change has effects that the submitter has not allowed.
    pub fn finish(mut self) -> Result<(), CheckError> {
        if !self.timers.is_empty() {
            self.objections.push(format!(
                "the change would break pending timers:\n  {}\nwait until they have run, cancel \
                 them, or confirm with the allow-failing-timers option",
                self.timers.join("\n  ")
            ));
        }
        if self.objections.is_empty() {
            return Ok(());
        }
        // The reason is stored in the client's session.
        let mut reason = self.objections.join("\n");
        reason.truncate(reason.floor_char_boundary(JOB_MESSAGE_BYTES_MAX));
        Err(CheckError::objection(reason))
    }

    /// Objects if a component lacks a function of the current one, or changes its signature.
    pub async fn check_callers(&mut self, new: &Manifest) -> Result<(), CheckError> {
        let is_allowed = self.allow.signatures || self.allow.breaking;
        let Some(alias) = self.alias.as_ref().filter(|_| !is_allowed) else { return Ok(()) };
        let current = self.context.manifest(self.replica, alias.current().component).await?;
        let mut changes = new.breaking_changes(&current);
        if changes.len() > SIGNATURES_SHOWN {
            let more = changes.split_off(SIGNATURES_SHOWN).len();
            changes.push(format!("and {more} more changes"));
        }
        if !changes.is_empty() {
            self.objections.push(format!(
                "the new component would break callers of {}:\n  {}\nuse a different alias, or \
                 confirm with the allow-breaking option",
                self.name,
                changes.join("\n  ")
            ));
        }
        Ok(())
    }

    /// Objects if a plan migrates a table in a way that loses data or breaks other aliases.
    pub async fn check_table(&mut self, plan: &Plan, canary: Option<u8>) -> Result<(), CheckError> {
        let Plan { changes, target } = plan;
        let migrates = changes.iter().any(|change| matches!(change, Change::Migrate(_)));
        let Some(target) = target.as_ref().filter(|_| migrates) else { return Ok(()) };
        let table = &target.name;
        if canary.is_some() {
            return Err(CheckError::objection(format!(
                "a canary cannot migrate table {table}: the current component could not read the \
                 migrated rows"
            )));
        }

        let users = self.other_users(table).await?;
        if !self.allow.data_loss {
            self.check_data_loss(table, changes, &users);
        }
        if !self.allow.breaking
            && let Some(others) = self.list(&users, |schema| schema.version < target.version)
        {
            self.objections.push(format!(
                "migrating table {table} would break alias {others}; confirm with the \
                 allow-breaking option, and then deploy each of them with version {}",
                target.version
            ));
        }
        self.check_pinned_timers(table).await
    }

    fn check_data_loss(&mut self, table: &str, changes: &[Change], users: &[(Name, Schema)]) {
        for field in changes.iter().filter_map(Change::discarded) {
            let used = self.list(users, |schema| field.position_in(&schema.fields).is_some());
            self.objections.push(format!(
                "the migration would discard values of {table}.{}{}; if the new rows replace it \
                 or do not need it, confirm with the allow-data-loss option; otherwise declare the \
                 field and all of its parts in both row types",
                field.name,
                used.map(|used| format!(", which is also used by {used}")).unwrap_or_default()
            ));
        }
        for change in changes {
            if let Change::DropIndex(index @ Index { kind: IndexKind::Unique, name, .. }) = change
                && let Some(used) = self
                    .list(users, |schema| schema.indexes.iter().any(|other| other.name == *name))
            {
                self.objections.push(format!(
                    "the migration would stop enforcing {index} of {table}, which is declared by \
                     {used}; declare it too, or confirm with the allow-data-loss option"
                ));
            }
        }
    }

    /// Returns the declarations of a table by the active and pending components of other aliases.
    async fn other_users(&self, table: &str) -> Result<Vec<(Name, Schema)>, CheckError> {
        let components = self.replica.reader.fetch(|view, _| {
            let mut components = vec![];
            for (name, alias) in view.components().aliases()? {
                components.extend(alias.active().map(|component| (name.clone(), component)));
            }
            for job in Job::all(view)? {
                let pending = job.pending.as_ref().map(|target| target.component);
                components.extend(job.spec.alias().cloned().zip(pending));
            }
            Ok(components)
        });

        let mut users = vec![];
        for (name, component) in components.await? {
            if name != *self.name {
                let schemas = schemas_of(&self.context.manifest(self.replica, component).await?)?;
                let declared = schemas.into_iter().find(|schema| schema.name == table);
                users.extend(declared.map(|schema| (name, schema)));
            }
        }
        Ok(users)
    }

    /// Lists the aliases whose declarations meet a condition, if there are any.
    fn list(
        &self,
        users: &[(Name, Schema)],
        is_listed: impl Fn(&Schema) -> bool,
    ) -> Option<String> {
        let mut names = BTreeSet::new();
        for (name, _) in users.iter().filter(|(_, schema)| is_listed(schema)) {
            let is_visible = self.grant.describe(&ComponentRef::Name(name.clone())).is_ok();
            names.insert(if is_visible { name.as_str() } else { "(of another principal)" });
        }
        (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
    }

    /// Objects to the timers that call one of the alias's components by hash, if it uses `table`.
    async fn check_pinned_timers(&mut self, table: &str) -> Result<(), CheckError> {
        let Some(alias) = self.alias.as_ref().filter(|_| !self.allow.failing_timers) else {
            return Ok(());
        };
        let reason = format!("its component cannot use the new schema of {table}");
        for component in BTreeSet::from_iter(alias.components().copied()) {
            let pinned = ComponentRef::Hash(component);
            let found = self.find_timers(pinned, |_| Some(reason.clone())).await?;
            if found.is_empty() {
                continue;
            }
            let schemas = schemas_of(&self.context.manifest(self.replica, component).await?)?;
            if schemas.iter().all(|schema| schema.name != table) {
                continue;
            }
            // Only an administrator may list the timers that call by hash.
            if self.grant.is_admin() {
                self.timers.extend(found);
            } else {
                self.timers.push(format!("a timer that an administrator has set: {reason}"));
            }
        }
        Ok(())
    }

    /// Objects to the alias's timers that `functions` would reject or misread.
    pub async fn check_timers(
        &mut self,
        functions: &[FunctionSignature],
    ) -> Result<(), CheckError> {
        let Some(alias) = self.alias.as_ref().filter(|_| !self.allow.failing_timers) else {
            return Ok(());
        };
        let mut changed = vec![];
        for component in Vec::from_iter(alias.active()) {
            changed.extend(self.context.manifest(self.replica, component).await?.functions);
        }
        changed.retain(|old| {
            !functions.iter().any(|new| new.name == old.name && new.accepts_timers_of(old))
        });
        if !changed.is_empty() {
            let component = ComponentRef::Name(self.name.clone());
            let found = self.find_timers(component, |timer| breakage(timer, &changed, functions));
            self.timers.extend(found.await?);
        }
        Ok(())
    }

    /// Objects to the timers that a canary has set, if the current component would break them.
    pub async fn check_end_of_canary(&mut self) -> Result<(), CheckError> {
        let Some(alias) = &self.alias else { return Ok(()) };
        let current = self.context.manifest(self.replica, alias.current().component).await?;
        self.check_timers(&current.functions).await
    }

    /// Objects to all pending timers of an alias that is removed.
    pub async fn check_removal(&mut self) -> Result<(), CheckError> {
        if self.alias.is_some() && !self.allow.failing_timers {
            let component = ComponentRef::Name(self.name.clone());
            let found =
                self.find_timers(component, |_| Some("the alias is removed".into())).await?;
            self.timers.extend(found);
        }
        Ok(())
    }

    /// Describes the first pending timers of a component for which `reason` returns one.
    async fn find_timers(
        &self,
        component: ComponentRef,
        reason: impl Fn(&Timer) -> Option<String>,
    ) -> Result<Vec<String>, CheckError> {
        let client = (self.context.connect)().await?;
        let filter = TimerFilter { component: Some(component.clone()), failed: false };
        let mut timers = Box::pin(client.timers().scan(filter));
        let mut lines = vec![];
        while let Some(timer) = timers.try_next().await? {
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

/// Returns why a timer would fail, if it calls one of the `changed` functions. `functions` replace
/// them.
fn breakage(
    timer: &Timer,
    changed: &[FunctionSignature],
    functions: &[FunctionSignature],
) -> Option<String> {
    let old = changed.iter().find(|old| {
        old.name == timer.call.function
            && timer.parameters.is_none_or(|hash| hash == old.parameters_hash())
    })?;
    Some(match functions.iter().find(|new| new.name == old.name) {
        None => format!("function {} is removed", old.name),
        Some(new) if new.params == old.params => format!("the routing of {} changes", old.name),
        Some(new) => format!("`{old}` becomes `{new}`"),
    })
}
