//! Handlers that list the catalog's tables and components. Both are linearizable.

use aspen_core::ids::{CatalogVersion, ComponentHash};
use aspen_core::key::Value;
use aspen_core::state::{Catalog, CatalogItem, HeldComponents, is_identifier};
use aspen_protocol::ErrorReply;
use aspen_protocol::request::Tables;

use crate::replica::failed;
use crate::replication::{LocalNode, synced_leader};

/// Returns the descriptors of all tables, or of one.
pub async fn tables(
    node: &LocalNode,
    Tables { shard, name }: Tables,
) -> Result<Vec<(String, Value)>, ErrorReply> {
    let replica = synced_leader(node, shard).await?;
    let read = replica.reader.fetch(move |view, _| {
        let mut tables = vec![];
        match &name {
            Some(name) if is_identifier(name) => {
                tables.extend(Catalog::table(view, name)?.map(|table| (name.clone(), table)));
            }
            Some(_) => {}
            None => {
                for item in Catalog::items(view, CatalogVersion::EMPTY)? {
                    if let CatalogItem::Table(name, descriptor) = item {
                        tables.push((name, descriptor));
                    }
                }
            }
        }
        Ok(tables)
    });
    read.await.map_err(failed)
}

/// Returns the components that aliases and jobs refer to.
pub async fn stored_components(node: &LocalNode) -> Result<Vec<ComponentHash>, ErrorReply> {
    let replica = synced_leader(node, Catalog::SHARD).await?;
    let read = replica.reader.fetch(|view, _| {
        let mut components = HeldComponents::read(view)?.pending;
        for (_, alias) in view.components().aliases()? {
            components.extend(alias.components().copied());
        }
        Ok(components.into_iter().collect())
    });
    read.await.map_err(failed)
}
