//! [`evaluate`]: runs a function on a view without changing the state.
//!
//! Shared by `call.rs` and `query.rs`, so a query returns the same result as a log entry would. The
//! call is rejected if the function accesses a locked key.

use std::sync::Arc;

use crate::access::Tenant;
use crate::apply::context::Context;
use crate::apply::guard::GuardedView;
use crate::apply::scope::call_in_scope;
use crate::function::{Call, CallInput, CallResult, Functions};
use crate::ids::{ComponentHash, ComponentRef, Fuel, Revision};
use crate::key::Key;
use crate::limits::ALIAS_FUEL_MAX;
use crate::refusal::Refusal;
use crate::state::Authority;
use crate::two_phase::Locks;
use crate::view::{Alias, HostError, View};

/// The component that ran, and the result of the call.
pub type Evaluated = (ComponentHash, CallResult);

/// Runs a client's function as apply would if no key were locked, without changing the state.
/// Returns `None` if the component is unknown.
///
/// # Errors
/// Fails only on a local error.
pub fn evaluate_ahead(
    view: &dyn View,
    functions: &dyn Functions,
    context: &Context,
    revision: Revision,
    call: &Call,
) -> Result<Option<Evaluated>, HostError> {
    Ok(evaluate(view, &Locks::default(), functions, context, revision, call, None)?.ok())
}

/// Runs the function without changing the state. `revision` is the revision that its writes would
/// be assigned.
pub(crate) fn evaluate(
    view: &dyn View,
    locks: &Locks,
    functions: &dyn Functions,
    context: &Context,
    revision: Revision,
    call: &Call,
    authority: Option<&Authority>,
) -> Result<Result<Evaluated, Refusal>, HostError> {
    let Some(resolved) = resolve(view, &call.component, &call.key)? else {
        return Ok(Err(Refusal::ComponentUnknown));
    };
    let component = resolved.component;
    let deployer = resolved.deployer(call);
    let Context { shard, router, time, seed, caller, profile, .. } = *context;
    let function = &*call.function;
    let args = &call.args;
    let input = CallInput {
        component,
        function,
        args,
        key: call.key.as_bytes(),
        cross_shard: call.scope.cross_shard,
        shard: Some(shard),
        router,
        revision: Some(revision),
        time,
        seed,
        caller,
        principal: call.scope.principal.as_deref(),
        profile,
        fuel_limit: resolved.fuel_limit(call),
        quantum: context.quantum,
    };

    // Without cross-shard transactions in flight, the reads need no check.
    if locks.is_free() {
        let called = call_in_scope(functions, view, &input, call, deployer, authority)?;
        return Ok(Ok((component, called)));
    }

    // The keys of a call are known only after it has run, so its locks are checked afterward.
    let view = GuardedView::new(view, locks);
    let called = call_in_scope(functions, &view, &input, call, deployer, authority)?;
    let reserver = locks.reserver(context.priority, called.writes.iter());
    if let Some(by) = reserver.or(view.met(&called.writes))
        // Such a call runs again on a coordinator, so waiting here would gain nothing.
        && !called.is_on_wrong_path()
    {
        return Ok(Err(Refusal::Locked { by }));
    }
    Ok(Ok((component, called)))
}

/// The component that a call resolves to.
#[derive(Clone, Debug)]
pub struct Resolved {
    pub component: ComponentHash,
    alias: Option<Arc<Alias>>,
}

impl Resolved {
    /// Returns the fuel limit of `call`, unless it is the default.
    pub fn fuel_limit(&self, call: &Call) -> Option<Fuel> {
        match &self.alias {
            Some(alias) => alias.fuel_limit,
            None => call.scope.fuel_limit.map(|limit| limit.min(Fuel::new(ALIAS_FUEL_MAX))),
        }
    }

    /// Returns the tenant that deployed the component for `call`, if any.
    pub fn deployer(&self, call: &Call) -> Option<&Tenant> {
        self.alias.as_ref()?.target(call.component.name()?, &call.key).deployer.as_deref()
    }
}

/// Resolves the component for a call with this key; `None` if it is not stored.
pub fn resolve(
    view: &dyn View,
    component: &ComponentRef,
    key: &Key,
) -> Result<Option<Resolved>, HostError> {
    Ok(match component {
        ComponentRef::Name(name) => {
            let Some(alias) = view.components().alias(name)? else { return Ok(None) };
            Some(Resolved { component: alias.of(name, key), alias: Some(alias) })
        }
        // Check the state, because a removed component may still be cached on this replica but not
        // on others.
        ComponentRef::Hash(hash) => {
            let resolved = Resolved { component: *hash, alias: None };
            view.components().has_component(hash)?.then_some(resolved)
        }
    })
}
