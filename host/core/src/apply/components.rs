//! Applies commands that manage components and aliases.
//!
//! Guarantees that every alias points to a stored component, and that a component is removed as
//! soon as no alias or alias history references it. Out of scope: validating components, which the
//! leader does before proposing.
//!
//! The client proposes the upload, point and remove commands on each shard in turn. When a
//! component is called by hash, it is looked up in the replicated state, because replicas'
//! compilation caches may differ.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::access::{Tenant, is_within_share};
use crate::apply::context::Context;
use crate::apply::scope::intersect;
use crate::entry::{Aliases, Outcome, Upload};
use crate::function::Functions;
use crate::ids::{ComponentHash, Fuel, Name, Owner};
use crate::limits::{
    ALIAS_FUEL_MAX, ALIAS_HISTORY_MAX, ALIASES_MAX, COMPONENT_BYTES_MAX, COMPONENTS_MAX,
    LARGE_COMPONENTS_MAX,
};
use crate::refusal::{Refusal, Resource};
use crate::state::{CatalogItem, State};
use crate::view::{Alias, AliasTarget, Canary, HostError};

/// An entry that assigns a component to an alias.
pub struct Deploy<'a> {
    pub context: &'a Context,
    /// The deployer; `None` for an administrator.
    pub tenant: Option<&'a Tenant>,
}

impl Deploy<'_> {
    /// Returns the new target of the alias `name`, or `None` if `source` lacks the component.
    ///
    /// The deployer's keys become the default key scope, so they must not widen what callers can
    /// access. A component keeps its deployer when an administrator rolls back to it or copies it
    /// from `source`. Except in a rollback, an alias keeps within the scope of the tenant that
    /// deployed it, until that tenant deploys again.
    fn target<S: State>(
        &self,
        state: &S,
        name: &Name,
        component: ComponentHash,
        source: Option<&Name>,
    ) -> Result<Option<AliasTarget>, HostError> {
        let Context { time, caller, .. } = *self.context;
        let target = |deployer| Ok(Some(AliasTarget { component, time, caller, deployer }));
        let find = |alias: Option<&Alias>| {
            let canary = alias?.canary.iter().map(|canary| &canary.target);
            alias?.history.iter().rev().chain(canary).find(|it| it.component == component).cloned()
        };
        let before = state.alias(&name.base())?;
        let mut deployer = self.tenant.cloned().map(Box::new);
        if let (None, Some(source)) = (self.tenant, source) {
            let Some(found) = find(state.alias(source)?.as_deref()) else { return Ok(None) };
            if *source == name.staging(component.as_bytes()) {
                return Ok(Some(AliasTarget { time, ..found }));
            }
            deployer = found.deployer;
        }
        if let (None, Some(earlier)) = (&deployer, find(before.as_deref())) {
            return target(earlier.deployer);
        }
        let limit = before.as_ref().and_then(|alias| alias.current().deployer.as_deref());
        target(match (deployer, limit) {
            (None, limit) => limit.cloned().map(Box::new),
            (Some(new), Some(limit)) if new.owner != limit.owner && !new.is_within(limit) => {
                let read = intersect(&new.read, Some(&limit.read));
                let write = intersect(&new.write, Some(&limit.write));
                Some(Box::new(Tenant { owner: limit.owner, read, write }))
            }
            (deployer, _) => deployer,
        })
    }
}

/// Stores a component and points an alias to it.
pub fn upload<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    deploy: &Deploy<'_>,
    upload: &Upload,
) -> Result<Outcome, HostError> {
    let Upload { name, bytes } = upload;
    if bytes.len() > COMPONENT_BYTES_MAX {
        return Ok(Outcome::Refused(Refusal::ComponentTooLarge { bytes: bytes.len() as u64 }));
    }
    store(state, functions, deploy, name, bytes)
}

/// Stores a small or large component and points an alias to it.
pub fn store<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    deploy: &Deploy<'_>,
    name: &Name,
    bytes: &Bytes,
) -> Result<Outcome, HostError> {
    if !has_capacity(state, name)? {
        return Ok(Outcome::Refused(Refusal::TooManyNames));
    }
    let component = ComponentHash::of(bytes);
    if let Some(refusal) = check_share(state, deploy, name, component, Some(bytes.len()))? {
        return Ok(Outcome::Refused(refusal));
    }
    if !state.has_component(&component)? {
        if state.header().components as usize >= COMPONENTS_MAX {
            return Ok(Outcome::Refused(Refusal::TooManyComponents));
        }
        add(state, &component, bytes);
    }
    set(state, deploy, name, component, None)?;
    functions.prepare(&component, bytes);
    Ok(Outcome::Uploaded { component })
}

fn add<S: State>(state: &mut S, component: &ComponentHash, bytes: &Bytes) {
    let mut header = state.header();
    header.components += 1;
    header.large_components += u64::from(bytes.len() > COMPONENT_BYTES_MAX);
    state.set_header(header);
    state.set_component(component, bytes);
}

/// Returns the bytes of a component that has been uploaded in parts.
pub type Uploaded<'a, S> =
    &'a mut dyn FnMut(&mut S, &ComponentHash) -> Result<Option<Bytes>, HostError>;

/// Replaces a range of aliases on a shard that serves no calls. Returns the first component that is
/// neither stored nor `uploaded`; until it is, its aliases are stored without it. The catalog log
/// is unchanged, because the cluster's aliases are.
pub fn import_aliases<S: State>(
    state: &mut S,
    page: &Aliases,
    uploaded: Uploaded<'_, S>,
) -> Result<Option<ComponentHash>, HostError> {
    let mut former = BTreeSet::new();
    for (name, alias) in state.aliases()? {
        if page.after.as_ref() < Some(&name) && page.through.as_ref().is_none_or(|it| name <= *it) {
            former.extend(alias.components().copied());
            state.remove_alias(&name);
        }
    }
    let mut missing = None;
    for (name, alias) in &page.aliases {
        let mut is_stored = |target: &AliasTarget| {
            let component = &target.component;
            if !exists(state, component)? {
                let Some(bytes) = uploaded(state, component)? else {
                    missing = missing.or(Some(*component));
                    return Ok(false);
                };
                add(state, component, &bytes);
            }
            Ok::<_, HostError>(true)
        };
        let mut stored = Alias { history: vec![], canary: None, fuel_limit: alias.fuel_limit };
        for target in &alias.history {
            stored.history.extend(is_stored(target)?.then(|| target.clone()));
        }
        if stored.history.is_empty() {
            continue;
        }
        if let Some(canary) = &alias.canary {
            stored.canary = is_stored(&canary.target)?.then(|| canary.clone());
        }
        state.set_alias(name, Arc::new(stored));
    }
    sweep(state, former).map(|_| missing)
}

/// Points an alias to a stored component.
pub fn point<S: State>(
    state: &mut S,
    deploy: &Deploy<'_>,
    name: &Name,
    component: ComponentHash,
    source: Option<&Name>,
) -> Result<Outcome, HostError> {
    if !exists(state, &component)? {
        return Ok(Outcome::Refused(Refusal::ComponentUnknown));
    }
    if !has_capacity(state, name)? {
        return Ok(Outcome::Refused(Refusal::TooManyNames));
    }
    if let Some(refusal) = check_share(state, deploy, name, component, None)? {
        return Ok(Outcome::Refused(refusal));
    }
    set(state, deploy, name, component, source)
}

/// Routes a share of an alias's calls to another stored component; `None` removes the canary.
pub fn canary<S: State>(
    state: &mut S,
    deploy: &Deploy<'_>,
    name: &Name,
    share: Option<&(ComponentHash, u8)>,
    source: Option<&Name>,
) -> Result<Outcome, HostError> {
    let unknown = Ok(Outcome::Refused(Refusal::ComponentUnknown));
    let Some(before) = state.alias(name)? else { return unknown };
    let canary = match share {
        None => None,
        Some((component, _)) if !exists(state, component)? => return unknown,
        Some((component, percent)) => {
            if let Some(refusal) = check_share(state, deploy, name, *component, None)? {
                return Ok(Outcome::Refused(refusal));
            }
            let Some(target) = deploy.target(state, name, *component, source)? else {
                return unknown;
            };
            Some(Canary { target, percent: *percent })
        }
    };
    replace(state, name, Some(&before), Alias { canary, ..Alias::clone(&before) })?;
    Ok(Outcome::AliasSet)
}

/// Sets the fuel limit of an alias's calls; `None` restores the default.
pub fn limit_fuel<S: State>(
    state: &mut S,
    name: &Name,
    limit: Option<Fuel>,
) -> Result<Outcome, HostError> {
    let Some(before) = state.alias(name)? else {
        return Ok(Outcome::Refused(Refusal::ComponentUnknown));
    };
    let fuel_limit = limit.map(|limit| Fuel::new(limit.get().min(ALIAS_FUEL_MAX)));
    replace(state, name, Some(&before), Alias { fuel_limit, ..Alias::clone(&before) })?;
    Ok(Outcome::AliasSet)
}

/// Removes an alias.
pub fn remove<S: State>(state: &mut S, name: &Name) -> Result<Outcome, HostError> {
    let Some(alias) = state.alias(name)? else {
        return Ok(Outcome::NameRemoved { existed: false, components: 0 });
    };
    state.log_catalog(CatalogItem::Alias(name.clone(), Some(Alias::clone(&alias))));
    state.remove_alias(name);
    let components = sweep(state, alias.components().copied().collect())?;
    Ok(Outcome::NameRemoved { existed: true, components })
}

/// True if the component is stored. Returns false for the parts of a multipart upload, even though
/// they are stored alongside components.
pub fn exists<S: State>(state: &S, component: &ComponentHash) -> Result<bool, HostError> {
    let is_part = state.resident().uploads.parts().any(|part| part == component);
    Ok(!is_part && state.has_component(component)?)
}

/// Returns true if the alias exists or the alias limit has not been reached.
fn has_capacity<S: State>(state: &S, name: &Name) -> Result<bool, HostError> {
    if state.alias(name)?.is_some() {
        return Ok(true);
    }
    // The staging alias of a new alias has reserved its place.
    let aliases = state.aliases()?;
    Ok(aliases.len() < ALIASES_MAX
        || (aliases.len() == ALIASES_MAX && aliases.iter().any(|(it, _)| it.base() == *name)))
}

/// Returns a refusal if a tenant would exceed its share of aliases or components. `bytes` is the
/// size of the component in the entry.
fn check_share<S: State>(
    state: &S,
    deploy: &Deploy<'_>,
    name: &Name,
    component: ComponentHash,
    bytes: Option<usize>,
) -> Result<Option<Refusal>, HostError> {
    let owner = deploy.context.owner;
    if owner.is_admin() {
        return Ok(None);
    }
    // A component that keeps the key scope of another tenant counts against that tenant.
    let owner = deploy.target(state, name, component, None)?.map_or(owner, |it| it.owner());
    let over = |resource| Ok(Some(Refusal::OverShare { resource }));
    let aliases = state.aliases()?;
    let header = state.header();
    let names = aliases.iter().filter(|(_, alias)| alias.current().owner() == owner).count();
    // An alias and one staging alias share a place, so that a tenant at its limit can deploy.
    let base = name.base();
    if state.alias(name)?.is_none()
        && aliases.iter().filter(|(it, _)| it.base() == base).count() != 1
        && !is_within_share(owner, names + 1, aliases.len() + 1, ALIASES_MAX)
    {
        return over(Resource::Names);
    }
    let targets = aliases.iter().flat_map(|(_, alias)| alias.targets());
    let mut own: BTreeSet<_> =
        targets.filter(|it| it.owner() == owner).map(|it| it.component).collect();
    if !own.insert(component) {
        return Ok(None);
    }
    // A component that is already stored needs no extra capacity, but it still counts against the
    // tenant's share, because the tenant's reference prevents its removal.
    let is_new = !state.has_component(&component)?;
    let total = |stored: u64| if is_new { stored as usize + 1 } else { 0 };
    if !is_within_share(owner, own.len(), total(header.components), COMPONENTS_MAX) {
        return over(Resource::Components);
    }
    let is_large = |hash: &ComponentHash| match bytes.filter(|_| *hash == component) {
        Some(bytes) => Ok(bytes > COMPONENT_BYTES_MAX),
        None => is_stored_large(state, hash),
    };
    if is_large(&component)? {
        let large = own.iter().map(|hash| is_large(hash).map(usize::from)).sum::<Result<_, _>>()?;
        if !is_within_share(owner, large, total(header.large_components), LARGE_COMPONENTS_MAX) {
            return over(Resource::LargeComponents);
        }
    }
    Ok(None)
}

fn is_stored_large<S: State>(state: &S, component: &ComponentHash) -> Result<bool, HostError> {
    Ok(state.component_size(component)?.is_some_and(|bytes| bytes > COMPONENT_BYTES_MAX))
}

/// Drops the oldest large component that `owner` deployed under `name` from the alias's history,
/// unless it is the current one. Returns false if there is none to drop. If old components were
/// never dropped, a few deployments would exhaust a tenant's share or the shard's capacity.
pub fn evict_oldest_large<S: State>(
    state: &mut S,
    owner: Owner,
    name: &Name,
) -> Result<bool, HostError> {
    let name = &name.base();
    let Some(before) = state.alias(name)? else { return Ok(false) };
    for old in before.history.iter().filter(|it| it.component != before.current().component) {
        if owner.may_use(old.owner()) && is_stored_large(state, &old.component)? {
            let mut alias = Alias::clone(&before);
            alias.history.retain(|target| target.component != old.component);
            return replace(state, name, Some(&before), alias).map(|()| true);
        }
    }
    Ok(false)
}

/// Records the deployer of a restored component.
pub fn restore_deployer<S: State>(
    state: &mut S,
    (name, component, tenant): &(Name, ComponentHash, Tenant),
) -> Result<(), HostError> {
    let Some(before) = state.alias(name)? else { return Ok(()) };
    let mut alias = Alias::clone(&before);
    let canary = alias.canary.iter_mut().map(|canary| &mut canary.target);
    for target in alias.history.iter_mut().chain(canary).filter(|it| it.component == *component) {
        target.deployer = Some(Box::new(tenant.clone()));
    }
    replace(state, name, Some(&before), alias)
}

/// Points an alias to a component and removes its canary.
fn set<S: State>(
    state: &mut S,
    deploy: &Deploy<'_>,
    name: &Name,
    component: ComponentHash,
    source: Option<&Name>,
) -> Result<Outcome, HostError> {
    let before = state.alias(name)?;
    let mut history = before.as_ref().map_or(vec![], |alias| alias.history.clone());
    let Some(target) = deploy.target(state, name, component, source)? else {
        return Ok(Outcome::Refused(Refusal::ComponentUnknown));
    };
    if history
        .last()
        .is_none_or(|now| now.component != component || now.deployer != target.deployer)
    {
        history.push(target);
        history.drain(..history.len().saturating_sub(ALIAS_HISTORY_MAX));
    }
    let fuel_limit = before.as_ref().and_then(|alias| alias.fuel_limit);
    replace(state, name, before.as_deref(), Alias { history, canary: None, fuel_limit })?;
    Ok(Outcome::AliasSet)
}

/// Stores the alias and removes components that are no longer referenced.
fn replace<S: State>(
    state: &mut S,
    name: &Name,
    before: Option<&Alias>,
    alias: Alias,
) -> Result<(), HostError> {
    if before == Some(&alias) {
        return Ok(());
    }
    let gone = before.into_iter().flat_map(Alias::components);
    let gone: BTreeSet<_> = gone.filter(|component| !alias.mentions(component)).copied().collect();
    state.log_catalog(CatalogItem::Alias(name.clone(), before.cloned()));
    state.set_alias(name, Arc::new(alias));
    if !gone.is_empty() {
        sweep(state, gone)?;
    }
    Ok(())
}

/// Removes those `components` that no alias references, and returns the number removed. Reads the
/// aliases only once, since there may be many.
fn sweep<S: State>(
    state: &mut S,
    mut components: BTreeSet<ComponentHash>,
) -> Result<u32, HostError> {
    for (_, alias) in state.aliases()? {
        alias.components().for_each(|component| {
            components.remove(component);
        });
    }
    let mut header = state.header();
    for component in &components {
        if header.large_components > 0 {
            header.large_components -= u64::from(is_stored_large(state, component)?);
        }
        state.remove_component(component);
    }
    header.components -= components.len() as u64;
    state.set_header(header);
    Ok(components.len() as u32)
}
