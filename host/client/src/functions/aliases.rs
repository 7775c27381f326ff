//! Components and the aliases that point to them: listing, describing, pointing, removing.
//!
//! Changes are applied shard by shard. After a partial failure, repeat the request to finish.

use aspen_core::function::Manifest;
use aspen_core::ids::{ComponentHash, ShardId};
use aspen_core::protocol::{Command, ComponentInfo, Outcome, Request, Response};
use aspen_core::view::Alias;
use snafu::ensure;

use crate::arguments::to_name;
use crate::client::Client;
use crate::error::*;
use crate::functions::calls::to_component;

impl Client {
    /// Points an alias to a previously uploaded component on every shard.
    pub async fn point(&self, name: &str, component: ComponentHash) -> Result<(), WriteError> {
        self.point_by(&Command::Point { name: to_name(name)?, component, source: None }).await
    }

    /// Removes an alias from every shard, along with components that no other alias or its history
    /// references. Returns false if the alias does not exist.
    pub async fn remove_name(&self, name: &str) -> Result<bool, WriteError> {
        let remove = &Command::RemoveName { name: to_name(name)? };
        let existed = self.on_each_shard(|shard| async move {
            match self.must_propose(shard, remove).await? {
                Outcome::NameRemoved { existed, .. } => Ok(existed),
                _ => Err(WriteError::from(RequestError::Protocol)),
            }
        });
        Ok(existed.await?.contains(&true))
    }

    /// Routes a percentage (1 to 100) of an alias's key tags to another uploaded component, on
    /// every shard. `None` removes the canary, as do [`Self::point`] and [`Self::upload`]. Calls
    /// with the same key tag always run the same component.
    pub async fn canary(
        &self,
        name: &str,
        share: Option<(ComponentHash, u8)>,
    ) -> Result<(), WriteError> {
        self.point_by(&Command::Canary { name: to_name(name)?, canary: share, source: None }).await
    }

    /// Assigns `name` a component from the history of the alias `source`, like [`Self::point`], or
    /// like [`Self::canary`] if `percent` is set. Unlike those, it keeps the component's default
    /// key scope from `source` when an administrator calls it.
    ///
    /// # Errors
    /// `ComponentUnknown` if `source` does not have the component.
    pub async fn promote(
        &self,
        name: &str,
        source: &str,
        component: ComponentHash,
        percent: Option<u8>,
    ) -> Result<(), WriteError> {
        let (name, source) = (to_name(name)?, Some(to_name(source)?));
        let command = match percent {
            Some(percent) => Command::Canary { name, canary: Some((component, percent)), source },
            None => Command::Point { name, component, source },
        };
        self.point_by(&command).await
    }

    /// Proposes an alias change on every shard.
    async fn point_by(&self, command: &Command) -> Result<(), WriteError> {
        let pointed = self.on_each_shard(|shard| async move {
            match self.must_propose(shard, command).await? {
                Outcome::Pointed => Ok(()),
                _ => Err(WriteError::from(RequestError::Protocol)),
            }
        });
        pointed.await.map(|_| ())
    }

    /// Returns an alias's current and previous components.
    pub async fn history(&self, name: &str) -> Result<Alias, RequestError> {
        let request = Request::History { name: to_name(name)? };
        match self.ask(ShardId::new(0), &request).await? {
            Response::History(alias) if !alias.history.is_empty() => Ok(alias),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Returns all aliases and their components.
    pub async fn components(&self) -> Result<Vec<ComponentInfo>, RequestError> {
        match self.ask(ShardId::new(0), &Request::Components).await? {
            Response::Components(components) => Ok(components),
            _ => ProtocolSnafu.fail(),
        }
    }

    /// Returns a component as it was uploaded.
    pub async fn component(&self, component: ComponentHash) -> Result<Vec<u8>, RequestError> {
        let mut whole = vec![];
        loop {
            let request = Request::Component { component, offset: whole.len() as u64 };
            let Response::ComponentPart(part) = self.ask(ShardId::new(0), &request).await? else {
                return ProtocolSnafu.fail();
            };
            whole.extend_from_slice(&part.bytes);
            if whole.len() as u64 >= part.total {
                return Ok(whole);
            }
            ensure!(!part.bytes.is_empty(), ProtocolSnafu);
        }
    }

    /// Returns the functions of a component, with their types.
    pub async fn describe(&self, component: &str) -> Result<Manifest, RequestError> {
        let request = Request::Describe { component: to_component(component)? };
        match self.ask(ShardId::new(0), &request).await? {
            Response::Manifest(manifest) => Ok(manifest),
            _ => ProtocolSnafu.fail(),
        }
    }
}
