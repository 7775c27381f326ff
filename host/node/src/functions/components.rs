//! Handlers for component metadata, call logs and statistics.
//!
//! Guarantees linearizable responses. Metadata is read from shard 0, which always has the latest
//! catalog installed.

use std::sync::Arc;

use aspen_core::function::{CallRecord, FunctionStatistics, Manifest};
use aspen_core::ids::{ComponentHash, ComponentRef, Name, ShardId};
use aspen_core::limits::UPLOAD_PART_BYTES_MAX;
use aspen_core::panic::contain;
use aspen_core::view::{Alias, AliasTarget, HostError};
use aspen_protocol::request::{CallLog, CallLogs, Component, Describe};
use aspen_protocol::{ComponentInfo, ComponentPart, Consistency, ErrorReply};
use aspen_store::Runtime;
use bytes::Bytes;
use openraft::AsyncRuntime;

use crate::functions::manifest_cache::ManifestCache;
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_replica, synced_leader};

/// Returns the replica that serves component metadata, once it is up to date.
async fn catalog_replica(node: &LocalNode) -> Result<Arc<Replica>, ErrorReply> {
    let replica = local_replica(node, ShardId::new(0))?;
    replica.ready(Consistency::Linearizable).await?;
    Ok(replica)
}

/// Returns each alias and the component it points to.
pub async fn aliases(node: &LocalNode) -> Result<Vec<ComponentInfo>, ErrorReply> {
    let replica = catalog_replica(node).await?;
    let read = replica.reader.fetch(|view, _| {
        let info = |(name, alias): (Name, Arc<Alias>)| {
            let AliasTarget { component, time, .. } = *alias.current();
            let bytes = view.components().component_size(&component)?.unwrap_or(0) as u64;
            let canary =
                alias.canary.as_ref().map(|canary| (canary.target.component, canary.percent));
            Ok(ComponentInfo { name, component, bytes, uploaded: time, canary })
        };
        let all =
            view.components().aliases()?.into_iter().map(info).collect::<Result<_, HostError>>()?;
        Ok(all)
    });
    read.await.map_err(failed)
}

/// Returns an alias's current and previous components.
pub async fn history(node: &LocalNode, name: Name) -> Result<Alias, ErrorReply> {
    let replica = catalog_replica(node).await?;
    let what = format!("component {name}");
    let alias = replica.reader.fetch(move |view, _| view.components().alias(&name)).await;
    Ok((*alias.map_err(failed)?.ok_or(ErrorReply::NotFound { what })?).clone())
}

/// Returns a part of a component, up to [`UPLOAD_PART_BYTES_MAX`].
pub async fn component_part(
    node: &LocalNode,
    Component { component, offset }: Component,
) -> Result<ComponentPart, ErrorReply> {
    let replica = catalog_replica(node).await?;
    let part = read_part(&replica, component, offset).await.map_err(failed)?;
    part.ok_or_else(|| ErrorReply::NotFound { what: format!("component {component}") })
}

/// Reads the part of a component that starts at byte `offset`, if the replica has the component.
pub async fn read_part(
    replica: &Replica,
    component: ComponentHash,
    offset: u64,
) -> Result<Option<ComponentPart>, HostError> {
    let start = usize::try_from(offset).unwrap_or(usize::MAX);
    let read = replica.reader.fetch(move |view, _| {
        let range = start..start.saturating_add(UPLOAD_PART_BYTES_MAX);
        let bytes = view.components().component_part(&component, range)?;
        Ok(view.components().component_size(&component)?.zip(bytes))
    });
    Ok(read.await?.map(|(total, bytes)| ComponentPart { total: total as u64, bytes }))
}

/// Returns the functions of a component.
pub async fn describe(
    node: &LocalNode,
    manifests: &ManifestCache,
    Describe { component }: Describe,
) -> Result<Manifest, ErrorReply> {
    let replica = catalog_replica(node).await?;
    let wanted = component.clone();
    let found = replica.reader.fetch(move |view, _| {
        let hash: Option<ComponentHash> = match &wanted {
            ComponentRef::Hash(hash) => Some(*hash),
            ComponentRef::Name(name) => {
                view.components().alias(name)?.map(|alias| alias.current().component)
            }
        };
        hash.map_or(Ok(None), |hash| Ok(view.components().has_component(&hash)?.then_some(hash)))
    });
    let Some(hash) = found.await.map_err(failed)? else {
        return Err(ErrorReply::NotFound { what: format!("component {component}") });
    };
    manifest(node, manifests, &replica, hash).await
}

/// Returns the functions of a component that a replica stores.
pub async fn manifest(
    node: &LocalNode,
    manifests: &ManifestCache,
    replica: &Replica,
    component: ComponentHash,
) -> Result<Manifest, ErrorReply> {
    let load = async {
        let read = replica.reader.fetch(move |view, _| view.components().component(&component));
        // The alias may have another component by now, so the client must ask again.
        let Some(bytes) = read.await.map_err(failed)? else {
            let reason = "the component has just been removed".into();
            return Err(ErrorReply::Unavailable { reason });
        };
        manifest_of(node, bytes).await
    };
    manifests.get(component, load).await
}

/// Validates a component, and returns its functions.
pub async fn manifest_of(node: &LocalNode, bytes: Bytes) -> Result<Manifest, ErrorReply> {
    let functions = node.functions().clone();
    // The parsers may not have seen this input before.
    let checked = Runtime::spawn_blocking(move || contain(|| functions.describe(&bytes))).await;
    match checked {
        Ok(Some(Ok(manifest))) => Ok(manifest),
        Ok(Some(Err(error))) => Err(ErrorReply::BadComponent { reason: error.to_string() }),
        Ok(None) | Err(_) => Err(ErrorReply::BadComponent { reason: "the parser crashed".into() }),
    }
}

/// Returns the retained call logs of a shard.
pub async fn call_logs(node: &LocalNode, request: CallLogs) -> Result<Vec<CallRecord>, ErrorReply> {
    Ok(synced_leader(node, request.shard)
        .await?
        .reader
        .call_records(request.after, request.of.as_ref()))
}

/// Returns the log of one call, if it is retained.
pub async fn call_log(
    node: &LocalNode,
    CallLog { shard, request }: CallLog,
) -> Result<Vec<CallRecord>, ErrorReply> {
    Ok(synced_leader(node, shard).await?.reader.call_record(&request).into_iter().collect())
}

/// Returns a shard's per-function statistics.
pub async fn statistics(
    node: &LocalNode,
    shard: ShardId,
) -> Result<Vec<FunctionStatistics>, ErrorReply> {
    Ok(synced_leader(node, shard).await?.reader.statistics())
}
