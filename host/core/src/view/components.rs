//! [`Components`]: read access to a shard's components and aliases at one revision.
//!
//! Views that are data sources implement this trait. Wrappers delegate to the inner view.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::alias::Alias;
use super::error::HostError;
use crate::ids::{ComponentHash, Name};

/// The components and aliases of a shard at one revision.
pub trait Components {
    /// Returns the bytes of a component.
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError>;

    /// Returns the size of a component in bytes. A state file does not read the component for this.
    fn component_size(&self, hash: &ComponentHash) -> Result<Option<usize>, HostError> {
        Ok(self.component(hash)?.map(|bytes| bytes.len()))
    }

    /// Returns those bytes of a component that are in `range`. A state file does not verify them
    /// against the hash, so the caller must do that for the whole component.
    fn component_part(
        &self,
        hash: &ComponentHash,
        range: Range<usize>,
    ) -> Result<Option<Bytes>, HostError> {
        Ok(self.component(hash)?.map(|bytes| clamped_slice(&bytes, range)))
    }

    /// True if a component is stored.
    fn has_component(&self, hash: &ComponentHash) -> Result<bool, HostError> {
        Ok(self.component_size(hash)?.is_some())
    }

    fn alias(&self, name: &Name) -> Result<Option<Arc<Alias>>, HostError>;

    /// Returns all aliases, ordered by name.
    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError>;
}

/// Returns those of the bytes that are in `range`.
pub fn clamped_slice(bytes: &Bytes, range: Range<usize>) -> Bytes {
    let end = range.end.min(bytes.len());
    bytes.slice(range.start.min(end)..end)
}
