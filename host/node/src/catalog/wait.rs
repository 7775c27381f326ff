//! Waits, on the leader of shard 0, for the other shards to install a version of the catalog.
//!
//! Guarantees that a shard which is not reported as lagging has applied the version, so that every
//! later call on it sees that version. A shard that a reshard adds later installs it before it
//! serves (`reshard/source.rs`).

use std::time::Duration;

use aspen_core::ids::{CatalogVersion, ShardId};
use aspen_core::state::Catalog;
use aspen_protocol::request::AwaitCatalog;
use aspen_protocol::{ErrorReply, LaggingShard};
use futures::future::join_all;

use crate::catalog::installer::{INSTALL_WAIT, send};
use crate::peer::{CatalogReply, CatalogRequest};
use crate::replica::Replica;
use crate::replication::{LocalNode, synced_leader};

/// Waits briefly on behalf of a client, and returns the shards of the layout that still lag.
pub async fn await_catalog(
    node: &LocalNode,
    AwaitCatalog { shard, version }: AwaitCatalog,
) -> Result<Vec<LaggingShard>, ErrorReply> {
    if shard != Catalog::SHARD {
        return Err(ErrorReply::WrongShard { shard: Catalog::SHARD });
    }
    let replica = synced_leader(node, shard).await?;
    let header = replica.reader.header();
    // The installers must not wait for a version that does not exist.
    let version = version.min(header.catalog);

    // A shard outside the layout keeps its change log, so it gets a new retention at once too. It
    // serves no calls, so the client need not wait if it is unavailable.
    let removed = node.groups().filter(|shard| !header.router.has(*shard));
    let shards = header.router.all().chain(removed).collect();
    let mut lagging = ask(node, &replica, shards, version).await;
    lagging.retain(|lagging| header.router.has(lagging.shard));
    Ok(lagging)
}

/// Waits briefly for the shards of the layout to install the version that `replica` of shard 0 has.
/// Returns those that still lag.
pub async fn await_layout(node: &LocalNode, replica: &Replica) -> Vec<LaggingShard> {
    let header = replica.reader.header();
    ask(node, replica, header.router.all().collect(), header.catalog).await
}

async fn ask(
    node: &LocalNode,
    replica: &Replica,
    mut shards: Vec<ShardId>,
    version: CatalogVersion,
) -> Vec<LaggingShard> {
    shards.retain(|shard| *shard != Catalog::SHARD);
    let request = CatalogRequest::Installed { at_least: version };
    let replies =
        join_all(shards.iter().map(|shard| send(node, *shard, request, 2 * INSTALL_WAIT)));
    let replies = replies.await;

    let mut lagging = vec![];
    for (shard, reply) in shards.into_iter().zip(replies) {
        match reply {
            // What shard 0 does next must be later than the installation. A restore to a point in
            // time would otherwise find a job ahead of the shards.
            Some(CatalogReply::Installed(installed, time)) if installed >= version => {
                replica.follow(time, Duration::MAX);
            }
            reply => lagging.push(LaggingShard { shard, is_available: reply.is_some() }),
        }
    }
    lagging
}
