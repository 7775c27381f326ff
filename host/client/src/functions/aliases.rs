//! Lists, describes, updates and removes aliases and their components.
//!
//! Each update is one change of the catalog (`catalog.rs`), so concurrent updates take effect in
//! one order on all shards.

use aspen_core::entry::{CatalogChange, Deployment, Source};
use aspen_core::function::Manifest;
use aspen_core::ids::{ComponentHash, Fuel, ShardId};
use aspen_core::limits::ALIAS_FUEL_MAX;
use aspen_core::refusal::Refusal;
use aspen_core::view::Alias;
use aspen_protocol::{ComponentInfo, request};
use aspen_tables::evolve;
use aspen_tables::schema::Schema;

use crate::arguments::to_name;
use crate::error::{Error, ErrorKind, available};
use crate::functions::calls::to_component;
use crate::handles::{Functions, SchemaEvent};

impl Functions<'_> {
    /// Points an alias to a previously uploaded component.
    ///
    /// # Errors
    /// `NotFound` if the component has not been uploaded. Otherwise as for [`Self::upload`].
    pub async fn set_alias(self, name: &str, component: ComponentHash) -> Result<(), Error> {
        self.deploy_stored(name, component, Source::Stored, None).await
    }

    /// Points an alias to a component in its history. Unlike [`Self::set_alias`], this may remove
    /// functions and change their signatures.
    ///
    /// # Errors
    /// `NotFound` if the alias has not had the component. Otherwise as for [`Self::upload`].
    pub async fn rollback(self, name: &str, component: ComponentHash) -> Result<(), Error> {
        self.deploy_stored(name, component, Source::Rollback, None).await
    }

    /// Removes an alias, along with components that no other alias or its history references.
    /// Returns false if the alias does not exist.
    ///
    /// # Errors
    /// `FailedPrecondition` if the alias has pending timers or a running job. `OutcomeUnknown` if a
    /// shard is unavailable; the cluster completes a committed change by itself.
    pub async fn remove_alias(self, name: &str) -> Result<bool, Error> {
        let change = CatalogChange::RemoveAlias { alias: to_name(name)?, allow: self.allow };
        self.client.routes().evict(name);
        match self.tables.change_catalog(change).await {
            Err(error) if error.refusal() == Some(&Refusal::ComponentUnknown) => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    /// Routes the calls for a percentage (1 to 100) of an alias's key tags to another uploaded
    /// component. `None` removes the canary, as do [`Self::set_alias`] and [`Self::upload`]. Calls
    /// with the same key tag always run the same component.
    ///
    /// # Errors
    /// `NotFound` if the alias or the component does not exist. Otherwise as for [`Self::upload`].
    pub async fn canary(self, name: &str, share: Option<(ComponentHash, u8)>) -> Result<(), Error> {
        if let Some((component, percent)) = share {
            return self.deploy_stored(name, component, Source::Stored, Some(percent)).await;
        }
        let change = CatalogChange::EndCanary { alias: to_name(name)?, allow: self.allow };
        self.tables.change_catalog(change).await
    }

    /// Points `name` to a component from the history of the alias `source`. Behaves like
    /// [`Self::set_alias`], or like [`Self::canary`] if `percent` is set, with one difference: when
    /// an administrator calls it, the component keeps the default key scope that it had under
    /// `source`.
    ///
    /// # Errors
    /// `NotFound` if `source` does not have the component.
    pub async fn promote(
        self,
        name: &str,
        source: &str,
        component: ComponentHash,
        percent: Option<u8>,
    ) -> Result<(), Error> {
        self.deploy_stored(name, component, Source::Alias(to_name(source)?), percent).await
    }

    /// Sets the fuel limit of the calls, queries, timers and migrations of an alias. `None`
    /// restores the default. Later deployments keep the limit. Requires the `admin` permission.
    ///
    /// # Errors
    /// `NotFound` if the alias does not exist, and `InvalidArgument` if the limit is 0 or above
    /// [`ALIAS_FUEL_MAX`].
    pub async fn set_fuel_limit(self, name: &str, limit: Option<u64>) -> Result<(), Error> {
        if let Some(limit) = limit.filter(|it| !(1..=ALIAS_FUEL_MAX).contains(it)) {
            return Err(Error::invalid(format!(
                "fuel limit is {limit}; the range is 1 to {ALIAS_FUEL_MAX}"
            )));
        }
        let change =
            CatalogChange::LimitFuel { alias: to_name(name)?, limit: limit.map(Fuel::new) };
        self.tables.change_catalog(change).await
    }

    /// Deploys a component that the cluster has.
    async fn deploy_stored(
        self,
        name: &str,
        component: ComponentHash,
        source: Source,
        canary: Option<u8>,
    ) -> Result<(), Error> {
        let alias = to_name(name)?;
        if self.tables.observer.is_some()
            && let Ok(schemas) = self.tables.declared_by(component).await
        {
            self.announce(&schemas).await;
        }
        let allow = self.allow;
        self.deploy(Deployment { alias, component, source, canary, allow, is_dry_run: false }).await
    }

    /// Submits a deployment, and waits until it is in effect.
    pub(super) async fn deploy(self, deployment: Deployment) -> Result<(), Error> {
        let alias = deployment.alias.clone();
        let deployed = self.tables.change_catalog(CatalogChange::Deploy(deployment)).await;
        self.client.routes().evict(alias.as_str());
        deployed
    }

    /// Reports to the observer what registering these tables would change. The cluster makes its
    /// own plan, and reports any error.
    pub(super) async fn announce(self, schemas: &[Schema]) {
        for schema in schemas {
            let table = &schema.name;
            let Ok(registered) = self.tables.registered(Some(table)).await else { continue };
            let Ok(plan) = evolve::plan(registered.first(), schema) else { continue };
            for change in &plan.changes {
                self.tables.notify(SchemaEvent::Planned { table, change });
            }
        }
    }

    /// Returns every component that an alias or a job refers to. Requires the `backup` permission.
    pub async fn components(self) -> Result<Vec<ComponentHash>, Error> {
        self.client.send(ShardId::new(0), request::StoredComponents).await
    }

    /// Returns an alias's current and previous components.
    ///
    /// # Errors
    /// `NotFound` if the alias or component does not exist.
    pub async fn history(self, name: &str) -> Result<Alias, Error> {
        let request = request::History { name: to_name(name)? };
        let alias = self.client.send(ShardId::new(0), request).await?;
        if alias.history.is_empty() { Err(Error::protocol()) } else { Ok(alias) }
    }

    /// Returns all aliases and their components.
    pub async fn list(self) -> Result<Vec<ComponentInfo>, Error> {
        self.client.send(ShardId::new(0), request::Components).await
    }

    /// Returns a component as it was uploaded.
    ///
    /// # Errors
    /// `NotFound` if the alias or component does not exist.
    pub async fn download(self, component: ComponentHash) -> Result<Vec<u8>, Error> {
        let mut whole = vec![];
        loop {
            let request = request::Component { component, offset: whole.len() as u64 };
            let part = self.client.send(ShardId::new(0), request).await?;
            whole.extend_from_slice(&part.bytes);
            if whole.len() as u64 >= part.total {
                let is_intact = ComponentHash::of(&whole) == component;
                let reason = format!("component {component} does not match its hash");
                return is_intact.then_some(whole).ok_or(Error::new(ErrorKind::Internal, reason));
            }
            if part.bytes.is_empty() {
                return Err(Error::protocol());
            }
        }
    }

    /// Returns the functions of a component, with their types, and refreshes their cached routing.
    ///
    /// # Errors
    /// `NotFound` if the alias or component does not exist.
    pub async fn describe(self, component: &str) -> Result<Manifest, Error> {
        let request = request::Describe { component: to_component(component)? };
        let manifest = self.client.send(ShardId::new(0), request).await?;
        self.client.routes().replace(component, &manifest);
        Ok(manifest)
    }

    /// Like [`Self::describe`], but `NotFound` lists the aliases if the client may see them.
    pub async fn describe_or_list(self, component: &str) -> Result<Manifest, Error> {
        match self.describe(component).await {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let Ok(known) = self.list().await else { return Err(error) };
                Err(error.with_suffix(&available(known.iter().map(|it| it.name.as_str()))))
            }
            result => result,
        }
    }
}
