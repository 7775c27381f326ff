//! Computes the next state of an alias, and checks the limits on aliases and components.
//!
//! Guarantees that a deployment never widens the key scope that another tenant has given an alias.
//! Out of scope: storing the result (`catalog.rs`).

use std::collections::{BTreeMap, BTreeSet};

use crate::access::{KeyAccess, Tenant, is_within_share};
use crate::apply::scope::intersect;
use crate::codec::encoded_len;
use crate::entry::{Deployment, Source};
use crate::ids::{ComponentHash, Name, Owner};
use crate::limits::{
    ALIAS_BYTES_MAX, ALIAS_HISTORY_MAX, ALIAS_LARGE_BYTES_MAX, ALIASES_MAX, COMPONENT_BYTES_MAX,
    COMPONENTS_MAX, LARGE_COMPONENTS_BYTES_MAX,
};
use crate::refusal::{Refusal, Resource};
use crate::state::Job;
use crate::view::{Alias, AliasTarget, Canary, HostError, View};

/// Returns the deployer whose keys become the default key scope of a deployed component, or `None`
/// if it may access every key. `tenant` submits the deployment, unless an administrator does.
///
/// A component keeps its deployer when an administrator rolls back to it or copies it from another
/// alias. Except in such a rollback, an alias stays within the scope of the tenant that deployed
/// it, until that tenant deploys again.
pub fn deployer_of(
    view: &dyn View,
    deployment: &Deployment,
    tenant: Option<&Tenant>,
) -> Result<Option<Tenant>, HostError> {
    let before = view.components().alias(&deployment.alias)?;
    let mut deployer = tenant.cloned();
    if let (None, Source::Alias(source)) = (tenant, &deployment.source) {
        let source = view.components().alias(source)?;
        let copied = target_of(source.as_deref(), deployment.component);
        deployer = copied.and_then(|target| target.deployer.as_deref().cloned());
    }
    if deployer.is_none()
        && let Some(earlier) = target_of(before.as_deref(), deployment.component)
    {
        // A tenant that deploys an administrator's component again must not narrow it for good.
        let mut targets = before.iter().flat_map(|alias| alias.targets());
        if targets.any(|it| it.component == deployment.component && it.deployer.is_none()) {
            return Ok(None);
        }
        return Ok(earlier.deployer.as_deref().cloned());
    }

    let limit = before.as_ref().and_then(|alias| alias.current().deployer.as_deref());
    Ok(match (deployer, limit) {
        (None, limit) => limit.cloned(),
        (Some(new), Some(limit)) if new.owner != limit.owner && !new.is_within(limit) => {
            let read = intersect(&new.read, Some(&limit.read), KeyAccess::Read);
            let write = intersect(&new.write, Some(&limit.write), KeyAccess::Write);
            Some(Tenant { owner: limit.owner, read, write })
        }
        (deployer, _) => deployer,
    })
}

/// Returns the latest assignment of a component to an alias.
fn target_of(alias: Option<&Alias>, component: ComponentHash) -> Option<&AliasTarget> {
    let canary = alias?.canary.iter().map(|canary| &canary.target);
    alias?.history.iter().rev().chain(canary).find(|target| target.component == component)
}

/// Returns the alias with `target` as its canary for a percentage of the tags, or else as its
/// current component.
pub fn assign(before: Option<Alias>, target: AliasTarget, canary: Option<u8>) -> Alias {
    let mut alias = match (before, canary) {
        (None, _) => Alias { history: vec![target], canary: None, fuel_limit: None },
        (Some(before), Some(percent)) => {
            Alias { canary: Some(Canary { target, percent }), ..before }
        }
        (Some(mut alias), None) => {
            let current = alias.current();
            if current.component != target.component || current.deployer != target.deployer {
                alias.history.push(target);
            }
            Alias { canary: None, ..alias }
        }
    };
    while alias.history.len() > ALIAS_HISTORY_MAX
        || (alias.history.len() > 1 && encoded_len(&alias) > ALIAS_BYTES_MAX)
    {
        alias.history.remove(0);
    }
    alias
}

/// A component that is about to be assigned to an alias.
pub struct Addition<'a> {
    pub name: &'a Name,
    pub target: &'a AliasTarget,
    /// The size of the component.
    pub bytes: usize,
    /// The principal that submits the deployment.
    pub owner: Owner,
}

impl Addition<'_> {
    /// Checks the limits and the tenant's shares. To stay within the limits on large components,
    /// it may remove the oldest ones from the history of `alias`. Otherwise the releases of a few
    /// aliases would exhaust the cluster's capacity.
    pub fn admit(
        &self,
        view: &dyn View,
        jobs: &[Job],
        alias: &mut Option<Alias>,
    ) -> Result<Result<(), Refusal>, HostError> {
        // The current component and the canary must always fit.
        if 3 * encoded_len(self.target) > ALIAS_BYTES_MAX {
            return Ok(Err(Refusal::CatalogFull));
        }

        // A job has reserved the place of its alias and its component.
        let mut names: BTreeMap<Name, Owner> = BTreeMap::new();
        let mut others: BTreeSet<(Owner, ComponentHash)> = BTreeSet::new();
        for job in jobs {
            if let Some((name, target)) = job.spec.alias().zip(job.pending.as_ref()) {
                names.insert(name.clone(), target.owner());
                others.insert((target.owner(), target.component));
            }
        }
        for (name, other) in view.components().aliases()? {
            if name != *self.name {
                others.extend(other.targets().map(|target| (target.owner(), target.component)));
            }
            names.insert(name, other.current().owner());
        }
        if !names.contains_key(self.name) {
            let own = names.values().filter(|owner| **owner == self.payer()).count();
            if names.len() >= ALIASES_MAX {
                return Ok(Err(Refusal::TooManyNames));
            }
            if !is_within_share(self.payer(), own + 1, names.len() + 1, ALIASES_MAX) {
                return Ok(Err(Refusal::OverShare { resource: Resource::Names }));
            }
        }

        loop {
            let mut held = others.clone();
            let targets = alias.iter().flat_map(Alias::targets);
            held.extend(targets.map(|target| (target.owner(), target.component)));
            let counts = held.iter().map(|holding| (*holding, 1)).collect();
            if let Err(refusal) = self.check(&counts, 1, COMPONENTS_MAX, Resource::Components) {
                return Ok(Err(refusal));
            }
            if self.bytes <= COMPONENT_BYTES_MAX {
                return Ok(Ok(()));
            }

            let mut sizes = BTreeMap::new();
            for (owner, component) in held {
                sizes.insert((owner, component), large_bytes(view, &component)?);
            }
            let capacity = LARGE_COMPONENTS_BYTES_MAX;
            let checked = self.check(&sizes, self.bytes, capacity, Resource::LargeComponents);
            let fits = checked.is_ok() && self.alias_bytes(view, alias)? <= ALIAS_LARGE_BYTES_MAX;
            if fits || !self.evict_oldest_large(view, alias)? {
                return Ok(checked);
            }
        }
    }

    /// Returns the total size that the large components of the alias will have.
    fn alias_bytes(&self, view: &dyn View, alias: &Option<Alias>) -> Result<usize, HostError> {
        let mut others: BTreeSet<_> = alias.iter().flat_map(Alias::components).collect();
        others.remove(&self.target.component);
        let mut bytes = self.bytes;
        for component in others {
            bytes += large_bytes(view, component)?;
        }
        Ok(bytes)
    }

    /// Returns the owner whose share is checked. A component that keeps the key scope of another
    /// tenant counts against that tenant, but an administrator may exceed a tenant's share.
    fn payer(&self) -> Owner {
        if self.owner.is_admin() { Owner::ADMIN } else { self.target.owner() }
    }

    /// Checks that the component's `units` fit beside those of the components that are `held`.
    fn check(
        &self,
        held: &BTreeMap<(Owner, ComponentHash), usize>,
        units: usize,
        capacity: usize,
        resource: Resource,
    ) -> Result<(), Refusal> {
        let payer = self.payer();
        let component = self.target.component;
        let mut stored = BTreeMap::new();
        let mut own = units;
        for (&(owner, component), &units) in held {
            stored.insert(component, units);
            if owner == payer {
                own += units;
            }
        }

        // A stored component needs no further capacity. It still counts against the share of each
        // tenant that refers to it, because that prevents its removal.
        let is_new = stored.insert(component, units).is_none();
        let total = if is_new { stored.values().sum() } else { 0 };
        if held.contains_key(&(payer, component)) || is_within_share(payer, own, total, capacity) {
            Ok(())
        } else if total > capacity {
            Err(Refusal::TooManyComponents)
        } else {
            Err(Refusal::OverShare { resource })
        }
    }

    /// Removes the oldest large component that the submitter may remove from the history of an
    /// alias. Returns false if there is none.
    fn evict_oldest_large(
        &self,
        view: &dyn View,
        alias: &mut Option<Alias>,
    ) -> Result<bool, HostError> {
        let Some(alias) = alias else { return Ok(false) };
        let current = alias.current().component;
        for old in alias.history.clone() {
            if old.component != current
                && old.component != self.target.component
                && self.owner.may_use(old.owner())
                && large_bytes(view, &old.component)? > 0
            {
                alias.history.retain(|target| target.component != old.component);
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the size of a large component, and 0 for any other.
fn large_bytes(view: &dyn View, component: &ComponentHash) -> Result<usize, HostError> {
    let bytes = view.components().component_size(component)?.unwrap_or_default();
    Ok(if bytes > COMPONENT_BYTES_MAX { bytes } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Caller, Timestamp};
    use crate::limits::LARGE_COMPONENT_BYTES_MAX;
    use crate::state::{Model, State};

    /// Returns how many components of the largest size fit, and the refusal of the next one.
    fn fill(deployer: Option<Tenant>) -> (usize, Refusal) {
        let owner = deployer.as_ref().map_or(Owner::ADMIN, |tenant| tenant.owner);
        let name = &Name::new("app").unwrap();
        let bytes = LARGE_COMPONENT_BYTES_MAX;
        let mut held = BTreeMap::new();
        loop {
            let target = &AliasTarget {
                component: ComponentHash::of(&held.len().to_le_bytes()),
                time: Timestamp::default(),
                caller: Caller::LOCAL,
                deployer: deployer.clone().map(Box::new),
            };
            let addition = Addition { name, target, bytes, owner };
            let capacity = LARGE_COMPONENTS_BYTES_MAX;
            if let Err(refusal) = addition.check(&held, bytes, capacity, Resource::LargeComponents)
            {
                return (held.len(), refusal);
            }
            held.insert((owner, target.component), bytes);
        }
    }

    #[test]
    fn large_components_are_limited_by_their_total_size() {
        assert_eq!(fill(None), (51, Refusal::TooManyComponents));
        let tenant = Tenant { owner: Owner::new(7), read: vec![], write: vec![] };
        let over_share = Refusal::OverShare { resource: Resource::LargeComponents };
        assert_eq!(fill(Some(tenant)), (12, over_share));
    }

    #[test]
    fn tenant_with_a_full_share_loses_the_oldest_release_of_the_alias() {
        let tenant = Tenant { owner: Owner::new(7), read: vec![], write: vec![] };
        let bytes = bytes::Bytes::from(vec![0; LARGE_COMPONENT_BYTES_MAX]);
        let mut model = Model::new();
        let mut releases = vec![];
        for number in 0..13_u8 {
            let component = ComponentHash::of(&[number]);
            model.set_component(&component, &bytes);
            let deployer = Some(Box::new(tenant.clone()));
            let time = Timestamp::default();
            releases.push(AliasTarget { component, time, caller: Caller::LOCAL, deployer });
        }
        let alias_of = |history: &[AliasTarget]| {
            Some(Alias { history: history.into(), canary: None, fuel_limit: None })
        };
        for (number, history) in releases[2..12].chunks(1).enumerate() {
            let name = Name::new(format!("other-{number}")).unwrap();
            model.set_alias(&name, alias_of(history).unwrap().into());
        }

        let name = &Name::new("app").unwrap();
        let addition =
            Addition { name, target: &releases[12], bytes: bytes.len(), owner: tenant.owner };
        let mut alias = alias_of(&releases[..2]);
        assert_eq!(addition.admit(&model, &[], &mut alias).unwrap(), Ok(()));
        assert_eq!(alias, alias_of(&releases[1..2]));

        // The current release is never dropped.
        model.set_alias(&Name::new("last").unwrap(), alias_of(&releases[..1]).unwrap().into());
        let over_share = Refusal::OverShare { resource: Resource::LargeComponents };
        assert_eq!(addition.admit(&model, &[], &mut alias).unwrap(), Err(over_share));
    }
}
