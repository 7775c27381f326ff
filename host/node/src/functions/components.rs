//! Serves component metadata: aliases, alias history, and a component's functions.
//!
//! Guarantees linearizable responses. Reads from shard 0, because aliases and components are
//! identical on all shards unless a client was interrupted while changing them.

use std::sync::Arc;

use aspen_core::ids::{ComponentHash, ComponentRef, Name, ShardId};
use aspen_core::limits::UPLOAD_PART_BYTES_MAX;
use aspen_core::protocol::{
    ComponentInfo, ComponentPart, Consistency, ErrorReply, Request, Response,
};
use aspen_core::view::{Alias, AliasTarget, HostError};

use crate::context::{NodeContext, find};
use crate::functions::check::off_async;
use crate::replica::{Replica, failed};

/// Handles a component metadata request.
pub async fn answer(node: &NodeContext, request: Request) -> Result<Response, ErrorReply> {
    match request {
        Request::Components => list(node).await,
        Request::Component { component, offset } => part(node, component, offset).await,
        Request::Describe { component } => describe(node, component).await,
        Request::History { name } => history(node, name).await,
        _ => Err(ErrorReply::Invalid { reason: "it is not about components".into() }),
    }
}

/// Returns the replica that serves component metadata, once it is up to date.
async fn asked(node: &NodeContext) -> Result<Arc<Replica>, ErrorReply> {
    let replica = find(node, ShardId::new(0))?;
    replica.ready(Consistency::Linearizable).await?;
    Ok(replica)
}

/// Returns each alias and the component it points to.
async fn list(node: &NodeContext) -> Result<Response, ErrorReply> {
    let read = asked(node).await?.reader.read(|view, _| {
        let info = |(name, alias): (Name, Arc<Alias>)| {
            let AliasTarget { component, time, .. } = *alias.now();
            let bytes =
                view.components().component(&component)?.map_or(0, |bytes| bytes.len() as u64);
            let canary =
                alias.canary.as_ref().map(|canary| (canary.pointed.component, canary.percent));
            Ok(ComponentInfo { name, component, bytes, uploaded: time, canary })
        };
        let all =
            view.components().aliases()?.into_iter().map(info).collect::<Result<_, HostError>>()?;
        Ok(Response::Components(all))
    });
    read.map_err(failed)
}

/// Returns an alias's current and previous components.
async fn history(node: &NodeContext, name: Name) -> Result<Response, ErrorReply> {
    let replica = asked(node).await?;
    let alias = replica.reader.read(|view, _| view.components().alias(&name)).map_err(failed)?;
    let not_found = || ErrorReply::NotFound { what: format!("component {name}") };
    Ok(Response::History((*alias.ok_or_else(not_found)?).clone()))
}

/// Returns a part of a component, up to [`UPLOAD_PART_BYTES_MAX`].
async fn part(
    node: &NodeContext,
    component: ComponentHash,
    offset: u64,
) -> Result<Response, ErrorReply> {
    let read = asked(node).await?.reader.read(|view, _| view.components().component(&component));
    let Some(bytes) = read.map_err(failed)? else {
        return Err(ErrorReply::NotFound { what: format!("component {component}") });
    };
    let begin = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
    let end = bytes.len().min(begin.saturating_add(UPLOAD_PART_BYTES_MAX));
    let part = ComponentPart { total: bytes.len() as u64, bytes: bytes.slice(begin..end) };
    Ok(Response::ComponentPart(part))
}

/// Returns the functions of a component.
async fn describe(node: &NodeContext, component: ComponentRef) -> Result<Response, ErrorReply> {
    let found = asked(node).await?.reader.read(|view, _| {
        let hash: Option<ComponentHash> = match &component {
            ComponentRef::Hash(hash) => Some(*hash),
            ComponentRef::Name(name) => {
                view.components().alias(name)?.map(|alias| alias.now().component)
            }
        };
        hash.map_or(Ok(None), |hash| view.components().component(&hash))
    });
    let Some(bytes) = found.map_err(failed)? else {
        return Err(ErrorReply::NotFound { what: format!("component {component}") });
    };
    let functions = node.functions().clone();
    let checked = off_async(move || functions.describe(&bytes)).await;
    match checked {
        Ok(Ok(manifest)) => Ok(Response::Manifest(manifest)),
        Ok(Err(error)) => Err(ErrorReply::BadComponent { reason: error.to_string() }),
        Err(_) => Err(ErrorReply::Failed { reason: "the compiler failed on it".into() }),
    }
}
