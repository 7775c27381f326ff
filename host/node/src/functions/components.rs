//! Handlers for component metadata, call logs, statistics and function profiles.
//!
//! Guarantees linearizable responses. Metadata is read from shard 0, because aliases and components
//! are identical on all shards unless a client was interrupted while changing them.

use std::sync::Arc;

use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::{CallRecord, FunctionStatistics, Manifest};
use aspen_core::ids::{Caller, ComponentHash, ComponentRef, Name, NodeId, ShardId};
use aspen_core::limits::UPLOAD_PART_BYTES_MAX;
use aspen_core::view::{Alias, AliasTarget, HostError};
use aspen_protocol::request::{CallLog, CallLogs, Component, Describe, SwitchProfile};
use aspen_protocol::{ComponentInfo, ComponentPart, Consistency, ErrorReply};
use aspen_store::Runtime;
use futures::future::join_all;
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
    let start = usize::try_from(offset).unwrap_or(usize::MAX);
    let read = replica.reader.fetch(move |view, _| {
        let range = start..start.saturating_add(UPLOAD_PART_BYTES_MAX);
        let bytes = view.components().component_part(&component, range)?;
        Ok(view.components().component_size(&component)?.zip(bytes))
    });
    let Some((total, bytes)) = read.await.map_err(failed)? else {
        return Err(ErrorReply::NotFound { what: format!("component {component}") });
    };
    Ok(ComponentPart { total: total as u64, bytes })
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
    manifests.get(hash, load_manifest(node, &replica, hash)).await
}

async fn load_manifest(
    node: &LocalNode,
    replica: &Replica,
    hash: ComponentHash,
) -> Result<Manifest, ErrorReply> {
    let read = replica.reader.fetch(move |view, _| view.components().component(&hash)).await;
    // The alias may have another component by now, so the client must ask again.
    let removed =
        || ErrorReply::Unavailable { reason: "the component has just been removed".into() };
    let bytes = read.map_err(failed)?.ok_or_else(removed)?;
    let functions = node.functions().clone();
    let checked = Runtime::spawn_blocking(move || functions.describe(&bytes)).await;
    match checked {
        Ok(Ok(manifest)) => Ok(manifest),
        Ok(Err(error)) => Err(ErrorReply::BadComponent { reason: error.to_string() }),
        Err(_) => Err(ErrorReply::Failed { reason: "the compiler crashed".into() }),
    }
}

/// Switches `shard` to `profile`. Runs on the shard's leader.
///
/// Guarantees that the switch is proposed only after every member of the group confirms that it
/// supports the profile. A node without that support, because it was downgraded or joined later,
/// stops applying at that entry and reports an error (`core/apply`).
pub async fn switch_profile(
    node: &LocalNode,
    SwitchProfile { shard, profile }: SwitchProfile,
) -> Result<(), ErrorReply> {
    let replica = synced_leader(node, shard).await?;
    if replica.reader.status().header.profile == profile {
        return Ok(());
    }
    let known = async |(member, (address, _)): (NodeId, (String, bool))| {
        let profiles = if member == node.id() {
            Some(node.functions().profiles())
        } else {
            replica.net.peer(&address).profiles().await
        };
        (member, profiles)
    };
    for (member, profiles) in join_all(replica.members().into_iter().map(known)).await {
        let Some(profiles) = profiles else {
            let reason = format!("cannot confirm that {member} supports {profile}: no response");
            return Err(ErrorReply::Unavailable { reason });
        };
        if !profiles.contains(&profile) {
            let reason = format!("{member} cannot run {profile}; upgrade that node");
            return Err(ErrorReply::Invalid { reason });
        }
    }
    let switch = replica.encoded_entry(Caller::LOCAL, None, Command::SwitchProfile(profile));
    let outcome = replica.propose(switch).await?;
    match decode(&outcome) {
        Ok(Outcome::ProfileSwitched { .. }) => Ok(()),
        _ => Err(ErrorReply::OutcomeUnknown),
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
