//! [`View`]: the records, components and aliases of a shard at one revision, to read.
//!
//! Some implementations hold or find the data: the SQLite file and the memtables over it (`aspen-store`), maps in
//! memory ([`crate::state::Model`]), and the reads of one function ([`crate::across::ReadAhead`]). The others wrap
//! a view to note or check its reads: for queries ([`crate::apply::ReadTrace`]), for locks (`apply/guard.rs`), and
//! for the scope of a call (`apply/scope.rs`).
//!
//! An error from a view is a failure of this machine. The replica then stops: a replica that goes on would
//! give another answer than its peers gave.

mod record;
mod alias;
mod error;
mod components;

use crate::key::{Key, KeyRange};

pub use alias::{Alias, AliasTarget, Canary};
pub use components::Components;
pub use error::HostError;
pub use record::Record;

/// The records of a shard at one revision, with its components.
pub trait View {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError>;

    /// Announces that `keys` are read next, so that a view of remote shards fetches them together.
    fn prefetch(&self, _keys: &[Key]) -> Result<(), HostError> {
        Ok(())
    }

    /// Calls `visit` with the records of `range`, in order of keys (or in reverse), until `visit`
    /// returns false or the range ends. Collects nothing, so the caller bounds the cost.
    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError>;

    /// Returns the components of the same revision.
    fn components(&self) -> &dyn Components;
}
