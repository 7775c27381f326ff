//! Compiles a component on every replica before proposing the entry that makes it callable.
//!
//! ```text
//! leader                                        each other replica
//!   validates, compiles in a subprocess
//!   already compiled? ------------------------>   yes: done
//!   sends bytes, or says where they are ------>   validates, compiles in a subprocess
//!   proposes the entry  <----------------------   success, or the error
//! ```
//!
//! Guarantees that a component is not proposed if a replica reports that it cannot compile it
//! within the resource limits. If every replica responded, applying the entry never waits for the
//! compiler. A replica that times out or joins later compiles the component when it applies the
//! entry. Out of scope: compilation itself (`aspen-functions`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{Caller, ComponentHash, NodeId};
use aspen_core::panic::contain;
use aspen_core::state::Resident;
use aspen_core::view::{HostError, View};
use aspen_protocol::ErrorReply;
use bytes::Bytes;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::limits::{COMPILE_AHEAD_WAIT, PARTS_POLL, PARTS_WAIT};
use crate::peer::{CompileReply, ComponentSource, PeerReplica};
use crate::replica::Replica;
use crate::replication::LocalNode;

/// Compiles a component on the shard's leader, and then on its other replicas. Does nothing on a
/// replica that cannot find the component.
pub async fn compile_everywhere(
    node: &LocalNode,
    replica: &Replica,
    component: ComponentHash,
    source: ComponentSource,
) -> Result<(), ErrorReply> {
    let started = Instant::now();
    if node.functions().is_compiled(&component) != Some(true)
        && let Some(bytes) = find(replica, component, &source).await
    {
        check(node, bytes).await?;
    }
    // Allow extra time, because the other machines may be busier.
    let wait = COMPILE_AHEAD_WAIT + started.elapsed();
    let ask = async |(member, (address, _)): (NodeId, (String, bool))| {
        let peer = replica.net.peer(&address);
        (member, compile_on(&peer, component, &source, wait).await)
    };
    let others = replica.members().into_iter().filter(|(member, _)| *member != node.id());
    for (member, response) in join_all(others.map(ask)).await {
        match response {
            Some(CompileReply::Ready) => {}
            Some(CompileReply::Uncompilable { reason }) => {
                return Err(ErrorReply::BadComponent { reason: format!("on {member}: {reason}") });
            }
            Some(CompileReply::Missing | CompileReply::Busy { .. }) | None => {
                let shard = replica.id;
                tracing::info!(%member, %component, %shard, ?response, "precompilation skipped");
            }
        }
    }
    Ok(())
}

/// Compiles a component on another replica. The bytes are sent only if that replica has not already
/// compiled the component.
async fn compile_on(
    peer: &PeerReplica,
    component: ComponentHash,
    source: &ComponentSource,
    wait: Duration,
) -> Option<CompileReply> {
    match peer.compile(component, ComponentSource::Compiled, wait).await {
        Some(CompileReply::Missing) => peer.compile(component, source.clone(), wait).await,
        response => response,
    }
}

/// Compiles a component locally at the leader's request.
pub async fn compile(
    node: &LocalNode,
    replica: &Replica,
    component: ComponentHash,
    source: ComponentSource,
) -> CompileReply {
    if node.functions().is_compiled(&component) == Some(true) {
        return CompileReply::Ready;
    }
    let Some(bytes) = find(replica, component, &source).await else { return CompileReply::Missing };
    match check(node, bytes).await {
        Ok(()) => CompileReply::Ready,
        Err(ErrorReply::BadComponent { reason }) => CompileReply::Uncompilable { reason },
        Err(error) => CompileReply::Busy { reason: error.to_string() },
    }
}

/// Returns the bytes of a component. Waits for them to be stored, because this replica may lag
/// behind the leader.
async fn find(
    replica: &Replica,
    component: ComponentHash,
    source: &ComponentSource,
) -> Option<Bytes> {
    let until = Instant::now() + PARTS_WAIT;
    loop {
        let found = match source {
            ComponentSource::Compiled => return None,
            ComponentSource::Bytes(bytes) => Ok(Some(bytes.clone())),
            ComponentSource::Parts(caller) => staged(replica, *caller, component).await,
            ComponentSource::Stored => {
                replica.reader.fetch(move |view, _| view.components().component(&component)).await
            }
        };
        // A fault stops the replica and is reported in its status.
        if let Some(bytes) = found.ok()? {
            return (ComponentHash::of(&bytes) == component).then_some(bytes);
        }
        if Instant::now() >= until {
            return None;
        }
        sleep(PARTS_POLL).await;
    }
}

/// Returns the bytes of a multipart upload, if it is complete.
pub async fn staged(
    replica: &Replica,
    caller: Caller,
    component: ComponentHash,
) -> Result<Option<Bytes>, HostError> {
    let find = move |_: &dyn View, resident: &Resident, _| {
        Ok(resident.uploads.get(&(caller, component)).filter(|staged| staged.is_whole()).cloned())
    };
    match replica.reader.inspect(find).await? {
        Some(staged) => {
            replica.reader.offload(move |it| it.read(|view, _| staged.assemble(view))).await
        }
        None => Ok(None),
    }
}

/// Validates and compiles a component locally. Compilation is canceled if the client disconnects or
/// the node stops.
///
/// Guarantees that compilation is canceled when nothing is waiting for it. The compiler process
/// writes to the code cache, so each machine compiles a component only once.
async fn check(node: &LocalNode, bytes: Bytes) -> Result<(), ErrorReply> {
    let functions = node.functions().clone();
    let waiting = Arc::new(());
    let is_awaited = Arc::downgrade(&waiting);
    let check = move || {
        let bad = |reason: String| ErrorReply::BadComponent { reason };
        // The parsers have not seen this input before.
        let manifest = contain(|| functions.describe(&bytes));
        let manifest = manifest.ok_or_else(|| bad("the parser crashed".into()))?;
        let manifest = manifest.map_err(|error| bad(error.to_string()))?;
        let is_canceled = || is_awaited.strong_count() == 0;
        let compiled = contain(|| functions.compile(&manifest.component, &bytes, &is_canceled));
        // The compiler also panics if the machine has no threads or memory to spare.
        let compiled =
            compiled.ok_or(ErrorReply::Failed { reason: "the compiler crashed".into() })?;
        compiled.map_err(|error| {
            let reason = error.to_string();
            if !error.is_rejection() && !is_canceled() {
                let component = manifest.component;
                tracing::warn!(%component, "cannot compile an upload: {reason}");
            }
            if error.is_rejection() { bad(reason) } else { ErrorReply::Unavailable { reason } }
        })
    };
    // openraft would use a detached thread. Shutdown waits only for tokio's own pool, and must not
    // finish before this thread has killed the compiler process.
    #[cfg(not(madsim))]
    let checked = tokio::task::spawn_blocking(check).await;
    #[cfg(madsim)]
    let checked = Ok::<_, std::convert::Infallible>(check());
    drop(waiting);
    checked.map_err(|error| ErrorReply::Unavailable { reason: error.to_string() })?
}
