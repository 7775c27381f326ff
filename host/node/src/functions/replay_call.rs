//! Replays a past call against a different component, without side effects.
//!
//! Guarantees that both components get the same initial state, caller, timestamp and random seed,
//! so any difference in results is due to the components. Out of scope: calls whose arguments are
//! not in the change log.

use aspen_core::apply::Context;
use aspen_core::change::{Cause, ChangeSet};
use aspen_core::entry::Outcome;
use aspen_core::function::{Call, CallScope, Functions, GuestFault};
use aspen_core::ids::{ComponentRef, Owner, Revision};
use aspen_core::key::KeyRange;
use aspen_core::two_phase::Locks;
use aspen_core::view::{At, HostError};
use aspen_net::PeerId;
use aspen_protocol::request::ReplayCall;
use aspen_protocol::{ErrorReply, ReplayedCall};

use crate::access::Sender;
use crate::functions::runner::{FunctionRunner, Reporter, run_in_background};
use crate::reads::{historical, reserve_view};
use crate::replica::{Replica, failed};
use crate::replication::local_leader;

/// Replays the call that produced a revision, with both its original component and another one.
pub async fn replay_call(
    runner: &FunctionRunner,
    sender: &Sender<'_>,
    ReplayCall { shard, revision, component }: ReplayCall,
) -> Result<Box<ReplayedCall>, ErrorReply> {
    let node = &runner.node;
    let _slot = reserve_view(node, shard, sender.viewer())?;
    let replica = local_leader(node, shard)?;
    let before = Revision::new(revision.get().saturating_sub(1));
    // Waits until the leader has the revision, and fails if it is no longer retained.
    let view = historical(node, &replica, KeyRange::all(), At::Revision(before)).await?;
    let ChangeSet { time, cause, .. } = change_set(&replica, before).await?;
    let Cause::CallWithArguments { caller, component: old, function, key, args } = cause else {
        let reason =
            format!("revision {revision} was not written by a call with recorded arguments");
        return Err(ErrorReply::Invalid { reason });
    };
    let profile = view.header().profile;
    let router = view.header().router;
    let seed = revision.get();
    let context = Context {
        shard,
        router,
        time,
        seed,
        caller,
        owner: Owner::ADMIN,
        profile,
        quantum: None,
        priority: time,
    };
    // The change log records only the caller's key, so use the caller's current roles.
    let client = runner.access.grants.find(PeerId::from_bytes(*caller.as_bytes()));
    let principal = client.and_then(|client| client.principal.get().cloned());
    let call = |component| {
        let key = key.clone();
        let function = function.clone();
        let args = args.clone();
        let scope = CallScope { principal: principal.clone().map(Box::new), ..Default::default() };
        Call { key, component: ComponentRef::Hash(component), function, args, reads: vec![], scope }
    };
    let mut was = call(old);
    let mut now = call(component);
    // The change log does not record the alias, whose fuel limit the call may have needed.
    let aliases = replica.reader.fetch(|view, _| view.components().aliases()).await;
    let aliases = aliases.map_err(failed)?;
    let limits = aliases.iter().filter(|(_, it)| it.mentions(&old)).map(|(_, it)| it.fuel_limit);
    let functions = Reporter::new(node.functions().clone(), limits.max().flatten());
    // Charge the time to the requesting client, not the original caller.
    let admitted = now.clone();
    let asker = sender.caller();
    let work = move |functions: &dyn Functions| {
        let run = |call: &Call| {
            view.read(|view, header| {
                let none = Locks::default();
                aspen_core::apply::dry_run(view, &none, &header, functions, &context, call)
            })
        };
        let mut original = run(&was)?;
        // The call committed, so its caller had allowed it to cross shards.
        if matches!(original.outcome, Outcome::Faulted { fault: GuestFault::OtherTag { .. }, .. }) {
            was.scope.cross_shard = true;
            now.scope.cross_shard = true;
            original = run(&was)?;
        }
        Ok::<_, HostError>((original, run(&now)?))
    };
    let (was, now) =
        run_in_background(runner, functions, asker, &admitted, work).await?.0.map_err(failed)?;
    Ok(Box::new(ReplayedCall { was, now }))
}

/// Returns the change set after a revision.
async fn change_set(replica: &Replica, after: Revision) -> Result<ChangeSet, ErrorReply> {
    let first = |next: &mut Option<ChangeSet>, set: &ChangeSet| {
        *next = Some(set.clone());
        false
    };
    let read = replica.reader.fold_changes(after, None, first).await.map_err(failed)?;
    let missing = || ErrorReply::Invalid { reason: format!("no revision exists after {after}") };
    read.ok().and_then(|(next, _)| next).ok_or_else(missing)
}
