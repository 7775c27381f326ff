//! [`Components`]: read access to a shard's components and aliases at one revision.
//!
//! Views that are data sources implement this trait. Wrappers delegate to the inner view.

use std::sync::Arc;

use bytes::Bytes;

use super::alias::Alias;
use super::error::HostError;
use crate::ids::{ComponentHash, Name};

/// The components and aliases of a shard at one revision.
pub trait Components {
    /// Returns the bytes of a component.
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError>;

    /// True if a component is stored. Implementations do not need to read the component's bytes.
    fn has_component(&self, hash: &ComponentHash) -> Result<bool, HostError> {
        Ok(self.component(hash)?.is_some())
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError>;

    /// Returns all aliases, ordered by name.
    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError>;
}
