//! [`DeclaredTable`]: a table that a component declares, with a cache of its descriptor.
//!
//! Guarantees that the cache cannot affect a call, because it is keyed by the stored bytes.

use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::key::Value;
use aspen_core::sync::Mutex;
use aspen_tables::TableError;
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::schema::Schema;

/// A table of a compiled component.
pub(crate) struct DeclaredTable {
    pub schema: Schema,
    /// The last descriptor that admitted the schema. Shards differ only briefly.
    admitted: Mutex<Option<(Value, Arc<Descriptor>)>>,
}

impl DeclaredTable {
    pub(crate) fn new(schema: Schema) -> Self {
        Self { schema, admitted: Mutex::default() }
    }

    /// Decodes a stored descriptor and checks the declaration against it.
    pub(super) fn admit(&self, stored: Value) -> Result<Arc<Descriptor>, TableError> {
        let cache = || self.admitted.lock();
        if let Some((_, descriptor)) = cache().as_ref().filter(|(bytes, _)| *bytes == stored) {
            return Ok(descriptor.clone());
        }
        let mut descriptor = Descriptor::decode(&self.schema.name, stored.as_bytes())?;
        descriptor.admit(&self.schema)?;
        if is_injected(Bug::DeclaredIndexes) {
            descriptor.indexes.retain(|it| self.schema.indexes.contains(&it.index));
        }
        if is_injected(Bug::UnpausedSwitch) && descriptor.state == TableState::Draining {
            descriptor.state = TableState::Copying;
        }
        let descriptor = Arc::new(descriptor);
        *cache() = Some((stored, descriptor.clone()));
        Ok(descriptor)
    }
}
