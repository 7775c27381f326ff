//! [`AccessList`]: roles, principals, and changes to them.
//!
//! Guarantees that changes are atomic, and that the list records recent changes with their authors.
//! The list depends only on the changes and their timestamps. Out of scope: replication
//! (`aspen-node`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use snafu::{OptionExt, Snafu, ensure};

use crate::access::grant::Grant;
use crate::access::permission::{Permission, check_names};
use crate::error_text::debug_is_text;
use crate::ids::{Caller, Name, NameError, Timestamp};
use crate::key::Pattern;
use crate::limits::{
    ACCESS_EVENT_BYTES_MAX, ACCESS_EVENTS_MAX, OWN_ROTATION_MS_MIN, PERMISSIONS_MAX,
    PRINCIPAL_ROLES_MAX, PRINCIPALS_MAX, ROLES_MAX,
};

/// The key of the access list in the system group.
pub const ACCESS_KEY: &str = "access";

/// The built-in role, which always grants `admin`. The first ticket of a new or restored cluster
/// has this role.
const ADMIN_ROLE: &str = "admin";

/// The roles and principals of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessList {
    pub roles: BTreeMap<Name, Vec<Permission>>,
    pub principals: BTreeMap<Name, Principal>,
    /// Function key scopes, by alias pattern.
    pub key_scopes: BTreeMap<Pattern, Vec<Pattern>>,
    /// Recent changes, oldest first; at most [`ACCESS_EVENTS_MAX`].
    pub events: Vec<AccessEvent>,
}

/// A client's key and its roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Principal {
    pub key: Caller,
    /// The key that the principal used before its most recent key rotation.
    pub previous: Option<PreviousKey>,
    /// The principal's roles, sorted and deduplicated.
    pub roles: Vec<Name>,
    /// The time at which the key expires; `None` means never.
    pub until: Option<Timestamp>,
    /// The limit in work units per second per node; `None` means unlimited. One work unit
    /// corresponds to one request, 4 KiB sent or received, or one million units of fuel.
    pub budget: Option<u32>,
}

/// A replaced key, which remains valid for a limited time after a key rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousKey {
    pub key: Caller,
    /// The time at which the key expires.
    pub until: Timestamp,
}

impl Principal {
    fn new(key: Caller, roles: Vec<Name>) -> Principal {
        Principal { key, previous: None, roles, until: None, budget: None }
    }

    /// Returns the principal's keys with their expiry times.
    pub fn keys(&self) -> impl Iterator<Item = (Caller, Option<Timestamp>)> {
        let end = |it: PreviousKey| self.until.map_or(it.until, |until| until.min(it.until));
        let previous = self.previous.map(|it| (it.key, Some(end(it))));
        [(self.key, self.until)].into_iter().chain(previous)
    }
}

/// A recorded change to the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEvent {
    pub time: Timestamp,
    /// The requesting principal's name at the time of the change, or the client's public key if the
    /// client is not a principal.
    pub by: String,
    /// The formatted [`AccessChange`], truncated to [`ACCESS_EVENT_BYTES_MAX`].
    pub what: String,
}

/// A change to the access list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates a role or replaces its permissions. The role `admin` must keep `admin`.
    SetRole { role: Name, permissions: Vec<Permission> },
    /// Removes an unused role other than `admin`. Succeeds if it does not exist.
    RemoveRole { role: Name },
    /// Creates a principal, or updates its roles, expiry or budget.
    SetPrincipal {
        principal: Name,
        /// The key of a new principal; `None` for an existing principal.
        key: Option<Caller>,
        /// The roles to assign. If the list is empty, the principal keeps its current roles.
        roles: Vec<Name>,
        /// The principal's lifetime in milliseconds from now. `Some(None)` means unlimited, and
        /// `None` leaves the expiry time unchanged.
        lasts_ms: Option<Option<u64>>,
        /// The new budget; see [`Principal`]. `None` leaves the budget unchanged.
        budget: Option<Option<u32>>,
    },
    /// Removes a principal and revokes its key. Succeeds if it does not exist.
    RemovePrincipal { principal: Name },
    /// Restricts the functions of the aliases that match `names` to `keys`. If `keys` is empty, the
    /// deployer's key scope applies.
    SetKeyScope { names: Pattern, keys: Vec<Pattern> },
    /// Gives a principal a new key. The current key remains valid for `overlap_ms` milliseconds. If
    /// `key` is already current, the change can only shorten the period for which the previous key
    /// remains valid.
    RotateKey { principal: Name, key: Caller, overlap_ms: u64 },
}

/// An access list change was rejected.
#[derive(Clone, Snafu, PartialEq, Eq)]
pub enum AccessError {
    #[snafu(display("role {role}: create it with `aspen auth role {role} PERMISSION...`"))]
    NoRole { role: Name },
    #[snafu(display("principal {principal}"))]
    NoPrincipal { principal: Name },
    #[snafu(display("role {role} is still assigned to {principal}"))]
    RoleHeld { role: Name, principal: Name },
    #[snafu(display("budget must be at least 1 unit per second"))]
    ZeroBudget,
    #[snafu(display(
        "principal {principal} already has two valid public keys: complete the rotation with \
         `aspen auth rotate {principal} --finish`"
    ))]
    Rotating { principal: Name },
    /// An invitation's key cannot be rotated. Used invitations are tracked by key, so a new key
    /// would allow the invitation to be used again.
    #[snafu(display(
        "{principal} is an invitation and cannot be rotated: create a new one with `aspen auth \
         invite`"
    ))]
    Invitation { principal: Name },
    /// Only rotation can change a principal's key, so permissions are not reassigned by mistake.
    #[snafu(display(
        "principal {principal} already exists with a different public key: use `aspen auth \
         rotate` or choose another name"
    ))]
    OtherKey { principal: Name },
    #[snafu(display("public key already belongs to principal {principal}"))]
    KnownKey { principal: Name },
    #[snafu(display("invalid client public key"))]
    BadKey,
    #[snafu(display("a {of} must have {required}; to revoke all access, remove the {of}"))]
    Nothing { of: &'static str, required: &'static str },
    /// The change would reduce or cut off the requester's own administrator access. Rejecting it
    /// ensures that at least one administrator remains.
    #[snafu(display("cannot revoke your own permissions: another administrator must do so"))]
    Own,
    #[snafu(display(
        "role {ADMIN_ROLE} is built in and must keep the permission admin: to restrict a \
         principal, give it another role"
    ))]
    BuiltInRole,
    /// The pattern cannot match a valid name.
    #[snafu(display("{source}"), context(false))]
    BadNames { source: NameError },
    #[snafu(display("too many {what} ({count}); the limit is {limit}"))]
    TooMany { what: &'static str, count: usize, limit: usize },
}

debug_is_text!(AccessError);

impl AccessList {
    /// Returns a cluster's initial list, in which previously admitted keys have the `admin` role.
    pub fn bootstrap(keys: impl IntoIterator<Item = Caller>) -> AccessList {
        let admin = Name::new(ADMIN_ROLE).expect("the literal is a valid name");
        let name = |number| match number {
            1 => Name::new("root"),
            _ => Name::new(format!("root-{number}")),
        };
        let principal = |(number, key): (usize, Caller)| {
            Some((name(number).ok()?, Principal::new(key, vec![admin.clone()])))
        };
        AccessList {
            principals: (1..).zip(keys).filter_map(principal).collect(),
            roles: [(admin.clone(), vec![Permission::Admin])].into(),
            key_scopes: BTreeMap::new(),
            events: vec![],
        }
    }

    /// Returns the name of the principal with this key.
    pub fn find(&self, key: Caller) -> Option<&Name> {
        let has = |principal: &Principal| principal.keys().any(|(own, _)| own == key);
        self.principals.iter().find(|(_, principal)| has(principal)).map(|(name, _)| name)
    }

    /// Returns an alias's key scope, which is the union of the scopes of all patterns that match
    /// the alias. `None` means that the deployer's scope applies.
    pub fn key_scope(&self, name: &Name) -> Option<Vec<Pattern>> {
        let name = Pattern::of_name(name.as_str());
        let mut all = self.key_scopes.iter().filter(|(names, _)| names.includes(&name)).peekable();
        all.peek()?;
        Some(all.flat_map(|(_, keys)| keys).cloned().collect())
    }

    /// Returns the permissions of a principal.
    pub fn grant(&self, principal: &Principal) -> Grant {
        let held = principal.roles.iter().filter_map(|role| self.roles.get(role));
        Grant::new(held.flatten().cloned(), principal.until).with_budget(principal.budget)
    }

    /// Returns true if an alias accepts only signed components.
    pub fn requires_signature(&self, name: &Name) -> bool {
        self.signed_names().any(|names| names.includes(&Pattern::of_name(name.as_str())))
    }

    fn signed_names(&self) -> impl Iterator<Item = &Pattern> {
        self.roles.values().flatten().filter_map(|permission| match permission {
            Permission::Sign(names) => Some(names),
            _ => None,
        })
    }

    /// Returns the principals that have a permission at the time `now`. A principal is listed once
    /// for each of its valid keys.
    pub fn holders(&self, permission: &Permission, now: Timestamp) -> Vec<(&Name, Caller)> {
        let mut holders = vec![];
        for (name, principal) in &self.principals {
            if self.grant(principal).allows(permission) {
                let valid = principal.keys().filter(|(_, until)| until.is_none_or(|end| now < end));
                holders.extend(valid.map(|(key, _)| (name, key)));
            }
        }
        holders
    }

    /// Returns true if `next` may forbid something that this list allows.
    pub fn is_narrowed_by(&self, next: &AccessList) -> bool {
        let is_same = |(name, before): (&Name, &Principal)| {
            let now = next.principals.get(name);
            now.is_some_and(|now| now == before && next.grant(now) == self.grant(before))
        };
        !self.principals.iter().all(is_same)
            || self.key_scopes != next.key_scopes
            || self.signed_names().ne(next.signed_names())
    }

    /// Returns true if this is the complete access list. Returns false for the partial list that
    /// [`AccessList::only`] produces for a non-administrator, which has no role with `admin`.
    pub fn is_whole(&self) -> bool {
        self.roles.values().any(|permissions| permissions.contains(&Permission::Admin))
    }

    /// Returns the part of the list that concerns one principal.
    pub fn only(&self, principal: &Name) -> AccessList {
        let Some(held) = self.principals.get(principal) else { return AccessList::default() };
        let roles = self.roles.iter().filter(|(role, _)| held.roles.contains(role));
        let roles = roles.map(|(role, permissions)| (role.clone(), permissions.clone())).collect();
        let principals = [(principal.clone(), held.clone())].into();
        AccessList { roles, principals, ..AccessList::default() }
    }

    /// Applies a change requested by `by` at time `now`. Returns false if the change was already in
    /// effect.
    pub fn change(
        &mut self,
        change: &AccessChange,
        by: Caller,
        now: Timestamp,
    ) -> Result<bool, AccessError> {
        let mut next = self.clone();
        next.apply(change, now)?;
        next.check()?;
        if next == *self {
            return Ok(false);
        }
        let grant = |list: &AccessList| {
            let principal = list.principals.get(list.find(by)?)?;
            Some(list.grant(principal))
        };
        let before = grant(self);
        let after = grant(&next);
        let is_still_admin = |after: &Grant, until| after.is_admin() && after.until == until;
        let is_own = before
            .is_some_and(|before| !after.is_some_and(|after| is_still_admin(&after, before.until)));
        let cuts_own_key = matches!(change, AccessChange::RotateKey { principal, key, overlap_ms }
            if self.find(by) == Some(principal) && *key != by && *overlap_ms < OWN_ROTATION_MS_MIN);
        ensure!(!is_own && !cuts_own_key, OwnSnafu);
        ensure!(next.has_admin_role(), BuiltInRoleSnafu);
        let by = self.find(by).map_or_else(|| by.to_string(), Name::to_string);
        let mut what = change.to_string();
        what.truncate(what.floor_char_boundary(ACCESS_EVENT_BYTES_MAX));
        next.events.push(AccessEvent { time: now, by, what });
        let too_many = next.events.len().saturating_sub(ACCESS_EVENTS_MAX);
        next.events.drain(..too_many);
        *self = next;
        Ok(true)
    }

    fn has_admin_role(&self) -> bool {
        let role = self.roles.iter().find(|(role, _)| role.as_str() == ADMIN_ROLE);
        role.is_some_and(|(_, permissions)| permissions.contains(&Permission::Admin))
    }

    fn apply(&mut self, change: &AccessChange, now: Timestamp) -> Result<(), AccessError> {
        match change {
            AccessChange::SetRole { role, permissions } => {
                ensure!(
                    !permissions.is_empty(),
                    NothingSnafu { of: "role", required: "permissions" }
                );
                self.roles.insert(role.clone(), permissions.clone());
            }
            AccessChange::RemoveRole { role } => {
                let mut all = self.principals.iter();
                if let Some((principal, _)) =
                    all.find(|(_, principal)| principal.roles.contains(role))
                {
                    return RoleHeldSnafu { role: role.clone(), principal: principal.clone() }
                        .fail();
                }
                self.roles.remove(role);
            }
            AccessChange::SetPrincipal { principal, key, roles, lasts_ms, budget } => {
                let key = self.key_of(principal, *key)?;
                let new = Principal::new(key, vec![]);
                let mut next = self.principals.get(principal).cloned().unwrap_or(new);
                if !roles.is_empty() {
                    next.roles = BTreeSet::from_iter(roles.clone()).into_iter().collect();
                }
                if let Some(lasts_ms) = lasts_ms {
                    next.until = lasts_ms.map(|lasts_ms| now.after(lasts_ms));
                }
                next.budget = budget.unwrap_or(next.budget);
                ensure!(next.budget != Some(0), ZeroBudgetSnafu);
                let unknown = next.roles.iter().find(|role| !self.roles.contains_key(*role));
                if let Some(role) = unknown {
                    return NoRoleSnafu { role: role.clone() }.fail();
                }
                ensure!(
                    !next.roles.is_empty(),
                    NothingSnafu { of: "principal", required: "roles" }
                );
                self.principals.insert(principal.clone(), next);
            }
            AccessChange::SetKeyScope { names, keys } if keys.is_empty() => {
                self.key_scopes.remove(names);
            }
            AccessChange::SetKeyScope { names, keys } => {
                check_names(names)?;
                self.key_scopes.insert(names.clone(), keys.clone());
            }
            AccessChange::RemovePrincipal { principal } => {
                self.principals.remove(principal);
            }
            AccessChange::RotateKey { principal, key, overlap_ms } => {
                self.rotate(principal, *key, now, now.after(*overlap_ms))?;
            }
        }
        Ok(())
    }

    fn rotate(
        &mut self,
        principal: &Name,
        key: Caller,
        now: Timestamp,
        until: Timestamp,
    ) -> Result<(), AccessError> {
        ensure!(key != Caller::LOCAL, BadKeySnafu);
        let holder = self.find(key).cloned();
        let grant = self.principals.get(principal).map(|held| self.grant(held));
        let is_invitation = grant.is_some_and(|grant| grant.is_invitation());
        ensure!(!is_invitation, InvitationSnafu { principal: principal.clone() });
        let held = self.principals.get_mut(principal);
        let held = held.with_context(|| NoPrincipalSnafu { principal: principal.clone() })?;
        let previous = if held.key == key {
            held.previous.map(|it| PreviousKey { until: it.until.min(until), ..it })
        } else if let Some(principal) = holder {
            return KnownKeySnafu { principal }.fail();
        } else {
            // A rotation with no overlap period is always allowed, and revokes all earlier keys.
            let has_two = until > now && held.previous.is_some_and(|it| it.until > now);
            ensure!(!has_two, RotatingSnafu { principal: principal.clone() });
            Some(PreviousKey { key: held.key, until })
        };
        (held.key, held.previous) = (key, previous.filter(|it| it.until > now));
        Ok(())
    }

    /// Returns the key of a new or existing principal; `given` is the key in the change.
    fn key_of(&self, principal: &Name, given: Option<Caller>) -> Result<Caller, AccessError> {
        let had = self.principals.get(principal).map(|known| known.key);
        let Some(key) = given else {
            return had.with_context(|| NoPrincipalSnafu { principal: principal.clone() });
        };
        ensure!(key != Caller::LOCAL, BadKeySnafu);
        ensure!(had.is_none_or(|had| had == key), OtherKeySnafu { principal: principal.clone() });
        let other = self.find(key).filter(|other| *other != principal);
        match other {
            Some(other) => KnownKeySnafu { principal: other.clone() }.fail(),
            None => Ok(key),
        }
    }

    fn check(&self) -> Result<(), AccessError> {
        let permissions = self.roles.values().map(Vec::len).max().unwrap_or(0);
        let key_scope = self.key_scopes.values().map(Vec::len).max().unwrap_or(0);
        let roles = self.principals.values().map(|principal| principal.roles.len()).max();
        let counts = [
            ("roles", self.roles.len(), ROLES_MAX),
            ("permissions in a role", permissions, PERMISSIONS_MAX),
            ("alias patterns with a key scope", self.key_scopes.len(), ROLES_MAX),
            ("key patterns in a key scope", key_scope, PERMISSIONS_MAX),
            ("principals", self.principals.len(), PRINCIPALS_MAX),
            ("roles for a principal", roles.unwrap_or(0), PRINCIPAL_ROLES_MAX),
        ];
        match counts.into_iter().find(|(_, count, limit)| count > limit) {
            Some((what, count, limit)) => TooManySnafu { what, count, limit }.fail(),
            None => Ok(()),
        }
    }
}

/// Formats the change as a line in the list's history.
impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AccessChange::SetRole { role, permissions } => {
                write!(f, "role {role} grants {}", spaced(permissions))
            }
            AccessChange::RemoveRole { role } => write!(f, "role {role} removed"),
            AccessChange::SetPrincipal { principal, key, roles, lasts_ms, budget } => {
                write!(f, "principal {principal}")?;
                if !roles.is_empty() {
                    write!(f, ", roles {}", spaced(roles))?;
                }
                match lasts_ms {
                    Some(Some(lasts_ms)) => write!(f, ", expires in {lasts_ms} ms")?,
                    Some(None) => write!(f, ", no expiration")?,
                    None => {}
                }
                match budget {
                    Some(Some(budget)) => write!(f, ", {budget} units per second")?,
                    Some(None) => write!(f, ", unlimited budget")?,
                    None => {}
                }
                key.map_or(Ok(()), |key| write!(f, ", key {key}"))
            }
            AccessChange::RotateKey { principal, key, overlap_ms } => {
                write!(f, "principal {principal} has key {key}, overlap {overlap_ms} ms")
            }
            AccessChange::RemovePrincipal { principal } => {
                write!(f, "principal {principal} removed")
            }
            AccessChange::SetKeyScope { names, keys } if keys.is_empty() => {
                write!(f, "functions in {names} inherit their deployer's key scope")
            }
            AccessChange::SetKeyScope { names, keys } => {
                write!(f, "functions in {names} may access {}", spaced(keys))
            }
        }
    }
}

fn spaced(all: &[impl ToString]) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
