//! Lists, describes, updates and removes aliases and their components.
//!
//! Changes are applied shard by shard. After a partial failure, repeat the request to update the
//! remaining shards.

use aspen_core::entry::{Command, Outcome};
use aspen_core::function::Manifest;
use aspen_core::ids::{ComponentHash, ComponentRef, ShardId};
use aspen_core::view::Alias;
use aspen_protocol::{ComponentInfo, request};
use aspen_tables::schema::Schema;
use futures::FutureExt;

use crate::arguments::to_name;
use crate::error::{Error, ErrorKind};
use crate::functions::calls::to_component;
use crate::handles::Functions;

impl Functions<'_> {
    /// Points an alias to a previously uploaded component on every shard.
    ///
    /// # Errors
    /// `NotFound` if the component has not been uploaded. `OutcomeUnknown` if some shards may have
    /// been updated; repeat the request to update the remaining shards.
    pub async fn set_alias(self, name: &str, component: ComponentHash) -> Result<(), Error> {
        self.update_alias(&Command::Point { name: to_name(name)?, component, source: None }).await
    }

    /// Removes an alias from every shard, along with components that no other alias or its history
    /// references. Returns false if the alias does not exist.
    ///
    /// # Errors
    /// `OutcomeUnknown` if some shards may have been updated; repeat the request to update the
    /// remaining shards.
    pub async fn remove_alias(self, name: &str) -> Result<bool, Error> {
        let remove = &Command::RemoveName { name: to_name(name)? };
        let existed = self.client.update_all_shards(|shard| async move {
            match self.client.must_propose(shard, remove).await? {
                Outcome::NameRemoved { existed, .. } => Ok(existed),
                _ => Err(Error::bad_outcome()),
            }
        });
        Ok(existed.await?.contains(&true))
    }

    /// Routes the calls for a percentage (1 to 100) of an alias's key tags to another uploaded
    /// component, on every shard. `None` removes the canary, as do [`Self::set_alias`] and
    /// [`Self::upload`]. Calls with the same key tag always run the same component.
    ///
    /// # Errors
    /// `NotFound` if the component has not been uploaded. `OutcomeUnknown` if some shards may have
    /// been updated; repeat the request to update the remaining shards.
    pub async fn canary(self, name: &str, share: Option<(ComponentHash, u8)>) -> Result<(), Error> {
        self.update_alias(&Command::Canary { name: to_name(name)?, canary: share, source: None })
            .await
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
        let name = to_name(name)?;
        let source = Some(to_name(source)?);
        let command = match percent {
            Some(percent) => Command::Canary { name, canary: Some((component, percent)), source },
            None => Command::Point { name, component, source },
        };
        self.update_alias(&command).await
    }

    /// Proposes an alias change on every shard.
    async fn update_alias(self, command: &Command) -> Result<(), Error> {
        let updated = self.client.update_all_shards(|shard| async move {
            match self.client.must_propose(shard, command).await? {
                Outcome::AliasSet => Ok(()),
                _ => Err(Error::bad_outcome()),
            }
        });
        let (name, component, is_canary) = match command {
            Command::Point { name, component, .. } => (name, component, false),
            Command::Canary { name, canary: Some((component, _)), .. } => (name, component, true),
            _ => return updated.await.map(drop),
        };
        let schemas = self.schemas(*component).await?;
        self.deploy(name.as_str(), schemas, is_canary, updated).await.map(drop)
    }

    /// Returns a component's tables, or none if it is unknown or inaccessible. Deploying it then
    /// fails with a more precise error.
    pub(crate) async fn schemas(self, component: ComponentHash) -> Result<Vec<Schema>, Error> {
        let describe = request::Describe { component: ComponentRef::Hash(component) };
        match self.client.send(ShardId::new(0), describe).await {
            Err(it) if matches!(it.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
                Ok(vec![])
            }
            manifest => {
                manifest?.tables.iter().map(|it| Ok(Schema::parse(it.as_bytes())?)).collect()
            }
        }
    }

    /// Runs `activate` between the schema changes that must precede it and those that follow it.
    pub(super) async fn deploy<T>(
        self,
        alias: &str,
        schemas: Vec<Schema>,
        is_canary: bool,
        activate: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let Some(tables) = self.tables else { return activate.await };
        let migrating = tables.prepare(alias, schemas, is_canary).boxed().await?;
        let activated = activate.await?;
        self.client.routes().evict(alias);
        let migrated = tables.register(alias, &migrating).boxed().await;
        migrated.map_err(|error| error.context("the component is active").partial_if(true))?;
        Ok(activated)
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
                return Ok(whole);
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
}
