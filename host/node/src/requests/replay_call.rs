//! Replays a past call against a different component, without side effects.
//!
//! Guarantees that both components get the same initial state, caller, timestamp and random seed,
//! so any difference in results is due to the components. Out of scope: calls whose arguments are
//! not in the change log.

use aspen_core::apply::Context;
use aspen_core::change::{Cause, ChangeSet};
use aspen_core::function::{Call, CallScope};
use aspen_core::ids::{Caller, ComponentHash, ComponentRef, Owner, Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::protocol::{At, ErrorReply, ReplayedCall, Response};
use aspen_core::two_phase::Locks;
use aspen_net::PeerId;
use aspen_store::Runtime;
use openraft::async_runtime::AsyncRuntime;

use crate::context::{NodeContext, led};
use crate::functions::run_in_background;
use crate::replica::{Replica, failed};
use crate::views::historical;

/// Replays the call that produced a revision, with both its original component and another one.
pub async fn replay_call(
    node: &NodeContext,
    from: PeerId,
    shard: ShardId,
    revision: Revision,
    component: ComponentHash,
) -> Result<Response, ErrorReply> {
    let home = led(node, shard)?;
    let before = Revision::new(revision.get().saturating_sub(1));
    // Waits until the leader has the revision, and fails if it is no longer retained.
    let view = historical(node, &home, KeyRange::all(), At::Revision(before)).await?;
    let ChangeSet { time, cause, .. } = change_set(&home, before).await?;
    let Cause::CallWithArguments { caller, component: old, function, key, args } = cause else {
        let reason = format!("revision {revision} is of no call whose arguments are kept");
        return Err(ErrorReply::Invalid { reason });
    };
    let profile = view.header().profile;
    let (router, seed) = (node.router(), revision.get());
    let context = Context { shard, router, time, seed, caller, owner: Owner::ADMIN, profile };
    // The change log records only the caller's key, so use its current roles.
    let client = node.access().grants().find(PeerId::from_bytes(*caller.as_bytes()));
    let principal = client.and_then(|client| client.principal.get().cloned());
    let call = |component| {
        let (key, function, args) = (key.clone(), function.clone(), args.clone());
        let scope = CallScope { principal: principal.clone().map(Box::new), ..Default::default() };
        Call { key, component: ComponentRef::Hash(component), function, args, reads: vec![], scope }
    };
    let (was, now, functions) = (call(old), call(component), node.functions().clone());
    // Charge the time to the requesting client, not the original caller.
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
    Ok(Response::ReplayedCall(Box::new(ReplayedCall { was, now })))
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
