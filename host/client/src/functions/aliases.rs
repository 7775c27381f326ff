//! Lists, describes, updates and removes aliases and their components.
//!
//! Changes are applied shard by shard. After a partial failure, repeat the request to update the
//! remaining shards. Concurrent changes of one alias can reach the shards in different orders. Each
//! starts on shard 0, and is repeated until shard 0 still has it at the end. The last write to any
//! shard therefore equals the last write to shard 0.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aspen_core::entry::{Command, Outcome};
use aspen_core::function::Manifest;
use aspen_core::ids::{ComponentHash, Fuel, Name, ShardId};
use aspen_core::limits::ALIAS_FUEL_MAX;
use aspen_core::view::Alias;
use aspen_protocol::{ComponentInfo, request};
use futures::FutureExt;
use tokio::time::{Instant, sleep};

use crate::arguments::to_name;
use crate::error::{Error, ErrorKind, available};
use crate::functions::calls::to_component;
use crate::handles::Functions;
use crate::tables::dependents::Deployment;
use crate::tables::deploy::{Prepared, assign};

/// Maximum number of times that a change is made while other changes overwrite it.
const CHANGE_ATTEMPTS_MAX: u32 = 8;

/// The longest pause before a change is repeated.
const CHANGE_PAUSE_MAX: Duration = Duration::from_secs(10);

impl Functions<'_> {
    /// Points an alias to a previously uploaded component on every shard.
    ///
    /// # Errors
    /// `NotFound` if the component has not been uploaded. `OutcomeUnknown` if some shards may have
    /// been updated; repeat the request to update the remaining shards.
    pub async fn set_alias(self, name: &str, component: ComponentHash) -> Result<(), Error> {
        self.deploy(&to_name(name)?, component, None, None).boxed().await
    }

    /// Removes an alias from every shard, along with components that no other alias or its history
    /// references. Returns false if the alias does not exist.
    ///
    /// # Errors
    /// `FailedPrecondition` if the alias has pending timers or a running job.
    /// `OutcomeUnknown` if some shards may have been updated; repeat the request to update the
    /// remaining shards.
    pub async fn remove_alias(self, name: &str) -> Result<bool, Error> {
        let name = &to_name(name)?;
        let has_existed = &AtomicBool::new(false);
        let remove = || async move {
            if let Some(tables) = self.tables {
                tables.wait_for_alias(name).boxed().await?;
                if !self.allow.failing_timers {
                    tables.check_removal(name).boxed().await?;
                }
            }
            has_existed.fetch_or(self.remove_from_shards(name.clone()).await?, Ordering::Relaxed);
            self.confirm(name, |alias| alias.is_none()).await
        };
        until_confirmed(name, remove).await.map(|()| has_existed.load(Ordering::Relaxed))
    }

    /// Removes an alias without checks. Returns false if no shard had it.
    pub(crate) async fn remove_from_shards(self, name: Name) -> Result<bool, Error> {
        let remove = &Command::RemoveName { name };
        // A reshard may repeat the removal.
        let has_existed = &AtomicBool::new(false);
        let removed = self.client.update_all_shards(|client, shard| async move {
            match client.must_propose(shard, remove).await? {
                Outcome::NameRemoved { existed, .. } => {
                    Ok(has_existed.fetch_or(existed, Ordering::Relaxed))
                }
                _ => Err(Error::bad_outcome()),
            }
        });
        removed.await.map(|_| has_existed.load(Ordering::Relaxed))
    }

    /// Routes the calls for a percentage (1 to 100) of an alias's key tags to another uploaded
    /// component, on every shard. `None` removes the canary, as do [`Self::set_alias`] and
    /// [`Self::upload`]. Calls with the same key tag always run the same component.
    ///
    /// # Errors
    /// `NotFound` if the component has not been uploaded. `OutcomeUnknown` if some shards may have
    /// been updated; repeat the request to update the remaining shards.
    pub async fn canary(self, name: &str, share: Option<(ComponentHash, u8)>) -> Result<(), Error> {
        let name = &to_name(name)?;
        if let Some((component, percent)) = share {
            return self.deploy(name, component, Some(percent), None).boxed().await;
        }
        let end = || async move {
            if let Some(tables) = self.tables.filter(|_| !self.allow.failing_timers) {
                tables.check_end_of_canary(name).boxed().await?;
            }
            let end = Command::Canary { name: name.clone(), canary: None, source: None };
            self.update_alias(&end).await?;
            self.confirm(name, |alias| alias.is_some_and(|it| it.canary.is_none())).await
        };
        until_confirmed(name, end).await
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
        self.deploy(&to_name(name)?, component, percent, Some(to_name(source)?)).boxed().await
    }

    /// Sets the fuel limit of the calls, queries, timers and migrations of an alias. `None`
    /// restores the default. Later deployments keep the limit. Requires the `admin` permission.
    ///
    /// # Errors
    /// `NotFound` if the alias does not exist, and `InvalidArgument` if the limit is 0 or above
    /// [`ALIAS_FUEL_MAX`]. `OutcomeUnknown` if some shards may have been updated; repeat the
    /// request.
    pub async fn set_fuel_limit(self, name: &str, limit: Option<u64>) -> Result<(), Error> {
        if let Some(limit) = limit.filter(|it| !(1..=ALIAS_FUEL_MAX).contains(it)) {
            return Err(Error::invalid(format!(
                "fuel limit is {limit}; the range is 1 to {ALIAS_FUEL_MAX}"
            )));
        }
        let name = &to_name(name)?;
        let limit = limit.map(Fuel::new);
        let set = || async move {
            self.update_alias(&Command::LimitFuel { name: name.clone(), limit }).await?;
            self.confirm(name, |alias| alias.is_some_and(|it| it.fuel_limit == limit)).await
        };
        until_confirmed(name, set).await
    }

    /// Returns true if an alias that has just been updated on every shard is still as expected.
    async fn confirm(
        self,
        name: &Name,
        is_expected: impl FnOnce(Option<Alias>) -> bool,
    ) -> Result<bool, Error> {
        if name.is_staging() || self.client.router().all().count() == 1 {
            return Ok(true);
        }
        let alias = match self.history(name.as_str()).boxed().await {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            result => Some(result.map_err(|error| error.partial_if(true))?),
        };
        Ok(is_expected(alias))
    }

    /// Proposes an alias change on every shard.
    pub(crate) async fn update_alias(self, command: &Command) -> Result<(), Error> {
        let updated = self.client.update_all_shards(|client, shard| async move {
            match client.must_propose(shard, command).await? {
                Outcome::AliasSet => Ok(()),
                _ => Err(Error::bad_outcome()),
            }
        });
        updated.await.map(drop)
    }

    /// Deploys a stored component.
    async fn deploy(
        self,
        alias: &Name,
        component: ComponentHash,
        canary: Option<u8>,
        source: Option<Name>,
    ) -> Result<(), Error> {
        let source = &source;
        let store = |name: Name| async move {
            let canary = canary.filter(|_| name == *alias);
            self.update_alias(&assign(&name, component, canary, source.clone())).await
        };
        self.deploy_with(
            Deployment { alias, canary, allow: self.allow },
            component,
            None,
            source.clone(),
            store,
        )
        .await
    }

    /// Deploys a component. `store` assigns it to the alias or to the staging alias.
    pub(super) async fn deploy_with<F: Future<Output = Result<(), Error>>>(
        self,
        deployment: Deployment<'_>,
        component: ComponentHash,
        uploaded: Option<&[u8]>,
        source: Option<Name>,
        store: impl Fn(Name) -> F,
    ) -> Result<(), Error> {
        let deploy = || self.deploy_once(deployment, component, uploaded, source.clone(), &store);
        until_confirmed(deployment.alias, deploy).await
    }

    /// Returns false if another change of the alias has overwritten this one.
    async fn deploy_once<F: Future<Output = Result<(), Error>>>(
        self,
        deployment: Deployment<'_>,
        component: ComponentHash,
        uploaded: Option<&[u8]>,
        source: Option<Name>,
        store: impl FnOnce(Name) -> F,
    ) -> Result<bool, Error> {
        let alias = deployment.alias;
        let Some(tables) = self.tables else { return store(alias.clone()).await.map(|()| true) };
        let mut prepared = tables.prepare(deployment, component, uploaded).boxed().await?;
        match prepared {
            Prepared::Running(_) => {}
            Prepared::Direct { .. } => store(alias.clone()).await?,
            Prepared::Staged => {
                store(alias.staging(component.as_bytes())).await?;
                prepared = tables.deploy_staged(deployment, component, source).boxed().await?;
            }
        }
        if let Prepared::Running(job) = prepared {
            tables.wait(job).boxed().await?;
        }
        self.client.routes().evict(alias.as_str());
        let Prepared::Direct { last_job } = prepared else { return Ok(true) };
        let checked = tables.check_no_overlap(deployment, component, last_job).boxed().await;
        checked.map_err(|error| error.partial_if(true))?;
        let is_deployed = |alias: Alias| match (deployment.canary, &alias.canary) {
            (None, None) => alias.current().component == component,
            (Some(percent), Some(it)) => (it.target.component, it.percent) == (component, percent),
            _ => false,
        };
        self.confirm(alias, |alias| alias.is_some_and(is_deployed)).await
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

/// Repeats a change of an alias until it returns true.
async fn until_confirmed<F: Future<Output = Result<bool, Error>>>(
    name: &Name,
    change: impl Fn() -> F,
) -> Result<(), Error> {
    for attempt in 0..CHANGE_ATTEMPTS_MAX {
        let started = Instant::now();
        if change().await.map_err(|error| error.partial_if(attempt > 0))? {
            return Ok(());
        }
        // The other change needs about as long to confirm itself.
        let factor = rand::random_range(1.0..f64::from(2 << attempt));
        sleep(started.elapsed().mul_f64(factor).min(CHANGE_PAUSE_MAX)).await;
    }
    let reason = format!(
        "other requests keep changing alias {name}, so its shards may differ; repeat the change \
         that should remain"
    );
    Err(Error::new(ErrorKind::OutcomeUnknown, reason))
}
