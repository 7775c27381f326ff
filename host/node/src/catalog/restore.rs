//! Activates the catalog of a restored cluster, which has one node and serves no clients yet.
//!
//! The catalog's records have been restored like any others. Only the bytes of its components are
//! separate. Once shard 0 has those, the other shards install the catalog as they always do.

use aspen_core::entry::Command;
use aspen_core::ids::{CatalogVersion, ComponentHash};
use aspen_core::limits::UPLOAD_PART_BYTES_MAX;
use aspen_core::state::{Catalog, CatalogUpdate};
use aspen_core::view::clamped_slice;
use aspen_protocol::{ComponentPart, ErrorReply};
use bytes::Bytes;

use crate::catalog::installer::{propose, store_component};
use crate::catalog::wait::await_layout;
use crate::functions::compile_everywhere;
use crate::peer::ComponentSource;
use crate::replica::failed;
use crate::replication::{LocalNode, local_replica, synced_leader};

/// Returns the catalog that has been restored to shard 0, as a complete update.
pub async fn restored(node: &LocalNode) -> Result<CatalogUpdate, ErrorReply> {
    let replica = synced_leader(node, Catalog::SHARD).await?;
    let read =
        replica.reader.fetch(|view, header| Catalog::update(view, &header, CatalogVersion::EMPTY));
    read.await.map_err(failed)
}

/// Stores a component of the restored catalog on shard 0, and compiles it if it is active.
pub async fn restore_component(
    node: &LocalNode,
    catalog: &CatalogUpdate,
    bytes: Bytes,
) -> Result<(), ErrorReply> {
    let replica = synced_leader(node, Catalog::SHARD).await?;
    let component = ComponentHash::of(&bytes);
    let total = bytes.len() as u64;
    let read = |offset: u64| {
        let start = offset as usize;
        let bytes = clamped_slice(&bytes, start..start + UPLOAD_PART_BYTES_MAX);
        std::future::ready(Ok(ComponentPart { total, bytes }))
    };
    store_component(&replica, component, catalog.version, read).await?;

    let mut active = catalog.aliases().flat_map(|(_, alias)| alias.active());
    if catalog.pending.contains(&component) || active.any(|active| active == component) {
        compile_everywhere(node, &replica, component, ComponentSource::Stored).await?;
    }
    Ok(())
}

/// Installs the restored catalog on every shard, without the components that were not restored.
/// There is no timeout, because the shards may have to copy hundreds of megabytes.
pub async fn activate(node: &LocalNode) -> Result<(), ErrorReply> {
    let replica = synced_leader(node, Catalog::SHARD).await?;
    propose(&replica, Command::RestoreCatalog).await?;
    while let Some(lagging) = await_layout(node, &replica).await.first() {
        // A replica that has failed would never install it.
        local_replica(node, lagging.shard)?;
    }
    Ok(())
}
