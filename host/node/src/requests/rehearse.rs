//! Making a call of the past again with another component, without effect.
//!
//! Promises both components the same: the state before the call, its caller, time and chance. What differs between the two
//! answers is the components' doing. Leaves out calls whose arguments the change log does not have.

use aspen_core::apply::Context;
use aspen_core::change::{Cause, ChangeSet};
use aspen_core::function::{Call, CallScope};
use aspen_core::ids::{Caller, ComponentHash, ComponentRef, Owner, Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{At, ErrorReply, Rehearsal, Response};
use aspen_core::two_phase::Locks;
use aspen_net::PeerId;
use aspen_store::Runtime;
use openraft::async_runtime::AsyncRuntime;

use crate::context::{NodeContext, led};
use crate::functions::run_in_background;
use crate::replica::{Replica, failed};
use crate::views::past;

/// Makes the call that made a revision again, with the component that it had and with another one.
pub async fn rehearse(
    node: &NodeContext,
    from: PeerId,
    shard: ShardId,
    revision: Revision,
    component: ComponentHash,
) -> Result<Response, ErrorReply> {
    let home = led(node, shard)?;
    let before = Revision::new(revision.get().saturating_sub(1));
    // It waits until the leader knows the revision, and refuses one that is not kept.
    let view = past(node, &home, KeyRange::all(), At::Revision(before)).await?;
    let ChangeSet { time, cause, .. } = change_set(&home, before).await?;
    let Cause::CallWithArguments { caller, component: old, function, key, args } = cause else {
        let reason = format!("revision {revision} is of no call whose arguments are kept");
        return Err(ErrorReply::Invalid { reason });
    };
    let profile = view.header().profile;
    let (router, seed) = (node.router(), revision.get());
    let context = Context { shard, router, time, seed, caller, owner: Owner::ADMIN, profile };
    // The change log has the key alone: the roles are those of now.
    let client = node.access().grants().find(PeerId::from_bytes(*caller.as_bytes()));
    let principal = client.and_then(|client| client.principal.get().cloned());
    let call = |component| {
        let (key, function, args) = (key.clone(), function.clone(), args.clone());
        let scope = CallScope { principal: principal.clone().map(Box::new), ..Default::default() };
        Call { key, component: ComponentRef::Hash(component), function, args, reads: vec![], scope }
    };
    let (was, now, functions) = (call(old), call(component), node.functions().clone());
    // The client that asks has less of others' time for it, not the one that called then.
    let (admitted, asker) = (now.clone(), Caller::new(*from.as_bytes()));
    let work = move || {
        let run = |call: &Call| {
            view.read(|view, header| {
                let none = Locks::default();
                aspen_core::apply::query(view, &none, &header, &*functions, &context, call)
            })
        };
        let ran = run(&was).and_then(|was| Ok((was, run(&now)?)));
        let fuel = ran.as_ref().ok().and_then(|(_, now)| now.outcome.fuel());
        (ran, fuel)
    };
    let (was, now) =
        run_in_background(node, asker, shard, &admitted, work).await?.map_err(failed)?;
    Ok(Response::Rehearsed(Box::new(Rehearsal { was, now })))
}

/// Returns the change set after a revision.
async fn change_set(home: &Replica, after: Revision) -> Result<ChangeSet, ErrorReply> {
    let reader = home.reader.clone();
    let read = Runtime::spawn_blocking(move || {
        let mut next = None;
        let read = reader.changes(after, &mut |set| {
            next = Some(set.clone());
            false
        });
        read.map(|_| next)
    });
    let read = read.await.map_err(|_| ErrorReply::Failed { reason: "reading panicked".into() })?;
    let missing = || ErrorReply::Invalid { reason: format!("nothing came after {after} yet") };
    read.map_err(failed)?.ok_or_else(missing)
}
